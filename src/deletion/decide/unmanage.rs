//! Decides on an approved request with the action `Release`, which removes Sites or some of their
//! namespaces from Reprieve. It deletes only Site and App objects, one Site at a time. Pure.

use kube::{Resource, ResourceExt};

use super::decision::{
    Decision, Effect, REQUEUE_BLOCKED, REQUEUE_NEXT_STEP, end, first_closed, progress,
    set_progress_conditions,
};
use super::purge::set_phase;
use super::step::{Next, UnmanageStep, finalizers_of, mark, without_ours};
use crate::cluster::ObjectVersion;
use crate::deletion::facts::entity::deletion_of;
use crate::deletion::facts::request::Ending;
use crate::deletion::facts::{Facts, SiteFacts};
use crate::deletion::gates::approvals::record_objections;
use crate::deletion::gates::input::GateInput;
use crate::deletion::gates::token::permit_release;
use crate::deletion::plan::summary;
use crate::kinds::format::counted;
use crate::kinds::{
    Deletion, DeletionPhase, DeletionRequestStatus, EntityPhase, PlanEntity, Reason, RequestState,
    names,
};

pub(super) fn decide(
    input: &GateInput<'_>,
    mut status: DeletionRequestStatus,
    ending: Option<Ending>,
) -> Decision {
    let (facts, entities) = (input.facts, &input.plan.entities);
    let first = |phase| entities.iter().find(|entity| entity.phase == phase);
    let (mut effects, mut waits, mut stalled) = (vec![], None, None);
    match (first(EntityPhase::Held), first(EntityPhase::Planned), ending) {
        // Finish a started release even after a cancel, because a Site cannot be half managed.
        (Some(entity), _, ending) => {
            if ending.is_some() {
                record_objections(facts, &mut status);
            }
            match (next(facts, entity), permit_release(input, entity)) {
                (None, _) => set_phase(&mut status, entity, EntityPhase::Released),
                (Some(Next::Steps(steps)), Some(token)) => {
                    let effect = |step| Effect::Unmanage(token.clone(), entity.uid.clone(), step);
                    effects.extend(steps.into_iter().map(effect));
                }
                (Some(Next::Steps(_)), None) => {
                    stalled = Some(format!(
                        "{entity} is under a legal hold; the release resumes when it is lifted"
                    ));
                }
                (Some(Next::Wait(why)), _) => waits = Some(why),
                (Some(Next::Finalizer(why)), _) => stalled = Some(why.to_string()),
                (Some(Next::Stalled(why)), _) => stalled = Some(why),
            }
        }
        (None, None, _) => {
            let message = match &facts.request.spec.namespaces {
                Some(some) => format!(
                    "namespaces {} released from {}",
                    some.join(", "),
                    summary::names(entities)
                ),
                None => format!("{} released from Reprieve", summary::names(entities)),
            } + match entities.iter().all(|it| it.namespaces.is_empty()) {
                true => "",
                false => "; the namespaces and their objects were not deleted",
            };
            let (state, reason) = (RequestState::Completed, Reason::ReleasedFromReprieve);
            return end(facts, status, Ending { state, reason, message }, input.now);
        }
        (None, Some(_), Some(ending)) => {
            let released = progress(input.plan).released;
            let message = format!("{}; {} released", ending.message, counted(released, "Site"));
            let state = if released == 0 { ending.state } else { RequestState::Cancelled };
            return end(facts, status, Ending { state, message, ..ending }, input.now);
        }
        // Record the start first. The write fails if the request was cancelled in the meantime.
        (None, Some(entity), None) => match first_closed(input, &status) {
            Some((_, why)) => waits = Some(why.text),
            None => set_phase(&mut status, entity, EntityPhase::Held),
        },
    }
    status.progress = status.plan.as_ref().map(progress);
    let blocker = stalled.as_deref().or(waits.as_deref());
    let requeue = if blocker.is_some() { REQUEUE_BLOCKED } else { REQUEUE_NEXT_STEP };
    status.message =
        Some(format!("{}: {}", summary::names(entities), blocker.unwrap_or("releasing")));
    set_progress_conditions(input, &mut status, true, stalled);
    Decision { effects, status, events: vec![], requeue: Some(requeue) }
}

