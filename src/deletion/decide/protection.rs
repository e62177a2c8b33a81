//! Protects held entities: retains their volumes, backs them up and stops their workloads. Pure.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;

use super::decision::Effect;
use super::fences;
use super::quarantine::{stopping_since, stops_workloads};
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::holder::Holder;
use crate::cluster::{EventRecord, ObjectVersion};
use crate::deletion::facts::SiteFacts;
use crate::deletion::facts::backup::{
    backup_of, initial_backup_of, is_verified, needs_new_backup, sequence_number,
};
use crate::deletion::gates::backups::{expires_early, keep_until, next_backup_at};
use crate::deletion::gates::input::{GateInput, pending_entities};
use crate::hold::workload::Edit;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DeletionRequestStatus, EntityPhase, Reason,
};

/// Extra time for which a backup is kept, so that its expiry need not be extended for each purge.
const KEEP_MARGIN_SECONDS: i64 = 86_400;

/// The maximum number of held objects that one reconcile changes.
const MAX_EDITS: usize = 500;
/// A fence takes several requests.
const MAX_FENCES: usize = 20;

/// Whether the first backups exist, so that the workloads can stop.
pub(super) fn may_stop(status: &DeletionRequestStatus) -> bool {
    // A PVC without a snapshot can be copied only after its workload has stopped.
    // The final backup closes that gate again, and the hold stays in force meanwhile.
    stopping_since(status).is_some()
        || status.conditions.get(ConditionType::BackedUp).is_some_and(|gate| {
            gate.status == ConditionStatus::True || gate.reason == Reason::DataNotStored.as_str()
        })
}

/// Retains the volumes and external data of pending entities, and stops their workloads once all
/// are backed up. Reverted changes are reapplied a few times, with an event for a reactivated
/// workload.
pub(super) fn retain_and_quarantine(
    input: &GateInput<'_>,
    status: &DeletionRequestStatus,
    events: &mut Vec<EventRecord>,
) -> Vec<Effect> {
    let backed_up = may_stop(status);
    let uid = input.facts.request_uid();
    let stops = stops_workloads(input);
    let mut orders = vec![];
    let mut edits: BTreeMap<String, Edit> = BTreeMap::new();
    for (_, live) in pending_entities(input) {
        // Wait for the marker, because the entity's controllers would otherwise revert the edits.
        let Some(live) = live.filter(|live| live.deletion_by(&uid).is_some()) else { continue };
        let site = live.site().site.name_any();
        for held in live.held() {
            let keep = held.keep(&Holder::request(&uid), &site).map(|edit| (edit, None));
            let stop = || {
                held.stop(&Holder::request(&uid)).filter(|_| {
                    backed_up
                        && stops
                        && !(held.was_stopped() && fences::is_fenced(live, held, &uid))
                })
            };
            if let Some((edit, event)) = keep.or_else(stop) {
                edits.entry(held.precondition.uid.clone()).or_insert(edit);
                events.extend(event);
            }
        }
        for edit in live.external().into_iter().filter_map(|object| object.keep(&uid)) {
            edits.entry(edit.precondition.uid.clone()).or_insert(edit);
        }
        // An operator may delete Pods and PVCs when it pauses, so all volumes must be retained first.
        let is_retained =
            live.held().all(|held| held.keep(&Holder::request(&uid), &site).is_none());
        let pausable = live.pausable().into_iter().filter(|_| backed_up && stops && is_retained);
        for edit in pausable.filter_map(|object| object.pause(&uid)) {
            edits.entry(edit.precondition.uid.clone()).or_insert(edit);
        }
        if backed_up && stops && is_retained {
            orders.extend(fences::raise(input, live));
        }
    }
    orders.truncate(MAX_FENCES);
    edits.into_values().take(MAX_EDITS).map(Effect::Edit).chain(orders).collect()
}

pub(super) fn backups(input: &GateInput<'_>) -> Vec<Effect> {
    let uid = input.facts.request_uid();
    let keep = keep_until(input);
    let mut effects: Vec<Effect> = vec![];
    for entity in &input.plan.entities {
        if matches!(entity.phase, EntityPhase::Purged | EntityPhase::Released) {
            continue;
        }
        let Some(live) = input.facts.live(entity).filter(|live| !live.has_started(entity)) else {
            continue;
        };
        // Retain the volumes first, so that the backup records them as retained.
        if live.held().any(|h| h.keep(&Holder::request(&uid), &entity.name).is_some()) {
            continue;
        }
        let site = live.site();
        let newest = backup_of(site);
        let current = newest.filter(|_| !needs_new_backup(live));
        for backup in initial_backup_of(site, entity).into_iter().chain(current) {
            if is_verified(backup) && expires_early(backup, keep) {
                let until = keep.plus_seconds(KEEP_MARGIN_SECONDS);
                effects.push(Effect::KeepLonger { backup: ObjectVersion::of(backup), until });
            }
        }
        match newest {
            Some(_) if current.is_some() => {}
            // Back off, because the backups keep becoming outdated or unreadable.
            Some(_) if next_backup_at(input, live).is_some() => {}
            _ => effects.push(new_backup(input, site)),
        }
    }
    // Apps of the same Site share its backup.
    let mut seen = BTreeSet::new();
    effects.retain(|effect| match effect {
        Effect::CreateBackup { name, .. } => seen.insert(name.clone()),
        Effect::KeepLonger { backup, .. } => seen.insert(backup.name.clone()),
        _ => true,
    });
    effects
}

pub(super) fn new_backup(
    input: &GateInput<'_>,
    site: &crate::deletion::facts::SiteFacts,
) -> Effect {
    Effect::CreateBackup {
        name: backup_name(site, &input.facts.request_uid()),
        site: site.site.name_any(),
        keep_until: keep_until(input)
            .plus_seconds(input.head.retention_seconds)
            .plus_seconds(KEEP_MARGIN_SECONDS),
    }
}

/// Returns the name of a Site's next Backup. The name is deterministic, so a crash creates no
/// duplicate. The number follows the highest existing one, because old Backups are pruned.
fn backup_name(site: &SiteFacts, request_uid: &str) -> String {
    let digest = digest_of(format!("{request_uid}/{}", site.uid()).as_bytes());
    let short = digest.trim_start_matches("sha256:").get(..10).unwrap_or_default();
    let last = site.backups.iter().map(sequence_number).max().unwrap_or_default();
    format!("{}-{short}-{}", site.site.name_any(), last + 1)
}
