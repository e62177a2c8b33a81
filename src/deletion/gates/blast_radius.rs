//! Gate 2: the request stays within its size limits and has an override if it needs one. Pure.

use kube::ResourceExt;

use super::input::{GateInput, Verdict, effective_policies, pending_entities, policy_gone};
use super::rate_limit;
use super::stored_data;
use crate::cluster::objects::disks::snapshots::ClaimSnapshot;
use crate::deletion::facts::advice::Advice;
use crate::deletion::facts::count;
use crate::deletion::facts::request::{next_entity, resumes_hold};
use crate::hold::workload::Claim;
use crate::kinds::format::{counted, duration};
use crate::kinds::{DeletionRequest, PlanEntity, PlanServed, Reason, RequestAction, RequestState};

const OVERRIDE: &str = "set spec.override.justification (--override)";

/// Words a fix to the immutable spec. A request that holds entities must be cancelled first.
fn override_required(input: &GateInput<'_>, problem: &str, fix: &str) -> Verdict {
    let advice = match input.state {
        RequestState::Held | RequestState::Purging => Advice::new(
            format!("{problem} cancel this request and, in a new one, {fix}"),
            DeletionRequest::how_to_cancel(&input.facts.request.name_any()),
        ),
        _ => format!("{problem} {fix}").into(),
    };
    Verdict::closed(Reason::OverrideRequired, advice)
}

/// Gate 2: the entity count is within the request's limit and within the soft and hard limits of
/// both the planned and the current policy.
pub(super) fn within_blast_radius(input: &GateInput<'_>) -> Verdict {
    let spec = &input.facts.request.spec;
    let kind = spec.target.kind;
    let count = count(input.plan.entities.len());
    if let Some(gone) = policy_gone(input) {
        return Verdict::closed(Reason::PolicyNotFound, gone);
    }
    let policies = effective_policies(input);
    let hard = policies.iter().map(|p| p.blast_radius.hard_max_entities).min().unwrap_or(0);
    let soft = policies.iter().map(|p| p.blast_radius.max_entities).min().unwrap_or(0);
    if count > hard {
        return Verdict::closed(
            Reason::BlastRadiusExceeded,
            format!(
                "the request covers {}, but DeletionPolicy {} allows at most {hard}, even with an \
                 override",
                counted(count, kind),
                input.head.policy_name
            ),
        );
    }
    if count > soft && spec.r#override.is_none() {
        let problem = format!(
            "the request covers {}, but DeletionPolicy {} allows only {soft} without an override;",
            counted(count, kind),
            input.head.policy_name,
        );
        let fix = "use smaller requests, or set spec.maxEntities (--max-entities) and spec.override.justification (--override)";
        return override_required(input, &problem, fix);
    }
    if spec.deletes()
        && let Some(closed) = check_override(input, count <= soft, soft)
    {
        return closed;
    }
    let own = spec.max_entities.unwrap_or(soft);
    if count > own {
        return Verdict::closed(
            Reason::BlastRadiusExceeded,
            format!(
                "the request covers {}, but its own limit is {own}; see spec.maxEntities (--max-entities)",
                counted(count, kind)
            ),
        );
    }
    let retention = input.head.retention_seconds;
    let (min, max) =
        (input.head.policy.retention.minimum_seconds, input.head.policy.retention.maximum_seconds);
    if !(min..=max).contains(&retention) && spec.action() != RequestAction::Release {
        return Verdict::closed(
            Reason::RetentionOutOfBounds,
            format!(
                "the retention window is {} ({retention} s), but DeletionPolicy {} allows {min} \
                 to {max} s; see spec.retentionSeconds (--retention-seconds)",
                duration(retention),
                input.head.policy_name
            ),
        );
    }
    // Check the rolling limit only before a purge or an erasure, because it frees up over time.
    let next = match spec.action() {
        _ if input.state != RequestState::Purging => None,
        RequestAction::Delete => next_entity(&input.plan.entities)
            .filter(|e| pending_entities(input).any(|(u, _)| u.uid == e.uid)),
        RequestAction::Erase => pending_entities(input).next().map(|(entity, _)| entity),
        RequestAction::Release => None,
    };
    if let Some(entity) = next
        && let Some((reason, message)) = rate_limit::blocker(input, entity)
    {
        return Verdict::closed(reason, message);
    }
    let message = format!("{count} of at most {} in this request", counted(own, kind));
    Verdict::open(
        Reason::WithinLimits,
        match rate_limit::usage(input) {
            Some(usage) => format!("{message}; {usage}"),
            None => message,
        },
    )
}

