//! Counts the rows after a purge, and after the loss of a namespace or a PVC.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::stage::{Stage, eventually, handles};
use super::tenant::{Database, Rows};
use crate::support::checks::{elements, text};
use crate::support::user::{expect_condition, steps};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all tools"]
async fn rows_come_back_after_a_purge_and_after_a_lost_namespace() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &[]).await else { return };
    step("the chart is installed");
    let [acme, bolt, cork] = Database::create(&stage, ["acme", "bolt", "cork"]);
    let volumes = [&acme, &bolt, &cork].map(Database::volume);

    step("cork is backed up while its client writes");
    let before_backup = cork.committed();
    let backup = stage.back_up("cork", "nightly");
    assert_eq!(backup["status"]["snapshots"][0]["consistency"], "Snapshot");
    stage.expect_only_snapshots(&handles(&backup));
    let content = text(&backup["status"]["snapshots"][0]["content"]);
    stage
        .admin
        .kubectl(&format!("delete volumesnapshotcontent {content}"))
        .expect_denied(&["reprieve-kept-volumes"]);
    let after_backup = cork.wait_for_writes();

    step("acme and bolt are purged while their clients write");
    let request = stage.purge("offboard", &["acme", "bolt"]);
    for entity in elements(&request["status"]["plan"]["entities"]) {
        let last = stage.admin.get(&format!("bkp {}", text(&entity["backup"]["name"])));
        assert_eq!(last["status"]["snapshots"][0]["consistency"], "Stopped", "{}", last["status"]);
    }
    let (of_acme, of_bolt) = (acme.committed(), bolt.committed());

    step("the namespace of cork is deleted, and the reclaim policy deletes its volume");
    stage.lose_namespaces(&["cork"]);
    eventually("the deletion of the volume", || !stage.stored("volumes").contains(&volumes[2].1));

    step("acme gets its retained volume, bolt its final snapshot, and cork its last snapshot");
    let snapshots = stage.stored("snapshots");
    std::thread::scope(|all| {
        let restore = |args: &'static str, note: &'static str| {
            let restorer = &stage.restorer;
            all.spawn(move || {
                restorer.expect_run(&args.split(' ').collect::<Vec<_>>(), 0, &[note])
            });
        };
        restore("restore site site-acme --include-purged", "1 of 1 sites verified");
        restore("restore site site-bolt --include-purged --from=snapshot", "from the snapshot");
        restore("restore site site-cork", "data written after the snapshot is not included");
    });
    acme.expect_rows(&of_acme, &Rows::new());
    bolt.expect_rows(&of_bolt, &Rows::new());
    cork.expect_rows(&before_backup, &after_backup);
    assert!(acme.volume() == volumes[0] && bolt.volume() != volumes[1]);
    stage.expect_only_snapshots(&snapshots);
    cork.wait_for_writes();
    step("done");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn rows_come_back_after_a_deleted_pvc() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &[]).await else { return };
    let [acme, bolt] = Database::create(&stage, ["acme", "bolt"]);
    let (of_acme, of_bolt) = (acme.committed(), bolt.committed());
    stage.back_up("acme", "acme-1");
    stage.back_up("bolt", "bolt-1");

    step("the StatefulSet of acme replaces its deleted PVC with an empty one");
    let old = acme.volume();
    stage.admin.kubectl("delete pvc data-db-0 -n acme --wait=false").expect_ok();
    stage.admin.wait_until(&format!("pv {}", old.0), "to be retained", |live| {
        live["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
    });
    stage.admin.kubectl("delete pod db-0 -n acme").expect_ok();
    acme.wait_until_up();
    assert!(acme.volume() != old && stage.stored("volumes").contains(&old.1));
    acme.sql("select from orders").expect_error(&["does not exist"]);
    expect_condition(&stage.back_up("acme", "acme-2"), "LossDetected", &["VolumeLost"]);
    let advice = "kubectl reprieve rollback";
    stage.restorer.expect_run(&["restore", "backup", "acme-1"], 3, &["acme/data-db-0", advice]);
    stage.restorer.expect_run(
        &["rollback", "site-acme", "--backup=acme-1", "--yes"],
        0,
        &["RolledBack"],
    );
    acme.expect_rows(&of_acme, &Rows::new());
    stage.admin.wait_until("site acme", "no missing volume", |live| {
        live["status"]["state"] == "Active"
            && elements(&live["status"]["missingVolumes"]).is_empty()
    });
    stage.restorer.expect_run(&["restore", "backup", "acme-1"], 3, &["already has all"]);

    step("bolt loses its PVC while it is scaled down, and is restored without a Pod");
    let scale = |replicas: u32| {
        let patch = format!(
            r#"[{{"op":"add","path":"/spec/manifests/1/spec/replicas","value":{replicas}}}]"#
        );
        stage
            .admin
            .run(&["patch", "app", "shop", "-n", "bolt", "--type=json", "-p", &patch], "")
            .expect_ok();
    };
    stage.patch_site("bolt", &json!({"asleep": true}));
    scale(0);
    stage.admin.wait_until("pod db-0 -n bolt", "its deletion", Value::is_null);
    stage.admin.kubectl("delete pvc data-db-0 -n bolt").expect_ok();
    stage.restorer.expect_run(
        &["restore", "site", "site-bolt", "--object=PersistentVolumeClaim/data-db-0"],
        0,
        &["from the snapshot"],
    );
    assert_eq!(stage.admin.get("pvc data-db-0 -n bolt")["status"]["phase"], "Pending");

    step("a backup of the waiting PVC still leads to its data");
    assert_eq!(handles(&stage.back_up("bolt", "bolt-2")), BTreeSet::new());
    stage.lose_namespaces(&["bolt"]);
    stage.restorer.expect_run(&["restore", "backup", "bolt-2"], 0, &["from the snapshot"]);
    scale(1);
    bolt.wait_until_up();
    bolt.expect_rows(&of_bolt, &Rows::new());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn a_second_try_gets_the_objects_and_rows_of_an_earlier_backup() {
    let Some(stage) = Stage::start(None, &[]).await else { return };
    let [acme] = Database::create(&stage, ["acme"]);
    let host = || stage.admin.get("configmap settings -n acme")["data"]["host"].take();
    stage
        .admin
        .kubectl("create configmap settings -n acme --from-literal=host=production")
        .expect_ok();
    let saved = acme.committed();
    stage.back_up("acme", "good");
    let second_try =
        format!("restore all --include-purged --yes --at={}", chrono::Utc::now().format("%FT%TZ"));

    let later = acme.wait_for_writes();
    stage
        .admin
        .kubectl(r#"patch configmap settings -n acme -p {"data":{"host":"staging"}}"#)
        .expect_ok();
    stage.restorer.expect_line(&second_try, 3, &["nothing was changed"]);
    stage.purge("loss", &["acme"]);
    stage.restorer.expect_line("restore site site-acme --include-purged", 0, &[]);
    assert_eq!(host(), "staging");

    stage.restorer.expect_line(&second_try, 0, &["rolled back acme/data-db-0"]);
    assert_eq!(host(), "production");
    acme.expect_rows(&saved, &later);

    let newest = acme.wait_for_writes();
    stage.restorer.expect_line(&second_try, 0, &["verified"]);
    acme.expect_rows(&newest, &later);
}
