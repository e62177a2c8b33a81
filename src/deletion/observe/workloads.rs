//! Reads the objects that a hold changes, and those that go on: workloads, and the contents of
//! snapshots. Live reads, every one.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt;
use kube::api::Api;
use serde_json::{Value, json};

use crate::api::{EntityPhase, NamespaceRef, PlanEntity, TargetKind, names};
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::disks::volumes::claim_templates;
use crate::cluster::objects::disks::{snapshot_lists, snapshots};
use crate::cluster::objects::pages::{CollectError, in_namespaces};
use crate::cluster::{Context, Error, ObjectVersion, Result, by_name, is_not_found};
use crate::deletion::facts::SiteFacts;
use crate::deletion::facts::workload::{Claim, Disk, HeldKind, HeldObject};

pub(super) const CONCURRENCY: usize = 16;
/// The kinds of workloads that are looked at: group and version, kind, plural.
const WORKLOADS: [(&str, &str, &str, HeldKind); 5] = [
    ("apps/v1", "Deployment", "deployments", HeldKind::Deployment),
    ("apps/v1", "StatefulSet", "statefulsets", HeldKind::StatefulSet),
    ("apps/v1", "ReplicaSet", "replicasets", HeldKind::ReplicaSet),
    ("apps/v1", "DaemonSet", "daemonsets", HeldKind::RunsOn),
    ("batch/v1", "CronJob", "cronjobs", HeldKind::CronJob),
];

pub(super) type Sites = BTreeMap<String, SiteFacts>;

/// Gives each Site what a hold of it changes, disks of claims aside, and what goes on.
pub(super) async fn read(ctx: &Context, sites: &mut Sites) -> Result<()> {
    let owners = owners(sites);
    for held in workloads(ctx, &owners).await? {
        for owner in held.namespace.iter().filter_map(|n| owners.get(n)).flatten() {
            sites.entry(owner.clone()).and_modify(|site| site.held.push(held.clone()));
        }
    }
    snapshot_contents(ctx, sites).await
}

/// The workloads of planned Sites that are gone, and were not purged, by Site: somebody has taken their
/// finalizer off past the guard, and their namespaces live.
pub(super) async fn left_behind(
    ctx: &Context,
    planned: &[PlanEntity],
    sites: &Sites,
) -> Result<BTreeMap<String, Vec<HeldObject>>> {
    let gone = planned.iter().filter(|entity| {
        entity.kind == TargetKind::Site
            && !matches!(entity.phase, EntityPhase::Purged | EntityPhase::Released)
            && sites.get(&entity.name).is_none_or(|live| live.uid() != entity.uid)
    });
    let of: BTreeMap<&NamespaceRef, &str> =
        gone.flat_map(|site| site.namespaces.iter().map(|n| (n, &*site.name))).collect();
    let names = of.keys().map(|namespace| namespace.name.clone()).collect();
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    let mut owners: HashMap<String, Vec<String>> = HashMap::new();
    let mut left: BTreeMap<String, Vec<HeldObject>> = BTreeMap::new();
    let live = by_name(&api, &names, "namespaces").await?;
    for live in live.into_iter().filter(|live| live.metadata.deletion_timestamp.is_none()) {
        let key = NamespaceRef { name: live.name_any(), uid: live.uid().unwrap_or_default() };
        if let Some(site) = of.get(&key) {
            left.entry((*site).to_owned()).or_default();
            owners.entry(key.name).or_default().push((*site).to_owned());
        }
    }
    if owners.is_empty() {
        return Ok(left);
    }
    for held in workloads(ctx, &owners).await? {
        for site in held.namespace.iter().filter_map(|n| owners.get(n)).flatten() {
            left.entry(site.clone()).or_default().push(held.clone());
        }
    }
    Ok(left)
}

