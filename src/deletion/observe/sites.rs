//! Reads the Sites of a request and their contents. Reads are batched, because separate API
//! requests for each of a thousand Sites would take a minute.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim};
use kube::api::{Api, ApiResource, ListParams};
use kube::{Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::cache::Cache;
use super::workloads::{CONCURRENCY, Sites, owners, read_snapshots};
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::disks::data::ClaimData;
use crate::cluster::objects::disks::snapshots::ClaimSnapshot;
use crate::cluster::objects::exclusions::is_derived;
use crate::cluster::objects::pages::Freshness;
use crate::cluster::objects::pages::{CollectError, in_namespaces};
use crate::cluster::objects::site_objects::{self, Count};
use crate::cluster::objects::unapproved_delete::is_request_for;
use crate::cluster::{Context, During, EntityRow, Error, ObjectVersion, Result, by_name};
use crate::deletion::facts::SiteFacts;
use crate::hold::read::parse_workload;
use crate::hold::workload::{Claim, Disk, HeldKind};
use crate::kinds::{
    App, AppSpec, Backup, DeletionPhase, DeletionRequest, Inventory, NamespaceRef, Site,
    TargetKind, Time, names,
};

/// The number of names per label selector. Selectors are part of the URL, which is only safe up to
/// a few kB.
const NAMES_PER_SELECTOR: usize = 50;
/// The maximum age of the cached list of kinds when counting objects.
const KINDS_MAX_AGE: Duration = Duration::from_secs(60);
/// Up to `FEW` Sites with at most `SMALL` objects each are recounted, because that is fast.
const FEW: usize = 2;
const SMALL: i64 = 2000;

/// Reads the existing Sites with these names, and their namespaces.
pub(super) async fn sites(
    ctx: &Context,
    names: &BTreeSet<String>,
    request: &DeletionRequest,
) -> Result<Sites> {
    let api: Api<Site> = Api::all(ctx.client.clone());
    let (live, mut namespaces) =
        tokio::try_join!(by_name(&api, names, "Sites"), labelled_namespaces(ctx, names))?;
    let mut unlabelled = BTreeMap::new();
    for site in &live {
        let own = namespaces.get(&site.name_any());
        for name in site.namespace_names() {
            if own.is_none_or(|own| own.iter().all(|n| n.name_any() != name)) {
                unlabelled.entry(name).or_insert_with(Vec::new).push(site.name_any());
            }
        }
    }
    let api: Api<Namespace> = Api::all(ctx.client.clone());
    let asked: BTreeSet<String> = unlabelled.keys().cloned().collect();
    for namespace in by_name(&api, &asked, "namespaces").await? {
        for name in &unlabelled[&namespace.name_any()] {
            if !live.iter().any(|it| it.name_any() == *name && is_successor(it, &namespace)) {
                namespaces.entry(name.clone()).or_default().push(namespace.clone());
            }
        }
    }
    let all = live.into_iter().map(|site| {
        let (name, uid) = (site.name_any(), site.uid().unwrap_or_default());
        let bypassed_guard = site.metadata.deletion_timestamp.is_some()
            && is_request_for(request, TargetKind::Site, &site.spec.id, &name, &uid);
        let namespaces = namespaces.remove(&name).unwrap_or_default();
        (name, SiteFacts { bypassed_guard, ..SiteFacts::of(site, namespaces) })
    });
    Ok(all.collect())
}

/// Whether a sync has recreated a namespace that the Site's purge has deleted. The purge leaves the new one alone.
fn is_successor(site: &Site, namespace: &Namespace) -> bool {
    let Some(status) = &site.status else { return false };
    let is_replaced = |own: &NamespaceRef| {
        own.name == namespace.name_any() && Some(&own.uid) != namespace.uid().as_ref()
    };
    status.deletion.as_ref().is_some_and(|it| it.phase == DeletionPhase::Purging)
        && status.namespaces.iter().any(is_replaced)
}

/// Returns the names of all namespaces of these Sites.
pub(super) fn namespaces_of(sites: &Sites) -> HashSet<String> {
    sites.values().flat_map(|site| &site.namespaces).map(ResourceExt::name_any).collect()
}

/// Adds the full App objects in its namespaces to each Site.
pub(super) async fn read_apps(client: &Client, sites: &mut Sites) -> Result<()> {
    let owners = owners(sites);
    for app in list_in::<App>(client, &owners, "Apps").await? {
        for owner in owners.get(&app.namespace().unwrap_or_default()).into_iter().flatten() {
            sites.entry(owner.clone()).and_modify(|site| site.apps.push(app.clone()));
        }
    }
    Ok(())
}

/// Lists one kind in these namespaces. `what` names the kind in errors.
async fn list_in<K>(
    client: &Client,
    owners: &HashMap<String, Vec<String>>,
    what: &str,
) -> Result<Vec<K>>
where
    K: Resource<DynamicType = ()> + DeserializeOwned,
{
    let kind = Kind { resource: ApiResource::erase::<K>(&()), namespaced: true };
    let (namespaces, operation) = (owners.keys().cloned().collect(), format!("list the {what}"));
    let all = match in_namespaces(client, &kind, &namespaces, K::deserialize).await {
        Err(CollectError::List { source, namespace: Some(namespace), .. }) => {
            return Err(*source).during(format!("{operation} in namespace {namespace}"));
        }
        listed => listed.map_err(|error| Error::other(&operation, error))?,
    };
    all.into_iter().map(|read| read.map_err(kube::Error::SerdeError).during(&operation)).collect()
}

/// Adds the Apps in its namespaces to each Site, from the rows of a cluster-wide list.
pub(super) fn set_apps<'a>(sites: &mut Sites, rows: impl Iterator<Item = &'a EntityRow>) {
    let owners = owners(sites);
    for row in rows {
        let namespace = row.holder.namespace.clone().unwrap_or_default();
        for owner in owners.get(&namespace).into_iter().flatten() {
            sites.entry(owner.clone()).and_modify(|site| site.apps.push(app_of(row)));
        }
    }
}

