//! Reads the custom resources that own data outside the cluster or can be paused, and tests with a dry
//! run whether the hold can mark them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use serde_json::Value;

use super::memory::Memory;
use super::workloads::{CONCURRENCY, owners};
use crate::cluster::client::request;
use crate::cluster::objects::discovery::{Kind, Kinds, object_path};
use crate::cluster::objects::external::{Mechanism, mechanisms};
use crate::cluster::objects::pages::{CollectError, in_namespaces};
use crate::cluster::objects::third_party::rules_for;
use crate::cluster::{Context, During, Error, Result, chain, is_not_found};
use crate::deletion::facts::Facts;
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::external::object::ExternalObject;
use crate::hold::workload::Edit;
use crate::kinds::{ExternalKind, RequestState, names};

/// How old the list of kinds may be when no DELETE depends on it.
const KINDS_MAX_AGE: Duration = Duration::from_secs(30);
/// How long a plan reuses the result of a dry run.
const DRY_RUN_MAX_AGE: Duration = Duration::from_secs(300);

/// Adds its external resources to each Site. A failed read closes a gate instead of failing the
/// reconcile, so that a cancel is still processed.
pub(super) async fn read(ctx: &Context, memory: &Memory, facts: &mut Facts) {
    let owners = owners(&facts.sites);
    if owners.is_empty() {
        return;
    }
    let namespaces: BTreeSet<String> = owners.keys().cloned().collect();
    let status = facts.request.status.as_ref();
    let state = status.and_then(|status| status.state).unwrap_or(RequestState::Planning);
    let has_data = facts.sites.values().any(|site| LiveEntity::Site(site).has_data());
    // For a first plan, `observe_scope` has just repeated discovery.
    let fresh = state == RequestState::Purging && has_data;
    let max_age = if fresh { Duration::ZERO } else { KINDS_MAX_AGE };
    let entries = policy_entries(facts);
    let lists = list_all(ctx, max_age, &entries, &namespaces).await;
    let mut objects: Vec<ExternalObject> = vec![];
    let mut unread = None;
    for list in lists.unwrap_or_else(|error| vec![Err(error)]) {
        match list {
            Ok(found) => objects.extend(found),
            Err(error) => unread = Some(chain(&error)),
        }
    }
    let uid = facts.request_uid();
    count_lost_records(memory, &uid, &mut objects);
    let tests: Vec<_> = objects
        .iter()
        .map(|object| refusals(ctx, memory, object, &uid, state.is_dry_run()))
        .collect();
    let refusals: Vec<_> = stream::iter(tests).buffered(CONCURRENCY).collect().await;
    for (mut object, (keep, pause)) in objects.into_iter().zip(refusals) {
        (object.refused, object.pause_refused) = (keep, pause.is_some());
        for owner in object.key.namespace.iter().filter_map(|name| owners.get(name)).flatten() {
            facts.sites.entry(owner.clone()).and_modify(|site| site.external.push(object.clone()));
        }
    }
    for site in facts.sites.values_mut() {
        site.external_read_error.clone_from(&unread);
    }
}

/// The entries of the policy as it was planned and of the policies as they are now.
fn policy_entries(facts: &Facts) -> Vec<ExternalKind> {
    let status = facts.request.status.as_ref();
    let head = status.and_then(|status| status.plan.as_ref()?.head.as_ref());
    let current = facts.policies.values().map(|policy| &policy.spec);
    let all = current.chain(head.map(|head| &head.policy));
    all.flat_map(|policy| policy.external_kinds.iter().cloned()).collect()
}

/// One result for each external kind that the cluster serves.
async fn list_all(
    ctx: &Context,
    max_age: Duration,
    entries: &[ExternalKind],
    namespaces: &BTreeSet<String>,
) -> Result<Vec<Result<Vec<ExternalObject>>>> {
    let kinds = ctx.available_kinds(max_age).await?;
    let claims = claim_kinds(ctx, &kinds).await?;
    let mut lists = vec![];
    for kind in kinds.namespaced_data() {
        let (group, name) = (&kind.resource.group, &kind.resource.kind);
        let mut found = mechanisms(group, name, entries);
        // The composition decides what happens to a claim's resources, and no standard field
        // overrides it.
        if found.is_empty() && claims.contains(&(group.clone(), name.clone())) {
            found.push(Mechanism::Unknown);
        }
        if !found.is_empty() || rules_for(group, name).stop.is_some() {
            lists.push(list(ctx, kind, found, namespaces));
        }
    }
    let results: Vec<_> = stream::iter(lists).buffered(CONCURRENCY).collect().await;
    Ok(results)
}

