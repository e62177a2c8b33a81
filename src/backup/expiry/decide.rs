//! Which archives may be taken out of the store. Pure. In doubt everything is kept.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::{BackupPurpose, Time};
use crate::cluster::clock_skew;
use crate::store::{ArchiveFile, CatalogueEntry, ExtraRetention, SiteArchives};

/// How old an archive without a catalogue entry must be, in seconds: nobody is at it any more.
const LEFT_OVER: i64 = 86_400;

/// What the ledger and the DeletionRequests record about the purges of the whole fleet.
#[derive(Clone, Debug, Default)]
pub struct Purges {
    /// The UIDs of purged Sites.
    pub sites: BTreeSet<String>,
    /// The IDs that a Restore brought back after their last purge.
    pub restored: BTreeSet<String>,
    /// When a Site or one of its Apps was last purged, by the Site's UID. `None`: a part of the ledger is unreadable.
    pub times: Option<BTreeMap<String, Time>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owner {
    /// The Site with this id, by UID, and for how long it wants its backups kept.
    pub lives: Option<(String, Option<i64>)>,
    /// The UIDs of Sites that DeletionRequests have purged.
    pub purged: BTreeSet<String>,
    /// Whether the ID was restored after its last purge. The Site may have been lost since.
    pub restored: bool,
    /// As [`Purges::times`].
    pub purge_times: Option<BTreeMap<String, Time>>,
}

impl Owner {
    /// That of these entries. A purged Site that exists again does not count as purged.
    pub fn of(
        entries: &[CatalogueEntry],
        lives: Option<(String, Option<i64>)>,
        purges: &Purges,
    ) -> Self {
        let gone = |uid: &&String| lives.as_ref().is_none_or(|(living, _)| living != *uid);
        let uids = || entries.iter().map(|entry| &entry.site.uid);
        let purged =
            uids().filter(|uid| purges.sites.contains(*uid)).filter(gone).cloned().collect();
        let restored = entries.iter().any(|entry| purges.restored.contains(&entry.site.id));
        let purge_times = purges
            .times
            .as_ref()
            .map(|times| uids().filter_map(|uid| Some((uid.clone(), *times.get(uid)?))).collect());
        Self { lives, purged, restored, purge_times }
    }

