//! Runs `kubectl reprieve check` on storage that works and on storage that does not.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use super::stage::{Stage, eventually};
use crate::plugin::PluginUser;
use crate::support::checks::{elements, text};
use crate::support::user::{condition, grant};

fn platform(stage: &Stage) -> PluginUser {
    grant(&stage.sandbox, "platform", "reprieve-site-admin");
    PluginUser(stage.sandbox.user("platform", &[]).expect("a kubeconfig"))
}

fn start(user: &PluginUser, args: &str) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-reprieve"));
    command.args(["check", "-o", "json"]).args(args.split_whitespace()).env("KUBECONFIG", &user.0);
    command.stdout(Stdio::piped()).spawn().expect("the plugin starts")
}

/// Returns a line with the class, the test, the result and the message for each row.
#[track_caller]
fn results(check: Child, code: i32) -> Vec<String> {
    let output = check.wait_with_output().expect("the plugin ends");
    let rows: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(output.status.code(), Some(code), "{rows:#}");

    let line = |row: &Value| {
        assert_eq!(row["fix"].is_null(), row["result"] == "Passed", "{row}");
        ["storageClass", "test", "result", "message"].map(|key| text(&row[key])).join(" ")
    };
    elements(&rows).iter().map(line).collect()
}

#[track_caller]
fn expect_rows(rows: &[String], expected: &[(&str, &str)]) {
    assert_eq!(rows.len(), expected.len(), "{rows:#?}");
    for (row, (start, cause)) in rows.iter().zip(expected) {
        assert!(row.starts_with(start) && row.contains(cause), "{row}");
    }
}

/// Waits until the cluster, the storage system and the bucket have nothing of a scratch Site.
pub fn expect_no_leftovers(stage: &Stage, volumes: &BTreeSet<String>) {
    let kinds = "sites,namespaces,pv,backups,restores,volumesnapshotcontents";
    stage
        .admin
        .wait_until(kinds, "no scratch object", |all| !all.to_string().contains("reprieve-check"));
    eventually("the scratch disks to go", || stage.stored("volumes") == *volumes);
    eventually("the snapshots to go", || stage.stored("snapshots") == stage.bases());

    let mut find = Command::new("find");
    find.current_dir(stage.sandbox.storage_dir().unwrap().join("s3"));
    find.args(["-type", "f", "-path", "*reprieve-check*", "-not", "-path", "*/ledger/*"]);
    eventually("the scratch files to go", || find.output().unwrap().stdout.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn check_proves_every_configured_source_and_leaves_nothing() {
    let Some(stage) = Stage::start(None, &["--set=data.enabled=true"]).await else { return };
    stage.patch("dpol/default", r#"{"spec":{"breaker":{"mode":"Freeze","sites":1}}}"#);
    stage.create_class("kept", json!({"reclaimPolicy": "Retain"}));
    stage.create_site("acme", &json!({"data": {"snapshots": true, "store": true}}));
    let spec = "{storageClassName: kept, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
    let claim = format!(
        "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: data, namespace: acme}}, spec: {spec}}}"
    );
    stage.admin.apply(&claim).expect_ok();
    let before = stage
        .admin
        .wait_until("pvc data -n acme", "a volume", |it| it["status"]["phase"] == "Bound");
    let volumes = stage.stored("volumes");

    // The marks of a check mean nothing on a tenant.
    stage.admin.kubectl("label site acme reprieve.dev/check=true").expect_ok();
    stage.admin.kubectl("annotate site acme reprieve.dev/check-done=true").expect_ok();

    stage.restorer.expect_line("check", 1, &["reprieve-site-admin"]);
    let rows = results(start(&platform(&stage), ""), 0);
    expect_rows(
        &rows,
        &[("kept Undo Passed", "Secret"), ("kept Snapshot Passed", ""), ("kept Copy Passed", "")],
    );

    expect_no_leftovers(&stage, &volumes);
    assert_eq!(stage.admin.get("pvc data -n acme")["metadata"]["uid"], before["metadata"]["uid"]);
    assert!(condition(&stage.admin.get("dpol default"), "Tripped").starts_with("False"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn check_names_the_cause_on_storage_that_does_not_protect() {
    let Some(stage) = Stage::start(None, &[]).await else { return };
    let user = platform(&stage);
    user.expect_line("check", 1, &["no Site has a bound PVC"]);
    user.expect_line("check --storage-class gold", 1, &["gold does not exist"]);
    stage.create_class("shared", json!({"parameters": {"shareName": "company"}}));
    expect_rows(
        &results(start(&user, "--storage-class shared"), 3),
        &[("shared Undo Skipped", "shareName")],
    );

    // This storage system deletes a disk with its PVC, whatever the reclaim policy says.
    stage.create_class("lossy", json!({}));
    let mut check = start(&user, "--storage-class lossy");
    while check.try_wait().unwrap().is_none() {
        let volumes = stage.admin.get("pv");
        for volume in
            elements(&volumes["items"]).iter().filter(|it| it["status"]["phase"] == "Released")
        {
            let handle = text(&volume["spec"]["csi"]["volumeHandle"]);
            _ = fs::remove_dir_all(stage.disks().join("volumes").join(handle));
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    expect_rows(&results(check, 3), &[("lossy Undo Failed", "the disk no longer exists")]);

    // A lack of time says nothing about the storage.
    user.expect_line("check --storage-class standard --timeout 1", 3, &["untested (bin)"]);

    stage.admin.kubectl("delete volumesnapshotclass standard").expect_ok();
    let spec = json!({"backup": {"snapshots": true}, "recycleBin": {"excludeStorageClasses": ["standard"]}});
    stage.patch("dpol/default", &json!({"spec": spec}).to_string());
    expect_rows(
        &results(start(&user, "--storage-class standard"), 3),
        &[
            ("standard Undo Failed", "reclaim policy Delete"),
            ("standard Snapshot Failed", "VolumeSnapshotClass"),
        ],
    );
    expect_no_leftovers(&stage, &BTreeSet::new());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node-crashes"]
async fn check_cleans_up_after_an_interrupt_and_after_a_crash() {
    let Some(stage) = Stage::start(None, &[]).await else { return };
    let user = platform(&stage);
    stage.patch("dpol/default", r#"{"spec":{"backup":{"snapshots":true}}}"#);

    // Both tests have a volume, and one waits for its snapshot.
    stage.fault("snapshots-not-ready", "");
    let start_midway = || {
        let check = start(&user, "--storage-class standard");
        eventually("a snapshot", || !stage.stored("snapshots").is_empty());
        check
    };

    let mut check = start_midway();
    assert!(
        Command::new("kill").args(["-INT", &check.id().to_string()]).status().unwrap().success()
    );
    assert_eq!(check.wait().unwrap().code(), Some(130));
    expect_no_leftovers(&stage, &BTreeSet::new());

    let mut check = start_midway();
    check.kill().unwrap();
    check.wait().unwrap();
    stage.admin.kubectl("delete pods --all -n reprieve-system --grace-period=1").expect_ok();
    expect_no_leftovers(&stage, &BTreeSet::new());
}
