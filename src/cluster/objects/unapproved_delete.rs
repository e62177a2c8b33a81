//! Names and recognizes the DeletionRequest for an entity whose deletion bypassed the guard. The
//! site controller creates this request and the deletion controller executes it.

use kube::ResourceExt;

use crate::cluster::objects::digest::digest_of;
use crate::kinds::{DeletionRequest, TargetKind, names};

/// The maximum length of the entity's name within the request's name.
const MAX_NAME_LENGTH: usize = 63;

/// Returns the name of the request for this entity. It is deterministic, so a crash cannot create a
/// duplicate. It depends on the UID, so a later entity with the same name gets another request.
pub fn request_name(kind: TargetKind, name: &str, uid: &str) -> String {
    let digest = digest_of(format!("{kind}/{name}/{uid}").as_bytes());
    let short = digest.trim_start_matches("sha256:").get(..10).unwrap_or_default();
    let readable: String = name.chars().take(MAX_NAME_LENGTH).collect();
    let readable = readable.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
    let kind = kind.to_string().to_lowercase();
    format!("unexpected-delete-{kind}-{readable}-{short}")
}

/// Whether this is the request that the operator created for exactly this entity.
pub fn is_request_for(
    request: &DeletionRequest,
    kind: TargetKind,
    id: &str,
    name: &str,
    uid: &str,
) -> bool {
    let target = &request.spec.target;
    let by = request.annotations().get(names::ANNOTATION_REQUESTED_BY);
    request.name_any() == request_name(kind, name, uid)
        && by.is_some_and(|by| by == names::OPERATOR_USER)
        && target.kind == kind
        && target.ids.iter().map(String::as_str).eq([id])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn request_matches_exactly_one_entity() {
        let name = request_name(TargetKind::Site, "acme", "u1");
        let request = |name: &str, by: &str, ids: &[&str]| -> DeletionRequest {
            serde_json::from_value(json!({
                "apiVersion": names::API_VERSION, "kind": "DeletionRequest",
                "metadata": { "name": name, "annotations": { (names::ANNOTATION_REQUESTED_BY): by } },
                "spec": { "target": { "kind": "Site", "ids": ids }, "reason": "x" },
            }))
            .unwrap()
        };
        let is = |request: &DeletionRequest, uid: &str| {
            is_request_for(request, TargetKind::Site, "site-1", "acme", uid)
        };
        let own = request(&name, names::OPERATOR_USER, &["site-1"]);
        assert!(is(&own, "u1"));
        assert!(!is(&own, "u2"), "a later Site with the same name");
        assert!(!is_request_for(&own, TargetKind::App, "site-1", "acme", "u1"));
        assert!(!is(&request(&name, "mallory", &["site-1"]), "u1"));
        assert!(!is(&request("by-hand", names::OPERATOR_USER, &["site-1"]), "u1"));
        assert!(!is(&request(&name, names::OPERATOR_USER, &["site-1", "site-2"]), "u1"));
    }

    #[test]
    fn long_entity_names_give_valid_request_names() {
        let long = format!("{}.{}", "a".repeat(62), "b".repeat(100));
        let name = request_name(TargetKind::App, &long, "u");
        assert!(name.len() < 120 && !name.contains('.'), "{name}");
        assert_ne!(name, request_name(TargetKind::App, &long, "v"));
    }
}
