//! Restores from a Backup a namespace that was deleted without the guard, and a Site that was
//! purged. The restores survive operator kills and never overwrite or delete existing objects
//! (I10).
//!
//! Users act through kubectl, and the operator runs with its ServiceAccount. Results are checked
//! against each object's digest and UID, and against the audit log. All steps share one cluster,
//! and each leaves the Site complete.

use std::fs;
use std::path::Path;
use std::time::Instant;

use crate::support::cluster::TestCluster;
use crate::support::user::{
    APP, SITE, Snapshot, User, all_steps, condition, expect, expect_condition, sample,
};
use reprieve::kinds::names;
use serde_json::{Value, json};

/// The namespace that the tests delete. `KEPT` is the Site's other namespace.
pub const LOST: &str = "acme-jobs";
const KEPT: &str = "acme";

pub fn backup(name: &str, site: &str) -> Value {
    json!({
        "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": name},
        "spec": {"siteRef": {"name": site}},
    })
}

pub fn restore(name: &str, backups: &[&str]) -> Value {
    let refs: Vec<Value> = backups.iter().map(|name| json!({ "name": name })).collect();
    json!({
        "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": {"name": name},
        "spec": {"source": {"backupRefs": refs}},
    })
}

impl TestCluster {
    async fn snapshot_of_both(&self) -> Snapshot {
        Snapshot::with_namespaces(&self.sandbox, "acme", &[KEPT.to_owned(), LOST.to_owned()]).await
    }

    fn back_up(&self, name: &str, site: &str) {
        self.admin.create(&backup(name, site)).expect_ok();
        self.admin.kubectl(&format!("wait --for=condition=Verified bkp/{name}")).expect_ok();
    }

    pub fn ended(&self, name: &str) -> Value {
        self.admin.wait_until(&format!("rst {name}"), "a completion time", |live| {
            !live["status"]["completionTime"].is_null()
        })
    }

    /// Restores these Backups and expects the first failure to have this reason.
    fn expect_restore_failure(&self, name: &str, backups: &[&str], reason: &str) -> Value {
        self.admin.create(&restore(name, backups)).expect_ok();
        let live = self.ended(name);
        expect(name, reason, &live["status"]["failures"][0]["reason"], &live);
        live
    }

    /// Waits until the Site is active and complete, with no trace of a running restore.
    fn expect_active(&self) {
        let live =
            self.admin.wait_until("site acme", "state Active and no restore annotation", |live| {
                live["status"]["state"] == "Active"
                    && live["metadata"]["annotations"][names::ANNOTATION_RESTORE].is_null()
                    && live["status"]["restore"].is_null()
            });
        for name in [KEPT, LOST] {
            let namespace = self.admin.get(&format!("namespace {name}"));
            let recorded = live["status"]["namespaces"].as_array().into_iter().flatten();
            let recorded = recorded.into_iter().find(|n| n["name"] == name).expect("recorded");
            assert_eq!(recorded["uid"], namespace["metadata"]["uid"], "recorded UID of {name}");
        }
        self.admin.kubectl("wait --for=condition=Ready app --all -A").expect_ok();
    }

    /// Removes the namespace policy's binding, deletes `LOST` and restores the binding.
    pub fn delete_lost_namespace(&self) {
        let policy = reprieve::guard::policy::DELETE_NAMESPACES;
        let binding = "validatingadmissionpolicybinding";
        self.admin.kubectl(&format!("delete {binding} {policy}")).expect_ok();
        let start_time = Instant::now();
        let delete = format!("delete namespace {LOST} --wait=false");
        // Retry until the API server notices that the binding is gone.
        while !self.admin.kubectl(&delete).ok {
            assert!(
                start_time.elapsed() < crate::support::user::WAIT_TIMEOUT,
                "the guard still denies the deletion"
            );
        }
        let file = format!("deploy/admission/{policy}.yaml");
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
        self.admin.set_up(&fs::read_to_string(file).expect("the policy's file"));
        self.admin.wait_until("site acme", "state Degraded", |live| {
            let ready = condition(live, "Ready");
            ready.starts_with("False")
                && ready.contains(LOST)
                && live["status"]["state"] == "Degraded"
        });
        // Only the App remains. Its finalizer keeps the namespace terminating.
        self.admin.wait_until(&format!("configmap -n {LOST}"), "no ConfigMaps", |live| {
            live["items"].as_array().is_some_and(Vec::is_empty)
        });
        let app = self.admin.get(&format!("app shop -n {LOST}"));
        assert_eq!(
            app["metadata"]["finalizers"],
            json!([names::FINALIZER]),
            "the App must keep its finalizer"
        );
    }

