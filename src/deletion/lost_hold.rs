//! Builds the request that holds restored Sites again, after their cluster was lost during a hold. Pure.

use kube::ResourceExt;

use crate::cluster::objects::digest::digest_of;
use crate::kinds::{DeletionRequest, Site, Time, names};
use crate::store::history::ScheduledRecord;

/// Returns the request for the restored Sites of a lost one. It waits while another of them is being restored, so
/// that the approvers get one request.
pub(super) fn resume(
    lost: &ScheduledRecord,
    site: impl Fn(&str) -> Option<Site>,
    now: Time,
) -> Option<DeletionRequest> {
    let sites =
        lost.sites.iter().filter_map(|(id, name)| site(name).filter(|it| it.spec.id == *id));
    let sites: Vec<_> = sites.collect();
    if sites.iter().any(|it| it.annotations().contains_key(names::ANNOTATION_RESTORE)) {
        return None;
    }

    // A Site that is older than the request was never lost, and may serve because of a cancellation.
    let is_restored = |site: &Site| {
        site.creation_timestamp().as_ref().map(Time::from) > lost.request.request_time
            && site
                .status
                .as_ref()
                .is_some_and(|it| it.last_restore.is_some() && it.deletion.is_none())
    };
    // Only a user who knows that the tenant runs nowhere else restores a Site that was handed over.
    let mut spec = lost.held.clone().filter(|_| lost.handed_over.is_none())?;
    spec.target.ids = sites.into_iter().filter(is_restored).map(|it| it.spec.id).collect();
    spec.not_before_time = spec.not_before_time.filter(|date| *date > now);
    if spec.target.ids.is_empty() {
        return None;
    }

    let digest =
        digest_of(format!("{} {}", lost.request.uid, spec.target.ids.join(" ")).as_bytes());
    let name = format!("{}{}", names::RESUMED_PREFIX, &digest[digest.len() - 10..]);
    let mut request = DeletionRequest::new(&name, spec);
    request
        .annotations_mut()
        .insert(names::ANNOTATION_REQUESTED_BY.to_owned(), names::OPERATOR_USER.to_owned());
    Some(request)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the IDs that are held again, if the Sites `a` and `b` have this metadata.
    fn resumed(a: &Value, b: &Value) -> Vec<String> {
        let lost = json!({
            "format": "", "sites": {"a": "a", "b": "b"},
            "held": {"target": {"kind": "Site", "ids": ["a", "b"]}, "reason": "ended"},
            "request": {
                "format": "", "name": "r", "uid": "u", "action": "Delete", "kind": "Site", "state": "Held",
                "reason": "", "approvals": [], "requestTime": "2027-01-02T00:00:00Z", "targets": [],
            },
        });
        let last = json!({"restoreRef": {"name": "r"}, "restoreUid": "u", "objects": 1, "verifiedTime": "2027-01-03T00:00:00Z"});
        let site = |name: &str| {
            let metadata = if name == "a" { a } else { b }.as_object()?;
            let site = json!({"metadata": metadata, "spec": {"id": name, "tenant": {"name": name}}, "status": {"lastRestore": last}});
            Some(serde_json::from_value(site).unwrap())
        };

        let request = resume(
            &serde_json::from_value(lost).unwrap(),
            site,
            chrono::DateTime::UNIX_EPOCH.into(),
        );
        request.map(|it| it.spec.target.ids).unwrap_or_default()
    }

    #[test]
    fn only_restored_sites_are_held_again_and_together() {
        let new = json!({"creationTimestamp": "2027-01-03T00:00:00Z"});
        let old = json!({"creationTimestamp": "2027-01-01T00:00:00Z"});
        let restoring = json!({"annotations": {(names::ANNOTATION_RESTORE): "r"}});

        assert_eq!(resumed(&new, &new), ["a", "b"]);
        assert_eq!(resumed(&new, &Value::Null), ["a"]);
        assert_eq!(resumed(&old, &new), ["b"]);
        assert_eq!(resumed(&new, &restoring), [""; 0]);
    }
}
