//! Tests deletes that bypass the guard because it was never installed or was removed (I9). The
//! operator holds the entity, reports the delete and opens a DeletionRequest. Unless that request
//! is approved, the entity is recreated and the tenant's objects stay untouched. Some steps kill
//! the operator repeatedly.
//!
//! All steps share one cluster, because it takes seconds to start.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{
    APP, SITE, Snapshot, User, all_steps, condition, expect, expect_condition, grant, http, sample,
};
use reprieve::kinds::names;
use reprieve::sandbox::{Operator, Sandbox};
use serde_json::{Value, json};

/// Names of the Sites that run the sample App. The nth has the ID `site-<n>`.
const SITES: [&str; 4] = ["acme", "bolt", "cato", "dune"];
/// Number of additional small Sites.
const SMALL: usize = 8;
/// The objects that the administrator deletes while the guard is off.
const DELETED_BY_ADMIN: [&str; 9] = [
    "sites//acme",
    "sites//bolt",
    "sites//cato",
    "sites//dune",
    "apps/bolt/shop",
    "apps/cato/shop",
    "apps/small-0/wiki",
    "apps/small-1/extra",
    // Deleted only by the optional long steps.
    "apps/acme/shop",
];
const LABEL: &str = "reprieve.dev/unexpected-delete=true";
/// A policy with the shortest retention window, whose requests expire after a minute.
const QUICK: &str = "
apiVersion: reprieve.dev/v1alpha1
kind: DeletionPolicy
metadata: {name: quick}
spec:
  environment: Development
  retention: {minimumSeconds: 10, defaultSeconds: 10}
  blastRadius: {rolling: {maxEntities: 1000, maxPercent: 100}}
  quorum: {approvals: 2, expiresAfterSeconds: 60}
";

struct Stage {
    sandbox: Sandbox,
    operator: Operator,
    admin: User,
    approvers: Vec<(&'static str, User)>,
}

/// A small Site. `small_app` adds an App with two objects.
fn small(n: usize) -> String {
    format!(
        "
apiVersion: reprieve.dev/v1alpha1
kind: Site
metadata: {{name: small-{n}, labels: {{tier: gold}}, annotations: {{example.com/note: 'n {n}'}}}}
spec: {{id: id-small-{n}, tenant: {{name: Tenant {n}, contacts: [ops@small.example]}}, priority: {n}}}
"
    )
}

fn small_app(n: usize) -> String {
    format!(
        "
apiVersion: reprieve.dev/v1alpha1
kind: App
metadata: {{name: wiki, namespace: small-{n}, labels: {{tier: gold}}}}
spec:
  id: id-wiki-{n}
  product: wiki
  manifests:
    - {{apiVersion: v1, kind: ConfigMap, metadata: {{name: wiki}}, data: {{n: '{n}'}}}}
    - {{apiVersion: v1, kind: Secret, metadata: {{name: wiki}}, stringData: {{n: '{n}'}}}}
"
    )
}

impl Stage {
    async fn start() -> Option<Self> {
        let sandbox = new_sandbox().await?;
        install(&sandbox).await;
        // The optional steps kill the operator twenty times, and wait for its Lease each time. With
        // a still shorter Lease, a busy API server makes the operator exit.
        let short_lease = [
            "--leader-elect-lease-duration=5s",
            "--leader-elect-renew-deadline=4500ms",
            "--leader-elect-retry-period=300ms",
        ];
        let lease = if all_steps() { &short_lease[..] } else { &[] };
        let operator = sandbox.start_operator(lease).await.expect("the operator starts");
        let admin = User::admin(&sandbox);
        let approvers = ["alice", "bob", "carol"].map(|name| {
            let user = User::with_role(&sandbox, name, "reprieve-approver");
            grant(&sandbox, name, "reprieve-requester");
            (name, user)
        });
        let stage = Self { sandbox, operator, admin, approvers: approvers.into() };
        stage.admin.set_up(QUICK);
        for (site, number) in SITES.into_iter().zip(1..) {
            let mut yaml = sample(SITE, site, number);
            if site == "cato" || site == "dune" {
                yaml =
                    yaml.replace("  priority: 100", "  priority: 100\n  policyRef: {name: quick}");
            }
            stage.admin.set_up(&yaml);
        }
        let all: Vec<String> = (0..SMALL).map(small).collect();
        stage.admin.set_up(&all.join("---\n"));
        stage.ready("site --all");
        for (site, number) in SITES.into_iter().zip(1..) {
            stage.admin.set_up(&sample(APP, site, number));
        }
        let all: Vec<String> = (0..SMALL).map(small_app).collect();
        stage.admin.set_up(&all.join("---\n"));
        stage.ready("app --all -A");
        Some(stage)
    }

