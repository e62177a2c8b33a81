//! Records the original values of the fields that a hold changes, and reverts them. Pure.
//!
//! The record is an annotation on the object. It has a fixed set of fields instead of a patch, so a
//! user who can annotate the object cannot make the operator write arbitrary values. It includes
//! the object's UID, because controllers copy annotations, for example from a Deployment to its
//! ReplicaSets. Only a [`Mark`] names its own field, so marks apply only to custom resources.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::cluster::objects::holder::Holder;
use crate::cluster::objects::key::group_of;
use crate::kinds::{Time, names};

/// The value of a reclaim, deletion or retention policy that preserves the data.
pub const RETAIN: &str = "Retain";

/// The values of fields before the hold. Fields that the hold did not change are unset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct OriginalState {
    pub uid: String,
    /// A volume can have several holders, and gets its original policy back from the last one.
    #[serde(rename = "requests")]
    pub holders: Vec<Holder>,
    /// `spec.replicas`, which the hold sets to 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i64>,
    /// `spec.suspend`, which the hold sets to true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspend: Option<bool>,
    /// `spec.persistentVolumeClaimRetentionPolicy.whenScaled`, which the hold sets to `Retain`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when_scaled: Option<String>,
    /// `spec.persistentVolumeClaimRetentionPolicy.whenDeleted`, which the hold sets to `Retain`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when_deleted: Option<String>,
    /// `spec.persistentVolumeReclaimPolicy` of a PersistentVolume or `spec.deletionPolicy` of a
    /// VolumeSnapshotContent, which the hold sets to `Retain`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reclaim_policy: Option<String>,
    /// The settings that make the controller of a custom resource keep its external data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marks: Vec<Mark>,
    /// The ID of the Site that a volume or snapshot content is retained for. It prevents another
    /// Site with the same name from getting the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site_id: Option<String>,
    /// How many times the hold was reapplied after another client reverted it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub again: u32,
    /// The announced time at which a retained volume gets its original policy back. Unset until it
    /// is announced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release_time: Option<Time>,
}

/// An annotation or a field of the spec that the hold sets on a custom resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mark {
    pub path: Vec<String>,
    /// The value before the hold. Null if there was none.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub was: Value,
    pub set: Value,
}

impl Mark {
    /// The merge patch that writes this value at the path of the mark.
    pub fn patch(&self, value: &Value) -> Value {
        self.path.iter().rev().fold(value.clone(), |inner, step| json!({ step: inner }))
    }

    /// Whether a hold could have written this mark. Tenants can also write the record.
    fn is_valid_on(&self, object: &Value) -> bool {
        let path: Vec<&str> = self.path.iter().map(String::as_str).collect();
        let is_plain = |value: &Value| match value {
            Value::Array(items) => items.iter().all(Value::is_string),
            value => !value.is_object(),
        };
        can_be_marked(group_of(object))
            && matches!(path[..], ["metadata", "annotations" | "labels", _] | ["spec", _, ..])
            && is_plain(&self.was)
            && is_plain(&self.set)
            && !self.set.is_null()
    }
}

/// Whether objects of this API group can have a [`Mark`]. Built-in and Reprieve kinds cannot.
pub fn can_be_marked(group: &str) -> bool {
    group.contains('.') && !group.ends_with(".k8s.io") && group != names::GROUP
}

/// The value at this path. Null if there is none.
pub fn value_at<'a>(object: &'a Value, path: &[String]) -> &'a Value {
    path.iter().fold(object, |parent, step| &parent[step.as_str()])
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde requires a reference")]
fn is_zero(n: &u32) -> bool {
    *n == 0
}

/// The changes that revert a hold on an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Revert {
    /// A JSON merge patch. It is an empty object if nothing needs to be reverted.
    pub fields: Value,
    /// Descriptions of the fields that were changed during the hold. They are not reverted.
    pub changed: Vec<String>,
}

impl OriginalState {
    /// Returns the record of this live object. Ignores a record that was copied from another
    /// object.
    pub fn of(object: &Value) -> Option<Self> {
        Self::written_on(object)
            .filter(|original| object["metadata"]["uid"] == original.uid.as_str())
    }

    /// Returns the record on this live object, even if it was copied from another object.
    pub fn written_on(object: &Value) -> Option<Self> {
        let text = object["metadata"]["annotations"][names::ANNOTATION_FORMER].as_str()?;
        serde_json::from_str(text).ok()
    }

    pub fn to_text(&self) -> String {
        json!(self).to_string()
    }

    /// Computes the patch that reverts the hold. Only fields that still have the hold's value are
    /// reverted.
    pub fn revert(&self, object: &Value) -> Revert {
        // Destructure without `..`, so that a new field must be handled here.
        let Self {
            uid: _,
            holders: _,
            again: _,
            release_time: _,
            site_id: _,
            replicas,
            suspend,
            when_scaled,
            when_deleted,
            reclaim_policy,
            marks,
        } = self;
        let retention = "persistentVolumeClaimRetentionPolicy";
        let reclaim = if object["kind"] == "PersistentVolume" {
            "persistentVolumeReclaimPolicy"
        } else {
            "deletionPolicy"
        };
        let fields: [(&[&str], Value, Value); 5] = [
            (&["replicas"], json!(replicas), json!(0)),
            (&["suspend"], json!(suspend), json!(true)),
            (&[retention, "whenScaled"], json!(when_scaled), json!(RETAIN)),
            (&[retention, "whenDeleted"], json!(when_deleted), json!(RETAIN)),
            (&[reclaim], json!(reclaim_policy), json!(RETAIN)),
        ];
        let mut spec = Map::new();
        let mut changed = vec![];
        for (path, was, set) in fields {
            if was.is_null() {
                continue;
            }
            let live = path.iter().fold(&object["spec"], |parent, step| &parent[*step]);
            if *live == was {
                continue;
            }
            if *live != set {
                changed
                    .push(format!("spec.{} is {live} (was {was} before the hold)", path.join(".")));
                continue;
            }
            match path {
                [outer, inner] => {
                    let parent = spec.entry((*outer).to_owned()).or_insert(json!({}));
                    parent[*inner] = was;
                }
                [field] => drop(spec.insert((*field).to_owned(), was)),
                _ => {}
            }
        }
        let mut fields = if spec.is_empty() { json!({}) } else { json!({ "spec": spec }) };
        for mark in marks.iter().filter(|mark| mark.is_valid_on(object)) {
            let live = value_at(object, &mark.path);
            if *live == mark.set {
                merge(&mut fields, mark.patch(&mark.was));
            } else if *live != mark.was {
                changed.push(format!(
                    "{} is {live} (was {} before the hold)",
                    mark.path.join("."),
                    mark.was
                ));
            }
        }
        Revert { fields, changed }
    }
}

