//! Keeps a Site that moves to another cluster from running in both. Pure.

use kube::ResourceExt;

use super::decision::{Decision, Effect, REQUEUE_BLOCKED};
use super::protection::{new_backup, retain_and_quarantine};
use crate::cluster::EventRecord;
use crate::deletion::facts::backup::backup_of;
use crate::deletion::facts::request::Ending;
use crate::deletion::gates::input::{GateInput, pending_entities};
use crate::deletion::plan::NAMES_SHOWN;
use crate::kinds::format::listed;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DeletionRequestStatus, Plan, Reason, RequestState,
    Time,
};

/// Refuses a move before its outage, if the hold would wait for Pods that it cannot stop.
pub(super) fn refusal(plan: &Plan) -> Option<Ending> {
    let entity = plan.entities.iter().find(|it| !it.runs_on.is_empty())?;
    let message = format!(
        "{entity} cannot move, because a hold cannot stop the Pods of {}; remove those first",
        listed(&entity.runs_on, NAMES_SHOWN)
    );
    Some(Ending { state: RequestState::Refused, reason: Reason::CannotMove, message })
}

/// Replaces the hold's Backups by one that starts after the last Pod has gone, because nothing written later reaches
/// the other cluster. Returns whether that one has yet to be created.
pub(super) fn order_last_backup(
    input: &GateInput<'_>,
    status: &DeletionRequestStatus,
    effects: &mut Vec<Effect>,
) -> bool {
    let is_due = input.facts.request.spec.r#move && status.retention.is_none();
    let quarantined = status.conditions.get(ConditionType::Quarantined).filter(|_| is_due);
    let live = pending_entities(input).find_map(|(_, live)| live);
    let (Some(quarantined), Some(live)) = (quarantined, live) else { return false };

    // Times are whole seconds, so only a later second is certainly later.
    let follows_stop = |time: Time| {
        quarantined.status == ConditionStatus::True && time > quarantined.last_transition_time
    };
    let created = backup_of(live.site()).and_then(ResourceExt::creation_timestamp);
    if created.is_some_and(|it| follows_stop(Time::from(&it))) {
        return false;
    }

    effects.retain(|it| !matches!(it, Effect::CreateBackup { .. }));
    effects.extend(follows_stop(input.facts.api_time).then(|| new_backup(input, live.site())));
    true
}

/// Whether an ending would start a tenant that may run in the other cluster.
pub(super) fn would_run_twice(input: &GateInput<'_>) -> bool {
    input.facts.request.has_handed_over() && pending_entities(input).next().is_some()
}

/// Neither releases nor purges. The ending is not recorded, so the purge continues if its cause goes away.
pub(super) fn stay_stopped(
    input: &GateInput<'_>,
    mut status: DeletionRequestStatus,
    ending: &Ending,
) -> Decision {
    let request = &input.facts.request;
    let why = format!(
        "the tenant stays stopped, because it may run in the other cluster. It would otherwise start, as the request ends ({}). To start \
         the tenant here, make sure that it cannot run there, and run `kubectl reprieve cancel {} --not-moved`",
        ending.message,
        request.name_any()
    );

    let before = status.conditions.get(ConditionType::Stalled);
    let is_new = before.is_none_or(|it| it.reason != Reason::HandedOver.as_str());
    let mut events = Vec::from_iter(is_new.then(|| EventRecord::warning(Reason::HandedOver, &why)));
    let effects = retain_and_quarantine(input, &status, &mut events);

    let (stalled, generation) =
        (Some((Reason::HandedOver, why.as_str())), request.metadata.generation);
    status.conditions.unset(ConditionType::Reconciling);
    status.conditions.set_abnormal(ConditionType::Stalled, stalled, generation, input.now);
    status.message = Some(why);
    Decision { effects, status, events, requeue: Some(REQUEUE_BLOCKED) }
}
