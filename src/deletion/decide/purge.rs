//! Purges entities in waves: a small first wave, then a percentage of the request each time, with a
//! pause between waves. All gates are evaluated again before each wave and each entity. Pure.

use std::time::Duration;

use kube::ResourceExt;

use super::decision::{
    Decision, Effect, REQUEUE_BLOCKED, REQUEUE_BUSY, REQUEUE_IDLE, REQUEUE_NEXT_STEP, closed_gate,
    end, first_closed, hold_mark, set_progress_conditions, target,
};
use super::protection::{backups, retain_and_quarantine};
use super::site_steps::next;
use super::step::{Next, Step};
use crate::cluster::EventRecord;
use crate::cluster::objects::holder::Holder;
use crate::deletion::facts::advice::Advice;
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::request::{Ending, next_entity, unmet_condition};
use crate::deletion::facts::{ArchiveState, Facts, count};
use crate::deletion::gates::GATES;
use crate::deletion::gates::backups::next_backup_at;
use crate::deletion::gates::input::{GateInput, clocks_disagree, effective_policies};
use crate::deletion::gates::rate_limit::Reservation;
use crate::deletion::gates::token::{finish, permit, reserve};
use crate::deletion::plan::{summary, update_external};
use crate::kinds::format::counted;
use crate::kinds::{
    ConditionType, DeletionPhase, DeletionRequestStatus, EntityPhase, Plan, PlanEntity, Reason,
    RequestState, Time, Wave,
};

/// The seconds after which an unfinished deletion is reported as stalled.
const STALL_SECONDS: i64 = 300;
/// The same limit for a deletion that waits for a third-party finalizer.
const FINALIZER_STALL_SECONDS: i64 = 30;

enum Turn {
    /// The entity is in the current wave.
    Now,
    /// The entity waits until the pause after the previous wave ends.
    Pause(Time),
    /// A new wave can start.
    Begin,
}

