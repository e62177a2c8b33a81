//! Records a PVC on its volume, so that it can be created again without a backup. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cluster::objects::canonical::{canonical_form, field_owners};
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::disks::snapshots::is_reserved_name;
use crate::cluster::objects::third_party::controller_reference;
use crate::kinds::{ClaimResult, ClaimSource, names};

/// Labels or annotations above this size are left out. Otherwise a tenant could make the volume's patch fail.
const MAX_BYTES: usize = 16 * 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClaimRecord {
    pub site_id: String,
    /// Whether a Restore gave the PVC its data, so that the volume continues an earlier one.
    pub is_restored: bool,
    /// See [`stamp`].
    pub stamp: String,
    uid: Value,
    labels: Value,
    annotations: Value,
    access_modes: Value,
    resources: Value,
    managed_fields: Value,
    data_source_ref: Value,
    /// The reference to the custom resource that controls the PVC.
    #[serde(skip_serializing_if = "Value::is_null")]
    owner: Value,
}

impl ClaimRecord {
    pub fn new(claim: &Value, site_id: &str) -> Self {
        let mut form = canonical_form(claim.clone());
        if let Some(replaced) =
            claim["metadata"]["annotations"].get(names::ANNOTATION_REPLACES_VOLUME)
        {
            form["metadata"]["annotations"][names::ANNOTATION_REPLACES_VOLUME] = replaced.clone();
        }
        let bounded = |field: &str| {
            json!(form["metadata"].get(field).filter(|it| it.to_string().len() <= MAX_BYTES))
        };
        Self {
            site_id: site_id.to_owned(),
            is_restored: ClaimResult::recorded_on(claim)
                .is_some_and(|(_, it)| it.source != ClaimSource::Empty),
            uid: claim["metadata"]["uid"].clone(),
            stamp: stamp(claim),
            managed_fields: json!(
                field_owners(claim).filter(|it| json!(it).to_string().len() <= MAX_BYTES)
            ),
            data_source_ref: json!(
                claim["spec"].get("dataSourceRef").filter(|it| !is_reserved_name(&it["name"]))
            ),
            owner: owner_of(claim),
            labels: bounded("labels"),
            annotations: bounded("annotations"),
            access_modes: claim["spec"]["accessModes"].clone(),
            resources: claim["spec"]["resources"].clone(),
        }
    }

    /// Returns the record of the PVC that the volume has or had last.
    pub fn of(volume: &Value) -> Option<Self> {
        Self::written_on(volume).filter(|record| record.uid == volume["spec"]["claimRef"]["uid"])
    }

    fn written_on(volume: &Value) -> Option<Self> {
        let text = volume["metadata"]["annotations"][names::ANNOTATION_CLAIM].as_str()?;
        serde_json::from_str(text).ok()
    }

    /// Returns the merge patch that writes the record, unless the volume has it.
    pub fn patch(&self, volume: &Value) -> Option<Value> {
        let mut record = self.clone();
        // A restore creates a PVC before its owner, which no App may start empty in between.
        // A rollback records the source of the data only after the binding.
        let is_rolled_back = record.annotations[names::ANNOTATION_REPLACES_VOLUME].is_string();
        if (record.is_restored || is_rolled_back) && record.owner.is_null() {
            record.owner = recorded_owner(volume).unwrap_or_default();
        }

        let annotations = json!({
            (names::ANNOTATION_CLAIM): json!(record).to_string(),
            (names::ANNOTATION_KEPT_BECAUSE): null,
        });
        (Self::of(volume) != Some(record))
            .then(|| json!({ "metadata": { "annotations": annotations } }))
    }
}

/// Leaves out `blockOwnerDeletion`, because some clusters do not let the operator set it.
fn owner_of(claim: &Value) -> Value {
    let owner = controller_reference(claim).filter(|owner| owner.to_string().len() <= MAX_BYTES);
    let mut owner = json!(owner);
    if let Some(fields) = owner.as_object_mut() {
        fields.remove("blockOwnerDeletion");
    }
    owner
}

