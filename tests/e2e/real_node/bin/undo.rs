//! A script hits databases that have no backup, while their clients are writing.

use serde_json::json;

use crate::real_node::stage::Stage;
use crate::real_node::tenant::{Database, Rows, create_files, in_files};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node"]
async fn every_acknowledged_row_is_there_after_an_undo() {
    let Some(stage) = Stage::start(None, &[]).await else { return };
    let kubectl = |line: &str| _ = stage.admin.kubectl(line).expect_ok();
    stage.set_bin(3600);
    let all = Database::create(&stage, ["acme", "bolt"]);
    kubectl("create secret generic payment -n acme --from-literal=key=abc");
    let disks = all.each_ref().map(Database::volume);
    let undo = format!("undo --yes --since={}", chrono::Utc::now().format("%FT%TZ"));

    // The App recreates its StatefulSet, which then starts on an empty disk.
    kubectl("delete pvc,secret,sts --all -n acme");
    all[0].wait_until_up();
    let empty = all[0].volume();
    // This database goes on writing to its terminating PVC.
    kubectl("delete pvc --all -n bolt --wait=false");
    all[1].wait_for_writes();

    for _ in 0..2 {
        eprintln!("{}", stage.restorer.expect_line(&undo, 0, &["2 of 2 sites verified"]));
        for database in &all {
            database.expect_rows(&database.committed(), &Rows::new());
            database.wait_for_writes();
        }
        assert_eq!(all.each_ref().map(Database::volume), disks);
    }
    assert_eq!(stage.admin.get("secret payment -n acme")["data"]["key"], "YWJj");
    assert!(empty != disks[0] && stage.stored("volumes").contains(&empty.1));
    let backups = stage.admin.kubectl("get backups -o name").expect_ok().to_owned();
    assert!(backups.lines().all(|it| it.contains("-after-")), "no backup was needed: {backups}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn a_restore_to_the_time_of_a_deletion_takes_the_disk_from_the_bin() {
    let Some(stage) = Stage::start(None, &[]).await else { return };
    stage.create_site("acme", &json!({}));
    create_files(&stage, "acme", "standard", "monday");
    stage.back_up("acme", "monday");
    in_files(&stage, "acme", "echo tuesday > /files/text");
    std::thread::sleep(std::time::Duration::from_secs(2));

    let at = chrono::Utc::now().format("%FT%TZ");
    stage.delete_files("acme");
    stage.restorer.expect_line(&format!("restore site site-acme --at {at} --yes"), 0, &[]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "tuesday");
}
