//! Runs random histories of one Site ID against the decision. The model tracks by itself whose each file is, and when it is due.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;
use crate::store::erasure::{EarlierOwners, EraseOrder, doubt};
use crate::store::fixtures::{catalogued, header, purge};
use crate::store::{ArchiveFile, Generation, Identity, Mark, Purge, Restored, layout};

const ID: &str = "s-1";
const DAY: i64 = 86_400;

#[derive(Clone, Debug)]
enum Step {
    /// A new tenant takes the ID.
    Create,
    /// `shares` reuses the previous backup's archive, generation and snapshot.
    Backup {
        days: Option<i64>,
        shares: [bool; 3],
    },
    DeleteObject,
    Leave {
        released: bool,
    },
    Restore,
    Erase,
    Hold(bool),
    Freeze(bool),
    /// An inspection runs as a Restore. Its copy then shares the newest snapshot.
    Inspect,
    EndRestore,
    DeleteCopy,
    Wait(i64),
    /// The operator crashes after this many writes.
    Sweep(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let rarely = || prop::bool::weighted(0.3);
    prop_oneof![
        3 => Just(Step::Create),
        8 => (prop::option::weighted(0.8, 1..9_i64), any::<[bool; 3]>()).prop_map(|(days, shares)| Step::Backup { days, shares }),
        2 => Just(Step::DeleteObject),
        3 => rarely().prop_map(|released| Step::Leave { released }),
        1 => Just(Step::Restore),
        3 => Just(Step::Erase),
        2 => rarely().prop_map(Step::Hold),
        1 => rarely().prop_map(Step::Freeze),
        1 => Just(Step::Inspect),
        3 => Just(Step::EndRestore),
        1 => Just(Step::DeleteCopy),
        4 => (1..6_i64).prop_map(Step::Wait),
        8 => (1..12_usize).prop_map(Step::Sweep),
    ]
}

/// An archive or a file of the bin.
struct File {
    tenant: String,
    time: Time,
    due: Option<Time>,
}

#[derive(Default)]
struct World {
    seconds: i64,
    kept: Kept,
    /// The handles that exist in the storage system.
    storage: BTreeSet<String>,
    files: BTreeMap<String, File>,
    site: Option<Identity>,
    purges: Vec<Purge>,
    restores: Vec<Restored>,
    /// The UIDs with an erase order.
    orders: BTreeSet<String>,
    /// The tenant whose erasure is approved, while nobody else has shown up under the ID.
    erased: Option<String>,
    is_held: bool,
    is_frozen: bool,
    is_restoring: bool,
    copy: Option<String>,
}

fn content(uid: &str, handle: &str) -> Value {
    json!({"metadata": {"uid": uid}, "spec": {"driver": "d"}, "status": {"snapshotHandle": handle}})
}

impl World {
    fn now(&self) -> Time {
        header().time.plus_seconds(self.seconds)
    }

    fn entries(&self) -> &[CatalogueEntry] {
        &self.kept.archives.listing.entries
    }

    fn apply(&mut self, step: &Step) {
        self.seconds += 1;
        let (time, uid) = (self.now(), format!("u{:08}", self.seconds));
        match (step, self.site.clone(), self.purges.last().cloned()) {
            (Step::Create, None, _) => {
                (self.site, self.erased) =
                    (Some(Identity { name: uid.clone(), uid, id: ID.into() }), None);
            }
            (Step::Restore, None, Some(last)) => {
                self.restores.push(Restored {
                    format: String::new(),
                    id: ID.into(),
                    time,
                    restore: "r".into(),
                    restore_uid: uid.clone(),
                });
                (self.site, self.erased) =
                    (Some(Identity { name: last.name, uid, id: ID.into() }), None);
            }
            (Step::Erase, None, Some(last)) => {
                self.orders.insert(last.uid);
                self.erased = Some(last.name);
            }
            (Step::Backup { days, shares }, Some(site), _) => {
                self.back_up(site, &uid, *days, *shares)
            }
            (Step::DeleteObject, Some(site), _) => {
                let (location, expiry) =
                    (format!("sites/{ID}/bin/{uid}"), time.plus_seconds(3 * DAY));
                self.files
                    .insert(location.clone(), File { tenant: site.name, time, due: Some(expiry) });
                self.kept.bin.push(BinFile {
                    location,
                    time,
                    expiry,
                    site_uid: site.uid,
                    content: String::new(),
                    size: 0,
                });
            }
            (Step::Leave { released }, Some(site), _) if !self.is_held => {
                let mut record = Purge { name: site.name, time, ..purge(&site.uid, "leaving") };
                record.details.released = *released;
                self.purges.push(record);
                self.site = None;
            }
            (Step::Hold(on), ..) => self.is_held = *on,
            (Step::Freeze(on), ..) => self.is_frozen = *on,
            (Step::Inspect, ..) => {
                self.is_restoring = true;
                self.copy = self
                    .entries()
                    .iter()
                    .flat_map(|it| it.own_snapshots())
                    .last()
                    .map(|it| it.handle.clone());
            }
            (Step::EndRestore, ..) => self.is_restoring = false,
            (Step::DeleteCopy, ..) => self.copy = None,
            (Step::Wait(days), ..) => self.seconds += days * DAY,
            (Step::Sweep(writes), ..) => self.sweep(*writes),
            _ => {}
        }
    }

