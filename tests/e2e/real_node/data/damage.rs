//! A damaged pack, a PVC that cannot be copied, a wiped volume and a snapshot that is lost unnoticed.

use std::fs;

use serde_json::json;

use super::{WITH_DATA, generation, store_only};
use crate::real_node::stage::{Stage, handles};
use crate::real_node::tenant::{claim, create_files, create_static_volume, in_files, mount};
use crate::support::files::flip_bit;
use crate::support::user::{condition, expect_condition, steps};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn damage_costs_only_the_damaged_file() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    stage.create_site("acme", &store_only());
    create_files(&stage, "acme", "standard", "first");
    in_files(
        &stage,
        "acme",
        "for n in $(seq 99); do head -c 20000 /dev/urandom > /files/f$n; done",
    );
    let sums = || in_files(&stage, "acme", "cd /files; sha256sum f* text");
    let before = sums();
    let backup = stage.back_up("acme", "good");
    let packs = stage.bucket().join("data/site-acme").join(generation(&backup)).join("data");
    flip_bit(&packs);
    stage.lose_namespaces(&["acme"]);

    step("by default, a damaged copy gives no volume");
    restorer.expect_line("restore site site-acme", 3, &["damaged", "--accept-data-loss"]);
    assert!(admin.try_get("pvc files -n acme").is_err());
    admin.wait_until("bkp good", "the damage", |live| {
        condition(live, "Verified").contains("False DataDamaged")
    });

    step("on request, it gives all other files and the name of the lost one");
    let output =
        restorer.expect_line("restore site site-acme --accept-data-loss", 0, &["1 file damaged"]);
    let after = sums();
    let lost: Vec<&str> = before.lines().filter(|line| !after.contains(line)).collect();
    assert_eq!((lost.len(), after.lines().count()), (1, 99), "{after}");
    let name = lost[0].split_whitespace().last().expect("a name");
    assert!(output.contains(&format!("left out: {name}.")), "{output}");

    step("a passed full check clears the mark");
    admin.wait_until("bkp good", "no check", |live| {
        live["metadata"]["annotations"]["reprieve.dev/verify"].is_null()
    });
    flip_bit(&packs);
    admin.verify_backup("good");
    expect_condition(&admin.get("bkp good"), "Verified", &["True"]);
    stage.expect_no_leak();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn a_partial_backup_is_usable_and_a_wipe_holds_the_last_good_one() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    stage.create_site("acme", &store_only());
    stage.patch_site("acme", &json!({"data": {"withoutSnapshot": "Fail"}}));
    create_static_volume(&stage, "acme", "disk");
    create_files(&stage, "acme", "", "static");
    admin.create(&claim("acme", "healthy", "standard")).expect_ok();
    mount(&stage, "acme", "healthy");
    let file = || {
        stage.disks().join("volumes").join(stage.volume_of("acme", "healthy").1).join("data/text")
    };
    fs::write(file(), "healthy").expect("write the file");
    admin.kubectl("create secret generic key -n acme --from-literal=a=b").expect_ok();

    step("one PVC that cannot be copied leaves the rest in the store");
    stage.start_backup("acme", "partial");
    expect_condition(
        &stage.ended_backup("partial"),
        "Verified",
        &["False", "acme/files", "partial backup"],
    );
    assert!(admin.get("site acme")["status"]["lastBackup"].is_null());
    stage.expect_no_leak();
    admin.kubectl("delete secret/key deployment/healthy pvc/healthy -n acme").expect_ok();
    restorer.expect_line("restore site site-acme", 0, &["partial"]);
    assert_eq!(fs::read_to_string(file()).expect("the file"), "healthy");
    assert_eq!(admin.get("secret key -n acme")["data"]["a"], "Yg==");

    step("a backup of an emptied volume holds the one before it");
    stage.patch_site("acme", &json!({"data": {"withoutSnapshot": "Live"}}));
    assert_eq!(condition(&stage.back_up("acme", "full"), "LossDetected"), "absent");
    fs::remove_file(file()).expect("wipe the volume");
    expect_condition(
        &stage.back_up("acme", "empty"),
        "LossDetected",
        &["True", "acme/healthy", "shrunk"],
    );
    assert_eq!(admin.get("site acme")["status"]["heldBackups"][0]["name"], "full");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn a_snapshot_that_the_driver_cannot_confirm_does_not_win_over_a_copy() {
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    stage.create_site("acme", &json!({"data": {"snapshots": true, "store": true}}));
    create_files(&stage, "acme", "standard", "good");
    let backup = stage.back_up("acme", "good");
    stage.fault("no-list-snapshots", "");
    for handle in handles(&backup) {
        fs::remove_dir_all(stage.disks().join("snapshots").join(handle))
            .expect("lose the snapshot");
    }
    stage.lose_namespaces(&["acme"]);
    stage.restorer.expect_line(
        "restore site site-acme",
        0,
        &["cannot confirm", "from the backup store"],
    );
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "good");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn the_next_backup_continues_a_first_copy_that_timed_out() {
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let gateway = |replicas: u32| {
        let command =
            format!("scale deployment reprieve-gateway -n reprieve-system --replicas={replicas}");
        stage.admin.kubectl(&command).expect_ok();
    };
    stage.create_site("acme", &json!({"data": {"store": true, "copyTimeoutSeconds": 15}}));
    create_files(&stage, "acme", "standard", "good");
    gateway(0);
    stage
        .admin
        .wait_until("pods -n reprieve-system", "no gateway", |list| list["items"][1].is_null());
    stage.start_backup("acme", "late");
    let late = stage.ended_backup("late");
    expect_condition(&late, "Verified", &["False DataIncomplete", "copyTimeoutSeconds"]);
    gateway(1);
    stage.patch_site("acme", &json!({"data": {"copyTimeoutSeconds": null}}));
    assert_eq!(generation(&stage.back_up("acme", "next")), generation(&late));
    stage.lose_namespaces(&["acme"]);
    stage.restorer.expect_line("restore site site-acme", 0, &["from the backup store"]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "good");
    stage.expect_no_leak();
}
