//! Finds what is left of a purged Site in the cluster. Pure.

use std::collections::HashMap;

use serde_json::Value;

use crate::cluster::objects::disks::snapshots::CONTENT;
use crate::cluster::objects::hold_record::{OriginalState, RETAIN};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{Time, names};
use crate::store::Purge;

/// What no erasure covers.
const ALWAYS: [&str; 3] = [
    "the ledger, the DeletionRequest, the saved ClusterRoles and classes, and the records of restores, drills and \
     notifications, which can name the tenant",
    "old object versions and replicas of the backup store",
    "copies outside Reprieve, such as etcd backups, storage backups, logs and images",
];

/// The objects in the cluster that can have a tenant's data.
#[derive(Default)]
pub struct Remains {
    /// The namespaces of drills and inspections, each with the name of its Site.
    pub copies: Vec<(String, String)>,
    /// All PersistentVolumes and VolumeSnapshotContents.
    pub disks: Vec<Value>,
    /// The other cluster-scoped objects with a Site's label, by the name of that Site.
    pub labelled: HashMap<String, Vec<ObjectKey>>,
}

/// Whether `earlier` ended a Site with another ID that may have had the tenant of `purge`.
pub fn is_earlier_id(earlier: &Purge, purge: &Purge) -> bool {
    let shares_namespace =
        earlier.details.namespaces.iter().any(|it| purge.details.namespaces.contains(it));
    earlier.kind == purge.kind
        && earlier.id != purge.id
        && earlier.time <= purge.time
        && (shares_namespace || earlier.name == purge.name)
}

/// Lists what Reprieve cannot erase. The error names a copy that it still keeps or is deleting.
pub fn not_erased(
    purge: &Purge,
    Remains { copies, disks, labelled }: &Remains,
) -> Result<Vec<String>, String> {
    if let Some((namespace, _)) = copies.iter().find(|(_, site)| *site == purge.name) {
        return Err(format!("namespace {namespace} of a drill or an inspection"));
    }
    let mut all = vec![];
    if purge.details.released {
        all.push(format!(
            "the released namespaces and their data ({})",
            purge.details.namespaces.join(", ")
        ));
    }
    for disk in disks {
        let (metadata, spec) = (&disk["metadata"], &disk["spec"]);
        let kind = disk["kind"].as_str().unwrap_or_default();
        let object = format!("{kind} {}", metadata["name"].as_str().unwrap_or_default());
        let user = &spec[if kind == CONTENT { "volumeSnapshotRef" } else { "claimRef" }];
        if metadata["annotations"][names::ANNOTATION_EXPIRED_FOR] == *purge.id {
            return Err(object);
        }
        // Nothing says whose files such a volume has.
        let was_temporary = user["namespace"]
            .as_str()
            .is_some_and(|it| it == names::DATA_NAMESPACE || it.starts_with("drill-"));
        if was_temporary && ["Released", "Failed"].iter().any(|it| disk["status"]["phase"] == *it) {
            all.push(format!("{object} of a mover or drill, which may have files of this Site"));
        }
        // A later Site can have the same name.
        let id = OriginalState::of(disk).and_then(|original| original.site_id);
        if id.is_some_and(|id| id != purge.id) {
            continue;
        }
        let created: Option<Time> =
            serde_json::from_value(metadata["creationTimestamp"].clone()).ok();
        if created.is_some_and(|created| created > purge.time)
            && metadata["labels"][names::LABEL_EXPIRED].is_null()
            && metadata["annotations"][names::ANNOTATION_TAKEN_OVER].is_null()
        {
            continue;
        }
        if metadata["labels"][names::LABEL_KEPT] == *purge.name {
            return Err(object);
        }
        // Older records have no namespaces. Most Sites have one, with the Site's name.
        let mut namespaces = purge.details.namespaces.iter().chain([&purge.name]);
        if !namespaces.any(|namespace| user["namespace"] == **namespace) {
            continue;
        }
        let is_being_deleted = disk["status"]["phase"] == "Released"
            && spec["persistentVolumeReclaimPolicy"] != RETAIN;
        if is_being_deleted {
            return Err(object);
        }
        all.push(object);
    }
    all.extend(labelled.get(&purge.name).into_iter().flatten().map(ToString::to_string));
    let external = purge.external.iter().filter(|resource| resource.retainable);
    all.extend(external.map(|it| format!("the data of {} outside the cluster", it.object)));
    if let Some(count) = purge.external_count {
        all.push(format!("the data of up to {count} external resources, not all of them listed"));
    }
    all.extend(ALWAYS.map(str::to_owned));
    Ok(all)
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
            let all =
                not_erased(&purge, &Remains { disks: vec![disk], ..Remains::default() }).ok()?;
            Some(all.iter().any(|it| it.starts_with("PersistentVolume pv-1")))
        };
        let kept = json!({"labels": {names::LABEL_KEPT: "acme"}});
        let later = json!({"creationTimestamp": "2099-01-01T00:00:00Z", "labels": kept["labels"]});
        assert_eq!(names_it(volume("acme", "Retain", "Released", kept)), None);
        assert_eq!(names_it(volume("acme", "Delete", "Released", json!({}))), None);
        assert_eq!(names_it(volume("acme", "Delete", "Failed", json!({}))), Some(true));
        assert_eq!(names_it(volume("acme-jobs", "Retain", "Released", json!({}))), Some(true));
        assert_eq!(names_it(volume("globex", "Delete", "Released", json!({}))), Some(false));
        assert_eq!(names_it(volume("acme", "Retain", "Bound", later)), Some(false));
        let expired = json!({"annotations": {names::ANNOTATION_EXPIRED_FOR: purge.id}});
        assert_eq!(names_it(volume("other", "Retain", "", expired)), None);
        for namespace in ["reprieve-data", "drill-1f3a-acme"] {
            assert_eq!(names_it(volume(namespace, "Retain", "Released", json!({}))), Some(true));
            assert_eq!(names_it(volume(namespace, "Delete", "Bound", json!({}))), Some(false));
        }
    }

    #[test]
    fn lists_retained_external_data_and_cluster_scoped_objects() {
        let mut purge = purge("u", "leaving");
        let resource =
            |object: &str, retainable| ExternalResource { object: object.to_owned(), retainable };
        purge.external = vec![resource("Bucket/acme/media", true), resource("Topic/acme/t", false)];
        let role = "ClusterRole.rbac.authorization.k8s.io/acme".parse().unwrap();
        let remains =
            Remains { labelled: [("acme".to_owned(), vec![role])].into(), ..Remains::default() };
        let text = not_erased(&purge, &remains).unwrap().join("\n");
        assert!(text.contains("Bucket/acme/media") && text.contains("ClusterRole"), "{text}");
        assert!(!text.contains("Topic"), "{text}");
    }
}
