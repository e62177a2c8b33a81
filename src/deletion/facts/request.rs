//! Short questions to a request: who asked, who rejected, how it ends, what comes next. Pure.

use kube::{Resource, ResourceExt};

use super::Facts;
use crate::api::{
    ConditionStatus, ConditionType, Conditions, DeletionRequest, DeletionRequestStatus,
    EntityPhase, PlanEntity, Reason, Rejection, RequestState, names,
};

/// Who created the request, as admission saw them.
pub(crate) fn requester(facts: &Facts) -> Option<&str> {
    let by = facts.request.annotations().get(names::ANNOTATION_REQUESTED_BY);
    by.map(String::as_str).filter(|user| !user.is_empty())
}

/// Who created the request, as the first plan recorded it.
fn recorded_requester(facts: &Facts) -> Option<&str> {
    let plan = facts.request.status.as_ref()?.plan.as_ref()?;
    plan.head.as_ref()?.requested_by.as_deref()
}

/// Who asked at first, as far as that is known: the annotation can be changed while the guard is away.
pub(crate) fn first_requester(facts: &Facts) -> Option<String> {
    recorded_requester(facts).or(requester(facts)).map(str::to_owned)
}

/// Both, which differ when somebody has changed the annotation while the guard was away.
pub(crate) fn requesters(facts: &Facts) -> impl Iterator<Item = &str> {
    requester(facts).into_iter().chain(recorded_requester(facts))
}

/// The rejections in the annotations. Whose name they bear was checked by admission; a rejection
/// is heard even if the guard is not in place, because it only keeps things as they are.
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

/// Whether this status was written for a draft.
pub(crate) fn is_of_draft(status: &DeletionRequestStatus) -> bool {
    let approved = status.conditions.get(ConditionType::Approved);
    approved.is_some_and(|condition| condition.reason == Reason::NotConfirmed.as_str())
}

/// Whether the requester has confirmed a draft since it was last planned.
pub(crate) fn just_confirmed(request: &DeletionRequest) -> bool {
    !request.spec.draft && request.status.as_ref().is_some_and(is_of_draft)
}

/// Whether a request that holds nothing yet has only to be ended.
pub(crate) fn wants_to_end(request: &DeletionRequest) -> bool {
    let rejected = |key: &String| key.starts_with(names::REJECTION_PREFIX);
    request.spec.cancel
        || request.meta().deletion_timestamp.is_some()
        || request.annotations().keys().any(rejected)
}

/// How a request comes to an end before its time.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Ending {
    pub state: RequestState,
    pub reason: Reason,
    pub message: String,
}

/// The ending that the status has recorded: once begun it is gone through with, whatever becomes
/// of its cause. A rejection's annotation can be wiped, and a plan that had changed can fit again.
pub(crate) fn begun(status: &DeletionRequestStatus) -> Option<Ending> {
    let (reason, message) = closed(status, ConditionType::Succeeded)?;
    let rejected = reason == Reason::Rejected;
    let state = if rejected { RequestState::Refused } else { RequestState::Cancelled };
    Some(Ending { state, reason, message })
}

/// Reason and message of a condition that is False.
pub(crate) fn closed(
    status: &DeletionRequestStatus,
    type_: ConditionType,
) -> Option<(Reason, String)> {
    let condition = status.conditions.get(type_)?;
    let reason = Reason::ALL.iter().find(|r| r.as_str() == condition.reason)?;
    (condition.status != ConditionStatus::True).then(|| (*reason, condition.message.clone()))
}

/// The entity that is purged now, or next: the first that is neither gone nor released.
pub fn next_entity(entities: &[PlanEntity]) -> Option<&PlanEntity> {
    let done = |e: &&PlanEntity| matches!(e.phase, EntityPhase::Purged | EntityPhase::Released);
    entities
        .iter()
        .find(|e| e.phase == EntityPhase::Purging)
        .or_else(|| entities.iter().find(|e| !done(e)))
}

/// The entity that has begun to go, as far as the request tells, unless the request is to end.
pub fn begun_entity(request: &DeletionRequest) -> Option<&PlanEntity> {
    let status = request.status.as_ref()?;
    let goes_on = status.state == Some(RequestState::Purging)
        && !wants_to_end(request)
        && begun(status).is_none();
    let next = next_entity(&status.plan.as_ref()?.entities);
    next.filter(|entity| goes_on && entity.phase == EntityPhase::Purging)
}