    /// Runs the command that the Site's condition suggests. Returns the name of the new Restore.
    fn run_suggested_restore(&self) -> String {
        let message = condition(&self.admin.get("site acme"), "Ready");
        let object = message
            .split_once("echo '")
            .and_then(|(_, rest)| rest.split_once("' | kubectl create -f -"));
        let (object, _) = object.unwrap_or_else(|| panic!("expected a command; seen: {message}"));
        let name = self.admin.with_input("create -f - -o name", object);
        let name = name.expect_ok().trim().rsplit('/').next().expect("a name").to_owned();
        assert!(object.contains("acme-2"), "expected the newest Backup; seen: {object}");
        name
    }

    /// Kills the operator as soon as the predicate is true, runs `meanwhile` and restarts the
    /// operator.
    async fn kill_when(
        &mut self,
        what: &str,
        predicate: impl Fn(&User) -> bool,
        meanwhile: impl Fn(&User),
    ) {
        let start_time = Instant::now();
        while !predicate(&self.admin) {
            assert!(
                start_time.elapsed() < crate::support::user::WAIT_TIMEOUT,
                "timed out waiting for: {what}"
            );
        }
        self.operator.process_mut().kill().expect("the operator is killed");
        meanwhile(&self.admin);
        self.operator.process_mut().restart().expect("the operator restarts");
        self.operator.wait_until_ready().await.expect("the operator becomes ready");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn restores_deleted_namespaces_and_purged_sites() {
    let Some(mut stage) = TestCluster::start().await else { return };
    let step = crate::support::user::steps();
    set_up(&stage);
    step("backed up a Site with two namespaces and two Apps");
    refused_restores_change_nothing(&stage).await;
    step("refused Restores");
    restores_a_deleted_namespace(&mut stage).await;
    step("restored a deleted namespace despite operator kills");
    conflict_is_reported_or_skipped(&mut stage).await;
    step("conflicting object");
    if all_steps() {
        crate::restore::changed_cluster::restores_as_much_as_possible(&stage).await;
        step("changed cluster");
        restores_a_purged_site(&mut stage).await;
        step("restored a purged Site from a Backup");
    }
    // The test itself deletes this namespace, bypassing the guard.
    let lost = format!("namespaces/{LOST}/{LOST}");
    let purged = crate::support::audit::expect_invariants_except(&stage.sandbox, &[&lost]);
    assert_eq!(purged, if all_steps() { 2 } else { 0 }, "purged");
    stage.sandbox.stop().expect("the sandbox stops");
}

fn set_up(stage: &TestCluster) {
    let two = format!("  namespaces: [{KEPT}, {LOST}]\n  priority:");
    stage.admin.set_up(&sample(SITE, "acme", 1).replace("  priority:", &two));
    stage.admin.set_up(&sample(SITE, "bolt", 3));
    stage.admin.kubectl("wait --for=condition=Ready site --all").expect_ok();
    stage.admin.set_up(&sample(APP, KEPT, 1));
    stage.admin.set_up(&sample(APP, LOST, 2));
    for namespace in [KEPT, LOST] {
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "notes", "namespace": namespace},
            "data": {"by": "hand"},
        });
        stage.admin.create(&map).expect_ok();
    }
    stage.admin.kubectl("wait --for=condition=Ready app --all -A").expect_ok();
    stage.back_up("acme-1", "acme");
    stage.back_up("bolt-1", "bolt");
    let live = stage.admin.get("bkp acme-1");
    expect("purpose", "Manual", &live["spec"]["purpose"], &live);
    let site = stage.admin.get("site acme");
    let expected = json!({"name": "acme", "uid": site["metadata"]["uid"], "id": "site-1"});
    assert_eq!(live["status"]["site"], expected, "the Site in the Backup's status");
    let output = stage.bob.kubectl("get backups");
    let header = output.expect_ok().lines().next().unwrap_or_default();
    for column in ["SITE", "PURPOSE", "VERIFIED", "OBJECTS", "BYTES", "AGE"] {
        assert!(header.contains(column), "get backups: expected {column}; seen: {header}");
    }
}

