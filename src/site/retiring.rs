//! Sets the condition `Retiring` of a Site whose namespaces were deleted in the guard's mode `Warn`. Pure.

use std::time::Duration;

use kube::ResourceExt as _;

use super::decision::WAIT_INTERVAL;
use super::facts::{Facts, NamespaceFacts};
use crate::cluster::objects::activity::retiring;
use crate::cluster::objects::legal_holds::shows_hold;
use crate::kinds::{ConditionType, Conditions, Reason, SiteStatus, Time};

/// Returns when to decide again, if the Site is retiring.
pub fn set_condition(facts: &Facts, status: &mut SiteStatus, now: Time) -> Option<Duration> {
    let window = facts.retirement_seconds?;
    // A namespace that has replaced a deleted one is unprotected, and needs a person.
    let is_deleted = |namespace: &NamespaceFacts| {
        status.namespaces.iter().any(|it| it.name == namespace.name)
            && namespace.live.as_ref().is_none_or(|live| live.terminating)
    };
    if !facts.namespaces.iter().all(is_deleted) || shows_hold(&facts.site) {
        return None;
    }

    let message = |since: Time| {
        format!(
            "its namespaces were deleted, so the Site retires at {}; to get them back, find the \
             command with `kubectl reprieve timeline site/{}`",
            since.plus_seconds(window),
            facts.site.name_any(),
        )
    };
    // A changed window starts again, so that no Site retires at once because of a policy's edit.
    let planned = facts.site.status.as_ref().and_then(|it| it.retire_time);
    let is_same = |since: Time| planned.is_none_or(|it| it == since.plus_seconds(window));
    let old = retiring(&facts.site).filter(|it| is_same(it.last_transition_time));
    let since = old.map_or(now, |it| it.last_transition_time);
    status.retire_time = Some(since.plus_seconds(window));

    let left = since.plus_seconds(window).seconds_since(now);
    let reason = if left > 0 { Reason::NamespacesDeleted } else { Reason::RetirementDue };
    let generation = facts.site.metadata.generation;
    if old.is_none() {
        status.conditions.unset(ConditionType::Retiring);
    }
    status.conditions.set_abnormal(
        ConditionType::Retiring,
        Some((reason, &message(since))),
        generation,
        now,
    );
    Some(if left > 0 { Duration::from_secs(left.unsigned_abs()) } else { WAIT_INTERVAL })
}
