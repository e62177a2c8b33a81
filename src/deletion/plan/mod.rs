//! The dry run (gate 1): resolves the IDs of a request to entities, or refuses the request. Pure.

pub mod digest;
pub(crate) mod summary;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::json;

use crate::cluster::EntityRef;
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::request::{has_plan, requester, resumes_hold};
use crate::deletion::facts::warn_mode::retires;
use crate::deletion::facts::{Facts, OpenRequest, PolicyFacts, count, erasable};
use crate::kinds::format::{counted, listed};
use crate::kinds::{
    PlanEntity, PlanTotals, Reason, Refusal, RefusalCount, RequestAction, Target, TargetKind, names,
};

/// How far ahead `notBeforeTime` can be. A later date is most likely a typing error.
const MAX_DATE_SECONDS: i64 = 5 * 366 * 86_400;
/// The maximum number of refused IDs that the status lists. The rest are only counted.
const REFUSALS_SHOWN: usize = 20;
const SYNCED_SHOWN: usize = 20;
/// The maximum number of volumes and workloads that a plan lists, to keep the status small.
const MAX_NAMES: usize = 500;
/// The maximum number of names in a message. The rest are only counted.
pub(crate) const NAMES_SHOWN: usize = 5;
/// The maximum size of a plan's entities, in bytes. The status must stay below 256 KiB, including
/// its head, conditions and approvals.
const MAX_PLAN_BYTES: usize = 216 << 10;
/// Bytes reserved per entity for fields that are set after planning: backup, wave and timestamps.
/// No space is reserved for `initialBackup` or for external resources that appear later. Both are
/// bounded, so the status stays well below etcd's limit of 1.5 MiB.
const RESERVED_BYTES: usize = 512;
/// The minimum size of an entity in bytes, including the reserve.
const MIN_ENTITY_BYTES: usize = RESERVED_BYTES + 200;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Scope {
    pub entities: Vec<PlanEntity>,
    pub policy: PolicyFacts,
}

impl Scope {
    /// Names the workloads that the hold stops, and that a sync would start again.
    pub(crate) fn synced_workloads(&self, facts: &Facts) -> Vec<String> {
        let held = self.entities.iter().filter(|_| facts.request.spec.deletes());
        let workloads =
            held.filter_map(|entity| facts.live(entity)).flat_map(|live| live.workloads());
        workloads
            .filter(|it| it.is_running())
            .filter_map(|it| Some(format!("{} ({})", it.path(), it.synced_by.as_ref()?)))
            .take(SYNCED_SHOWN)
            .collect()
    }
}

/// Why a request is refused, or waits if the reason is `Progressing`. One bad ID refuses the whole request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Refused {
    pub reason: Reason,
    pub message: String,
    pub refusals: Vec<Refusal>,
    pub counts: Vec<RefusalCount>,
}