    fn ready(&self, what: &str) {
        self.admin.kubectl(&format!("wait --for=condition=Ready {what}")).expect_ok();
    }

    async fn snapshot(&self, site: &str) -> Snapshot {
        Snapshot::take(&self.sandbox, site).await
    }

    /// Removes the guard, as any user who may delete policy bindings can.
    async fn guard_off(&self) {
        let label = "-l app.kubernetes.io/part-of=reprieve";
        self.admin.kubectl(&format!("delete validatingadmissionpolicybinding {label}")).expect_ok();
        self.sandbox.wait_for_admission().await.unwrap();
    }

    async fn guard_on(&self) {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/admission");
        let apply =
            ["apply", "--server-side", "--force-conflicts", "-f", directory.to_str().unwrap()];
        self.admin.run(&apply, "").expect_ok();
        self.sandbox.wait_for_admission().await.unwrap();
        self.admin.kubectl("delete site acme --dry-run=server").expect_denied(&["DeletionRequest"]);
    }

    fn uid(&self, what: &str) -> String {
        let live = self.admin.get(what);
        live["metadata"]["uid"].as_str().expect("a UID").to_owned()
    }

    fn delete(&self, what: &str) {
        self.admin.kubectl(&format!("delete {what} --wait=false")).expect_ok();
    }

    /// Returns the name of the request that the operator opened for this entity, from the entity's
    /// status.
    fn request_of(&self, what: &str) -> String {
        let live = self.admin.wait_until(what, "a request", |live| {
            live["status"]["unexpectedDelete"]["requestRef"]["name"].is_string()
        });
        let name = &live["status"]["unexpectedDelete"]["requestRef"]["name"];
        name.as_str().unwrap_or_default().to_owned()
    }

    fn cancel(&self, request: &str) {
        let patch = r#"{"spec":{"cancel":true}}"#;
        self.admin.run(&["patch", "dreq", request, "--type=merge", "-p", patch], "").expect_ok();
    }