/// The group and kind of every Crossplane claim that the cluster defines.
async fn claim_kinds(ctx: &Context, kinds: &Kinds) -> Result<BTreeSet<(String, String)>> {
    let definitions = kinds.cluster_scoped_data().find(|kind| {
        kind.resource.group == "apiextensions.crossplane.io"
            && kind.resource.kind == "CompositeResourceDefinition"
    });
    let Some(path) = definitions.map(|kind| kind.path(None)) else { return Ok(BTreeSet::new()) };
    let list = request::get::<Value>(&ctx.client, &path).await;
    let list = list.during("list the CompositeResourceDefinitions")?.unwrap_or_default();
    let claim = |definition: &Value| {
        let spec = &definition["spec"];
        Some((spec["group"].as_str()?.to_owned(), spec["claimNames"]["kind"].as_str()?.to_owned()))
    };
    Ok(list["items"].as_array().into_iter().flatten().filter_map(claim).collect())
}

async fn list(
    ctx: &Context,
    kind: &Kind,
    mechanisms: Vec<Mechanism>,
    namespaces: &BTreeSet<String>,
) -> Result<Vec<ExternalObject>> {
    let parse = |live: Value| {
        let collection = kind.path(live["metadata"]["namespace"].as_str());
        ExternalObject::new(live, collection, mechanisms.clone())
    };
    match in_namespaces(&ctx.client, kind, namespaces, parse).await {
        Ok(found) => Ok(found.into_iter().flatten().collect()),
        // The definition was deleted, and its objects with it.
        Err(CollectError::List { source, .. }) if is_not_found(&source) => Ok(vec![]),
        Err(error) => Err(Error::other("list external resources", error)),
    }
}

/// Counts how often each object has lost the record of the hold.
fn count_lost_records(memory: &Memory, request_uid: &str, objects: &mut [ExternalObject]) {
    if objects.is_empty() {
        return;
    }
    let mut all = memory.mark_records.get(request_uid, Duration::MAX).unwrap_or_default();
    for object in objects {
        let (history, present) =
            (all.entry(object.key.to_string()).or_default(), object.has_record());
        history.lost += u32::from(history.present && !present);
        history.present = present;
        object.records_lost = history.lost;
    }
    memory.mark_records.put(request_uid, all);
}

/// Why the API server does not accept the marks that retain this object's data, and the mark that pauses it.
async fn refusals(
    ctx: &Context,
    memory: &Memory,
    object: &ExternalObject,
    request_uid: &str,
    planning: bool,
) -> (Option<String>, Option<String>) {
    // A new request tests again, because the cause may have been fixed.
    let key = |what: &str| format!("{request_uid}/{}/{what}", object.precondition.uid);
    let is_kept = |result: &Value| object.missing_in(result).is_empty();
    let is_paused = |result: &Value| object.missing_pause_in(result).is_none();
    tokio::join!(
        refusal(ctx, memory, key("keep"), object.keep(request_uid), is_kept, planning),
        refusal(ctx, memory, key("pause"), object.pause(request_uid), is_paused, planning),
    )
}

/// Sends an edit as a dry run. A transient error is no refusal, because it must not let a request with an
/// override destroy data.
async fn refusal(
    ctx: &Context,
    memory: &Memory,
    key: String,
    edit: Option<Edit>,
    is_applied: impl Fn(&Value) -> bool,
    planning: bool,
) -> Option<String> {
    let edit = edit?;
    if planning && let Some(known) = memory.mark_refusals.get(&key, DRY_RUN_MAX_AGE) {
        return known;
    }
    let path = object_path(&edit.collection, &edit.precondition.name);
    let to =
        http::Request::patch(format!("{path}?dryRun=All&fieldManager={}", names::HOLD_MANAGER));
    let type_ = "application/merge-patch+json";
    let refused = match request::send::<Value>(&ctx.client, to, type_, edit.patch.to_string()).await
    {
        Ok(result) if is_applied(&result) => None,
        Ok(_) => Some("its schema or a webhook drops the value".to_owned()),
        Err(kube::Error::Api(status)) if matches!(status.code, 400 | 403 | 405 | 415 | 422) => {
            Some(status.message.clone())
        }
        Err(_) => return None,
    };
    if planning {
        memory.mark_refusals.put(&key, refused.clone());
    }
    refused
}
