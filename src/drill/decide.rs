//! Computes the effects and the status of a RestoreDrill. Pure functions.

use std::time::Duration;

use kube::ResourceExt;

use super::decision::{AFTER_WRITE, BLOCKED_INTERVAL, Decision, Effect};
use super::facts::Facts;
use super::run::{advance_run, delete_scratch, describe_scratch, may_keep};
use super::timing::{self, Due};
use crate::cluster::EventRecord;
use crate::kinds::format::listed;
use crate::kinds::{
    ConditionType, Conditions, DrillRun, DrillStage, DrillState, Reason, RestoreDrill,
    RestoreDrillStatus, Time, names,
};

const MAX_REQUEUE_SECONDS: i64 = 600;

pub fn decide(facts: &Facts, now: Time) -> Decision {
    let status = facts.drill.status.clone().unwrap_or_default();
    match status.run.clone() {
        Some(run) => advance_run(facts, status, run, now),
        None => idle(facts, status, now),
    }
}

fn idle(facts: &Facts, status: RestoreDrillStatus, now: Time) -> Decision {
    let drill = &facts.drill;
    let mut decision = Decision::new(status);
    let table = timing::parse_schedule(drill).unwrap_or_default();
    let is_kept =
        |until: &Time| now < *until && drill.spec.keep_seconds.is_some() && may_keep(facts);
    if let Some(until) = decision.status.keep_until_time.filter(is_kept)
        && !facts.scratch.is_empty()
        && timing::due(drill, table.as_ref(), now).is_none()
    {
        let names: Vec<String> = facts.scratch.iter().map(|it| it.namespace.name.clone()).collect();
        let message =
            format!("keeping the scratch namespaces until {until}: {}", listed(&names, 10));
        decision.set_state(facts, now, DrillState::Idle, Reason::Ready, message);
        let next = table.and_then(|table| table.next(now)).map_or(until, |next| next.min(until));
        decision.requeue = Some(Duration::from_secs(
            next.seconds_since(now).clamp(1, MAX_REQUEUE_SECONDS).unsigned_abs(),
        ));
        return decision;
    }
    decision.status.keep_until_time = None;
    // Clean up after a run whose namespaces were kept, or that the status has lost.
    if !facts.scratch.is_empty() {
        delete_scratch(facts, &mut decision);
        let message = describe_scratch(facts);
        decision.set_state(facts, now, DrillState::Running, Reason::Progressing, message);
        return decision;
    }
    decision.status.scratch_namespaces.clear();
    let has_finalizer = drill.finalizers().iter().any(|finalizer| finalizer == names::FINALIZER);
    if has_finalizer {
        decision.effects.push(Effect::SetFinalizer(false));
    }
    if drill.metadata.deletion_timestamp.is_some() {
        return decision;
    }
    let (table, invalid) = match timing::parse_schedule(drill) {
        Ok(table) => (table, None),
        Err(why) => (None, Some(why)),
    };
    decision.status.next_run_time =
        table.as_ref().filter(|_| !drill.spec.suspend).and_then(|table| table.next(now));
    let due = timing::due(drill, table.as_ref(), now);
    // An invalid schedule must not be treated as no schedule, which would start a run on creation.
    let due = due.filter(|due| invalid.is_none() || matches!(due, Due::Requested(_)));
    if let Some(due) = due {
        if let Some(other) = facts.others.first() {
            let message =
                format!("a run is due; waiting for RestoreDrill {other} to finish its run");
            let previous = drill.status.as_ref().and_then(|status| status.state);
            if previous != Some(DrillState::Waiting) {
                decision.events.push(EventRecord::normal(Reason::OtherDrillRuns, message.clone()));
            }
            decision.set_state(facts, now, DrillState::Waiting, Reason::OtherDrillRuns, message);
            decision.requeue = Some(BLOCKED_INTERVAL);
            return decision;
        }
        start_run(facts, &mut decision, &due, now);
        return decision;
    }
    let (state, reason, message) = match (&invalid, drill.spec.words()) {
        (Some(why), _) => {
            let message = format!("{why}; automatic runs are stopped until you fix this");
            (DrillState::Invalid, Reason::InvalidSchedule, message)
        }
        (None, _) if drill.spec.suspend => {
            let message = "automatic runs are suspended because spec.suspend is true".to_owned();
            (DrillState::Suspended, Reason::Suspended, message)
        }
        (None, Some(schedule)) => {
            (DrillState::Scheduled, Reason::Scheduled, format!("runs on schedule {schedule}"))
        }
        (None, None) => {
            let message = format!(
                "the drill has no schedule; to run it again: {}",
                RestoreDrill::how_to_run(&drill.name_any())
            );
            (DrillState::Idle, Reason::Ready, message)
        }
    };
    let previous =
        drill.status.as_ref().and_then(|status| status.conditions.get(ConditionType::Ready));
    if invalid.is_some() && previous.is_none_or(|condition| condition.message != message) {
        decision.events.push(EventRecord::warning(reason, message.clone()));
    }
    decision.set_state(facts, now, state, reason, message);
    // Events expire, so emit this one on every reconcile, at least every ten minutes.
    if invalid.is_none() && timing::is_overdue(drill, now) {
        let message = "the drill is overdue: no run has succeeded since the last scheduled time; see \
             status.runs";
        decision.events.push(EventRecord::warning(Reason::DrillOverdue, message));
    }
    let wait =
        decision.status.next_run_time.map_or(MAX_REQUEUE_SECONDS, |next| next.seconds_since(now));
    let wait = u64::try_from(wait.clamp(1, MAX_REQUEUE_SECONDS)).unwrap_or(1);
    decision.requeue = Some(Duration::from_secs(wait));
    decision
}

/// Starts a run by recording it in the status, before any other work.
fn start_run(facts: &Facts, decision: &mut Decision, due: &Due, now: Time) {
    let drill = &facts.drill;
    let name = timing::name(drill, due, now);
    match due {
        Due::Slot(slot) => decision.status.last_schedule_time = Some(*slot),
        Due::Requested(value) => decision.status.last_run_now = Some(value.clone()),
        Due::Created => {}
    }
    decision.effects = vec![Effect::SetFinalizer(true)];
    decision.status.run = Some(DrillRun {
        trigger: due.trigger(),
        stage: DrillStage::Choosing,
        seed: timing::seed(drill, &name),
        start_time: now,
        completion_time: None,
        outcome: None,
        reason: None,
        message: None,
        sites: 0,
        verified: 0,
        objects: 0,
        recovery_seconds: None,
        objects_per_second: None,
        create_milliseconds: None,
        verify_milliseconds: None,
        slowest_site_milliseconds: None,
        not_proved: vec![],
        failures: vec![],
        evidence: None,
        name: name.clone(),
    });
    let text = format!("started run {name}");
    decision.events.push(EventRecord::normal(Reason::DrillStarted, text));
    let message = format!("run {name}: selecting the sample");
    decision.set_state(facts, now, DrillState::Running, Reason::Progressing, message);
    decision.requeue = Some(AFTER_WRITE);
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