    fn back_up(&mut self, site: Identity, name: &str, days: Option<i64>, shares: [bool; 3]) {
        let (time, location) = (self.now(), layout::archive(ID, name, "u", "1"));
        let last = self.entries().last().filter(|it| it.site == site).cloned();
        let [archive, data, snapshot] = shares.map(|shares| last.as_ref().filter(|_| shares));
        let generation = data.map_or(name, |it| &it.data[0].generation);
        let handle =
            snapshot.and_then(|it| it.own_snapshots().next()).map_or(name, |it| &it.handle);
        if data.is_none() {
            self.kept
                .generations
                .push(Generation { repository: Repository::new(ID, name), marks: [].into() });
        }
        self.storage.insert(handle.to_owned());
        let due = days.map(|days| time.plus_seconds(days * DAY));
        self.files.insert(location.clone(), File { tenant: site.name.clone(), time, due });
        let mut entry = json!(catalogued(site, name, time, &location));
        entry["keepUntilTime"] = json!(due);
        entry["objectsLocation"] = json!(archive.map(CatalogueEntry::objects_archive));
        entry["data"] = json!([{
            "name": "n/c", "generation": generation, "id": "i", "time": time, "sequence": 0,
            "bytes": 1, "files": 1, "uploadedBytes": 1, "repository": {"files": 1, "bytes": 1},
        }]);
        let snapshot = json!({"claim": "n/c", "backupUid": "u", "content": handle, "driver": "d", "handle": handle});
        entry["storage"] = json!({"cluster": "c", "store": "s", "volumes": {"clear": {}}, "snapshots": [snapshot]});
        self.kept.archives.listing.entries.push(serde_json::from_value(entry).unwrap());
        self.kept.archives.files.push(ArchiveFile { location, size: 7, modified: time });
    }

    /// Returns what the operator would read.
    fn needs(&self) -> Needs {
        let is_restored =
            self.restores.last().map(|it| it.time) > self.purges.last().map(|it| it.time);
        let purges = Purges {
            sites: self.purges.iter().map(|it| it.uid.clone()).collect(),
            restored: is_restored.then(|| ID.to_owned()).into_iter().collect(),
            ..Purges::default()
        };
        Needs {
            owner: Owner::of(self.entries(), self.site.clone().map(|it| (it.uid, None)), &purges),
            has_legal_hold: self.is_held,
            is_frozen: self.is_frozen,
            is_pinned: self.is_restoring,
            other_contents: Vec::from_iter(
                self.copy.iter().map(|it| Content::of(&content("copy", it))),
            )
            .into(),
            purged: self.purges.last().filter(|_| self.site.is_none()).map(|it| self.purged(it)),
            ..Needs::default()
        }
    }

    fn purged(&self, last: &Purge) -> PurgedSite {
        let entries: Vec<_> = self.entries().iter().map(|it| (it, None)).collect();
        let mut files: Vec<_> = self.files.iter().map(|(at, it)| (at.clone(), it.time)).collect();
        for Generation { repository, .. } in &self.kept.generations {
            files.push((
                repository.key_location(),
                header().time.plus_seconds(repository.generation[1..].parse().unwrap()),
            ));
        }
        let order = EraseOrder {
            format: String::new(),
            id: ID.into(),
            uid: last.uid.clone(),
            time: last.time,
            request: "e".into(),
            request_uid: "e".into(),
        };
        PurgedSite {
            purge: last.clone(),
            doubt: doubt(last, &self.restores, &self.kept.archives.listing),
            legal_hold: None,
            tenant: last.name.clone(),
            backups: 0,
            earlier: EarlierOwners::of(
                last,
                crate::kinds::SiteHistory::UNBROKEN,
                &self.purges,
                &entries,
                &files,
            ),
            files: 0,
            order: self.orders.contains(&last.uid).then_some(order),
            erasure: None,
        }
    }

    fn sweep(&mut self, writes: usize) {
        let removals = decide(&self.kept, &self.needs(), self.now());
        assert!(
            removals.is_empty() || !(self.is_held || self.is_frozen || self.is_restoring),
            "{removals:?}"
        );
        let newest =
            self.entries().last().filter(|it| Some(&it.site) == self.site.as_ref()).cloned();
        let parts = |it: &Target| if matches!(it, Target::Backup { .. }) { 4 } else { 1 };
        let all = removals
            .iter()
            .map(Removal::target)
            .flat_map(|it| (0..parts(it)).map(move |part| (it, part)));
        for (target, part) in all.take(writes) {
            self.write(target, part);
            self.check_references();
        }
        assert!(
            newest.is_none_or(|it| self.entries().contains(&it)),
            "a Site has lost its newest backup"
        );
    }