/// Gate 1: each ID must identify exactly one active entity of the declared kind that is in no other
/// open request. All entities must use the same existing policy. The error reports the problem with
/// each bad ID.
pub(crate) fn scope(facts: &Facts) -> Result<Scope, Refused> {
    let mut bad: Vec<(Reason, Refusal)> = vec![];
    let mut entities = vec![];
    let mut policies: BTreeMap<&str, &PolicyFacts> = BTreeMap::new();
    let target = &facts.request.spec.target;
    let ids: BTreeSet<&String> = target.ids.iter().collect();
    if ids.is_empty() {
        // The schema rejects this too. An empty list must never select everything.
        return Err(refuse_request(Reason::UnknownId, "the list of IDs is empty"));
    }
    let erases = facts.request.spec.action() == RequestAction::Erase;
    if are_too_many(&facts.holders, target) || erases && !can_fit(ids.len()) {
        return Err(too_large(ids.len(), ids.len() * MIN_ENTITY_BYTES, None));
    }
    check_date(facts)?;
    for id in ids {
        let found = match facts.request.spec.action() {
            RequestAction::Delete | RequestAction::Release => entity(facts, target.kind, id),
            RequestAction::Erase => purged_entity(facts, id),
        };
        match found {
            Ok((entity, policy)) => {
                policies.insert(&policy.name, policy);
                entities.push(entity);
            }
            Err((reason, message)) => bad.push((
                reason,
                Refusal { id: id.clone(), reason: reason.as_str().to_owned(), message },
            )),
        }
    }
    let (waiting, bad): (Vec<_>, Vec<_>) =
        bad.into_iter().partition(|(reason, _)| *reason == Reason::Progressing);
    if !bad.is_empty() {
        return Err(refused(target.kind, target.ids.len(), bad));
    }
    if let Some((reason, first)) = waiting.first() {
        return Err(refuse_request(*reason, &first.message));
    }
    let mut policies = policies.into_values();
    match (policies.next(), policies.next()) {
        (Some(policy), None) => {
            let namespace = |e: &PlanEntity| match e.kind {
                TargetKind::Site => None,
                TargetKind::App => e.namespaces.first().map(|n| n.name.clone()),
            };
            entities.sort_by_cached_key(|e| (e.kind, namespace(e), e.name.clone()));
            shorten(&mut entities);
            check_size(&entities, policy)?;
            Ok(Scope { entities, policy: policy.clone() })
        }
        (one, other) => {
            let all = one.into_iter().chain(other).chain(policies);
            let names: Vec<String> = all.map(|policy| policy.name.clone()).collect();
            Err(refuse_request(
                Reason::SeveralPolicies,
                &format!(
                    "the entities use different DeletionPolicies ({}); split the request by policy",
                    listed(&names, NAMES_SHOWN)
                ),
            ))
        }
    }
}

/// Compares with the creation time, so that the date of an open request can pass.
fn check_date(facts: &Facts) -> Result<(), Refused> {
    let Some(date) = facts.request.spec.not_before_time else { return Ok(()) };
    let problem = match date.seconds_since(facts.created().unwrap_or(facts.api_time)) {
        ..0 => "in the past",
        0..=MAX_DATE_SECONDS => return Ok(()),
        _ => "more than five years ahead",
    };
    Err(refuse_request(
        Reason::InvalidDate,
        &format!("spec.notBeforeTime (--not-before) {date} is {problem}"),
    ))
}

/// Resolves an ID to exactly one entity of the declared kind.
fn holder<'a>(
    holders: &'a HashMap<String, Vec<EntityRef>>,
    kind: TargetKind,
    id: &str,
) -> Result<&'a EntityRef, (Reason, String)> {
    let holders = holders.get(id).map(Vec::as_slice).unwrap_or_default();
    let holder = match holders {
        [] => {
            let hint = if is_scientific_notation(id) {
                "; a spreadsheet may have converted it to scientific notation, so format the \
                 column as text"
            } else {
                ""
            };
            return Err((Reason::UnknownId, format!("no Site or App has the ID {id:?}{hint}")));
        }
        [one] => one,
        several => {
            let all: Vec<String> = several.iter().map(EntityRef::describe).collect();
            let all = listed(&all, NAMES_SHOWN);
            let message =
                format!("{id:?} is the ID of several entities ({all}); an ID must be unique");
            return Err((Reason::AmbiguousId, message));
        }
    };
    if holder.kind != kind {
        let message =
            format!("{id:?} is the ID of {}, but the request is for {kind}s", holder.describe());
        return Err((Reason::EntityTypeMismatch, message));
    }
    Ok(holder)
}

/// Whether an ID is in the scientific notation that spreadsheets use for long numbers:
/// `9.91214E+15`.
fn is_scientific_notation(id: &str) -> bool {
    id.split_once("E+").is_some_and(|(number, power)| {
        number.replace(',', ".").parse::<f64>().is_ok() && power.parse::<u32>().is_ok()
    })
}

