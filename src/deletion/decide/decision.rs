//! The result of a decision (effects, status and events), and helpers that all states share. Pure.

use std::time::Duration;

use kube::{Resource, ResourceExt};

use super::step::{Step, UnmanageStep, mark};
use crate::cluster::{EventRecord, ObjectVersion};
use crate::deletion::facts::advice::Advice;
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::request::{Ending, cancellation, rejections, unmet_condition};
use crate::deletion::facts::{Facts, count};
use crate::deletion::gates::approvals::record_objections;
use crate::deletion::gates::input::{GateInput, Verdict, window_end};
use crate::deletion::gates::token::{EraseToken, PurgeToken, ReleaseToken};
use crate::deletion::gates::{GATES, gates_of};
use crate::deletion::plan::digest::digest;
use crate::hold::fence::Order;
use crate::hold::workload::Edit;
use crate::kinds::format::quoted;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, Deletion, DeletionPhase, DeletionRequestStatus,
    EntityPhase, Plan, PlanEntity, PlanHead, Progress, Reason, RequestState, Time, names,
};
use crate::store::erasure::EraseOrder;

/// The requeue interval of an open request. The guard and the alerts can change at any time.
pub(super) const REQUEUE_IDLE: Duration = Duration::from_secs(10);
/// The requeue interval while work is in progress.
pub(super) const REQUEUE_BUSY: Duration = Duration::from_millis(500);
/// The requeue interval while a gate blocks a purge.
pub(super) const REQUEUE_BLOCKED: Duration = Duration::from_secs(2);
/// The requeue interval between consecutive steps.
pub(super) const REQUEUE_NEXT_STEP: Duration = Duration::from_millis(20);

#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// The writes to perform, in order, before the status update.
    pub effects: Vec<Effect>,
    pub status: DeletionRequestStatus,
    pub events: Vec<EventRecord>,
    /// When to reconcile again if nothing changes. `None` once the request has ended.
    pub requeue: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Add our finalizer to the request, so that deleting the request cancels it.
    AddFinalizer,
    RemoveFinalizer,
    CreateBackup {
        /// The Backup's name, which is the same after a crash.
        name: String,
        site: String,
        keep_until: Time,
    },
    KeepLonger {
        backup: ObjectVersion,
        until: Time,
    },
    Hold(Entity, Deletion),
    /// Change or revert a held object. A refused edit does not block the others.
    Edit(Edit),
    Fence(Order),
    /// Lift this request's fence in a namespace.
    LiftFence(String),
    /// Remove this request's markers from an entity, including a Site's namespaces and Apps.
    Release(Entity),
    /// Write the rolling limit's ledger with a new entry.
    Reserve {
        /// The version that was read, or `None` if the ledger does not exist yet.
        ledger: Option<ObjectVersion>,
        text: String,
    },
    /// Perform one step of a purge, authorized by the token from the gates.
    Purge(PurgeToken, Step),
    /// Perform one step of the release from Reprieve of the Site with this UID.
    Unmanage(ReleaseToken, String, UnmanageStep),
    /// Store the order on which the housekeeping erases backups.
    OrderErasure(EraseToken, EraseOrder),
    /// Make the housekeeping carry out the stored orders now.
    WakeErasure,
}

impl Effect {
    pub fn deletes(&self) -> bool {
        match self {
            Self::Purge(_, step) => step.is_delete(),
            other => matches!(other, Self::Unmanage(..) | Self::OrderErasure(..)),
        }
    }
}

/// An entity with the precondition for writing its status.
#[derive(Clone, Debug, PartialEq)]
pub struct Entity {
    pub namespace: Option<String>,
    pub precondition: ObjectVersion,
}

pub(super) fn target(live: LiveEntity<'_>) -> Entity {
    Entity { namespace: live.namespace(), precondition: live.precondition() }
}

pub(super) fn hold_mark(input: &GateInput<'_>) -> Deletion {
    let request = &input.facts.request;
    let mut mark = mark(&request.name_any(), &input.facts.request_uid(), DeletionPhase::Held);
    mark.retention_end_time = input.retention.as_ref().map(|window| window_end(input, window));
    mark
}

