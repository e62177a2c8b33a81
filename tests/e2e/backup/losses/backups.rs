//! Tests that a more complete backup is kept after a loss, and that missing backups and incomplete
//! restores are reported.

use std::fs;

use reprieve::kinds::names;
use serde_json::{Value, json};

use super::{Fixture, expect_entry, reprieve_object};
use crate::support::checks::{elements, text};
use crate::support::expiry::Housekeeper;
use crate::support::install::delete_crd;
use crate::support::user::{User, condition, expect_condition};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn keeps_and_suggests_the_more_complete_backup() {
    let Some(fixture) = Fixture::start().await else { return };
    let step = crate::support::user::steps();
    let expiry = Housekeeper::new(&fixture.cluster.sandbox).await;
    holds_the_backup_before_a_loss(&fixture, &expiry).await;
    step("emptied Site");
    detects_a_gradual_loss(&fixture);
    step("gradual loss");
    ignores_the_objects_of_a_purged_app(&fixture);
    step("purged App");
    holds_the_backup_after_an_incomplete_restore(&fixture);
    step("incomplete restore");
    restores_objects_pruned_during_the_hold(&fixture);
    step("prune during the hold");
    expires_archives_without_backup_objects(&fixture, &expiry).await;
    step("expiry without Backup objects");
    crate::support::checks::expect_no_panic(fixture.cluster.sandbox.dir());
    fixture.cluster.sandbox.stop().expect("stop the sandbox");
}

async fn holds_the_backup_before_a_loss(fixture: &Fixture, expiry: &Housekeeper) {
    fixture.site("emptied", 6);
    let good = fixture.back_up("emptied", "good");
    fixture.kubectl("delete secret --all -n emptied");
    let nights: Vec<Value> =
        (1..=4).map(|n| fixture.back_up("emptied", &format!("night-{n}"))).collect();
    expect_condition(&nights[0], "LossDetected", &["True ObjectsLost", "good"]);
    assert_eq!(condition(&nights[1], "LossDetected"), "absent");
    fixture.until("site emptied", "LossDetected", "True ObjectsLost");
    fixture.wait_for_metric("reprieve_sites_with_held_backups 1");
    fixture.restorer.expect_run(&["backup", "ls", "site-emptied"], 0, &["backup release good"]);
    expiry.run_after_days(2).await;
    assert!(
        fixture.has_archive(&good)
            && fixture.exists("bkp good")
            && !fixture.has_archive(&nights[0])
    );

    fixture.restore("one", "site site-emptied --object Secret/s3", 0);
    assert_eq!(fixture.kubectl("get secret -n emptied -o name"), "secret/s3\n");
    let site = fixture.get("site emptied");
    assert!(
        site["status"]["state"] == "Active" && site["status"]["lastRestore"].is_null(),
        "{site}"
    );

    let advice = expect_entry(
        &fixture.restore("newest", "site site-emptied", 3),
        "notices",
        "FullerBackup",
        &["good"],
    );
    let timeline =
        advice.split('`').find_map(|it| it.strip_prefix("kubectl reprieve ")).expect(&advice);
    let screen = fixture.restorer.expect_line(&format!("{timeline} -o wide"), 0, &[]);
    eprintln!("{screen}");
    // The other entry is the Restore of one Secret.
    let mut commands = screen.lines().filter_map(|it| Some(it.split_once("kubectl reprieve ")?.1));
    let undo = commands.find(|it| it.starts_with("undo ") && !it.contains("--remove-added"));
    let undo = undo.expect("an undo").trim_end();
    fixture.restorer.expect_line(&format!("{undo} --yes"), 0, &[]);
    assert_eq!(elements(&fixture.get("secret -n emptied")["items"]).len(), 6);

    fixture.restorer.expect_run(&["backup", "release", "night-4"], 1, &["night-4"]);
    fixture.restorer.expect_run(&["backup", "release", "good"], 0, &[]);
    fixture.until("site emptied", "LossDetected", "absent");
    // A tier may keep it too.
    expiry.run_after_days(400).await;
    assert!(!fixture.has_archive(&good));
}