    fn write(&mut self, target: &Target, part: usize) {
        match (target, part) {
            (Target::Backup { entry, snapshots, generations }, 0) => {
                self.check_due(&entry.location);
                self.kept.archives.expired.push(entry.location.clone());
                self.kept.snapshots.extend(snapshots.iter().map(|it| content("own", &it.handle)));
                generations.iter().for_each(|it| self.write(&Target::Retire(it.clone()), 0));
            }
            (Target::Backup { entry, .. }, 1) => {
                self.kept.archives.listing.entries.retain(|it| *it != **entry);
                // Without its entry, the archive is no backup any more.
                self.files.get_mut(&entry.location).unwrap().due = Some(entry.time);
            }
            (Target::Backup { entry, .. }, 2) => self.delete(&entry.location),
            (Target::Backup { entry, .. }, _) => {
                self.kept.archives.expired.retain(|it| *it != entry.location)
            }
            (
                Target::Archive(location)
                | Target::NewerApps(location)
                | Target::BinFile(BinFile { location, .. }),
                _,
            ) => {
                self.delete(location);
                self.kept.archives.expired.retain(|it| it != location);
            }
            (Target::Retire(repository), _) => {
                self.kept
                    .generations
                    .iter_mut()
                    .find(|it| it.repository == *repository)
                    .unwrap()
                    .marks
                    .insert(Mark::Retired);
            }
            (Target::Repository(repository), _) => {
                self.kept.generations.retain(|it| it.repository != *repository)
            }
            (Target::Snapshot(live), _) => {
                self.storage.retain(|it| live["status"]["snapshotHandle"] != **it);
                self.kept.snapshots.retain(|it| it != live);
            }
        }
    }

    fn is_due(&self, file: &File) -> bool {
        file.due.is_some_and(|due| due < self.now()) || self.erased.as_ref() == Some(&file.tenant)
    }

    fn check_due(&self, location: &str) {
        assert!(
            self.files.get(location).is_none_or(|it| self.is_due(it)),
            "{location} is removed early"
        );
    }

    fn delete(&mut self, location: &str) {
        self.check_due(location);
        self.files.remove(location);
        self.kept.archives.files.retain(|it| it.location != location);
        self.kept.bin.retain(|it| it.location != location);
    }

    /// Returns the archives, generations and snapshots that backups refer to, each with those that exist.
    fn references(&self) -> [(BTreeSet<&str>, BTreeSet<&str>); 3] {
        let entries = || self.entries().iter();
        let archives = entries().flat_map(|it| [&it.location, it.objects_archive()]);
        let generations = self.kept.generations.iter().map(|it| &*it.repository.generation);
        let handles = entries().flat_map(|it| it.own_snapshots()).map(|it| &*it.handle);
        [
            (archives.collect(), self.files.keys().map(String::as_str).collect()),
            (entries().map(|it| &*it.data[0].generation).collect(), generations.collect()),
            (
                handles.chain(self.copy.as_deref()).collect(),
                self.storage.iter().map(String::as_str).collect(),
            ),
        ]
    }

    fn check_references(&self) {
        for (wanted, existing) in self.references() {
            assert!(
                wanted.is_subset(&existing),
                "{wanted:?} are referenced, but only {existing:?} exist"
            );
        }
    }

    /// Lets everything become due. Only backups without an expiry time may remain, with what they refer to.
    fn check_end(&mut self) {
        let free = [Step::Hold(false), Step::Freeze(false), Step::EndRestore, Step::DeleteCopy];
        free.iter().chain(&vec![Step::Sweep(usize::MAX); 3]).for_each(|it| self.apply(it));
        assert!(
            self.files.values().all(|it| self.erased.as_ref() != Some(&it.tenant)),
            "an erasure has left a file"
        );
        let end = [Step::Leave { released: false }, Step::Wait(99)];
        end.iter().chain(&vec![Step::Sweep(usize::MAX); 2]).for_each(|it| self.apply(it));
        let lasting = || self.entries().iter().filter(|it| !self.is_due(&self.files[&it.location]));
        for entry in self.entries() {
            assert!(
                lasting().any(|it| it == entry || it.objects_archive() == entry.location),
                "{} remains",
                entry.location
            );
        }
        self.references().into_iter().for_each(|(wanted, existing)| assert_eq!(wanted, existing));
        assert!(
            self.kept.archives.expired.iter().all(|it| self.files.contains_key(it)),
            "a mark remains"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn removes_nothing_that_is_held_or_referenced_and_everything_else_in_the_end(
        steps in prop::collection::vec(step(), 0..80),
    ) {
        let mut world = World::default();
        steps.iter().for_each(|it| world.apply(it));
        world.check_end();
    }
}
