//! Decides the next action for a DeletionRequest from the facts and the time. This module covers
//! the states before the quorum, and `approved` covers the rest. Pure.

mod app_steps;
mod approved;
#[cfg(test)]
mod correction_tests;
pub mod decision;
#[cfg(test)]
mod draft_tests;
mod erase;
mod fences;
mod hold;
mod moving;
#[cfg(test)]
mod overview_tests;
mod protection;
mod purge;
mod quarantine;
mod release;
mod site_steps;
pub mod step;
mod unmanage;

use std::time::Duration;

use kube::{Resource, ResourceExt};

use self::decision::{
    Decision, Effect, REQUEUE_BLOCKED, REQUEUE_IDLE, closed_gate, end, evaluate_gates,
    has_approval_for, requested_ending, seal,
};
use crate::cluster::{EventRecord, clock_skew};
use crate::deletion::facts::request::{
    Ending, first_requester, is_corrected, just_confirmed, resumes_hold, unmet_condition,
};
use crate::deletion::facts::{Facts, count};
use crate::deletion::gates::approvals::{
    approval_events, approvals_required, count_approvals, missing_approvals,
};
use crate::deletion::gates::input::{GateInput, clocks_disagree};
use crate::deletion::gates::rate_limit::last_slot;
use crate::deletion::plan::digest::digest;
use crate::deletion::plan::{Refused, Scope, scope, summary, totals};
use crate::kinds::format::counted;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DeletionRequestStatus, Plan, PlanHead, Progress,
    Reason, RequestAction, RequestOverview, RequestState, Time, names,
};

/// The maximum time that a draft waits for its confirmation.
const DRAFT_SECONDS: i64 = 900;
/// The interval at which a request that waits for its date is planned again.
const SCHEDULED_SECONDS: i64 = 60;

pub fn decide(facts: &Facts, now: Time) -> Decision {
    let mut decision = decide_by_state(facts, now);
    update_overview(facts, &mut decision.status);
    decision.events.extend(stalled_event(facts, &decision.status));
    if facts.request.spec.draft || decision.status.is_from_elsewhere() {
        // Warning events are counted and forwarded, and such a request must not trigger alerts.
        decision.events.iter_mut().for_each(|event| event.warning = false);
    }
    decision
}

/// Sets what follows from the rest of the status. `before_quorum` sets the deadline of its states.
fn update_overview(facts: &Facts, status: &mut DeletionRequestStatus) {
    let digest = status.plan.as_ref().and_then(|it| it.digest.as_ref());
    let given = status.approvals.iter().filter(|it| Some(&it.digest) == digest).count();
    let approvals = status.approvals_required.filter(|_| digest.is_some());
    let deadline_time = match status.state {
        Some(RequestState::Held) => status.retention.as_ref().map(|it| it.end_time),
        Some(state) if state.is_dry_run() => {
            status.overview.as_ref().and_then(|it| it.deadline_time)
        }
        _ => None,
    };

    status.overview = Some(RequestOverview {
        action: facts.request.spec.action(),
        approvals: approvals.map(|required| format!("{given}/{required}")),
        deadline_time,
    });
}

fn decide_by_state(facts: &Facts, now: Time) -> Decision {
    let mut status = facts.request.status.clone().unwrap_or_default();
    status.observed_generation = facts.request.metadata.generation;
    if let Some(ending) = ending_elsewhere(facts) {
        return end(facts, status, ending, now);
    }
    match status.state.unwrap_or(RequestState::Planning) {
        RequestState::Refused if is_corrected(&facts.request) => start_anew(&status),
        RequestState::Planning | RequestState::AwaitingApproval | RequestState::Approved => {
            before_quorum(facts, status, now)
        }
        RequestState::Held | RequestState::Purging if lost_finalizer(facts) => {
            let effects = vec![Effect::AddFinalizer];
            Decision { effects, status, events: vec![], requeue: Some(Duration::ZERO) }
        }
        RequestState::Purging if facts.only_purging_entity => {
            purge::finish_purging_entity(facts, status, now)
        }
        RequestState::Held | RequestState::Purging => approved::decide(facts, status, now),
        RequestState::Completed
        | RequestState::Refused
        | RequestState::Expired
        | RequestState::Cancelled => {
            let effects = if has_finalizer(facts) { vec![Effect::RemoveFinalizer] } else { vec![] };
            Decision { effects, status, events: vec![], requeue: None }
        }
    }
}

