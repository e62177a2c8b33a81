//! Releases a request's entities by reverting the hold on everything that still exists. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::decision::{
    Decision, Effect, REQUEUE_BUSY, end, hold_mark, progress, set_progress_conditions, target,
};
use super::purge::{resume, set_phase};
use super::{fences, quarantine};
use crate::cluster::EventRecord;
use crate::cluster::objects::holder::Holder;
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::external::object::ExternalObject;
use crate::deletion::facts::request::{Ending, recorded_ending};
use crate::deletion::gates::approvals::record_objections;
use crate::deletion::gates::input::GateInput;
use crate::hold::volumes::cancel;
use crate::hold::workload::{Edit, HeldKind, HeldObject};
use crate::kinds::format::counted;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DeletionPhase, DeletionRequestStatus, EntityPhase,
    NamespaceRef, PlanEntity, Reason, RequestState, names,
};

pub(super) fn release(
    input: &GateInput<'_>,
    mut status: DeletionRequestStatus,
    ending: Ending,
) -> Decision {
    let uid = input.facts.request_uid();
    let kind = input.facts.request.spec.target.kind;
    let (mut effects, mut events) = (vec![], vec![]);
    let mut remaining = 0;
    let mut stalled = None;
    // Finish a partly deleted entity last, so that it cannot block the release of the others.
    let (mut finish, mut waits) = (vec![], None);
    let mut orphaned = BTreeSet::new();
    // Collect the namespaces where a purge has started, because garbage collection may be ongoing.
    let purged: BTreeSet<&NamespaceRef> = (input.plan.entities.iter())
        .filter(|e| matches!(e.phase, EntityPhase::Purging | EntityPhase::Purged))
        .flat_map(|e| &e.namespaces)
        .collect();
    let purged = |e: &PlanEntity| e.namespaces.iter().any(|n| purged.contains(n));
    for entity in &input.plan.entities {
        let Some(live) = input.facts.live(entity) else {
            let finished = matches!(entity.phase, EntityPhase::Purged | EntityPhase::Released);
            if !finished && !input.facts.is_gone(entity) {
                stalled = stalled.or(Some(unreachable_app_message(entity)));
                remaining += 1;
            }
            if let Some(site) = entity.site.as_ref().filter(|_| !finished) {
                orphaned.insert(&site.name);
                continue;
            }
            // Restart the workloads and revert the volumes, because the Site was or will be
            // recreated.
            let behind = input.facts.left_behind.get(&entity.name).into_iter().flatten();
            let recreated =
                input.facts.sites.get(&entity.name).filter(|_| !finished).map(LiveEntity::Site);
            let disks = recreated.into_iter().flat_map(|site| site.disks_to_release(false));
            let mut edits = restore_original(behind.chain(disks), &uid, &mut events);
            let external =
                recreated.map(|site| site.external_to_release(false)).unwrap_or_default();
            edits.extend(unmark_external(&external, &uid, &mut events));
            remaining += i64::from(!edits.is_empty());
            effects.extend(edits);
            continue;
        };
        let is_purging = entity.phase == EntityPhase::Purging && live.has_started(entity);
        // A legal hold would keep the request open, and that blocks a restore. Give up the purge instead.
        if is_purging && live.hold_on_purge().is_some() && live.meta().deletion_timestamp.is_none()
        {
            for own in status
                .plan
                .iter_mut()
                .flat_map(|it| &mut it.entities)
                .filter(|it| it.uid == entity.uid)
            {
                (own.phase, own.purged_time) = (EntityPhase::Held, Some(input.now));
            }
            remaining += 1;
            continue;
        }
        if is_purging {
            let (more, wait, held) = resume(input, entity, live);
            finish.extend(more);
            waits = waits.or(wait.map(|why| format!("{entity}: {why}")));
            stalled = stalled.or(held.map(|it| it.to_string()));
            remaining += 1;
            continue;
        }
        // Return to `Held` first. A DELETE that is still in flight must get a conflict before a
        // volume returns to a policy that would delete it.
        if live.deletion_by(&uid).is_some_and(|d| d.phase == DeletionPhase::Purging) {
            effects.push(Effect::Hold(target(live), hold_mark(input)));
            // Effects are discarded until the ending is recorded (see below), so keep the phase
            // until then.
            if recorded_ending(&status).is_some() {
                set_phase(&mut status, entity, EntityPhase::Held);
            }
            remaining += 1;
            continue;
        }
        // Revert the objects first and remove the markers last. The markers keep the controllers
        // paused, and show after a crash that the release is incomplete.
        // Kubernetes may still be deleting the objects of a partly deleted Site, so its data stays retained.
        let is_whole = entity.purged_time.is_none();
        let disks = live.disks_to_release(purged(entity)).filter(|_| is_whole);
        let mut edits = fences::lift(live, &uid);
        let has_fence = !edits.is_empty();
        edits.extend(restore_original(
            live.workloads().chain(disks).chain(live.copies()),
            &uid,
            &mut events,
        ));
        let mut external = live.external_to_release(purged(entity));
        // A fence keeps its pause in the same record, which must outlast it.
        external.retain(|it| !has_fence && (is_whole || it.mechanisms.is_empty()));
        edits.extend(unmark_external(&external, &uid, &mut events));
        let unread = live
            .site()
            .external_read_error
            .as_ref()
            .filter(|_| entity.external_count > 0 || entity.paused > 0);
        if !edits.is_empty() {
            effects.extend(edits);
            remaining += 1;
        } else if let Some(why) = unread {
            stalled = stalled.or(Some(format!(
                "the hold on the external resources of {entity} cannot be ended: {why}"
            )));
            remaining += 1;
        } else if live.is_marked(&uid) {
            effects.push(Effect::Release(target(live)));
            remaining += 1;
        } else if !matches!(entity.phase, EntityPhase::Purged | EntityPhase::Released) {
            set_phase(&mut status, entity, EntityPhase::Released);
            events.extend(still_retained_event(entity, live, &uid));
        }
    }
    if remaining == 0 {
        // Workloads that still refer to this request belonged to Apps whose deletion bypassed the
        // guard. Volumes stay retained, because they may belong to a purged App.
        let sites = orphaned.into_iter().filter_map(|site| input.facts.sites.get(site));
        for site in sites.map(LiveEntity::Site) {
            let edits = restore_original(site.workloads().chain(site.copies()), &uid, &mut events);
            remaining += i64::from(!edits.is_empty());
            effects.extend(edits);
        }
    }
    if remaining == 0 {
        status.progress = status.plan.as_ref().map(progress);
        let p = status.progress.clone().unwrap_or_default();
        let partly = input
            .plan
            .entities
            .iter()
            .find(|it| it.purged_time.is_some() && it.phase != EntityPhase::Purged);
        let tail = if let Some(entity) = partly {
            format!(
                "{entity} is partly deleted, and {} completely (use a Restore for recovery)",
                counted(p.purged, kind)
            )
        } else if p.purged == 0 {
            "nothing was deleted".to_owned()
        } else {
            format!("{} already deleted (use a Restore for recovery)", counted(p.purged, kind))
        };
        let released = counted(p.released, kind);
        let message = format!("{}; {released} back in service, {tail}", ending.message);
        // `Refused` implies that nothing was deleted.
        let state =
            if p.purged == 0 && partly.is_none() { ending.state } else { RequestState::Cancelled };
        let mut decision = end(input.facts, status, Ending { state, message, ..ending }, input.now);
        events.append(&mut decision.events);
        return Decision { events, ..decision };
    }
    effects.extend(finish);
    let why = waits.map(|why| format!("; {why}")).unwrap_or_default();
    let remaining = format!("{} left to release or finish purging{why}", counted(remaining, kind));
    status.message = Some(format!("{}; {remaining}", ending.message));
    set_progress_conditions(input, &mut status, true, stalled);
    let mut requeue = REQUEUE_BUSY;
    if recorded_ending(&status).is_none() {
        // Record the ending before the first release, so that nothing is held again.
        let generation = input.facts.request.metadata.generation;
        let Ending { reason, message, .. } = ending;
        let fails = ConditionStatus::False;
        let type_ = ConditionType::Succeeded;
        status.conditions.set(type_, fails, reason, message, generation, input.now);
        record_objections(input.facts, &mut status);
        quarantine::report_release(input, &mut status);
        effects.clear();
        events.clear();
        requeue = Duration::ZERO;
    }
    Decision { effects, status, events, requeue: Some(requeue) }
}

