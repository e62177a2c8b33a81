//! Restores into other clusters that reach the same storage system and backup store.

use super::stage::{Stage, eventually};
use super::tenant::{Database, Rows};
use crate::support::user::steps;

const QUICK_TAKEOVER: [&str; 2] = ["--set-string", "settings.REPRIEVE_STORE_TAKEOVER_SECONDS=30"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: starts three clusters with real nodes"]
async fn a_rehearsal_gets_clones_and_a_new_cluster_gets_the_retained_volume() {
    let step = steps();
    let storage = tempfile::tempdir().expect("a directory");
    let start = || Stage::start(Some(storage.path()), &QUICK_TAKEOVER);
    let Some(first) = start().await else { return };
    let [acme, bolt] = Database::create(&first, ["acme", "bolt"]);
    let volumes = [acme.volume(), bolt.volume()];
    let retain = r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#;
    first.admin.run(&["patch", "pv", &volumes[0].0, "-p", retain], "").expect_ok();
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
    assert_eq!(rehearsal.admin.get("pv")["items"], serde_json::json!([]));
    rehearsal.restorer.expect_run(&["restore", "site", "site-acme"], 0, &["from the snapshot"]);
    let clone = Database { stage: &rehearsal, site: "acme" };
    clone.expect_rows(&before_backup[0], &after_backup[0]);
    assert_ne!(clone.volume().1, volumes[0].1);
    acme.expect_rows(&acme.committed(), &clone.wait_for_writes());
    let snapshots = first.stored("snapshots");
    eventually("the cleanup", || {
        rehearsal.admin.get("volumesnapshotcontents")["items"] == serde_json::json!([])
    });
    assert_eq!(snapshots.len(), 2);
    assert_eq!(first.stored("snapshots"), snapshots);
    drop(rehearsal);

    step("the first cluster is lost while its clients write");
    let everything = acme.committed();
    drop(first);
    let new = start().await.expect("a third node");
    new.restorer.expect_run(&["restore", "all"], 0, &["2 of 2 sites verified"]);
    let [acme, bolt] = ["acme", "bolt"].map(|site| Database { stage: &new, site });
    assert_eq!(acme.volume(), volumes[0]);
    acme.expect_rows(&everything, &Rows::new());
    bolt.expect_rows(&before_backup[1], &after_backup[1]);
    new.back_up("acme", "acme-2");
}