/// Returns the next steps, or `None` if the release is complete. The Apps go first, because the guard
/// and the controllers find them through the label of their namespace.
fn next(facts: &Facts, entity: &PlanEntity) -> Option<Next<UnmanageStep>> {
    let live = facts.live(entity)?.site();
    let releasing = mark(&facts.request.name_any(), &facts.request_uid(), DeletionPhase::Releasing);
    let (site, is_marked) = (ObjectVersion::of(&live.site), live.deletion() == Some(&releasing));
    if let Some(other) = live.deletion().filter(|_| !is_marked) {
        return Some(Next::Stalled(format!(
            "{entity} is held by DeletionRequest {}",
            other.request_ref.name
        )));
    }
    let last = || match &facts.request.spec.namespaces {
        Some(named) => shrink(live, named).map(|step| Next::Steps(vec![step])),
        None => Some(remove(&live.site, live.deletion(), &releasing)),
    };
    let work =
        remove_apps(live, entity, &releasing).or_else(|| unlabel(live, entity)).or_else(last);
    match (work, is_marked) {
        (Some(work), true) => Some(work),
        (Some(_), false) => {
            Some(Next::Steps(vec![UnmanageStep::Mark(None, site, Some(releasing))]))
        }
        (None, true) => Some(Next::Steps(vec![UnmanageStep::Mark(None, site, None)])),
        (None, false) => None,
    }
}

fn remove_apps(
    live: &SiteFacts,
    entity: &PlanEntity,
    releasing: &Deletion,
) -> Option<Next<UnmanageStep>> {
    let planned = live
        .apps
        .iter()
        .filter(|app| entity.apps.iter().any(|it| app.uid().as_ref() == Some(&it.uid)));
    let (mut steps, mut waiting) = (vec![], None);
    for app in planned {
        match remove(app, deletion_of(app), releasing) {
            Next::Steps(more) => steps.extend(more),
            other => waiting = Some(other),
        }
    }
    if steps.is_empty() { waiting } else { Some(Next::Steps(steps)) }
}

/// Returns the next step that removes a Site or App object.
fn remove<K: Resource<DynamicType = ()>>(
    object: &K,
    marked: Option<&Deletion>,
    releasing: &Deletion,
) -> Next<UnmanageStep> {
    let (namespace, version) = (object.namespace(), ObjectVersion::of(object));
    let step = if marked != Some(releasing) {
        UnmanageStep::Mark(namespace, version, Some(releasing.clone()))
    } else if object.meta().deletion_timestamp.is_none() {
        UnmanageStep::Orphan(namespace, version)
    } else if let Some(remaining) = without_ours(object.finalizers()) {
        UnmanageStep::Finish(namespace, version, remaining)
    } else if object.finalizers() == ["orphan"] {
        return Next::Wait(
            "waiting for the garbage collector to remove owner references".to_owned(),
        );
    } else {
        return finalizers_of(object);
    };
    Next::Steps(vec![step])
}

fn unlabel(live: &SiteFacts, entity: &PlanEntity) -> Option<Next<UnmanageStep>> {
    let labelled = live.namespaces.iter().filter(|namespace| {
        namespace.labels().get(names::LABEL_SITE) == Some(&entity.name)
            && entity.namespaces.iter().any(|it| namespace.uid().as_ref() == Some(&it.uid))
    });
    let steps: Vec<_> = labelled.map(|it| UnmanageStep::Unlabel(ObjectVersion::of(it))).collect();
    (!steps.is_empty()).then_some(Next::Steps(steps))
}

/// Removes namespaces from the Site. The status goes first, because the schema keeps a namespace in
/// the spec while the status has it.
fn shrink(live: &SiteFacts, named: &[String]) -> Option<UnmanageStep> {
    let site = ObjectVersion::of(&live.site);
    let owned = live.site.status.iter().flat_map(|status| status.namespaces.clone());
    let (gone, owned): (Vec<_>, Vec<_>) = owned.partition(|it| named.contains(&it.name));
    if !gone.is_empty() {
        return Some(UnmanageStep::SetOwned(site, owned));
    }
    let (gone, listed): (Vec<_>, Vec<_>) =
        live.site.namespace_names().into_iter().partition(|name| named.contains(name));
    (!gone.is_empty()).then_some(UnmanageStep::SetListed(site, listed))
}
