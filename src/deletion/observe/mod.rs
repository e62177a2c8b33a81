//! Reads a request, its entities and the inputs of its gates. Every fact that an irreversible step
//! depends on is read live.

mod alerts;
mod api_backends;
mod apps;
mod archive;
mod backup_diff;
mod cache;
mod external;
mod finalizers;
mod memory;
mod pods;
pub(super) mod preview;
mod purging_entity;
mod referrers;
mod scope;
mod sites;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, ListParams};
use kube::core::DeserializeGuard;
use kube::{Client, Resource, ResourceExt};

use self::apps::read_app;
use self::backup_diff::{read_digest, with_cancellation};
pub(crate) use self::memory::Memory;
use self::scope::{ScopeFacts, observe_planned, observe_scope};
use crate::cluster::{
    Context, During, Error, GuardState, ObjectVersion, ProbeTargets, Result, api_server_time,
    chain, lookup, observe_guard,
};
use crate::deletion::facts::request::{
    end_requested, next_entity, purging_entity, recorded_ending,
};
use crate::deletion::facts::{
    AppFacts, Facts, PolicyFacts, PriorPurge, SiteFacts, app_key, erasable, stored_data,
};
use crate::deletion::gates;
use crate::deletion::gates::alerts::observed_cancelling_alert;
use crate::deletion::ledger::{purged, rate_limit};
use crate::deletion::plan::can_fit;
use crate::kinds::{
    DeletionPhase, DeletionPolicy, DeletionPolicySpec, DeletionRequest, EntityPhase, PlanEntity,
    RequestAction, RequestState, RestoreDrill, TargetKind, Time, names,
};
use crate::store::{Store, named_requests};

const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads the facts for a request. Returns `None` if the request does not exist. If this fails, no
/// decision is made.
pub(crate) async fn observe(
    ctx: &Context,
    store: &Store,
    memory: &Memory,
    name: &str,
) -> Result<Option<Facts>> {
    let client = &ctx.client;
    let requests: Api<DeletionRequest> = Api::all(client.clone());
    let operation = format!("read DeletionRequest {name}");
    let Some(request) = requests.get_opt(name).await.during(operation)? else {
        return Ok(None);
    };
    let state_elsewhere = read_state_elsewhere(ctx, store, &request).await?;
    if state_elsewhere.is_some() {
        return Ok(Some(Facts { state_elsewhere, ..Facts::of(request, ctx.now()) }));
    }
    if request.spec.action() == RequestAction::Erase && !request.has_ended() {
        return observe_erasure(ctx, store, memory, request).await.map(Some);
    }
    if let Some(mut facts) = purging_entity::read(ctx, store, memory, &request).await? {
        if let Some(entity) = purging_entity(&request) {
            archive::check(ctx, store, memory, &mut facts, entity).await;
        }
        let policies = read_policies(&ctx.client, facts.sites.values(), None).await?;
        facts.policies = policies;
        external::read(ctx, memory, &mut facts).await;
        return Ok(Some(facts));
    }
    let status = request.status.clone().unwrap_or_default();
    let state = status.state.unwrap_or(RequestState::Planning);
    let planned = status.plan.as_ref().map_or(&[][..], |plan| &plan.entities);
    let mut scope = ScopeFacts::default();
    // Skip all reads, because a cancel must work even if, for example, a CRD was deleted.
    let ends = state.is_dry_run() && end_requested(&request);
    match state {
        _ if ends => {}
        RequestState::Planning | RequestState::AwaitingApproval | RequestState::Approved => {
            scope = observe_scope(ctx, memory, &request).await?;
        }
        // Follow the plan instead of the IDs from here on, because an ID may have moved to another
        // entity.
        RequestState::Held | RequestState::Purging => {
            scope = observe_planned(ctx, memory, &request, planned).await?;
        }
        // A finished request needs no further facts.
        RequestState::Completed
        | RequestState::Refused
        | RequestState::Expired
        | RequestState::Cancelled => {}
    }
    let ScopeFacts { holders, names_for_ids, sites, apps, others, left_behind } = scope;
    let mut policies = BTreeMap::new();
    let mut guard = GuardState::default();
    if !state.is_final() && !ends {
        // Read the plan's policy even if no Site refers to it, because it still applies.
        let head = status.plan.as_ref().and_then(|p| p.head.as_ref());
        policies =
            read_policies(&ctx.client, sites.values(), head.map(|h| h.policy_name.clone())).await?;
        guard = observe_guard(ctx, &probe_targets(&request, &sites, planned)).await?;
    }
    let next = next_entity(planned).filter(|_| state == RequestState::Purging);
    let mut facts = Facts {
        holders,
        names_for_ids,
        sites,
        apps,
        left_behind,
        policies,
        others,
        guard,
        ..Facts::of(request, ctx.now())
    };
    let needs_data =
        gates::stored_data::required_before_purge(&facts.request, facts.all_policies());
    let window_end = status.retention.as_ref().map(|window| window.end_time);
    for site in facts.sites.values_mut() {
        site.data_is_due = stored_data::is_due(site, needs_data, window_end, ctx.now());
    }
    let plan = status.plan.as_ref();
    if !state.is_final() && !ends {
        facts.alerts = alerts::query(&memory.sources, ctx, plan, &facts.policies, false).await;
        compare(ctx, store, memory, &mut facts, next).await;
        // After the slow reads, so that little time passes between the check of a mark and the
        // DELETE.
        external::read(ctx, memory, &mut facts).await;
        let begins = |e| facts.live(e).is_some_and(|live| !live.has_started(e));
        if next.is_some_and(begins) {
            facts.alerts = alerts::query(&memory.sources, ctx, plan, &facts.policies, true).await;
        }
    }
    if facts.policies.values().any(|p| p.spec.backup.drilled_within_seconds.is_some())
        || plan_requires_recent_drill(&facts.request)
    {
        // Treat a failed read as "no drill" instead of failing the reconcile.
        facts.last_drill = read_last_drill(ctx).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the time of the last successful RestoreDrill");
            None
        });
    }
    // Read the time last, so that slow reads of a large Site do not look like clock skew.
    facts.api_time = api_server_time(client).await?;
    if state == RequestState::Purging || state.is_dry_run() && !ends {
        let kind = facts.request.spec.target.kind;
        facts.rolling = rate_limit::observe(client, kind, facts.api_time).await?;
    }
    Ok(Some(facts))
}

