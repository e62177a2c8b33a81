//! Tests the whole workflow as users run it, with kubectl, the guard, and the operator under its
//! own ServiceAccount. It covers I1, I3, I7, I8 and I10, IDs of the wrong kind, a removed guard and
//! an operator crash. The results are checked against the API server's audit log and the live
//! objects, not the operator's own reports.
//!
//! All steps share one cluster, because it takes seconds to start.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::deletion::deletion_messages;
use crate::support::cluster::TestCluster;
use crate::support::user::{
    APP, SITE, Snapshot, User, all_steps, condition, expect, expect_condition, grant, http,
    request, sample,
};
use chrono::{DateTime, Utc};
use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, ResourceExt as _};
use reprieve::kinds::names;
use reprieve::sandbox::{AuditRecord, Sandbox, audit};
use serde_json::{Value, json};

/// Names of the Sites. The nth has the ID `site-<n>`, and its App has `app-<n>`.
const SITES: [&str; 4] = ["acme", "bolt", "cato", "dune"];
const BINDING: &str = "validatingadmissionpolicybinding";

/// A ServiceAccount with the approver role.
const ROBOT: &str = "system:serviceaccount:default:default";

fn ids(numbers: &[u32]) -> Vec<String> {
    numbers.iter().map(|n| format!("site-{n}")).collect()
}

impl TestCluster {
    async fn snapshots(&self) -> Vec<Snapshot> {
        let mut all = vec![];
        for site in SITES {
            all.push(Snapshot::take(&self.sandbox, site).await);
        }
        all
    }

    /// Waits until every Site and App is ready.
    fn all_ready(&self) {
        self.admin.kubectl("wait --for=condition=Ready site --all").expect_ok();
        self.admin.kubectl("wait --for=condition=Ready app --all -A").expect_ok();
    }

    /// Requests the deletion of these Sites as Alice, and waits for the plan.
    fn request_sites(&self, name: &str, numbers: &[u32]) -> Value {
        self.alice.create(&request(name, "Site", &ids(numbers))).expect_ok();
        self.alice.wait_for_state(name, "AwaitingApproval")
    }

