//! Restores into other clusters that reach the same storage system and backup store.

use serde_json::json;

use super::stage::{Stage, eventually};
use super::tenant::{Database, Rows, create_files, in_files};
use crate::support::user::{condition, steps};

const QUICK_TAKEOVER: [&str; 2] = ["--set-string", "settings.REPRIEVE_STORE_TAKEOVER_SECONDS=30"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn a_rehearsal_gets_clones_and_a_new_cluster_gets_the_retained_volume() {
    let step = steps();
    let storage = tempfile::tempdir().expect("a directory");
    let start = || Stage::start(Some(storage.path()), &QUICK_TAKEOVER);
    let Some(first) = start().await else { return };
    let [acme, bolt] = Database::create(&first, ["acme", "bolt"]);
    let volumes = [acme.volume(), bolt.volume()];
    let retain = r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#;
    first.create_site("cork", &json!({}));
    create_files(&first, "cork", "standard", "cork");
    let doomed = first.volume_of("cork", "files");
    for volume in [&volumes[0].0, &doomed.0] {
        first.admin.run(&["patch", "pv", volume, "-p", retain], "").expect_ok();
    }
    first.back_up("cork", "cork-1");
    let before_backup = [acme.committed(), bolt.committed()];
    first.back_up("acme", "acme-1");
    first.back_up("bolt", "bolt-1");
    let after_backup = [acme.wait_for_writes(), bolt.wait_for_writes()];

    step("a rehearsal beside the running cluster does not get its volume, even on request");
    let rehearsal = start().await.expect("a second node");
    rehearsal.restorer.expect_run(
        &["restore", "site", "site-acme", "--from=volume"],
        3,
        &["another cluster is running"],
    );
    assert_eq!(rehearsal.admin.get("pv")["items"], json!([]));
    rehearsal.restorer.expect_run(&["restore", "site", "site-acme"], 0, &["from the snapshot"]);
    let clone = Database { stage: &rehearsal, site: "acme" };
    clone.expect_rows(&before_backup[0], &after_backup[0]);
    assert_ne!(clone.volume().1, volumes[0].1);
    acme.expect_rows(&acme.committed(), &clone.wait_for_writes());
    let snapshots = first.stored("snapshots");
    eventually("the cleanup", || {
        rehearsal.admin.get("volumesnapshotcontents")["items"] == json!([])
    });
    assert_eq!(snapshots.len(), 3);
    assert_eq!(first.stored("snapshots"), snapshots);
    drop(rehearsal);

    step("the first cluster is lost while its clients write");
    let everything = acme.committed();
    drop(first);
    let new = start().await.expect("a third node");
    std::fs::remove_dir_all(new.disks().join("volumes").join(&doomed.1)).expect("lose a volume");
    new.restorer.expect_run(&["restore", "all", "--name=fleet", "--no-wait"], 0, &[]);
    new.admin.wait_until("restore fleet", "two Sites, and the cause for the third", |live| {
        let progress = condition(live, "Succeeded");
        ["2 of 3 sites verified", "PVC cork/files", &doomed.1, "--from=snapshot"]
            .iter()
            .all(|it| progress.contains(it))
    });
    let [acme, bolt] = ["acme", "bolt"].map(|site| Database { stage: &new, site });
    assert_eq!(acme.volume(), volumes[0]);
    acme.expect_rows(&everything, &Rows::new());
    bolt.expect_rows(&before_backup[1], &after_backup[1]);
    new.back_up("acme", "acme-2");

    step("the advice for a volume that no longer exists brings its data back");
    new.restorer.expect_run(&["cancel", "restore/fleet"], 0, &[]);
    new.admin.wait_until("restore fleet", "its end", |live| {
        live["status"]["completionTime"].is_string()
    });
    new.admin.kubectl("delete deployment/files pvc/files -n cork").expect_ok();
    new.restorer.expect_run(&["restore", "site", "site-cork", "--from=snapshot"], 0, &[]);
    assert_eq!(in_files(&new, "cork", "cat /files/text"), "cork");
}