fn detects_a_gradual_loss(fixture: &Fixture) {
    fixture.site("slow", 15);
    fixture.back_up("slow", "slow-0");
    fixture.kubectl("delete secret s0 s1 s2 -n slow");
    assert_eq!(condition(&fixture.back_up("slow", "slow-1"), "LossDetected"), "absent");
    fixture.kubectl("delete secret s3 s4 s5 -n slow");
    expect_condition(
        &fixture.back_up("slow", "slow-2"),
        "LossDetected",
        &["True ObjectsLost", "slow-0"],
    );
    // The newest copies of these two Secrets are in different backups.
    fixture.restore("two", "site site-slow --object Secret/s0 --object Secret/s4", 0);
    assert!(fixture.exists("secret s0 -n slow") && fixture.exists("secret s4 -n slow"));
    assert!(!fixture.exists("secret s1 -n slow") && !fixture.exists("secret s5 -n slow"));
}

/// An approved deletion accounts for the loss of the App's objects, but not for other losses.
fn ignores_the_objects_of_a_purged_app(fixture: &Fixture) {
    fixture.site("apps", 4);
    for name in ["one", "two"] {
        let manifest = |n| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("{name}-{n}")}});
        let spec = json!({"id": format!("app-{name}"), "product": name, "manifests": (0..9).map(manifest).collect::<Vec<_>>()});
        let mut app = reprieve_object("App", name, &spec);
        app["metadata"]["namespace"] = json!("apps");
        fixture.create(&app);
        fixture.until(&format!("app {name} -n apps"), "Ready", "True");
    }
    for (name, expected) in [("one", "absent"), ("two", "True ObjectsLost")] {
        fixture.cluster.hold(name, "App", &[&format!("app-{name}")], 10);
        fixture.cluster.alice.wait_for_state(name, "Completed");
        if name == "two" {
            fixture.kubectl("delete secret --all -n apps");
        }
        let loss = condition(&fixture.back_up("apps", &format!("without-{name}")), "LossDetected");
        assert!(loss.starts_with(expected), "{name}: {loss}");
    }
}

