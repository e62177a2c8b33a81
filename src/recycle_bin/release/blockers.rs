//! Finds the reasons why a volume must stay retained. Any uncertainty is such a reason. Pure
//! functions.

use std::collections::BTreeSet;

use kube::ResourceExt;

use super::facts::{Facts, RetainedVolume, Used};
use crate::cluster::objects::hold_record::OriginalState;
use crate::cluster::objects::holder::Holder;
use crate::hold::gate::check_unshared;
use crate::kinds::{
    Backup, DeletionRequest, EntityPhase, HeldBackup, Site, SiteState, TargetKind, Time, names,
};
use crate::store::{CatalogueEntry, Purge, emptied};

/// An archive that was modified up to this long after a purge may have been started before it.
const UPLOAD_MARGIN_SECONDS: i64 = 86_400;

/// The reason why a volume does not get its original policy back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// Something needs the volume. An announced release is withdrawn.
    Needed(String),
    /// The need cannot be determined right now. An announced release is postponed.
    Unknown(String),
}

fn needed(why: impl Into<String>) -> Option<Blocker> {
    Some(Blocker::Needed(why.into()))
}

fn unknown(why: impl Into<String>) -> Option<Blocker> {
    Some(Blocker::Unknown(why.into()))
}

/// Checks that the volume can get its original policy back. Emptying it needs none of this.
fn by_original_policy(volume: &RetainedVolume) -> Option<Blocker> {
    let Some(original) =
        OriginalState::of(&volume.value).filter(|original| !original.holders.is_empty())
    else {
        return needed(format!(
            "annotation {} is invalid or names no DeletionRequest",
            names::ANNOTATION_FORMER
        ));
    };
    if original.reclaim_policy.is_none() {
        return needed("its original policy was not recorded");
    }
    check_unshared(&volume.value, volume.shared_with.as_deref()).err().and_then(needed)
}

/// Checks the volume's metadata, regardless of whether the volume is in use.
pub fn by_metadata(volume: &RetainedVolume) -> Option<Blocker> {
    let metadata = &volume.value["metadata"];
    if !metadata["deletionTimestamp"].is_null() {
        return needed("it is being deleted");
    }
    let keep = metadata["annotations"][names::ANNOTATION_KEEP_DISK].as_str()?;
    needed(format!("annotation {} is set: {keep}", names::ANNOTATION_KEEP_DISK))
}

/// Checks everything that can be decided from the volume alone, without the store.
pub fn own_blocker(volume: &RetainedVolume) -> Option<Blocker> {
    if let Some(why) = by_metadata(volume) {
        return Some(why);
    }
    let phase = volume.value["status"]["phase"].as_str().unwrap_or("unset");
    let free = volume.is_content() || ["Released", "Available", "Failed"].contains(&phase);
    if volume.used != Used::Bound && !free {
        return needed(format!("its status.phase is {phase}"));
    }
    let (reference, kind) =
        (volume.reference(), if volume.is_content() { "VolumeSnapshot" } else { "PVC" });
    let (Some(namespace), Some(name)) =
        (reference["namespace"].as_str(), reference["name"].as_str())
    else {
        // Kubernetes deletes no available volume, whatever its policy is.
        return needed(format!("it is not reserved for a {kind}, so any {kind} could bind it"))
            .filter(|_| phase != "Available");
    };
    match volume.used {
        Used::No | Used::Bound => None,
        Used::Awaited => needed(format!("{kind} {namespace}/{name} exists but is not bound to it")),
    }
}

