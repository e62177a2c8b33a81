//! The retention rule for archives, as one part of the decision in `decide`. Keeps everything that is uncertain. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::clock_skew;
use crate::kinds::{BackupPurpose, Time};
use crate::store::{ArchiveFile, CatalogueEntry, ExtraRetention, SiteArchives};

/// Minimum age of an archive without a catalogue entry before it is deleted. No backup is still
/// writing it by then.
const LEFTOVER_MIN_AGE_SECONDS: i64 = 86_400;

/// The purges of the whole fleet, according to the ledger and the DeletionRequests.
#[derive(Clone, Debug, Default)]
pub struct Purges {
    /// The UIDs of purged Sites.
    pub sites: BTreeSet<String>,
    /// The IDs that were restored after their last purge.
    pub restored: BTreeSet<String>,
    /// When a Site or one of its Apps was last purged, by Site UID. `None` if part of the ledger is
    /// unreadable.
    pub times: Option<BTreeMap<String, Time>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owner {
    /// The UID and `keepSeconds` of the existing Site with this ID.
    pub live_site: Option<(String, Option<i64>)>,
    /// The UIDs of Sites that DeletionRequests have purged.
    pub purged: BTreeSet<String>,
    /// Whether the ID was restored after its last purge. The Site may have been lost since.
    pub restored: bool,
    /// See [`Purges::times`].
    pub purge_times: Option<BTreeMap<String, Time>>,
}

impl Owner {
    /// Determines the owner of these entries. A purged Site that exists again does not count as
    /// purged.
    pub fn of(
        entries: &[CatalogueEntry],
        live_site: Option<(String, Option<i64>)>,
        purges: &Purges,
    ) -> Self {
        let is_purged =
            |uid: &&String| live_site.as_ref().is_none_or(|(live_uid, _)| live_uid != *uid);
        let uids = || entries.iter().map(|entry| &entry.site.uid);
        let purged =
            uids().filter(|uid| purges.sites.contains(*uid)).filter(is_purged).cloned().collect();
        let restored = entries.iter().any(|entry| purges.restored.contains(&entry.site.id));
        let purge_times = purges
            .times
            .as_ref()
            .map(|times| uids().filter_map(|uid| Some((uid.clone(), *times.get(uid)?))).collect());
        Self { live_site, purged, restored, purge_times }
    }

