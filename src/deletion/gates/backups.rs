//! Gate 5: the backups that a purge depends on. Pure.

use kube::ResourceExt;

use super::input::{GateInput, Verdict, effective_policies, pending_entities};
use super::{drills, stored_data};
use crate::cluster::objects::holder::Holder;
use crate::deletion::facts::backup::{
    backup_damage, backup_is_outdated, backup_of, initial_backup_of, is_verified, needs_new_backup,
    pending_final_snapshot, sequence_number,
};
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::{ArchiveState, PriorPurge, Shutdown};
use crate::kinds::format::counted;
use crate::kinds::{
    Backup, ConditionStatus, ConditionType, Conditions, PlanEntity, Reason, RequestState, Time,
};

/// The number of Backups that are created without a delay when they keep becoming outdated.
const IMMEDIATE_BACKUPS: u64 = 4;
/// The first delay after that, in seconds. It doubles with each Backup.
const FIRST_DELAY_SECONDS: i64 = 15;
/// The maximum delay, in seconds.
const MAX_DELAY_SECONDS: i64 = 3600;

/// Returns when to create the next Backup of a Site whose Backups keep becoming outdated or
/// unreadable. The delay keeps them from filling the store. `None` means immediately.
pub(crate) fn next_backup_at(input: &GateInput<'_>, live: LiveEntity<'_>) -> Option<Time> {
    let newest = backup_of(live.site()).filter(|_| needs_new_backup(live))?;
    let more = sequence_number(newest).checked_sub(IMMEDIATE_BACKUPS)?;
    let created = Time::from(&newest.creation_timestamp()?);
    let pause = MAX_DELAY_SECONDS.min(FIRST_DELAY_SECONDS << more.min(8));
    Some(created.plus_seconds(pause)).filter(|at| input.facts.api_time < *at)
}

fn outdated(input: &GateInput<'_>, live: LiveEntity<'_>, entity: &PlanEntity) -> String {
    let changed = match live.changed() {
        [] => String::new(),
        [first] => format!(" ({first})"),
        [first, more @ ..] => format!(" ({first} and {} more)", more.len()),
    };
    match next_backup_at(input, live) {
        None => {
            format!(
                "{entity} has changed since its backup{changed}; a new backup is created before \
                 the purge"
            )
        }
        Some(at) => format!(
            "{entity} keeps changing{changed}, so every backup is immediately outdated; the next \
             one is created at {at}; stop the writer or cancel the request"
        ),
    }
}

/// Closes the gate if the archive of this entity is known to be unusable.
fn unreadable(input: &GateInput<'_>, live: LiveEntity<'_>, entity: &PlanEntity) -> Option<Verdict> {
    if let ArchiveState::Unavailable(why) = &live.site().archive {
        let message = format!("the backup of {entity} cannot be read now: {why}");
        return Some(Verdict::closed(Reason::StoreUnavailable, message));
    }
    let why = backup_damage(live.site())?;
    let when =
        next_backup_at(input, live).map_or("before the purge".to_owned(), |at| format!("at {at}"));
    let message =
        format!("the backup of {entity} cannot be restored ({why}); a new one is created {when}");
    Some(Verdict::closed(Reason::BackupUnreadable, message))
}

/// Closes the gate while an external resource of this entity may lack its mark.
fn unmarked(live: LiveEntity<'_>, entity: &PlanEntity, request_uid: &str) -> Option<Verdict> {
    if let Some(why) = &live.site().external_read_error {
        let message = format!("the external resources of {entity} cannot be checked: {why}");
        return Some(Verdict::closed(Reason::ComparisonFailed, message));
    }
    let object = live.external().into_iter().find(|object| object.keep(request_uid).is_some())?;
    let message = format!("{} of {entity} is being marked to be retained", object.key);
    Some(Verdict::closed(Reason::ExternalNotRetained, message))
}

