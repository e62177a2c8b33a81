//! Restores into other clusters that reach the same storage system and backup store.

use serde_json::json;

use super::data::WITH_DATA;
use super::stage::{Stage, eventually};
use super::tenant::{Database, Rows, create_files, in_files, mount, scale_files};
use crate::plugin::printed_commands;

use crate::support::user::steps;

pub const QUICK_TAKEOVER: [&str; 2] =
    ["--set-string", "settings.REPRIEVE_STORE_TAKEOVER_SECONDS=30"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn a_rehearsal_gets_clones_and_a_new_cluster_gets_the_retained_volume() {
    let step = steps();
    let storage = tempfile::tempdir().expect("a directory");
    let start = || Stage::start(Some(storage.path()), &QUICK_TAKEOVER);
    // A user sets some volumes to `Retain`, which changes nothing while the bin has them.
    let Some(first) = Stage::without_bin(Some(storage.path()), &QUICK_TAKEOVER).await else {
        return;
    };
    let [acme, bolt] = Database::create(&first, ["acme", "bolt"]);
    let volumes = [acme.volume(), bolt.volume()];
    let retain = r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#;
    first.create_site("cork", &json!({}));
    create_files(&first, "cork", "standard", "cork");
    let doomed = first.volume_of("cork", "files");
    first.create_site("dune", &json!({}));
    create_files(&first, "dune", "standard", "dune");
    scale_files(&first, "dune", false);
    for volume in [&volumes[0].0, &doomed.0, &first.volume_of("dune", "files").0] {
        first.admin.run(&["patch", "pv", volume, "-p", retain], "").expect_ok();
    }
    first.back_up("cork", "cork-1");
    first.back_up("dune", "dune-1");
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
    assert_eq!(snapshots.len(), 4);
    assert_eq!(first.stored("snapshots"), snapshots);
    drop(rehearsal);

    step("the first cluster is lost while its clients write");
    let everything = acme.committed();
    drop(first);
    let new = start().await.expect("a third node");
    std::fs::remove_dir_all(new.disks().join("volumes").join(&doomed.1)).expect("lose a volume");
    new.restorer.expect_line("restore site site-acme", 3, &["--attach-disks", "--from=snapshot"]);
    assert_eq!(new.admin.get("pv")["items"], json!([]));
    let report = new.restorer.expect_line(
        "restore all --attach-disks",
        3,
        &["2 of 4 Sites verified", &doomed.0, "dune/files: its volume is unconfirmed"],
    );
    assert!(!report.contains("data-db-0: its volume is unconfirmed"), "{report}");
    let [acme, bolt] = ["acme", "bolt"].map(|site| Database { stage: &new, site });
    assert_eq!(acme.volume(), volumes[0]);
    acme.expect_rows(&everything, &Rows::new());
    bolt.expect_rows(&before_backup[1], &after_backup[1]);
    new.back_up("acme", "acme-2");

    step("the printed command replaces the volume that no longer exists by its snapshot");
    let commands = printed_commands(&report);
    let rollback = commands.iter().find(|it| it.starts_with("rollback") && it.contains("cork"));
    new.restorer.expect_line(rollback.expect(&report), 0, &[]);
    assert_eq!(in_files(&new, "cork", "cat /files/text"), "cork");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn only_an_empty_disk_gives_way_to_a_copy_by_itself() {
    let (storage, values) =
        (tempfile::tempdir().expect("a directory"), [WITH_DATA, QUICK_TAKEOVER].concat());
    let Some(old) = Stage::start(Some(storage.path()), &values).await else { return };
    old.create_class("kept", json!({"reclaimPolicy": "Retain"}));
    // Six Sites lose their Deployment on purpose.
    old.patch("dpol/default", r#"{"spec":{"breaker":{"mode":"Alert"}}}"#);

    let sites = ["intact", "lost", "emptied", "binned", "binned-lost", "binned-plain"];
    let volumes = sites.map(|site| {
        let class = if site.starts_with("binned") { "standard" } else { "kept" };
        old.create_site(
            site,
            &json!({"data": {"snapshots": false, "store": site != "binned-plain"}}),
        );
        create_files(&old, site, class, "copy");
        // No Pod of the tenant will reveal a lost disk.
        old.admin.kubectl(&format!("delete deployment files -n {site}")).expect_ok();
        old.volume_of(site, "files")
    });
    old.restorer.expect_line(&format!("backup {}", sites.join(" ")), 0, &[]);
    let [intact, lost, emptied, binned, binned_lost, plain] =
        volumes.each_ref().map(|it| old.disks().join("volumes").join(&it.1));
    drop(old);
    for disk in [intact, binned, plain] {
        std::fs::write(disk.join("data/text"), "newer").expect("write after the backup");
    }
    for disk in [lost, binned_lost] {
        std::fs::remove_dir_all(disk).expect("lose a disk");
    }
    std::fs::remove_file(emptied.join("data/text")).expect("empty a disk");

    let new = Stage::start(Some(storage.path()), &values).await.expect("a second node");

    new.create_class("kept", json!({"reclaimPolicy": "Retain"}));
    let report = new.restorer.expect_line(
        "restore all --attach-disks",
        3,
        &[
            "4 of 6 Sites verified",
            "failed a mount test",
            "does not exist",
            "it is empty",
            "--from=store",
        ],
    );
    new.restorer.expect_line("restore site site-lost site-binned-lost --from=store", 0, &[]);
    assert!(!report.contains("unconfirmed"), "{report}");
    for (site, text) in sites.into_iter().zip(["newer", "copy", "copy", "newer", "copy", "newer"]) {
        mount(&new, site, "files");
        assert_eq!(in_files(&new, site, "cat /files/text"), text, "{site}");
    }
    new.restorer.expect_line("bin ls", 0, &[&volumes[2].0]);
    new.expect_only_tenant_volumes(&Default::default());

    new.set_bin(0);
    new.admin.wait_until(&format!("pv {}", volumes[3].0), "its own reclaim policy", |it| {
        it["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
    });
}