async fn refused_restores_change_nothing(stage: &TestCluster) {
    let before = stage.snapshot_of_both().await;
    stage.admin.create(&json!({
        "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": {"name": "both"},
        "spec": {"source": {"backupRefs": [{"name": "acme-1"}], "deletionRequestRef": {"name": "x"}}},
    })).expect_error(&["exactly one", "backupRefs"]);
    let live = stage.expect_restore_failure("alive", &["acme-1"], "SiteLives");
    expect_condition(&live, "Succeeded", &["False", "namespaces"]);
    // A missing Backup does not stop the others.
    let live = stage.expect_restore_failure("absent", &["no-such", "acme-1"], "SiteLives");
    expect("second failure", "BackupNotFound", &live["status"]["failures"][1]["reason"], &live);
    stage.back_up("acme-2", "acme");
    stage.admin.create(&restore("twice", &["acme-1", "acme-2"])).expect_ok();
    let live = stage.ended("twice");
    expect_condition(&live, "Succeeded", &["False SeveralBackups", "acme-1", "acme-2"]);
    stage.admin.create(&backup("nobody", "nobody")).expect_ok();
    stage.admin.kubectl("wait --for=condition=Stalled bkp/nobody").expect_ok();
    let live = stage.expect_restore_failure("unverified", &["nobody"], "BackupNotVerified");
    expect_condition(&live, "Succeeded", &["Site nobody"]);
    before.expect_untouched(&stage.snapshot_of_both().await, "after the refused Restores");
    stage.expect_active();
}

async fn restores_a_deleted_namespace(stage: &mut TestCluster) {
    let before = stage.snapshot_of_both().await;
    let old = stage.admin.get(&format!("namespace {LOST}"))["metadata"]["uid"].clone();
    stage.delete_lost_namespace();
    // Change an object in the surviving namespace. The restore must not revert it.
    let patch = r#"{"data":{"by":"somebody, later"}}"#;
    let newer = ["patch", "configmap", "notes", "-n", KEPT, "--type=merge", "-p", patch];
    stage.admin.run(&newer, "").expect_ok();
    // A Site that has lost a namespace cannot be backed up.
    stage.admin.create(&backup("too-late", "acme")).expect_ok();
    stage.admin.wait_until("bkp too-late", "a reason", |live| {
        condition(live, "Succeeded").starts_with("False")
    });

    // A missing archive fails the Restore.
    let location = stage.admin.get("bkp acme-1")["status"]["location"].clone();
    let archive = stage.sandbox.store_dir().join(location.as_str().expect("a location"));
    fs::remove_file(archive).expect("the archive exists");
    let live = stage.expect_restore_failure("no-archive", &["acme-1"], "ArchiveInvalid");
    expect_condition(&live, "Succeeded", &["missing"]);
    let site = stage.admin.get("site acme");
    assert!(
        site["metadata"]["annotations"][names::ANNOTATION_RESTORE].is_null(),
        "unexpected restore annotation"
    );

    // The guard still protects the App. Only the namespace controller may delete it, after the
    // operator has released it.
    let controller = "--as=system:serviceaccount:kube-system:namespace-controller";
    for identity in ["", controller] {
        for namespace in [KEPT, LOST] {
            let delete = format!("delete app shop -n {namespace} --wait=false {identity}");
            stage.admin.kubectl(&delete).expect_denied(&["DeletionRequest"]);
        }
    }
    let restored = stage.run_suggested_restore();
    let app_is_deleted = |admin: &User| !admin.kubectl(&format!("get app shop -n {LOST}")).ok;
    stage.kill_when("the App is released", app_is_deleted, |_| {}).await;
    let partly_restored = |admin: &User| {
        let output = admin.kubectl(&format!("get sa shop -n {LOST} -o name"));
        output.ok && !output.out.is_empty()
    };
    stage.kill_when("the first objects are restored", partly_restored, |_| {}).await;
    let live = stage.ended(&restored);
    expect_condition(&live, "Succeeded", &["True Verified", "1 of 1"]);
    stage.expect_active();
    let now = stage.admin.get(&format!("namespace {LOST}"))["metadata"]["uid"].clone();
    assert_ne!(old, now, "the namespace must have a new UID");
    let notices = live["status"]["notices"].as_array().cloned().unwrap_or_default();
    let notices: Vec<_> = notices.iter().filter(|n| n["reason"] == "ChangedSince").collect();
    assert!(
        notices.iter().any(|n| n["object"] == "v1 ConfigMap acme/notes"),
        "expected a notice for the changed object: {notices:?}"
    );

    let patch = r#"{"data":{"by":"hand"}}"#;
    let undo = ["patch", "configmap", "notes", "-n", KEPT, "--type=merge", "-p", patch];
    stage.admin.run(&undo, "").expect_ok();
    let after = stage.snapshot_of_both().await;
    before.expect_equal(&after, "after the restore");
    let mut restored = 0;
    for (old, new) in before.objects.iter().zip(&after.objects) {
        let lost = old.0.contains(&format!("/{LOST}/")) || old.0 == format!("Namespace/{LOST}");
        assert_eq!(old.1 != new.1, lost, "{}: only deleted objects may get a new UID", old.0);
        restored += i32::from(lost);
    }
    assert!(restored >= 14, "objects restored: {restored}");
    expect_no_deletes(stage);
}

