//! The archived (canonical) form of an object, which defines when two objects are equal. Pure.
//!
//! The form omits `status` and server-managed metadata, and refers to owners by name. It keeps the
//! values that the cluster assigns and a restore reuses: cluster IPs, node ports and the volume of
//! a PVC. [`remove_cluster_assigned`] removes the values that the cluster would assign again.

use serde_json::{Map, Value, json};

use crate::cluster::objects::defaults::normalized;
use crate::cluster::objects::disks::snapshots::{GROUP, SNAPSHOT, claim_of};
use crate::cluster::objects::hold_record::without_hold;
use crate::cluster::objects::key::group_of;
use crate::kinds::names;

/// The type of a ServiceAccount token Secret.
pub const TOKEN: &str = "kubernetes.io/service-account-token";

const CLUSTER_METADATA: [&str; 8] = [
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "managedFields",
    "selfLink",
];

/// Annotations that the operator or a Kubernetes controller regenerates.
const DERIVED_ANNOTATIONS: [&str; 17] = [
    names::ANNOTATION_DECIDED_CLAIMS,
    names::ANNOTATION_WOKEN,
    names::ANNOTATION_LIFT_HOLD,
    names::ANNOTATION_RESTORED_FROM,
    names::ANNOTATION_LEGAL_HOLD,
    names::ANNOTATION_REPLACES_VOLUME,
    names::ANNOTATION_PURGE,
    names::ANNOTATION_RESTORE,
    names::ANNOTATION_RECORD,
    names::ANNOTATION_RECREATE,
    "deployment.kubernetes.io/revision",
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "volume.kubernetes.io/selected-node",
    "volume.kubernetes.io/storage-resizer",
    "volume.kubernetes.io/storage-provisioner",
    "volume.beta.kubernetes.io/storage-provisioner",
];

/// The finalizer that a PVC has while a snapshot of it is being taken.
pub const SNAPSHOT_SOURCE_FINALIZER: &str =
    "snapshot.storage.kubernetes.io/pvc-as-source-protection";

/// Finalizers that indicate an operation in progress, or that the operator adds automatically.
const DERIVED_FINALIZERS: [&str; 4] =
    [names::FINALIZER, "foregroundDeletion", "orphan", SNAPSHOT_SOURCE_FINALIZER];

/// Labels on a Job's Pods that contain the Job's UID or name.
const JOB_LABELS: [&str; 4] = [
    "controller-uid",
    "batch.kubernetes.io/controller-uid",
    "job-name",
    "batch.kubernetes.io/job-name",
];

/// Returns the `managedFields` entries of a live object, except those for the status and for a
/// hold. Returns `None` unless the object is managed with server-side apply.
///
/// Field ownership is not part of the archived form, so it does not affect equality.
pub fn field_owners(live: &Value) -> Option<Vec<Value>> {
    let entries = live["metadata"]["managedFields"].as_array()?;
    // An App switches to server-side apply for its objects when it first corrects drift.
    let applied = |e: &Value| e["operation"] == "Apply" || e["manager"] == names::APP_MANAGER;
    if !entries.iter().any(applied) {
        return None;
    }
    // A hold's changes are temporary, so its ownership is not archived.
    let is_permanent =
        |e: &&Value| e["subresource"] != "status" && e["manager"] != names::HOLD_MANAGER;
    let mut owners: Vec<Value> = entries.iter().filter(is_permanent).cloned().collect();
    for owner in owners.iter_mut().filter_map(Value::as_object_mut) {
        owner.remove("time");
    }
    Some(owners).filter(|owners| !owners.is_empty())
}

/// Converts an object to its archived form. Idempotent.
pub fn canonical_form(mut object: Value) -> Value {
    without_hold(&mut object);
    let Some(root) = object.as_object_mut() else { return object };
    root.remove("status");
    if let Some(metadata) = root.get_mut("metadata").and_then(Value::as_object_mut) {
        for field in CLUSTER_METADATA {
            metadata.remove(field);
        }
        remove_entries(metadata, "annotations", &DERIVED_ANNOTATIONS);
        retain_items(metadata, "finalizers", |item| {
            !item.as_str().is_some_and(|name| DERIVED_FINALIZERS.contains(&name))
        });
        if let Some(owners) = metadata.get_mut("ownerReferences").and_then(Value::as_array_mut) {
            for owner in owners.iter_mut().filter_map(Value::as_object_mut) {
                owner.remove("uid");
            }
        }
        for field in ["annotations", "labels", "finalizers", "ownerReferences"] {
            remove_if_empty(metadata, field);
        }
    }
    remove_cluster_assigned(&mut object);
    object
}

/// Returns the paths of the fields in which two objects differ. A list is compared as one field, and an
/// unset field equals its default.
pub fn differing_fields(old: &Value, new: &Value) -> Vec<Vec<String>> {
    let (mut found, [old, new]) = (vec![], [old, new].map(|it| normalized(it.clone())));
    find_differing(&old, &new, &mut vec![], &mut found);
    found
}

fn find_differing(old: &Value, new: &Value, path: &mut Vec<String>, found: &mut Vec<Vec<String>>) {
    if old == new {
        return;
    }
    let (Value::Object(old), Value::Object(new)) = (old, new) else {
        found.push(path.clone());
        return;
    };
    let absent = Value::Null;
    let added = new.keys().filter(|key| !old.contains_key(*key));
    for key in old.keys().chain(added) {
        path.push(key.clone());
        let [old, new] = [old, new].map(|of| of.get(key).unwrap_or(&absent));
        find_differing(old, new, path, found);
        path.pop();
    }
}