/// The workloads in these namespaces. In the order of [`WORKLOADS`]: a plan names them as they come.
async fn workloads(
    ctx: &Context,
    owners: &HashMap<String, Vec<String>>,
) -> Result<Vec<HeldObject>> {
    let namespaces = &owners.keys().cloned().collect();
    let lists = WORKLOADS.map(|(api_version, word, plural, held)| async move {
        let kind = of(api_version, word, plural, true);
        in_namespaces(&ctx.client, &kind, namespaces, |live| workload(held, word, &live)).await
    });
    Ok(try_join_all(lists).await.map_err(failed)?.into_iter().flatten().flatten().collect())
}

pub(super) fn failed(error: CollectError) -> Error {
    Error::answer("look at what a hold changes", error)
}

pub(super) fn of(api_version: &str, kind: &str, plural: &str, namespaced: bool) -> Kind {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let resource = kube::discovery::ApiResource {
        group: group.to_owned(),
        version: version.to_owned(),
        api_version: api_version.to_owned(),
        kind: kind.to_owned(),
        plural: plural.to_owned(),
    };
    Kind { resource, namespaced }
}

/// A workload as a hold sees it; none: it is another one's business.
fn workload(kind: HeldKind, word: &str, live: &Value) -> Option<HeldObject> {
    let owners = live["metadata"]["ownerReferences"].as_array();
    let controller = owners.into_iter().flatten().find(|o| o["controller"] == true);
    let recorded = !live["metadata"]["annotations"][names::ANNOTATION_FORMER].is_null();
    let kind = match (kind, controller) {
        (HeldKind::ReplicaSet, Some(of)) if of["kind"] == "Deployment" => {
            if !recorded {
                return None;
            }
            HeldKind::Copy
        }
        // Whoever controls it would put it back: it goes on, and is named. Its claims are kept all
        // the same, by their disks.
        (_, Some(_)) => HeldKind::RunsOn,
        (kind, None) => kind,
    };
    Some(parse_workload(kind, word, live))
}

/// The contents of the snapshots in the namespaces of these Sites, where the cluster has that API.
/// It is asked for each time: one that was installed a moment ago counts as well.
async fn snapshot_contents(ctx: &Context, sites: &mut Sites) -> Result<()> {
    if sites.is_empty() {
        return Ok(());
    }
    let mut contents =
        snapshot_lists::contents(&ctx.client).await.map_err(failed)?.unwrap_or_default();
    let namespace = |live: &Value| {
        live["spec"]["volumeSnapshotRef"]["namespace"].as_str().unwrap_or_default().to_owned()
    };
    let owners = owners(sites);
    contents.retain(|live| owners.contains_key(&namespace(live)));
    let asked: BTreeSet<String> = contents.iter().map(namespace).collect();
    let read = |live: Value| {
        let metadata = &live["metadata"];
        let snapshot = Snapshot {
            claim: snapshots::claim_of(&live).map(str::to_owned),
            owners: owner_uids(&live),
            going: !metadata["deletionTimestamp"].is_null(),
        };
        Some((metadata["uid"].as_str()?.to_owned(), snapshot))
    };
    let snapshots: HashMap<String, Snapshot> =
        match in_namespaces(&ctx.client, &snapshot_lists::snapshot_kind(), &asked, read).await {
            // Its API is gone, and with it all of them: a cancel must be heard all the same.
            Err(CollectError::List { source, .. }) if is_not_found(&source) => HashMap::new(),
            listed => listed.map_err(failed)?.into_iter().flatten().collect(),
        };
    for live in contents {
        let namespace = namespace(&live);
        let mut content = parse_workload(HeldKind::SnapshotContent, snapshots::CONTENT, &live);
        content.namespace = Some(namespace.clone());
        let snapshot = content.snapshot_uid().and_then(|uid| snapshots.get(uid));
        content.going = snapshot.is_some_and(|snapshot| snapshot.going);
        let claim = snapshot.and_then(|snapshot| snapshot.claim.as_ref());
        content.claim = claim.map(|claim| format!("{namespace}/{claim}"));
        content.owners = snapshot.map(|snapshot| snapshot.owners.clone()).unwrap_or_default();
        for owner in owners.get(&namespace).into_iter().flatten() {
            let Some(site) = sites.get_mut(owner) else { continue };
            // One that nothing is bound to may be of a Site that had this name before.
            let site_id = snapshot.map(|_| site.site.spec.id.clone());
            site.held.push(HeldObject { site_id, ..content.clone() });
        }
    }
    Ok(())
}