/// Returns the digest of a new plan, increasing `round` until no existing approval refers to it.
/// All other head fields are predictable, so an attacker who disables the guard could otherwise
/// forge approvals for the digest that applies after the guard is restored.
pub(super) fn seal(facts: &Facts, head: &mut PlanHead, entities: &[PlanEntity]) -> String {
    head.round = None;
    loop {
        let digest = digest(head, entities);
        if !has_approval_for(facts, &digest) {
            return digest;
        }
        head.round = Some(head.round.unwrap_or(0) + 1);
    }
}

/// Whether an approval in an annotation or in the status refers to this digest.
pub(super) fn has_approval_for(facts: &Facts, digest: &str) -> bool {
    let annotations = facts.request.annotations().iter();
    let approvals = annotations.filter(|(k, _)| k.starts_with(names::APPROVAL_PREFIX));
    let written = approvals.filter_map(|(_, value)| value.split(' ').next());
    let recorded = facts.request.status.iter().flat_map(|status| &status.approvals);
    written.chain(recorded.map(|a| a.digest.as_str())).any(|of| of == digest)
}

/// Evaluates every gate, sets the conditions, and returns events for notable changes.
pub(super) fn evaluate_gates(
    input: &GateInput<'_>,
    status: &mut DeletionRequestStatus,
) -> Vec<EventRecord> {
    let generation = input.facts.request.metadata.generation;
    let mut events = vec![];
    for (type_, gate) in gates_of(input.facts.request.spec.action()) {
        let Verdict { status: gate_status, reason, message, .. } = gate(input);
        let before = status.conditions.get(type_).cloned();
        let same_reason = before.as_ref().is_some_and(|it| it.reason == reason.as_str());
        let warns = gate_status == ConditionStatus::False
            && !matches!(
                reason,
                Reason::AwaitingApprovals
                    | Reason::BackingUp
                    | Reason::WaitingForSnapshots
                    | Reason::NotConfirmed
                    | Reason::VolumeNotRetained
                    | Reason::ExternalNotRetained
                    | Reason::WindowNotBegun
                    | Reason::WindowRunning
            );
        let notable = !matches!(
            reason,
            Reason::WaitingForEarlierGate
                | Reason::ScopeValid
                | Reason::WithinLimits
                | Reason::AwaitingApprovals
                | Reason::BackingUp
                | Reason::WaitingForSnapshots
                | Reason::NotConfirmed
                | Reason::VolumeNotRetained
                | Reason::ExternalNotRetained
                | Reason::WindowNotBegun
        ) && (reason != Reason::NotConfigured || warns)
            && (reason != Reason::GuardInPlace || before.is_some());
        if notable && !same_reason {
            let text = message.clone();
            events.push(if warns {
                EventRecord::warning(reason, text)
            } else {
                EventRecord::normal(reason, text)
            });
        }
        status.conditions.set(type_, gate_status, reason, message, generation, input.now);
        let ignored = type_ == ConditionType::Approved && !input.remarks.is_empty();
        if ignored && before.as_ref() != status.conditions.get(type_) {
            events.push(EventRecord::warning(Reason::ApprovalIgnored, input.remarks));
        }
    }
    events
}

/// Returns the reason and the advice of a gate that the status shows as not open.
pub(super) fn closed_gate(
    input: &GateInput<'_>,
    status: &DeletionRequestStatus,
    type_: ConditionType,
) -> Option<(Reason, Advice)> {
    let (reason, _) = unmet_condition(status, type_)?;
    let (_, gate) = GATES.iter().find(|(of, _)| *of == type_)?;
    Some((reason, gate(input).advice))
}

pub(super) fn first_closed(
    input: &GateInput<'_>,
    status: &DeletionRequestStatus,
) -> Option<(Reason, Advice)> {
    GATES.iter().find_map(|(type_, _)| closed_gate(input, status, *type_))
}

