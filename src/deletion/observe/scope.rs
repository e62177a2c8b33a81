//! Reads the entities of a request: by ID during planning, and from the plan afterwards.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};

use super::apps::observe_apps;
use super::memory::Memory;
use super::{api_backends, finalizers, pods, referrers, sites, workloads};
use crate::cluster::objects::disks::users::ClaimUsers;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::{
    Context, During, EntityRef, EntityRow, FEW_IDS, Result, by_id, by_name, list_entities, lookup,
};
use crate::deletion::facts::final_snapshot;
use crate::deletion::facts::{AppFacts, OpenRequest, SiteFacts, app_key};
use crate::deletion::plan::are_too_many;
use crate::hold::workload::HeldObject;
use crate::kinds::{DeletionRequest, PlanEntity, RequestState, Site, Target, TargetKind};

/// The maximum number of IDs for which a plan lists individual workloads.
const MAX_DETAILED_IDS: usize = 100;
/// How long slow reads are cached while a request awaits approval. A first plan uses fresh reads.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The maximum number of unknown IDs that are checked for being Site names.
const MAX_NAME_LOOKUPS: usize = 5;

#[derive(Default)]
pub(super) struct ScopeFacts {
    pub holders: HashMap<String, Vec<EntityRef>>,
    pub names_for_ids: BTreeMap<String, String>,
    pub sites: BTreeMap<String, SiteFacts>,
    pub apps: BTreeMap<(String, String), AppFacts>,
    pub others: Vec<OpenRequest>,
    pub left_behind: BTreeMap<String, Vec<HeldObject>>,
}

