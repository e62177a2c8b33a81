//! What is decided: effects and a status, and the parts of it that every state shares. Pure.

use std::time::Duration;

use kube::{Resource, ResourceExt};

use super::step::{Step, mark};
use crate::api::{
    ConditionStatus, ConditionType, Conditions, Deletion, DeletionPhase, DeletionRequestStatus,
    EntityPhase, Plan, PlanEntity, PlanHead, Progress, Reason, RequestState, Time, names,
};
use crate::cluster::{EventRecord, ObjectVersion};
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::request::{Ending, closed, rejections};
use crate::deletion::facts::workload::Edit;
use crate::deletion::facts::{Facts, count};
use crate::deletion::gates::GATES;
use crate::deletion::gates::approvals::record_rejections;
use crate::deletion::gates::input::{GateInput, Verdict, window_end};
use crate::deletion::gates::token::PurgeToken;
use crate::deletion::plan::digest::digest;

/// How often an open request is looked at: the guard and the alerts can change any time.
pub(super) const LOOK_AGAIN: Duration = Duration::from_secs(10);
/// How soon to look again while something is waited for.
pub(super) const SOON: Duration = Duration::from_millis(500);
/// How soon to look again when a gate holds a purge that has begun.
pub(super) const BLOCKED: Duration = Duration::from_secs(2);
/// How soon to take the step after one that was just taken.
pub(super) const NEXT: Duration = Duration::from_millis(20);

#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// What to write, in this order, before the status.
    pub effects: Vec<Effect>,
    pub status: DeletionRequestStatus,
    pub notes: Vec<EventRecord>,
    /// When to look again if nothing changes before; none when the request has ended.
    pub requeue: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Put our finalizer on the request, so that its DELETE is a cancel.
    AddFinalizer,
    RemoveFinalizer,
    CreateBackup {
        /// Name of the Backup: the same after a crash.
        name: String,
        site: String,
        keep_until: Time,
    },
    KeepLonger {
        backup: ObjectVersion,
        until: Time,
    },
    Hold(Entity, Deletion),
    /// Change an object that is held, or put it back. One that fails stops no other.
    Edit(Edit),
    /// Take every mark of this request off an entity: off a Site's namespaces and Apps too.
    Release(Entity),
    /// Write the ledger of purges, with a place for an entity that was not in it.
    Reserve {
        /// The ledger as it was read; none: there is none yet.
        ledger: Option<ObjectVersion>,
        text: String,
    },
    /// One step of a purge, with the permission that the gates gave.
    Purge(PurgeToken, Step),
}

impl Effect {
    pub fn deletes(&self) -> bool {
        matches!(self, Self::Purge(_, step) if step.is_delete())
    }
}

/// An entity, and what a write to its status is decided on.
#[derive(Clone, Debug, PartialEq)]
pub struct Entity {
    pub namespace: Option<String>,
    pub exact: ObjectVersion,
}

pub(super) fn target(live: LiveEntity<'_>) -> Entity {
    Entity { namespace: live.namespace(), exact: live.exact() }
}

pub(super) fn hold_mark(input: &GateInput<'_>) -> Deletion {
    let request = &input.facts.request;
    let mut mark = mark(&request.name_any(), &input.facts.request_uid(), DeletionPhase::Held);
    mark.retention_end_time = input.retention.as_ref().map(|window| window_end(input, window));
    mark
}

/// The digest of a new plan, in a round in which no approval names it yet. Everything else in a
/// head can be known beforehand: who takes the guard away could leave approvals of the digest that
/// will be there when it is back.
pub(super) fn seal(facts: &Facts, head: &mut PlanHead, entities: &[PlanEntity]) -> String {
    head.round = None;
    loop {
        let digest = digest(head, entities);
        if !is_named(facts, &digest) {
            return digest;
        }
        head.round = Some(head.round.unwrap_or(0) + 1);
    }
}

/// Whether an approval names this digest, in an annotation or in the status.
pub(super) fn is_named(facts: &Facts, digest: &str) -> bool {
    let annotations = facts.request.annotations().iter();
    let approvals = annotations.filter(|(k, _)| k.starts_with(names::APPROVAL_PREFIX));
    let written = approvals.filter_map(|(_, value)| value.split(' ').next());
    let recorded = facts.request.status.iter().flat_map(|status| &status.approvals);
    written.chain(recorded.map(|a| a.digest.as_str())).any(|of| of == digest)
}

/// A message for the printer column: without the command, which the condition has.
pub(super) fn short(message: &str) -> String {
    message.split(": kubectl ").next().unwrap_or(message).to_owned()
}