/// What of a VolumeSnapshot tells whose its content is.
struct Snapshot {
    claim: Option<String>,
    owners: Vec<String>,
    going: bool,
}

fn owner_uids(live: &Value) -> Vec<String> {
    let owners = live["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    owners.filter_map(|owner| owner["uid"].as_str().map(str::to_owned)).collect()
}

/// Gives each claim whose disk is lost, or on its way out, what there is of snapshots of it.
pub(super) async fn read_snapshots(ctx: &Context, sites: &mut Sites) -> Result<()> {
    let claims = sites.values_mut().flat_map(|site| &mut site.claims);
    let mut lost: Vec<&mut Claim> = claims
        .filter(|c| c.disk == Disk::Lost || c.volume().is_some_and(HeldObject::is_terminating))
        .collect();
    let name = |c: &&mut Claim| (c.namespace().to_owned(), c.short_name().to_owned());
    let names: Vec<(String, String)> = lost.iter().map(name).collect();
    let found = snapshot_lists::of_claims(&ctx.client, &names).await.map_err(failed)?;
    for (claim, snapshot) in lost.iter_mut().zip(found) {
        claim.snapshot = snapshot;
    }
    Ok(())
}

/// What of a live object the decisions about its hold need.
pub(super) fn parse_workload(kind: HeldKind, word: &str, live: &Value) -> HeldObject {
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
    if let Some(record) = metadata["annotations"][names::ANNOTATION_FORMER].as_str() {
        own["annotations"] = json!({ (names::ANNOTATION_FORMER): record });
    }
    if let Some(label) = metadata["labels"][names::LABEL_KEPT].as_str() {
        own["labels"] = json!({ (names::LABEL_KEPT): label });
    }
    let pods = |field: &str| live["status"][field].as_i64().unwrap_or_default();
    let rolls = matches!(kind, HeldKind::Deployment | HeldKind::StatefulSet);
    let volumes = live["spec"]["template"]["spec"]["volumes"].as_array();
    let is_scratch = |v: &Value| !v["emptyDir"].is_null() || !v["ephemeral"].is_null();
    HeldObject {
        kind,
        namespace: metadata["namespace"].as_str().map(str::to_owned),
        exact: version_of(metadata),
        value: json!({ "kind": word, "metadata": own, "spec": spec }),
        by: last_writer(metadata),
        claim_templates: claim_templates(live),
        between_revisions: rolls && pods("updatedReplicas") < pods("replicas"),
        scratch: volumes.into_iter().flatten().any(is_scratch),
        owners: owner_uids(live),
        claim: None,
        going: false,
        site_id: None,
    }
}

pub(super) fn version_of(metadata: &Value) -> ObjectVersion {
    let text = |field: &str| metadata[field].as_str().unwrap_or_default().to_owned();
    ObjectVersion {
        name: text("name"),
        uid: text("uid"),
        resource_version: text("resourceVersion"),
    }
}

/// Who has written the object last, status writers and holds aside.
fn last_writer(metadata: &Value) -> Option<String> {
    let entries = metadata["managedFields"].as_array()?.iter().filter(|entry| {
        entry["manager"] != names::HOLD_MANAGER && entry["subresource"] != "status"
    });
    let last = entries.max_by_key(|entry| entry["time"].as_str().unwrap_or_default())?;
    last["manager"].as_str().map(str::to_owned)
}

/// Which Site has each namespace. One that two Sites name is in both.
pub(super) fn owners(sites: &Sites) -> HashMap<String, Vec<String>> {
    let mut owners: HashMap<String, Vec<String>> = HashMap::new();
    for (name, site) in sites {
        for namespace in &site.namespaces {
            owners.entry(namespace.name_any()).or_default().push(name.clone());
        }
    }
    owners
}
