//! Computes an App's status and events from the apply results. Pure functions.

use std::time::Duration;

use super::decide::Plan;
use super::drift_backoff;
use super::facts::Facts;
use crate::cluster::EventRecord;
use crate::kinds::{
    AppState, AppStatus, AppliedObject, ConditionStatus, ConditionType, Conditions,
    ManifestFailure, Reason, Time,
};

const MAX_FAILURES: usize = 50;
/// Maximum number of failed or unready objects that a condition names.
const MAX_NAMED: usize = 3;
/// Delay before failed objects are retried, in seconds.
const RETRY_SECONDS: u64 = 15;

#[derive(Clone, Debug, PartialEq)]
pub enum Applied {
    /// The object exists. Its readiness comes from its own status.
    Done {
        object: AppliedObject,
        /// A description of the drift that was reverted.
        reverted: Option<String>,
    },
    Failed(ManifestFailure),
    /// Drift correction is paused, because another client keeps changing the object.
    BackedOff {
        object: AppliedObject,
        until: Time,
        change: String,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    pub status: AppStatus,
    pub events: Vec<EventRecord>,
    pub requeue: Option<Duration>,
}

struct Verdict {
    state: AppState,
    reason: Reason,
    message: String,
    requeue: Option<u64>,
}

pub fn conclude(facts: &Facts, plan: &Plan, applied: &[Applied], now: Time) -> Decision {
    let mut status = facts.app.status.clone().unwrap_or_default();
    let generation = facts.app.metadata.generation;
    status.observed_generation = generation;
    let mut events = vec![];
    let verdict = match plan {
        Plan::Pause { state, reason, message } => {
            Verdict { state: *state, reason: *reason, message: message.clone(), requeue: Some(60) }
        }
        Plan::Refuse { reason, message } => {
            status.failures = vec![];
            Verdict {
                state: AppState::Degraded,
                reason: *reason,
                message: message.clone(),
                requeue: Some(60),
            }
        }
        Plan::Apply(steps) => {
            let mut failures = steps.failures.clone();
            failures.extend(applied.iter().filter_map(|a| match a {
                Applied::Failed(failure) => Some(failure.clone()),
                Applied::Done { .. } | Applied::BackedOff { .. } => None,
            }));
            failures.sort_by_key(|f| f.index);
            events.extend(drift_events(applied));
            events.extend(orphaned(&status.objects, &steps.orphans));
            status.objects = record(&status.objects, applied, &steps.failures, &steps.orphans);
            let verdict = evaluate(applied, &failures, &steps.orphans, now);
            failures.truncate(MAX_FAILURES);
            status.failures = failures;
            verdict
        }
    };
    let Verdict { state, reason, message, requeue } = verdict;
    status.state = Some(state);
    let ready = state == AppState::Active && reason == Reason::Ready;
    let ready = if ready { ConditionStatus::True } else { ConditionStatus::False };
    let conditions = &mut status.conditions;
    let old = conditions.get(ConditionType::Ready).map(|c| (c.reason.clone(), c.message.clone()));
    conditions.set(ConditionType::Ready, ready, reason, message.clone(), generation, now);
    let why = |present: bool| present.then_some((reason, message.as_str()));
    let waiting = matches!(reason, Reason::ObjectsNotReady | Reason::Progressing);
    let is_paused = matches!(plan, Plan::Pause { .. });
    let stalled = !(waiting || is_paused || reason == Reason::Ready);
    conditions.set_abnormal(ConditionType::Stalled, why(stalled), generation, now);
    conditions.set_abnormal(ConditionType::Reconciling, why(waiting), generation, now);
    let changed = old.as_ref().is_none_or(|(r, _)| r != reason.as_str());
    // `recreate` emits the event for a delete that bypassed the guard, in a way that survives a
    // crash.
    if changed && stalled {
        events.push(EventRecord::warning(reason, message));
    } else if changed
        && reason == Reason::Ready
        && was_problem(old.as_ref().map(|(r, _)| r.as_str()))
    {
        events.push(EventRecord::normal(reason, message));
    }
    Decision { status, events, requeue: requeue.map(Duration::from_secs) }
}

/// Returns whether recovering from this reason deserves an event. A new App that becomes ready does
/// not, because one event for each App in a fleet is noise.
fn was_problem(reason: Option<&str>) -> bool {
    let ordinary = [Reason::ObjectsNotReady, Reason::Progressing, Reason::NoSite];
    reason.is_some_and(|reason| !ordinary.iter().any(|r| r.as_str() == reason))
}

fn drift_events(applied: &[Applied]) -> Vec<EventRecord> {
    applied
        .iter()
        .filter_map(|a| match a {
            Applied::Done { object, reverted: Some(change) } => {
                let message =
                    format!("corrected drift in {} {}: {change}", object.kind, object.name);
                Some(EventRecord::warning(Reason::DriftCorrected, message))
            }
            _ => None,
        })
        .collect()
}

fn orphaned(before: &[AppliedObject], orphans: &[AppliedObject]) -> Option<EventRecord> {
    let known = |o: &&AppliedObject| before.iter().any(|b| b.orphaned && b.uid == o.uid);
    let new: Vec<&AppliedObject> = orphans.iter().filter(|o| !known(o)).collect();
    (!new.is_empty()).then(|| {
        let message = format!(
            "{} removed from spec.manifests but not deleted: {}; delete any that you do not need",
            count(new.len(), "object"),
            names(new.iter().copied())
        );
        EventRecord::normal(Reason::Orphaned, message)
    })
}

fn count(n: usize, noun: &str) -> String {
    if n == 1 { format!("1 {noun}") } else { format!("{n} {noun}s") }
}

fn names<'a>(objects: impl Iterator<Item = &'a AppliedObject>) -> String {
    let all: Vec<String> = objects.map(|o| format!("{} {}", o.kind, o.name)).collect();
    join_first(&all, ", ")
}

