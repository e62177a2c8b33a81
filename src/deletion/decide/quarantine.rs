//! Reports what still runs during a hold, and what a release starts again. Pure.

use crate::cluster::objects::holder::Holder;
use crate::deletion::facts::running::Running;
use crate::deletion::gates::input::{GateInput, effective_policies, pending_entities};
use crate::deletion::plan::NAMES_SHOWN;
use crate::hold::operated::SHUTDOWN_SECONDS;
use crate::kinds::format::listed;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DeletionRequestStatus, Quarantine, Reason, Time,
};

/// The maximum number of workloads that the condition names.
const MAX_LISTED: usize = 20;

pub(super) fn stops_workloads(input: &GateInput<'_>) -> bool {
    input.facts.request.spec.r#move
        || effective_policies(input).iter().any(|policy| policy.quarantine == Quarantine::ScaleDown)
}

/// Returns since when the hold has been stopping the workloads, or has found them stopped.
pub(super) fn stopping_since(status: &DeletionRequestStatus) -> Option<Time> {
    let reported = status.conditions.get(ConditionType::Quarantined);
    let started = status.retention.as_ref().map(|window| window.start_time);
    reported.map(|it| it.last_transition_time).into_iter().chain(started).min()
}

/// Whether the workloads have had enough time to stop.
pub(super) fn is_overdue(input: &GateInput<'_>) -> bool {
    let since = input.facts.request.status.as_ref().and_then(stopping_since);
    since.is_some_and(|since| input.now.seconds_since(since) >= SHUTDOWN_SECONDS)
}

/// Sets the condition `Quarantined`. Returns why the retention window must not start yet.
///
/// `is_stopping` says that the workloads have had no time to follow this reconcile's writes.
pub(super) fn report_running(
    input: &GateInput<'_>,
    status: &mut DeletionRequestStatus,
    is_stopping: bool,
) -> Option<String> {
    if !stops_workloads(input) {
        return None;
    }

    let (mut running, mut awaited) = (vec![], vec![]);
    let (mut is_known, is_move) = (!is_stopping, input.facts.request.spec.r#move);
    for (entity, live) in pending_entities(input) {
        let observed = live.and_then(|it| it.observed_to_run(is_move));
        is_known &= observed.is_some();
        for Running { owner, is_rolling_out } in observed.unwrap_or_default() {
            // A user can end a rollout, so that is no workload which cannot stop.
            if is_rolling_out || is_move || !entity.runs_on.contains(&owner) {
                awaited.push(owner.clone());
            }
            running.push(owner);
        }
    }

    if !is_known {
        let message = "stopping the workloads".to_owned();
        if status.conditions.get(ConditionType::Quarantined).is_none() {
            set(input, status, ConditionStatus::False, Reason::PodsRunning, message.clone());
        }
        return Some(message);
    }
    if running.is_empty() {
        let message = "all workloads are stopped".to_owned();
        set(input, status, ConditionStatus::True, Reason::WorkloadsStopped, message);
        return None;
    }

    if let Some(message) = &mut status.message {
        *message += &format!("; still running: {}", listed(&running, NAMES_SHOWN));
    }
    let message = format!("Pods are still running for {}", listed(&running, MAX_LISTED));
    set(input, status, ConditionStatus::False, Reason::PodsRunning, message);
    (!awaited.is_empty()).then(|| {
        format!(
            "the retention window starts when the Pods of {} have stopped; finish or undo an unfinished \
             rollout, stop the Pods yourself, or cancel the request",
            listed(&awaited, NAMES_SHOWN)
        )
    })
}

/// Names the workloads that a release starts again. Call it before the first of them is reverted.
pub(super) fn report_release(input: &GateInput<'_>, status: &mut DeletionRequestStatus) {
    let uid = input.facts.request_uid();
    let mut started = vec![];
    for live in pending_entities(input).filter_map(|(_, live)| live) {
        started.extend(
            live.workloads()
                .filter_map(|workload| workload.describe_restart(&Holder::request(&uid))),
        );
        let paused = live.pausable().into_iter().filter(|object| object.is_paused_by(&uid));
        started.extend(paused.map(|object| object.key.to_string()));
    }
    if started.is_empty() {
        return status.conditions.unset(ConditionType::Quarantined);
    }
    let message = format!("the end of the hold starts {}", listed(&started, MAX_LISTED));
    set(input, status, ConditionStatus::False, Reason::WorkloadsStarted, message);
}

fn set(
    input: &GateInput<'_>,
    status: &mut DeletionRequestStatus,
    value: ConditionStatus,
    reason: Reason,
    message: String,
) {
    let generation = input.facts.request.metadata.generation;
    status.conditions.set(
        ConditionType::Quarantined,
        value,
        reason,
        message,
        generation,
        input.now.max(input.facts.api_time),
    );
}
