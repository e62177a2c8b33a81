//! The input and result types of the gates, and helpers that several gates share. Pure.

use std::collections::BTreeSet;

use kube::ResourceExt;

use crate::cluster::clock_skew;
use crate::deletion::facts::Facts;
use crate::deletion::facts::advice::Advice;
use crate::deletion::facts::entity::LiveEntity;
use crate::kinds::{
    Approval, ConditionStatus, DeletionPolicySpec, DeletionRequest, EntityPhase, Plan, PlanEntity,
    PlanHead, Reason, RequestAction, RequestState, RetentionWindow, Time,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub status: ConditionStatus,
    pub reason: Reason,
    /// The explanation. For a closed gate, it says what is missing and who can provide it.
    pub message: String,
    /// The parts of `message`.
    pub advice: Advice,
}

impl Verdict {
    fn new(status: ConditionStatus, reason: Reason, advice: Advice) -> Self {
        Self { status, reason, message: advice.to_string(), advice }
    }

    pub(crate) fn open(reason: Reason, message: impl Into<Advice>) -> Self {
        Self::new(ConditionStatus::True, reason, message.into())
    }

    pub(crate) fn closed(reason: Reason, message: impl Into<Advice>) -> Self {
        Self::new(ConditionStatus::False, reason, message.into())
    }

    pub(crate) fn deferred() -> Self {
        Self::new(
            ConditionStatus::Unknown,
            Reason::WaitingForEarlierGate,
            "waiting for the earlier gates".into(),
        )
    }

    pub fn is_open(&self) -> bool {
        self.status == ConditionStatus::True
    }
}

#[derive(Clone, Debug)]
pub struct GateInput<'a> {
    pub facts: &'a Facts,
    pub plan: &'a Plan,
    pub head: &'a PlanHead,
    pub state: RequestState,
    /// The approvals of the plan's digest.
    pub approvals: &'a [Approval],
    /// Describes the ignored approvals and why they are ignored.
    pub remarks: &'a str,
    pub retention: Option<RetentionWindow>,
    /// The current time by the operator's clock.
    pub now: Time,
}

/// Returns the entities that the gates still apply to.
pub(crate) fn pending_entities<'a>(
    input: &GateInput<'a>,
) -> impl Iterator<Item = (&'a PlanEntity, Option<LiveEntity<'a>>)> {
    pending(input.facts, input.plan)
}

/// Returns the entities that are not purged, released or past the point of no return.
pub(crate) fn pending<'a>(
    facts: &'a Facts,
    plan: &'a Plan,
) -> impl Iterator<Item = (&'a PlanEntity, Option<LiveEntity<'a>>)> {
    plan.entities.iter().filter_map(move |entity| match entity.phase {
        EntityPhase::Purged | EntityPhase::Released => None,
        EntityPhase::Held if facts.request.spec.action() == RequestAction::Release => None,
        EntityPhase::Purging => {
            let live = facts.live(entity)?;
            (!live.has_started(entity)).then_some((entity, Some(live)))
        }
        EntityPhase::Planned | EntityPhase::Held => Some((entity, facts.live(entity))),
    })
}

/// Returns advice if the plan's policy was deleted after planning.
pub(super) fn policy_gone(input: &GateInput<'_>) -> Option<Advice> {
    let name = &input.head.policy_name;
    (!input.facts.policies.contains_key(name)).then(|| {
        let text = format!(
            "the plan's DeletionPolicy {name} was deleted, so the purge is blocked until you \
             recreate it; to keep the entities, cancel the request"
        );
        Advice::new(text, DeletionRequest::how_to_cancel(&input.facts.request.name_any()))
    })
}

/// Returns the planned policy, its current version, and any policy that a Site has moved to since.
/// The built-in policy replaces the current version of a deleted policy.
pub(crate) fn effective_policies(input: &GateInput<'_>) -> Vec<DeletionPolicySpec> {
    let sites = pending_entities(input).filter_map(|(_, live)| Some(live?.site()));
    let mut names: BTreeSet<&str> = sites.map(|s| s.site.spec.policy_ref.name.as_str()).collect();
    names.insert(&input.head.policy_name);
    let now = names.into_iter().map(|name| {
        let policy = input.facts.policies.get(name).map(|policy| policy.spec.clone());
        policy.unwrap_or_else(DeletionPolicySpec::built_in)
    });
    std::iter::once(input.head.policy.clone()).chain(now).collect()
}

/// Describes the skew between the clocks of the operator and the API server, if it is too large.
pub(crate) fn clocks_disagree(input: &GateInput<'_>) -> Option<String> {
    clock_skew(input.now, input.facts.api_time).map(|skew| {
        format!(
            "the clocks of the operator and the API server differ by {skew} s; synchronize them"
        )
    })
}

/// Returns the end of the retention window. A higher minimum in a current policy extends it.
pub(crate) fn window_end(input: &GateInput<'_>, window: &RetentionWindow) -> Time {
    let minimum = effective_policies(input)
        .iter()
        .map(|p| p.retention.minimum_seconds)
        .max()
        .unwrap_or(i64::MAX);
    window.end_time.max(window.start_time.plus_seconds(minimum))
}
