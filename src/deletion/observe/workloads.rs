//! Reads workloads and snapshot contents from the API server, without a cache. This includes
//! workloads that keep running during a hold.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::ResourceExt;
use kube::api::Api;
use serde_json::Value;

use crate::cluster::objects::disks::{snapshot_lists, snapshots};
use crate::cluster::objects::pages::{CollectError, in_namespaces};
use crate::cluster::{Context, Error, Result, by_name, is_not_found};
use crate::deletion::facts::SiteFacts;
use crate::hold::read::{list_workloads, owner_uids, parse_workload};
use crate::hold::workload::{Claim, Disk, HeldKind, HeldObject};
use crate::kinds::{EntityPhase, NamespaceRef, PlanEntity, TargetKind};

pub(super) const CONCURRENCY: usize = 16;
/// The maximum age of the cached list of kinds.
pub(super) const KINDS_MAX_AGE: Duration = Duration::from_secs(60);
pub(super) type Sites = BTreeMap<String, SiteFacts>;

/// Adds its workloads and snapshot contents to each Site. Volumes are read with the PVCs.
pub(super) async fn read(ctx: &Context, sites: &mut Sites) -> Result<()> {
    let owners = owners(sites);
    for held in workloads(ctx, &owners).await? {
        for owner in held.namespace.iter().filter_map(|n| owners.get(n)).flatten() {
            sites.entry(owner.clone()).and_modify(|site| site.held.push(held.clone()));
        }
    }
    snapshot_contents(ctx, sites).await
}

/// Returns the workloads of planned Sites that disappeared without a purge, by Site name. This
/// happens if a Site's finalizer is removed by bypassing the guard while its namespaces remain.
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
    let sites_by_namespace: BTreeMap<&NamespaceRef, &str> =
        gone.flat_map(|site| site.namespaces.iter().map(|n| (n, &*site.name))).collect();
    let names = sites_by_namespace.keys().map(|namespace| namespace.name.clone()).collect();
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    let mut owners: HashMap<String, Vec<String>> = HashMap::new();
    let mut left: BTreeMap<String, Vec<HeldObject>> = BTreeMap::new();
    let live = by_name(&api, &names, "namespaces").await?;
    for live in live.into_iter().filter(|live| live.metadata.deletion_timestamp.is_none()) {
        let key = NamespaceRef { name: live.name_any(), uid: live.uid().unwrap_or_default() };
        if let Some(site) = sites_by_namespace.get(&key) {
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

async fn workloads(
    ctx: &Context,
    owners: &HashMap<String, Vec<String>>,
) -> Result<Vec<HeldObject>> {
    let namespaces = owners.keys().cloned().collect();
    let all = list_workloads(&ctx.client, &namespaces, |held, _| held).await;
    all.map_err(list_error)
}

pub(super) fn list_error(error: CollectError) -> Error {
    Error::other("list the objects that a hold affects", error)
}

/// Reads the snapshot contents of these Sites, if the cluster has the snapshot API. Queries it
/// every time, so that a newly installed API is noticed.
async fn snapshot_contents(ctx: &Context, sites: &mut Sites) -> Result<()> {
    if sites.is_empty() {
        return Ok(());
    }
    let mut contents =
        snapshot_lists::contents(&ctx.client).await.map_err(list_error)?.unwrap_or_default();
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
            terminating: !metadata["deletionTimestamp"].is_null(),
        };
        Some((metadata["uid"].as_str()?.to_owned(), snapshot))
    };
    let snapshots: HashMap<String, Snapshot> =
        match in_namespaces(&ctx.client, &snapshot_lists::snapshot_kind(), &asked, read).await {
            // The API was removed along with all snapshots. A cancel must still work.
            Err(CollectError::List { source, .. }) if is_not_found(&source) => HashMap::new(),
            listed => listed.map_err(list_error)?.into_iter().flatten().collect(),
        };
    for live in contents {
        let namespace = namespace(&live);
        let mut content = parse_workload(HeldKind::SnapshotContent, snapshots::CONTENT, &live);
        content.namespace = Some(namespace.clone());
        let snapshot = content.snapshot_uid().and_then(|uid| snapshots.get(uid));
        content.claim_terminating = snapshot.is_some_and(|snapshot| snapshot.terminating);
        let claim = snapshot.and_then(|snapshot| snapshot.claim.as_ref());
        content.claim = claim.map(|claim| format!("{namespace}/{claim}"));
        content.owners = snapshot.map(|snapshot| snapshot.owners.clone()).unwrap_or_default();
        for owner in owners.get(&namespace).into_iter().flatten() {
            let Some(site) = sites.get_mut(owner) else { continue };
            // An unbound content may belong to an earlier Site with the same name.
            let site_id = snapshot.map(|_| site.site.spec.id.clone());
            site.held.push(HeldObject { site_id, ..content.clone() });
        }
    }
    Ok(())
}

/// The VolumeSnapshot fields that determine who owns its content.
struct Snapshot {
    claim: Option<String>,
    owners: Vec<String>,
    terminating: bool,
}

/// Looks up a snapshot for each PVC whose volume is lost or terminating.
pub(super) async fn read_snapshots(ctx: &Context, sites: &mut Sites) -> Result<()> {
    let claims = sites.values_mut().flat_map(|site| &mut site.claims);
    let mut lost: Vec<&mut Claim> = claims
        .filter(|c| c.disk == Disk::Lost || c.volume().is_some_and(HeldObject::is_terminating))
        .collect();
    let name = |c: &&mut Claim| (c.namespace().to_owned(), c.short_name().to_owned());
    let names: Vec<(String, String)> = lost.iter().map(name).collect();
    let found = snapshot_lists::of_claims(&ctx.client, &names).await.map_err(list_error)?;
    for (claim, snapshot) in lost.iter_mut().zip(found) {
        claim.snapshot = snapshot;
    }
    Ok(())
}

/// Maps each namespace to the Sites that list it, which may be more than one.
pub(super) fn owners(sites: &Sites) -> HashMap<String, Vec<String>> {
    let mut owners: HashMap<String, Vec<String>> = HashMap::new();
    for (name, site) in sites {
        for namespace in &site.namespaces {
            owners.entry(namespace.name_any()).or_default().push(name.clone());
        }
    }
    owners
}