    /// Waits until the namespace of one of these Sites is terminating, and returns its name.
    async fn until_namespace_terminating(&self, sites: &[&str]) -> String {
        let namespaces: Api<Namespace> = Api::all(self.sandbox.admin());
        let started = Instant::now();
        loop {
            let all = namespaces.list(&Default::default()).await.expect("namespaces");
            let terminating = |n: &&Namespace| {
                sites.contains(&n.name_any().as_str()) && n.metadata.deletion_timestamp.is_some()
            };
            if let Some(namespace) = all.iter().find(terminating) {
                return namespace.name_any();
            }
            assert!(
                started.elapsed() < crate::support::user::WAIT_TIMEOUT,
                "expected a namespace of {sites:?} to be terminating; operator log: {}",
                self.operator.process().log_tail(10)
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_holds_purges_and_restores_sites() {
    let Some(mut stage) = TestCluster::start().await else { return };
    grant(&stage.sandbox, "alice", "reprieve-approver");
    grant(&stage.sandbox, ROBOT, "reprieve-approver");
    let step = crate::support::user::steps();
    sites_become_ready(&stage);
    step("Sites are ready");
    kubectl_shows_columns_and_docs(&stage);
    step("columns, short names and kubectl explain");
    backup_and_update(&stage);
    step("backup and App update");
    april_2022(&stage).await;
    step("IDs of the wrong kind");
    plain_deletes_are_denied(&stage).await;
    step("plain deletes");
    hold_and_cancel(&stage).await;
    step("held and cancelled");
    let (name, before) = purge(&stage).await;
    deletion_messages::expect_step_events(&stage.admin, &name);
    deletion_messages::expect_metric_values(&stage.operator);
    step("purged, with events and metrics");
    restore(&stage, &name, &before).await;
    step("restored");
    if all_steps() {
        guard_removed_then_crash(&mut stage).await;
        step("guard removed, then operator killed during a purge");
        cancel_in_the_middle(&stage).await;
        step("cancelled during a purge");
    }
    exits_on_sigterm(&mut stage).await;
    assert!(
        crate::support::audit::expect_invariants(&stage.sandbox) > 0,
        "expected a purge in the audit log"
    );
    stage.sandbox.stop().expect("the sandbox stops");
}

fn sites_become_ready(stage: &TestCluster) {
    let address = stage.operator.listen();
    for (path, fragment) in [("/livez", "ok"), ("/readyz", "ok"), ("/metrics", "reprieve_")] {
        let response = http(address, path);
        let fine =
            response.as_ref().is_some_and(|(code, body)| *code == 200 && body.contains(fragment));
        assert!(fine, "{path}: expected 200 and {fragment:?}; seen: {response:?}");
    }
    for (site, number) in SITES.into_iter().zip(1..) {
        stage.admin.apply(&sample(SITE, site, number)).expect_ok();
    }
    stage.admin.kubectl("wait --for=condition=Ready site --all").expect_ok();
    for (site, number) in SITES.into_iter().zip(1..) {
        stage.admin.apply(&sample(APP, site, number)).expect_ok();
    }
    stage.all_ready();
    for site in SITES {
        let live = stage.admin.wait_until(&format!("site {site}"), "one ready App", |live| {
            live["status"]["inventory"]["appsReady"] == 1
        });
        expect("state", "Active", &live["status"]["state"], &live);
        let objects = live["status"]["inventory"]["objects"].as_i64().unwrap_or(0);
        assert!(objects >= 12, "inventory of {site}: expected 12 objects or more; seen: {objects}");
        let finalizers = &live["metadata"]["finalizers"];
        assert_eq!(*finalizers, json!([names::FINALIZER]), "finalizers of {site}");
        let namespace = stage.admin.get(&format!("namespace {site}"));
        expect("label", site, &namespace["metadata"]["labels"][names::LABEL_SITE], &namespace);
        let recorded = &live["status"]["namespaces"][0]["uid"];
        assert_eq!(*recorded, namespace["metadata"]["uid"], "recorded UID of namespace {site}");
        let app = stage.admin.get(&format!("app shop -n {site}"));
        assert_eq!(app["metadata"]["finalizers"], json!([names::FINALIZER]), "finalizers");
        let applied = app["status"]["objects"].as_array().map_or(0, Vec::len);
        assert_eq!(applied, 10, "objects of App {site}/shop: expected 10; seen: {applied}");
    }
}

fn kubectl_shows_columns_and_docs(stage: &TestCluster) {
    let header = |args: &str| -> Vec<String> {
        let output = stage.bob.kubectl(args);
        let line = output.expect_ok().lines().next().unwrap_or_default().to_owned();
        line.split_whitespace().map(str::to_owned).collect()
    };
    // kubectl prints no header for an empty list.
    let now = request("columns", "Site", &ids(&[1]));
    stage.alice.create(&now).expect_ok();
    for (args, columns) in [
        ("get site", &["NAME", "ID", "TENANT", "STATE", "READY", "APPS", "AGE"][..]),
        ("get app -n acme", &["NAME", "ID", "PRODUCT", "STATE", "READY", "AGE"]),
        ("get dreq", &["NAME", "STATE", "MESSAGE", "AGE"]),
        ("get dpol", &["NAME", "ENVIRONMENT", "AGE"]),
    ] {
        let seen = header(args);
        for column in columns {
            assert!(
                seen.iter().any(|s| s.eq_ignore_ascii_case(column)),
                "{args}: expected the column {column}; seen: {seen:?}"
            );
        }
    }
    for short in ["bkp", "rst"] {
        stage.bob.kubectl(&format!("get {short}")).expect_ok();
    }
    let all = stage.bob.kubectl("get reprieve -A -o name");
    for name in ["site.reprieve.dev/acme", "app.reprieve.dev/shop", "deletionrequest", "policy"] {
        let seen = all.expect_ok();
        assert!(seen.contains(name), "get reprieve -A: expected {name}; seen: {seen}");
    }
    // Undo kubectl's line wrapping.
    let text = stage.bob.kubectl("explain site.spec.id");
    let text = text.expect_ok().split_whitespace().collect::<Vec<_>>().join(" ");
    for fragment in ["ID", "Immutable", "`site-4711`"] {
        assert!(
            text.contains(fragment),
            "explain site.spec.id: expected {fragment:?}; seen: {text}"
        );
    }
    let found = stage.bob.kubectl("get site -o name --field-selector spec.id=site-2");
    assert_eq!(found.expect_ok().trim(), "site.reprieve.dev/bolt", "field selector spec.id=site-2");
    let found = stage.bob.kubectl("get app -A -o name --field-selector spec.id=app-9");
    assert_eq!(found.expect_ok().trim(), "", "field selector spec.id=app-9");
    // Deleting an open request cancels it.
    stage.alice.wait_for_state("columns", "AwaitingApproval");
    stage.alice.kubectl("delete dreq columns").expect_ok();
}

fn backup_and_update(stage: &TestCluster) {
    let backup = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": "by-hand"},
        "spec": {"siteRef": {"name": "acme"}, "purpose": "Manual"},
    });
    stage.admin.create(&backup).expect_ok();
    stage.admin.kubectl("wait --for=condition=Verified bkp/by-hand").expect_ok();
    let live = stage.admin.get("bkp by-hand");
    let location = live["status"]["location"].as_str().unwrap_or("absent");
    for path in [location.to_owned(), location.replace(".jsonl.zst", ".json")] {
        let size = fs::metadata(stage.sandbox.store_dir().join(&path)).map_or(0, |m| m.len());
        assert!(size > 0, "{path}: expected a file in the store; seen: {size} bytes");
    }
    change_currency(stage, "acme", 1, "CHF");
    change_currency(stage, "acme", 1, "EUR");
}

/// Changes a value in the App's manifest and waits until it reaches the ConfigMap.
fn change_currency(stage: &TestCluster, site: &str, number: u32, currency: &str) {
    let app = sample(APP, site, number).replace("EUR", currency);
    stage.admin.apply(&app).expect_ok();
    stage.admin.wait_until(&format!("configmap shop -n {site}"), currency, |live| {
        live["data"]["currency"] == currency
    });
    stage.admin.wait_until(&format!("app shop -n {site}"), "Ready at the new generation", |live| {
        live["status"]["observedGeneration"] == live["metadata"]["generation"]
            && condition(live, "Ready").starts_with("True")
    });
}

/// Reproduces the April 2022 outage: Site IDs where App IDs were meant, and the reverse.
async fn april_2022(stage: &TestCluster) {
    let before = stage.snapshots().await;
    stage.alice.create(&request("april", "App", &ids(&[1, 2, 3]))).expect_ok();
    let live = stage.alice.wait_for_state("april", "Refused");
    expect_condition(
        &live,
        "ScopeValid",
        &["False EntityTypeMismatch", "3 of 3", "kind: App", "Site acme"],
    );
    let refusals = live["status"]["plan"]["refusals"].as_array().cloned().unwrap_or_default();
    for (site, id) in SITES.iter().zip(ids(&[1, 2, 3])) {
        let named = refusals.iter().find(|r| r["id"] == id.as_str()).cloned().unwrap_or_default();
        expect(&format!("refusal of {id}"), "EntityTypeMismatch", &named["reason"], &live);
        let message = named["message"].as_str().unwrap_or_default();
        let expected = format!("Site {site}");
        assert!(
            message.contains(&expected),
            "refusal of {id}: expected {expected:?}; seen: {message}"
        );
    }
    assert!(live["status"]["plan"]["digest"].is_null(), "expected no digest: {live}");
    stage.bob.annotate("april", "approval.reprieve.dev/bob=sha256:0 bob").expect_denied(&[]);
    // One bad ID refuses the whole request.
    let mixed = vec!["site-1".to_owned(), "app-2".to_owned()];
    stage.alice.create(&request("mixed", "Site", &mixed)).expect_ok();
    let live = stage.alice.wait_for_state("mixed", "Refused");
    expect_condition(&live, "ScopeValid", &["EntityTypeMismatch", "1 of 2", "App bolt/shop"]);
    for (before, now) in before.iter().zip(stage.snapshots().await) {
        before.expect_untouched(&now, "after a refused request");
    }
}

async fn plain_deletes_are_denied(stage: &TestCluster) {
    let before = stage.snapshots().await;
    for (args, fragment) in [
        ("delete site acme --wait=false", "DeletionRequest"),
        ("delete site --all --wait=false", "DeletionRequest"),
        ("delete app shop -n acme --wait=false", "DeletionRequest"),
        ("delete namespace acme --wait=false", "DeletionRequest"),
        ("delete site acme --wait=false --force --grace-period=0", "DeletionRequest"),
        ("delete site acme --wait=false --cascade=orphan", "DeletionRequest"),
        ("delete crd sites.reprieve.dev --wait=false", "uninstall"),
        ("delete crd apps.reprieve.dev --wait=false", "uninstall"),
    ] {
        stage.admin.kubectl(args).expect_denied(&["reprieve", fragment]);
    }
    for (before, now) in before.iter().zip(stage.snapshots().await) {
        before.expect_untouched(&now, "after plain deletes");
    }
}

async fn hold_and_cancel(stage: &TestCluster) {
    let before = stage.snapshots().await;
    // The window must not end before the cancellation, even on a busy machine.
    let live = stage.request_deletion("undone", "Site", &["site-1", "site-2"], 600);
    let digest = live["status"]["plan"]["digest"].as_str().expect("a digest").to_owned();
    expect_condition(&live, "Approved", &["False AwaitingApprovals", "0 of 2", "kubectl annotate"]);

    let approval = |value: String| format!("approval.reprieve.dev/x={value}");
    stage
        .bob
        .annotate("undone", &approval(format!("{digest} carol")))
        .expect_denied(&["you are bob"]);
    let robot = stage.sandbox.service_account_kubeconfig("default", "default").await;
    let robot = User::new(&stage.sandbox, robot.expect("a token"));
    let refused = robot.annotate("undone", &approval(format!("{digest} {ROBOT}")));
    refused.expect_denied(&["ServiceAccount"]);
    let own = stage.alice.annotate("undone", &approval(format!("{digest} alice")));
    own.expect_denied(&["requested"]);
    let other = format!("sha256:{}", "0".repeat(64));
    let refused = stage.bob.annotate("undone", &approval(format!("{other} bob")));
    refused.expect_denied(&[&digest, "kubectl get dreq undone"]);
    stage.admin.annotate("undone", &approval(format!("{digest} bob"))).expect_denied(&["you are"]);
    // Two approvals by the same user count once.
    stage.bob.annotate("undone", &format!("approval.reprieve.dev/a={digest} bob")).expect_ok();
    stage.bob.annotate("undone", &format!("approval.reprieve.dev/b={digest} bob")).expect_ok();
    let live = stage.alice.wait_until("dreq undone", "one approval", |live| {
        condition(live, "Approved").contains("1 of 2")
    });
    expect("state", "AwaitingApproval", &live["status"]["state"], &live);
    let waits = "reprieve_closed_gates{gate=\"Approved\",reason=\"AwaitingApprovals\"} 1";
    deletion_messages::until_metrics(
        &stage.operator,
        &[waits, "reprieve_approvals_total{what=\"approval\"} 1"],
    );
    stage.carol.approve("undone", "carol").expect_ok();
    stage.alice.wait_for_state("undone", "Held");
    let live = stage.alice.wait_until("dreq undone", "WindowRunning", |live| {
        condition(live, "RetentionElapsed").starts_with("False WindowRunning")
    });
    expect_condition(&live, "RetentionElapsed", &["until 20", "kubectl patch dreq undone"]);
    let runs = "reprieve_closed_gates{gate=\"RetentionElapsed\",reason=\"WindowRunning\"} 1";
    deletion_messages::until_metrics(
        &stage.operator,
        &[runs, "reprieve_requests{state=\"Held\"} 1"],
    );
    for site in ["acme", "bolt"] {
        let live =
            stage.admin.wait_until(&format!("site {site}"), "state PendingDeletion", |live| {
                live["status"]["state"] == "PendingDeletion"
            });
        expect("request", "undone", &live["status"]["deletion"]["requestRef"]["name"], &live);
        // The guard still denies the deletion of a held Site.
        stage.admin.kubectl(&format!("delete site {site} --wait=false")).expect_denied(&[]);
    }
    for (before, now) in before.iter().zip(stage.snapshots().await) {
        before.expect_untouched(&now, "while held");
    }
    let live = stage.cancel("undone");
    expect_condition(&live, "Succeeded", &["False CancelledByUser", "2 Sites back in service"]);
    for site in ["acme", "bolt"] {
        stage.admin.wait_until(&format!("site {site}"), "state Active", |live| {
            live["status"]["state"] == "Active" && live["status"]["deletion"].is_null()
        });
    }
    stage.all_ready();
    for (before, now) in before.iter().zip(stage.snapshots().await) {
        before.expect_untouched(&now, "I7: after cancelling");
    }
}

/// Purges two of the four Sites. Returns the request's name and the snapshots from before.
async fn purge(stage: &TestCluster) -> (String, Vec<Snapshot>) {
    let before = stage.snapshots().await;
    let plan = stage.request_sites("leaving", &[1, 2]);
    stage.approve("leaving");
    let live = stage.alice.wait_for_state("leaving", "Completed");
    expect_condition(
        &live,
        "Succeeded",
        &["True Purged", "2 Sites", "deletionRequestRef.name: leaving"],
    );
    assert_eq!(live["status"]["progress"]["purged"], 2, "progress: {}", live["status"]);
    for what in ["site acme", "site bolt", "namespace acme", "namespace bolt"] {
        stage.admin.kubectl(&format!("get {what}")).expect_error(&["(NotFound)"]);
    }
    let now = stage.snapshots_of(&["cato", "dune"]).await;
    for (before, now) in before[2..].iter().zip(now) {
        before.expect_untouched(&now, "Sites outside the request");
    }
    let log = Audit::read(&stage.sandbox);
    log.check_only_plan_deleted(&plan, &live).expect("only planned objects are deleted");
    log.check_no_deletes_in(&["cato", "dune"]).expect("the other Sites are untouched");
    audit_checks_detect_violations(&log, &plan, &live);
    ("leaving".to_owned(), before)
}

impl TestCluster {
    async fn snapshots_of(&self, sites: &[&str]) -> Vec<Snapshot> {
        let mut all = vec![];
        for site in sites {
            all.push(Snapshot::take(&self.sandbox, site).await);
        }
        all
    }
}

/// The successful requests in the audit log.
struct Audit(Vec<AuditRecord>);

impl Audit {
    fn read(sandbox: &Sandbox) -> Self {
        let mut all = sandbox.audit().read().expect("an audit log");
        all.retain(AuditRecord::is_carried_out);
        assert!(all.len() > 100, "audit log: expected many events; seen: {}", all.len());
        Self(all)
    }

    /// Checks I1 to I3. The operator deleted exactly the objects in the approved plan, with UID and
    /// resourceVersion preconditions, and only after the retention window.
    fn check_only_plan_deleted(&self, approved: &Value, request: &Value) -> Result<(), String> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let mut planned = BTreeSet::new();
        for entity in list(&approved["status"]["plan"]["entities"]) {
            planned.insert(("sites".to_owned(), text(&entity["name"]), text(&entity["uid"])));
            for (resource, key) in [("namespaces", "namespaces"), ("apps", "apps")] {
                for part in list(&entity[key]) {
                    let (name, uid) = (text(&part["name"]), text(&part["uid"]));
                    planned.insert((resource.to_owned(), name, uid));
                }
            }
        }
        let digest = &approved["status"]["plan"]["digest"];
        let approvals = list(&request["status"]["approvals"]);
        if approvals.len() < 2 || approvals.iter().any(|a| a["digest"] != *digest) {
            return Err(format!("I2: expected two approvals of {digest}; seen: {approvals:?}"));
        }
        let end: Option<DateTime<Utc>> =
            text(&request["status"]["retention"]["endTime"]).parse().ok();
        let mut deleted = BTreeSet::new();
        // A slow run has more Backup objects than the cluster keeps. Their archives stay.
        let is_purge =
            |e: &&AuditRecord| e.user.name == names::OPERATOR_USER && e.resource != "backups";
        for event in audit::deletes(&self.0).filter(is_purge) {
            let preconditions = &event.request["preconditions"];
            let key = (event.resource.clone(), event.name.clone(), text(&preconditions["uid"]));
            if !planned.contains(&key) {
                return Err(format!("I1: {key:?} is not in the plan {planned:?}: {event:?}"));
            }
            if !preconditions["resourceVersion"].is_string() {
                return Err(format!("expected a resourceVersion; seen: {event:?}"));
            }
            if end.is_none_or(|end| event.time < end) {
                return Err(format!(
                    "I3: deleted before the retention window ended at {end:?}: {event:?}"
                ));
            }
            deleted.insert(key);
        }
        if deleted != planned {
            return Err(format!("expected a DELETE of each of {planned:?}; seen: {deleted:?}"));
        }
        Ok(())
    }

    /// Checks that no client deleted anything in these Sites.
    fn check_no_deletes_in(&self, sites: &[&str]) -> Result<(), String> {
        for event in audit::deletes(&self.0) {
            let site = if event.namespace.is_empty() { &event.name } else { &event.namespace };
            if sites.contains(&site.as_str()) {
                return Err(format!("expected no delete in {sites:?}; seen: {event:?}"));
            }
        }
        Ok(())
    }
}

/// Shows that the audit checks detect violations.
fn audit_checks_detect_violations(log: &Audit, plan: &Value, request: &Value) {
    for (pointer, value, invariant) in [
        ("/status/plan/entities/0/uid", "another", "I1"),
        ("/status/plan/entities/1/apps/0/uid", "another", "I1"),
        ("/status/plan/entities/1/namespaces/0/uid", "another", "I1"),
        ("/status/plan/digest", "another", "I2"),
        ("/status/retention/endTime", "2999-01-01T00:00:00Z", "I3"),
    ] {
        let (mut plan, mut request) = (plan.clone(), request.clone());
        let target = if invariant == "I3" { &mut request } else { &mut plan };
        *target.pointer_mut(pointer).expect("a field") = json!(value);
        let seen = log.check_only_plan_deleted(&plan, &request);
        let fails = seen.as_ref().is_err_and(|error| error.starts_with(invariant));
        assert!(fails, "{pointer} changed: expected {invariant}; seen: {seen:?}");
    }
    assert!(log.check_no_deletes_in(&["bolt"]).is_err(), "expected deletes in the purged Site");
}

async fn restore(stage: &TestCluster, request: &str, before: &[Snapshot]) {
    let restore = |name: &str| {
        json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": name},
            "spec": {"source": {"deletionRequestRef": {"name": request}}},
        })
    };
    stage.admin.create(&restore("back")).expect_ok();
    let live = stage.admin.wait_until("rst back", "a final state", |live| {
        !live["status"]["completionTime"].is_null()
    });
    expect_condition(&live, "Succeeded", &["True Verified", "2 of 2"]);
    stage.all_ready();
    for site in ["acme", "bolt"] {
        stage.admin.wait_until(&format!("site {site}"), "state Active", |live| {
            live["status"]["state"] == "Active"
                && live["metadata"]["annotations"]["reprieve.dev/restore"].is_null()
        });
    }
    let now = stage.snapshots().await;
    for (old, new) in before.iter().zip(&now) {
        old.expect_equal(new, "after the restore");
    }
    for (old, new) in before[..2].iter().zip(&now[..2]) {
        old.expect_recreated(new, "after the restore");
    }
    for (old, new) in before[2..].iter().zip(&now[2..]) {
        old.expect_untouched(new, "Sites that were not purged");
    }

    // I10: a second Restore finds that the Sites exist, and changes nothing.
    stage.admin.create(&restore("back-again")).expect_ok();
    let live = stage.admin.wait_until("rst back-again", "a final state", |live| {
        !live["status"]["completionTime"].is_null()
    });
    expect_condition(&live, "Succeeded", &["True", "2 of 2"]);
    for (old, new) in now.iter().zip(stage.snapshots().await) {
        old.expect_untouched(&new, "I10: after a second restore");
    }

    // A restored App can be updated, because the original field manager still owns its fields.
    change_currency(stage, "acme", 1, "CHF");
    change_currency(stage, "acme", 1, "EUR");
}

