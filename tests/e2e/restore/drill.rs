//! Drills several Sites while they are in service, and tests the ways in which a drill can fail.
//! The Sites contain every kind of object that could have side effects.
//!
//! The operator runs with its ServiceAccount, and the guard is enforced. Results are checked
//! against the audit log, the UIDs and digests of the live Sites, and the files in the store. All
//! steps share one cluster.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use crate::restore::new_cluster::{back_up, ready, start};
use crate::support::cluster::new_sandbox;
use crate::support::user::{
    APP, SITE, Snapshot, User, WAIT_TIMEOUT, all_steps, condition, expect_condition, http, request,
    sample,
};
use reprieve::kinds::names;
use reprieve::sandbox::audit::AuditRecord;
use reprieve::sandbox::{Operator, Sandbox};
use serde_json::{Value, json};

const ONCE: &str = include_str!("roundtrip/once.yaml");
const CLUSTER: &str = include_str!("roundtrip/cluster.yaml");
const COMPONENT: &str = include_str!("roundtrip/component.yaml");
/// An admission policy that rejects any object with side effects in a scratch namespace.
const NO_SIDE_EFFECTS_POLICY: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: inert}
spec:
  failurePolicy: Fail
  matchConstraints: {resourceRules: [{apiGroups: ['*'], apiVersions: ['*'], operations: [CREATE, UPDATE], resources: ['*'], scope: Namespaced}]}
  matchConditions: [{name: scratch, expression: \"has(request.namespace) && request.namespace.startsWith('drill-')\"}]
  validations:
    - expression: \"!(request.resource.resource in ['deployments', 'statefulsets', 'replicasets', 'replicationcontrollers']) || (has(object.spec.replicas) && object.spec.replicas == 0)\"
      message: replicas must be 0
    - expression: \"!(request.resource.resource in ['jobs', 'cronjobs']) || (has(object.spec.suspend) && object.spec.suspend)\"
      message: it must be suspended
    - expression: \"request.resource.resource != 'services' || (object.spec.type in ['ClusterIP', 'ExternalName'] && !has(object.spec.externalIPs))\"
      message: it must not accept external traffic
    - expression: \"request.dryRun || !(request.resource.resource in ['pods', 'daemonsets', 'ingresses', 'persistentvolumeclaims', 'databases', 'apps'])\"
      message: this kind has side effects
    - expression: \"!has(object.metadata.annotations) || !object.metadata.annotations.exists(key, key.startsWith('replicator.example/'))\"
      message: it must not be replicated
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: inert}
spec: {policyName: inert, validationActions: [Deny]}
";

struct Fixture {
    sandbox: Sandbox,
    operator: Operator,
    admin: User,
}

#[tokio::test(flavor = "multi_thread")]
async fn drills_verify_backups_without_side_effects() {
    let Some(sandbox) = new_sandbox().await else { return };
    let operator = start(&sandbox).await;
    let admin = User::admin(&sandbox);
    let mut fixture = Fixture { sandbox, operator, admin };
    let step = crate::support::user::steps();
    fixture.create_sites();
    step("created three Sites, one with objects of every kind");
    fixture.successful_drill().await;
    step("drilled all Sites");
    fixture.scheduled_drills();
    step("scheduled drills and invalid schedules");
    if all_steps() {
        fixture.survives_kills().await;
        step("operator killed during two runs");
        fixture.drills_run_one_at_a_time();
        step("two concurrent drills");
        fixture.deletion_cleans_up();
        step("drill deleted during a run");
        fixture.quota_fails_the_drill();
        step("objects rejected by the cluster");
        fixture.mutation_fails_verification();
        step("object mutated by the cluster");
        fixture.times_out();
        step("drill timed out");
    }
    fixture.damaged_archive_fails_the_drill();
    step("damaged archive");
    fixture.drill_gates_the_purge();
    step("drill before a purge");
    assert_eq!(crate::support::audit::expect_invariants(&fixture.sandbox), 1, "purged");
    fixture.sandbox.stop().expect("the sandbox stops");
}

fn drill(name: &str, spec: Value) -> Value {
    json!({"apiVersion": names::API_VERSION, "kind": "RestoreDrill", "metadata": {"name": name}, "spec": spec})
}

/// Returns a drill's most recent run.
fn last_run(drill: &Value) -> &Value {
    &drill["status"]["runs"][0]
}

/// Panics if the operator wrote outside the scratch namespaces during a drill. Returns the
/// resources that it created inside them.
pub fn expect_only_scratch_writes(log: &[AuditRecord]) -> BTreeSet<&str> {
    let writes = |r: &&AuditRecord| r.is_write() && r.is_carried_out();
    let name = |r: &AuditRecord| {
        let in_body = r.request["metadata"]["name"].as_str().unwrap_or_default();
        if r.name.is_empty() { in_body.to_owned() } else { r.name.clone() }
    };
    let mut created: BTreeSet<&str> = BTreeSet::new();
    for r in log.iter().filter(writes).filter(|r| r.user.name == names::OPERATOR_USER) {
        let allowed = match r.resource.as_str() {
            "events" | "leases" | "selfsubjectaccessreviews" => true,
            "namespaces" => name(r).starts_with("drill-"),
            // The journal, the breaker and the guard for CRDs keep their state at any time.
            "configmaps" if r.namespace == names::OPERATOR_NAMESPACE => {
                name(r) == "reprieve-journal"
            }
            "clusterroles" | "clusterrolebindings" if name(r) == "reprieve-breaker" => true,
            "customresourcedefinitions" => r.verb == "patch",
            _ if r.group == names::GROUP => {
                r.subresource == "status" || ["restores", "restoredrills"].contains(&&*r.resource)
            }
            _ => r.namespace.starts_with("drill-"),
        };
        assert!(allowed, "unexpected {} {} by the operator", r.verb, r.uri);
        if r.verb == "create" && r.namespace.starts_with("drill-") {
            created.insert(&r.resource);
        }
    }
    created
}

impl Fixture {
    fn create_sites(&self) {
        let admin = &self.admin;
        admin.set_up(CLUSTER);
        admin.set_up(NO_SIDE_EFFECTS_POLICY);
        admin.kubectl("wait --for=condition=Established crd/databases.example.com").expect_ok();
        let namespaces = "  namespaces: [trip, trip-data]\n  priority:";
        let trip = sample(SITE, "trip", 3).replace("  priority:", namespaces);
        for site in [sample(SITE, "acme", 1), sample(SITE, "bolt", 2), trip] {
            admin.set_up(&site);
        }
        ready(admin, "site --all");
        admin.set_up(ONCE);
        for site in ["acme", "bolt"] {
            let number = if site == "acme" { 1 } else { 2 };
            admin.set_up(&sample(APP, site, number));
        }
        for name in ["front", "mail", "tax"] {
            let component = COMPONENT.replace("NAME", name);
            admin.with_input("apply --server-side -n trip -f -", &component).expect_ok();
        }
        let uid = |what: &str| admin.get(what)["metadata"]["uid"].clone();
        let database = json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "main", "uid": uid("database main -n trip"), "controller": true});
        let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "name": "view", "uid": uid("clusterrole view")});
        let service = json!({"apiVersion": "v1", "kind": "Service", "name": "balanced", "uid": uid("service balanced -n trip")});
        for (name, owner) in
            [("of-custom", database), ("of-outside", role), ("of-service", service)]
        {
            let child = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {
                "name": name, "namespace": "trip", "ownerReferences": [owner],
                "annotations": {"replicator.example/replicate-to": ".*"}}, "data": {"a": "b"}});
            admin.create(&child).expect_ok();
        }
        ready(admin, "app --all -A");
        admin.kubectl("wait -n trip --for=condition=Complete job/over").expect_ok();
        admin.wait_for_claim("trip", "data");
        for site in ["acme", "bolt", "trip"] {
            back_up(admin, &format!("{site}-1"), site);
        }
    }

    /// Waits until a drill satisfies the predicate.
    fn until(&self, name: &str, expected: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        self.admin.wait_until(&format!("drill {name}"), expected, predicate)
    }

    /// Waits until a drill has finished `runs` runs, and checks that it cleaned up.
    fn ended(&self, name: &str, runs: usize) -> Value {
        let live = self.until(name, "a finished run", |live| {
            let ended = live["status"]["runs"].as_array().is_some_and(|all| all.len() >= runs);
            ended && live["status"]["run"].is_null()
        });
        self.expect_cleaned_up(live["metadata"]["uid"].as_str().expect("a UID"));
        let run = last_run(&live)["name"].as_str().expect("a name").to_owned();
        let restore = self.admin.kubectl(&format!("get rst {run}"));
        restore.expect_error(&["NotFound"]);
        live
    }

    fn expect_cleaned_up(&self, uid: &str) {
        let left = format!("get namespace -l {}={uid} -o name", names::LABEL_DRILL);
        assert_eq!(
            self.admin.kubectl(&left).expect_ok(),
            "",
            "scratch namespaces were not deleted"
        );
    }

    fn run_now(&self, name: &str, value: &str) {
        let annotate =
            format!("annotate drill {name} --overwrite {}={value}", names::ANNOTATION_RUN_NOW);
        self.admin.kubectl(&annotate).expect_ok();
    }

    fn delete(&self, name: &str) {
        self.admin.kubectl(&format!("delete drill {name}")).expect_ok();
    }

    fn evidence(&self, drill: &Value) -> Value {
        let location = last_run(drill)["evidence"].as_str().expect("an evidence path");
        let text = fs::read(self.sandbox.store_dir().join(location)).expect("the evidence");
        let sealed: Value = serde_json::from_slice(&text).expect("JSON");
        assert!(sealed["signature"].is_object(), "the evidence is not signed");
        sealed["document"].clone()
    }

    async fn successful_drill(&mut self) {
        let namespaces = ["trip".to_owned(), "trip-data".to_owned()];
        let before = Snapshot::with_namespaces(&self.sandbox, "trip", &namespaces).await;
        let mut audit = self.sandbox.audit_from_now().expect("an audit log");
        // Wait until the policy for scratch namespaces is enforced.
        self.admin.kubectl("create namespace drill-by-hand").expect_ok();
        let start_time = Instant::now();
        while self.admin.kubectl("create job x --image=none -n drill-by-hand --dry-run=server").ok {
            assert!(start_time.elapsed() < WAIT_TIMEOUT, "the policy is not enforced");
            std::thread::sleep(Duration::from_millis(200));
        }
        // Only the operator may create a Restore with a drill source.
        let forged = json!({"apiVersion": names::API_VERSION, "kind": "Restore", "metadata": {"name": "forged"},
            "spec": {"source": {"drill": {"drillRef": {"name": "x"}, "drillUid": "x", "archives": [{
                "site": "acme", "siteUid": "", "siteId": "", "backup": "", "location": "x", "digest": "", "objects": 1}]}}}});
        self.admin.create(&forged).expect_denied(&["reprieve-drill-restores", "RestoreDrill"]);
        self.admin.create(&drill("first", json!({"sample": {"sites": 3}}))).expect_ok();
        let live = self.ended("first", 1);
        expect_condition(&live, "Drilled", &["True Drilled", "3 of 3"]);
        let run = last_run(&live);
        assert_eq!(
            (&run["sites"], &run["verified"], &run["trigger"]),
            (&json!(3), &json!(3), &json!("Created"))
        );
        assert!(run["objects"].as_i64() > Some(80), "{run}");
        assert!(run["recoverySeconds"].is_i64() && run["createMilliseconds"].is_i64(), "{run}");
        let skipped: BTreeSet<&str> = run["notProved"]
            .as_array()
            .unwrap()
            .iter()
            .map(|n| n["what"].as_str().unwrap())
            .collect();
        for kind in [
            "Ingress.networking.k8s.io",
            "Database.example.com",
            "PersistentVolumeClaim",
            "Pod",
            "App.reprieve.dev",
            "DaemonSet.apps",
            "Job.batch",
            "CronJob.batch",
            "Deployment.apps",
            "Service",
            "ClusterRole.rbac.authorization.k8s.io",
        ] {
            assert!(skipped.contains(kind), "{kind}: {skipped:?}");
        }
        before.expect_untouched(
            &Snapshot::with_namespaces(&self.sandbox, "trip", &namespaces).await,
            "after a drill",
        );
        self.expect_no_side_effects(&audit.read().expect("an audit log"));

        // The Backups and the store both record the drill.
        for site in ["acme", "bolt", "trip"] {
            let backup = self.admin.get(&format!("bkp {site}-1"));
            expect_condition(&backup, "Drilled", &["True Drilled", "RestoreDrill first"]);
            assert!(backup["status"]["drilledTime"].is_string(), "{site}");
            self.expect_last_drill(site, ("first", &format!("{site}-1"), "Succeeded"));
        }
        let evidence = self.evidence(&live);
        let sites = evidence["sites"].as_array().expect("sites");
        assert!(
            sites.len() == 3 && sites.iter().all(|site| site["verified"] == true),
            "{evidence}"
        );
        assert_eq!(evidence["run"]["name"], run["name"]);
        for id in ["site-1", "site-2", "site-3"] {
            let records = fs::read_dir(self.sandbox.store_dir().join("drills/backups").join(id));
            assert_eq!(records.expect("a directory").count(), 1, "{id}");
        }
        let (_, metrics) = http(self.operator.listen(), "/metrics").expect("metrics");
        for line in [
            "reprieve_drill_runs_total{outcome=\"succeeded\"} 1",
            "reprieve_drill_overdue{drill=\"monthly\"} 0",
            "reprieve_drill_last_run_failed{drill=\"first\"} 0",
            "reprieve_drill_last_success_timestamp_seconds{drill=\"first\"} 1",
        ] {
            assert!(metrics.contains(line), "{line}: {metrics}");
        }
    }

    /// Checks what the operator wrote, and that no client created Pods in a scratch namespace.
    fn expect_no_side_effects(&self, log: &[AuditRecord]) {
        let created = expect_only_scratch_writes(log);
        for kind in [
            "secrets",
            "rolebindings",
            "services",
            "cronjobs",
            "jobs",
            "statefulsets",
            "horizontalpodautoscalers",
            "replicasets",
        ] {
            assert!(created.contains(kind), "the drill created no {kind}: {created:?}");
        }
        for kind in [
            "pods",
            "ingresses",
            "databases",
            "persistentvolumeclaims",
            "daemonsets",
            "apps",
            "resourceclaimtemplates",
        ] {
            assert!(!created.contains(kind), "the drill created {kind}");
        }
        let scratch = |r: &&AuditRecord| r.namespace.starts_with("drill-");
        let pods =
            log.iter().filter(scratch).filter(|r| r.resource == "pods" && r.verb == "create");
        assert_eq!(
            pods.filter(|r| !r.dry_run).count(),
            0,
            "Pods were created in scratch namespaces"
        );
    }

    fn scheduled_drills(&self) {
        let invalid = [
            ("no-cron", json!({"schedule": "0 4 1 *"}), "spec.schedule \"0 4 1 *\""),
            (
                "no-zone",
                json!({"schedule": "@monthly", "timeZone": "Mars/Olympus"}),
                "spec.timeZone",
            ),
        ];
        self.admin
            .create(&drill(
                "minutely",
                json!({"schedule": "* * * * *", "sample": {"backupRefs": [{"name": "acme-1"}]}}),
            ))
            .expect_ok();
        self.admin
            .create(&drill("rests", json!({"schedule": "* * * * *", "suspend": true})))
            .expect_ok();
        for (name, spec, facts) in &invalid {
            self.admin.create(&drill(name, spec.clone())).expect_ok();
            let live = self
                .until(name, "a condition", |live| condition(live, "Ready").starts_with("False"));
            expect_condition(&live, "Ready", &["False InvalidSchedule", facts]);
            expect_condition(&live, "Stalled", &["True InvalidSchedule"]);
        }
        self.admin
            .run(
                &[
                    "patch",
                    "drill",
                    "no-zone",
                    "--type=merge",
                    "-p",
                    r#"{"spec":{"timeZone":"Europe/Berlin"}}"#,
                ],
                "",
            )
            .expect_ok();
        let live = self
            .until("no-zone", "a schedule", |live| condition(live, "Ready").starts_with("True"));
        assert!(
            condition(&live, "Stalled") == "absent" && live["status"]["nextRunTime"].is_string()
        );
        let live = self.ended("minutely", 1);
        expect_condition(&live, "Drilled", &["True Drilled", "1 of 1"]);
        assert_eq!(last_run(&live)["trigger"], "Schedule");
        self.delete("minutely");
        let suspended = self.admin.get("drill rests");
        assert_eq!(
            (&suspended["status"]["state"], &suspended["status"]["runs"]),
            (&json!("Suspended"), &Value::Null)
        );
        // A suspended drill still runs on request.
        self.run_now("rests", "1");
        expect_condition(&self.ended("rests", 1), "Drilled", &["True Drilled"]);
        for name in ["rests", "no-cron", "no-zone"] {
            self.delete(name);
        }
    }

    /// I8: a drill survives `kill -9` during the restore and during cleanup.
    async fn survives_kills(&mut self) {
        for (run, stage) in [(2, "Restoring"), (3, "CleaningUp")] {
            self.run_now("first", stage);
            let uid = self.admin.get("drill first")["metadata"]["uid"].clone();
            let list_namespaces = format!(
                "get namespace -l {}={} -o name",
                names::LABEL_DRILL,
                uid.as_str().unwrap()
            );
            self.until("first", stage, |live| live["status"]["run"]["stage"] == stage);
            // The status reports the stage before the stage's first write.
            let start_time = Instant::now();
            while self.admin.kubectl(&list_namespaces).expect_ok().is_empty() {
                assert!(
                    start_time.elapsed() < WAIT_TIMEOUT,
                    "expected scratch namespaces while {stage}"
                );
            }
            self.operator.process_mut().kill().expect("the operator is killed");
            assert_ne!(
                self.admin.kubectl(&list_namespaces).expect_ok(),
                "",
                "the run finished before the kill"
            );
            self.operator.process_mut().restart().expect("the operator restarts");
            self.operator.wait_until_ready().await.expect("the operator becomes ready");
            let live = self.ended("first", run);
            expect_condition(&live, "Drilled", &["True Drilled", "3 of 3"]);
            assert_eq!(self.evidence(&live)["sites"].as_array().map(Vec::len), Some(3));
        }
    }

    fn drills_run_one_at_a_time(&self) {
        for name in ["one", "two"] {
            self.admin
                .create(&drill(name, json!({"sample": {"sites": 2, "strategy": "Oldest"}})))
                .expect_ok();
        }
        let (one, two) = (self.ended("one", 1), self.ended("two", 1));
        let time = |live: &Value, field: &str| {
            last_run(live)[field].as_str().unwrap_or_default().to_owned()
        };
        let (first, second) = if time(&one, "startTime") < time(&two, "startTime") {
            (&one, &two)
        } else {
            (&two, &one)
        };
        assert!(time(first, "completionTime") <= time(second, "startTime"), "{first} {second}");
        let waited = format!(
            "get events --field-selector=reason=OtherDrillRuns,involvedObject.name={} -o name",
            second["metadata"]["name"].as_str().unwrap()
        );
        assert_ne!(
            self.admin.kubectl(&waited).expect_ok(),
            "",
            "expected an event for the waiting drill"
        );
    }

    fn deletion_cleans_up(&self) {
        self.admin.create(&drill("gone", json!({"sample": {"sites": 3}}))).expect_ok();
        let live =
            self.until("gone", "a run", |live| live["status"]["run"]["stage"] == "Restoring");
        self.delete("gone");
        self.expect_cleaned_up(live["metadata"]["uid"].as_str().unwrap());
        let run = live["status"]["run"]["name"].as_str().unwrap();
        self.admin.kubectl(&format!("get rst {run}")).expect_error(&["NotFound"]);
    }

    /// Simulates an exhausted quota by rejecting all Secrets in scratch namespaces. The operator names
    /// the policy, but hides its message about a Secret.
    fn reject_secrets(&self) {
        let policy = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: no-room}
