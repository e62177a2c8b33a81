//! Tests `beforeBackup` hooks.

use std::time::Duration;

use reprieve::kinds::names;
use reprieve::sandbox::proxy::Rule;
use reprieve::store::{CatalogueEntry, Expected, Store};
use serde_json::{Value, json};

use super::{
    Fixture, hook, on_hook_status, on_job_created, on_job_resumed, pending_hook, states,
    succeeding_hook,
};
use crate::support::user::{Snapshot, User, condition, expect_condition, request};

const HOOKS: &str = "/status/hooks";

fn before_backup(hooks: &[Value]) -> Value {
    json!({ "beforeBackup": hooks })
}

impl Fixture {
    pub fn validates_templates_in_advance(&self) {
        // A Job does not accept `restartPolicy: Always`, which is the default for Pods.
        let bad = hook("dump", json!({"restartPolicy": "Always"}), json!({}));
        self.site(
            "wrong",
            1,
            &json!({"beforeBackup": [succeeding_hook("fine")], "afterRestore": [bad]}),
        );
        let wait_for_validity = |prefix: &'static str| {
            self.admin.wait_until("site wrong", prefix, |live| {
                condition(live, "HooksValid").starts_with(prefix)
            })
        };
        let live = wait_for_validity("False InvalidHook");
        expect_condition(&live, "HooksValid", &["spec.hooks.afterRestore/dump", "restartPolicy"]);
        // An invalid hook does not affect the Site's readiness.
        expect_condition(&live, "Ready", &["True Ready"]);
        assert!(self.wait_for_event("InvalidHook", "wrong").contains("restartPolicy"));
        assert_eq!(self.created_jobs("wrong").len(), 0, "validation must not create a Job");
        self.set_hooks(
            "wrong",
            &before_backup(&[hook("dump", json!({"containers": []}), json!({}))]),
        );
        let live = wait_for_validity("False InvalidHook: spec.hooks.beforeBackup/dump");
        expect_condition(&live, "HooksValid", &["containers"]);
        // A Backup fails with the API server's error.
        self.back_up("wrong-1", "wrong");
        let live = self.wait_for_backup("wrong-1");
        expect_condition(&live, "Succeeded", &["False HookRefused", "hook dump", "containers"]);
        self.set_hooks("wrong", &before_backup(&[succeeding_hook("dump")]));
        wait_for_validity("True HooksValid");
        let none = r#"[{"op":"remove","path":"/spec/hooks"}]"#;
        self.admin.run(&["patch", "site", "wrong", "--type=json", "-p", none], "").expect_ok();
        self.admin.wait_until("site wrong", "HooksValid to be removed", |live| {
            condition(live, "HooksValid") == "absent"
        });
    }

    pub fn runs_hooks_in_order(&self) {
        self.site(
            "acme",
            2,
            &before_backup(&[succeeding_hook("first"), succeeding_hook("second")]),
        );
        self.back_up("acme-1", "acme");
        let live = self.wait_for_backup("acme-1");
        expect_condition(&live, "Verified", &["True Verified"]);
        let hooks = &live["status"]["hooks"];
        assert_eq!(states(hooks), ["first Succeeded", "second Succeeded"]);
        assert!(hooks[0]["completionTime"].as_str() <= hooks[1]["startTime"].as_str(), "{hooks}");
        // The Jobs are created as the Site's ServiceAccount and carry the hook label.
        let account = "system:serviceaccount:acme:reprieve-app";
        let created = self.created_jobs("acme");
        let creators =
            created.iter().map(|r| r.impersonated.as_ref().map(|user| user.name.as_str()));
        assert_eq!(creators.collect::<Vec<_>>(), [Some(account); 2]);
        let jobs = self.jobs("acme");
        assert_eq!(jobs.len(), 2);
        for job in &jobs {
            let spec = &job["spec"];
            let limits = [
                &spec["backoffLimit"],
                &spec["activeDeadlineSeconds"],
                &spec["ttlSecondsAfterFinished"],
            ];
            assert_eq!(limits, [&json!(0), &json!(120), &json!(86_400)]);
            assert_eq!(spec["template"]["spec"]["serviceAccountName"], "reprieve-app");
        }
        self.expect_metric(
            "reprieve_hooks_total{when=\"beforeBackup\",outcome=\"HookSucceeded\"} 2",
        );
        assert!(self.wait_for_event("HookSucceeded", "acme-1").contains("hook first"));
    }

    pub fn reports_failures_and_timeouts(&self) {
        let continue_on_error =
            |seconds: i64| json!({"onError": "Continue", "timeoutSeconds": seconds});
        let nowhere = json!({"nodeSelector": {"nowhere": "true"}});
        self.set_hooks(
            "acme",
            &before_backup(&[
                hook(
                    "fails",
                    json!({"schedulerName": super::MISSING_SCHEDULER}),
                    continue_on_error(120),
                ),
                hook(
                    "hangs",
                    json!({"schedulerName": super::MISSING_SCHEDULER}),
                    continue_on_error(2),
                ),
                hook("nowhere", nowhere, continue_on_error(6)),
                succeeding_hook("last"),
            ]),
        );
        self.back_up("acme-2", "acme");
        let job = self.wait_for_running_hook("bkp acme-2", HOOKS, "fails");
        let live = self.admin.wait_until("bkp acme-2", "HookRunning", |live| {
            condition(live, "Succeeded").starts_with("Unknown HookRunning")
        });
        expect_condition(&live, "Reconciling", &["hook fails", "kubectl describe job"]);
        self.end_pod(&job, 3);
        let live = self.wait_for_backup("acme-2");
        expect_condition(&live, "Verified", &["True Verified", "3 hooks"]);
        let hooks = &live["status"]["hooks"];
        assert_eq!(
            states(hooks),
            ["fails Failed", "hangs TimedOut", "nowhere TimedOut", "last Succeeded"]
        );
        let message = |n: usize| hooks[n]["message"].as_str().unwrap_or_default();
        assert!(message(0).contains("code 3"), "{hooks}");
        assert!(message(2).contains("scheduled"), "{hooks}");
        for reason in ["HookFailed", "HookTimedOut"] {
            assert!(self.wait_for_event(reason, "acme-2").contains("onError"), "{reason}");
        }
        self.expect_metric(
            "reprieve_hooks_total{when=\"beforeBackup\",outcome=\"HookTimedOut\"} 2",
        );

        // Without `onError: Continue`, the Backup fails at the first failed hook.
        self.set_hooks("acme", &before_backup(&[pending_hook("fails"), succeeding_hook("never")]));
        self.back_up("acme-3", "acme");
        let job = self.wait_for_running_hook("bkp acme-3", HOOKS, "fails");
        self.end_pod(&job, 1);
        let live = self.wait_for_backup("acme-3");
        expect_condition(&live, "Succeeded", &["False HookFailed", "hook fails", "new Backup"]);
        expect_condition(&live, "Stalled", &["True HookFailed"]);
        assert_eq!(states(&live["status"]["hooks"]), ["fails Failed"]);
        assert_eq!(live["status"]["location"], Value::Null, "no archive must be written");
    }

    pub fn does_not_recreate_a_deleted_job(&self) {
        self.set_hooks("acme", &before_backup(&[pending_hook("gone")]));
        self.back_up("acme-4", "acme");
        let job = self.wait_for_running_hook("bkp acme-4", HOOKS, "gone");
        let before = self.created_jobs("acme").len();
        let (namespace, name) = job.split_once('/').expect("namespace/name");
        self.admin.kubectl(&format!("delete job {name} -n {namespace}")).expect_ok();
        let live = self.wait_for_backup("acme-4");
        expect_condition(&live, "Succeeded", &["False HookLost", "hook gone"]);
        assert_eq!(self.created_jobs("acme").len(), before, "the Job must not be recreated");
    }

    /// An admission policy allows the Job to be created, but not to be resumed.
    pub fn reports_a_job_that_cannot_be_resumed(&self) {
        let policy = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: not-now}