/// Returns an event for volumes that stay retained, because reverting their policy could delete
/// them.
fn still_retained_event(
    entity: &PlanEntity,
    live: LiveEntity<'_>,
    request_uid: &str,
) -> Option<EventRecord> {
    let kept = live.disks().filter(|disk| disk.is_held_by(&Holder::request(request_uid)));
    let kept: Vec<String> = kept.map(HeldObject::describe).collect();
    let first = kept.first()?;
    let more = match kept.len() {
        1 => String::new(),
        all => format!(" and {} more", all - 1),
    };
    let text = format!(
        "{first}{more} of {entity}: still retained until no backup needs the data, because the \
         PVC or VolumeSnapshot is being deleted or may belong to a purged App"
    );
    Some(EventRecord::warning(Reason::ChangedWhileHeld, text))
}

/// Explains why an existing App cannot be released. Its held objects are only found through its
/// Site.
fn unreachable_app_message(entity: &PlanEntity) -> String {
    let namespace = entity.namespaces.first().map_or("", |namespace| &namespace.name);
    let site = entity.site.as_ref().map_or("", |site| &site.name);
    format!(
        "the hold of {entity} cannot be ended because its namespace no longer belongs to a Site; adopt the \
         namespace again: kubectl annotate namespace {namespace} {}={site}",
        names::ANNOTATION_ADOPT
    )
}

/// Returns the edits that revert the hold on these objects. Copied hold records are removed after
/// the originals, because a controller could otherwise copy them again.
fn restore_original<'a>(
    held: impl Iterator<Item = &'a HeldObject>,
    request_uid: &str,
    events: &mut Vec<EventRecord>,
) -> Vec<Effect> {
    let (mut edits, mut copies): (BTreeMap<&str, Edit>, Vec<Edit>) = Default::default();
    for held in held {
        match cancel(held, request_uid) {
            Some((edit, _)) if held.kind == HeldKind::Copy => copies.push(edit),
            Some((edit, event)) => {
                edits.insert(&held.precondition.uid, edit);
                events.extend(event);
            }
            None => {}
        }
    }
    let edits = if edits.is_empty() { copies } else { edits.into_values().collect() };
    edits.into_iter().map(Effect::Edit).collect()
}

/// Reverts the marks that the hold has set on these external resources.
fn unmark_external(
    objects: &[&ExternalObject],
    request_uid: &str,
    events: &mut Vec<EventRecord>,
) -> Vec<Effect> {
    let mut effects = vec![];
    for (edit, event) in objects.iter().filter_map(|object| object.release(request_uid)) {
        effects.push(Effect::Edit(edit));
        events.extend(event);
    }
    effects
}
