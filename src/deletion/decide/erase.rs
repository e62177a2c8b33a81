//! Decides on an approved request with the action `Erase`. After the retention window, it stores an
//! order for each purged Site and waits until the housekeeping has deleted the backups. Pure.

use std::time::Duration;

use kube::ResourceExt;

use super::decision::{
    Decision, Effect, REQUEUE_BLOCKED, REQUEUE_IDLE, end, first_closed, progress,
    set_progress_conditions,
};
use super::hold::new_window;
use crate::cluster::EventRecord;
use crate::deletion::facts::Facts;
use crate::deletion::facts::request::Ending;
use crate::deletion::gates::input::{GateInput, window_end};
use crate::deletion::gates::rate_limit::Reservation;
use crate::deletion::gates::scope::check_erasable;
use crate::deletion::gates::token::permit_erasure;
use crate::deletion::gates::token::reserve;
use crate::deletion::plan::summary;
use crate::kinds::format::counted;
use crate::kinds::{
    DeletionRequestStatus, EntityPhase, Plan, PlanEntity, Reason, RequestState, Time,
};
use crate::store::erasure::{EraseOrder, ORDER_FORMAT};

/// The seconds after which files that remain are reported, and left to the periodic housekeeping.
const STALL_SECONDS: i64 = 600;
const REQUEUE_STALLED: Duration = Duration::from_secs(300);

/// Derives the phases from the store, so that an order counts even if its status write was lost.
pub(super) fn update_plan(facts: &Facts, plan: &mut Plan, now: Time) {
    for entity in plan.entities.iter_mut().filter(|entity| entity.phase != EntityPhase::Purged) {
        let site = facts.purged.get(&entity.id).filter(|site| site.purge.uid == entity.uid);
        let is_ours = |order: &EraseOrder| order.request_uid == facts.request_uid();
        // The order of an earlier request applies too, but only this request's gates may adopt it.
        let is_purging =
            facts.request.status.as_ref().and_then(|it| it.state) == Some(RequestState::Purging);
        match site
            .filter(|site| site.order.as_ref().is_some_and(|order| is_ours(order) || is_purging))
        {
            Some(site) if site.files == 0 => {
                (entity.phase, entity.purged_time) = (EntityPhase::Purged, Some(now))
            }
            Some(_) => entity.phase = EntityPhase::Purging,
            None => {}
        }
    }
}

pub(super) fn decide(
    input: &GateInput<'_>,
    mut status: DeletionRequestStatus,
    ending: Option<Ending>,
) -> Decision {
    let (facts, entities) = (input.facts, &input.plan.entities);
    let with = |phase| entities.iter().filter(move |entity| entity.phase == phase);
    let (names, erased) = (summary::names(entities), progress(input.plan).purged);
    let stopped = with(EntityPhase::Purging).find_map(|entity| check_erasable(facts, entity).err());
    let stopped =
        stopped.map(|(reason, message)| Ending { state: RequestState::Cancelled, reason, message });
    let (ordered, planned) =
        (with(EntityPhase::Purging).count(), with(EntityPhase::Planned).count());
    if ordered + planned == 0 {
        let kept = facts.purged.values().find_map(|site| site.earlier.describe());
        let kept = kept.map(|what| format!("; not erased: {what}")).unwrap_or_default();
        let message = format!(
            "the backups of {names} were erased{kept}; to verify: reprieve verify-erasure ID"
        );
        let ending = Ending { state: RequestState::Completed, reason: Reason::Erased, message };
        return end(facts, status, ending, input.now);
    }
    // A stored order cannot be withdrawn, so a cancel waits for it.
    let is_cancelled = ending.is_some();
    if let Some(ending) = stopped.or(ending.filter(|_| ordered == 0)) {
        let (state, tail) = match erased + i64::from(ordered > 0) {
            0 => (ending.state, "nothing was erased"),
            _ => (RequestState::Cancelled, "some backups were erased already; see status.plan"),
        };
        let message = format!("{}; {tail}", ending.message);
        return end(facts, status, Ending { state, message, ..ending }, input.now);
    }
    let (mut effects, mut events, mut stalled) = (vec![], vec![], None);
    let (mut message, mut requeue) = ("erasing the backups".to_owned(), REQUEUE_BLOCKED);
    match first_closed(input, &status) {
        _ if planned == 0 || is_cancelled => {}
        Some((_, why)) => {
            message = why.text;
            let left =
                input.retention.as_ref().map(|it| window_end(input, it).seconds_since(input.now));
            let left = left.and_then(|seconds| u64::try_from(seconds).ok());
            requeue =
                left.map_or(REQUEUE_IDLE, |it| REQUEUE_IDLE.min(Duration::from_secs(it.max(1))));
        }
        None => {
            for entity in with(EntityPhase::Planned) {
                let Some(token) = permit_erasure(input, entity) else {
                    effects.extend(
                        reserve(input, entity)
                            .map(|Reservation { ledger, text }| Effect::Reserve { ledger, text }),
                    );
                    break;
                };
                effects.push(Effect::OrderErasure(token, order(input, entity)));
            }
            if !effects.is_empty() {
                requeue = Duration::ZERO;
            }
            status.state = Some(RequestState::Purging);
        }
    }
    if status.retention.is_none()
        && let Some(window) = new_window(input)
    {
        let text = format!("the backups are erased after {}", window.end_time);
        events.push(EventRecord::normal(Reason::Held, text));
        (status.retention, requeue) = (Some(window), Duration::ZERO);
    }
    let remaining = with(EntityPhase::Purging).filter_map(|entity| facts.purged.get(&entity.id));
    let files: usize = remaining.clone().map(|site| site.files).sum();
    match remaining.filter_map(|site| Some(site.order.as_ref()?.time)).max() {
        Some(since) if input.now.seconds_since(since) > STALL_SECONDS => {
            message = format!(
                "the backup store still has {}; a Restore of the Site, an omitted legal hold, a freeze or a bucket that refuses \
                 deletions delays the erasure, which is retried every six hours",
                counted(files, "file")
            );
            (stalled, requeue) = (Some(message.clone()), REQUEUE_STALLED);
        }
        Some(_) => effects.push(Effect::WakeErasure),
        None => {}
    }
    status.message = Some(format!("{names}: {message}"));
    let is_busy = status.state == Some(RequestState::Purging);
    set_progress_conditions(input, &mut status, is_busy, stalled);
    Decision { effects, status, events, requeue: Some(requeue) }
}

fn order(input: &GateInput<'_>, entity: &PlanEntity) -> EraseOrder {
    EraseOrder {
        format: ORDER_FORMAT.to_owned(),
        id: entity.id.clone(),
        uid: entity.uid.clone(),
        time: input.now,
        request: input.facts.request.name_any(),
        request_uid: input.facts.request_uid(),
    }
}
