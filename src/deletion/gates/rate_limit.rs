//! The rolling limit on how many entities all requests together may purge in a time window. Pure.
//!
//! A single ledger has an entry for each entity whose purge may start. The entry is written with
//! compare-and-swap before the first DELETE. Two concurrent requests or operators therefore never
//! take the same slot: one of them gets a conflict and reconciles again.

use std::fmt::Write as _;

use super::input::{GateInput, effective_policies};
use crate::cluster::ObjectVersion;
use crate::deletion::facts::purge_ledger::{Entry, KEPT_SECONDS, Ledger, Trace, write};
use crate::deletion::facts::{Facts, count};
use crate::deletion::plan::NAMES_SHOWN;
use crate::kinds::RequestAction;
use crate::kinds::format::{counted, listed};
use crate::kinds::{PlanEntity, PlanHead, Reason, Rolling, Time};

/// The maximum age of an entry at the first DELETE, chosen to cover one reconcile. An older entry
/// is rewritten. Each entry counts for this much longer than the policy's window, so that the limit
/// applies to the DELETEs and not only to the entries.
const FRESH_SECONDS: i64 = 120;
/// The ledger size above which entries outside the windows of this request's policies are dropped.
const MAX_ENTRIES: usize = 5000;

/// Precedes the UID in the entry of an erasure. Erasures are counted apart from purges.
const ERASURE: &str = "erase:";

fn erases(input: &GateInput<'_>) -> bool {
    input.facts.request.spec.action() == RequestAction::Erase
}

enum Slot {
    Taken,
    Free,
}

pub(super) fn is_reserved(input: &GateInput<'_>, entity: &PlanEntity) -> bool {
    matches!(slot(input, entity), Ok(Slot::Taken))
}

pub(super) fn blocker(input: &GateInput<'_>, entity: &PlanEntity) -> Option<(Reason, String)> {
    slot(input, entity).err()
}

/// Returns the ledger's entries, or why the ledger blocks the purge.
fn entries<'a>(input: &GateInput<'a>) -> Result<&'a [Entry], String> {
    match &input.facts.rolling.ledger {
        Ledger::NotRead => Err("the rolling limit's ledger was not read".to_owned()),
        Ledger::Unreadable(why) => Err(format!(
            "the purge is blocked because the rolling limit's ledger cannot be read: {why}"
        )),
        Ledger::Missing(Some(trace)) => Err(missing_ledger_message(trace)),
        Ledger::Missing(None) => Ok(&[]),
        Ledger::Read(_, entries) => Ok(entries),
    }
}

fn slot(input: &GateInput<'_>, entity: &PlanEntity) -> Result<Slot, (Reason, String)> {
    let entries = entries(input).map_err(|why| (Reason::LedgerUnavailable, why))?;
    let now = input.facts.api_time;
    let own = entries.iter().find(|e| is_for(e, input, entity));
    if own.is_some_and(|e| now.seconds_since(e.time) < FRESH_SECONDS) {
        return Ok(Slot::Taken);
    }
    for policy in effective_policies(input) {
        let used = used(input, &policy.blast_radius.rolling, entries, Some(entity));
        if used.count() >= used.limit {
            return Err((Reason::RollingLimitReached, used.describe(input)));
        }
    }
    Ok(Slot::Free)
}

fn is_for(entry: &Entry, input: &GateInput<'_>, entity: &PlanEntity) -> bool {
    entry.entity_uid.trim_start_matches(ERASURE) == entity.uid
        && entry.request_uid == input.facts.request_uid()
}

fn missing_ledger_message(trace: &Trace) -> String {
    let Trace { request, entity, time } = trace;
    let again = match time {
        Some(time) => format!("at {}", time.plus_seconds(KEPT_SECONDS)),
        None => format!("{KEPT_SECONDS} s after that purge ends"),
    };
    format!(
        "the rolling limit's ledger is missing, although DeletionRequest {request} purged \
         {entity}; purges are blocked until a new ledger is started {again}"
    )
}

struct Used<'a> {
    entries: Vec<&'a Entry>,
    limit: i64,
    rolling: Rolling,
    /// The number of existing entities plus the counted entries.
    fleet: i64,
}

/// Computes the usage under one policy, excluding the entry of `apart`.
fn used<'a>(
    input: &GateInput<'_>,
    rolling: &Rolling,
    entries: &'a [Entry],
    excluded: Option<&PlanEntity>,
) -> Used<'a> {
    let now = input.facts.api_time;
    let kind = input.facts.request.spec.target.kind;
    let entries = entries
        .iter()
        .filter(|e| e.kind == kind && e.entity_uid.starts_with(ERASURE) == erases(input))
        .filter(|e| excluded.is_none_or(|entity| !is_for(e, input, entity)))
        .filter(|e| now < expiry_time(e, rolling))
        .collect::<Vec<_>>();
    // Add the purged entities back. Otherwise the share would shrink with each purge, and 100%
    // would not allow all of them.
    let fleet = input.facts.rolling.fleet.saturating_add(count(entries.len()));
    let limit = limit(rolling, fleet, erases(input));
    Used { entries, limit, rolling: rolling.clone(), fleet }
}

fn limit(rolling: &Rolling, fleet: i64, erases: bool) -> i64 {
    // Round up.
    let share = fleet.saturating_mul(rolling.max_percent).saturating_add(99) / 100;
    // Purged Sites are no part of the fleet.
    if erases { rolling.max_entities } else { rolling.max_entities.min(share) }
}