/// Reads the planned entities and everything that a hold changes.
pub(super) async fn observe_planned(
    ctx: &Context,
    memory: &Memory,
    request: &DeletionRequest,
    planned: &[PlanEntity],
) -> Result<ScopeFacts> {
    let of_apps = planned.iter().filter(|e| e.kind == TargetKind::App).filter_map(app_key);
    let apps = observe_apps(ctx, of_apps.collect(), request).await?;
    let of_sites = planned.iter().filter(|e| e.kind == TargetKind::Site).map(|e| e.name.clone());
    // Include the Site of a deleted App, because the App's stopped workloads are still there.
    let of_apps = planned.iter().filter_map(|e| Some(e.site.as_ref()?.name.clone()));
    let names = of_sites.chain(of_apps).chain(sites_of(&apps)).collect();
    let mut sites = sites::sites(ctx, &names, request).await?;
    sites::read_apps(&ctx.client, &mut sites).await?;
    sites::read_claims(ctx, &mut sites).await?;
    sites::read_backups(ctx, &mut sites, request).await?;
    workloads::read(ctx, &mut sites).await?;
    if request.status.as_ref().is_some_and(|status| status.state == Some(RequestState::Held)) {
        pods::read(ctx, &memory.controllers, &mut sites, request.spec.r#move).await;
    }
    read_shutdowns(ctx, &mut sites).await?;
    finalizers::read_where_stuck(ctx, &memory.finalizers, &mut sites).await;
    let left_behind = workloads::left_behind(ctx, planned, &sites).await?;
    Ok(ScopeFacts { sites, apps, left_behind, ..Default::default() })
}

async fn read_shutdowns(ctx: &Context, sites: &mut BTreeMap<String, SiteFacts>) -> Result<()> {
    let claims = sites.values().flat_map(final_snapshot::claims_in_use);
    let namespaces = claims.map(|claim| split_claim(claim).0.to_owned()).collect();
    let users = ClaimUsers::read(&ctx.client, &namespaces).await?;
    for site in sites.values_mut() {
        site.shutdowns = final_snapshot::shutdowns(site, &users, ctx.now());
    }
    Ok(())
}

fn sites_of(apps: &BTreeMap<(String, String), AppFacts>) -> impl Iterator<Item = String> {
    apps.values().map(|app| app.site.clone()).filter(|site| !site.is_empty())
}

/// Resolves the IDs and reads their entities. For the Apps in a requested Site, the plan needs only
/// the ID, name and UID that a cluster-wide list provides.
pub(super) async fn observe_scope(
    ctx: &Context,
    memory: &Memory,
    request: &DeletionRequest,
) -> Result<ScopeFacts> {
    let planned = request.status.as_ref().is_some_and(|status| status.plan.is_some());
    let max_age = if planned { REFRESH_INTERVAL } else { Duration::ZERO };
    let Target { kind, ids } = &request.spec.target;
    let others = other_requests(&ctx.client, request).await?;
    let few = ids.len() <= FEW_IDS;
    let wanted: HashSet<&str> = ids.iter().map(String::as_str).collect();
    let is_requested = |row: &EntityRow| wanted.contains(row.id.as_str());
    let list = |kind| list_entities(&ctx.client, kind, is_requested);
    let mut holders = match (few, kind) {
        (true, _) => lookup(&ctx.client, ids).await?,
        // Their Apps are listed below, once the Sites are known.
        (false, TargetKind::Site) => by_id(list(TargetKind::Site).await?),
        (false, TargetKind::App) => {
            let (sites, apps) = tokio::try_join!(list(TargetKind::Site), list(TargetKind::App))?;
            by_id(sites.into_iter().chain(apps))
        }
    };
    if are_too_many(&holders, &request.spec.target) {
        return Ok(ScopeFacts { holders, others, ..ScopeFacts::default() });
    }
    let mut apps = BTreeMap::new();
    if *kind == TargetKind::App {
        // Skip IDs of the other kind, because they refuse the request anyway.
        let all = holders.values().flatten().filter(|h| h.kind == TargetKind::App);
        let keys = all.filter_map(|h| Some((h.namespace.clone()?, h.name.clone()))).collect();
        apps = observe_apps(ctx, keys, request).await?;
    }
    let of_sites = holders.values().flatten();
    let of_sites = of_sites.filter(|h| h.kind == *kind && h.kind == TargetKind::Site);
    let names = of_sites.map(|h| h.name.clone()).chain(sites_of(&apps)).collect();
    let mut sites = sites::sites(ctx, &names, request).await?;
    // Planning an App requires the objects that the other Apps have applied.
    if few || *kind == TargetKind::App {
        sites::read_apps(&ctx.client, &mut sites).await?;
    }
    let namespaces = sites::namespaces_of(&sites);
    let inside = |row: &EntityRow| {
        row.holder.namespace.as_ref().is_some_and(|namespace| namespaces.contains(namespace))
    };
    let all_apps = async {
        match (few, kind) {
            (false, TargetKind::Site) => {
                list_entities(&ctx.client, TargetKind::App, |row| is_requested(row) || inside(row))
                    .await
            }
            _ => Ok(vec![]),
        }
    };
    let read_contents = async {
        if !planned {
            // The first plan must see a CRD that was just installed. Each read below handles a failed discovery itself.
            let _ = ctx.available_kinds(Duration::ZERO).await;
        }
        sites::read_claims(ctx, &mut sites).await?;
        api_backends::read(ctx, &memory.api_backends, max_age, &mut sites).await?;
        if ids.len() > MAX_DETAILED_IDS {
            return Ok(());
        }
        referrers::read(ctx, &memory.references, max_age, &mut sites).await?;
        workloads::read(ctx, &mut sites).await?;
        pods::read(ctx, &memory.controllers, &mut sites, false).await;
        finalizers::read(ctx, &memory.finalizers, max_age, &mut sites).await;
        if *kind == TargetKind::Site {
            sites::count(ctx, &memory.counted, max_age, &mut sites).await;
        }
        Ok(())
    };
    // Run both concurrently, because listing all Apps is the slowest read.
    let (listed, ()) = tokio::try_join!(all_apps, read_contents)?;
    sites::set_apps(&mut sites, listed.iter().filter(|row| inside(row)));
    add(&mut holders, by_id(listed.into_iter().filter(is_requested)));
    let names_for_ids = names_for_ids(&ctx.client, ids, &holders).await?;
    Ok(ScopeFacts { holders, names_for_ids, sites, apps, others, ..ScopeFacts::default() })
}

/// Maps unknown IDs that are Site names to the IDs of those Sites. Users confuse the two, because
/// lists show the name first.
pub(super) async fn names_for_ids(
    client: &Client,
    ids: &[String],
    holders: &HashMap<String, Vec<EntityRef>>,
) -> Result<BTreeMap<String, String>> {
    let is_name = |id: &&String| {
        let mut bytes = id.bytes();
        bytes.all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
    };
    let unknown = ids.iter().filter(|id| !holders.contains_key(*id)).filter(is_name);
    let unknown = unknown.take(MAX_NAME_LOOKUPS).cloned().collect();
    let api: Api<Site> = Api::all(client.clone());
    let found = by_name(&api, &unknown, "Sites").await?;
    Ok(found.into_iter().map(|site| (site.name_any(), site.spec.id)).collect())
}

fn add(holders: &mut HashMap<String, Vec<EntityRef>>, more: HashMap<String, Vec<EntityRef>>) {
    for (id, mut more) in more {
        holders.entry(id).or_default().append(&mut more);
    }
}

pub(super) async fn other_requests(
    client: &Client,
    own: &DeletionRequest,
) -> Result<Vec<OpenRequest>> {
    let api: Api<DeletionRequest> = Api::all(client.clone());
    let list = api.list(&ListParams::default()).await.during("list DeletionRequests")?;
    Ok(list.iter().filter(|it| it.uid() != own.uid()).filter_map(OpenRequest::of).collect())
}