/// A store that does not answer has no record, because a plan needs no store, and deletes nothing by itself.
async fn read_state_elsewhere(
    ctx: &Context,
    store: &Store,
    request: &DeletionRequest,
) -> Result<Option<RequestState>> {
    if request.status.is_some() || !named_requests::is_named(request) {
        return Ok(None);
    }
    let cluster = ctx.cluster_id().await?;
    let read = tokio::time::timeout(RECORD_TIMEOUT, store.state_elsewhere(request, &cluster));
    Ok(read.await.ok().and_then(|it| it.ok()).flatten())
}

/// Reads the facts for a request with the action `Erase`, whose targets exist only in the store.
async fn observe_erasure(
    ctx: &Context,
    store: &Store,
    memory: &Memory,
    request: DeletionRequest,
) -> Result<Facts> {
    let status = request.status.clone().unwrap_or_default();
    let mut facts = Facts::of(request, ctx.now());
    // A cancel must work while the store is unavailable, unless an order may have been stored.
    let ends = end_requested(&facts.request) && status.state != Some(RequestState::Purging);
    if !ends {
        let ids = &facts.request.spec.target.ids;
        // A plan with more IDs is refused, so they need not be read.
        for id in ids.iter().take_while(|_| can_fit(ids.len())) {
            let failed = |error| Error::other(format!("read the records of ID {id}"), error);
            facts
                .purged
                .extend(store.purged_site(id).await.map_err(failed)?.map(|it| (id.clone(), it)));
        }
        facts.holders = lookup(&ctx.client, ids).await?;
        facts.others = scope::other_requests(&ctx.client, &facts.request).await?;
        let head = status.plan.as_ref().and_then(|plan| plan.head.as_ref());
        let names = facts.purged.values().map(|site| erasable::policy_name(site).to_owned());
        let names: Vec<String> = names.chain(head.map(|head| head.policy_name.clone())).collect();
        facts.policies = read_policies(&ctx.client, facts.sites.values(), names).await?;
        facts.guard = observe_guard(ctx, &probe_targets(&facts.request, &facts.sites, &[])).await?;
        let (plan, is_due) = (status.plan.as_ref(), status.state == Some(RequestState::Purging));
        facts.alerts = alerts::query(&memory.sources, ctx, plan, &facts.policies, is_due).await;
    }
    facts.api_time = api_server_time(&ctx.client).await?;
    if !ends && status.state != Some(RequestState::Held) {
        facts.rolling =
            rate_limit::observe(&ctx.client, facts.request.spec.target.kind, facts.api_time)
                .await?;
    }
    Ok(facts)
}

