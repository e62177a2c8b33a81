//! Reads the objects that a hold changes from the API server, without a cache.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use kube::Client;
use serde_json::{Value, json};

use super::workload::{HeldKind, HeldObject};
use crate::cluster::ObjectVersion;
use crate::cluster::objects::disks::users::mounted_by;
use crate::cluster::objects::disks::volumes::claim_templates;
use crate::cluster::objects::managers;
use crate::cluster::objects::owners;
use crate::cluster::objects::pages::{CollectError, in_namespaces};
use crate::cluster::objects::untyped::api_kind;
use crate::kinds::names;

/// The workload kinds to read: API version, kind, plural and hold category.
const WORKLOADS: [(&str, &str, &str, HeldKind); 5] = [
    ("apps/v1", "Deployment", "deployments", HeldKind::Deployment),
    ("apps/v1", "StatefulSet", "statefulsets", HeldKind::StatefulSet),
    ("apps/v1", "ReplicaSet", "replicasets", HeldKind::ReplicaSet),
    ("apps/v1", "DaemonSet", "daemonsets", HeldKind::KeepsRunning),
    ("batch/v1", "CronJob", "cronjobs", HeldKind::CronJob),
];

/// Lists the workloads in these namespaces, in the order of [`WORKLOADS`], which a plan preserves.
/// `keep` receives each workload together with its live object.
pub async fn list_workloads<T: Send>(
    client: &Client,
    namespaces: &BTreeSet<String>,
    keep: fn(HeldObject, &Value) -> T,
) -> Result<Vec<T>, CollectError> {
    let lists = WORKLOADS.map(|(api_version, kind_name, plural, held)| async move {
        let kind = api_kind(api_version, kind_name, plural, true);
        let read = |live: Value| Some(keep(workload(held, kind_name, &live)?, &live));
        in_namespaces(client, &kind, namespaces, read).await
    });
    Ok(try_join_all(lists).await?.into_iter().flatten().flatten().collect())
}

/// Classifies a workload. Returns `None` for a Deployment's ReplicaSet that has no hold record.
fn workload(kind: HeldKind, kind_name: &str, live: &Value) -> Option<HeldObject> {
    let controller = owners::controller(live);
    let recorded = !live["metadata"]["annotations"][names::ANNOTATION_FORMER].is_null();
    let kind = match (kind, controller) {
        (HeldKind::ReplicaSet, Some(of)) if of["kind"] == "Deployment" => {
            if !recorded {
                return None;
            }
            HeldKind::Copy
        }
        // Its controller would revert any change.
        (_, Some(_)) => HeldKind::KeepsRunning,
        (kind, None) => kind,
    };
    Some(parse_workload(kind, kind_name, live))
}

pub fn owner_uids(live: &Value) -> Vec<String> {
    let owners = live["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    owners.filter_map(|owner| owner["uid"].as_str().map(str::to_owned)).collect()
}

/// Extracts the fields that hold decisions need from a live object.
pub fn parse_workload(kind: HeldKind, kind_name: &str, live: &Value) -> HeldObject {
    let metadata = &live["metadata"];
    let mut spec = json!({});
    for field in [
        "replicas",
        "suspend",
        "persistentVolumeClaimRetentionPolicy",
        "persistentVolumeReclaimPolicy",
        "deletionPolicy",
        "volumeSnapshotRef",
    ] {
        if !live["spec"][field].is_null() {
            spec[field] = live["spec"][field].clone();
        }
    }
    let mut own = json!({ "uid": metadata["uid"] });
    if !metadata["deletionTimestamp"].is_null() {
        own["deletionTimestamp"] = metadata["deletionTimestamp"].clone();
    }
    for key in [names::ANNOTATION_FORMER, names::ANNOTATION_POLICY_BEFORE_BIN] {
        if let Some(text) = metadata["annotations"][key].as_str() {
            own["annotations"][key] = json!(text);
        }
    }
    if let Some(label) = metadata["labels"][names::LABEL_KEPT].as_str() {
        own["labels"] = json!({ (names::LABEL_KEPT): label });
    }
    let pods = |field: &str| live["status"][field].as_i64().unwrap_or_default();
    let strategy = &live["spec"]["updateStrategy"];
    let rolls = kind == HeldKind::Deployment || kind_name == "StatefulSet";
    let volumes = live["spec"]["template"]["spec"]["volumes"].as_array();
    let is_scratch = |v: &Value| !v["emptyDir"].is_null() || !v["ephemeral"].is_null();
    HeldObject {
        kind,
        namespace: metadata["namespace"].as_str().map(str::to_owned),
        precondition: version_of(metadata),
        value: json!({ "kind": kind_name, "metadata": own, "spec": spec }),
        synced_by: syncing_manager(metadata),
        last_manager: last_writer(metadata),
        claim_templates: claim_templates(live),
        mounts: mounted_by(live).map(str::to_owned).collect(),
        between_revisions: rolls && pods("updatedReplicas") < pods("replicas"),
        is_rollout_halted: live["spec"]["paused"] == true
            || strategy["type"] == "OnDelete"
            || strategy["rollingUpdate"]["partition"].as_i64() > Some(0),
        scratch: volumes.into_iter().flatten().any(is_scratch),
        owners: owner_uids(live),
        claim: None,
        claim_terminating: false,
        site_id: None,
    }
}

pub fn version_of(metadata: &Value) -> ObjectVersion {
    let text = |field: &str| metadata[field].as_str().unwrap_or_default().to_owned();
    ObjectVersion {
        name: text("name"),
        uid: text("uid"),
        resource_version: text("resourceVersion"),
    }
}

/// Returns the field manager that last started a workload, or else the last one to change it. Ignores status
/// updates and the hold.
pub fn last_writer(metadata: &Value) -> Option<String> {
    let entries = metadata["managedFields"].as_array()?.iter().filter(|entry| {
        entry["manager"] != names::HOLD_MANAGER && entry["subresource"] != "status"
    });
    // A write to the scale subresource has no time, but it takes over the field.
    let last = entries
        .max_by_key(|entry| (manages_stop(entry), entry["time"].as_str().unwrap_or_default()))?;
    last["manager"].as_str().map(str::to_owned)
}

/// Whether an entry of `managedFields` has the field that stops a workload.
fn manages_stop(entry: &Value) -> bool {
    ["f:replicas", "f:suspend"].iter().any(|field| !entry["fieldsV1"]["f:spec"][field].is_null())
}

/// Returns the manager of that field, if it is likely to apply its manifest again by itself.
fn syncing_manager(metadata: &Value) -> Option<String> {
    let mut entries = metadata["managedFields"].as_array()?.iter().filter(|it| manages_stop(it));
    entries.find_map(managers::syncing).map(str::to_owned)
}
