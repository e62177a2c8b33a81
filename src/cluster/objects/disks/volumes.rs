//! Matches PVCs to their PersistentVolumes and StatefulSets. Pure.

use k8s_openapi::api::core::v1::PersistentVolume;
use serde_json::Value;

use crate::kinds::names;

/// Explains why a PVC cannot use the volume that it names, or returns `None` if it can. The
/// `claimRef` is compared by name, because a restored PVC has a new UID.
pub fn volume_mismatch(
    name: &str,
    volume: Option<&PersistentVolume>,
    namespace: &str,
    claim: &str,
) -> Option<String> {
    let Some(volume) = volume else {
        return Some(format!("its volume {name} no longer exists"));
    };
    let Some(reference) = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()) else {
        return Some(format!(
            "its volume {name} has no spec.claimRef, so it may be intended for another PVC"
        ));
    };
    let (of, other) = (reference.namespace.as_deref(), reference.name.as_deref());
    if (of, other) == (Some(namespace), Some(claim)) {
        let deleting = volume.metadata.deletion_timestamp.is_some();
        return deleting.then(|| {
            format!("its volume {name} is being deleted and will be removed with the PVC")
        });
    }
    Some(format!(
        "its volume {name} is now bound to PVC {}/{}",
        of.unwrap_or_default(),
        other.unwrap_or_default()
    ))
}

/// Splits `namespace/name`.
pub fn split_claim(claim: &str) -> (&str, &str) {
    claim.split_once('/').unwrap_or_default()
}

/// Returns the volumes that the current volume of a PVC replaces.
pub fn replaced_volumes(claim: &Value) -> impl Iterator<Item = &str> {
    let listed = claim["metadata"]["annotations"][names::ANNOTATION_REPLACES_VOLUME].as_str();
    listed.into_iter().flat_map(|listed| listed.split(',')).map(str::trim)
}

/// Returns the names of a StatefulSet's `volumeClaimTemplates`.
pub fn claim_templates(set: &Value) -> Vec<String> {
    let templates = set["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten();
    templates.filter_map(|t| t["metadata"]["name"].as_str().map(str::to_owned)).collect()
}

/// Whether this StatefulSet creates a PVC with this name from this template. The name is the only
/// link between them.
pub fn is_created_by(claim: &str, template: &str, set: &str) -> bool {
    let rest = claim.strip_prefix(template).and_then(|rest| rest.strip_prefix('-'));
    let ordinal = rest.and_then(|rest| rest.strip_prefix(set)?.strip_prefix('-'));
    ordinal.is_some_and(|o| !o.is_empty() && o.bytes().all(|b| b.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn volume_matches_only_the_pvc_in_its_claim_ref() {
        let volume = |reference: serde_json::Value| -> PersistentVolume {
            serde_json::from_value(json!({"spec": {"claimRef": reference}})).unwrap()
        };
        let own = volume(json!({"namespace": "acme", "name": "data", "uid": "old"}));
        assert_eq!(volume_mismatch("d", Some(&own), "acme", "data"), None);
        let mut deleting = own.clone();
        deleting.metadata.deletion_timestamp =
            serde_json::from_value(json!("2026-11-22T17:00:00Z")).unwrap();
        let rows = [
            (None, "exists"),
            (Some(deleting), "deleted"),
            (Some(volume(json!(null))), "spec.claimRef"),
            (Some(volume(json!({"namespace": "bolt", "name": "data"}))), "bolt/data"),
            (Some(volume(json!({"namespace": "acme", "name": "other"}))), "acme/other"),
        ];
        for (volume, keyword) in rows {
            let why = volume_mismatch("d", volume.as_ref(), "acme", "data").unwrap();
            assert!(why.contains(keyword) && why.contains("volume d"), "{why}");
        }
    }
}