    /// Waits until the entity has been recreated with a new UID and is active.
    fn until_recreated(&self, what: &str, old_uid: &str) -> Value {
        let started = Instant::now();
        loop {
            let output = self.admin.kubectl(&format!("get {what} -o json"));
            let live: Value = serde_json::from_str(&output.out).unwrap_or_default();
            let metadata = &live["metadata"];
            let is_new = metadata["uid"].as_str().is_some_and(|uid| uid != old_uid);
            let settled = metadata["deletionTimestamp"].is_null()
                && metadata["annotations"][names::ANNOTATION_RECREATE].is_null();
            if is_new && settled && condition(&live, "Ready").starts_with("True") {
                assert_eq!(metadata["finalizers"], json!([names::FINALIZER]), "{what}: {live}");
                expect("state", "Active", &live["status"]["state"], &live);
                return live;
            }
            assert!(
                started.elapsed() < crate::support::user::WAIT_TIMEOUT,
                "{what}: expected a Ready object with a UID other than {old_uid}; seen: \
                 {output:?}; operator log: {}",
                self.operator.process().log_tail(20)
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    async fn restart(&mut self) {
        self.operator.process_mut().restart().expect("the operator starts");
        self.operator.wait_until_ready().await.expect("the operator is ready");
    }

    fn metric(&self, name: &str, kind: &str) -> u32 {
        let (_, text) = http(self.operator.listen(), "/metrics").expect("metrics");
        let line = format!("reprieve_{name}{{kind=\"{kind}\"}} ");
        let value = text.lines().find_map(|l| l.strip_prefix(&line)?.parse().ok());
        value.unwrap_or_else(|| panic!("expected {line}; seen: {text}"))
    }

    fn warnings(&self, kind: &str, uid: &str) -> Vec<Value> {
        let all = self.admin.get("events.events.k8s.io -A");
        let all = all["items"].as_array().cloned().unwrap_or_default();
        let is_warning = |event: &Value| {
            event["regarding"]["kind"] == kind
                && event["regarding"]["uid"] == uid
                && event["type"] == "Warning"
                && event["reason"] == "UnexpectedDelete"
        };
        all.into_iter().filter(is_warning).collect()
    }

    /// Asserts that no namespace has a record annotation and that every record in the store is
    /// closed.
    fn expect_no_open_records(&self) {
        let all = self.admin.get("namespaces");
        for namespace in all["items"].as_array().into_iter().flatten() {
            let left = &namespace["metadata"]["annotations"][names::ANNOTATION_RECORD];
            assert!(left.is_null(), "{}: {left}", namespace["metadata"]["name"]);
        }
        let files = fs::read_dir(self.sandbox.store_dir().join("records")).expect("records");
        let files: Vec<String> = files
            .map(|file| file.expect("a file").file_name().to_string_lossy().into_owned())
            .collect();
        for file in files.iter().filter(|file| file.ends_with(".json")) {
            let uid = file.split('.').next().unwrap_or_default();
            let closed = format!("{uid}.closed");
            assert!(files.contains(&closed), "expected {closed} beside {file}; seen: {files:?}");
        }
    }
}

/// Asserts that the Site's content is unchanged. The objects in `recreated` must have new UIDs, and
/// all others must keep theirs.
#[track_caller]
fn expect_recreated(before: &Snapshot, now: &Snapshot, recreated: &[&str], when: &str) {
    before.expect_equal(now, when);
    for (old, new) in before.objects.iter().zip(&now.objects) {
        if recreated.contains(&old.0.as_str()) {
            assert_ne!(old.1, new.1, "{when}: {} should have a new UID", old.0);
        } else {
            assert_eq!(old.1, new.1, "{when}: {} should keep its UID", old.0);
        }
    }
    for key in recreated {
        assert!(before.objects.iter().any(|o| o.0 == *key), "{when}: no {key} in the Site");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn deletes_that_bypass_the_guard_lose_no_data() {
    let Some(mut stage) = Stage::start().await else { return };
    let step = crate::support::user::steps();
    stage.guard_off().await;
    let dune = start_expiring_request(&stage).await;
    site_held_and_cancelled(&stage).await;
    step("Site held, cancelled and recreated");
    app_is_recreated(&stage).await;
    step("App recreated");
    site_and_app_rejected(&stage).await;
    step("Site and App recreated after a rejection");
    if all_steps() {
        survives_repeated_kills(&mut stage).await;
        step("recreated despite repeated kills");
    }
    check_expired_request(&stage, dune).await;
    step("recreated after the request expired");
    approved_delete_is_purged(&mut stage).await;
    step("purged after approval");
    deleted_crds_lose_no_data(&mut stage).await;
    step("recreated after the CRDs were reinstalled");
    let deleted = &DELETED_BY_ADMIN[..if all_steps() { 9 } else { 8 }];
    let purged = crate::support::audit::expect_invariants_except(&stage.sandbox, deleted);
    assert_eq!(purged, 2, "expected only the approved Site and App to be purged");
    stage.sandbox.stop().expect("the sandbox stops");
}

async fn site_held_and_cancelled(stage: &Stage) {
    let before = stage.snapshot("acme").await;
    let uid = stage.uid("site acme");
    stage.delete("site acme");
    let request = stage.request_of("site acme");
    let live = stage.admin.wait_until("site acme", "the suggested command", |live| {
        condition(live, "Ready").contains("kubectl delete dreq")
    });
    expect("state", "PendingDeletion", &live["status"]["state"], &live);
    let fragments = ["False UnexpectedDelete", "Site acme", "finalizer", &request];
    expect_condition(&live, "Ready", &fragments);
    let events = stage.warnings("Site", &uid);
    assert_eq!(events.len(), 1, "expected one Warning; seen: {events:?}");
    let metric = stage.metric("unexpected_deletes_total", "Site");
    assert_eq!(metric, 2, "expected dune and acme to be counted");
    assert_eq!(
        stage.metric("unexpected_deletes_open", "Site"),
        2,
        "expected dune and acme to be open"
    );

    let pending = stage.admin.wait_for_state(&request, "AwaitingApproval");
    let labelled = stage.admin.kubectl(&format!("get dreq -l {LABEL} -o name"));
    assert!(labelled.expect_ok().contains(&request), "list by label: {labelled:?}");
    assert_eq!(
        pending["status"]["approvalsRequired"], 3,
        "expected the policy's two approvals plus one"
    );
    let by = &pending["metadata"]["annotations"][names::ANNOTATION_REQUESTED_BY];
    expect("requested-by", names::OPERATOR_USER, by, &pending);
    let reason = pending["spec"]["reason"].as_str().unwrap_or_default();
    assert!(["Site acme", "at 20", "guard"].iter().all(|fact| reason.contains(fact)), "{reason}");
    let namespaces = &pending["status"]["plan"]["entities"][0]["namespaces"][0]["name"];
    expect("planned namespace", "acme", namespaces, &pending);
    before.expect_untouched(&stage.snapshot("acme").await, "while a Site is held");

    // A second request is refused, because the operator's request is older and the Site is already
    // being deleted.
    let second = crate::support::user::request("acme-too", "Site", &["site-1".to_owned()]);
    stage.admin.create(&second).expect_ok();
    let live = stage.admin.wait_for_state("acme-too", "Refused");
    expect_condition(&live, "ScopeValid", &["False"]);

    stage.cancel(&request);
    let live = stage.until_recreated("site acme", &uid);
    expect("tenant", "Acme Corp", &live["spec"]["tenant"]["name"], &live);
    expect_recreated(
        &before,
        &stage.snapshot("acme").await,
        &["Site.reprieve.dev/acme"],
        "cancelled",
    );
    stage.admin.wait_for_state(&request, "Cancelled");
    // The original field manager can apply again without a conflict.
    stage.admin.apply(&sample(SITE, "acme", 1)).expect_ok();
    stage.admin.wait_until("events.events.k8s.io -A", "the Recreated event", |all| {
        let mut all = all["items"].as_array().into_iter().flatten();
        all.any(|e| e["reason"] == "Recreated" && e["regarding"]["name"] == "acme")
    });
}

async fn app_is_recreated(stage: &Stage) {
    let before = stage.snapshot("bolt").await;
    let old = stage.admin.get("app shop -n bolt");
    let uid = stage.uid("app shop -n bolt");
    stage.delete("app shop -n bolt");
    let request = stage.request_of("app shop -n bolt");
    let pending = stage.admin.wait_for_state(&request, "AwaitingApproval");
    let entity = &pending["status"]["plan"]["entities"][0];
    assert_eq!((&entity["kind"], &entity["uid"]), (&json!("App"), &json!(uid)), "{entity}");
    stage.cancel(&request);
    let live = stage.until_recreated("app shop -n bolt", &uid);
    let uids = |app: &Value| {
        let all = app["status"]["objects"].as_array().cloned().unwrap_or_default();
        all.iter().map(|o| o["uid"].as_str().unwrap_or_default().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(uids(&old), uids(&live), "UIDs of the App's objects");
    assert_eq!(uids(&live).len(), 10, "number of the App's objects");
    let recreated = ["App.reprieve.dev/bolt/shop"];
    expect_recreated(&before, &stage.snapshot("bolt").await, &recreated, "after recreating an App");
    assert_eq!(stage.warnings("App", &uid).len(), 1, "expected one Warning");
    stage.admin.wait_for_state(&request, "Cancelled");
    stage.admin.apply(&sample(APP, "bolt", 2)).expect_ok();
}

async fn site_and_app_rejected(stage: &Stage) {
    let before = stage.snapshot("bolt").await;
    let (site, app) = (stage.uid("site bolt"), stage.uid("app shop -n bolt"));
    stage.delete("site bolt");
    stage.delete("app shop -n bolt");
    let request = stage.request_of("site bolt");
    stage.admin.wait_for_state(&request, "AwaitingApproval");
    // The App waits for the outcome of its Site's request.
    let live = stage.admin.wait_until("app shop -n bolt", "status.unexpectedDelete", |live| {
        !live["status"]["unexpectedDelete"].is_null()
    });
    assert_eq!(live["metadata"]["uid"], app.as_str(), "the App's UID");
    stage.approvers[0].1.annotate(&request, "rejection.reprieve.dev/alice=no alice").expect_ok();
    stage.admin.wait_for_state(&request, "Refused");
    stage.until_recreated("site bolt", &site);
    stage.until_recreated("app shop -n bolt", &app);
    let recreated = ["Site.reprieve.dev/bolt", "App.reprieve.dev/bolt/shop"];
    expect_recreated(
        &before,
        &stage.snapshot("bolt").await,
        &recreated,
        "after recreating a Site and its App",
    );
}

/// Kills the operator at varying points of the workflow. Half of the rounds delete the request
/// instead of cancelling it.
async fn survives_repeated_kills(stage: &mut Stage) {
    let before = stage.snapshot("acme").await;
    for round in 0..6u64 {
        let (uid, app) = (stage.uid("site acme"), stage.uid("app shop -n acme"));
        stage.delete("site acme");
        if round % 2 == 1 {
            stage.delete("app shop -n acme");
        }
        tokio::time::sleep(Duration::from_millis(round * 13)).await;
        stage.restart().await;
        let request = stage.request_of("site acme");
        if round < 3 {
            stage.delete(&format!("dreq {request}"));
        } else {
            stage.cancel(&request);
        }
        for kill in 0..2 {
            tokio::time::sleep(Duration::from_millis(20 + round * 25 + kill * 40)).await;
            stage.restart().await;
        }
        stage.until_recreated("site acme", &uid);
        if round % 2 == 1 {
            // For a moment, no App with this name exists.
            stage.until_recreated("app shop -n acme", &app);
        }
        stage.ready("app shop -n acme");
    }
    // The last round also deleted the App.
    let recreated = ["Site.reprieve.dev/acme", "App.reprieve.dev/acme/shop"];
    expect_recreated(&before, &stage.snapshot("acme").await, &recreated, "after repeated kills");
}

async fn start_expiring_request(stage: &Stage) -> (Snapshot, String, String) {
    let before = stage.snapshot("dune").await;
    let uid = stage.uid("site dune");
    stage.delete("site dune");
    let request = stage.request_of("site dune");
    let live = stage.admin.wait_for_state(&request, "AwaitingApproval");
    assert_eq!(
        live["status"]["approvalsRequired"], 3,
        "expected the policy's two approvals plus one"
    );
    (before, uid, request)
}

async fn check_expired_request(stage: &Stage, (before, uid, request): (Snapshot, String, String)) {
    stage.admin.wait_for_state(&request, "Expired");
    stage.until_recreated("site dune", &uid);
    expect_recreated(
        &before,
        &stage.snapshot("dune").await,
        &["Site.reprieve.dev/dune"],
        "expired",
    );
    stage.expect_no_open_records();
}

/// With approval, the entity is purged through the normal gates: the guard must be in place, and
/// the entity is backed up and held for the retention window.
async fn approved_delete_is_purged(stage: &mut Stage) {
    let before = stage.snapshot("cato").await;
    let others = stage.snapshot("bolt").await;
    let extra = small_app(1).replace("wiki", "extra");
    stage.admin.set_up(&extra);
    stage.ready("app extra -n small-1");
    stage.delete("app extra -n small-1");
    let extra = stage.request_of("app extra -n small-1");
    stage.admin.wait_for_state(&extra, "AwaitingApproval");
    stage.delete("site cato");
    stage.delete("app shop -n cato");
    let request = stage.request_of("site cato");
    let live = stage.admin.wait_for_state(&request, "AwaitingApproval");
    expect_condition(&live, "GuardInPlace", &["False GuardMissing"]);
    stage.guard_on().await;
    stage.admin.wait_until(&format!("dreq {request}"), "GuardInPlace to be True", |live| {
        condition(live, "GuardInPlace").starts_with("True")
    });
    for (name, approver) in &stage.approvers[..2] {
        approver.approve(&request, name).expect_ok();
    }
    let live =
        stage.admin.wait_until(&format!("dreq {request}"), "two of three approvals", |live| {
            condition(live, "Approved").contains("2 of 3")
        });
    expect("state", "AwaitingApproval", &live["status"]["state"], &live);
    let (name, approver) = &stage.approvers[2];
    approver.approve(&request, name).expect_ok();
    for (name, approver) in &stage.approvers {
        approver.approve(&extra, name).expect_ok();
    }
    stage.admin.wait_for_state(&request, "Held");
    let live = stage.admin.wait_until(&format!("dreq {request}"), "WindowRunning", |live| {
        condition(live, "RetentionElapsed").starts_with("False WindowRunning")
    });
    expect_condition(&live, "BackedUp", &["True BackupsVerified"]);
    before.expect_untouched(&stage.snapshot("cato").await, "while held after bypassing the guard");
    stage.restart().await;
    let live = stage.admin.wait_for_state(&request, "Completed");
    let (end, done) = (&live["status"]["retention"]["endTime"], &live["status"]["completionTime"]);
    assert!(
        end.as_str() < done.as_str(),
        "I3: completed at {done}, but the retention window ends at {end}"
    );
    for what in ["site cato", "namespace cato"] {
        stage.admin.kubectl(&format!("get {what}")).expect_error(&["(NotFound)"]);
    }
    // A single App is purged in the same way. Its Site and the other App remain.
    stage.admin.wait_for_state(&extra, "Completed");
    for what in ["app extra -n small-1", "configmap extra -n small-1"] {
        stage.admin.kubectl(&format!("get {what}")).expect_error(&["(NotFound)"]);
    }
    stage.admin.kubectl("get app/wiki configmap/wiki -n small-1 -o name").expect_ok();
    // The Site is not recreated after a restart.
    stage.restart().await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    stage.admin.kubectl("get site cato").expect_error(&["(NotFound)"]);
    others.expect_untouched(&stage.snapshot("bolt").await, "an unrelated Site");
    stage.expect_no_open_records();
}

/// Deleting a CRD deletes its objects without any admission check.
async fn deleted_crds_lose_no_data(stage: &mut Stage) {
    stage.guard_off().await;
    let mut sites: Vec<String> = (0..SMALL).map(|n| format!("small-{n}")).collect();
    sites.extend(["acme", "bolt", "dune"].map(str::to_owned));
    let mut before = vec![];
    for site in &sites {
        before.push((stage.uid(&format!("site {site}")), stage.snapshot(site).await));
    }
    let crd = stage.uid("crd sites.reprieve.dev");
    stage.delete("crd sites.reprieve.dev");
    for site in &sites {
        let request = stage.request_of(&format!("site {site}"));
        stage.admin.wait_for_state(&request, "AwaitingApproval");
    }
    // An operator that starts or acquires the Lease while the CRD is terminating emits the warning
    // again.
    let events = stage.warnings("CustomResourceDefinition", &crd);
    assert!(!events.is_empty(), "expected a Warning about the CRD; seen none");
    let counted = stage.metric("unexpected_deletes_total", "CustomResourceDefinition");
    assert!(counted >= 1, "expected the CRD to be counted; seen: {counted}");
    for (site, (_, before)) in sites.iter().zip(&before) {
        before.expect_untouched(&stage.snapshot(site).await, "while its CRD is being deleted");
    }
    stage.restart().await;
    // One command keeps all the Sites.
    stage.admin.kubectl(&format!("delete dreq -l {LABEL}")).expect_ok();
    // The API server checks for a CRD's remaining objects once a minute.
    stage.admin.kubectl("wait --for=delete crd/sites.reprieve.dev").expect_ok();
    // The operator must release Apps even without the Site CRD. Otherwise the deletion of the App
    // CRD could never finish.
    stage.delete("app wiki -n small-0");
    stage.delete("crd apps.reprieve.dev");
    stage.admin.kubectl("wait --for=delete crd/apps.reprieve.dev").expect_ok();
    // The operator keeps running without the CRDs, and can start without them.
    assert!(stage.operator.process_mut().is_running(), "{}", stage.operator.process().log_tail(20));
    stage.operator.process_mut().restart().expect("the operator starts");
    tokio::time::sleep(Duration::from_secs(1)).await;

    let started = Instant::now();
    for file in ["sites.yaml", "apps.yaml"] {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("crds").join(file);
        stage.admin.set_up(&fs::read_to_string(file).expect("a CRD"));
    }
    let established =
        "wait --for=condition=Established crd/sites.reprieve.dev crd/apps.reprieve.dev";
    stage.admin.kubectl(established).expect_ok();
    for (site, (uid, _)) in sites.iter().zip(&before) {
        stage.until_recreated(&format!("site {site}"), uid);
    }
    eprintln!(
        "         {} Sites recreated in {:.1} s",
        sites.len(),
        started.elapsed().as_secs_f64()
    );
    for (site, (_, before)) in sites.iter().zip(&before) {
        let app = if site.starts_with("small") { "wiki" } else { "shop" };
        stage.admin.wait_until(&format!("app {app} -n {site}"), "Ready", |live| {
            condition(live, "Ready").starts_with("True")
        });
        let recreated =
            [format!("Site.reprieve.dev/{site}"), format!("App.reprieve.dev/{site}/{app}")];
        let recreated: Vec<&str> = recreated.iter().map(String::as_str).collect();
        expect_recreated(
            before,
            &stage.snapshot(site).await,
            &recreated,
            "after reinstalling the CRDs",
        );
    }
    eprintln!("         including their Apps: {:.1} s", started.elapsed().as_secs_f64());
    stage.expect_no_open_records();
}