/// Removes the guard during a hold, then kills the operator during the purge.
async fn guard_removed_then_crash(stage: &mut TestCluster) {
    let others = ["acme", "bolt", "dune"];
    let before = stage.snapshots().await;
    let before_others = stage.snapshots_of(&others).await;
    stage.request_sites("frozen", &[3]);
    stage.approve("frozen");
    stage.alice.wait_for_state("frozen", "Held");
    let live = stage.alice.wait_until("dreq frozen", "WindowRunning", |live| {
        condition(live, "RetentionElapsed").starts_with("False WindowRunning")
    });
    let digest = live["status"]["plan"]["digest"].as_str().expect("a digest").to_owned();
    let policy = reprieve::guard::policy::APPROVALS;
    stage.admin.kubectl(&format!("delete {BINDING} {policy}")).expect_ok();
    // The retention window elapses, but the purge does not start.
    let live = stage.alice.wait_until("dreq frozen", "RetentionElapsed and GuardMissing", |live| {
        condition(live, "RetentionElapsed").starts_with("True")
            && condition(live, "GuardInPlace").starts_with("False GuardMissing")
    });
    expect("state", "Held", &live["status"]["state"], &live);
    expect_condition(&live, "GuardInPlace", &[policy, "kubectl apply --server-side -f"]);
    before[2].expect_untouched(
        &Snapshot::take(&stage.sandbox, "cato").await,
        "while the guard is not in place",
    );
    // An approval that was written while the guard was missing must never become valid.
    let forged = format!("approval.reprieve.dev/x={digest} mallory");
    stage.admin.annotate("frozen", &forged).expect_ok();
    let file =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("deploy/admission/{policy}.yaml"));
    stage.admin.apply(&fs::read_to_string(file).expect("the policy's file")).expect_ok();
    let live = stage.alice.wait_until("dreq frozen", "a new digest and no approvals", |live| {
        condition(live, "GuardInPlace").starts_with("True")
            && live["status"]["plan"]["digest"] != digest.as_str()
    });
    expect("state", "Held", &live["status"]["state"], &live);
    expect_condition(&live, "Approved", &["False AwaitingApprovals", "0 of 2"]);
    assert!(live["status"]["approvals"].is_null(), "approvals: {}", live["status"]["approvals"]);
    stage.approve("frozen");

    let namespace = stage.until_namespace_terminating(&["cato"]).await;
    stage.operator.process_mut().kill().expect("kill the operator");
    let live = stage.admin.get("dreq frozen");
    expect(
        &format!("state after the kill while {namespace} was terminating"),
        "Purging",
        &live["status"]["state"],
        &live,
    );
    stage.operator.process_mut().restart().expect("the operator starts");
    stage.operator.wait_until_ready().await.expect("the operator is ready");
    let live = stage.alice.wait_for_state("frozen", "Completed");
    expect_condition(&live, "Succeeded", &["True Purged", "1 Site"]);
    for what in ["site cato", "namespace cato"] {
        stage.admin.kubectl(&format!("get {what}")).expect_error(&["(NotFound)"]);
    }
    for (before, now) in before_others.iter().zip(stage.snapshots_of(&others).await) {
        before.expect_untouched(&now, "I8: after the crash");
    }
}