fn app_of(row: &EntityRow) -> App {
    let spec = AppSpec {
        id: row.id.clone(),
        product: String::new(),
        manifests: vec![],
        service_account_name: String::new(),
    };
    let mut app = App::new(&row.holder.name, spec);
    app.metadata.namespace.clone_from(&row.holder.namespace);
    app.metadata.uid = Some(row.holder.uid.clone());
    app
}

/// Adds its Backups for this request to each Site, oldest first.
pub(super) async fn read_backups(
    ctx: &Context,
    sites: &mut Sites,
    request: &DeletionRequest,
) -> Result<()> {
    let api: Api<Backup> = Api::all(ctx.client.clone());
    let uid = request.uid().unwrap_or_default();
    let ours = ListParams::default().labels(&format!("{}={uid}", names::LABEL_REQUEST_UID));
    let operation = format!("list the Backups for DeletionRequest {}", request.name_any());
    let mut backups = api.list(&ours).await.during(operation)?.items;
    backups.sort_by_key(|b| (b.creation_timestamp().map(|t| Time::from(&t)), b.name_any()));
    for backup in backups {
        if let Some(site) = sites.get_mut(&backup.spec.site_ref.name) {
            site.backups.push(backup);
        }
    }
    Ok(())
}

pub(super) async fn read_claims(ctx: &Context, sites: &mut Sites) -> Result<()> {
    let owners = owners(sites);
    let mut claims: Vec<PersistentVolumeClaim> = list_in(&ctx.client, &owners, "claims").await?;
    // Skip generic ephemeral volumes, which are deleted with their Pod despite the hold.
    claims.retain(|claim| !is_derived(&json!(claim)));
    claims.sort_by_key(|claim| (claim.namespace(), claim.name_any()));
    let volumes: BTreeSet<String> = claims.iter().filter_map(volume_of).collect();
    let api: Api<PersistentVolume> = Api::all(ctx.client.clone());
    let volumes = by_name(&api, &volumes, "PersistentVolumes").await?;
    let volumes: HashMap<String, PersistentVolume> =
        volumes.into_iter().map(|volume| (volume.name_any(), volume)).collect();
    for claim in claims {
        let namespace = claim.namespace().unwrap_or_default();
        let found = Claim {
            name: format!("{namespace}/{}", claim.name_any()),
            precondition: ObjectVersion::of(&claim),
            owners: claim.owner_references().to_vec(),
            disk: disk(&claim, &volumes),
            snapshot: ClaimSnapshot::None,
            is_block: claim.spec.as_ref().and_then(|it| it.volume_mode.as_deref()) == Some("Block"),
        };
        // Require `Bound`, because an unbound PVC may name another Site's volume.
        let status = claim.status.as_ref().and_then(|status| status.phase.as_deref());
        for owner in owners.get(&namespace).into_iter().flatten() {
            let Some(site) = sites.get_mut(owner) else { continue };
            let mut found = found.clone();
            if let Disk::Volume(volume) = &mut found.disk {
                volume.site_id = (status == Some("Bound")).then(|| site.site.spec.id.clone());
            }
            site.claims.push(found);
        }
    }
    read_snapshots(ctx, sites).await
}