/// Closes the gate if a deletion lacks an override for what it would lose, or has a needless one.
fn check_override(input: &GateInput<'_>, is_small: bool, soft: i64) -> Option<Verdict> {
    let spec = &input.facts.request.spec;
    let kind = spec.target.kind;
    if spec.r#override.is_none()
        && let Some((entity, claim)) = first_unprotected(input)
    {
        let snapshot = match &claim.snapshot {
            ClaimSnapshot::NotReady(name) => format!("its snapshot {name} is not ready"),
            _ => "it has no snapshot".to_owned(),
        };
        let disk = match claim.volume() {
            Some(_) => "is being deleted",
            None => "is missing or bound to another PVC",
        };
        let claim = &claim.name;
        let problem = format!(
            "PVC {claim} of {entity} is unprotected because its volume {disk} and {snapshot}; \
             to delete it anyway,"
        );
        return Some(override_required(input, &problem, OVERRIDE));
    }
    if spec.r#override.is_none()
        && let Some(loss) =
            first_unretainable(input).or_else(|| stored_data::first_uncopyable(input))
    {
        return Some(override_required(input, &format!("{loss}; to delete it anyway,"), OVERRIDE));
    }
    // Check only the first plan, because the requester cannot foresee what a later plan needs.
    let is_new = input.state == RequestState::Planning;
    if spec.r#override.is_none()
        && is_new
        && let Some((entity, backend)) = first_cluster_dependency(input)
    {
        let problem = format!(
            "{entity} runs a backend that the whole cluster depends on; after it stops, the \
             API server will refuse {} ({}); move the backend or, to delete it anyway,",
            backend.requests, backend.name,
        );
        return Some(override_required(input, &problem, OVERRIDE));
    }
    if spec.r#override.is_some()
        && is_new
        && is_small
        && !resumes_hold(input.facts)
        && first_unprotected(input).is_none()
        && first_cluster_dependency(input).is_none()
        && !may_lose_external(input)
        && !stored_data::may_need_override(input)
    {
        return Some(Verdict::closed(
            Reason::OverrideNotNeeded,
            format!(
                "this request does not need spec.override (--override), which is only for more than {}, an \
                 unprotected volume, external data, or a backend that the whole cluster depends \
                 on; remove it",
                counted(soft, kind)
            ),
        ));
    }
    None
}

/// Returns the first API backend that requests outside its Site depend on.
fn first_cluster_dependency<'a>(input: &GateInput<'a>) -> Option<(&'a PlanEntity, &'a PlanServed)> {
    pending_entities(input)
        .find_map(|(entity, live)| Some((entity, live?.cluster_dependencies().next()?)))
}

/// Returns the first PVC of a pending entity whose data cannot be retained.
fn first_unprotected<'a>(input: &GateInput<'a>) -> Option<(&'a PlanEntity, &'a Claim)> {
    pending_entities(input)
        .find_map(|(entity, live)| Some((entity, live?.claims().find(|c| c.is_unprotected())?)))
}

/// Describes the first external resource whose data the purge would destroy.
fn first_unretainable(input: &GateInput<'_>) -> Option<String> {
    pending_entities(input).find_map(|(entity, live)| {
        let (object, why) = live?.first_unretainable()?;
        Some(format!(
            "the purge of {entity} would destroy the data of {} outside the cluster, because {why}",
            object.key
        ))
    })
}

/// Whether an override may turn out to be needed for external data. Only a hold shows whether a
/// mark is reverted, and an override cannot be added to a request later.
fn may_lose_external(input: &GateInput<'_>) -> bool {
    let mut all = pending_entities(input).filter_map(|(_, live)| live);
    all.any(|live| live.site().external_read_error.is_some() || !live.external().is_empty())
}