/// Checks that the operator has deleted nothing but Backup objects, which the backups after each repair displace.
fn expect_no_deletes(stage: &TestCluster) {
    let text = fs::read_to_string(stage.sandbox.audit_log()).expect("an audit log");
    let (mut all, mut deletes) = (0, vec![]);
    for line in text.lines() {
        let event: Value = serde_json::from_str(line).expect("one JSON event per line");
        let dry = event["requestURI"].as_str().is_some_and(|uri| uri.contains("dryRun="))
            || !event["requestObject"]["dryRun"].is_null();
        // The guard's probe is a dry run too, but the log lacks the body of a request that RBAC refuses.
        let is_probe =
            event["objectRef"]["name"] == "reprieve-app" && event["responseStatus"]["code"] == 403;
        let verb = event["verb"].as_str().unwrap_or_default();
        if event["user"]["username"] == names::OPERATOR_USER && !dry && !is_probe {
            all += 1;
            if verb.starts_with("delete") && event["objectRef"]["resource"] != "backups" {
                deletes.push(line.to_owned());
            }
        }
    }
    assert!(all > 100, "too few operator requests in the audit log: {all}");
    assert_eq!(deletes, [""; 0], "expected no DELETE by the operator");
}

async fn conflict_is_reported_or_skipped(stage: &mut TestCluster) {
    // Change one App and add another after the backup. Their finalizers must preserve both.
    let app = sample(APP, LOST, 2).replace("EUR", "CHF");
    stage.admin.with_input("apply --server-side --force-conflicts -f -", &app).expect_ok();
    stage.admin.wait_until(&format!("configmap shop -n {LOST}"), "CHF", |live| {
        live["data"]["currency"] == "CHF"
    });
    stage.admin.create(&json!({
        "apiVersion": names::API_VERSION, "kind": "App", "metadata": {"name": "late", "namespace": LOST},
        "spec": {"id": "app-late", "product": "late", "manifests": [
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "late"}, "data": {"a": "1"}},
        ]},
    })).expect_ok();
    stage.admin.kubectl("wait --for=condition=Ready app --all -A").expect_ok();
    let before = stage.snapshot_of_both().await;
    stage.delete_lost_namespace();
    stage.admin.create(&restore("in-the-way", &["acme-2"])).expect_ok();
    let namespace_exists = |admin: &User| {
        let live = admin.kubectl(&format!("get namespace {LOST} -o jsonpath={{.status.phase}}"));
        live.ok && live.out == "Active"
    };
    let create_conflict = |admin: &User| {
        admin.kubectl(&format!("delete configmap notes -n {LOST} --ignore-not-found")).expect_ok();
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "notes", "namespace": LOST},
            "data": {"by": "somebody else"},
        });
        admin.create(&map).expect_ok();
    };
    stage.kill_when("the namespace is recreated", namespace_exists, create_conflict).await;
    let live = stage.ended("in-the-way");
    let failures = live["status"]["failures"].as_array().cloned().unwrap_or_default();
    assert_eq!(failures.len(), 1, "{failures:?}");
    expect("reason", "Conflict", &failures[0]["reason"], &live);
    expect("object", "v1 ConfigMap acme-jobs/notes", &failures[0]["object"], &live);
    expect_condition(&live, "Succeeded", &["False", "onConflict: Skip"]);
    // The Site leaves the restore, and still reports the lost namespace.
    stage.admin.wait_until(
        "site acme",
        "no restore annotation, and the lost namespace reported",
        |live| {
            live["metadata"]["annotations"][names::ANNOTATION_RESTORE].is_null()
                && live["status"]["restore"].is_null()
                && condition(live, "Ready").contains(LOST)
        },
    );

    let mut skip = restore("skipped", &["acme-2"]);
    skip["spec"]["onConflict"] = json!("Skip");
    stage.admin.create(&skip).expect_ok();
    let live = stage.ended("skipped");
    expect_condition(&live, "Succeeded", &["True Verified"]);
    let notices = live["status"]["notices"].as_array().cloned().unwrap_or_default();
    let notices: Vec<_> = notices.iter().filter(|n| n["reason"] == "Conflict").collect();
    assert_eq!(notices.len(), 1, "{notices:?}");
    stage.expect_active();
    let notes = stage.admin.get(&format!("configmap notes -n {LOST}"));
    expect("notes", "somebody else", &notes["data"]["by"], &notes);
    let patch = r#"{"data":{"by":"hand"}}"#;
    let undo = ["patch", "configmap", "notes", "-n", LOST, "--type=merge", "-p", patch];
    stage.admin.run(&undo, "").expect_ok();
    before.expect_equal(&stage.snapshot_of_both().await, "after both restores");
    expect_no_deletes(stage);
}

