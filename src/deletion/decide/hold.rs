//! Decides on a request from its quorum to the end of its retention window. Pure.

use std::time::Duration;

use super::decision::{
    Decision, Effect, REQUEUE_BLOCKED, REQUEUE_BUSY, REQUEUE_IDLE, first_closed, hold_mark,
    set_progress_conditions, target,
};
use super::moving::order_last_backup;
use super::protection::{backups, may_stop, retain_and_quarantine};
use super::quarantine::{is_overdue, report_running};
use crate::cluster::EventRecord;
use crate::deletion::gates::input::{GateInput, clocks_disagree, window_end};
use crate::deletion::plan::summary;
use crate::kinds::{
    ConditionType, Conditions, DeletionRequestStatus, Reason, RequestState, RetentionWindow,
};

/// Marks the entities to pause their controllers, retains the volumes, creates backups, stops the
/// workloads, and then waits for the retention window.
pub(super) fn hold(input: &GateInput<'_>, mut status: DeletionRequestStatus) -> Decision {
    let uid = input.facts.request_uid();
    let (mut effects, mut events) = (vec![], vec![]);
    let mut all_held = true;
    let wanted = hold_mark(input);
    for live in input.plan.entities.iter().filter_map(|e| input.facts.live(e)) {
        let marked = live.deletion_by(&uid);
        all_held &= marked.is_some();
        if marked != Some(&wanted) {
            effects.push(Effect::Hold(target(live), wanted.clone()));
        }
    }
    let backed_up = status.conditions.is_true(ConditionType::BackedUp);
    effects.extend(retain_and_quarantine(input, &status, &mut events));
    effects.extend(backups(input));

    let missing = first_closed(input, &status);
    let names = summary::names(&input.plan.entities);
    status.message = Some(match &missing {
        // This gate names the entities itself.
        Some((Reason::AwaitingApprovals, why)) => why.text.clone(),
        Some((_, why)) => format!("{names}: {}", why.text),
        None => format!("{names}: all gates are open; starting the purge"),
    });

    let mut awaited = None;
    if all_held && may_stop(&status) {
        let is_stopping = effects.iter().any(|it| matches!(it, Effect::Edit(_) | Effect::Fence(_)));
        awaited =
            report_running(input, &mut status, is_stopping).filter(|_| status.retention.is_none());
    }

    let lacks_last_backup = order_last_backup(input, &status, &mut effects) && awaited.is_none();
    let backed_up = backed_up && !lacks_last_backup;
    let is_busy = !effects.is_empty() || !backed_up;
    let starts = backed_up && all_held && awaited.is_none() && status.retention.is_none();
    let mut requeue = REQUEUE_IDLE;
    if starts && let Some(window) = new_window(input) {
        let text = format!("backed up and held until {}", window.end_time);
        events.push(EventRecord::normal(Reason::Held, text));
        status.retention = Some(window);
        requeue = Duration::ZERO;
    } else if missing.is_none() {
        status.state = Some(RequestState::Purging);
        requeue = Duration::ZERO;
    } else if is_busy {
        requeue = REQUEUE_BUSY;
    } else if let Some(window) = &status.retention {
        let left = window_end(input, window).seconds_since(input.now).max(1);
        requeue = requeue.min(Duration::from_secs(left.unsigned_abs()));
    } else if awaited.is_some() && !is_overdue(input) {
        requeue = REQUEUE_BLOCKED;
    }

    let is_busy = is_busy || awaited.is_some();
    if backed_up && let Some(why) = &awaited {
        status.message = Some(format!("{names}: {why}"));
    }
    set_progress_conditions(
        input,
        &mut status,
        is_busy,
        awaited.filter(|_| backed_up && is_overdue(input)),
    );
    Decision { effects, status, events, requeue: Some(requeue) }
}

/// Returns a window that starts now. The clocks must agree, because a slow clock would start it too
/// early.
pub(super) fn new_window(input: &GateInput<'_>) -> Option<RetentionWindow> {
    let start_time = input.now.max(input.facts.api_time);
    let end_time = start_time.plus_seconds(input.head.retention_seconds);
    let end_time = end_time.max(input.head.not_before_time.unwrap_or(end_time));
    clocks_disagree(input).is_none().then_some(RetentionWindow { start_time, end_time })
}