/// Returns the first reason to keep a volume retained. A volume in use is checked like an unused
/// one: while a backup from before the purge exists, the Site may be deleted again and restored
/// from it.
pub fn blocker(volume: &RetainedVolume, facts: &Facts) -> Option<Blocker> {
    if let Some(own) = own_blocker(volume) {
        return Some(own);
    }
    if let Some(why) = by_original_policy(volume).filter(|_| !facts.is_emptied(volume)) {
        return Some(why);
    }
    let by_site = match &facts.site {
        Some(site) => by_site_state(site, facts),
        None if volume.used == Used::Bound => {
            needed(format!("it is in use, but Site {} does not exist", volume.kept_for))
        }
        None => None,
    };
    if by_site.is_some() {
        return by_site;
    }
    if facts.is_store_emptied {
        return needed(emptied::CAUSE);
    }
    if facts.is_frozen {
        return needed("the circuit breaker has frozen deletions");
    }
    if facts.has_legal_hold {
        return needed(format!("Site {} is under a legal hold", volume.kept_for));
    }
    let by_holder = |holder| match holder {
        // Only an erasure ends early what a quorum has approved.
        Holder::Request(uid) => by_request(volume, &uid, facts),
        _ if facts.is_emptied(volume) => None,
        Holder::Bin(_) => by_bin(volume, facts),
        other => by_request(volume, &String::from(other), facts),
    };
    if let Some(why) = volume.summary().holders.into_iter().find_map(by_holder) {
        return Some(why);
    }
    if let Some(why) = &facts.ledger_refused {
        return unknown(format!("part of the ledger is unreadable: {why}"));
    }
    if let Some(restore) = &facts.restore {
        return unknown(format!("Restore {restore} is running"));
    }
    match facts.guard.first() {
        Some(problem) => unknown(format!("the guard is not enforced: {problem}")),
        None => None,
    }
}

/// Checks a volume in the recycle bin, apart from its window.
fn by_bin(volume: &RetainedVolume, facts: &Facts) -> Option<Blocker> {
    if volume.used == Used::Bound {
        return volume.only_bin().and(needed("it is in use"));
    }
    let (summary, name) = (volume.summary(), &volume.kept_for);
    let Some(deleted) = summary.unbound_since else {
        return needed("the time at which its PVC was deleted is unknown");
    };
    let is_own = |id: &String| summary.site_id.as_ref() == Some(id);
    if let Some(site) = facts.site.as_ref().filter(|it| is_own(&it.spec.id)) {
        let entries = facts.archives.get(&site.spec.id).map_or(&[][..], |it| &it.listing.entries);
        let needs_volume = |held: &&HeldBackup| {
            let entry = entries.iter().find(|it| it.backup == held.name && it.time == held.time);
            entry.is_none_or(|entry| may_name(entry, volume))
        };
        let held = site.status.as_ref()?.held_backups.iter().find(needs_volume)?;
        return needed(format!("Site {name} reports LossDetected and holds backup {}", held.name));
    }

    // A sync can recreate a purged tenant's PVCs at any time. A Site that was restored has later backups.
    let has_left = |purge: &&Purge| {
        let mut entries =
            facts.archives.get(&purge.id).into_iter().flat_map(|it| &it.listing.entries);
        is_own(&purge.id)
            && (deleted.seconds_since(purge.time) < UPLOAD_MARGIN_SECONDS
                || entries.all(|it| it.time <= purge.time))
    };
    let Some(purge) = facts.purges.iter().filter(has_left).max_by_key(|it| it.time) else {
        return needed(format!("Site {name} is missing, and was neither purged nor released"));
    };
    let last = purge.backup.as_ref()?;
    by_archives(&purge.id, purge.time, |entry| entry.backup == *last, facts)
}

/// Checks whether an existing Site is held or not completely restored.
fn by_site_state(site: &Site, facts: &Facts) -> Option<Blocker> {
    if site.spec.legal_hold.is_some() {
        return needed(format!("Site {} is under a legal hold", site.name_any()));
    }
    let status = site.status.as_ref();
    let active = status.is_some_and(|s| s.state == Some(SiteState::Active) && s.deletion.is_none());
    let restoring = site.annotations().contains_key(names::ANNOTATION_RESTORE);
    if !active || restoring || site.metadata.deletion_timestamp.is_some() {
        return needed(format!("Site {} is not active", site.name_any()));
    }
    let app = facts.partly_restored.as_ref()?;
    needed(format!("App {app} is being restored or is only partly restored"))
}