/// Removes the hold's changes from an object, as a release would. Backups and live objects are
/// compared in this form.
pub(crate) fn without_hold(object: &mut Value) {
    if object["metadata"]["annotations"][names::ANNOTATION_FORMER].is_null() {
        return;
    }
    if let Some(original) = OriginalState::of(object) {
        let fields = original.revert(object).fields;
        apply_patch(object, &fields);
        if let Some(all) = object["metadata"]["annotations"].as_object_mut() {
            all.remove(names::ANNOTATION_FORMER);
        }
    }
}

/// Applies a JSON merge patch, in which null removes a field.
pub fn apply_patch(into: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        into.clone_from(patch);
        return;
    };
    if !into.is_object() {
        *into = json!({});
    }
    let Some(fields) = into.as_object_mut() else { return };
    for (key, value) in patch {
        if value.is_null() {
            fields.remove(key);
        } else {
            apply_patch(fields.entry(key.clone()).or_insert(Value::Null), value);
        }
    }
}

/// Merges one JSON value into another, field by field, without removing anything.
pub fn merge(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, from) => *into = from,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stateful_set(spec: Value, original: &Value) -> Value {
        json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "spec": spec,
            "metadata": { "name": "db", "uid": "u", "annotations": {
                "a": "b", (names::ANNOTATION_FORMER): original.to_string(),
            } },
        })
    }

    fn held(when_scaled: &str, replicas: i64) -> Value {
        json!({ "replicas": replicas, "persistentVolumeClaimRetentionPolicy": {
            "whenScaled": when_scaled, "whenDeleted": "Retain",
        } })
    }

    #[test]
    fn reverts_only_fields_that_still_have_the_held_value() {
        let original =
            json!({ "uid": "u", "requests": ["r"], "replicas": 3, "whenScaled": "Delete" });
        let rows = [
            (held("Retain", 0), held("Delete", 3), 0),
            // A user's change is preserved.
            (held("Retain", 5), held("Delete", 5), 1),
            (held("Delete", 0), held("Delete", 3), 0),
            (held("Delete", 3), held("Delete", 3), 0),
        ];
        for (live, expected, changed) in rows {
            let mut object = stateful_set(live, &original);
            let revert = OriginalState::of(&object).unwrap().revert(&object);
            assert_eq!(revert.changed.len(), changed, "{revert:?}");
            without_hold(&mut object);
            assert_eq!(object["spec"], expected);
            assert_eq!(object["metadata"]["annotations"], json!({ "a": "b" }));
        }
    }

    #[test]
    fn ignores_copied_and_invalid_records() {
        let copied = json!({ "uid": "other", "requests": ["r"], "replicas": 3 });
        let more = json!({ "uid": "u", "requests": ["r"], "template": { "spec": {} } });
        for original in [copied, more, json!("text"), json!({ "uid": "u", "replicas": "3" })] {
            let mut object = stateful_set(held("Retain", 0), &original);
            let before = object.clone();
            assert_eq!(OriginalState::of(&object), None, "{original}");
            without_hold(&mut object);
            assert_eq!(object, before, "{original}");
        }
    }

    #[test]
    fn a_forged_mark_changes_nothing() {
        let rows = [
            ("v1", json!({ "path": ["spec", "user"], "was": "root", "set": "app" })),
            ("reprieve.dev/v1", json!({ "path": ["spec", "user"], "was": "root", "set": "app" })),
            ("a.example/v1", json!({ "path": ["metadata", "name"], "was": "other", "set": "db" })),
            ("a.example/v1", json!({ "path": ["spec", "user"], "was": { "a": 1 }, "set": "app" })),
            ("a.example/v1", json!({ "path": ["spec", "new"], "was": "root", "set": null })),
        ];
        for (api_version, mark) in rows {
            let record = json!({ "uid": "u", "requests": ["r"], "marks": [mark] });
            let mut object = stateful_set(json!({ "user": "app" }), &record);
            object["apiVersion"] = json!(api_version);
            let revert = OriginalState::of(&object).unwrap().revert(&object);
            assert_eq!(revert.fields, json!({}), "{record}");
        }
    }

    #[test]
    fn record_survives_serialization() {
        let original = OriginalState {
            uid: "u".into(),
            holders: vec![Holder::request("r")],
            suspend: Some(false),
            reclaim_policy: Some("Delete".into()),
            again: 2,
            ..OriginalState::default()
        };
        assert_eq!(serde_json::from_str::<OriginalState>(&original.to_text()).unwrap(), original);
    }
}