fn join_first(all: &[String], separator: &str) -> String {
    let first = all.iter().take(MAX_NAMED).cloned().collect::<Vec<_>>().join(separator);
    match all.len().saturating_sub(MAX_NAMED) {
        0 => first,
        more => format!("{first}{separator}and {more} more"),
    }
}

/// Returns the objects that the App owns. This includes objects that it applied earlier and failed
/// to apply this time.
fn record(
    before: &[AppliedObject],
    applied: &[Applied],
    invalid: &[ManifestFailure],
    orphans: &[AppliedObject],
) -> Vec<AppliedObject> {
    let previous = |failure: &ManifestFailure| {
        let same = |o: &&AppliedObject| o.kind == failure.kind && o.name == failure.name;
        // Drop an object that a foreign object has replaced.
        let own = failure.reason != Reason::NotOwned.as_str();
        before.iter().filter(|_| own).find(same).cloned()
    };
    let mut all: Vec<AppliedObject> = applied
        .iter()
        .filter_map(|a| match a {
            Applied::Done { object, .. } | Applied::BackedOff { object, .. } => {
                Some(object.clone())
            }
            Applied::Failed(failure) => previous(failure),
        })
        .collect();
    for object in invalid.iter().filter_map(previous).chain(orphans.iter().cloned()) {
        if !all.iter().any(|known| known.uid == object.uid) {
            all.push(object);
        }
    }
    all
}

fn evaluate(
    applied: &[Applied],
    failures: &[ManifestFailure],
    orphans: &[AppliedObject],
    now: Time,
) -> Verdict {
    let degraded =
        |reason, message, requeue| Verdict { state: AppState::Degraded, reason, message, requeue };
    let invalid = |f: &ManifestFailure| f.reason == Reason::InvalidManifest.as_str();
    let total = applied.len() + failures.iter().filter(|f| invalid(f)).count();
    if let Some(first) = failures.first() {
        let all: Vec<String> =
            failures.iter().map(|f| format!("manifests[{}]: {}", f.index, f.message)).collect();
        let message =
            format!("{} of {total} objects not applied; {}", all.len(), join_first(&all, "; "));
        let reason = Reason::ALL.iter().find(|r| r.as_str() == first.reason);
        return degraded(
            reason.copied().unwrap_or(Reason::ApplyFailed),
            message,
            Some(RETRY_SECONDS),
        );
    }
    let contested = applied.iter().filter_map(|a| match a {
        Applied::BackedOff { object, until, change } => Some((object, *until, change)),
        _ => None,
    });
    if let Some((object, until, change)) = contested.min_by_key(|(_, until, _)| *until) {
        let message = format!(
            "{} {}: {change}, {} times in {} minutes; corrections are paused until {until}. If \
             another controller manages this, remove it from spec.manifests",
            object.kind,
            object.name,
            drift_backoff::LIMIT,
            drift_backoff::WINDOW / 60
        );
        let seconds = until.seconds_since(now).max(1).unsigned_abs();
        return degraded(Reason::FieldContested, message, Some(seconds));
    }
    let waiting: Vec<String> = applied
        .iter()
        .filter_map(|a| match a {
            Applied::Done { object, .. } => object
                .waiting_for
                .as_ref()
                .map(|why| format!("{} {}: {why}", object.kind, object.name)),
            _ => None,
        })
        .collect();
    if !waiting.is_empty() {
        let message = format!(
            "{} of {total} objects not ready; {}",
            waiting.len(),
            join_first(&waiting, "; ")
        );
        return degraded(Reason::ObjectsNotReady, message, None);
    }
    let orphan_suffix = if orphans.is_empty() {
        String::new()
    } else {
        format!("; removed from spec.manifests but not deleted: {}", names(orphans.iter()))
    };
    Verdict {
        state: AppState::Active,
        reason: Reason::Ready,
        message: format!("{} applied and ready{orphan_suffix}", count(total, "object")),
        requeue: None,
    }
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;
