//! Tells a deletion that damages a Site from ordinary work. Pure.

use kube::core::ObjectMeta;

use crate::kinds::Time;

/// The API version and name of the kinds whose deletion can be a hit.
pub const KINDS: [(&str, &str); 4] = [
    ("apps/v1", "Deployment"),
    ("apps/v1", "StatefulSet"),
    ("v1", "PersistentVolumeClaim"),
    ("v1", "Secret"),
];
/// An upgrade deletes a renamed workload within this time after it has created the new one.
const RENAME_SECONDS: i64 = 300;

/// Whether an object is meant to last, unlike those that come and go with a controller, a Pod or a Helm release.
pub fn is_lasting(kind: &str, metadata: &ObjectMeta) -> bool {
    let is_helms = metadata.annotations.iter().any(|it| it.contains_key("helm.sh/hook"))
        || metadata.name.iter().any(|it| it.starts_with("sh.helm.release."));
    let mut owners = metadata.owner_references.iter().flatten();
    !is_helms
        && owners.all(|it| kind == "PersistentVolumeClaim" && !matches!(&*it.kind, "Pod" | "Job"))
}

/// Whether `other`, of the same kind and namespace, makes the deletion of a lasting object harmless. Any PVC or Secret that
/// remains does, and so does a workload that has just replaced it under another name.
pub fn is_excused_by(kind: &str, deleted: &ObjectMeta, other: &ObjectMeta, now: Time) -> bool {
    let is_new = other.creation_timestamp > deleted.creation_timestamp
        && other.creation_timestamp.iter().any(|it| now.seconds_since(it.into()) <= RENAME_SECONDS);
    // An App or a StatefulSet recreates a deleted name at once, without its data.
    other.name != deleted.name
        && other.deletion_timestamp.is_none()
        && is_lasting(kind, other)
        && (matches!(kind, "PersistentVolumeClaim" | "Secret") || is_new)
}