pub(super) fn progress(plan: &Plan) -> Progress {
    let all = |phase| count(plan.entities.iter().filter(|e| e.phase == phase).count());
    Progress {
        total: count(plan.entities.len()),
        purged: all(EntityPhase::Purged),
        released: all(EntityPhase::Released),
    }
}

/// Sets `Reconciling` while the operator is working, and `Stalled` if a purge is blocked. Neither
/// is set while the request waits for approvals or for the retention window, because GitOps tools
/// would otherwise wait for days.
pub(super) fn set_progress_conditions(
    input: &GateInput<'_>,
    status: &mut DeletionRequestStatus,
    busy: bool,
    stalled: Option<String>,
) {
    let generation = input.facts.request.metadata.generation;
    let message = status.message.clone().unwrap_or_default();
    let working = (busy && stalled.is_none()).then_some((Reason::Progressing, message.as_str()));
    let stalled = stalled.as_deref().map(|why| (Reason::Stalled, why));
    let conditions = &mut status.conditions;
    conditions.set_abnormal(ConditionType::Reconciling, working, generation, input.now);
    conditions.set_abnormal(ConditionType::Stalled, stalled, generation, input.now);
}

pub(super) fn requested_ending(facts: &Facts, status: &DeletionRequestStatus) -> Option<Ending> {
    if facts.request.spec.cancel {
        let known = status.cancellation.clone().or_else(|| cancellation(facts));
        let (user, why) = known.map(|it| (it.user, it.reason)).unwrap_or_default();
        let why = why.map(|why| format!(": {}", quoted(&why, 200))).unwrap_or_default();
        return Some(Ending {
            state: RequestState::Cancelled,
            reason: Reason::CancelledByUser,
            message: format!("cancelled by {}{why}", user.as_deref().unwrap_or("spec.cancel")),
        });
    }
    if facts.request.meta().deletion_timestamp.is_some() {
        return Some(Ending {
            state: RequestState::Cancelled,
            reason: Reason::RequestDeleted,
            message: "cancelled because the request was deleted".to_owned(),
        });
    }
    let rejection = status.rejections.first().cloned().or_else(|| rejections(facts).pop());
    rejection.map(|rejection| Ending {
        state: RequestState::Refused,
        reason: Reason::Rejected,
        message: match &rejection.reason {
            Some(why) => format!("rejected by {}: {why}", rejection.user),
            None => format!("rejected by {}", rejection.user),
        },
    })
}

/// Ends a request that holds no entities.
pub(super) fn end(
    facts: &Facts,
    mut status: DeletionRequestStatus,
    ending: Ending,
    now: Time,
) -> Decision {
    let generation = facts.request.metadata.generation;
    let Ending { state, reason, message } = ending;
    record_objections(facts, &mut status);
    if let Some((reason, _)) = unmet_condition(&status, ConditionType::Approved) {
        let why = format!(
            "no approvals are needed because the request is {}",
            format!("{state:?}").to_lowercase()
        );
        let (type_, fails) = (ConditionType::Approved, ConditionStatus::False);
        status.conditions.set(type_, fails, reason, why, generation, now);
    }
    let done = state == RequestState::Completed;
    let succeeded = if done { ConditionStatus::True } else { ConditionStatus::False };
    let conditions = &mut status.conditions;
    conditions.set(ConditionType::Succeeded, succeeded, reason, message.clone(), generation, now);
    conditions.unset(ConditionType::Reconciling);
    // kstatus treats `Stalled` as failed, which is intended because these states need attention.
    let failed = matches!(state, RequestState::Refused | RequestState::Expired);
    let why = failed.then_some((reason, message.as_str()));
    conditions.set_abnormal(ConditionType::Stalled, why, generation, now);
    status.state = Some(state);
    status.message = Some(message.clone());
    status.completion_time = Some(now);
    let event = if done {
        EventRecord::normal(reason, message)
    } else {
        EventRecord::warning(reason, message)
    };
    Decision { effects: vec![], status, events: vec![event], requeue: Some(Duration::ZERO) }
}
