//! Storage that behaves like a cloud's, with zones, `Immediate` binding and disks that become full.

use reprieve::sandbox::RealNode;
use serde_json::json;

use super::{WITH_DATA, store_only};
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{claim, create_files, in_files, mount, mount_all};
use crate::support::user::{expect_condition, steps};

/// GKE Autopilot admits only some labels in a node affinity, and not those of its own driver.
const NO_LABELS: &str = r#"
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: no-labels}, spec: {
  matchConstraints: {resourceRules: [{apiGroups: [batch], apiVersions: [v1], operations: [CREATE], resources: [jobs]}]},
  validations: [{message: no labels in a node affinity, expression: "object.spec.template.spec.?affinity.?nodeAffinity
    .?requiredDuringSchedulingIgnoredDuringExecution.?nodeSelectorTerms.orValue([]).all(it, !has(it.matchExpressions))"}]}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: no-labels},
  spec: {policyName: no-labels, validationActions: [Deny]}}"#;

/// Starts three zones with the class `zonal`, whose provisioner chooses the zone. A disk is deleted with its PVC.
pub async fn three_zones(helm_args: &[&str]) -> Option<Stage> {
    let mut node = RealNode::default();
    node.count = 3;

    let stage = Stage::start_on(node, &[&WITH_DATA[..], helm_args].concat()).await?;
    stage.set_bin(0);
    stage.create_class("zonal", json!({"volumeBindingMode": "Immediate"}));
    Some(stage)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn movers_reach_their_volumes_in_any_zone_and_a_full_one_grows() {
    let step = steps();
    let Some(stage) = three_zones(&[]).await else { return };
    let admin = &stage.admin;
    admin.apply(NO_LABELS).expect_ok();

    step("some clones of one Pod's volumes land in other zones than that Pod");
    stage.create_site("acme", &json!({"data": {"store": true, "copyTimeoutSeconds": 120}}));
    stage.create_class("late", json!({"volumeBindingMode": "WaitForFirstConsumer"}));
    let names = ["files", "a", "b", "c", "d"];
    for name in names {
        let mut pinned = claim("acme", name, if name < "c" { "late" } else { "zonal" });
        pinned["metadata"]["annotations"] = json!({"volume.kubernetes.io/selected-node": "node-2"});
        admin.create(&pinned).expect_ok();
    }
    mount_all(&stage, "acme", &names);
    in_files(&stage, "acme", "for it in files a b c d; do echo $it > /$it/text; done");
    stage.back_up("acme", "five");

    step("a rollback fills volumes in the zone of the others");
    in_files(&stage, "acme", "rm /b/text /c/text");
    stage.restorer.expect_line(
        "rollback site-acme --claim=acme/b --claim=acme/c --backup=five --yes",
        3,
        &["may not fit each other"],
    );
    let read = "cat /files/text /[a-d]/text";
    assert_eq!(in_files(&stage, "acme", read), names.join("\n"));

    step("a file with many small holes takes more room than its volume has");
    stage.create_class("limited", json!({"parameters": {"enforceSize": "true"}}));
    stage.create_site("bolt", &store_only());
    admin.create(&claim("bolt", "files", "limited")).expect_ok();
    mount(&stage, "bolt", "files");
    let punch = "for it in $(seq 60); do echo $it | dd of=/files/image bs=65536 seek=$it conv=notrunc; done";
    in_files(&stage, "bolt", punch);
    let digest = in_files(&stage, "bolt", "sha256sum /files/image");
    stage.back_up("bolt", "sparse");

    step("a restore keeps a Pod's volumes in one zone, and provides a larger volume");
    stage.lose_namespaces(&["acme", "bolt"]);
    stage.restorer.expect_run(&["restore", "all", "--from=store"], 3, &["may not fit each other"]);
    assert_eq!(in_files(&stage, "acme", read), names.join("\n"));
    assert_eq!(in_files(&stage, "bolt", "sha256sum /files/image"), digest);
    assert_eq!(admin.get("pvc files -n bolt")["status"]["capacity"]["storage"], "5Mi");
    stage.expect_only_tenant_volumes(&Default::default());

    step("the backup of a deleted disk quotes the cloud's error, and saves the objects");
    stage.create_site("cork", &json!({"data": {"store": true, "snapshotTimeoutSeconds": 20}}));
    create_files(&stage, "cork", "zonal", "cork");
    stage.fault("ebs-errors", "");
    let disk = stage.disks().join("volumes").join(stage.volume_of("cork", "files").1);
    std::fs::remove_dir_all(disk).expect("delete the disk");
    stage.start_backup("cork", "lost");
    expect_condition(
        &stage.ended_backup("lost"),
        "Verified",
        &["False", "InvalidVolume.NotFound", "partial"],
    );
}