/// Plans the entity with this ID, or returns why it cannot be deleted.
fn entity<'a>(
    facts: &'a Facts,
    kind: TargetKind,
    id: &str,
) -> Result<(PlanEntity, &'a PolicyFacts), (Reason, String)> {
    let holder = holder(&facts.holders, kind, id).map_err(|(reason, why)| {
        let named = facts.names_for_ids.get(id).filter(|_| reason == Reason::UnknownId);
        let named = named.map(|own| format!("; it is the name of the Site with the ID {own:?}"));
        (reason, why + &named.unwrap_or_default())
    })?;
    let gone = || (Reason::UnknownId, format!("{} was deleted during planning", holder.describe()));
    let live = match &holder.namespace {
        None => facts.sites.get(&holder.name).map(LiveEntity::Site),
        Some(namespace) => {
            let live = facts.app(namespace, &holder.name);
            let key = (namespace.clone(), holder.name.clone());
            if live.is_none() && facts.apps.contains_key(&key) {
                let what = holder.describe();
                let message = format!("{what} is in a namespace that does not belong to a Site");
                return Err((Reason::EntityNotActive, message));
            }
            live
        }
    };
    let live = live.filter(|live| live.uid() == holder.uid).ok_or_else(gone)?;
    check_queue(facts, &holder.describe(), |other| contains(other, id, live))?;
    if requester(facts) == Some(names::OPERATOR_USER)
        && !live.bypassed_guard()
        && !retires(facts, live)
        && !resumes_hold(facts)
    {
        let message = format!(
            "{} is not the entity whose deletion bypassed the guard, and does not retire",
            holder.describe()
        );
        return Err((Reason::EntityNotActive, message));
    }
    if let Some((reason, why)) = live.blocker(&facts.request) {
        return Err((reason, format!("{} {why}", holder.describe())));
    }
    let site = &live.site().site;
    let planned = live.planned_for(&facts.request.spec);
    if let Some(named) = &facts.request.spec.namespaces {
        check_namespaces(named, &planned, &site.namespace_names())
            .map_err(|why| (Reason::InvalidNamespace, why))?;
    }
    Ok((planned, policy(facts, &site.spec.policy_ref.name, &holder.describe())?))
}

/// Checks that a release names only namespaces of the Site, and leaves it at least one.
fn check_namespaces(named: &[String], site: &PlanEntity, all: &[String]) -> Result<(), String> {
    let is_known = |name| all.contains(name) || site.namespaces.iter().any(|it| it.name == *name);
    match named.iter().find(|name| !is_known(name)) {
        Some(name) => Err(format!("{site} has no namespace {name:?}; it has {}", all.join(", "))),
        None if all.iter().all(|name| named.contains(name)) => {
            Err(format!("{site} would have no namespace left; release the whole Site instead"))
        }
        None => Ok(()),
    }
}

/// Plans the erasure of the backups of this ID, or returns why they must be kept.
fn purged_entity<'a>(
    facts: &'a Facts,
    id: &str,
) -> Result<(PlanEntity, &'a PolicyFacts), (Reason, String)> {
    let site = facts.erasable(id)?;
    let planned = erasable::planned(site);
    check_queue(facts, &planned.to_string(), |other| other.target.ids.iter().any(|it| it == id))?;
    let policy = policy(facts, erasable::policy_name(site), &planned.to_string())?;
    Ok((planned, policy))
}

fn policy<'a>(facts: &'a Facts, name: &str, of: &str) -> Result<&'a PolicyFacts, (Reason, String)> {
    let message = || format!("{of} refers to DeletionPolicy {name:?}, which does not exist");
    facts.policies.get(name).ok_or_else(|| (Reason::PolicyNotFound, message()))
}

/// Checks that no request ahead of this one covers the entity. If that request may still be refused, or is
/// ending, the reason is `Progressing`.
fn check_queue(
    facts: &Facts,
    entity: &str,
    covers: impl Fn(&OpenRequest) -> bool,
) -> Result<(), (Reason, String)> {
    let ahead = facts.others.iter().filter(|other| is_ahead(other, facts) && covers(other));
    let stays = |other: &OpenRequest| other.has_plan && !other.is_ending;
    let Some(other) = ahead.max_by_key(|other| stays(other)) else { return Ok(()) };

    let name = &other.name;
    Err(match stays(other) {
        true => (
            Reason::InOtherRequest,
            format!("{entity} is already covered by the open DeletionRequest {name}"),
        ),
        false => (
            Reason::Progressing,
            format!("waiting for DeletionRequest {name}, which also covers {entity}"),
        ),
    })
}

