//! The result of a decision about a RestoreDrill: effects, status and events.

use std::time::Duration;

use super::evidence::SiteResult;
use super::facts::Facts;
use crate::cluster::EventRecord;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DrillOutcome, DrillState, NamespaceRef, Reason,
    Restore, RestoreDrillStatus, Time,
};
use crate::store::DrillEvidence;

/// Requeue delay after a write.
pub(super) const AFTER_WRITE: Duration = Duration::from_millis(100);
/// Poll interval for work in progress.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Poll interval while the drill is blocked by a temporary condition.
pub(super) const BLOCKED_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Add or remove the finalizer, which keeps a running drill until it has cleaned up.
    SetFinalizer(bool),
    CreateRestore(Box<Restore>),
    CancelRestore(Box<Restore>),
    /// Delete these scratch namespaces. The status already lists them.
    DeleteNamespaces(Vec<NamespaceRef>),
    RecordEvidence(Box<DrillEvidence>),
    /// Record a result on a Backup and its Site.
    RecordResult(SiteResult),
    DeleteRestore(Box<Restore>),
}

/// The effects, the new status and the requeue delay. Effects are applied before the status is
/// written.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    pub effects: Vec<Effect>,
    pub status: RestoreDrillStatus,
    pub events: Vec<EventRecord>,
    pub requeue: Option<Duration>,
    pub ended: Option<DrillOutcome>,
}

impl Decision {
    pub(super) fn new(status: RestoreDrillStatus) -> Self {
        Self { effects: vec![], status, events: vec![], requeue: None, ended: None }
    }

    pub(super) fn set_state(
        &mut self,
        facts: &Facts,
        now: Time,
        state: DrillState,
        reason: Reason,
        message: impl Into<String>,
    ) {
        let generation = facts.drill.metadata.generation;
        let status = &mut self.status;
        status.observed_generation = generation;
        status.state = Some(state);
        let invalid = state == DrillState::Invalid;
        let message = message.into();
        let value = if invalid { ConditionStatus::False } else { ConditionStatus::True };
        let conditions = &mut status.conditions;
        conditions.set(ConditionType::Ready, value, reason, message.clone(), generation, now);
        let why = invalid.then_some((reason, message.as_str()));
        conditions.set_abnormal(ConditionType::Stalled, why, generation, now);
        if conditions.get(ConditionType::Drilled).is_none() {
            let not_drilled = "no run has finished yet";
            let unknown = ConditionStatus::Unknown;
            conditions.set(
                ConditionType::Drilled,
                unknown,
                Reason::NotDrilled,
                not_drilled,
                generation,
                now,
            );
        }
    }
}