async fn restores_a_purged_site(stage: &mut TestCluster) {
    let before = stage.snapshot_of_both().await;
    stage.back_up("acme-3", "acme");
    // A Site cannot be restored while it is held. The window must outlast that attempt.
    stage.hold("leaving", "Site", &["site-1", "site-3"], 30);
    stage
        .admin
        .wait_until("site acme", "held", |live| live["status"]["state"] == "PendingDeletion");
    let live = stage.expect_restore_failure("held", &["acme-3"], "EntityNotActive");
    expect_condition(&live, "Succeeded", &["held", "DeletionRequest leaving"]);
    stage.alice.wait_for_state("leaving", "Completed");
    for what in ["site acme", "namespace acme", "namespace acme-jobs"] {
        stage.admin.kubectl(&format!("get {what}")).expect_error(&["(NotFound)"]);
    }
    // Another Site takes the ID of the purged Site bolt.
    stage.admin.set_up(&sample(SITE, "thief", 3));
    deleted_source_stops_the_restore(stage).await;
    let live = crate::restore::changed_cluster::with_unavailable_api(&stage.admin, || {
        stage.admin.create(&restore("again", &["bolt-1", "acme-3"])).expect_ok();
        stage.ended("again")
    });
    expect_condition(&live, "Succeeded", &["False PartiallyFailed", "1 of 2"]);
    let failure = &live["status"]["failures"][0];
    expect("reason", "DuplicateId", &failure["reason"], &live);
    expect("site", "bolt", &failure["site"], &live);
    stage.admin.kubectl("get site bolt").expect_error(&["(NotFound)"]);
    stage.expect_active();
    let after = stage.snapshot_of_both().await;
    before.expect_equal(&after, "after the purge and the restore");
    before.expect_recreated(&after, "after the purge and the restore");
}

/// Deletes a Restore's source DeletionRequest during the restore, while the operator restarts.
async fn deleted_source_stops_the_restore(stage: &mut TestCluster) {
    stage
        .admin
        .create(&json!({
            "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": {"name": "forgotten"},
            "spec": {"source": {"deletionRequestRef": {"name": "leaving"}}},
        }))
        .expect_ok();
    let has_started = |admin: &User| {
        admin.kubectl("get site acme -o jsonpath={.status.restore.backup}").out.contains("acme-")
    };
    let delete_request = |admin: &User| {
        admin.kubectl("delete dreq leaving").expect_ok();
    };
    stage.kill_when("the Site is being restored", has_started, delete_request).await;
    let live = stage.ended("forgotten");
    let facts = ["False NothingToRestore", "DeletionRequest leaving"];
    expect_condition(&live, "Succeeded", &facts);
    // The Site reports that the restore stopped, and how to resume it.
    let live = stage.admin.wait_until("site acme", "reason RestoreStopped", |live| {
        condition(live, "Ready").starts_with("False RestoreStopped")
    });
    expect_condition(&live, "Ready", &["DeletionRequest leaving", "kubectl reprieve restore site"]);
}