/// Returns the reference to the custom resource that has had the volume last.
pub fn recorded_owner(volume: &Value) -> Option<Value> {
    Some(ClaimRecord::written_on(volume)?.owner).filter(Value::is_object)
}

/// Summarizes the labels, the annotations and the owner of a PVC, so that a watch of its metadata shows when the record is out of date.
pub fn stamp(claim: &Value) -> String {
    let sorted = ["labels", "annotations"]
        .map(|it| BTreeMap::from_iter(claim["metadata"][it].as_object().into_iter().flatten()));
    let owner = controller_reference(claim).and_then(|owner| owner["uid"].as_str());
    let text = json!(sorted).to_string() + owner.unwrap_or_default();
    digest_of(text.as_bytes())["sha256:".len()..][..12].to_owned()
}

/// Returns the PVC that a volume had, without its `volumeName`. Its owner may be gone.
pub fn former_claim(volume: &Value) -> Value {
    let (record, spec) = (ClaimRecord::of(volume).unwrap_or_default(), &volume["spec"]);
    let or = |recorded: Value, derived: Value| if recorded.is_null() { derived } else { recorded };
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {
            "namespace": spec["claimRef"]["namespace"], "name": spec["claimRef"]["name"],
            "labels": record.labels, "annotations": record.annotations, "managedFields": record.managed_fields,
            "ownerReferences": recorded_owner(volume).map(|owner| [owner]),
        },
        "spec": {
            "accessModes": or(record.access_modes, spec["accessModes"].clone()),
            "resources": or(record.resources, json!({ "requests": spec["capacity"] })),
            "storageClassName": spec["storageClassName"].as_str().unwrap_or_default(),
            "volumeMode": spec["volumeMode"],
            "dataSourceRef": record.data_source_ref,
            "volumeAttributesClassName": spec["volumeAttributesClassName"],
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::objects::hold_record::merge;

    #[test]
    fn a_record_applies_to_one_pvc_and_omits_oversized_metadata() {
        let claim = json!({
            "metadata": {"uid": "c", "labels": {"app": "db"}, "annotations": {"big": "x".repeat(MAX_BYTES)}},
            "spec": {"resources": {"requests": {"storage": "1Mi"}}},
        });
        let mut volume =
            json!({"spec": {"capacity": {"storage": "1Gi"}, "claimRef": {"uid": "c"}}});
        let record = ClaimRecord::new(&claim, "s");
        let patch = record.patch(&volume).unwrap();
        merge(&mut volume, patch);
        assert_eq!(record.patch(&volume), None);
        let summary = |it: Value| {
            json!([
                it["metadata"]["labels"],
                it["metadata"]["annotations"],
                it["spec"]["resources"]["requests"]
            ])
        };
        assert_eq!(
            summary(former_claim(&volume)),
            json!([{"app": "db"}, null, {"storage": "1Mi"}])
        );
        volume["spec"]["claimRef"]["uid"] = json!("another");
        assert_eq!(summary(former_claim(&volume)), json!([null, null, {"storage": "1Gi"}]));
    }

    #[test]
    fn a_volume_remembers_its_owner_while_a_rollback_recreates_the_pvc() {
        let owner =
            json!({"apiVersion": "example.com/v1", "kind": "Db", "name": "db", "controller": true});
        let owned = json!({"metadata": {"uid": "first", "ownerReferences": [owner]}});
        let volume = ClaimRecord::new(&owned, "s").patch(&json!({})).unwrap();

        for (annotation, expected) in
            [(names::ANNOTATION_REPLACES_VOLUME, Some(owner)), ("other", None)]
        {
            let claim = json!({"metadata": {"uid": "second", "annotations": {annotation: ""}}});
            let patched = ClaimRecord::new(&claim, "s").patch(&volume).unwrap();
            assert_eq!(recorded_owner(&patched), expected);
        }
    }
}