/// Asks every gate, writes the conditions, and answers with what is worth telling.
pub(super) fn judge(input: &GateInput<'_>, status: &mut DeletionRequestStatus) -> Vec<EventRecord> {
    let generation = input.facts.request.metadata.generation;
    let mut notes = vec![];
    for (type_, gate) in GATES {
        let Verdict { status: holds, reason, message } = gate(input);
        let before = status.conditions.get(type_).map(|c| (c.reason.clone(), c.message.clone()));
        let same_reason = before.as_ref().is_some_and(|(old, _)| old == reason.as_str());
        let warns = holds == ConditionStatus::False
            && !matches!(
                reason,
                Reason::AwaitingApprovals
                    | Reason::BackingUp
                    | Reason::NotConfirmed
                    | Reason::VolumeNotRetained
                    | Reason::ExternalNotRetained
                    | Reason::WindowNotBegun
                    | Reason::WindowRunning
            );
        let news = !matches!(
            reason,
            Reason::WaitingForEarlierGate
                | Reason::ScopeValid
                | Reason::WithinLimits
                | Reason::AwaitingApprovals
                | Reason::BackingUp
                | Reason::NotConfirmed
                | Reason::VolumeNotRetained
                | Reason::ExternalNotRetained
                | Reason::WindowNotBegun
        ) && (reason != Reason::NotConfigured || warns)
            && (reason != Reason::GuardInPlace || before.is_some());
        if news && !same_reason {
            let text = message.clone();
            notes.push(if warns {
                EventRecord::warning(reason, text)
            } else {
                EventRecord::normal(reason, text)
            });
        }
        let ignored = type_ == ConditionType::Approved && !input.remarks.is_empty();
        if ignored && before.is_none_or(|(_, old)| !old.contains(input.remarks)) {
            notes.push(EventRecord::warning(Reason::ApprovalIgnored, input.remarks));
        }
        status.conditions.set(type_, holds, reason, message, generation, input.now);
    }
    notes
}

pub(super) fn first_closed(status: &DeletionRequestStatus) -> Option<(Reason, String)> {
    GATES.iter().find_map(|(type_, _)| closed(status, *type_))
}

pub(super) fn progress(plan: &Plan) -> Progress {
    let all = |phase| count(plan.entities.iter().filter(|e| e.phase == phase).count());
    Progress {
        total: count(plan.entities.len()),
        purged: all(EntityPhase::Purged),
        released: all(EntityPhase::Released),
    }
}

/// `Reconciling` while something is done, absent while people or the window are waited for (or
/// GitOps tools would wait for days); `Stalled` with what holds a purge.
pub(super) fn working(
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

pub(super) fn asked_to_end(facts: &Facts, status: &DeletionRequestStatus) -> Option<Ending> {
    if facts.request.spec.cancel {
        return Some(Ending {
            state: RequestState::Cancelled,
            reason: Reason::CancelledByUser,
            message: "cancelled by spec.cancel".to_owned(),
        });
    }
    if facts.request.meta().deletion_timestamp.is_some() {
        return Some(Ending {
            state: RequestState::Cancelled,
            reason: Reason::RequestDeleted,
            message: "the request was deleted, which cancels it".to_owned(),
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

/// Ends a request of which nothing is held any more.
pub(super) fn end(
    facts: &Facts,
    mut status: DeletionRequestStatus,
    ending: Ending,
    now: Time,
) -> Decision {
    let generation = facts.request.metadata.generation;
    let Ending { state, reason, message } = ending;
    record_rejections(facts, &mut status);
    if let Some((reason, _)) = closed(&status, ConditionType::Approved) {
        let why = format!("not asked: the request is {}", format!("{state:?}").to_lowercase());
        let (type_, fails) = (ConditionType::Approved, ConditionStatus::False);
        status.conditions.set(type_, fails, reason, why, generation, now);
    }
    let done = state == RequestState::Completed;
    let succeeded = if done { ConditionStatus::True } else { ConditionStatus::False };
    let conditions = &mut status.conditions;
    conditions.set(ConditionType::Succeeded, succeeded, reason, message.clone(), generation, now);
    conditions.unset(ConditionType::Reconciling);
    // kstatus takes this for failed, as it should: somebody must look at it.
    let failed = matches!(state, RequestState::Refused | RequestState::Expired);
    let why = failed.then_some((reason, message.as_str()));
    conditions.set_abnormal(ConditionType::Stalled, why, generation, now);
    status.state = Some(state);
    status.message = Some(message.clone());
    status.completion_time = Some(now);
    let note = if done {
        EventRecord::normal(reason, message)
    } else {
        EventRecord::warning(reason, message)
    };
    Decision { effects: vec![], status, notes: vec![note], requeue: Some(Duration::ZERO) }
}