fn request<'a>(uid: &str, facts: &'a Facts) -> Option<&'a DeletionRequest> {
    facts.requests.iter().find(|request| request.uid().as_deref() == Some(uid))
}

fn open(request: &DeletionRequest) -> Option<Blocker> {
    if request.has_ended() {
        return None;
    }
    needed(format!("DeletionRequest {} is still open", request.name_any()))
}

/// Checks one of the requests that the volume is retained for.
fn by_request(volume: &RetainedVolume, uid: &str, facts: &Facts) -> Option<Blocker> {
    let request = request(uid, facts);
    if let Some(why) = request.and_then(open) {
        return Some(why);
    }
    if let Some(backup) = facts.backups.iter().find(|backup| is_usable_backup_of(backup, uid)) {
        return needed(format!("Backup {} of the DeletionRequest still exists", backup.name_any()));
    }
    let plan = request.and_then(|request| request.status.as_ref()?.plan.as_ref());
    let released = plan.into_iter().flat_map(|plan| &plan.entities).any(|entity| {
        let site = entity.site.as_ref().map_or(&entity.name, |site| &site.name);
        *site == volume.kept_for && entity.phase != EntityPhase::Purged
    });
    let of_site = |purge: &&Purge| {
        let name = purge.site_of().map(|(name, _)| name);
        purge.request_uid == uid && name == Some(&volume.kept_for)
    };
    let mut purges = facts.purges.iter().filter(of_site).peekable();
    if !released && purges.peek().is_none() && volume.used == Used::Bound {
        // The time at which a volume was bound does not reveal which backups refer to it.
        return needed(format!(
            "the ledger has no purge of Site {} by the DeletionRequest",
            volume.kept_for
        ));
    }
    if (released || purges.peek().is_none())
        && let Some(why) = by_release(volume, request, facts)
    {
        return Some(why);
    }
    purges.find_map(|purge| by_purge(volume, purge, facts))
}

/// Returns whether a Backup belongs to this request and has not failed.
fn is_usable_backup_of(backup: &Backup, request_uid: &str) -> bool {
    let ours =
        backup.labels().get(names::LABEL_REQUEST_UID).is_some_and(|label| label == request_uid);
    let failed = backup.has_ended() && !backup.is_verified();
    ours && !failed
}

/// Checks a volume whose PVC was deleted during a hold that was then released. An earlier backup
/// may contain the PVC.
fn by_release(
    volume: &RetainedVolume,
    request: Option<&DeletionRequest>,
    facts: &Facts,
) -> Option<Blocker> {
    // The last phase transition shows when the PVC was deleted only for an unused volume. A
    // VolumeSnapshotContent has no such time.
    let left = volume.last_transition().filter(|_| volume.used == Used::No);
    let ended = request.and_then(|request| request.status.as_ref()?.completion_time);
    let Some(since) = left.or(ended).or(volume.last_transition()) else {
        return needed("the time at which its PVC was deleted is unknown");
    };
    let created = |site: &Site| site.creation_timestamp().map(|t| Time::from(&t));
    let existed = |site: &&Site| created(site).is_some_and(|created| created <= since);
    if let Some(site) = facts.site.as_ref().filter(existed) {
        let before = |entry: &CatalogueEntry| entry.time <= since && may_name(entry, volume);
        return by_archives(&site.spec.id, since, before, facts);
    }
    // The Site was purged later, by a request that did not include this volume.
    let later = |purge: &&Purge| {
        purge.kind == TargetKind::Site && purge.name == volume.kept_for && purge.time >= since
    };
    match facts.purges.iter().find(later) {
        Some(purge) => by_purge(volume, purge, facts),
        None => needed(format!("the ledger has no purge of Site {}", volume.kept_for)),
    }
}

