//! Determines whether the Site of a backup exists, was lost or was purged. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::kinds::{TargetKind, Time};
use crate::store::{CatalogueEntry, Documents, Purge, Restored};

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
    /// When a Site with each ID was last purged.
    pub last_of_id: BTreeMap<String, Time>,
    /// The deletions of Sites that no restore has undone, by ID. A release deletes nothing.
    pub deletions: BTreeMap<String, Vec<Deletion>>,
}

/// The purge of a Site, which ends the retention of its backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    name: String,
    /// When an earlier Site with this ID was released. Nobody has approved the end of its backups.
    after: Option<Time>,
    pub time: Time,
}

impl Deletion {
    fn of(purge: &Purge, ledger: &[Purge]) -> Self {
        let is_earlier =
            |it: &&Purge| it.details.released && it.id == purge.id && it.time <= purge.time;
        let after = ledger.iter().filter(is_earlier).map(|it| it.time).max();
        Self { name: purge.name.clone(), after, time: purge.time }
    }

    pub fn covers(&self, entry: &CatalogueEntry) -> bool {
        entry.site.name == self.name && self.after < Some(entry.time) && entry.time <= self.time
    }
}

impl Purges {
    /// Evaluates the ledger. `open` has the UIDs of the DeletionRequests that have not ended.
    pub fn of(
        ledger: &Documents<Purge>,
        restores: &Documents<Restored>,
        open: &BTreeSet<String>,
    ) -> Self {
        let is_complete = ledger.refused.is_empty() && restores.refused.is_empty();
        let raise = |all: &mut BTreeMap<String, Time>, key: &String, time: Time| {
            all.entry(key.clone()).and_modify(|old| *old = time.max(*old)).or_insert(time);
        };

        let mut purges = Self::default();
        let mut times = BTreeMap::new();
        let mut last_started = BTreeMap::new();
        for purge in &ledger.good {
            raise(&mut times, purge.site.as_ref().map_or(&purge.uid, |site| &site.uid), purge.time);
            raise(&mut last_started, &purge.id, purge.time);
            if is_complete && purge.kind == TargetKind::Site && !open.contains(&purge.request_uid) {
                purges.sites.insert(purge.uid.clone());
                raise(&mut purges.last_of_id, &purge.id, purge.time);

                let is_undone =
                    || restores.good.iter().any(|it| it.id == purge.id && it.time >= purge.time);
                if !purge.details.released && !is_undone() {
                    purges
                        .deletions
                        .entry(purge.id.clone())
                        .or_default()
                        .push(Deletion::of(purge, &ledger.good));
                }
            }
        }

        let undoes =
            |it: &&Restored| last_started.get(&it.id).is_none_or(|purged| *purged <= it.time);
        let restored = restores.good.iter().filter(undoes).map(|it| it.id.clone()).collect();
        Self { restored, times: is_complete.then_some(times), ..purges }
    }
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
    /// When a Site with this ID was last purged, unless it was restored since.
    pub last_purge: Option<Time>,
    /// See [`Purges::deletions`].
    pub deletions: Vec<Deletion>,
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

        let survived = live_site.as_ref().is_some_and(|(uid, _)| purges.sites.contains(uid));
        let last_purge = entries.first().and_then(|entry| purges.last_of_id.get(&entry.site.id));
        let last_purge = last_purge.copied().filter(|_| !restored && !survived);
        let deletions = last_purge.and_then(|_| purges.deletions.get(&entries[0].site.id));
        let deletions = deletions.cloned().unwrap_or_default();
        Self { live_site, purged, restored, purge_times, last_purge, deletions }
    }

    /// Returns the purge that has ended this backup's Site.
    pub fn deletion_of(&self, entry: &CatalogueEntry) -> Option<&Deletion> {
        self.deletions.iter().filter(|it| it.covers(entry)).min_by_key(|it| it.time)
    }

    /// Returns whether this backup's Site was purged and no Site has used its ID since.
    pub(super) fn has_erased(&self, entry: &CatalogueEntry) -> bool {
        self.live_site.is_none() && !self.restored && self.purged.contains(&entry.site.uid)
    }
}
