//! Follows the commands that Reprieve prints, and counts the files.

use serde_json::json;

use super::{WITH_DATA, store_only};
use crate::plugin::printed_commands;
use crate::real_node::stage::{Stage, handles};
use crate::real_node::tenant::{claim, create_files, in_files, mount_all, scale_files};
use crate::support::user::{condition, steps};

fn wait_for_backups(stage: &Stage) {
    stage
        .admin
        .wait_until("backups", "their end", |list| !list.to_string().contains("Reconciling"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn the_printed_commands_bring_deleted_files_back() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    let count = || in_files(&stage, "acme", "ls /files | wc -l");
    let follow = |message: &str| {
        let output =
            restorer.expect_line(printed_commands(message).last().expect("a command"), 0, &[]);
        wait_for_backups(&stage);
        output
    };
    stage.create_site("acme", &store_only());
    create_files(&stage, "acme", "standard", "good");
    in_files(&stage, "acme", "for n in $(seq 19); do echo $n > /files/$n; done");
    admin.kubectl("create secret generic payment -n acme").expect_ok();
    stage.back_up("acme", "good");

    step("a workload comes back with its PVC, or not at all");
    admin.kubectl("delete deployment/files pvc/files -n acme").expect_ok();
    let spec = r#"{source: {sites: {ids: [site-acme]}}, exclude: [{kind: PersistentVolumeClaim}]}"#;
    admin.set_up(&format!(
        "apiVersion: reprieve.dev/v1alpha1\nkind: Restore\nmetadata: {{name: half}}\nspec: {spec}"
    ));
    admin.wait_until("restore half", "its failure", |live| {
        condition(live, "Verified").starts_with("False")
    });
    assert!(admin.try_get("deployment files -n acme").is_err());
    restorer.expect_line("restore site site-acme --object deployment/files", 0, &["acme/files"]);
    assert_eq!(count(), "20");

    step("an undo does not make the damage the default");
    in_files(&stage, "acme", "rm /files/*");
    let rolled_back = follow(&restorer.expect_line("restore site site-acme", 3, &[]));
    assert_eq!(count(), "20");
    follow(&rolled_back);
    assert_eq!(count(), "0");
    restorer.expect_line("rollback site-acme --dry-run", 0, &["copy of backup good", "20 files"]);

    step("a restore over the emptied PVC is no success, and a plan names the fuller backup");
    stage.back_up("acme", "empty");
    restorer.expect_line("rollback site-acme --dry-run", 0, &["The older backup", "20 files"]);
    admin.kubectl("delete deployment/files -n acme").expect_ok();
    let refusal = restorer.expect_line("restore backup good", 3, &["20 files"]);

    step("the backup after a repair does not hide other damage");
    admin.kubectl("delete secret payment -n acme").expect_ok();
    follow(&refusal);
    assert_eq!(count(), "20");
    restorer.expect_line("restore site site-acme", 0, &[]);
    admin.get("secret payment -n acme");

    step("the command of loss detection works by itself");
    in_files(&stage, "acme", "rm /files/*");
    follow(&condition(&stage.back_up("acme", "empty-again"), "LossDetected"));
    assert_eq!(count(), "20");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn the_pvcs_of_a_pod_come_from_one_backup_and_from_about_one_time() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &[]).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    stage.create_site("acme", &json!({}));
    for name in ["files", "wal"] {
        admin.create(&claim("acme", name, "standard")).expect_ok();
    }
    mount_all(&stage, "acme", &["files", "wal"]);
    let write =
        |text: &str| in_files(&stage, "acme", &format!("echo {text} | tee /files/text /wal/text"));
    let refuse = || {
        stage.fault(&format!("refuse-snapshots.{}", stage.volume_of("acme", "wal").1), "rate limit")
    };

    step("a late snapshot makes the backup take both again");
    write("early");
    let fault = refuse();
    stage.start_backup("acme", "late");
    admin.wait_until("bkp late", "the first snapshot", |live| {
        live["status"]["snapshots"][0]["state"] == "Ready"
    });
    write("good");
    std::thread::sleep(std::time::Duration::from_secs(4));
    std::fs::remove_file(fault).expect("end the fault");
    stage.expect_only_snapshots(&handles(&stage.ended_backup("late")));
    restorer.expect_line("backup show late", 0, &["SavedSeparately"]);
    restorer.expect_line("rollback site-acme --dry-run", 0, &["not from one instant"]);

    step("a partial backup does not mix the two, and names the complete one");
    write("newer");
    stage.patch_site("acme", &json!({"data": {"snapshotTimeoutSeconds": 30}}));
    let fault = refuse();
    stage.start_backup("acme", "partial");
    stage.ended_backup("partial");
    std::fs::remove_file(fault).expect("end the fault");
    stage.lose_namespaces(&["acme"]);
    let refusal = restorer.expect_line(
        "restore site site-acme",
        3,
        &["different backups", "late has its data"],
    );
    let time = &refusal.split_once("add --at ").expect("a time").1[..20];
    restorer.expect_line(
        &format!("restore site site-acme --at {time}"),
        3,
        &["may not fit each other"],
    );
    assert_eq!(in_files(&stage, "acme", "cat /files/text /wal/text"), "good\ngood");

    step("a stopped workload needs no warning");
    scale_files(&stage, "acme", false);
    assert_eq!(condition(&stage.back_up("acme", "stopped"), "VolumesConsistent"), "absent");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn a_pvc_that_waits_for_its_first_pod_spoils_neither_a_backup_nor_a_purge() {
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let restorer = &stage.restorer;
    stage.create_site("acme", &json!({}));
    create_files(&stage, "acme", "standard", "older");
    stage.back_up("acme", "older");
    restorer.expect_line("restore-volume site-acme --claim=acme/files --into=old", 0, &[]);
    in_files(&stage, "acme", "echo newer > /files/text");
    stage.back_up("acme", "newer");
    stage.lose_namespaces(&["acme"]);
    restorer.expect_line("restore site site-acme", 0, &[]);
    assert_eq!(stage.admin.get("pvc old -n acme")["status"]["phase"], "Pending");

    stage.patch("deletionpolicy/default", r#"{"spec":{"backup":{"dataBeforePurge":true}}}"#);
    stage.purge("leaving", &["acme"]);
    restorer.expect_line("restore request leaving --from=store", 0, &[]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "newer");
    assert_eq!(stage.read(&stage.volume_of("acme", "old").1, "text").as_deref(), Some("older\n"));
}
