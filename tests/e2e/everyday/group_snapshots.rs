//! A VolumeGroupSnapshot with a selector orders snapshots when it is created. Its CRD here is a stand-in.

use super::Office;
use super::undo::undo_from_now;

const CRD: &str = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
  metadata: {name: volumegroupsnapshots.groupsnapshot.storage.k8s.io, annotations: {api-approved.kubernetes.io: unapproved}},
  spec: {group: groupsnapshot.storage.k8s.io, scope: Namespaced, names: {plural: volumegroupsnapshots, kind: VolumeGroupSnapshot},
    versions: [{name: v1, served: true, storage: true, subresources: {status: {}},
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}";
const GROUP: &str = "{apiVersion: groupsnapshot.storage.k8s.io/v1, kind: VolumeGroupSnapshot,
  metadata: {name: monday, namespace: acme}, spec: {source: {selector: {matchLabels: {app: db}}}}}";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_recovery_orders_no_new_group_snapshot() {
    let Some(office) = Office::start().await else { return };
    office.admin.set_up(CRD);
    office.kubectl(
        "wait --for=condition=Established crd/volumegroupsnapshots.groupsnapshot.storage.k8s.io",
    );
    office.site("acme", 1, false);
    office.admin.set_up(GROUP);
    office.run("oncall", "backup site/acme", 0, &[]);
    office.wait_for_journal("VolumeGroupSnapshot.groupsnapshot.storage.k8s.io");

    let undo = undo_from_now() + " --yes";
    office.kubectl("delete volumegroupsnapshot monday -n acme");
    for command in [&undo, "restore site site-1 --yes"] {
        office.run("oncall", command, 0, &["would take new snapshots"]);
        office.admin.kubectl("get volumegroupsnapshot monday -n acme").expect_error(&["NotFound"]);
    }
}
