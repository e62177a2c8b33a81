//! The retention rule for archives, as one part of the decision in `backup::expiry`. Keeps everything that is uncertain. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::index::Index;
use super::owner::Owner;
use crate::cluster::clock_skew;
use crate::kinds::{BackupPurpose, Time};
use crate::store::{ArchiveFile, CatalogueEntry, ExtraRetention, SiteArchives, Tier};

/// Minimum age of an archive without a catalogue entry before it is deleted. No backup is still
/// writing it by then.
const LEFTOVER_MIN_AGE_SECONDS: i64 = 86_400;

/// The tiers end this long after a purge. That is the shortest time for which a purged Site can be
/// restored, so a mistaken purge costs no history, and an intended one leaves nothing for longer.
const TIERS_AFTER_PURGE_SECONDS: i64 = 30 * 86_400;

/// A reason why a backup has not expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptFor {
    /// Its `keepUntilTime` or the Site's `keepSeconds` has not passed, or neither is set.
    Retention,
    Tier(Tier),
    LastBackup,
    Loss,
    DeletionRequest,
    /// A restored PVC waits for one of its snapshots.
    PendingClaim,
    /// A later backup refers to its archive.
    SharedArchive,
    /// An entry of the Site or a retention record of this backup cannot be read.
    Unreadable,
}

impl std::fmt::Display for KeptFor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tier(tier) => write!(f, "{tier:?}"),
            other => write!(f, "{other:?}"),
        }
    }
}

/// The reasons to keep archives beyond their catalogued expiry time.
#[derive(Clone, Debug, Default)]
pub struct Needed {
    /// Extended retention times and holds, as the store records them.
    pub extra: ExtraRetention,
    /// The locations of the archives that open DeletionRequests depend on.
    pub locations: BTreeSet<String>,
    /// The IDs that open DeletionRequests target.
    pub ids: BTreeSet<String>,
    /// The `keepUntilTime` of each existing Backup, by archive location.
    pub backups: BTreeMap<String, Option<Time>>,
    /// The handles of the snapshots that restored PVCs are waiting for.
    pub snapshots: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub expired: Vec<CatalogueEntry>,
    /// Archives that are not backups: from failed attempts, or partly deleted.
    pub leftovers: Vec<String>,
}

/// Returns the time to use for expiry, which is the earlier of the two clocks. Fails if they
/// disagree.
pub fn time(operator: Time, api_server: Time) -> Result<Time, String> {
    if clock_skew(operator, api_server).is_some() {
        return Err(format!(
            "the operator's clock reads {operator} and the API server's reads {api_server}; no \
             backup expires until you synchronize the clocks"
        ));
    }
    Ok(operator.min(api_server))
}

/// Returns the reasons to keep each entry of the listing, in its order. An entry without one has expired.
pub fn reasons(
    archives: &SiteArchives,
    owner: &Owner,
    needed: &Needed,
    now: Time,
) -> Vec<Vec<KeptFor>> {
    let index = &Index::of(archives);
    let entries = &archives.listing.entries;
    let is_targeted = entries.iter().any(|entry| needed.ids.contains(&entry.site.id));
    // An unreadable entry might be the newest backup.
    let has_unreadable = !archives.listing.refused.is_empty();

    // Neither a safety backup nor a partial one takes the place of the last complete backup.
    let mut last = last_backups(index, owner, |it| it.safety.is_none());
    last.extend(last_backups(index, owner, |it| it.safety.is_none() && it.failed.is_empty()));

    // Later backups of such a PVC find its data only through a backup that has the snapshot.
    let mut newest_with: BTreeMap<&str, &CatalogueEntry> = BTreeMap::new();
    for entry in entries {
        for snapshot in entry.own_snapshots().filter(|it| needed.snapshots.contains(&it.handle)) {
            let newest = newest_with.entry(&snapshot.handle).or_insert(entry);
            if newest.time <= entry.time {
                *newest = entry;
            }
        }
    }
    let awaited = BTreeSet::from_iter(newest_with.values().map(|it| &it.location));
    let held = BTreeSet::from_iter(needed.extra.holds.iter().map(|hold| &hold.location));

    let is_due = |entry: &CatalogueEntry| {
        retained_until(entry, index, owner, needed).is_some_and(|until| until < now)
    };
    // An approved deletion ends the holds when the backup that it relied on expires.
    let newest = entries.iter().max_by_key(|entry| entry.time);
    let is_erased = newest.is_some_and(|newest| owner.has_erased(newest) && is_due(newest));

    let own_reasons = |entry: &CatalogueEntry| -> Vec<KeptFor> {
        let location = &entry.location;
        let rules = [
            (KeptFor::Retention, !is_due(entry)),
            (KeptFor::LastBackup, last.contains(location.as_str())),
            (KeptFor::Loss, held.contains(location) && !is_erased),
            (KeptFor::DeletionRequest, is_targeted || needed.locations.contains(location)),
            (KeptFor::PendingClaim, awaited.contains(location)),
            (KeptFor::Unreadable, has_unreadable || needed.extra.unreadable.contains(location)),
        ];
        let tiers = tiers_until(entry, index, owner)
            .map(|(tier, until)| (KeptFor::Tier(tier), until >= now));
        rules
            .into_iter()
            .chain(tiers)
            .filter_map(|(reason, applies)| applies.then_some(reason))
            .collect()
    };
    let mut all: Vec<_> = entries.iter().map(own_reasons).collect();

    let kept = entries.iter().zip(&all).filter(|(_, reasons)| !reasons.is_empty());
    let shared: BTreeSet<&str> = kept.map(|(entry, _)| entry.objects_archive()).collect();
    for (entry, reasons) in entries.iter().zip(&mut all) {
        if reasons.is_empty() && shared.contains(entry.location.as_str()) {
            reasons.push(KeptFor::SharedArchive);
        }
    }
    all
}

