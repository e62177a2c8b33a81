//! Decides on a request from its quorum to the end of its retention window. Pure.

use std::time::Duration;

use super::decision::{
    Decision, Effect, REQUEUE_BUSY, REQUEUE_IDLE, first_closed, hold_mark, set_progress_conditions,
    target, without_command,
};
use super::protection::{backups, retain_and_quarantine};
use super::quarantine::report_running;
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
    let mut requeue = REQUEUE_IDLE;
    // Start the window only after every entity is backed up and observed as held.
    let starts = backed_up && all_held && status.retention.is_none();
    if let Some(window) = new_window(input).filter(|_| starts) {
        let text = format!("backed up and held until {}", window.end_time);
        events.push(EventRecord::normal(Reason::Held, text));
        status.retention = Some(window);
        requeue = Duration::ZERO;
    }
    let missing = first_closed(&status);
    match &missing {
        None => {
            status.state = Some(RequestState::Purging);
            requeue = Duration::ZERO;
        }
        Some(_) if !effects.is_empty() || !backed_up => requeue = REQUEUE_BUSY,
        Some(_) => {
            if let Some(window) = &status.retention {
                let left = window_end(input, window).seconds_since(input.now).max(1);
                requeue = requeue.min(Duration::from_secs(left.unsigned_abs()));
            }
        }
    }
    let message = match missing {
        Some((_, message)) => without_command(&message),
        None => "all gates are open; starting the purge".to_owned(),
    };
    let names = summary::names(&input.plan.entities);
    status.message = Some(match message.starts_with(&names) {
        true => message,
        false => format!("{names}: {message}"),
    });
    // While edits are pending, their workloads have had no time to stop.
    if status.retention.is_some()
        && !effects.iter().any(|effect| matches!(effect, Effect::Edit(_) | Effect::Fence(_)))
    {
        report_running(input, &mut status);
    }
    set_progress_conditions(input, &mut status, !effects.is_empty() || !backed_up, None);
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