pub(super) fn purge(input: &GateInput<'_>, mut status: DeletionRequestStatus) -> Decision {
    let kind = input.facts.request.spec.target.kind;
    update_wave(input, &mut status);
    let Some(entity) = next_entity(&input.plan.entities) else {
        let purged = status.progress.as_ref().map_or(0, |p| p.purged);
        let message = format!(
            "{} deleted{}; to restore, create a Restore with spec.source.deletionRequestRef.name: \
             {name}, or run `kubectl reprieve restore request {name}`",
            counted(purged, kind),
            summary::left_outside(&input.plan.entities),
            name = input.facts.request.name_any()
        );
        let moved = "1 Site deleted after its move to another cluster".to_owned();
        let message = if input.facts.request.spec.r#move { moved } else { message };
        let ending = Ending { state: RequestState::Completed, reason: Reason::Purged, message };
        return end(input.facts, status, ending, input.now);
    };
    let mut events = vec![];
    // Maintain the hold on the remaining entities.
    let mut effects = retain_and_quarantine(input, &status, &mut events);
    let mut stalled = None;
    let mut message = None;
    let mut wait = REQUEUE_BUSY;
    match input.facts.live(entity) {
        None => {
            stalled = Some("its namespace or its Site no longer matches the plan".into());
        }
        Some(live) if live.has_started(entity) => {
            let (more, waits, held) = resume(input, entity, live);
            effects.extend(more);
            (message, stalled) = (waits, held);
        }
        Some(live) => {
            let turn = turn(input, &status, entity);
            // Create no backups while something else blocks the purge. A Site that keeps changing
            // would be backed up continuously, and its outdated backup is not the real cause.
            let other = other_cause(input, &status);
            let next = !matches!(turn, Turn::Pause(_)) && other.is_none();
            let missing = backups(input).into_iter();
            effects.extend(missing.filter(|e| next || !matches!(e, Effect::CreateBackup { .. })));
            let outdated = unmet_condition(&status, ConditionType::BackedUp)
                .is_some_and(|(reason, _)| replaces_backup(reason));
            let cause = if outdated && !next { other } else { first_closed(input, &status) };
            match (cause, turn) {
                (Some((reason, why)), _) => {
                    let full = reason == Reason::RollingLimitReached;
                    let keeps_changing =
                        replaces_backup(reason) && next_backup_at(input, live).is_some();
                    wait = if full || keeps_changing { REQUEUE_IDLE } else { REQUEUE_BLOCKED };
                    // Report this as stalled, because a user must stop the writer.
                    let destination = if keeps_changing { &mut stalled } else { &mut message };
                    *destination = Some(why);
                }
                (None, Turn::Pause(until)) => {
                    let left = until.seconds_since(input.now).try_into().map(Duration::from_secs);
                    wait = left.unwrap_or_default().clamp(REQUEUE_BUSY, REQUEUE_IDLE);
                    message = Some(format!("the next wave starts at {until}").into());
                }
                (None, Turn::Begin) => {
                    let wave = start_wave(input, &mut status);
                    let size = counted(wave.entities, kind);
                    let what = format!("starting wave {} with {size}", wave.number);
                    events.push(EventRecord::normal(Reason::WaveBegun, what.clone()));
                    message = Some(what.into());
                    status.wave = Some(wave);
                }
                (None, Turn::Now) => {}
            }
            let waits = message.is_some() || stalled.is_some();
            match permit(input, entity).filter(|_| !waits) {
                Some(token) => match next_step(input, entity, live) {
                    Next::Steps(steps) => {
                        // Record the `Purging` phase before the first DELETE. An entity that
                        // disappears without that record was deleted by another actor.
                        let recorded = entity.phase == EntityPhase::Purging;
                        let steps = steps.into_iter().filter(|s| recorded || !s.is_delete());
                        effects.extend(steps.map(|step| Effect::Purge(token.clone(), step)));
                        set_phase(&mut status, entity, EntityPhase::Purging);
                    }
                    Next::Wait(why) => message = Some(why.into()),
                    Next::Finalizer(why) => message = Some(why),
                    Next::Stalled(why) => stalled = Some(why.into()),
                },
                None if !waits
                    && let Some(Reservation { ledger, text }) = reserve(input, entity) =>
                {
                    effects.push(Effect::Reserve { ledger, text });
                }
                None => {
                    let uid = input.facts.request_uid();
                    let started =
                        live.deletion_by(&uid).is_some_and(|d| d.phase == DeletionPhase::Purging);
                    if started {
                        // A gate closed before the point of no return. Return to `Held`, in which
                        // the Site can be backed up again.
                        effects = vec![Effect::Hold(target(live), hold_mark(input))];
                        set_phase(&mut status, entity, EntityPhase::Held);
                    }
                }
            }
        }
    }
    set_purge_status(input, &mut status, entity, message, stalled);
    let requeue = if effects.is_empty() { wait } else { REQUEUE_NEXT_STEP };
    Decision { effects, status, events, requeue: Some(requeue) }
}

/// Whether the gate is closed until a new Backup is created.
fn replaces_backup(reason: Reason) -> bool {
    matches!(reason, Reason::BackupOutdated | Reason::BackupUnreadable)
}

/// Continues the purge of a started entity when only that entity was read.
pub(super) fn finish_purging_entity(
    facts: &Facts,
    mut status: DeletionRequestStatus,
    now: Time,
) -> Decision {
    if let Some(plan) = &mut status.plan {
        update_external(facts, &mut plan.entities);
    }
    let plan = status.plan.clone().unwrap_or_default();
    let mut effects = vec![];
    if let (Some(head), Some(entity)) = (&plan.head, next_entity(&plan.entities))
        && let Some(live) = facts.live(entity)
    {
        let input = GateInput {
            facts,
            plan: &plan,
            head,
            state: RequestState::Purging,
            approvals: &[],
            remarks: "",
            retention: status.retention.clone(),
            now,
        };
        let (steps, message, stalled) = resume(&input, entity, live);
        effects = steps;
        set_purge_status(&input, &mut status, entity, message, stalled);
    }
    let requeue = if effects.is_empty() { REQUEUE_BUSY } else { REQUEUE_NEXT_STEP };
    Decision { effects, status, events: vec![], requeue: Some(requeue) }
}