/// Returns when the last of these entities gets its slot, if the plan is approved at once. Returns `None` if the
/// limit does not delay it.
pub(crate) fn last_slot(
    facts: &Facts,
    head: &PlanHead,
    entities: usize,
    planned: Time,
) -> Option<Time> {
    let spec = &facts.request.spec;
    let (rolling, erases) =
        (&head.policy.blast_radius.rolling, spec.action() == RequestAction::Erase);
    let earlier = match &facts.rolling.ledger {
        _ if spec.action() == RequestAction::Release => return None,
        Ledger::Read(_, entries) => &entries[..],
        Ledger::Missing(_) => &[],
        Ledger::NotRead | Ledger::Unreadable(_) => return None,
    };
    let counts =
        |it: &&Entry| it.kind == spec.target.kind && it.entity_uid.starts_with(ERASURE) == erases;
    let mut ends: Vec<Time> =
        earlier.iter().filter(counts).map(|it| expiry_time(it, rolling)).collect();

    let first = Some(planned.plus_seconds(head.retention_seconds)).max(head.not_before_time)?;
    let mut time = first;
    for purged in 0..count(entities) {
        loop {
            ends.retain(|end| *end > time);
            let used = count(ends.len());
            if used < limit(rolling, facts.rolling.fleet - purged + used, erases) {
                break;
            }
            time = *ends.iter().min()?;
        }
        ends.push(time.plus_seconds(rolling.window_seconds + FRESH_SECONDS));
    }
    (time > first).then_some(time)
}

/// Returns when an entry stops counting.
fn expiry_time(entry: &Entry, rolling: &Rolling) -> Time {
    entry.time.plus_seconds(rolling.window_seconds).plus_seconds(FRESH_SECONDS)
}

impl Used<'_> {
    fn count(&self) -> i64 {
        count(self.entries.len())
    }

    fn describe(&self, input: &GateInput<'_>) -> String {
        let kind = input.facts.request.spec.target.kind;
        let Rolling { window_seconds, max_entities, max_percent } = &self.rolling;
        let (done, action, share) = match erases(input) {
            true => ("erased", "erasure", String::new()),
            false => ("purged", "purge", format!(", and at most {max_percent}% of {}", self.fleet)),
        };
        let mut text = format!(
            "{} of {} {done} in {window_seconds} s across all requests (DeletionPolicy {}: at \
             most {max_entities}{share})",
            self.count(),
            counted(self.limit, kind),
            input.head.policy_name
        );
        let mut requests: Vec<&str> = self.entries.iter().map(|e| e.request.as_str()).collect();
        requests.sort_unstable();
        requests.dedup();
        if !requests.is_empty() {
            let requests: Vec<String> = requests.into_iter().map(str::to_owned).collect();
            let _ = write!(text, ", by {}", listed(&requests, NAMES_SHOWN));
        }
        // A slot opens after all excess entries and one more have expired.
        let mut times: Vec<Time> =
            self.entries.iter().map(|e| expiry_time(e, &self.rolling)).collect();
        times.sort();
        let over = usize::try_from(self.count() - self.limit).unwrap_or(0);
        match times.get(over) {
            Some(time) => {
                let _ = write!(text, "; the next {action} can start at {time}");
            }
            None => {
                text.push_str("; the limit allows no purge at all, so raise blastRadius.rolling")
            }
        }
        text
    }
}

pub(super) fn usage(input: &GateInput<'_>) -> Option<String> {
    let entries = entries(input).ok()?;
    let policies = effective_policies(input);
    let all = policies.iter().map(|p| used(input, &p.blast_radius.rolling, entries, None));
    let tightest = all.min_by_key(|used| used.limit - used.count())?;
    let kind = input.facts.request.spec.target.kind;
    Some(format!(
        "{} of {} in {} s across all requests",
        tightest.count(),
        counted(tightest.limit, kind),
        tightest.rolling.window_seconds
    ))
}

/// The new content of the ledger.
#[derive(Debug)]
pub(crate) struct Reservation {
    /// The version that was read, or `None` if the ledger does not exist yet.
    pub ledger: Option<ObjectVersion>,
    pub text: String,
}

/// Returns the ledger with an entry added, if the entity needs one and a slot is free.
pub(super) fn reserve(input: &GateInput<'_>, entity: &PlanEntity) -> Option<Reservation> {
    let Ok(Slot::Free) = slot(input, entity) else { return None };
    let now = input.facts.api_time;
    let ledger = match &input.facts.rolling.ledger {
        Ledger::Read(precondition, _) => Some(precondition.clone()),
        Ledger::NotRead | Ledger::Missing(_) | Ledger::Unreadable(_) => None,
    };
    let mut kept: Vec<Entry> = entries(input)
        .ok()?
        .iter()
        .filter(|e| !is_for(e, input, entity))
        .filter(|e| now.seconds_since(e.time) < KEPT_SECONDS + FRESH_SECONDS)
        .cloned()
        .collect();
    kept.sort();
    let policies = effective_policies(input);
    let counts = |e: &Entry| policies.iter().any(|p| now < expiry_time(e, &p.blast_radius.rolling));
    while kept.len() >= MAX_ENTRIES && kept.first().is_some_and(|e| !counts(e)) {
        kept.remove(0);
    }
    kept.push(Entry {
        time: now,
        kind: entity.kind,
        entity_uid: format!("{}{}", if erases(input) { ERASURE } else { "" }, entity.uid),
        request_uid: input.facts.request_uid(),
        request: input.facts.request.metadata.name.clone().unwrap_or_default(),
    });
    Some(Reservation { ledger, text: write(&kept) })
}

#[cfg(test)]
#[path = "rate_limit_tests.rs"]
mod tests;