fn disk(claim: &PersistentVolumeClaim, volumes: &HashMap<String, PersistentVolume>) -> Disk {
    let Some(name) = volume_of(claim) else {
        return ClaimData::of(&json!(claim)).map_or(Disk::Unbound, |_| Disk::Awaited);
    };
    let bound = |volume: &&PersistentVolume| {
        let reference = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref());
        reference.is_some_and(|r| {
            r.namespace == claim.namespace()
                && r.name == claim.metadata.name
                && r.uid.as_ref().is_none_or(|uid| Some(uid) == claim.metadata.uid.as_ref())
        })
    };
    match volumes.get(&name).filter(bound) {
        Some(volume) => {
            let mut volume = parse_workload(HeldKind::Volume, "PersistentVolume", &json!(volume));
            volume.claim_terminating = claim.metadata.deletion_timestamp.is_some();
            Disk::Volume(Box::new(volume))
        }
        None => Disk::Lost,
    }
}

fn volume_of(claim: &PersistentVolumeClaim) -> Option<String> {
    claim.spec.as_ref()?.volume_name.clone().filter(|name| !name.is_empty())
}

async fn labelled_namespaces(
    ctx: &Context,
    sites: &BTreeSet<String>,
) -> Result<HashMap<String, Vec<Namespace>>> {
    let names: Vec<&str> = sites.iter().map(String::as_str).collect();
    let selector = |some: &[&str]| format!("{} in ({})", names::LABEL_SITE, some.join(","));
    let selectors: Vec<String> = names.chunks(NAMES_PER_SELECTOR).map(selector).collect();
    let lists = stream::iter(selectors).map(|selector| async move {
        let api: Api<Namespace> = Api::all(ctx.client.clone());
        let list = api.list(&ListParams::default().labels(&selector)).await;
        Ok(list.during("list the namespaces of Sites")?.items)
    });
    let lists: Vec<Vec<Namespace>> = lists.buffered(CONCURRENCY).try_collect().await?;
    let mut all: HashMap<String, Vec<Namespace>> = HashMap::new();
    for namespace in lists.into_iter().flatten() {
        if let Some(site) = namespace.labels().get(names::LABEL_SITE).cloned() {
            all.entry(site).or_default().push(namespace);
        }
    }
    Ok(all)
}

/// Counts the objects of the Sites, so that approvers see current numbers. A few small Sites are
/// recounted for each new plan. Others use the inventory in their status, unless it is missing or
/// the number of Apps has changed. A failed count does not block the plan.
pub(super) async fn count(
    ctx: &Context,
    known: &Cache<Inventory>,
    max_age: Duration,
    sites: &mut Sites,
) {
    let few = sites.len() <= FEW;
    let apps = |site: &SiteFacts| i64::try_from(site.apps.len()).unwrap_or(i64::MAX);
    let is_counted = |site: &SiteFacts| {
        let inventory = site.site.status.as_ref().and_then(|status| status.inventory.as_ref());
        inventory.is_some_and(|inventory| {
            let apps_match = apps(site) == 0 || inventory.apps == apps(site);
            apps_match && (!few || inventory.objects > SMALL)
        })
    };
    let namespaces = |site: &SiteFacts| site.namespaces.iter().map(ResourceExt::name_any).collect();
    let missing = sites
        .iter()
        .filter(|(_, site)| !is_counted(site) && known.get(&site.uid(), max_age).is_none());
    let missing: BTreeMap<String, Vec<String>> =
        missing.map(|(name, site)| (name.clone(), namespaces(site))).collect();
    let counting = async {
        if missing.is_empty() {
            return Ok(BTreeMap::new());
        }
        let kinds = ctx.available_kinds(KINDS_MAX_AGE).await?;
        let counts = site_objects::count(
            &ctx.client,
            &kinds,
            &missing,
            Freshness::Cached,
            &mut Default::default(),
        )
        .await;
        counts.map_err(|error| Error::other("count the objects of the Sites", error))
    };
    let counts = counting.await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot count the objects of the planned Sites");
        BTreeMap::new()
    });
    let counted_time = ctx.now();
    for (name, site) in sites {
        if let Some(Count { objects, bytes, .. }) = counts.get(name).copied() {
            let apps = apps(site);
            let new = Inventory { apps, apps_ready: 0, objects, bytes, counted_time };
            known.put(&site.uid(), new);
        }
        let Some(known) = known.get(&site.uid(), Duration::MAX) else { continue };
        let inventory = &mut site.site.status.get_or_insert_default().inventory;
        if inventory.as_ref().is_none_or(|own| own.counted_time <= known.counted_time) {
            *inventory = Some(known);
        }
    }
}