/// A planned request goes first, whatever its age. Otherwise, confirming an old draft or correcting an old
/// request would displace one that people are already approving.
fn is_ahead(other: &OpenRequest, facts: &Facts) -> bool {
    let own = &facts.request;
    let queued = (own.spec.draft, !has_plan(own), facts.created(), &facts.request_uid());
    (false, !other.has_plan, other.created, &other.uid) < queued
}

/// Whether a request covers this entity, one of a Site's Apps, or an App's Site.
fn contains(other: &OpenRequest, id: &str, live: LiveEntity<'_>) -> bool {
    let has = |id: &str| other.target.ids.iter().any(|i| i == id);
    let site = live.site();
    match (live, other.target.kind) {
        (LiveEntity::Site(_), TargetKind::Site) | (LiveEntity::App(..), TargetKind::App) => has(id),
        (LiveEntity::Site(_), TargetKind::App) => site.apps.iter().any(|app| has(&app.spec.id)),
        (LiveEntity::App(..), TargetKind::Site) => has(&site.site.spec.id),
    }
}

/// Truncates the lists of volumes, workloads and other names to fit the status.
fn shorten(entities: &mut [PlanEntity]) {
    let mut left = MAX_NAMES;
    // These come first, because the retention window waits for every workload that they omit.
    for entity in &mut *entities {
        entity.runs_on.truncate(left);
        left -= entity.runs_on.len();
    }
    for entity in &mut *entities {
        entity.disks.truncate(left);
        left -= entity.disks.len();
        for names in [&mut entity.scratch, &mut entity.finalizers, &mut entity.remaining_claims] {
            names.truncate(left);
            left -= names.len();
        }
        entity.serves.truncate(left);
        left -= entity.serves.len();
    }
    for entity in &mut *entities {
        entity.referenced_by.truncate(left);
        left -= entity.referenced_by.len();
    }
    limit_external(entities);
    // Drop these informational lists instead of refusing a large plan.
    if bytes_for(entities) > MAX_PLAN_BYTES {
        for entity in &mut *entities {
            entity.finalizers.clear();
            entity.serves.clear();
            entity.referenced_by.clear();
            entity.remaining_claims.clear();
        }
    }
    if bytes_for(entities) > MAX_PLAN_BYTES {
        entities.iter_mut().for_each(|entity| entity.external.clear());
    }
}

/// Shortens the longest lists of external resources, so that every entity keeps some names.
fn limit_external(entities: &mut [PlanEntity]) {
    let total = |limit: usize| entities.iter().map(|e| e.external.len().min(limit)).sum::<usize>();
    let limit = (0..=MAX_NAMES).rev().find(|limit| total(*limit) <= MAX_NAMES).unwrap_or(0);
    entities.iter_mut().for_each(|entity| entity.external.truncate(limit));
}

/// Updates the external resources and the stored data of an approved plan from the live objects.
pub(crate) fn update_external(facts: &Facts, entities: &mut [PlanEntity]) {
    for entity in &mut *entities {
        if let Some(live) = facts.live(entity) {
            live.record_external(entity);
            live.record_stored(entity);
        }
    }
    limit_external(entities);
}

pub(crate) fn totals(entities: &[PlanEntity]) -> PlanTotals {
    PlanTotals {
        entities: count(entities.len()),
        namespaces: count(entities.iter().map(|e| e.namespaces.len()).sum()),
        apps: count(entities.iter().map(|e| e.apps.len()).sum()),
        objects: entities.iter().map(|e| e.objects).sum(),
        bytes: entities.iter().map(|e| e.bytes).sum(),
    }
}

