//! Reads for many Sites at once whether a request would reach a ready Pod.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::{StreamExt, stream};
use kube::ResourceExt;
use serde_json::Value;

use super::facts::{Expected, Facts, Survey};
use super::links::{PodNeed, Route};
use super::memory::recall;
use super::observe::observe;
use super::summary::survey_of;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::request_path::ROUTES;
use crate::cluster::{Context, Error, Result};
use crate::kinds::{HealthState, Reach, Site, Time};

/// What has not served for longer counts as switched off.
const OUTAGE_SECONDS: i64 = 7 * 86_400;
const MAX_IN_FLIGHT: usize = 16;

/// Lists each kind once, and returns the result by the name of the Site.
pub async fn survey(ctx: &Context, sites: &[&Site]) -> Result<BTreeMap<String, Survey>> {
    let mut owners = HashMap::new();
    for site in sites.iter().filter(|site| site.status.iter().all(|it| it.deletion.is_none())) {
        let namespaces = site.status.iter().flat_map(|it| &it.namespaces);
        owners.extend(namespaces.map(|it| (it.name.clone(), site.name_any())));
    }

    let now = ctx.now();
    let expected = scope(owners.keys().cloned().collect(), now.plus_seconds(-OUTAGE_SECONDS), now);
    let mut facts = Box::pin(observe(ctx, &expected)).await?;
    let mut has_all_routes = true;
    for (group, kind) in ROUTES {
        let listed =
            routes(ctx, &ObjectKey::new(group, kind, None, ""), &expected.namespaces).await;
        // The broken webhook of one kind must not stop every verdict.
        match listed {
            Ok(all) => facts.routes.extend(all),
            Err(error) => {
                tracing::warn!(kind, %error, "cannot read the routes of some Sites");
                has_all_routes = false;
            }
        }
    }
    facts.unmet = unmet(ctx, &facts).await;

    let mut by_site = facts.split(|key| owners.get(key.namespace.as_ref()?).cloned());
    let alerts = ctx.tenants.alerts.lock().clone();
    let of_site = |site: &&Site| {
        let name = site.name_any();
        // An outage does not end by growing old.
        let trouble = site.serving().and_then(|it| match it.open_outage() {
            Some(outage) => Some(outage.start_time),
            None => (it.state == HealthState::AtRisk).then_some(it.since),
        });
        let since = trouble.unwrap_or(now).plus_seconds(-OUTAGE_SECONDS);
        let mut facts = by_site.remove(&name).unwrap_or_default();
        mark_served(ctx, &mut facts, since);

        let seen = survey_of(&scope(BTreeSet::new(), since, now), &facts);
        let alert = match &alerts {
            Some(all) => all.get(&name),
            None => site.serving().and_then(|it| it.alert.as_ref()),
        };
        let had = site.known_reach();
        let had = if has_all_routes { had } else { had.min(Some(Reach::Service)) };
        (name, recall(site, seen, had, alert, now))
    };
    Ok(sites.iter().map(of_site).collect())
}

fn scope(namespaces: BTreeSet<String>, since: Time, now: Time) -> Expected {
    Expected {
        namespaces,
        disturbed_since: Some(since),
        served_since: Some(since),
        surveyed: Some(now),
        covers_everything: true,
        ..Expected::default()
    }
}

fn mark_served(ctx: &Context, facts: &mut Facts, since: Time) {
    let history = ctx.endpoints.lock();
    for service in facts.services.iter_mut().filter(|it| !it.is_alias) {
        service.has_served = history.was_ready_since(&service.key, since);
    }
    for backend in facts.routes.iter_mut().flat_map(|it| &mut it.backends) {
        backend.has_served = history.was_ready_since(&backend.service, since);
    }
}

async fn routes(
    ctx: &Context,
    sample: &ObjectKey,
    namespaces: &BTreeSet<String>,
) -> Result<Vec<Route>> {
    let Some(kind) = ctx.kind_of(sample).await? else { return Ok(vec![]) };
    let listed = in_namespaces(&ctx.client, &kind, namespaces, |it| Route::of(&it)).await;
    Ok(listed
        .map_err(|error| Error::other("list the routes", error))?
        .into_iter()
        .flatten()
        .collect())
}

/// Reads each needed object by its name, because a list would also have the large records of Helm. One that
/// cannot be read counts as present.
async fn unmet(ctx: &Context, facts: &Facts) -> Vec<PodNeed> {
    let mut by_object: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for need in facts.workloads.iter().filter(|it| !it.is_scaled_down).flat_map(|it| &it.needs) {
        by_object.entry(need.object.clone()).or_default().insert(need.clone());
    }

    let check = |(object, needs): (ObjectKey, BTreeSet<PodNeed>)| async move {
        ctx.tenants.watch_need(&object);
        let Ok(live) = ctx.read_object(&object).await else { return vec![] };
        let live = live.map(|it| it.1);
        let has = |live: &Value, key: &String| {
            ["data", "binaryData"].iter().any(|field| live[field].get(key).is_some())
        };
        let is_met = |need: &PodNeed| {
            live.as_ref().is_some_and(|live| need.key.iter().all(|key| has(live, key)))
        };
        Vec::from_iter(needs.into_iter().filter(|it| !is_met(it)))
    };
    stream::iter(by_object).map(check).buffered(MAX_IN_FLIGHT).concat().await
}