/// Returns the locations of the backups that would have expired without the tiers.
pub fn kept_only_by_tiers(
    archives: &SiteArchives,
    owner: &Owner,
    needed: &Needed,
    now: Time,
) -> BTreeSet<String> {
    let reasons = reasons(archives, owner, needed, now);
    let kept = archives.listing.entries.iter().zip(&reasons).filter(|(_, it)| !it.is_empty());
    let is_of_tier = |reason: &KeptFor| matches!(reason, KeptFor::Tier(_) | KeptFor::SharedArchive);
    let (by_tiers, others): (Vec<_>, Vec<_>) = kept.partition(|(_, it)| it.iter().all(is_of_tier));

    let shared: BTreeSet<&str> = others.iter().map(|(entry, _)| entry.objects_archive()).collect();
    let locations = by_tiers.into_iter().map(|(entry, _)| entry.location.clone());
    locations.filter(|location| !shared.contains(location.as_str())).collect()
}

pub fn expired(archives: &SiteArchives, owner: &Owner, needed: &Needed, now: Time) -> Verdict {
    let entries = &archives.listing.entries;
    let is_targeted = entries.iter().any(|entry| needed.ids.contains(&entry.site.id));
    // These keep the leftovers too.
    if is_targeted || !archives.listing.refused.is_empty() {
        return Verdict::default();
    }

    let all = entries.iter().zip(reasons(archives, owner, needed, now));
    let mut expired: Vec<CatalogueEntry> =
        all.filter(|(_, reasons)| reasons.is_empty()).map(|(entry, _)| entry.clone()).collect();
    // Delete references before the archive that they refer to.
    expired.sort_by_key(|entry| entry.objects_location.is_none());
    let listed = entries.iter().flat_map(|it| [&it.location, it.objects_archive()]).collect();
    let leftovers = archives.files.iter().filter(|file| is_leftover(file, archives, &listed, now));
    // A crash can leave the mark of an archive that is gone.
    let files = archives.files.iter().map(|it| &it.location);
    let existing = BTreeSet::from_iter(files.chain(entries.iter().map(|it| &it.location)));
    let marks = archives.expired.iter().filter(|at| !existing.contains(at));
    let leftovers = leftovers.map(|file| &file.location).chain(marks).cloned().collect();
    Verdict { expired, leftovers }
}

/// Returns the last backup of each Site that may still exist: the newest one with a complete
/// archive. A Site that was purged and restored has no backup under its new UID yet, so the newest
/// backup of its ID is kept.
fn last_backups<'a>(
    index: &Index<'a>,
    owner: &Owner,
    counts: impl Fn(&CatalogueEntry) -> bool,
) -> BTreeSet<&'a str> {
    let mut last: BTreeMap<&str, &CatalogueEntry> = BTreeMap::new();
    for entry in index.complete.iter().filter(|entry| counts(entry)) {
        let newest = last.entry(&entry.site.uid).or_insert(entry);
        if newest.time <= entry.time {
            *newest = entry;
        }
    }
    let newest = last.values().copied().max_by_key(|entry| (entry.time, &entry.location));
    let has_no_own = owner
        .live_site
        .as_ref()
        .map_or(owner.restored, |(uid, _)| !last.contains_key(uid.as_str()));
    // A restored Site has a new UID. Its backups replace those of the lost Site, unless they
    // contain far fewer objects.
    let is_replaced = |entry: &CatalogueEntry| {
        newest.is_some_and(|newest| {
            let is_current =
                owner.live_site.as_ref().is_some_and(|(uid, _)| *uid == entry.site.uid);
            let has_as_much = newest.summary.is_some() && newest.objects * 4 >= entry.objects * 3;
            newest != entry && !is_current && (has_as_much || owner.has_erased(newest))
        })
    };
    last.retain(|uid, entry| {
        let is_only = has_no_own && newest == Some(*entry);
        is_only || !owner.purged.contains(*uid) && !is_replaced(entry)
    });
    let mut last: BTreeSet<&str> = last.values().map(|entry| entry.location.as_str()).collect();
    // If a Site has no complete archive left, keep all of its catalogue entries.
    let restorable: BTreeSet<&String> = index.complete.iter().map(|it| &it.site.uid).collect();
    for entry in index.entries {
        if !owner.purged.contains(&entry.site.uid) && !restorable.contains(&entry.site.uid) {
            last.insert(&entry.location);
        }
    }
    last
}