fn set_purge_status(
    input: &GateInput<'_>,
    status: &mut DeletionRequestStatus,
    entity: &PlanEntity,
    waits: Option<Advice>,
    stalled: Option<Advice>,
) {
    let kind = input.facts.request.spec.target.kind;
    let progress = status.progress.clone().unwrap_or_default();
    let (purged, total) = (progress.purged, counted(progress.total, kind));
    let summary = format!("{purged} of {total} purged; {entity}");
    status.message = Some(match stalled.as_ref().or(waits.as_ref()) {
        Some(why) => format!("{summary}: {}", why.text),
        None => summary,
    });
    set_progress_conditions(input, status, true, stalled.map(|it| it.to_string()));
}

/// Returns the reason and message of the first closed gate other than `BackedUp`.
fn other_cause(input: &GateInput<'_>, status: &DeletionRequestStatus) -> Option<(Reason, Advice)> {
    let mut others = GATES.iter().filter(|(type_, _)| *type_ != ConditionType::BackedUp);
    others.find_map(|(type_, _)| {
        closed_gate(input, status, *type_).filter(|(why, _)| *why != Reason::WaitingForEarlierGate)
    })
}

fn update_wave(input: &GateInput<'_>, status: &mut DeletionRequestStatus) {
    let Some(wave) = &mut status.wave else { return };
    let of_wave = |e: &&PlanEntity| e.wave == Some(wave.number);
    let purged = |e: &PlanEntity| e.phase == EntityPhase::Purged;
    let all: Vec<&PlanEntity> = input.plan.entities.iter().filter(of_wave).collect();
    wave.purged = count(all.iter().filter(|e| purged(e)).count());
    // Never use a clock that may be wrong, because the pause would end immediately or last for
    // years.
    let agree = clocks_disagree(input).is_none();
    if wave.end_time.is_none() && all.iter().all(|e| purged(e)) && agree {
        wave.end_time = Some(input.now.max(input.facts.api_time));
    }
}

/// Determines whether the entity may be purged now. An entity that returned to `Held` stays in its
/// wave.
fn turn(input: &GateInput<'_>, status: &DeletionRequestStatus, entity: &PlanEntity) -> Turn {
    match &status.wave {
        Some(wave) if entity.wave == Some(wave.number) => Turn::Now,
        Some(Wave { end_time: Some(end), .. }) => {
            let pause =
                effective_policies(input).iter().map(|p| p.waves.pause_seconds).max().unwrap_or(0);
            let until = end.plus_seconds(pause);
            // Require both clocks, as for the retention window.
            if input.now >= until && input.facts.api_time >= until {
                Turn::Begin
            } else {
                Turn::Pause(until)
            }
        }
        Some(_) | None => Turn::Begin,
    }
}

/// Assigns the next entities to a new wave. This is the only function that starts a wave. All gates
/// are open in this reconcile, and nothing in the wave is purged until the result is stored.
fn start_wave(input: &GateInput<'_>, status: &mut DeletionRequestStatus) -> Wave {
    let number = status.wave.as_ref().map_or(1, |w| w.number + 1);
    let size = wave_size(input, number);
    let mut entities = 0;
    let plan: Option<&mut Plan> = status.plan.as_mut();
    for entity in plan.into_iter().flat_map(|p| &mut p.entities) {
        let finished = matches!(entity.phase, EntityPhase::Purged | EntityPhase::Released);
        if !finished && entities < size {
            entity.wave = Some(number);
            entities += 1;
        }
    }
    Wave { number, entities, purged: 0, start_time: input.now, end_time: None }
}

/// Returns the size of a wave under the stricter of the planned and the current policy.
fn wave_size(input: &GateInput<'_>, number: i64) -> i64 {
    let policies = effective_policies(input);
    if number == 1 {
        return policies.iter().map(|p| p.waves.first).min().unwrap_or(1).max(1);
    }
    let percent = policies.iter().map(|p| p.waves.max_percent).min().unwrap_or(1);
    (count(input.plan.entities.len()).saturating_mul(percent) / 100).max(1)
}

