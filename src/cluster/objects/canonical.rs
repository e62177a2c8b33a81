//! The archived form of an object, and digests over it: what Reprieve means by *equal*.
//!
//! Two objects are equal when their archived forms are. The form has no `status`, nothing that
//! only the cluster writes, and owner references by name. What the cluster assigns *into the spec*
//! stays where a restore gives it back (cluster IPs, node ports, a claim's volume); what it would
//! only assign anew goes, by the short table in [`assigned_by_the_cluster`].
//!
//! Pure: no client and no clock.

use serde_json::{Map, Value, json};

use crate::api::names;
use crate::cluster::objects::disks::snapshots::{GROUP, SNAPSHOT, claim_of};
use crate::cluster::objects::hold_record::without_hold;
use crate::cluster::objects::key::group_of;

/// The type of a Secret that the cluster fills with the token of an account.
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

/// Annotations that the operator, or a controller, writes anew.
const DERIVED_ANNOTATIONS: [&str; 12] = [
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

/// Finalizers that tell of a deletion under way, or that the operator puts on by itself.
const DERIVED_FINALIZERS: [&str; 3] = [names::FINALIZER, "foregroundDeletion", "orphan"];

/// Labels of a Job's Pods that carry the Job's UID or repeat its name.
const JOB_LABELS: [&str; 4] = [
    "controller-uid",
    "batch.kubernetes.io/controller-uid",
    "job-name",
    "batch.kubernetes.io/job-name",
];

/// Who owns which field of a live object, where server-side apply depends on it: all entries of its
/// `managedFields` but those of its status and of a hold, if anybody has applied it. It is not part of the
/// archived form: objects are equal whoever owns their fields.
pub fn field_owners(live: &Value) -> Option<Vec<Value>> {
    let entries = live["metadata"]["managedFields"].as_array()?;
    // What an App has created becomes applied by it at the first drift.
    let applied = |e: &Value| e["operation"] == "Apply" || e["manager"] == names::APP_MANAGER;
    if !entries.iter().any(applied) {
        return None;
    }
    // What a hold has changed is nobody's wish, and goes with it.
    let lasts = |e: &&Value| e["subresource"] != "status" && e["manager"] != names::HOLD_MANAGER;
    let mut owners: Vec<Value> = entries.iter().filter(lasts).cloned().collect();
    for owner in owners.iter_mut().filter_map(Value::as_object_mut) {
        owner.remove("time");
    }
    Some(owners).filter(|owners| !owners.is_empty())
}

/// An object in its archived form. Applying it again changes nothing.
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
    assigned_by_the_cluster(&mut object);
    object
}

/// The paths of the fields in which two objects differ. A list is one field: who changes one item of
/// it has changed the list.
pub fn differing_fields(old: &Value, new: &Value) -> Vec<Vec<String>> {
    let mut found = vec![];
    find_differing(old, new, &mut vec![], &mut found);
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

/// The table: what the cluster assigns outside `status` and metadata, and would assign anew.
/// Everything else that it assigns (cluster IPs, node ports, a claim's volume) is kept, because a
/// restore sends it along.
fn assigned_by_the_cluster(object: &mut Value) {
    let kind = object["kind"].as_str().unwrap_or_default();
    match (group_of(object), kind) {
        ("", "Namespace") => {
            // Namespaces are finalized through a subresource of their own.
            remove_at(object, &["spec"], "finalizers");
            if let Some(root) = object.as_object_mut() {
                remove_if_empty(root, "spec");
            }
            remove_at(object, &["metadata", "labels"], "kubernetes.io/metadata.name");
            if let Some(metadata) = object["metadata"].as_object_mut() {
                remove_if_empty(metadata, "labels");
            }
        }
        // Which node a Pod got.
        ("", "Pod") => remove_at(object, &["spec"], "nodeName"),
        // By the StatefulSet's controller, as its persistentVolumeClaimRetentionPolicy says.
        ("", "PersistentVolumeClaim") => {
            if let Some(metadata) = object["metadata"].as_object_mut() {
                retain_items(metadata, "ownerReferences", |owner| {
                    owner["kind"] != "StatefulSet"
                        || !owner["apiVersion"].as_str().is_some_and(|v| v.starts_with("apps/"))
                });
                remove_if_empty(metadata, "ownerReferences");
            }
        }
        // The selector and the labels that tell this Job's Pods from those of any other: by UID.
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
        // One that was restored is bound to its content, and notes of which claim it was taken.
        (GROUP, SNAPSHOT) => {
            let Some(claim) = claim_of(object).map(str::to_owned) else { return };
            object["spec"]["source"] = json!({ "persistentVolumeClaimName": claim });
            if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
                remove_entries(metadata, "annotations", &[names::ANNOTATION_SNAPSHOT_OF]);
                remove_if_empty(metadata, "annotations");
            }
        }
        // The token itself, with which whoever reads an archive would be that account.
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

/// Takes the token out of the Secret of an account: whoever reads a backup would be that account.
pub fn without_token(live: &mut Value) {
    if live["type"] == TOKEN
        && let Some(data) = live["data"].as_object_mut()
    {
        data.remove("token");
    }
}

fn remove_at(object: &mut Value, path: &[&str], field: &str) {
    let mut place = object;
    for step in path {
        match place.get_mut(*step) {
            Some(inner) => place = inner,
            None => return,
        }
    }
    if let Some(map) = place.as_object_mut() {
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