async fn cancel_in_the_middle(stage: &TestCluster) {
    let all = ["acme", "bolt", "dune"];
    let before = stage.snapshots_of(&all).await;
    stage.request_sites("halfway", &[1, 2, 4]);
    stage.approve("halfway");
    let purging = stage.until_namespace_terminating(&all).await;
    let live = stage.cancel("halfway");
    expect_condition(&live, "Succeeded", &["False CancelledByUser", "2 Sites back in service"]);
    let progress = &live["status"]["progress"];
    assert_eq!(*progress, json!({"total": 3, "purged": 1, "released": 2}), "progress");
    for what in ["site", "namespace"] {
        stage.admin.kubectl(&format!("get {what} {purging}")).expect_error(&["(NotFound)"]);
    }
    for (site, before) in all.iter().zip(before).filter(|(site, _)| **site != purging) {
        stage.admin.wait_until(&format!("site {site}"), "state Active", |live| {
            live["status"]["state"] == "Active" && live["status"]["deletion"].is_null()
        });
        let now = Snapshot::take(&stage.sandbox, site).await;
        before.expect_untouched(&now, "I7: released during a purge");
    }
    stage.all_ready();
}

async fn exits_on_sigterm(stage: &mut TestCluster) {
    let (_, metrics) = http(stage.operator.listen(), "/metrics").expect("metrics");
    // The counter covers the purges since the last restart.
    let purged = metrics.lines().find(|l| l.starts_with("reprieve_purged_total{kind=\"Site\"}"));
    let count = purged.and_then(|l| l.rsplit(' ').next()?.parse::<u32>().ok());
    assert!(count.is_some_and(|n| n >= 1), "expected a count of purged Sites; seen: {purged:?}");
    let process = stage.operator.process_mut();
    process.terminate().expect("send SIGTERM");
    let status = process
        .wait(Duration::from_secs(30))
        .await
        .expect("the operator exits within a Pod's grace period");
    assert_eq!(status.code(), Some(0), "expected exit code 0; seen: {status}");
}