fn define_databases(fixture: &Fixture) {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    fixture.create(&json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "databases.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"kind": "Database", "plural": "databases"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    }));
    fixture.until("crd databases.example.com", "Established", "True");
}

fn create_database(fixture: &Fixture, namespace: &str) -> Value {
    let metadata = json!({"name": "orders", "namespace": namespace});
    fixture
        .create(&json!({"apiVersion": "example.com/v1", "kind": "Database", "metadata": metadata}));
    fixture.get(&format!("database orders -n {namespace}"))
}

fn holds_the_backup_after_an_incomplete_restore(fixture: &Fixture) {
    define_databases(fixture);
    fixture.site("half", 6);
    create_database(fixture, "half");
    fixture.back_up("half", "half-good");
    delete_crd(&fixture.cluster.admin, "databases.example.com");
    expect_entry(
        &fixture.restore("half-1", "site site-half", 3),
        "failures",
        "KindMissing",
        &["orders"],
    );
    expect_condition(
        &fixture.back_up("half", "half-next"),
        "LossDetected",
        &["True RestoreIncomplete", "half-good"],
    );
    define_databases(fixture);
    expect_entry(
        &fixture.restore("half-2", "site site-half --accept-data-loss", 0),
        "notices",
        "FromEarlierBackup",
        &["orders"],
    );
    assert!(fixture.exists("database orders -n half"));
}

fn restores_objects_pruned_during_the_hold(fixture: &Fixture) {
    fixture.site("pruned", 3);
    fixture.cluster.hold("prune", "Site", &["site-pruned"], 10);
    fixture.cluster.admin.collect_garbage("secret s0 s1 -n pruned");
    fixture.cluster.alice.wait_for_state("prune", "Completed");
    let restore = fixture.restore("unpruned", "request prune", 0);
    expect_entry(&restore, "notices", "FromEarlierBackup", &["pruned/s1"]);
    assert_eq!(elements(&fixture.get("secret -n pruned")["items"]).len(), 3);
}

/// Deletes the Backups and the request, as the loss of the cluster would. Expiry must then rely on
/// the store alone.
async fn expires_archives_without_backup_objects(fixture: &Fixture, expiry: &Housekeeper) {
    fixture.site("lawsuit", 1);
    // The last one is also a monthly backup, until 30 days after the purge.
    let [plain, raised, _] =
        ["plain", "raised", "monthly"].map(|it| fixture.back_up("lawsuit", it));
    fixture.patch("bkp", "raised", &json!({"spec": {"keepUntilTime": "2090-01-01T00:00:00Z"}}));
    fixture.cluster.admin.wait_until("bkp raised", "status.recordedKeepUntilTime", |it| {
        it["status"]["recordedKeepUntilTime"].is_string()
    });
    fixture.cluster.hold("erase", "Site", &["site-lawsuit"], 10);
    let request = fixture.cluster.alice.wait_for_state("erase", "Completed");
    let last = fixture
        .get(&format!("bkp {}", text(&request["status"]["plan"]["entities"][0]["backup"]["name"])));
    fixture.kubectl("delete dreq erase");
    fixture.kubectl(&format!(
        "delete validatingadmissionpolicybinding {}",
        reprieve::guard::policy::DELETE_BACKUPS
    ));
    fixture.cluster.admin.wait_until("bkp", "no Backups", |all| {
        fixture.cluster.admin.kubectl("delete bkp --all").ok && elements(&all["items"]).is_empty()
    });
    expiry.run_after_days(29).await;
    assert!(
        fixture.has_archive(&raised) && fixture.has_archive(&last) && !fixture.has_archive(&plain)
    );
    expiry.run_after_days(33).await;
    // No backup outlasts the final one.
    assert!(!fixture.has_archive(&raised) && !fixture.has_archive(&last));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn reports_missing_backups_and_incomplete_restores() {
    let Some(mut fixture) = Fixture::start().await else { return };
    let step = crate::support::user::steps();
    let policy = json!({"environment": "Development", "backup": {"maxAgeSeconds": 60}});
    fixture.create(&reprieve_object("DeletionPolicy", "recent", &policy));
    fixture.site("overdue", 1);
    fixture.back_up("overdue", "last-one");
    fixture.patch(
        "site",
        "overdue",
        &json!({"spec": {"policyRef": {"name": "recent"}, "backup": {"schedule": "@yearly"}}}),
    );
    fixture.until("site overdue", "BackupCurrent", "True");
    fixture.site("renamed", 1);
    fixture.patch("site", "renamed", &json!({"spec": {"backup": {"schedule": "none"}}}));
    fixture.until("site renamed", "BackupCurrent", "False NoSchedule");
    fixture.wait_for_metric(r#"reprieve_sites_without_current_backup{reason="NoSchedule"} 1"#);
    fixture.restorer.expect_run(&["doctor"], 3, &["schedule: renamed"]);
    fixture.patch("site", "renamed", &json!({"spec": {"policyRef": {"name": "gone"}}}));
    fixture.until("site renamed", "Ready", "False PolicyNotFound");
    fixture.restorer.expect_run(&["doctor"], 3, &["unknown: renamed"]);
    fixture.patch("site", "renamed", &json!({"spec": {"backup": {"schedule": "* * * * *"}}}));

    excludes_another_sites_namespace(&fixture);
    step("another Site's namespace");
    reports_objects_that_are_not_recreated(&fixture);
    step("objects that no controller recreates");
    fixture.until("site overdue", "BackupCurrent", "False BackupOverdue");
    fixture.wait_for_metric(r#"reprieve_sites_without_current_backup{reason="BackupOverdue"} 1"#);
    fixture.restorer.expect_run(&["doctor"], 3, &["overdue backup: overdue"]);
    fixture.cluster.admin.wait_until("site renamed", "a scheduled backup", |it| {
        it["status"]["lastBackup"].is_object()
    });
    fixture.patch("site", "renamed", &json!({"spec": {"backup": {"schedule": "none"}}}));
    step("overdue backup");
    recovers_from_a_stale_annotation_and_a_new_key(&mut fixture).await;
    step("restart with a new key");
    crate::support::checks::expect_no_panic(fixture.cluster.sandbox.dir());
    fixture.cluster.sandbox.stop().expect("stop the sandbox");
}

fn excludes_another_sites_namespace(fixture: &Fixture) {
    fixture.site("initech", 0);
    fixture.patch("site", "initech", &json!({"spec": {"namespaces": ["initech", "overdue"]}}));
    let backup = fixture.back_up("initech", "own-only");
    let file = fixture.cluster.sandbox.store_dir().join(text(&backup["status"]["location"]));
    let lines =
        String::from_utf8(zstd::decode_all(fs::File::open(file).unwrap()).unwrap()).unwrap();
    assert!(lines.contains("Namespace/initech") && !lines.contains("Secret/overdue/"), "{lines}");
}

fn reports_objects_that_are_not_recreated(fixture: &Fixture) {
    define_databases(fixture);
    fixture.site("orphan", 0);
    let uid = create_database(fixture, "orphan")["metadata"]["uid"].clone();
    let owner = json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "orders", "uid": uid, "controller": true});
    fixture.create(&json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "orders-0", "namespace": "orphan", "ownerReferences": [owner]},
        "spec": {"containers": [{"name": "db", "image": "example/db"}]},
    }));
    fixture.kubectl("create deployment web -n orphan --image=example/web:1");
    fixture.kubectl("set image deployment/web web=example/web:2 -n orphan");
    fixture.kubectl("rollout status deployment/web -n orphan");
    fixture.until("pod orders-0 -n orphan", "Ready", "True");
    fixture.back_up("orphan", "with-pod");
    fixture.kubectl("delete database/orders deployment/web -n orphan --cascade=foreground");
    let restore = fixture.restore("no-controller", "site site-orphan", 3);
    expect_entry(&restore, "failures", "NotRecreated", &["orders-0"]);
    // The Deployment's controller recreates only the current revision, so the other comes from the archive.
    assert!(fixture.get("replicasets -n orphan")["items"][1].is_object(), "{restore}");
}