fn next_step(input: &GateInput<'_>, entity: &PlanEntity, live: LiveEntity<'_>) -> Next {
    next(entity, live, &input.facts.request.name_any(), &input.facts.request_uid())
}

type Progressed = (Vec<Effect>, Option<Advice>, Option<Advice>);

/// Continues the purge of an entity that is past its point of no return. Returns the effects, a
/// waiting message and a stalled message.
pub(super) fn resume(
    input: &GateInput<'_>,
    entity: &PlanEntity,
    live: LiveEntity<'_>,
) -> Progressed {
    if let Some(hold) = live.hold_on_purge() {
        let why = format!(
            "{entity} {hold}, so nothing more is deleted; the purge resumes when it is lifted; to \
             restore the Site instead, cancel this request"
        );
        return (vec![], None, Some(why.into()));
    }
    let Some(token) = finish(input, entity) else {
        let why = format!("part of {entity} is being deleted, but not by this request");
        return (vec![], None, Some(why.into()));
    };
    // Retain volumes and external data that appeared late, because they would block the purge.
    let (uid, site) = (input.facts.request_uid(), live.site().site.name_any());
    let disks = live.disks().filter_map(|disk| disk.keep(&Holder::request(&uid), &site));
    let external = live.external().into_iter().filter_map(|object| object.keep(&uid));
    let keep: Vec<Effect> = disks.chain(external).map(Effect::Edit).collect();
    if !keep.is_empty() {
        return (keep, None, None);
    }
    let elapsed = live.terminating_since().map_or(0, |at| input.now.seconds_since(at));
    match next_step(input, entity, live) {
        Next::Steps(steps) => {
            if steps.iter().any(Step::is_delete)
                && let Some(why) = would_lose_data(input, live)
            {
                return (vec![], None, Some(why.into()));
            }
            let effects = steps.into_iter().map(|step| Effect::Purge(token.clone(), step));
            (effects.collect(), None, None)
        }
        // Report a deletion that takes this long as stalled, because it needs attention.
        Next::Wait(why) if elapsed > STALL_SECONDS => (vec![], None, Some(why.into())),
        Next::Finalizer(why) if elapsed > FINALIZER_STALL_SECONDS => (vec![], None, Some(why)),
        Next::Wait(why) => (vec![], Some(why.into()), None),
        Next::Finalizer(why) => (vec![], Some(why), None),
        Next::Stalled(why) => (vec![], None, Some(why.into())),
    }
}

/// Why the remaining data of an entity whose purge has started must not be deleted now.
fn would_lose_data(input: &GateInput<'_>, live: LiveEntity<'_>) -> Option<String> {
    if !live.has_data() {
        return None;
    }
    let site = live.site();
    if let ArchiveState::Damaged(why) | ArchiveState::Unavailable(why) = &site.archive {
        return Some(format!(
            "its backup cannot be read ({why}); the purge resumes when the archive and its keys are available"
        ));
    }
    if let Some(why) = &site.external_read_error {
        return Some(format!("its external resources cannot be checked: {why}"));
    }
    let overridden = input.facts.request.spec.r#override.is_some();
    let (object, why) = live.first_unretainable().filter(|_| !overridden)?;
    Some(format!(
        "the data of {} outside the cluster would be destroyed, because {why}; mark or delete that object yourself",
        object.key
    ))
}

pub(super) fn set_phase(
    status: &mut DeletionRequestStatus,
    entity: &PlanEntity,
    phase: EntityPhase,
) {
    let entities = status.plan.iter_mut().flat_map(|plan| &mut plan.entities);
    for found in entities.filter(|e| e.uid == entity.uid) {
        found.phase = phase;
        // The plan's current digest applies to this entity.
        found.approved_digest = None;
    }
}

#[cfg(test)]
#[path = "purge_tests.rs"]
mod tests;
