//! Disks that an administrator gives to another PersistentVolume, or makes available again.

use serde_json::{Value, json};

use super::POLICY;
use super::lifetime::tenant;
use crate::plugin::PluginUser;
use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::{in_files, mount};
use crate::support::install::install;
use crate::support::user::{grant, steps};

const KEPT: &str = "/metadata/labels/reprieve.dev~1kept";

/// Creates the volume `moved` for the disk of `old`, and mounts it as the PVC `files` of acme.
fn move_disk(stage: &Stage, old: &str) {
    let mut spec = stage.admin.get(&format!("pv {old}"))["spec"].take();
    spec["claimRef"].take();
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "moved"}, "spec": spec,
    });
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "files", "namespace": "acme"},
        "spec": {
            "volumeName": "moved", "storageClassName": "standard", "accessModes": spec["accessModes"],
            "resources": {"requests": spec["capacity"]},
        },
    });

    stage.admin.create(&volume).expect_ok();
    stage.admin.create(&claim).expect_ok();
    mount(stage, "acme", "files");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node"]
async fn a_moved_disk_keeps_its_files_and_every_other_disk_leaves_the_bin() {
    let Some(stage) = Stage::bare(None).await else { return };
    let step = steps();
    install(&stage.sandbox).await;
    let _operator = stage.sandbox.start_operator(&[]).await.expect("start the operator");
    stage.set_bin(30);
    grant(&stage.sandbox, "olga", "reprieve-policy-admin");
    let olga = PluginUser(stage.sandbox.user("olga", &[]).expect("a user"));
    let [old, expiring, freed, emptied] =
        ["acme", "bolt", "cork", "dune"].map(|site| tenant(&stage, site));
    in_files(&stage, "acme", "for n in $(seq 20); do echo $n > /files/file-$n; done");
    let expect_files = || assert_eq!(in_files(&stage, "acme", "cat /files/file-* | wc -l"), "20");

    step("the usual way to keep a disk is refused, and answered with keep-disk");
    let retain = r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#;
    stage.admin.kubectl(&format!("patch pv {} -p {retain}", old.0)).expect_denied(&["keep-disk="]);
    let labelled = stage.admin.kubectl(&format!("label pv {} team=shop", old.0));
    assert!(labelled.ok && labelled.err.contains("keep-disk="), "{labelled:?}");
    stage.delete_files("acme");
    stage.admin.kubectl(&format!("delete pv {}", old.0)).expect_denied(&["keep-disk="]);
    move_disk(&stage, &old.0);

    step("an available volume is listed, and can be emptied");
    stage.delete_files("bolt");
    for site in ["cork", "dune"] {
        let volume = stage.delete_files(site);
        stage.patch(&format!("pv/{volume}"), r#"{"spec":{"claimRef":null}}"#);
        stage.wait_for_volume(&volume, "/status/phase", json!("Available"));
    }
    olga.expect_line("bin ls dune", 0, &[&emptied.0, "claimRef removed"]);
    olga.expect_line(
        &format!("bin empty dune --volume {} --yes", emptied.0),
        0,
        &["stays available"],
    );
    stage.admin.kubectl(&format!("delete pv {} --wait=false", emptied.0)).expect_ok();

    step("volumes that entered the bin later expire, and the moved disk stays");
    eventually("the deletion of the disk", || !stage.stored("volumes").contains(&expiring.1));
    stage.wait_for_volume(&freed.0, KEPT, Value::Null);
    expect_files();
    olga.expect_line("bin ls acme", 0, &["moved names the same disk"]);

    step("the old volume can be removed without its disk");
    olga.expect_line(
        &format!("bin empty acme --volume {} --yes", old.0),
        0,
        &["keeps the policy Retain"],
    );
    stage.wait_for_volume(&old.0, POLICY, json!("Retain"));
    stage.admin.kubectl(&format!("delete pv {}", old.0)).expect_ok();
    expect_files();
    crate::support::audit::expect_invariants(&stage.sandbox);
}