    /// Returns whether this backup's Site was purged and no Site has used its ID since.
    fn has_erased(&self, entry: &CatalogueEntry) -> bool {
        self.live_site.is_none() && !self.restored && self.purged.contains(&entry.site.uid)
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

pub fn expired(archives: &SiteArchives, owner: &Owner, needed: &Needed, now: Time) -> Verdict {
    // An unreadable entry might be the newest backup.
    if !archives.listing.refused.is_empty() {
        return Verdict::default();
    }
    let entries = &archives.listing.entries;
    if entries.iter().any(|entry| needed.ids.contains(&entry.site.id)) {
        return Verdict::default();
    }
    // Neither a safety backup nor a partial one takes the place of the last complete backup.
    let mut last = last_backups(archives, owner, |it| it.safety.is_none());
    last.extend(last_backups(archives, owner, |it| it.safety.is_none() && it.failed.is_empty()));
    // Later backups of such a PVC find its data only through a backup that has the snapshot.
    for handle in &needed.snapshots {
        let has_it = |it: &&CatalogueEntry| it.own_snapshots().any(|it| it.handle == *handle);
        last.extend(entries.iter().filter(has_it).max_by_key(|it| it.time).map(|it| &*it.location));
    }
    let is_due = |entry: &CatalogueEntry| {
        kept_until(entry, archives, owner, needed).is_some_and(|until| until < now)
    };
    // An approved deletion ends the holds when the backup that it relied on expires.
    let newest = entries.iter().max_by_key(|entry| entry.time);
    let is_erased = newest.is_some_and(|newest| owner.has_erased(newest) && is_due(newest));
    let may_expire = |entry: &&CatalogueEntry| {
        let is_held = needed.extra.holds.iter().any(|hold| hold.location == entry.location);
        !needed.locations.contains(&entry.location)
            && !needed.extra.unreadable.contains(&entry.location)
            && !last.contains(entry.location.as_str())
            && (!is_held || is_erased)
            && is_due(entry)
    };
    let (expired, kept): (Vec<_>, Vec<_>) = entries.iter().partition(may_expire);
    // Keep archives whose objects a remaining backup refers to.
    let objects: BTreeSet<&str> = kept.iter().map(|entry| entry.objects_archive()).collect();
    let mut expired: Vec<CatalogueEntry> =
        expired.into_iter().filter(|e| !objects.contains(e.location.as_str())).cloned().collect();
    // Delete references before the archive that they refer to.
    expired.sort_by_key(|entry| entry.objects_location.is_none());
    let leftovers = archives.files.iter().filter(|file| is_leftover(file, archives, now));
    // A crash can leave the mark of an archive that is gone.
    let marks = archives.expired.iter().filter(|at| {
        archives.files.iter().all(|it| it.location != **at)
            && entries.iter().all(|it| it.location != **at)
    });
    let leftovers = leftovers.map(|file| &file.location).chain(marks).cloned().collect();
    Verdict { expired, leftovers }
}

/// Returns the last backup of each Site that may still exist: the newest one with a complete
/// archive. A Site that was purged and restored has no backup under its new UID yet, so the newest
/// backup of its ID is kept.
fn last_backups<'a>(
    archives: &'a SiteArchives,
    owner: &Owner,
    counts: impl Fn(&CatalogueEntry) -> bool,
) -> BTreeSet<&'a str> {
    let is_complete = |entry: &CatalogueEntry| {
        let objects =
            |f: &ArchiveFile| f.location == entry.objects_archive() && f.size == entry.bytes;
        let own = |f: &ArchiveFile| f.location == entry.location;
        archives.files.iter().any(objects) && archives.files.iter().any(own)
    };
    let mut last: BTreeMap<&str, &CatalogueEntry> = BTreeMap::new();
    for entry in archives.listing.entries.iter().filter(|entry| is_complete(entry) && counts(entry))
    {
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
    for entry in &archives.listing.entries {
        let not_purged = !owner.purged.contains(&entry.site.uid);
        let of_site = |other: &&CatalogueEntry| other.site.uid == entry.site.uid;
        if not_purged && !archives.listing.entries.iter().filter(of_site).any(is_complete) {
            last.insert(&entry.location);
        }
    }
    last
}

/// Returns the latest of all retention times that apply to a backup. `None` means forever.
fn kept_until(
    entry: &CatalogueEntry,
    archives: &SiteArchives,
    owner: &Owner,
    needed: &Needed,
) -> Option<Time> {
    let backup = needed.backups.get(&entry.location);
    let mut after_purge = None;
    // A purge extends the time in the Backup object, which may have been lost before the store
    // recorded the extension. The backup was created to outlast its purge, so its whole retention
    // period, counted from the purge, is enough.
    let is_known = backup.is_some() || archives.expired.contains(&entry.location);
    if entry.purpose == BackupPurpose::BeforeDeletion && !is_known {
        let span = entry.keep_until_time?.seconds_since(entry.time);
        let purge = owner.purge_times.as_ref()?.get(&entry.site.uid);
        after_purge = purge.map(|time| time.plus_seconds(span));
    }
    let keep = owner.live_site.as_ref().and_then(|(_, keep)| *keep);
    let by_site = keep.map(|seconds| entry.time.plus_seconds(seconds));
    let raised = needed.extra.keep_until.get(&entry.location).copied();
    [entry.keep_until_time, backup.copied().flatten(), raised, after_purge, by_site]
        .into_iter()
        .flatten()
        .max()
}

/// Returns whether an archive is from a failed attempt or is partly deleted.
fn is_leftover(file: &ArchiveFile, archives: &SiteArchives, now: Time) -> bool {
    let listed = |location: &str| {
        archives
            .listing
            .entries
            .iter()
            .any(|e| e.location == location || e.objects_archive() == location)
    };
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

#[cfg(test)]
#[path = "archives_tests.rs"]
mod tests;
