//! Decides what may be removed of everything that Reprieve keeps for a Site ID in the store and as snapshots. Pure.

use std::collections::{BTreeSet, HashMap};

use serde_json::Value;

use super::facts::{Kept, Needs};
use crate::cluster::objects::disks::snapshots::Content;
use crate::data::generations::is_given_up;
use crate::kinds::Time;
use crate::snapshots::objects::is_deletable;
use crate::store::erasure::PurgedSite;
use crate::store::expiry::archives::{Needed, Verdict, expired};
use crate::store::expiry::{Owner, Purges};
use crate::store::journal::BinFile;
use crate::store::{CatalogueEntry, CataloguedSnapshot, Repository, SiteArchives};

/// The permission to remove something. Only [`decide`] can construct one.
#[derive(Debug)]
pub struct Removal(Target);

impl Removal {
    pub fn target(&self) -> &Target {
        &self.0
    }
}

#[derive(Debug)]
pub enum Target {
    /// A backup, with the snapshots and generations that no remaining backup has. Only its entry knows these, so
    /// they are marked while it exists. A later decision deletes them.
    Backup {
        entry: Box<CatalogueEntry>,
        snapshots: Vec<CataloguedSnapshot>,
        generations: Vec<Repository>,
    },
    /// An archive without a catalogue entry.
    Archive(String),
    NewerApps(String),
    BinFile(BinFile),
    /// A generation to mark, because an erasure also covers those that no backup names.
    Retire(Repository),
    Repository(Repository),
    Snapshot(Value),
}

/// Whether anything would be removed if no Site existed and nothing needed it. The cluster is queried only then.
pub fn may_remove(kept: &Kept, purges: &Purges, now: Time) -> bool {
    let entries = &kept.archives.listing.entries;
    let backups = entries.iter().map(|it| (it.location.clone(), it.keep_until_time)).collect();
    let archives = Needed { backups, ..Needed::default() };
    !decide(
        kept,
        &Needs { owner: Owner::of(entries, None, purges), archives, ..Needs::default() },
        now,
    )
    .is_empty()
}

/// Returns the removals in their order. Each is safe only after the earlier backups are gone.
pub fn decide(kept: &Kept, needs: &Needs, now: Time) -> Vec<Removal> {
    let listing = &kept.archives.listing;
    // An unreadable entry might be the newest backup, or refer to anything.
    if needs.has_legal_hold
        || needs.is_frozen
        || needs.is_store_emptied
        || needs.is_pinned
        || !listing.refused.is_empty()
    {
        return vec![];
    }
    let erased = needs.purged.as_ref().filter(|it| it.is_to_be_erased());
    let is_erased = |location: &str| erased.is_some_and(|it| !it.earlier.have(location));
    // The backups of earlier owners expire as usual once the erasure is done.
    let verdict = erased
        .map(|site| erased_archives(&kept.archives, site))
        .filter(|it| *it != Verdict::default());
    let verdict =
        verdict.unwrap_or_else(|| expired(&kept.archives, &needs.owner, &needs.archives, now));

    let bin = kept.bin.iter().filter(|it| it.expiry < now || is_erased(&it.location));
    let mut all: Vec<Target> = bin.cloned().map(Target::BinFile).collect();
    let mut remaining = References::default();
    listing.entries.iter().for_each(|entry| remaining.count(entry, 1));
    for generation in &kept.generations {
        let repository = &generation.repository;
        if needs.written.contains(&repository.generation)
            || remaining.has_generation(&repository.generation)
        {
            continue;
        }
        if is_given_up(generation, now) {
            all.push(Target::Repository(repository.clone()));
        } else if is_erased(&repository.key_location()) {
            all.push(Target::Retire(repository.clone()));
        }
    }
    let is_unused = |live: &&Value| {
        is_deletable(live, &needs.other_contents)
            && Content::of(live).handle.is_none_or(|it| !remaining.has_snapshot(&it))
    };
    all.extend(kept.snapshots.iter().filter(is_unused).cloned().map(Target::Snapshot));
    // The records of lost Apps are useless without a backup.
    let apps = kept.newer_apps.iter().filter(|it| kept.archives.is_empty() || is_erased(it));
    all.extend(apps.cloned().map(Target::NewerApps));
    all.extend(verdict.leftovers.into_iter().map(Target::Archive));
    for mut entry in verdict.expired {
        forget_replaced_bases(&mut entry, &listing.entries);
        remaining.count(&entry, -1);
        let snapshots = entry
            .own_snapshots()
            .filter(|it| !remaining.has_snapshot(&it.handle))
            .cloned()
            .collect();
        let data = entry.data.iter().filter(|it| !remaining.has_generation(&it.generation));
        let generations = data.map(|it| Repository::new(&entry.site.id, &it.generation)).collect();
        all.push(Target::Backup { entry: Box::new(entry), snapshots, generations });
    }
    all.into_iter().map(Removal).collect()
}

/// A later backup of the same cluster has deleted the base snapshot that it replaced.
fn forget_replaced_bases(entry: &mut CatalogueEntry, all: &[CatalogueEntry]) {
    let Some(own) = &mut entry.storage else { return };
    let later = all.iter().rev().filter(|it| it.time > entry.time).flat_map(|it| &it.storage);
    let successors = later.filter(|it| it.cluster == own.cluster).flat_map(|it| &it.bases);
    own.bases.retain(|base| successors.clone().all(|it| it.claim != base.claim));
}

/// Returns all archives but those of earlier owners of the ID.
fn erased_archives(archives: &SiteArchives, site: &PurgedSite) -> Verdict {
    let entries = &archives.listing.entries;
    let mut expired: Vec<_> =
        entries.iter().filter(|it| !site.earlier.have(&it.location)).cloned().collect();
    // Delete references before the archive that they refer to.
    expired.sort_by_key(|entry| entry.objects_location.is_none());
    let files = archives.files.iter().map(|file| &file.location).chain(&archives.expired);
    let listed: BTreeSet<_> = entries.iter().map(|it| &it.location).collect();
    let unlisted = files.filter(|at| !site.earlier.have(at) && !listed.contains(at));
    Verdict { expired, leftovers: unlisted.cloned().collect() }
}

/// Counts how often backups refer to each generation and each snapshot handle.
#[derive(Default)]
struct References {
    generations: HashMap<String, isize>,
    snapshots: HashMap<String, isize>,
}

impl References {
    fn count(&mut self, entry: &CatalogueEntry, change: isize) {
        for copy in &entry.data {
            *self.generations.entry(copy.generation.clone()).or_default() += change;
        }
        for snapshot in entry.own_snapshots() {
            *self.snapshots.entry(snapshot.handle.clone()).or_default() += change;
        }
    }

    fn has_generation(&self, generation: &str) -> bool {
        self.generations.get(generation).is_some_and(|count| *count > 0)
    }

    fn has_snapshot(&self, handle: &str) -> bool {
        self.snapshots.get(handle).is_some_and(|count| *count > 0)
    }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