/// The oldest catalogue entries list no volumes, and none lists snapshot contents.
fn may_name(entry: &CatalogueEntry, volume: &RetainedVolume) -> bool {
    volume.is_content()
        || entry
            .summary
            .as_ref()
            .is_none_or(|it| it.volumes.values().any(|it| *it == volume.precondition.name))
}

/// Checks a purged Site or App: whether its name or ID is in use again, and whether a backup from
/// the time when it had the volume exists.
fn by_purge(volume: &RetainedVolume, purge: &Purge, facts: &Facts) -> Option<Blocker> {
    let Some((_, site_id)) = purge.site_of() else {
        return unknown("the ledger does not name the Site of the purge");
    };
    let mut until = purge.time;
    let exists = facts.existing.contains(&(purge.kind, purge.id.clone()));
    // A volume with a recorded Site ID is never given to another Site of the same name.
    let recorded = OriginalState::of(&volume.value).and_then(|original| original.site_id);
    let since = volume
        .last_transition()
        .is_none_or(|since| since.seconds_since(purge.time) < UPLOAD_MARGIN_SECONDS);
    let is_unclaimed = volume.used == Used::No && recorded.as_deref() == Some(site_id) && since;
    if exists || purge.kind == TargetKind::Site && facts.site.is_some() && !is_unclaimed {
        // The entity exists again, with or without this volume.
        let same = facts.site.as_ref().is_some_and(|site| site.spec.id == site_id);
        if !exists {
            return needed(format!("another Site named {} exists", purge.name));
        } else if !same {
            return needed(format!("the {} with ID {} exists", purge.kind, purge.id));
        }
    }
    // A restored Site may have used the volume after the purge and been lost since.
    until = until.max(volume.last_transition().unwrap_or(until));
    let needs = |entry: &CatalogueEntry| match purge.kind {
        // Include backups under an earlier UID of the Site, which may have used the same volume.
        TargetKind::Site => entry.site.uid == purge.uid || entry.time <= until,
        TargetKind::App => {
            let has = |c: &crate::store::Contents| c.apps.iter().any(|app| app.id == purge.id);
            purge.backup.as_ref() == Some(&entry.backup)
                || entry.time <= until && entry.contents.as_ref().is_none_or(has)
        }
    };
    by_archives(site_id, until, needs, facts)
}

/// Checks the archives of a Site for a volume that was in use up to `until`. A backup that needs
/// the volume blocks the release, and so does any part of the store that cannot be evaluated.
fn by_archives(
    site_id: &str,
    until: Time,
    needs: impl Fn(&CatalogueEntry) -> bool,
    facts: &Facts,
) -> Option<Blocker> {
    let Some(archives) = facts.archives.get(site_id) else {
        return unknown(format!("the archives of the Site with ID {site_id} were not read"));
    };
    let retains = |entry: &&CatalogueEntry| {
        needs(entry) && !facts.kept_only_by_tiers.contains(&entry.location)
    };
    if let Some(entry) = archives.listing.entries.iter().find(retains) {
        return needed(format!("backup {} from {} has not expired", entry.backup, entry.time));
    }
    if let Some(error) = archives.listing.refused.first() {
        return unknown(format!("part of the catalogue is unreadable: {error}"));
    }
    if let Some(archive) = archives.expired.first() {
        return unknown(format!("archive {archive} is still being deleted"));
    }
    // An uncatalogued archive may be a backup whose entry was lost.
    let listed: BTreeSet<_> = archives.listing.entries.iter().map(|it| &it.location).collect();
    let stray = archives.files.iter().find(|file| {
        !listed.contains(&file.location)
            && file.modified.seconds_since(until) < UPLOAD_MARGIN_SECONDS
    });
    stray.and_then(|file| unknown(format!("archive {} has no catalogue entry", file.location)))
}