/// Ends the copy of a request that a sync has applied to a new cluster.
fn ending_elsewhere(facts: &Facts) -> Option<Ending> {
    let message = match facts.state_elsewhere? {
        state if state.is_final() => format!(
            "nothing to do, because this request has ended as {state:?} in another cluster; to repeat it, rename it"
        ),
        // A recorded cancellation keeps the lost hold from being resumed.
        _ if facts.request.spec.cancel => return None,
        _ => format!(
            "nothing to do, because this request held its Sites in another cluster; after their restore, approve \
             or cancel the request {}…",
            names::RESUMED_PREFIX
        ),
    };
    Some(Ending { state: RequestState::Cancelled, reason: Reason::HandledElsewhere, message })
}

/// Drops everything that was recorded for the refused spec.
fn start_anew(refused: &DeletionRequestStatus) -> Decision {
    let message = "the request was corrected, and starts anew";
    let status = DeletionRequestStatus {
        state: Some(RequestState::Planning),
        message: Some(message.to_owned()),
        corrections: Some(refused.corrections.unwrap_or(0) + 1),
        ..Default::default()
    };
    let events = vec![EventRecord::normal(Reason::PlanChanged, message)];
    Decision { effects: vec![], status, events, requeue: Some(Duration::ZERO) }
}

/// Returns an event when a purge first becomes stalled.
fn stalled_event(facts: &Facts, status: &DeletionRequestStatus) -> Option<EventRecord> {
    let stalled = |status: &DeletionRequestStatus| {
        let stalled = status.conditions.get(ConditionType::Stalled)?;
        (stalled.reason == Reason::Stalled.as_str()).then(|| stalled.message.clone())
    };
    let before = facts.request.status.as_ref().and_then(stalled);
    let why = stalled(status).filter(|_| before.is_none())?;
    Some(EventRecord::warning(Reason::Stalled, why))
}

fn has_finalizer(facts: &Facts) -> bool {
    facts.request.finalizers().iter().any(|f| f == names::FINALIZER)
}

/// Whether the request lacks its finalizer, so that deleting it would leave its entities held.
fn lost_finalizer(facts: &Facts) -> bool {
    facts.request.meta().deletion_timestamp.is_none() && !has_finalizer(facts)
}