spec:
  failurePolicy: Fail
  matchConstraints: {resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [secrets]}]}
  validations: [{expression: \"!request.namespace.startsWith('drill-')\", message: 'exceeded quota: secrets', reason: Forbidden}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: no-room}
spec: {policyName: no-room, validationActions: [Deny]}
";
        self.admin.set_up(policy);
        self.until_secrets_allowed(false);
    }

    fn allow_secrets(&self) {
        for kind in ["validatingadmissionpolicybinding", "validatingadmissionpolicy"] {
            self.admin.kubectl(&format!("delete {kind} no-room")).expect_ok();
        }
        self.until_secrets_allowed(true);
    }

    fn until_secrets_allowed(&self, expected: bool) {
        let dry_run = "create secret generic x -n drill-by-hand --dry-run=server";
        let start_time = Instant::now();
        while self.admin.kubectl(dry_run).ok != expected {
            assert!(
                start_time.elapsed() < WAIT_TIMEOUT,
                "expected Secrets to be allowed: {expected}"
            );
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// A drill fails if the Site exceeds a quota.
    fn quota_fails_the_drill(&self) {
        self.reject_secrets();
        self.admin
            .create(&drill("large", json!({"sample": {"backupRefs": [{"name": "acme-1"}]}})))
            .expect_ok();
        let live = self.ended("large", 1);
        expect_condition(&live, "Drilled", &["False DrillFailed", "0 of 1", "no-room"]);
        let failures = &last_run(&live)["failures"];
        assert!(failures.to_string().contains("CreateFailed"), "{failures}");
        let backup = self.admin.get("bkp acme-1");
        expect_condition(&backup, "Drilled", &["False DrillFailed", "no-room"]);
        self.admin.kubectl("get namespace drill-by-hand").expect_ok();
        self.allow_secrets();
    }

    /// Checks a Site's `status.lastDrill` against (RestoreDrill, Backup, outcome).
    fn expect_last_drill(&self, site: &str, expected: (&str, &str, &str)) {
        let site = self.admin.get(&format!("site {site}"));
        let last = &site["status"]["lastDrill"];
        let actual = [&last["name"], &last["backup"], &last["outcome"]].map(|v| v.as_str());
        let (drill, backup, outcome) = expected;
        assert_eq!(actual, [Some(drill), Some(backup), Some(outcome)], "{}", site["status"]);
    }

    /// Verification fails if an admission policy mutates one object on creation.
    fn mutation_fails_verification(&self) {
        let policy_object = |kind: &str, spec: Value| json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "prices"}, "spec": spec});
        let spec = json!({
            "failurePolicy": "Fail", "reinvocationPolicy": "Never",
            "matchConstraints": {"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}]},
            // Match a single name. A mutation of all objects of a kind is reported, but is not a
            // failure.
            "matchConditions": [
                {"name": "scratch", "expression": "request.namespace.startsWith('drill-')"},
                {"name": "one", "expression": "object.metadata.name == 'shop'"},
            ],
            "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {
                "expression": r#"Object{data: {"currency": "USD"}}"#,
            }}],
        });
        self.admin.create(&policy_object("MutatingAdmissionPolicy", spec)).expect_ok();
        let binding =
            policy_object("MutatingAdmissionPolicyBinding", json!({"policyName": "prices"}));
        self.admin.create(&binding).expect_ok();
        let dry_run = "create configmap shop --from-literal=currency=EUR -n drill-by-hand --dry-run=server -o jsonpath={.data.currency}";
        let start_time = Instant::now();
        while self.admin.kubectl(dry_run).expect_ok() != "USD" {
            assert!(start_time.elapsed() < WAIT_TIMEOUT, "the policy is not enforced");
            std::thread::sleep(Duration::from_millis(200));
        }
        let sample = json!({"sample": {"backupRefs": [{"name": "acme-1"}]}});
        self.admin.create(&drill("changed", sample)).expect_ok();
        let live = self.ended("changed", 1);
        let facts = ["False DrillFailed", "0 of 1", "data.currency"];
        expect_condition(&live, "Drilled", &facts);
        let failures = &last_run(&live)["failures"];
        assert!(failures.to_string().contains("VerifyFailed"), "{failures}");
        assert_eq!(failures.as_array().map(Vec::len), Some(1), "{failures}");
        expect_condition(
            &self.admin.get("bkp acme-1"),
            "Drilled",
            &["False DrillFailed", "data.currency"],
        );
        for kind in ["mutatingadmissionpolicybinding", "mutatingadmissionpolicy"] {
            self.admin.kubectl(&format!("delete {kind} prices")).expect_ok();
        }
    }

    /// Transient errors are retried until the timeout.
    fn times_out(&self) {
        let hook = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "away"}, "webhooks": [{
            "name": "away.example.com", "failurePolicy": "Fail", "sideEffects": "None", "timeoutSeconds": 1,
            "admissionReviewVersions": ["v1"], "clientConfig": {"url": "https://127.0.0.1:1/"},
            "namespaceSelector": {"matchExpressions": [{"key": names::LABEL_DRILL, "operator": "Exists"}]},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}],
        }]});
        self.admin.create(&hook).expect_ok();
        self.admin
            .create(&drill(
                "slow",
                json!({"timeoutSeconds": 10, "sample": {"backupRefs": [{"name": "bolt-1"}]}}),
            ))
            .expect_ok();
        let live = self.ended("slow", 1);
        expect_condition(
            &live,
            "Drilled",
            &["False DrillTimeout", "timeoutSeconds", "10 s", "away.example.com"],
        );
        // A timeout does not show that the Backup is bad, so its condition is unchanged.
        expect_condition(&self.admin.get("bkp bolt-1"), "Drilled", &["True Drilled"]);
        self.admin.kubectl("delete validatingwebhookconfiguration away").expect_ok();
        let (_, metrics) = http(self.operator.listen(), "/metrics").expect("metrics");
        assert!(metrics.contains("reprieve_drill_last_run_failed{drill=\"slow\"} 1"), "{metrics}");
    }

    fn damaged_archive_fails_the_drill(&self) {
        back_up(&self.admin, "bolt-2", "bolt");
        let location = self.admin.get("bkp bolt-2")["status"]["location"].clone();
        let path = self.sandbox.store_dir().join(location.as_str().expect("a location"));
        let mut bytes = fs::read(&path).expect("an archive");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0xff;
        fs::write(&path, bytes).expect("the archive is written");
        let both = json!({"sample": {"backupRefs": [{"name": "bolt-2"}, {"name": "acme-1"}]}});
        self.admin.create(&drill("broken", both)).expect_ok();
        let live = self.ended("broken", 1);
        expect_condition(&live, "Drilled", &["False DrillFailed", "1 of 2"]);
        let failures = &last_run(&live)["failures"];
        assert!(failures.to_string().contains("ArchiveInvalid"), "{failures}");
        expect_condition(&self.admin.get("bkp bolt-2"), "Drilled", &["False DrillFailed"]);
        assert!(self.admin.get("bkp bolt-2")["status"]["drilledTime"].is_null());
        expect_condition(&self.admin.get("bkp acme-1"), "Drilled", &["True Drilled"]);
        self.expect_last_drill("bolt", ("broken", "bolt-2", "Failed"));
        self.expect_last_drill("acme", ("broken", "acme-1", "Succeeded"));
        // A missing Backup fails the run immediately.
        self.admin
            .create(&drill("none", json!({"sample": {"backupRefs": [{"name": "none"}]}})))
            .expect_ok();
        expect_condition(
            &self.ended("none", 1),
            "Drilled",
            &["False BackupNotFound", "Backup none"],
        );
    }

    /// With `drillBeforePurge`, the Backup that a purge depends on is drilled first. A failed drill
    /// blocks the purge, with a reason, until a later run succeeds.
    fn drill_gates_the_purge(&self) {
        let patch = [
            "patch",
            "dpol",
            "default",
            "--type=merge",
            "-p",
            r#"{"spec":{"backup":{"drillBeforePurge":true}}}"#,
        ];
        self.admin.run(&patch, "").expect_ok();
        let alice = User::with_role(&self.sandbox, "alice", "reprieve-requester");
        self.reject_secrets();
        alice.create(&request("ended", "Site", &["site-1".to_owned()])).expect_ok();
        alice.wait_for_state("ended", "AwaitingApproval");
        for name in ["bob", "carol"] {
            User::with_role(&self.sandbox, name, "reprieve-approver")
                .approve("ended", name)
                .expect_ok();
        }
        let pending = alice.wait_until("dreq ended", "reason DrillPending", |live| {
            condition(live, "BackedUp").contains("DrillPending")
        });
        expect_condition(&pending, "BackedUp", &["False DrillPending", "kubectl get drill of-"]);
        assert!(pending["status"]["retention"].is_null(), "the retention window started too early");
        let failed = alice.wait_until("dreq ended", "reason DrillFailed", |live| {
            condition(live, "BackedUp").contains("DrillFailed")
        });
        expect_condition(&failed, "BackedUp", &["False DrillFailed", "no-room"]);
        // Wait much longer than the requested retention window.
        std::thread::sleep(Duration::from_secs(20));
        let failed = self.admin.get("dreq ended");
        assert_eq!(
            (&failed["status"]["state"], &failed["status"]["retention"]),
            (&json!("Held"), &Value::Null)
        );
        self.admin.kubectl("get site acme").expect_ok();
        self.allow_secrets();
        let message = condition(&failed, "BackedUp");
        let again = message
            .split("kubectl annotate drill ")
            .nth(1)
            .expect("a command that reruns the drill");
        self.run_now(again.split(' ').next().expect("a name"), "again");
        alice.wait_for_state("ended", "Completed");
        let backups = self.admin.get(&format!("bkp -l {}=true", names::LABEL_DRILL_ASKED));
        let backups = backups["items"].as_array().expect("a list").clone();
        assert_eq!(backups.len(), 1);
        expect_condition(&backups[0], "Drilled", &["True Drilled", "of-"]);
        let drill = self
            .admin
            .get(&format!("drill of-{}", backups[0]["metadata"]["name"].as_str().unwrap()));
        assert_eq!(drill["metadata"]["ownerReferences"][0]["uid"], backups[0]["metadata"]["uid"]);
    }
}
