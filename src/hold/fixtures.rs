//! Held objects for tests.

use serde_json::{Value, json};

use super::workload::{Claim, ClaimSnapshot, Disk, Edit, HeldKind, HeldObject};
use crate::cluster::ObjectVersion;
use crate::cluster::objects::hold_record::apply_patch;

pub fn workload(kind: &str, namespace: &str, name: &str, spec: Value) -> HeldObject {
    let uid = format!("wu-{namespace}-{name}");
    HeldObject {
        mounts: vec![],
        kind: match kind {
            "Deployment" => HeldKind::Deployment,
            "StatefulSet" => HeldKind::StatefulSet,
            "ReplicaSet" => HeldKind::ReplicaSet,
            "CronJob" => HeldKind::CronJob,
            "PersistentVolume" => HeldKind::Volume,
            "VolumeSnapshotContent" => HeldKind::SnapshotContent,
            _ => HeldKind::KeepsRunning,
        },
        namespace: Some(namespace.to_owned()),
        precondition: ObjectVersion {
            name: name.to_owned(),
            uid: uid.clone(),
            resource_version: "1".to_owned(),
        },
        value: json!({ "kind": kind, "metadata": { "uid": uid }, "spec": spec }),
        synced_by: None,
        last_manager: Some("argocd".to_owned()),
        claim_templates: vec![],
        scratch: false,
        between_revisions: false,
        is_rollout_halted: false,
        owners: vec![],
        claim: None,
        claim_terminating: false,
        site_id: None,
    }
}

/// A PVC whose volume has this reclaim policy and no hold record.
pub fn claim(namespace: &str, name: &str, reclaim_policy: &str) -> Claim {
    let spec = json!({ "persistentVolumeReclaimPolicy": reclaim_policy });
    let mut volume = workload("PersistentVolume", namespace, name, spec);
    volume.namespace = None;
    Claim {
        name: format!("{namespace}/{name}"),
        precondition: ObjectVersion {
            name: name.to_owned(),
            uid: format!("cu-{namespace}-{name}"),
            resource_version: "1".to_owned(),
        },
        owners: vec![],
        disk: Disk::Volume(Box::new(volume)),
        snapshot: ClaimSnapshot::None,
        is_block: false,
    }
}

pub fn edited(held: &mut HeldObject, edit: &Edit) {
    apply_patch(&mut held.value, &edit.patch);
}
