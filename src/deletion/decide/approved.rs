//! Decides on a request that has reached its quorum: updates the plan, then holds, purges or
//! releases. Pure.

use super::decision::{Decision, end, evaluate_gates, progress, requested_ending, seal};
use super::hold::hold;
use super::{erase, moving, purge, release, unmanage};
use crate::cluster::EventRecord;
use crate::deletion::facts::Facts;
use crate::deletion::facts::backup::record_backups;
use crate::deletion::facts::request::{Ending, recorded_ending, unmet_condition};
use crate::deletion::gates::alerts::cancelling_alert;
use crate::deletion::gates::approvals::{approval_events, approvals_required, count_approvals};
use crate::deletion::gates::input::{GateInput, pending};
use crate::deletion::plan::update_external;
use crate::kinds::{
    Approval, ConditionType, DeletionRequestStatus, EntityPhase, Plan, PlanEntity, Reason,
    RequestAction, RequestState, Time,
};

pub(super) fn decide(facts: &Facts, mut status: DeletionRequestStatus, now: Time) -> Decision {
    let Some((mut plan, mut head)) =
        status.plan.clone().and_then(|p| p.head.clone().map(|h| (p, h)))
    else {
        let message = "the request cannot continue because its status has no plan".to_owned();
        let ending =
            Ending { state: RequestState::Cancelled, reason: Reason::PlanChanged, message };
        return end(facts, status, ending, now);
    };
    let mut events = vec![];
    let action = facts.request.spec.action();
    // An erasure has nothing to undo in its window. No facts are read then, so no gate is evaluated.
    if action == RequestAction::Erase
        && status.state == Some(RequestState::Held)
        && let Some(ending) = requested_ending(facts, &status)
    {
        let message = format!("{}; nothing was erased", ending.message);
        return end(facts, status, Ending { message, ..ending }, now);
    }
    match action {
        RequestAction::Delete => update_plan(facts, &mut plan, now, &mut events),
        RequestAction::Erase => erase::update_plan(facts, &mut plan, now),
        RequestAction::Release => {}
    }
    // A started purge is finished regardless of the gates. When no other entity is pending, keep
    // the digest, approvals and conditions that authorized it.
    let has_pending = pending(facts, &plan).next().is_some();
    // A changed guard requires new approvals of a new digest, so that approvals forged in the
    // meantime are invalid. The hold continues.
    if has_pending && facts.guard.problems.is_empty() && facts.guard.fingerprint != head.guard {
        let purged =
            |e: &&mut PlanEntity| matches!(e.phase, EntityPhase::Purging | EntityPhase::Purged);
        for entity in plan.entities.iter_mut().filter(purged) {
            entity.approved_digest = entity.approved_digest.take().or(plan.digest.clone());
        }
        head.guard.clone_from(&facts.guard.fingerprint);
        let new = seal(facts, &mut head, &plan.entities);
        plan.head = Some(head.clone());
        events.push(EventRecord::warning(
            Reason::GuardChanged,
            format!(
                "the guard changed while the request was open, so its approvals are no longer \
                 valid; the new digest is {new}"
            ),
        ));
        plan.digest = Some(new);
    }
    let state = status.state.unwrap_or(RequestState::Held);
    let recorded = std::mem::take(&mut status.approvals);
    let (mut approvals, mut remarks) = (recorded.clone(), String::new());
    let input = GateInput {
        facts,
        plan: &plan,
        head: &head,
        state,
        approvals: &recorded,
        remarks: "",
        retention: status.retention.clone(),
        now,
    };
    if has_pending {
        (approvals, remarks) = count_approvals(&input);
        events.extend(approval_events(&recorded, &approvals));
        let of_purged = |a: &&Approval| {
            plan.entities.iter().any(|e| e.approved_digest.as_ref() == Some(&a.digest))
        };
        approvals.extend(recorded.iter().filter(of_purged).cloned());
    }
    let input = GateInput { approvals: &approvals, remarks: &remarks, ..input };
    status.approvals.clone_from(&approvals);
    status.plan = Some(plan.clone());
    status.progress = Some(progress(&plan));
    if has_pending {
        status.approvals_required = Some(approvals_required(&input));
        events.extend(evaluate_gates(&input, &mut status));
    }
    let changed = unmet_condition(&status, ConditionType::ScopeValid)
        .map(|(reason, message)| Ending { state: RequestState::Cancelled, reason, message });
    let alert =
        cancelling_alert(&input).filter(|_| action != RequestAction::Release).map(|message| {
            Ending {
                state: RequestState::Cancelled,
                reason: Reason::CancelledByAlert,
                message: format!("cancelled because {message}"),
            }
        });
    let ending = recorded_ending(&status).or_else(|| requested_ending(facts, &status)).or(changed);
    let ending = ending.or(alert);
    let mut decision = match ending {
        _ if action == RequestAction::Release => unmanage::decide(&input, status, ending),
        _ if action == RequestAction::Erase => erase::decide(&input, status, ending),
        Some(ending) if moving::would_run_twice(&input) && recorded_ending(&status).is_none() => {
            moving::stay_stopped(&input, status, &ending)
        }
        Some(ending) => release::release(&input, status, ending),
        None if state == RequestState::Held => hold(&input, status),
        None => purge::purge(&input, status),
    };
    events.append(&mut decision.events);
    decision.events = events;
    decision
}

/// Updates the plan from the live state: backups, external resources and deleted entities.
fn update_plan(facts: &Facts, plan: &mut Plan, now: Time, events: &mut Vec<EventRecord>) {
    for entity in &mut plan.entities {
        let namespaces_remain = facts.left_behind.contains_key(&entity.name);
        if entity.phase == EntityPhase::Purging && facts.is_gone(entity) && namespaces_remain {
            // The Site's finalizer was removed before its namespaces were deleted.
            entity.phase = EntityPhase::Held;
            entity.approved_digest = None;
        } else if entity.phase == EntityPhase::Purging && facts.is_gone(entity) {
            entity.phase = EntityPhase::Purged;
            entity.purged_time = Some(now);
            events.push(EventRecord::normal(Reason::Purged, format!("{entity} was purged")));
        }
        if let Some(live) = facts.live(entity) {
            // After the first DELETE, the record must keep naming the archive that was checked.
            if entity.backup.is_none() || !live.has_started(entity) {
                record_backups(live.site(), entity);
            }
            let held = live.deletion_by(&facts.request_uid()).is_some();
            if entity.phase == EntityPhase::Planned && held {
                entity.phase = EntityPhase::Held;
            }
        }
    }
    update_external(facts, &mut plan.entities);
}
