//! Decides which disks the ledger forgets, and which this cluster takes over. Pure.

use std::collections::BTreeSet;

use serde_json::Value;

use super::facts::{Facts, Live, State};
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::hold_record::{OriginalState, RETAIN};
use crate::kinds::Time;
use crate::kinds::names::DATA_NAMESPACE;
use crate::store::disks::{Disk, DiskEntry, DiskFile};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Keep,
    /// It is gone, or something else accounts for it.
    Forget,
    /// Keep the PersistentVolume with this name for good, because another cluster has used its disk since.
    Pin(String),
    /// Give this form of the disk an object in this cluster.
    TakeOver(Box<Disk>),
}

/// Returns a step for each disk of each entry.
pub fn decide(facts: &Facts<'_>) -> Vec<Vec<Step>> {
    let steps = |entry: &DiskEntry| {
        let step = if facts.live.is_foreign(entry) { of_other_cluster } else { of_this_cluster };
        entry.disks.iter().map(|disk| step(facts, entry, disk)).collect()
    };
    facts.entries.iter().map(|(_, entry)| steps(entry)).collect()
}

fn disks<'a>(facts: &'a Facts<'_>) -> impl Iterator<Item = (&'a DiskEntry, &'a Disk)> {
    facts.entries.iter().flat_map(|(_, entry)| entry.disks.iter().map(move |disk| (entry, disk)))
}

/// Returns the PersistentVolume of this cluster that has the name and the storage of a recorded one.
fn live_volume<'a>(live: &'a Live, manifest: &Value) -> Option<&'a Volume> {
    let recorded = Volume::of(manifest);
    live.volumes.get(&recorded.name).filter(|it| it.storage == recorded.storage)
}

fn forget_if(is_obsolete: bool) -> Step {
    if is_obsolete { Step::Forget } else { Step::Keep }
}

/// A disk that was taken over stays in the ledger unless it proves to exist here.
fn of_this_cluster(facts: &Facts<'_>, entry: &DiskEntry, disk: &Disk) -> Step {
    let live = facts.live;
    let is_handed_over = |volume: &Volume| {
        let namespace = volume.claim.as_deref().map(|it| split_claim(it).0);
        volume.is_bound && !volume.is_temporary && namespace != Some(DATA_NAMESPACE)
    };

    forget_if(match disk {
        Disk::Requested { volume_handle } => !live.sources.contains(volume_handle),
        Disk::Snapshot(it) => !entry.is_taken_over && !live.snapshots.contains(&it.handle),
        Disk::Copy(manifest) | Disk::Volume { manifest, .. } => {
            live_volume(facts.live, manifest).map_or(!entry.is_taken_over, is_handed_over)
        }
    })
}

fn of_other_cluster(facts: &Facts<'_>, entry: &DiskEntry, disk: &Disk) -> Step {
    let manifest = match disk {
        Disk::Requested { .. } => return Step::Keep,
        Disk::Snapshot(it) if facts.catalogued.iter().any(|known| known.handle == it.handle) => {
            return Step::Forget;
        }
        Disk::Snapshot(_) => return take_over_if_allowed(facts, entry, disk),
        Disk::Copy(manifest) | Disk::Volume { manifest, .. } => manifest,
    };

    let (entry, disk, manifest) = most_cautious(facts, manifest).unwrap_or((entry, disk, manifest));
    let Some(live) = live_volume(facts.live, manifest) else {
        return take_over_if_allowed(facts, entry, disk);
    };

    let recorded = Volume::of(manifest);
    let is_later = live.unbound_since.is_some_and(|since| since < entry.time);
    if is_later && (recorded.is_bound || recorded.is_pinned) {
        Step::Pin(live.name.clone())
    } else if live.is_taken_over {
        take_over_if_allowed(facts, entry, disk)
    } else {
        // A restore has attached it again, unless it could not be mounted.
        forget_if(live.claim_uid.is_some() && live.unmountable.is_none())
    }
}

/// Whether a tenant's volume was recorded before a mover filled it.
pub fn is_being_filled(manifest: &Value) -> bool {
    manifest["spec"]["claimRef"]["namespace"] == DATA_NAMESPACE
}

/// A cluster that is lost while it replaces an entry leaves two. The one that keeps the volume longer applies.
fn most_cautious<'a>(
    facts: &'a Facts<'_>,
    volume: &Value,
) -> Option<(&'a DiskEntry, &'a Disk, &'a Value)> {
    let rank = |(entry, disk): (&'a DiskEntry, &'a Disk)| {
        let (manifest, is_shared) = match disk {
            Disk::Copy(manifest) => (manifest, None),
            Disk::Volume { manifest, is_shared } => (manifest, Some(*is_shared)),
            Disk::Requested { .. } | Disk::Snapshot(_) => return None,
        };
        let it = Volume::of(manifest);
        let stays = own_policy(manifest) == RETAIN;
        let rank =
            (!is_being_filled(manifest), is_shared, it.is_bound, it.is_pinned, stays, entry.time);
        (manifest["metadata"]["name"] == volume["metadata"]["name"])
            .then_some((rank, (entry, disk, manifest)))
    };

    let foreign = disks(facts).filter(|(entry, _)| facts.live.is_foreign(entry));
    foreign.filter_map(rank).max_by_key(|it| it.0).map(|(_, chosen)| chosen)
}