/// Performs the slow reads for the next entity: its live objects, its backup and the store's
/// ledger. A failed read closes a gate instead of failing the reconcile, so that cancellations and
/// alerts are still processed.
async fn compare(
    ctx: &Context,
    store: &Store,
    memory: &Memory,
    facts: &mut Facts,
    next: Option<&PlanEntity>,
) {
    let status = facts.request.status.as_ref();
    let holds = matches!(
        status.and_then(|status| status.state),
        Some(RequestState::Held | RequestState::Purging)
    );
    // Skip comparisons for an ending request, because an unavailable store must not block the
    // release.
    let ending = end_requested(&facts.request)
        || status.and_then(recorded_ending).is_some()
        || observed_cancelling_alert(facts, ctx.now()).is_some();
    let next_app = next.filter(|e| e.kind == TargetKind::App).and_then(app_key);
    // For an App whose deletion bypassed the guard, only its objects show whether the purge has
    // started.
    let needs_objects =
        |app: &AppFacts| app.bypassed_guard && holds && !end_requested(&facts.request);
    let wanted =
        facts.apps.iter().filter(|(key, app)| next_app.as_ref() == Some(key) || needs_objects(app));
    let wanted: Vec<_> = wanted.map(|(key, app)| (key.clone(), app.clone())).collect();
    for (key, mut app) in wanted {
        let Some(site) = facts.sites.get(&app.site).cloned() else { continue };
        let reading = read_app(ctx, store, &mut app, &site, !ending);
        if let Err(error) = with_cancellation(ctx, &memory.sources, facts, reading).await {
            app.read_error = Some(chain(&error));
        }
        facts.apps.insert(key, app);
    }
    let Some(next) = next else { return };
    if ending {
        // A request that ends still finishes the entity whose purge has started.
        if facts.live(next).is_some_and(|live| live.has_started(next)) {
            archive::check(ctx, store, memory, facts, next).await;
        }
        return;
    }
    if let Some(live) = facts.live(next).filter(|live| !purged::purge_started(next, *live)) {
        let (uid, site_id) = (facts.request_uid(), live.site().site.spec.id.clone());
        let lookup = async { Ok(purged::find_prior_purge(store, &uid, next, &site_id).await) };
        let result = with_cancellation(ctx, &memory.sources, facts, lookup).await;
        facts.prior_purge = result.unwrap_or_else(|error| PriorPurge::Unknown(chain(&error)));
    }
    if facts.prior_purge == PriorPurge::No {
        archive::check(ctx, store, memory, facts, next).await;
    }
    if next.kind == TargetKind::Site
        && let Some(mut site) = facts.sites.get(&next.name).cloned()
    {
        let reading = read_digest(ctx, store, &memory.changes, &mut site);
        if let Err(error) = with_cancellation(ctx, &memory.sources, facts, reading).await {
            site.read_error = Some(chain(&error));
        }
        facts.sites.insert(next.name.clone(), site);
    }
}

/// Whether the planned policy requires a recent drill.
fn plan_requires_recent_drill(request: &DeletionRequest) -> bool {
    let plan = request.status.as_ref().and_then(|status| status.plan.as_ref());
    let head = plan.and_then(|plan| plan.head.as_ref());
    head.is_some_and(|head| head.policy.backup.drilled_within_seconds.is_some())
}

async fn read_last_drill(ctx: &Context) -> Result<Option<Time>> {
    let api: Api<DeserializeGuard<RestoreDrill>> = Api::all(ctx.client.clone());
    let all = api.list(&ListParams::default()).await.during("list the RestoreDrills")?;
    let readable = all.iter().filter_map(|drill| drill.0.as_ref().ok());
    Ok(readable.filter_map(|drill| drill.status.as_ref()?.last_success_time).max())
}

async fn read_policies<'a>(
    client: &Client,
    sites: impl Iterator<Item = &'a SiteFacts>,
    more: impl IntoIterator<Item = String>,
) -> Result<BTreeMap<String, PolicyFacts>> {
    let api: Api<DeletionPolicy> = Api::all(client.clone());
    let mut all = BTreeMap::new();
    let named = sites.map(|s| s.site.spec.policy_ref.name.clone());
    let names: BTreeSet<String> = named.chain(more).collect();
    for name in names {
        let live = api.get_opt(&name).await.during(format!("read DeletionPolicy {name}"))?;
        let policy = match live {
            Some(policy) => {
                PolicyFacts { name: name.clone(), uid: policy.uid(), spec: policy.spec }
            }
            // Only a missing `default` policy falls back, and it falls back to the strict built-in
            // one.
            None if name == names::DEFAULT_POLICY => {
                PolicyFacts { name: name.clone(), uid: None, spec: DeletionPolicySpec::built_in() }
            }
            None => continue,
        };
        all.insert(name, policy);
    }
    Ok(all)
}

/// Selects the objects to probe the guard with: the request, and a Site that is not being purged.
fn probe_targets(
    request: &DeletionRequest,
    sites: &BTreeMap<String, SiteFacts>,
    planned: &[PlanEntity],
) -> ProbeTargets {
    let not_purged = |site: &SiteFacts| {
        let is = |e: &&PlanEntity| e.kind == TargetKind::Site && e.uid == site.uid();
        planned.iter().find(is).is_none_or(|e| e.phase != EntityPhase::Purged)
    };
    let candidates: Vec<&SiteFacts> = sites.values().filter(|site| not_purged(site)).collect();
    let untouched = |s: &&&SiteFacts| {
        s.deletion().is_none_or(|d| d.phase == DeletionPhase::Held)
            && s.site.meta().deletion_timestamp.is_none()
    };
    let site = candidates.iter().find(untouched);
    let is_ours = |n: &&Namespace| {
        n.labels().contains_key(names::LABEL_SITE)
            && !n.annotations().contains_key(names::ANNOTATION_PURGE)
            && n.meta().deletion_timestamp.is_none()
    };
    ProbeTargets {
        request: Some(ObjectVersion::of(request)),
        site: site.map(|s| ObjectVersion::of(&s.site)),
        namespace: site.and_then(|s| s.namespaces.iter().find(is_ours)).map(ObjectVersion::of),
    }
}