async fn recovers_from_a_stale_annotation_and_a_new_key(fixture: &mut Fixture) {
    let cluster = &mut fixture.cluster;
    cluster.operator.process_mut().kill().expect("kill the operator");
    // Version 0.1.0 left this status and annotation behind after restoring single objects.
    let operator = User::new(&cluster.sandbox, cluster.sandbox.operator_kubeconfig());
    let before = cluster.admin.get("site overdue")["status"]["namespaces"].clone();
    let stale_restore = json!({"restoreRef": {"name": "no-controller"}, "stage": "Queued", "objectsDone": 0, "objectsTotal": 1, "before": before});
    let status = json!({"status": {"restore": stale_restore}}).to_string();
    operator
        .run(
            &["patch", "site", "overdue", "--subresource=status", "--type=merge", "-p", &status],
            "",
        )
        .expect_ok();
    operator
        .kubectl(&format!("annotate site overdue {}=no-controller", names::ANNOTATION_RESTORE))
        .expect_ok();

    let key = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/keys/test-signing-key.pem");
    cluster.operator = cluster
        .sandbox
        .start_operator(&["--signing-key-file", key])
        .await
        .expect("start the operator");
    fixture.cluster.admin.wait_until(
        "site overdue",
        "the restore annotation to be removed",
        |site| {
            site["metadata"]["annotations"][names::ANNOTATION_RESTORE].is_null()
                && site["status"]["state"] == "Active"
        },
    );
    fixture.until("bkp last-one", "Verified", "False ArchiveInvalid");
    fixture.cluster.admin.wait_until("site overdue", "status.lastBackup to be cleared", |site| {
        site["status"]["lastBackup"].is_null()
    });
    fixture.restorer.expect_run(&["doctor"], 3, &["kubectl reprieve backup show", "last-one"]);

    let url = fixture.cluster.sandbox.store_url();
    let mut sign = std::process::Command::new(crate::support::user::REPRIEVE);
    let signed = sign
        .args(["sign", "--yes", "--store-url", &url, "--signing-key-file", key])
        .output()
        .expect("run reprieve sign");
    assert!(signed.status.success(), "{signed:?}");
    fixture.cluster.admin.verify_backup("last-one");
    fixture.until("bkp last-one", "Verified", "True");
    fixture.cluster.admin.wait_until("site overdue", "status.lastBackup to be set again", |site| {
        site["status"]["lastBackup"]["name"] == "last-one"
    });
}