/// Whether a Backup could expire too early after a purge that happens now.
pub(crate) fn expires_early(backup: &Backup, keep_until: Time) -> bool {
    backup.spec.keep_until_time.is_none_or(|until| until < keep_until)
}

/// Returns the time until which a backup must be kept if its entity is purged now.
pub(crate) fn keep_until(input: &GateInput<'_>) -> Time {
    let keep =
        effective_policies(input).iter().map(|p| p.backup.keep_seconds).max().unwrap_or(i64::MAX);
    input.now.plus_seconds(keep)
}

/// Gate 5: every entity has a verified backup that is kept long enough, and the purge would delete
/// no volume and no external data.
pub(super) fn backed_up(input: &GateInput<'_>) -> Verdict {
    if !matches!(input.state, RequestState::Held | RequestState::Purging) {
        return Verdict::deferred();
    }
    if let PriorPurge::Unknown(why) = &input.facts.prior_purge {
        let message = format!("the ledger in the backup store is unavailable: {why}");
        return Verdict::closed(Reason::StoreUnavailable, message);
    }
    let total = input.plan.entities.len();
    let mut missing = vec![];
    for (entity, live) in pending_entities(input) {
        let Some(live) = live else { return Verdict::deferred() };
        let uid = input.facts.request_uid();
        if let Some(disk) =
            live.held().find(|h| h.keep(&Holder::request(&uid), &entity.name).is_some())
        {
            let message = format!("{} of {entity} is being set to Retain", disk.describe());
            return Verdict::closed(Reason::VolumeNotRetained, message);
        }
        if let Some(closed) =
            unreadable(input, live, entity).or_else(|| unmarked(live, entity, &uid))
        {
            return closed;
        }
        if let Some(why) = live.read_error() {
            let message = format!("{entity} cannot be compared with its backup: {why}");
            return Verdict::closed(Reason::ComparisonFailed, message);
        }
        if backup_is_outdated(live) {
            return Verdict::closed(Reason::BackupOutdated, outdated(input, live, entity));
        }
        if let Some((claim, state)) = pending_final_snapshot(live) {
            let message = match state {
                Shutdown::Stopping => {
                    format!("waiting for the Pods of PVC {claim} to stop before its final backup")
                }
                Shutdown::Stopped => format!("taking the final backup of PVC {claim}"),
            };
            return Verdict::closed(Reason::WaitingForSnapshots, message);
        }
        match backup_of(live.site()) {
            _ if live.site().data_is_due => {
                missing.push(format!(
                    "the data of {entity} is copied and checked again before the purge"
                ));
            }
            Some(backup) if is_verified(backup) => {
                let keep = keep_until(input);
                let mut both = initial_backup_of(live.site(), entity).into_iter().chain([backup]);
                if let Some(short) = both.find(|backup| expires_early(backup, keep)) {
                    missing.push(format!(
                        "the expiry of Backup {} must be extended",
                        short.name_any()
                    ));
                }
            }
            Some(backup) => {
                if let Some(failed) = failure(backup) {
                    let message = format!("Backup {}: {failed}", backup.name_any());
                    return Verdict::closed(Reason::BackupFailed, message);
                }
                missing.push(format!("Backup {} is in progress", backup.name_any()));
            }
            None => missing.push(format!("{entity} has no backup yet")),
        }
    }
    match missing.first() {
        Some(first) => Verdict::closed(
            Reason::BackingUp,
            format!("{} of {} not backed up yet; {first}", missing.len(), counted(total, "entity")),
        ),
        None => {
            stored_data::missing(input).or_else(|| drills::missing(input)).unwrap_or_else(|| {
                Verdict::open(Reason::BackupsVerified, "every entity has a verified backup")
            })
        }
    }
}

fn failure(backup: &Backup) -> Option<String> {
    let conditions = &backup.status.as_ref()?.conditions;
    [ConditionType::Succeeded, ConditionType::Verified].into_iter().find_map(|type_| {
        let condition = conditions.get(type_)?;
        (condition.status == ConditionStatus::False).then(|| condition.message.clone())
    })
}