/// Whether all IDs resolve but are too many for one plan. The entities need not be read then.
pub(crate) fn are_too_many(holders: &HashMap<String, Vec<EntityRef>>, target: &Target) -> bool {
    let ids: BTreeSet<&String> = target.ids.iter().collect();
    !can_fit(ids.len()) && ids.iter().all(|id| holder(holders, target.kind, id).is_ok())
}

/// Whether this many entities of the minimum size fit in a status.
pub(crate) fn can_fit(entities: usize) -> bool {
    entities.saturating_mul(MIN_ENTITY_BYTES) <= MAX_PLAN_BYTES
}

/// Returns the bytes that these entities need in the status by the end of the purge.
fn bytes_for(entities: &[PlanEntity]) -> usize {
    entities.iter().map(|entity| json!(entity).to_string().len() + RESERVED_BYTES).sum()
}

/// Checks that the plan fits in the status until the end of the purge.
fn check_size(entities: &[PlanEntity], policy: &PolicyFacts) -> Result<(), Refused> {
    let all = bytes_for(entities);
    match entities {
        _ if all <= MAX_PLAN_BYTES => Ok(()),
        // A single Site cannot be split, but its Apps can be deleted first.
        [one] => Err(refuse_request(
            Reason::PlanTooLarge,
            &format!(
                "the plan for {one} with its {} takes {} KiB, but the limit is {} KiB; delete \
                 some of its Apps first with separate DeletionRequests",
                counted(one.apps.len(), "App"),
                all >> 10,
                MAX_PLAN_BYTES >> 10
            ),
        )),
        several => Err(too_large(several.len(), all, Some(policy))),
    }
}

/// Builds the refusal for an oversized plan. `policy` is `None` if the Sites were not read.
fn too_large(entities: usize, bytes: usize, policy: Option<&PolicyFacts>) -> Refused {
    let capacity = (entities * MAX_PLAN_BYTES / bytes.max(1)).max(1);
    let hard_limit = policy.map(|policy| policy.spec.blast_radius.hard_max_entities);
    let hard_limit = hard_limit.and_then(|hard_limit| usize::try_from(hard_limit).ok());
    let fewer = match hard_limit {
        Some(_) => "",
        None => ", or fewer if the policy's blastRadius requires it (at most 100 in Production)",
    };
    refuse_request(
        Reason::PlanTooLarge,
        &format!(
            "the plan for {} takes at least {} KiB, but the limit is {} KiB; split it into \
             requests of at most {} entities{fewer}",
            counted(entities, "entity"),
            bytes >> 10,
            MAX_PLAN_BYTES >> 10,
            hard_limit.map_or(capacity, |hard_limit| hard_limit.min(capacity)),
        ),
    )
}

fn refuse_request(reason: Reason, message: &str) -> Refused {
    Refused { reason, message: message.to_owned(), refusals: vec![], counts: vec![] }
}

fn refused(kind: TargetKind, requested: usize, mut bad: Vec<(Reason, Refusal)>) -> Refused {
    // Report IDs of the wrong kind first, because Reprieve exists to catch that mistake.
    bad.sort_by_key(|(reason, refusal)| {
        (*reason != Reason::EntityTypeMismatch, *reason, refusal.id.clone())
    });
    let mut counts: BTreeMap<Reason, i64> = BTreeMap::new();
    for (reason, _) in &bad {
        *counts.entry(*reason).or_default() += 1;
    }
    let (reason, first) = &bad[0];
    let message = format!(
        "{} of {} refused, so the whole request is refused (declared kind: {kind}); {}",
        bad.len(),
        counted(requested, "ID"),
        first.message
    );
    Refused {
        reason: *reason,
        message,
        counts: counts
            .into_iter()
            .map(|(reason, count)| RefusalCount { reason: reason.as_str().to_owned(), count })
            .collect(),
        refusals: bad.into_iter().map(|(_, refusal)| refusal).take(REFUSALS_SHOWN).collect(),
    }
}

#[cfg(test)]
mod tests;