    /// Whether the purge of this backup's Site stands: no Site has had the ID since.
    fn has_erased(&self, entry: &CatalogueEntry) -> bool {
        self.lives.is_none() && !self.restored && self.purged.contains(&entry.site.uid)
    }
}

/// What keeps archives, whatever their time.
#[derive(Clone, Debug, Default)]
pub struct Needed {
    /// Raised times and holds, as the store records them.
    pub extra: ExtraRetention,
    /// The archives that open DeletionRequests depend on, by location.
    pub locations: BTreeSet<String>,
    /// The ids of what open DeletionRequests are about.
    pub ids: BTreeSet<String>,
    /// The Backups that are there, and until when each is to be kept, by the archive's location.
    pub backups: BTreeMap<String, Option<Time>>,
    /// A Restore that runs: what it reads is not for others to tell.
    pub restore: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub expired: Vec<CatalogueEntry>,
    /// Archives that are no backups: of attempts that failed, or half taken away.
    pub left_over: Vec<String>,
}

/// The time by which backups expire. None, in words: nobody can tell.
pub fn time(own: Time, api_server: Time) -> Result<Time, String> {
    if clock_skew(own, api_server).is_some() {
        return Err(format!(
            "the operator's clock says {own}, the API server's {api_server}: no backup expires until they agree"
        ));
    }
    Ok(own.min(api_server))
}

/// Whether anything would go if no Site lived and nothing needed it: only then the cluster is asked.
pub fn may_have_expired(archives: &SiteArchives, purges: &Purges, now: Time) -> bool {
    let entries = &archives.listing.entries;
    let backups = entries.iter().map(|entry| (entry.location.clone(), entry.keep_until_time));
    let needed = Needed { backups: backups.collect(), ..Needed::default() };
    decide(archives, &Owner::of(entries, None, purges), &needed, now) != Verdict::default()
}

pub fn decide(archives: &SiteArchives, owner: &Owner, needed: &Needed, now: Time) -> Verdict {
    // What cannot be read might be the newest one.
    if !archives.listing.refused.is_empty() || needed.restore.is_some() {
        return Verdict::default();
    }
    let entries = &archives.listing.entries;
    if entries.iter().any(|entry| needed.ids.contains(&entry.site.id)) {
        return Verdict::default();
    }
    let last = last_ones(archives, owner);
    let is_due = |entry: &CatalogueEntry| {
        kept_until(entry, archives, owner, needed).is_some_and(|until| until < now)
    };
    // An approved deletion ends the holds when the backup that it relied on expires.
    let newest = entries.iter().max_by_key(|entry| entry.time);
    let is_erased = newest.is_some_and(|newest| owner.has_erased(newest) && is_due(newest));
    let may_go = |entry: &&CatalogueEntry| {
        let is_held = needed.extra.holds.iter().any(|hold| hold.location == entry.location);
        !needed.locations.contains(&entry.location)
            && !needed.extra.unreadable.contains(&entry.location)
            && !last.contains(entry.location.as_str())
            && (!is_held || is_erased)
            && is_due(entry)
    };
    let (expired, stay): (Vec<_>, Vec<_>) = entries.iter().partition(may_go);
    // What a backup that stays refers to has its objects.
    let objects: BTreeSet<&str> = stay.iter().map(|entry| entry.objects_lie_at()).collect();
    let mut expired: Vec<CatalogueEntry> =
        expired.into_iter().filter(|e| !objects.contains(e.location.as_str())).cloned().collect();
    // An archive goes after those that refer to it.
    expired.sort_by_key(|entry| entry.objects_location.is_none());
    let left_over = archives.files.iter().filter(|file| is_left_over(file, archives, now));
    let left_over = left_over.map(|file| file.location.clone()).collect();
    Verdict { expired, left_over }
}

/// The last backup of each Site that may live: the newest whose archive is there in full. One that was
/// purged and restored has none of its own yet: the newest of its id is all that it has.
fn last_ones<'a>(archives: &'a SiteArchives, owner: &Owner) -> BTreeSet<&'a str> {
    let whole = |entry: &CatalogueEntry| {
        let objects =
            |f: &ArchiveFile| f.location == entry.objects_lie_at() && f.size == entry.bytes;
        let own = |f: &ArchiveFile| f.location == entry.location;
        archives.files.iter().any(objects) && archives.files.iter().any(own)
    };
    let mut last: BTreeMap<&str, &CatalogueEntry> = BTreeMap::new();
    for entry in archives.listing.entries.iter().filter(|entry| whole(entry)) {
        let newest = last.entry(&entry.site.uid).or_insert(entry);
        if newest.time <= entry.time {
            *newest = entry;
        }
    }
    let newest = last.values().copied().max_by_key(|entry| (entry.time, &entry.location));
    let has_no_own =
        owner.lives.as_ref().map_or(owner.restored, |(uid, _)| !last.contains_key(uid.as_str()));
    // A restored Site has a new UID. Its backups replace those of the lost Site, unless they have much less.
    let is_replaced = |entry: &CatalogueEntry| {
        newest.is_some_and(|newest| {
            let is_current = owner.lives.as_ref().is_some_and(|(uid, _)| *uid == entry.site.uid);
            let has_as_much = newest.summary.is_some() && newest.objects * 4 >= entry.objects * 3;
            newest != entry && !is_current && (has_as_much || owner.has_erased(newest))
        })
    };
    last.retain(|uid, entry| {
        let is_only = has_no_own && newest == Some(*entry);
        is_only || !owner.purged.contains(*uid) && !is_replaced(entry)
    });
    let mut last: BTreeSet<&str> = last.values().map(|entry| entry.location.as_str()).collect();
    // A Site that has lost every archive keeps whatever is said of it.
    for entry in &archives.listing.entries {
        let gone = !owner.purged.contains(&entry.site.uid);
        let of_site = |other: &&CatalogueEntry| other.site.uid == entry.site.uid;
        if gone && !archives.listing.entries.iter().filter(of_site).any(whole) {
            last.insert(&entry.location);
        }
    }
    last
}

/// Until when a backup is kept: the latest that anybody said. None: for ever.
fn kept_until(
    entry: &CatalogueEntry,
    archives: &SiteArchives,
    owner: &Owner,
    needed: &Needed,
) -> Option<Time> {
    let backup = needed.backups.get(&entry.location);
    let mut after_purge = None;
    // A purge raises the time in the Backup object, which may have been lost before the store recorded that.
    // The backup was created to outlast its purge, so its whole span, counted from the purge, is enough.
    let is_known = backup.is_some() || archives.expired.contains(&entry.location);
    if entry.purpose == BackupPurpose::BeforeDeletion && !is_known {
        let span = entry.keep_until_time?.seconds_since(entry.time);
        let purge = owner.purge_times.as_ref()?.get(&entry.site.uid);
        after_purge = purge.map(|time| time.plus_seconds(span));
    }
    let keep = owner.lives.as_ref().and_then(|(_, keep)| *keep);
    let by_site = keep.map(|seconds| entry.time.plus_seconds(seconds));
    let raised = needed.extra.keep_until.get(&entry.location).copied();
    [entry.keep_until_time, backup.copied().flatten(), raised, after_purge, by_site]
        .into_iter()
        .flatten()
        .max()
}

/// Whether this is an archive that was never a backup, or is half taken away.
fn is_left_over(file: &ArchiveFile, archives: &SiteArchives, now: Time) -> bool {
    let listed = |location: &str| {
        archives
            .listing
            .entries
            .iter()
            .any(|e| e.location == location || e.objects_lie_at() == location)
    };
    if listed(&file.location) || now.seconds_since(file.modified) < LEFT_OVER {
        return false;
    }
    // An entry may have been lost: only where another attempt was good is it known to be none.
    let again = archives.files.iter().any(|other| {
        other.backup().is_some() && other.backup() == file.backup() && listed(&other.location)
    });
    again || archives.expired.contains(&file.location)
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