fn before_quorum(facts: &Facts, mut status: DeletionRequestStatus, now: Time) -> Decision {
    if let Some(ending) = requested_ending(facts, &status) {
        return end(facts, status, ending, now);
    }
    let mut effects = vec![];
    if !has_finalizer(facts) {
        effects.push(Effect::AddFinalizer);
    }
    let scope = match scope(facts) {
        Ok(scope) => scope,
        Err(Refused { reason: Reason::Progressing, message, .. }) => {
            status.state.get_or_insert(RequestState::Planning);
            status.message = Some(message);
            return Decision { effects, status, events: vec![], requeue: Some(REQUEUE_BLOCKED) };
        }
        Err(refused) => return refuse(facts, status, refused, now),
    };
    let before = status.plan.as_ref().and_then(|p| p.digest.clone());
    let mut events = vec![];
    let plan = plan(facts, &scope, status.plan.as_ref(), now);
    let digest = plan.digest.clone().unwrap_or_default();
    if before.as_deref() != Some(&digest) {
        events.push(EventRecord::normal(
            if before.is_some() { Reason::PlanChanged } else { Reason::Planned },
            format!(
                "would {} for {}: {digest}{}",
                summary::effect(&facts.request.spec, &plan.entities),
                summary::tenants_and_retention(&plan),
                if before.is_some() {
                    "; approvals of the previous plan are no longer valid"
                } else {
                    ""
                }
            ),
        ));
        let warnings = summary::warnings(&plan.entities).into_iter();
        events.extend(warnings.map(|why| EventRecord::warning(Reason::Planned, why)));
    }
    status.plan = Some(plan.clone());
    let Some(head) = plan.head.clone() else { unreachable!("`plan` always sets the head") };
    let recorded = std::mem::take(&mut status.approvals);
    let input = GateInput {
        facts,
        plan: &plan,
        head: &head,
        state: match before {
            Some(_) => RequestState::AwaitingApproval,
            None => RequestState::Planning,
        },
        approvals: &recorded,
        remarks: "",
        retention: None,
        now,
    };
    let (approvals, remarks) = count_approvals(&input);
    let input = GateInput { approvals: &approvals, remarks: &remarks, ..input };
    events.extend(approval_events(&recorded, &approvals));
    status.approvals.clone_from(&approvals);
    status.approvals_required = Some(approvals_required(&input));
    events.extend(evaluate_gates(&input, &mut status));

    // Refuse immediately, because waiting cannot fix an exceeded limit.
    if let Some(limit) = unmet_condition(&status, ConditionType::WithinBlastRadius) {
        let ending = Ending { state: RequestState::Refused, reason: limit.0, message: limit.1 };
        return end(facts, status, ending, now);
    }
    let is_unseen = before.is_none() || facts.request.spec.draft;
    if let Some(ending) = moving::refusal(&plan).filter(|_| facts.request.spec.r#move && is_unseen)
    {
        return end(facts, status, ending, now);
    }
    let guard = closed_gate(&input, &status, ConditionType::GuardInPlace).map(|(_, why)| why.text);
    let resumes = resumes_hold(facts) && guard.is_none();
    let missing = guard.or_else(|| missing_approvals(&input));
    // Without an Alertmanager or with invalid matchers, the purge could never start. A hold would
    // only cause a pointless outage.
    let purge_blocker = closed_gate(&input, &status, ConditionType::AlertsClear)
        .filter(|(reason, _)| matches!(reason, Reason::NotConfigured | Reason::InvalidMatcher))
        .map(|(_, why)| why.text);
    let draft = facts.request.spec.draft;
    let expiry = head.policy.quorum.expires_after_seconds;
    let start = head.not_before_time.map(|date| date.plus_seconds(-head.retention_seconds));
    // A plan that keeps changing must not keep a draft open.
    let (since, expiry) = match draft {
        true => (facts.created(), expiry.min(DRAFT_SECONDS)),
        // An approved request does not expire while it waits for its date.
        false => {
            (plan.planned_time.max(start.filter(|_| missing_approvals(&input).is_none())), expiry)
        }
    };
    // Never expire a request by a clock that may be wrong.
    if clocks_disagree(&input).is_none() && now.seconds_since(since.unwrap_or(now)) >= expiry {
        let message = match (&missing, &purge_blocker) {
            _ if draft => format!("the draft was not confirmed within {expiry} s"),
            (None, Some(why)) => {
                format!("approved, but the hold did not start within {expiry} s: {why}")
            }
            _ => format!("not approved within {expiry} s"),
        };
        let ending = Ending { state: RequestState::Expired, reason: Reason::Expired, message };
        return end(facts, status, ending, now);
    }
    let mut deadline = since.map(|it| it.plus_seconds(expiry));
    let mut requeue = REQUEUE_IDLE;
    let is_ready = missing.is_none() && purge_blocker.is_none();
    // Require both clocks, as for the retention window.
    if let Some(start) =
        start.filter(|start| is_ready && !resumes && now.min(facts.api_time) < *start)
    {
        status.state = Some(RequestState::Approved);
        status.message = Some(format!(
            "{}: approved; nothing changes until {start}, because of spec.notBeforeTime (--not-before)",
            summary::names(&plan.entities)
        ));
        deadline = Some(start);
        requeue = Duration::from_secs(
            start.seconds_since(now).clamp(1, SCHEDULED_SECONDS).unsigned_abs(),
        );
    } else if is_ready || resumes {
        status.state = Some(RequestState::Held);
        let next = if facts.request.spec.deletes() { "; backing up" } else { "" };
        status.message = Some(format!("{}: approved{next}", summary::names(&plan.entities)));
        status.progress =
            Some(Progress { total: count(plan.entities.len()), ..Default::default() });
        requeue = Duration::ZERO;
    } else {
        // Use a separate state, so that approvers are not prompted again.
        let approved = missing.is_none();
        status.state = Some(match approved {
            true => RequestState::Approved,
            false => RequestState::AwaitingApproval,
        });
        // Show approvers everything that blocks the request.
        let missing: Vec<String> = missing.into_iter().chain(purge_blocker).collect();
        let subject = match approved {
            true => {
                format!("{}: approved, but the hold cannot start", summary::names(&plan.entities))
            }
            false => summary::tenants_and_retention(&plan),
        };
        status.message = Some(format!("{subject}: {}", missing.join("; in addition, ")));
    }
    status.overview.get_or_insert_default().deadline_time = deadline;
    Decision { effects, status, events, requeue: Some(requeue) }
}

/// Builds the plan for a scope. The planning time is preserved while the digest is unchanged.
fn plan(facts: &Facts, scope: &Scope, before: Option<&Plan>, now: Time) -> Plan {
    let spec = &facts.request.spec;
    let mut expected_alerts = spec.expected_alerts.clone();
    expected_alerts.sort();
    let policy = &scope.policy;
    let mut head = PlanHead {
        request_uid: facts.request_uid(),
        requested_by: first_requester(facts),
        action: spec.action.filter(|_| !spec.deletes()),
        not_before_time: spec.not_before_time,
        retention_seconds: match spec.action() {
            RequestAction::Release => 0,
            _ => spec.retention_seconds.unwrap_or(policy.spec.retention.default_seconds),
        },
        max_entities: spec.max_entities.unwrap_or(policy.spec.blast_radius.max_entities),
        expected_alerts,
        policy_name: policy.name.clone(),
        policy_uid: policy.uid.clone(),
        policy: policy.spec.clone(),
        guard: facts.guard.fingerprint.clone(),
        round: before.and_then(|b| b.head.as_ref()).and_then(|h| h.round),
    };
    let mut digest = digest(&head, &scope.entities);
    // Leave the time unset while the clocks disagree, because a plan dated in the future could stay
    // valid for years.
    let mut planned_time = clock_skew(now, facts.api_time).is_none().then_some(now);
    // An approval of a draft bypassed the guard. A new digest keeps it from counting after the
    // confirmation.
    let approved_early = spec.draft && has_approval_for(facts, &digest);
    match before.filter(|b| b.digest.as_deref() == Some(&digest) && !approved_early) {
        // The approvers' time starts with the confirmation.
        Some(_) if just_confirmed(&facts.request) => {}
        Some(before) => planned_time = before.planned_time.or(planned_time),
        None => digest = seal(facts, &mut head, &scope.entities),
    }
    let mut entities = scope.entities.clone();
    // Only what the approvers have seen may keep running.
    if has_approval_for(facts, &digest) {
        for (entity, seen) in entities.iter_mut().zip(before.iter().flat_map(|it| &it.entities)) {
            entity.runs_on.retain(|owner| seen.runs_on.contains(owner));
        }
    }
    Plan {
        digest: Some(digest),
        planned_time,
        last_purge_time: planned_time.and_then(|it| last_slot(facts, &head, entities.len(), it)),
        head: Some(head),
        totals: Some(totals(&scope.entities)),
        entities,
        synced_workloads: scope.synced_workloads(facts),
        refusals: vec![],
        refusal_counts: vec![],
    }
}

/// Builds the decision after a failed step. It keeps the previous status and adds the cause, so
/// that nothing from the failed decision is recorded as done.
pub(crate) fn failed(facts: &Facts, decision: Decision, why: String, now: Time) -> Decision {
    let old = facts.request.status.clone().unwrap_or_default();
    let status = DeletionRequestStatus { message: decision.status.message, ..old };
    let mut failed = Decision { effects: vec![], status, events: vec![], requeue: None };
    report_refused_writes(facts, &mut failed, &[why], now);
    failed
}

/// Reports refused writes in the `Stalled` condition and an event, because they need attention.
pub(crate) fn report_refused_writes(
    facts: &Facts,
    decision: &mut Decision,
    refused: &[String],
    now: Time,
) {
    let Some(first) = refused.first() else { return };
    let why = match refused.len() {
        1 => first.clone(),
        n => format!("{first} ({} also failed)", counted(n - 1, "other write")),
    };
    let before =
        facts.request.status.as_ref().and_then(|s| s.conditions.get(ConditionType::Stalled));
    if before.is_none_or(|stalled| stalled.reason != Reason::WriteRefused.as_str()) {
        decision.events.push(EventRecord::warning(Reason::WriteRefused, why.clone()));
    }
    let generation = facts.request.metadata.generation;
    let status = &mut decision.status;
    let message = status.message.take().unwrap_or_default();
    status.message = Some(format!("{message}: {why}"));
    let conditions = &mut status.conditions;
    conditions.unset(ConditionType::Reconciling);
    let stalled = Some((Reason::WriteRefused, why.as_str()));
    conditions.set_abnormal(ConditionType::Stalled, stalled, generation, now);
    decision.requeue = Some(REQUEUE_IDLE);
}

fn refuse(
    facts: &Facts,
    mut status: DeletionRequestStatus,
    refused: Refused,
    now: Time,
) -> Decision {
    let generation = facts.request.metadata.generation;
    let Refused { reason, message, refusals, counts } = refused;
    status.plan = Some(Plan { refusals, refusal_counts: counts, ..Default::default() });
    status.approvals.clear();
    let (type_, fails) = (ConditionType::ScopeValid, ConditionStatus::False);
    status.conditions.set(type_, fails, reason, message.clone(), generation, now);
    end(facts, status, Ending { state: RequestState::Refused, reason, message }, now)
}

#[cfg(test)]
mod tests;