/// Removes the values that the cluster would assign again. Cluster IPs, node ports and the volume
/// of a PVC are kept, because a restore reuses them.
fn remove_cluster_assigned(object: &mut Value) {
    let kind = object["kind"].as_str().unwrap_or_default();
    match (group_of(object), kind) {
        ("", "Namespace") => {
            // Namespace finalizers are managed through the `finalize` subresource.
            remove_at(object, &["spec"], "finalizers");
            if let Some(root) = object.as_object_mut() {
                remove_if_empty(root, "spec");
            }
            remove_at(object, &["metadata", "labels"], "kubernetes.io/metadata.name");
            if let Some(metadata) = object["metadata"].as_object_mut() {
                // A fence belongs to a running operation.
                remove_entries(metadata, "labels", &[names::LABEL_FENCED]);
                if let Some(all) = metadata.get_mut("annotations").and_then(Value::as_object_mut) {
                    all.retain(|key, _| !key.starts_with(names::FENCE_PREFIX));
                }
                remove_if_empty(metadata, "annotations");
                remove_if_empty(metadata, "labels");
            }
        }
        // The ledger says whether a Site is held, and the operator puts the field back.
        (names::GROUP, "Site") => remove_at(object, &["spec"], "legalHold"),
        // The scheduler assigns the node.
        ("", "Pod") => remove_at(object, &["spec"], "nodeName"),
        // The StatefulSet controller sets this owner according to
        // `persistentVolumeClaimRetentionPolicy`.
        ("", "PersistentVolumeClaim") => {
            if let Some(metadata) = object["metadata"].as_object_mut() {
                retain_items(metadata, "ownerReferences", |owner| {
                    owner["kind"] != "StatefulSet"
                        || !owner["apiVersion"].as_str().is_some_and(|v| v.starts_with("apps/"))
                });
                remove_if_empty(metadata, "ownerReferences");
            }
        }
        // The generated selector and labels contain the Job's UID.
        ("batch", "Job") if object["spec"]["manualSelector"] != true => {
            remove_at(object, &["spec"], "selector");
            let template = object.pointer_mut("/spec/template/metadata");
            if let Some(metadata) = template.and_then(Value::as_object_mut) {
                remove_entries(metadata, "labels", &JOB_LABELS);
                remove_if_empty(metadata, "labels");
                metadata.remove("creationTimestamp");
            }
            let own = object.get_mut("metadata").and_then(Value::as_object_mut);
            if let Some(metadata) = own {
                remove_entries(metadata, "labels", &JOB_LABELS);
                remove_if_empty(metadata, "labels");
            }
        }
        // A restored snapshot refers to its content, and an annotation records its original PVC.
        (GROUP, SNAPSHOT) => {
            let Some(claim) = claim_of(object).map(str::to_owned) else { return };
            object["spec"]["source"] = json!({ "persistentVolumeClaimName": claim });
            if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
                remove_entries(metadata, "annotations", &[names::ANNOTATION_SNAPSHOT_OF]);
                remove_if_empty(metadata, "annotations");
            }
        }
        // Remove the token, which would let any reader of the archive act as the ServiceAccount.
        ("", "Secret") if object["type"] == TOKEN => {
            let Some(root) = object.as_object_mut() else { return };
            remove_entries(root, "data", &["token", "ca.crt", "namespace"]);
            remove_if_empty(root, "data");
            if let Some(metadata) = root.get_mut("metadata").and_then(Value::as_object_mut) {
                remove_entries(metadata, "annotations", &["kubernetes.io/service-account.uid"]);
                remove_entries(metadata, "labels", &["kubernetes.io/legacy-token-last-used"]);
                remove_if_empty(metadata, "labels");
            }
        }
        _ => {}
    }
}

/// Removes the token from a ServiceAccount token Secret, so that a backup does not leak it.
pub fn without_token(live: &mut Value) {
    if live["type"] == TOKEN
        && let Some(data) = live["data"].as_object_mut()
    {
        data.remove("token");
    }
}

fn remove_at(object: &mut Value, path: &[&str], field: &str) {
    let mut current = object;
    for step in path {
        match current.get_mut(*step) {
            Some(inner) => current = inner,
            None => return,
        }
    }
    if let Some(map) = current.as_object_mut() {
        map.remove(field);
    }
}

fn remove_entries(map: &mut Map<String, Value>, field: &str, names: &[&str]) {
    if let Some(entries) = map.get_mut(field).and_then(Value::as_object_mut) {
        for name in names {
            entries.remove(*name);
        }
    }
}

fn retain_items(map: &mut Map<String, Value>, field: &str, keep: impl Fn(&Value) -> bool) {
    if let Some(items) = map.get_mut(field).and_then(Value::as_array_mut) {
        items.retain(keep);
    }
}

fn remove_if_empty(map: &mut Map<String, Value>, field: &str) {
    let empty = match map.get(field) {
        Some(Value::Object(inner)) => inner.is_empty(),
        Some(Value::Array(inner)) => inner.is_empty(),
        Some(Value::Null) => true,
        _ => false,
    };
    if empty {
        map.remove(field);
    }
}

#[cfg(test)]
#[path = "canonical_tests.rs"]
mod tests;
