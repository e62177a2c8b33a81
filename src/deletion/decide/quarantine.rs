//! Reports what still runs during a hold, and what a release starts again. Pure.

use crate::cluster::objects::holder::Holder;
use crate::deletion::gates::input::{GateInput, effective_policies, pending_entities};
use crate::deletion::plan::{NAMES_SHOWN, set_running};
use crate::kinds::format::listed;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DeletionRequestStatus, Quarantine, Reason,
};

/// The maximum number of workloads that the condition names.
const MAX_LISTED: usize = 20;

pub(super) fn stops_workloads(input: &GateInput<'_>) -> bool {
    effective_policies(input).iter().any(|policy| policy.quarantine == Quarantine::ScaleDown)
}

/// Records the Pods that still run in the plan, the `Quarantined` condition and the message.
pub(super) fn report_running(input: &GateInput<'_>, status: &mut DeletionRequestStatus) {
    let Some(plan) = status.plan.as_mut().filter(|_| stops_workloads(input)) else { return };
    let observe =
        |entity| input.facts.live(entity).map_or(Some(vec![]), |live| live.observed_to_run());
    let observed: Option<Vec<Vec<String>>> = input.plan.entities.iter().map(observe).collect();
    let Some(observed) = observed else { return };
    let running = observed.concat();
    set_running(&mut plan.entities, observed);
    if running.is_empty() {
        let message = "all workloads are stopped".to_owned();
        return set(input, status, ConditionStatus::True, Reason::WorkloadsStopped, message);
    }
    if let Some(message) = &mut status.message {
        *message += &format!("; still running: {}", listed(&running, NAMES_SHOWN));
    }
    let message = format!("Pods are still running for {}", listed(&running, MAX_LISTED));
    set(input, status, ConditionStatus::False, Reason::PodsRunning, message);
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
    let message = format!("the release starts {}", listed(&started, MAX_LISTED));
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
        input.now,
    );
}