/// Returns the reclaim policy that a volume has without Reprieve.
pub fn own_policy(manifest: &Value) -> String {
    let current = manifest["spec"]["persistentVolumeReclaimPolicy"].as_str().unwrap_or(RETAIN);
    OriginalState::of(manifest).and_then(|it| it.reclaim_policy).unwrap_or(current.to_owned())
}

/// Nothing is taken over before a person has restored or purged the Site, and nothing through a copy of the store.
fn take_over_if_allowed(facts: &Facts<'_>, entry: &DiskEntry, disk: &Disk) -> Step {
    let Some(tenant) = &facts.tenant else { return Step::Keep };
    if entry.store != facts.live.store || !facts.reachable.contains(disk) {
        return Step::Keep;
    }

    let has_own_storage = |manifest: &Value| {
        let is_name_taken = facts.live.volumes.contains_key(&Volume::of(manifest).name)
            && live_volume(facts.live, manifest).is_none();
        !is_name_taken && facts.live.disks.shared_with(manifest).is_none()
    };
    let is_allowed = match disk {
        Disk::Requested { .. } => false,
        Disk::Snapshot(_) => true,
        Disk::Copy(manifest) => has_own_storage(manifest),
        Disk::Volume { manifest, is_shared } => {
            let volume = Volume::of(manifest);
            let is_unneeded = match tenant.state {
                // One that was in use has files that no backup has.
                State::Active => !volume.is_bound,
                State::Ended => false,
                // A later tenant with the same ID may not have had a backup yet.
                State::Gone(purged) => volume.created.is_some_and(|it| it <= purged),
            };
            // Neither Kubernetes nor Reprieve would ever have deleted these.
            let stays = volume.claim_uid.is_none() || volume.is_pinned && volume.holders.is_empty();
            is_unneeded
                && !stays
                && !is_shared
                && tenant.history.owns(entry.time)
                && has_own_storage(manifest)
        }
    };
    if is_allowed { Step::TakeOver(Box::new(disk.clone())) } else { Step::Keep }
}

/// Returns entries that belong to no cluster, each with its Site, for the disks whose objects have vanished.
///
/// Nobody can delete a retained volume while no operator runs. A snapshot whose Backup is newer than `newest_backup`
/// shows that the cluster has gone back in time.
pub fn vanished(
    live: &Live,
    entries: &[(DiskFile, DiskEntry)],
    newest_backup: Option<Time>,
) -> Vec<(String, DiskEntry)> {
    let own = || entries.iter().filter(|(_, it)| !it.is_taken_over);
    let is_later = |entry: &DiskEntry| Some(entry.time) > newest_backup;
    let is_gone = |disk: &Disk| match disk {
        Disk::Requested { .. } => true,
        Disk::Snapshot(it) => !live.snapshots.contains(&it.handle),
        Disk::Copy(manifest) | Disk::Volume { manifest, .. } => {
            live_volume(live, manifest).is_none()
        }
    };
    let is_of_backup = |disk: &Disk| matches!(disk, Disk::Snapshot(it) if !it.claim.is_empty());
    let was_rolled_back = own().any(|(_, it)| {
        is_later(it) && it.disks.iter().any(|disk| is_of_backup(disk) && is_gone(disk))
    });

    let mut all = vec![];
    for (file, entry) in own() {
        for disk in entry.disks.iter().filter(|it| is_gone(it)) {
            let mut orphan = entry.with(vec![disk.clone()]);
            orphan.cluster.clear();
            let has_vanished = match disk {
                Disk::Requested { .. } => was_rolled_back,
                Disk::Snapshot(_) | Disk::Copy(_) => was_rolled_back && is_later(entry),
                Disk::Volume { manifest, .. } => {
                    // An administrator may have moved it, so it is only named.
                    orphan.store.clear();
                    !Volume::of(manifest).holders.is_empty() || was_rolled_back && is_later(entry)
                }
            };
            all.extend(has_vanished.then(|| (file.site.clone(), orphan)));
        }
    }
    all
}

/// Describes the disks of other clusters for an erasure record, each once.
pub fn describe<'a>(entries: impl Iterator<Item = &'a DiskEntry>) -> Vec<String> {
    let mut lines = BTreeSet::new();
    for entry in entries {
        let fate = match entry.is_taken_over {
            true => "unless the driver of this cluster could reach and delete it",
            false => "if it still exists",
        };
        lines.extend(entry.disks.iter().map(|disk| format!("{}, {fate}", name(disk))));
    }
    lines.into_iter().collect()
}

fn name(disk: &Disk) -> String {
    match disk {
        Disk::Requested { volume_handle } => format!(
            "a snapshot of the volume {volume_handle} or its clone that was being created when its cluster was lost"
        ),
        Disk::Snapshot(it) => format!("the snapshot {} of the driver {}", it.handle, it.driver),
        Disk::Copy(manifest) | Disk::Volume { manifest, .. } => {
            let Volume { name, storage, .. } = Volume::of(manifest);
            let storage = storage.unwrap_or_else(|| "storage".to_owned());
            format!("{storage}, which was PersistentVolume {name}")
        }
    }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
