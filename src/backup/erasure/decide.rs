//! Finds what is left of a purged Site in the cluster. Pure.

use serde_json::Value;

use crate::cluster::objects::disks::snapshots::CONTENT;
use crate::cluster::objects::hold_record::{OriginalState, RETAIN};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{Time, names};
use crate::store::Purge;

/// What no erasure covers.
const ALWAYS: [&str; 3] = [
    "the ledger, the DeletionRequest, and the records of restores, drills and notifications, which name the tenant",
    "old object versions and replicas of the backup store",
    "copies outside Reprieve, such as etcd backups, storage backups, logs and images",
];

/// Lists what Reprieve cannot erase. Returns `None` while it still keeps or is deleting a volume or a
/// snapshot of the Site.
///
/// `disks` are all PersistentVolumes and VolumeSnapshotContents. `labelled` are the other cluster-scoped
/// objects with the Site's label.
pub fn not_erased(purge: &Purge, disks: &[Value], labelled: &[ObjectKey]) -> Option<Vec<String>> {
    let mut all = vec![];
    for disk in disks {
        let (metadata, spec) = (&disk["metadata"], &disk["spec"]);
        // A later Site can have the same name.
        let id = OriginalState::of(disk).and_then(|original| original.site_id);
        if id.is_some_and(|id| id != purge.id) {
            continue;
        }
        let created: Option<Time> =
            serde_json::from_value(metadata["creationTimestamp"].clone()).ok();
        if created.is_some_and(|created| created > purge.time)
            && metadata["labels"][names::LABEL_EXPIRED].is_null()
        {
            continue;
        }
        if metadata["labels"][names::LABEL_KEPT] == *purge.name {
            return None;
        }
        let kind = disk["kind"].as_str().unwrap_or_default();
        let user = &spec[if kind == CONTENT { "volumeSnapshotRef" } else { "claimRef" }];
        // Older records have no namespaces. Most Sites have one, with the Site's name.
        let mut namespaces = purge.details.namespaces.iter().chain([&purge.name]);
        if !namespaces.any(|namespace| user["namespace"] == **namespace) {
            continue;
        }
        let is_being_deleted = disk["status"]["phase"] == "Released"
            && spec["persistentVolumeReclaimPolicy"] != RETAIN;
        if is_being_deleted {
            return None;
        }
        all.push(format!("{kind} {}", metadata["name"].as_str().unwrap_or_default()));
    }
    all.extend(labelled.iter().map(ToString::to_string));
    let external = purge.external.iter().filter(|resource| resource.retainable);
    all.extend(external.map(|it| format!("the data of {} outside the cluster", it.object)));
    if let Some(count) = purge.external_count {
        all.push(format!("the data of up to {count} external resources, not all of them listed"));
    }
    all.extend(ALWAYS.map(str::to_owned));
    Some(all)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::ExternalResource;
    use crate::store::fixtures::purge;

    fn volume(namespace: &str, policy: &str, phase: &str, metadata: Value) -> Value {
        let mut volume = json!({
            "kind": "PersistentVolume", "metadata": metadata, "status": {"phase": phase},
            "spec": {"claimRef": {"namespace": namespace}, "persistentVolumeReclaimPolicy": policy},
        });
        volume["metadata"]["name"] = json!("pv-1");
        volume
    }

    #[test]
    fn waits_for_kept_volumes_and_lists_those_that_stay() {
        let mut purge = purge("u", "leaving");
        purge.details.namespaces = vec!["acme-jobs".to_owned()];
        let names_it = |disk: Value| {
            not_erased(&purge, &[disk], &[])
                .map(|all| all.contains(&"PersistentVolume pv-1".to_owned()))
        };
        let kept = json!({"labels": {names::LABEL_KEPT: "acme"}});
        let later = json!({"creationTimestamp": "2099-01-01T00:00:00Z", "labels": kept["labels"]});
        assert_eq!(names_it(volume("acme", "Retain", "Released", kept)), None);
        assert_eq!(names_it(volume("acme", "Delete", "Released", json!({}))), None);
        assert_eq!(names_it(volume("acme", "Delete", "Failed", json!({}))), Some(true));
        assert_eq!(names_it(volume("acme-jobs", "Retain", "Released", json!({}))), Some(true));
        assert_eq!(names_it(volume("globex", "Delete", "Released", json!({}))), Some(false));
        assert_eq!(names_it(volume("acme", "Retain", "Bound", later)), Some(false));
    }

    #[test]
    fn lists_retained_external_data_and_cluster_scoped_objects() {
        let mut purge = purge("u", "leaving");
        let resource =
            |object: &str, retainable| ExternalResource { object: object.to_owned(), retainable };
        purge.external = vec![resource("Bucket/acme/media", true), resource("Topic/acme/t", false)];
        let role = "ClusterRole.rbac.authorization.k8s.io/acme".parse().unwrap();
        let text = not_erased(&purge, &[], &[role]).unwrap().join("\n");
        assert!(text.contains("Bucket/acme/media") && text.contains("ClusterRole"), "{text}");
        assert!(!text.contains("Topic"), "{text}");
    }
}
