//! Selects an entity's Backups and compares them with its live state. Pure.

use kube::ResourceExt;

use super::entity::LiveEntity;
use super::{ArchiveState, Shutdown, SiteFacts};
use crate::kinds::BackupStatus;
use crate::kinds::{Backup, PlanBackup, PlanEntity};

/// Returns the newest Backup of a Site that was created for this request.
pub fn backup_of(site: &SiteFacts) -> Option<&Backup> {
    let uid = site.uid();
    site.backups.iter().rfind(|b| b.spec.site_ref.uid.as_deref() == Some(&uid))
}

/// Parses the sequence number from a Backup's name. Numbers count per Site and request.
pub(crate) fn sequence_number(backup: &Backup) -> u64 {
    let name = backup.name_any();
    name.rsplit_once('-').and_then(|(_, number)| number.parse().ok()).unwrap_or_default()
}

/// Whether a Backup is verified and has the digest and location that a restore needs.
pub fn is_verified(backup: &Backup) -> bool {
    let status = backup.status.as_ref();
    backup.is_verified() && status.is_some_and(|s| s.digest.is_some() && s.location.is_some())
}

/// Whether the verified backup matches the live state. Returns false if that is unknown.
pub(crate) fn backup_is_current(live: LiveEntity<'_>) -> bool {
    let backed_up = backup_of(live.site())
        .filter(|b| is_verified(b))
        .and_then(|b| b.status.as_ref()?.digest.as_ref());
    let (backed_up, live_digest) = match live {
        LiveEntity::Site(site) => (backed_up, &site.live_digest),
        // Compare only the App's part of the archive, because the rest of its Site keeps changing.
        LiveEntity::App(app, _) => (backed_up.and(app.archived_digest.as_ref()), &app.live_digest),
    };
    backed_up.is_some() && backed_up == live_digest.as_ref()
}

/// Whether a verified backup is known to differ from the live state.
pub fn backup_is_outdated(live: LiveEntity<'_>) -> bool {
    let verified = backup_of(live.site()).is_some_and(is_verified);
    let known = match live {
        LiveEntity::Site(site) => site.live_digest.is_some(),
        LiveEntity::App(app, _) => app.live_digest.is_some(),
    };
    verified && known && !backup_is_current(live)
}

/// Returns why a restore cannot use the newest Backup of a Site, if the cause is permanent.
pub(crate) fn backup_damage(site: &SiteFacts) -> Option<&str> {
    if let ArchiveState::Damaged(why) = &site.archive {
        return Some(why);
    }
    backup_of(site)?.damage()
}

/// Whether the newest Backup must be replaced before the entity is purged.
pub(crate) fn needs_new_backup(live: LiveEntity<'_>) -> bool {
    backup_is_outdated(live)
        || backup_damage(live.site()).is_some()
        || backup_of(live.site()).is_some_and(lacks_data)
        || live.site().data_is_due
        || pending_final_snapshot(live).is_some_and(|(_, state)| state == Shutdown::Stopped)
}

/// Whether a Backup failed because of its snapshots or copies. Unlike a hook, they can be tried again.
fn lacks_data(backup: &Backup) -> bool {
    backup.status.as_ref().is_some_and(BackupStatus::lacks_data)
}

/// Converts a Backup to its record in the plan. Returns `None` unless it is verified.
pub(crate) fn record_of(backup: &Backup) -> Option<PlanBackup> {
    let status = backup.status.as_ref().filter(|_| backup.is_verified())?;
    Some(PlanBackup {
        name: backup.name_any(),
        location: status.location.clone()?,
        digest: status.digest.clone()?,
        objects: status.objects.unwrap_or_default(),
        keep_until_time: backup.spec.keep_until_time,
    })
}

/// The verified Backup that the plan records as the one from the start of the hold.
pub(crate) fn initial_backup_of<'a>(
    site: &'a SiteFacts,
    entity: &PlanEntity,
) -> Option<&'a Backup> {
    let name = &entity.initial_backup.as_ref()?.name;
    site.backups.iter().find(|backup| backup.name_any() == *name && is_verified(backup))
}

/// Records the newest Backup in the plan, and the one from the start of the hold if it differs.
pub(crate) fn record_backups(site: &SiteFacts, entity: &mut PlanEntity) {
    let Some(newest) = backup_of(site).and_then(record_of) else { return };
    let uid = site.uid();
    let own = site.backups.iter().filter(|b| b.spec.site_ref.uid.as_deref() == Some(&uid));
    let verified: Vec<PlanBackup> = own.filter_map(record_of).collect();
    // A Backup with the same content as its predecessor replaced a damaged archive, so it is
    // preferred.
    let same_as_first = verified.iter().take_while(|backup| backup.digest == verified[0].digest);
    let first = same_as_first.last().unwrap_or(&newest);
    // An archive outlives its Backup object, and an unreadable one may only lack a key.
    let still_best = |recorded: &PlanBackup| match site
        .backups
        .iter()
        .find(|backup| backup.name_any() == recorded.name)
    {
        Some(backup) => !is_verified(backup) && first.digest == newest.digest,
        None => true,
    };
    let recorded = entity.initial_backup.take().or(entity.backup.take());
    let initial = recorded.filter(still_best).unwrap_or_else(|| first.clone());
    entity.initial_backup = (initial.digest != newest.digest).then_some(initial);
    entity.backup = Some(newest);
}

/// Returns a PVC of the entity that needs a final snapshot. One that is still stopping comes first.
pub(crate) fn pending_final_snapshot(live: LiveEntity<'_>) -> Option<(&str, Shutdown)> {
    let all = &live.site().shutdowns;
    if all.is_empty() {
        return None;
    }
    let own = live.claims().filter_map(|claim| Some((claim.name.as_str(), *all.get(&claim.name)?)));
    own.min_by_key(|(_, state)| *state == Shutdown::Stopped)
}