/// A backup was current until the change that caused the next one, so it lasts as long as that one.
fn kept_by_successor(entry: &CatalogueEntry, index: &Index, owner: &Owner) -> Option<Time> {
    let is_regular = |it: &&CatalogueEntry| it.safety.is_none() && it.failed.is_empty();
    let is_purged = owner.last_purge.is_some_and(|purge| entry.time <= purge);
    if is_purged || !is_regular(&entry) {
        return None;
    }

    let later = &index.entries[index.entries.partition_point(|it| it.time <= entry.time)..];
    let next = later.iter().find(is_regular)?;
    next.keep_until_time.filter(|_| next.keeps_previous)
}

/// Returns the latest of all retention times that apply to a backup. `None` means forever.
pub fn kept_until(
    entry: &CatalogueEntry,
    index: &Index,
    owner: &Owner,
    needed: &Needed,
) -> Option<Time> {
    let retained = retained_until(entry, index, owner, needed)?;
    Some(tiers_until(entry, index, owner).map(|(_, until)| until).fold(retained, Time::max))
}

/// Returns until when each of its tiers keeps a backup.
pub fn tiers_until(
    entry: &CatalogueEntry,
    index: &Index,
    owner: &Owner,
) -> impl Iterator<Item = (Tier, Time)> {
    let purge = owner.last_purge.filter(|purge| entry.time <= *purge);
    let end = purge.map(|purge| purge.plus_seconds(TIERS_AFTER_PURGE_SECONDS));
    let tiers =
        entry.tiers.keep_until.iter().filter(|(tier, _)| !index.is_displaced(entry, **tier));
    tiers.map(move |(tier, until)| (*tier, end.unwrap_or(*until).min(*until)))
}

/// Returns until when a backup would be kept without its tiers. `None` means forever.
fn retained_until(
    entry: &CatalogueEntry,
    index: &Index,
    owner: &Owner,
    needed: &Needed,
) -> Option<Time> {
    let requested = requested_until(entry, index, owner, needed);
    requested.into_iter().chain(end_after_purge(entry, index, owner, needed)).min()
}

/// The approvers of a purge have agreed to the retention of its final backup, so no earlier backup outlasts that one.
fn end_after_purge(
    entry: &CatalogueEntry,
    index: &Index,
    owner: &Owner,
    needed: &Needed,
) -> Option<Time> {
    let is_final = |it: &CatalogueEntry| it.purpose == BackupPurpose::BeforeDeletion;
    let purge = owner.deletion_of(entry).filter(|_| !is_final(entry))?;
    let earliest = purge.time.plus_seconds(TIERS_AFTER_PURGE_SECONDS);

    match index.entries.iter().rfind(|it| is_final(it) && purge.covers(it)) {
        Some(last) => Some(requested_until(last, index, owner, needed)?.max(earliest)),
        None => Some(earliest),
    }
}

/// Returns the latest time that a user, a schedule or a purge has set. `None` means forever.
fn requested_until(
    entry: &CatalogueEntry,
    index: &Index,
    owner: &Owner,
    needed: &Needed,
) -> Option<Time> {
    let backup = needed.backups.get(&entry.location);
    let mut after_purge = None;
    // A purge extends the time in the Backup object, which may have been lost before the store
    // recorded the extension. The backup was created to outlast its purge, so its whole retention
    // period, counted from the purge, is enough.
    let is_known = backup.is_some() || index.marked_expired.contains(entry.location.as_str());
    if entry.purpose == BackupPurpose::BeforeDeletion && !is_known {
        let span = entry.keep_until_time?.seconds_since(entry.time);
        let purge = owner.purge_times.as_ref()?.get(&entry.site.uid);
        after_purge = purge.map(|time| time.plus_seconds(span));
    }
    let keep = owner.live_site.as_ref().and_then(|(_, keep)| *keep);
    let by_site = keep.map(|seconds| entry.time.plus_seconds(seconds));
    let raised = needed.extra.keep_until.get(&entry.location).copied();
    let own = [entry.keep_until_time, backup.copied().flatten(), raised, after_purge, by_site]
        .into_iter()
        .flatten()
        .max()?;
    kept_by_successor(entry, index, owner).max(Some(own))
}

/// Returns whether an archive is from a failed attempt or is partly deleted.
fn is_leftover(
    file: &ArchiveFile,
    archives: &SiteArchives,
    listed: &BTreeSet<&str>,
    now: Time,
) -> bool {
    let listed = |location: &str| listed.contains(location);
    if listed(&file.location) || now.seconds_since(file.modified) < LEFTOVER_MIN_AGE_SECONDS {
        return false;
    }
    // The entry may have been lost. The archive is known to be a failed attempt only if another
    // attempt of the same Backup is catalogued.
    let has_other_attempt = archives.files.iter().any(|other| {
        other.backup().is_some() && other.backup() == file.backup() && listed(&other.location)
    });
    has_other_attempt || archives.expired.contains(&file.location)
}