spec:
  failurePolicy: Fail
  matchConstraints: {resourceRules: [{apiGroups: [batch], apiVersions: [v1], operations: [UPDATE], resources: [jobs]}]}
  matchConditions: [{name: held, expression: \"object.metadata.name.endsWith('-held')\"}]
  validations: [{expression: 'object.spec.suspend == true', message: 'no Job runs before noon'}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: not-now}
spec: {policyName: not-now, validationActions: [Deny]}
";
        self.admin.set_up(policy);
        let job = json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "tried-held", "namespace": "acme"},
            "spec": {"suspend": true, "template": succeeding_hook("x")["template"]["spec"]["template"]},
        });
        self.admin.create(&job).expect_ok();
        let resume = r#"patch job tried-held -n acme --dry-run=server --type=merge -p {"spec":{"suspend":false}}"#;
        let started = std::time::Instant::now();
        while self.admin.kubectl(resume).ok {
            assert!(
                started.elapsed() < crate::support::user::WAIT_TIMEOUT,
                "timed out waiting for the policy to be enforced"
            );
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
        self.admin.kubectl("delete job tried-held -n acme").expect_ok();
        let held = hook("held", json!({}), json!({"onError": "Continue", "timeoutSeconds": 5}));
        self.set_hooks("acme", &before_backup(&[held, succeeding_hook("last")]));
        self.back_up("held", "acme");
        assert!(self.wait_for_event("HookRefused", "held").contains("no Job runs before noon"));
        let live = self.wait_for_backup("held");
        expect_condition(&live, "Verified", &["True Verified", "1 hook"]);
        let hooks = &live["status"]["hooks"];
        assert_eq!(states(hooks), ["held TimedOut", "last Succeeded"]);
        let message = hooks[0]["message"].as_str().unwrap_or_default();
        for fragment in ["suspended", "no Job runs before noon", "kubectl delete job hook-"] {
            assert!(message.contains(fragment), "{message}");
        }
        for kind in ["validatingadmissionpolicybinding", "validatingadmissionpolicy"] {
            self.admin.kubectl(&format!("delete {kind} not-now")).expect_ok();
        }
    }

    pub fn reports_a_job_that_cannot_be_created(&self) {
        self.set_hooks("acme", &before_backup(&[succeeding_hook("dump")]));
        self.admin.kubectl("create quota none --hard=count/jobs.batch=0 -n acme").expect_ok();
        // Wait until the quota controller has written the status, which admission uses.
        self.admin.wait_until("quota none -n acme", "counted", |live| {
            live["status"]["hard"]["count/jobs.batch"] == "0"
        });
        self.back_up("acme-5", "acme");
        let live = self.wait_for_backup("acme-5");
        expect_condition(&live, "Succeeded", &["False HookRefused", "exceeded quota"]);
        self.admin.kubectl("delete quota none -n acme").expect_ok();

        let rules = self.admin.get("clusterrole reprieve-app")["aggregationRule"].clone();
        let set = |rules: &Value| {
            let patch = json!([
                {"op": "replace", "path": "/aggregationRule", "value": rules},
                {"op": "replace", "path": "/rules", "value": []},
            ]);
            let patch = patch.to_string();
            let role = ["patch", "clusterrole", "reprieve-app", "--type=json", "-p", &patch];
            self.admin.run(&role, "").expect_ok();
        };
        let none = json!({"clusterRoleSelectors": [{"matchLabels": {"nothing": "true"}}]});
        set(&none);
        let can_create_jobs =
            "auth can-i create jobs -n acme --as=system:serviceaccount:acme:reprieve-app";
        let wait_for_permission = |expected: bool| {
            let started = std::time::Instant::now();
            while self.admin.kubectl(can_create_jobs).ok != expected {
                assert!(
                    started.elapsed() < crate::support::user::WAIT_TIMEOUT,
                    "timed out waiting for can-i to be {expected}"
                );
                std::thread::sleep(Duration::from_millis(100));
            }
        };
        wait_for_permission(false);
        self.set_hooks(
            "acme",
            &before_backup(&[hook("dump", json!({}), json!({"onError": "Continue"}))]),
        );
        self.back_up("acme-6", "acme");
        let live = self.wait_for_backup("acme-6");
        expect_condition(&live, "Verified", &["True Verified", "1 hook"]);
        let message = live["status"]["hooks"][0]["message"].as_str().unwrap_or_default().to_owned();
        assert!(message.contains("cannot create resource \"jobs\""), "{message}");
        assert!(message.contains("aggregate-to-app"), "{message}");
        let live = self.admin.wait_until("site acme", "InvalidHook", |live| {
            condition(live, "HooksValid").starts_with("False InvalidHook")
        });
        expect_condition(&live, "HooksValid", &["cannot create resource \"jobs\""]);
        set(&rules);
        wait_for_permission(true);
    }

    /// Only the first Backup of a request runs hooks, even if the Site is not held. In a request
    /// for Apps, the workloads are scaled down before the second Backup.
    pub fn runs_hooks_once_per_request(&self) {
        let operator = User::new(&self.sandbox, self.sandbox.operator_kubeconfig());
        self.set_hooks("acme", &before_backup(&[succeeding_hook("dump")]));
        let jobs = self.created_jobs("acme").len();
        let uid = self.admin.get("site acme")["metadata"]["uid"].clone();
        for (name, expected) in [("asked-1", "dump Succeeded"), ("asked-2", "dump Skipped")] {
            let label = json!({ (names::LABEL_REQUEST_UID): "asked" });
            operator
                .create(&json!({
                    "apiVersion": names::API_VERSION, "kind": "Backup",
                    "metadata": {"name": name, "labels": label},
                    "spec": {"siteRef": {"name": "acme", "uid": uid, "id": "site-2"}, "purpose": "BeforeDeletion"},
                }))
                .expect_ok();
            let live = self.wait_for_backup(name);
            expect_condition(&live, "Verified", &["True Verified"]);
            assert_eq!(states(&live["status"]["hooks"]), [expected], "{name}");
        }
        assert_eq!(
            self.created_jobs("acme").len(),
            jobs + 1,
            "only the first Backup must create a Job"
        );
    }

    /// I8: each hook creates one Job, no matter after which write the operator is killed.
    pub async fn survives_crashes_during_a_backup(&mut self) {
        self.set_hooks("acme", &before_backup(&[pending_hook("dump"), succeeding_hook("after")]));
        let jobs = self.created_jobs("acme").len();
        self.proxy.add(on_job_created());
        self.back_up("acme-7", "acme");
        self.kill_after(on_hook_status("backups", HOOKS, "Running")).await;
        self.kill_after(on_job_resumed()).await;
        let job = self.wait_for_running_hook("bkp acme-7", HOOKS, "dump");
        self.kill_after(on_hook_status("backups", HOOKS, "Succeeded")).await;
        self.end_pod(&job, 0);
        self.kill_after(Rule::new(reprieve::sandbox::proxy::Fault::Reset).times(0)).await;
        let live = self.wait_for_backup("acme-7");
        expect_condition(&live, "Verified", &["True Verified"]);
        assert_eq!(states(&live["status"]["hooks"]), ["dump Succeeded", "after Succeeded"]);
        let job_names: Vec<String> =
            self.created_jobs("acme").into_iter().skip(jobs).map(|r| r.name).collect();
        assert_eq!(job_names.len(), 2, "each Job must be created once: {job_names:?}");
    }

    /// The first Backup of a request runs the hooks before the workloads are scaled down. Later
    /// Backups skip them.
    pub fn skips_hooks_during_the_hold(&self) {
        let [alice, bob, carol] = &self.users;
        let hooks = json!({"beforeBackup": [succeeding_hook("dump")], "afterRestore": [pending_hook("reconnect"), succeeding_hook("check")]});
        self.set_hooks("acme", &hooks);
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "acme"},
            "spec": {"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "image": "example.com/web:1"}]}}},
        });
        self.admin.create(&deployment).expect_ok();
        self.admin.kubectl("rollout status deployment web -n acme").expect_ok();
        let jobs = self.created_jobs("acme").len();
        let mut deletion = request("gone", "Site", &["site-2".to_owned()]);
        deletion["spec"]["retentionSeconds"] = json!(20);
        alice.create(&deletion).expect_ok();
        alice.wait_for_state("gone", "AwaitingApproval");
        bob.approve("gone", "bob").expect_ok();
        carol.approve("gone", "carol").expect_ok();
        self.admin.wait_until("deployment web -n acme", "zero replicas", |live| {
            live["spec"]["replicas"] == 0
        });
        let created = self.created_jobs("acme");
        assert_eq!(created.len(), jobs + 1, "the request's first Backup must run the hook");
        let scaled = self.sandbox.audit().read().expect("read the audit log");
        let scaled = scaled.iter().find(|r| {
            r.resource == "deployments"
                && r.verb == "patch"
                && r.namespace == "acme"
                && r.is_carried_out()
        });
        assert!(created[jobs].time < scaled.expect("the Deployment was scaled down").time);
        self.back_up("acme-held", "acme");
        let live = self.wait_for_backup("acme-held");
        expect_condition(&live, "Verified", &["True Verified"]);
        assert_eq!(states(&live["status"]["hooks"]), ["dump Skipped"]);
        alice.wait_for_state("gone", "Completed");
        let backups: Vec<String> = self
            .sandbox
            .audit()
            .read()
            .expect("read the audit log")
            .into_iter()
            .filter(|r| r.resource == "backups" && r.verb == "create" && r.is_carried_out())
            .filter(|r| r.request["spec"]["purpose"] == "BeforeDeletion")
            .map(|r| r.name)
            .collect();
        assert_eq!(self.created_jobs("acme").len(), jobs + 1, "{backups:?}");
    }

    /// Checks that hook Jobs are excluded from a current snapshot of the Site, and that none of its
    /// archives would restore one.
    pub async fn expect_no_hook_jobs_archived(&self, site: &str, id: &str) {
        let all = Snapshot::take(&self.sandbox, site).await;
        assert!(!self.jobs(site).is_empty(), "the Site must have hook Jobs");
        let jobs: Vec<_> = all.objects.iter().filter(|o| o.0.starts_with("Job.")).collect();
        assert_eq!(jobs.len(), 0, "{jobs:?}");
        let store = Store::open(&self.sandbox.store_url()).await.expect("open the store");
        let backups = store.backups_of(id).await.expect("read the catalogue");
        assert!(backups.len() > 3, "{backups:?}");
        for CatalogueEntry { site, location, .. } in backups {
            let archive = store.load(&location, Expected { site, digest: None }).await;
            let entries = archive.expect("load the archive").entries;
            let jobs = entries.iter().filter(|e| !e.derived && e.key.is("batch", "Job"));
            let jobs: Vec<_> = jobs.collect();
            assert!(!entries.is_empty() && jobs.is_empty(), "{location}: {jobs:?}");
        }
    }
}
