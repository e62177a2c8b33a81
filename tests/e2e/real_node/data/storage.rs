//! Other StorageClasses and namespaces than the usual ones.

use serde_json::{Value, json};

use super::{WITH_DATA, store_only};
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{claim, create_files, in_files};
use crate::support::user::steps;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn retaining_classes_quotas_and_several_volumes_change_nothing() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let admin = &stage.admin;
    stage.create_class("kept", json!({"reclaimPolicy": "Retain"}));
    stage.create_site("acme", &store_only());
    create_files(&stage, "acme", "kept", "first");
    for name in ["empty", "more"] {
        admin.create(&claim("acme", name, "standard")).expect_ok();
    }
    let volumes = ["empty", "more"]
        .map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    let mounts =
        ["empty", "more"].map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
    let pod = json!({"volumes": volumes, "containers": [{"name": "app", "volumeMounts": mounts}]});
    let patch = json!({"spec": {"template": {"spec": pod}}}).to_string();
    admin.run(&["patch", "deployment", "files", "-n", "acme", "-p", &patch], "").expect_ok();
    admin.kubectl("rollout status deployment files -n acme").expect_ok();
    let is_one = |list: &Value| list["items"][1].is_null();
    admin.wait_until("pods -n acme", "only the new Pod", is_one);
    in_files(&stage, "acme", "echo second > /more/text");
    admin.kubectl("create quota full -n acme --hard=persistentvolumeclaims=3,pods=1").expect_ok();

    step("the clone of a retaining class is deleted");
    stage.back_up("acme", "three");
    stage.expect_no_leak();
    assert_eq!(stage.stored("volumes").len(), 3);

    step("a missing class is named");
    stage.lose_namespaces(&["acme"]);
    let restore = ["restore", "site", "site-acme", "--from=store"];
    let with = |more: &'static str| [&restore[..], &[more]].concat();
    stage.restorer.expect_run(&with("--storage-class=standard=gone"), 3, &["acme/empty", "gone"]);
    assert!(admin.try_get("deployment files -n acme").is_err());
    stage.expect_no_leak();

    step("all three come back, in another class that keeps its policy");
    stage.restorer.expect_run(
        &with("--storage-class=standard=kept"),
        3,
        &["may not fit each other"],
    );
    assert_eq!(in_files(&stage, "acme", "cat /files/text /more/text; ls /empty"), "first\nsecond");
    let volume = admin.get(&format!("pv {}", stage.volume_of("acme", "more").0));
    assert_eq!(volume["spec"]["persistentVolumeReclaimPolicy"], "Retain");
    stage.expect_no_leak();
    assert_eq!(stage.stored("volumes").len(), 4, "the three new volumes and the retained old one");
}
