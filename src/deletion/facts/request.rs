//! Queries on a DeletionRequest: its requester, rejections, outcome and next entity. Pure.

use kube::{Resource, ResourceExt};

use super::Facts;
use crate::kinds::{
    Cancellation, ConditionStatus, ConditionType, Conditions, DeletionRequest,
    DeletionRequestStatus, EntityPhase, PlanEntity, Reason, Rejection, RequestState, names,
};

/// Returns the requester from the annotation that admission checks.
pub(crate) fn requester(facts: &Facts) -> Option<&str> {
    let by = facts.request.annotations().get(names::ANNOTATION_REQUESTED_BY);
    by.map(String::as_str).filter(|user| !user.is_empty())
}

/// Whether the operator continues a hold that a quorum has approved in a lost cluster. Only the purge needs a new one.
pub(crate) fn resumes_hold(facts: &Facts) -> bool {
    requester(facts) == Some(names::OPERATOR_USER)
        && facts.request.name_any().starts_with(names::RESUMED_PREFIX)
}

/// Returns the requester that the first plan recorded.
fn recorded_requester(facts: &Facts) -> Option<&str> {
    let plan = facts.request.status.as_ref()?.plan.as_ref()?;
    plan.head.as_ref()?.requested_by.as_deref()
}

/// Returns the original requester, if known. The annotation can be changed while the guard is not
/// enforced.
pub(crate) fn first_requester(facts: &Facts) -> Option<String> {
    recorded_requester(facts).or(requester(facts)).map(str::to_owned)
}

/// Returns the annotated and the recorded requester. They differ if the annotation was changed
/// while the guard was not enforced.
pub(crate) fn requesters(facts: &Facts) -> impl Iterator<Item = &str> {
    requester(facts).into_iter().chain(recorded_requester(facts))
}

/// Parses the rejection annotations, whose user names admission checks. A rejection applies even if
/// the guard is not enforced, because it deletes nothing.
pub(crate) fn rejections(facts: &Facts) -> Vec<Rejection> {
    let reason = facts.request.annotations().get(names::ANNOTATION_REJECTION_REASON);
    facts
        .request
        .annotations()
        .iter()
        .filter(|(key, _)| key.starts_with(names::REJECTION_PREFIX))
        .map(|(_, value)| Rejection {
            user: value.split_once(' ').map_or(value.as_str(), |(_, user)| user).to_owned(),
            reason: reason.cloned(),
            time: facts.api_time,
        })
        .collect()
}

/// Returns who set `spec.cancel` and why, if either is known. Admission checks the user name.
pub(crate) fn cancellation(facts: &Facts) -> Option<Cancellation> {
    let text = |key| Some(facts.request.annotations().get(key)?.chars().take(1024).collect());
    let (user, reason): (Option<String>, _) =
        (text(names::ANNOTATION_CANCELLED_BY), text(names::ANNOTATION_CANCEL_REASON));
    let is_known = user.is_some() || reason.is_some();
    (facts.request.spec.cancel && is_known).then_some(Cancellation { user, reason })
}

/// Whether this status was written for a draft.
pub(crate) fn is_draft_status(status: &DeletionRequestStatus) -> bool {
    let approved = status.conditions.get(ConditionType::Approved);
    approved.is_some_and(|condition| condition.reason == Reason::NotConfirmed.as_str())
}

/// Whether the requester has confirmed a draft since it was last planned.
pub(crate) fn just_confirmed(request: &DeletionRequest) -> bool {
    !request.spec.draft && request.status.as_ref().is_some_and(is_draft_status)
}

/// Whether the request was planned as a confirmed one, which reserves its targets.
pub(crate) fn has_plan(request: &DeletionRequest) -> bool {
    let status = request.status.as_ref().filter(|it| !is_draft_status(it));
    status.and_then(|it| it.plan.as_ref()).is_some_and(|it| it.digest.is_some())
}

/// Whether the spec of a refused request has changed since the refusal.
pub(crate) fn is_corrected(request: &DeletionRequest) -> bool {
    let observed = request.status.as_ref().and_then(|it| it.observed_generation);
    request.is_correctable()
        && request.meta().deletion_timestamp.is_none()
        && observed.is_some_and(|it| Some(it) < request.meta().generation)
}

/// Whether the request was cancelled, deleted or rejected.
pub(crate) fn end_requested(request: &DeletionRequest) -> bool {
    let rejected = |key: &String| key.starts_with(names::REJECTION_PREFIX);
    request.spec.cancel
        || request.meta().deletion_timestamp.is_some()
        || request.annotations().keys().any(rejected)
}

/// The final state of a request, with its reason and message.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Ending {
    pub state: RequestState,
    pub reason: Reason,
    pub message: String,
}

/// Returns the outcome that the status records. A recorded outcome is final even if its cause
/// disappears, for example when a rejection annotation is removed or a changed plan matches again.
pub(crate) fn recorded_ending(status: &DeletionRequestStatus) -> Option<Ending> {
    let (reason, message) = unmet_condition(status, ConditionType::Succeeded)?;
    let rejected = reason == Reason::Rejected;
    let state = if rejected { RequestState::Refused } else { RequestState::Cancelled };
    Some(Ending { state, reason, message })
}

/// Returns the reason and message of a condition that is not `True`.
pub(crate) fn unmet_condition(
    status: &DeletionRequestStatus,
    type_: ConditionType,
) -> Option<(Reason, String)> {
    let condition = status.conditions.get(type_)?;
    let reason = Reason::ALL.iter().find(|r| r.as_str() == condition.reason)?;
    (condition.status != ConditionStatus::True).then(|| (*reason, condition.message.clone()))
}

/// Returns the entity that is being purged, or else the first one that is neither purged nor
/// released.
pub fn next_entity(entities: &[PlanEntity]) -> Option<&PlanEntity> {
    let done = |e: &&PlanEntity| matches!(e.phase, EntityPhase::Purged | EntityPhase::Released);
    entities
        .iter()
        .find(|e| e.phase == EntityPhase::Purging)
        .or_else(|| entities.iter().find(|e| !done(e)))
}

/// Returns the entity that the status shows as `Purging`, unless the request is ending.
pub fn purging_entity(request: &DeletionRequest) -> Option<&PlanEntity> {
    let status = request.status.as_ref()?;
    let continues = status.state == Some(RequestState::Purging)
        && !end_requested(request)
        && recorded_ending(status).is_none();
    let next = next_entity(&status.plan.as_ref()?.entities);
    next.filter(|entity| continues && entity.phase == EntityPhase::Purging)
}
