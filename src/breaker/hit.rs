//! Tells a deletion that damages a Site from ordinary work. Pure.

use kube::core::ObjectMeta;
use serde_json::{Value, json};

use crate::cluster::objects::routine::{Evidence, Lifetime, classify};
use crate::kinds::Time;

/// An upgrade deletes a renamed workload within this time after it has created the new one.
const RENAME_SECONDS: i64 = 300;

/// Whether the deletion of an object can be a hit. An owner recreates what it has lost, except for data.
pub fn is_lasting(live: &Value) -> bool {
    let lifetime = Lifetime::of(live);
    let is_recreated = live["metadata"]["ownerReferences"][0].is_object()
        && live["kind"] != "PersistentVolumeClaim";
    !is_recreated && classify(lifetime, Evidence::usual(lifetime)).is_none()
}

/// Whether `other`, of the same kind and namespace, makes the deletion of a lasting object harmless. Any PVC or Secret that
/// remains does, and so does a workload that has just replaced it under another name.
pub fn is_excused_by(kind: &str, deleted: &ObjectMeta, other: &ObjectMeta, now: Time) -> bool {
    let is_new = other.creation_timestamp > deleted.creation_timestamp
        && other.creation_timestamp.iter().any(|it| now.seconds_since(it.into()) <= RENAME_SECONDS);
    // An App or a StatefulSet recreates a deleted name at once, without its data.
    other.name != deleted.name
        && other.deletion_timestamp.is_none()
        && is_lasting(&json!({ "kind": kind, "metadata": other }))
        && (matches!(kind, "PersistentVolumeClaim" | "Secret") || is_new)
}

#[cfg(test)]
mod tests {

    use super::*;

    const PVC: &str = "PersistentVolumeClaim";

    fn at(seconds: i64) -> Time {
        Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(seconds)
    }

    fn metadata(fields: Value) -> ObjectMeta {
        serde_json::from_value(fields).unwrap()
    }

    fn owned_by(kind: &str) -> Value {
        let version = if kind == "Job" { "batch/v1" } else { "v1" };
        json!({"ownerReferences": [{"apiVersion": version, "kind": kind, "name": "o", "uid": "o"}]})
    }

    #[test]
    fn only_the_deletion_of_a_lasting_object_can_be_a_hit() {
        for (kind, fields, expected) in [
            ("Secret", json!({"name": "db"}), true),
            ("Secret", json!({"name": "sh.helm.release.v1.shop.v1"}), false),
            ("Secret", json!({"annotations": {"helm.sh/hook": "pre-upgrade"}}), false),
            ("Secret", owned_by("Certificate"), false),
            ("StatefulSet", owned_by("Database"), false),
            (PVC, owned_by("StatefulSet"), true),
            (PVC, owned_by("Pod"), false),
            (PVC, owned_by("Job"), false),
        ] {
            assert_eq!(
                is_lasting(&json!({"kind": kind, "metadata": fields})),
                expected,
                "{kind} {fields}"
            );
        }
    }

    #[test]
    fn a_remaining_object_or_a_renamed_workload_excuses_a_deletion() {
        let created = |name: &str, seconds| json!({"name": name, "creationTimestamp": at(seconds)});
        let deleted = metadata(created("web", 100));
        for (kind, other, expected) in [
            ("Secret", created("other", 0), true),
            (PVC, created("other", 0), true),
            (PVC, created("web", 999), false),
            (PVC, owned_by("Pod"), false),
            (PVC, json!({"name": "other", "deletionTimestamp": at(999)}), false),
            ("Deployment", created("renamed", 700), true),
            ("Deployment", created("other", 699), false),
            ("Deployment", created("web", 999), false),
        ] {
            let found = is_excused_by(kind, &deleted, &metadata(other.clone()), at(1000));
            assert_eq!(found, expected, "{kind} {other}");
        }
    }
}
