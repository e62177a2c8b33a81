//! Chooses which version of each deleted object an undo brings back. Pure.

use std::collections::{BTreeSet, HashMap, HashSet};

use super::databases::{Databases, LiveMember};
use super::meant;
use super::routine::{self, ByKey};
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::{Lifetime, Routine};
use crate::journal::facts::{Instance, Origin, Version};
use crate::journal::timeline::event::event_hash;
use crate::kinds::{ObjectSelector, Time};
use crate::restore::archive::plan::is_named;
use crate::store::{CatalogueEntry, Safety};

/// Of the backups that were taken during a gap, only this many are read.
const MAX_LATER_BACKUPS: usize = 3;

pub struct Facts<'a> {
    pub since: Time,
    pub until: Option<Time>,
    /// The hashes of the selected events. Any other deletion is treated like one after `until`.
    pub events: Option<&'a HashSet<u64>>,
    /// Whether every change since `since` goes back.
    pub undoes_all_changes: bool,
    /// Those of each origin are in the order of time.
    pub versions: &'a [Version],
    /// The deletions between the backups and `since`.
    pub earlier: &'a [Version],
    /// The existing objects that may have replaced a version, unless they are being deleted.
    pub live: &'a HashMap<ObjectKey, Instance>,
    /// The creation time of each App that no DeletionRequest holds.
    pub apps: &'a HashMap<String, Option<Time>>,
    pub volumes: &'a HashMap<String, Volume>,
    /// The volumes whose PVCs a DeletionRequest holds or has purged.
    pub requested: &'a HashSet<String>,
    /// The existing PVCs of replicated databases.
    pub members: &'a [LiveMember],
    /// The volumes without which a kind that is declared as replicated has gone on.
    pub retired: &'a HashSet<String>,
    /// The UIDs of the owners that are known to be gone, and have no version.
    pub gone_owners: &'a HashSet<String>,
    pub include: &'a [ObjectSelector],
    /// These come back even if their deletion was routine or after `until`.
    pub needed: BTreeSet<ObjectKey>,
}

#[derive(Default)]
pub struct Selected<'a> {
    pub restored: Vec<&'a Version>,
    /// Each deletion that may be an accident, including those after `until`.
    pub suspect: Vec<&'a Version>,
    /// The names that stay as they are, because they were deleted only after `until`.
    pub after: Vec<&'a Version>,
    /// What a DeletionRequest has deleted.
    pub purged: Vec<&'a ObjectKey>,
    /// The volumes that have lost their PVCs in the period, and stay in the bin.
    pub passed_over: Vec<&'a Version>,
    /// The names that stay as they are, because all their deletions were routine.
    pub routine: Vec<(&'a ObjectKey, Routine)>,
    /// The first versions of those that were renewed, which an undo of changes treats as overwritten.
    /// Pull Secrets are left out, because their tokens expire.
    pub renewed: HashMap<&'a ObjectKey, &'a Version>,
    /// What only a backup has, in a version that was deleted before the period.
    pub deleted_earlier: Vec<&'a ObjectKey>,
    /// For a name that was deleted again after its chosen version, the last of those deletions.
    pub later: HashMap<&'a ObjectKey, &'a Version>,
    /// The Secrets among those whose chosen version may be a key that was given up.
    pub maybe_rotated: HashSet<&'a ObjectKey>,
    /// The names whose chosen version has replaced an earlier one on purpose, each with the last such deletion.
    pub superseded: HashMap<&'a ObjectKey, &'a Version>,
}

pub fn select<'a>(facts: &Facts<'a>) -> Selected<'a> {
    let (purged, mut selected) = (facts.purged_uids(), Selected::default());
    let mut by_key: ByKey<'_> = HashMap::new();
    for version in facts.versions.iter().filter(|it| facts.was_deleted(it)) {
        by_key.entry(&version.key).or_default().push(version);
    }
    selected.deleted_earlier = without_earlier(&mut by_key, facts.earlier);

    let databases = Databases::new(facts.versions, facts.members, facts.volumes, facts.retired);
    let classes = routine::find(&by_key, facts.live, facts.gone_owners, &databases);
    let class_of = |version: &Version| classes.get(version.instance.uid.as_str()).copied();

    let late = facts.late_uids();
    let mut in_bin = vec![];
    for (key, mut all) in by_key {
        all.retain(|it| !facts.is_purged(it) && !purged.contains(&*it.instance.uid));
        selected.purged.extend(all.is_empty().then_some(key));

        let suspect = facts.each_once(all.iter().copied().filter(|it| class_of(it).is_none()));
        let is_late = |it: &&Version| late.contains(it.instance.uid.as_str());
        if all.iter().all(|it| is_late(it) || class_of(it).is_some()) {
            selected.after.extend(suspect.first());
            all.retain(|it| !is_late(it));
        }
        selected.suspect.extend(suspect);
        if facts.events.is_some() {
            let first = all.iter().filter(|it| !is_late(it)).map(|it| it.seen).min();
            all.retain(|it| !is_late(it) || Some(it.seen) > first);
        }

        let is_routine = all.iter().all(|it| class_of(it).is_some());
        if is_routine && !is_named(facts.include, key) && !facts.needed.contains(key) {
            selected.routine.extend(all.first().and_then(|it| Some((key, class_of(it)?))));
            let renewed = facts.first_object(&all).filter(|it| {
                it.origin == Origin::Deletion
                    && class_of(it) == Some(Routine::Renewal)
                    && !it.is_pull_secret
            });
            selected.renewed.extend(renewed.map(|it| (key, it)));
            continue;
        }

        in_bin.extend(all.iter().copied().filter(|it| it.origin == Origin::Volume));
        all.retain(|it| match class_of(it) {
            None => true,
            // Its outdated rows could replace those of the database.
            Some(Routine::RetiredReplica) => false,
            // A PVC would follow its Pod again, so it comes from the record on its volume.
            Some(_) => is_routine && it.lifetime != Lifetime::OfPod,
        });
        let mut own = facts.each_once(all.iter().copied().filter(|it| !is_late(it)));
        own.sort_by_key(|it| (it.seen, it.instance.created, it.revision));
        // A replaced workload must fit its Service and its settings, which go back to the start of the period.
        let follows_changes = facts.undoes_all_changes && !meant::has_own_history(key);
        let superseded =
            if follows_changes { HashSet::new() } else { meant::superseded(&own, facts.versions) };
        if let Some(last) = own.iter().rfind(|it| superseded.contains(&*it.instance.uid)) {
            selected.superseded.insert(key, last);
            all.retain(|it| {
                !superseded.contains(&*it.instance.uid)
                    && (it.origin != Origin::Backup || it.seen > last.seen)
            });
        }

        let chosen = if key.is_pvc() { facts.first_claim(&all) } else { facts.first_object(&all) };
        selected.restored.extend(chosen);

        // The choice for a PVC or a database is one of volumes, which `passed_over` has.
        if let Some(chosen) = chosen.filter(|it| !key.is_pvc() && it.roles.is_none())
            && let Some(last) = all.iter().rfind(|it| it.origin == Origin::Deletion)
            && last.instance != chosen.instance
        {
            selected.later.insert(key, last);
            selected
                .maybe_rotated
                .extend(meant::may_be_rotated(chosen, last, facts.versions).then_some(key));
        }
    }
    selected.restored = databases.as_units(&selected.restored);

    let used: HashSet<_> = selected.restored.iter().map(|it| &it.volume).collect();
    in_bin.retain(|it| !used.contains(&it.volume));
    Selected { passed_over: in_bin, ..selected }
}

/// Removes the versions from backups that were deleted before the period. Returns the names that
/// have no version left.
fn without_earlier<'a>(by_key: &mut ByKey<'a>, earlier: &'a [Version]) -> Vec<&'a ObjectKey> {
    for deletion in earlier {
        let is_ended = |it: &Version| {
            it.origin == Origin::Backup
                && (it.instance == deletion.instance || it.seen < deletion.seen)
        };
        by_key.entry(&deletion.key).and_modify(|all| all.retain(|it| !is_ended(it)));
    }
    by_key.extract_if(|_, all| all.is_empty()).map(|(key, _)| key).collect()
}

impl<'a> Facts<'a> {
    /// Returns one version of each object whose deletion has a time, unless a rollback has deleted it.
    fn each_once(&self, versions: impl Iterator<Item = &'a Version>) -> Vec<&'a Version> {
        let is_replaced = |it: &Version| self.volume(it).is_some_and(|volume| volume.is_replaced);
        let mut all: Vec<_> =
            versions.filter(|it| it.origin != Origin::Backup && !is_replaced(it)).collect();
        all.sort_by_key(|it| it.origin);

        let mut uids = HashSet::new();
        all.retain(|it| uids.insert(&it.instance.uid));
        all
    }

    /// Returns the objects that were deleted after `until`, unless they belong to an owner or a
    /// StatefulSet that comes back, or to a namespace that is still lost.
    fn late_uids(&self) -> HashSet<&'a str> {
        let Some(until) = self.until else { return HashSet::new() };
        let deletions = || self.versions.iter().filter(|it| it.origin != Origin::Backup);
        let is_selected = |it: &Version| {
            self.events.map_or(it.seen <= until, |all| all.contains(&event_hash(it)))
        };
        let is_lost = |it: &&Version| {
            it.key.is("", "Namespace") && (self.events.is_none() || is_selected(it))
        };
        let namespaces: HashMap<_, _> =
            deletions().rev().filter(is_lost).map(|it| (&it.key.name, it.seen)).collect();
        // Helm's older revisions are no events of the timeline.
        let releases: HashSet<_> = deletions()
            .filter(|it| self.events.is_some() && it.release.is_some() && is_selected(it))
            .map(|it| (&it.key.namespace, &it.release))
            .collect();

        let sets: Vec<_> = deletions().filter(|it| !it.claim_templates.is_empty()).collect();

        let mut timely = HashSet::new();
        loop {
            let count = timely.len();
            for it in deletions() {
                let has_followed = it.owners.iter().any(|owner| timely.contains(&*owner.uid))
                    || it
                        .key
                        .home()
                        .and_then(|name| namespaces.get(name))
                        .is_some_and(|lost| self.events.is_none() || it.seen >= *lost)
                    || it.is_prunable && releases.contains(&(&it.key.namespace, &it.release))
                    || it.origin == Origin::Deletion
                        && it.seen >= self.since
                        && sets
                            .iter()
                            .any(|set| set.had_claim(it) && timely.contains(&*set.instance.uid));
                if is_selected(it) || has_followed || self.needed.contains(&it.key) {
                    timely.insert(it.instance.uid.as_str());
                }
            }
            if timely.len() == count {
                let uids = deletions().map(|it| it.instance.uid.as_str());
                return uids.filter(|uid| !timely.contains(uid)).collect();
            }
        }
    }

    fn volume(&self, version: &Version) -> Option<&Volume> {
        self.volumes.get(version.volume.as_ref()?)
    }

    /// A backup does not say whether its object was deleted in the period, so only evidence against that counts.
    fn was_deleted(&self, version: &Version) -> bool {
        let is_new =
            |live: &Instance| live.uid != version.instance.uid && live.created >= Some(self.since);
        version.origin != Origin::Backup
            || self.live.get(&version.key).is_none_or(is_new)
                && self.volume(version).and_then(|it| it.released).is_none_or(|it| it >= self.since)
    }

    /// Only a DeletionRequest removes an App. One that is newer than the version merely has the same name.
    fn is_purged(&self, version: &Version) -> bool {
        let is_gone =
            |app: &String| self.apps.get(app).is_none_or(|created| *created > Some(version.seen));
        version.app.as_ref().is_some_and(is_gone)
            || version.volume.as_ref().is_some_and(|it| self.requested.contains(it))
    }

    /// Returns the purged objects, and those that the garbage collector has deleted with them.
    fn purged_uids(&self) -> HashSet<&'a str> {
        let mut uids = HashSet::new();
        loop {
            let count = uids.len();
            for it in self.versions.iter().filter(|it| !it.instance.uid.is_empty()) {
                if self.is_purged(it) || it.owners.iter().any(|owner| uids.contains(&*owner.uid)) {
                    uids.insert(it.instance.uid.as_str());
                }
            }
            if uids.len() == count {
                return uids;
            }
        }
    }

    /// Returns the last state of the object that was deleted first. A later one has only replaced its loss.
    fn first_object(&self, all: &[&'a Version]) -> Option<&'a Version> {
        let of = |origin| all.iter().copied().filter(move |it| it.origin == origin);
        let (deleted, saved) = (of(Origin::Deletion).next(), of(Origin::Backup).next());
        let is_first = |it: &&Version| {
            it.instance.created < Some(self.since)
                || saved.is_none_or(|saved| saved.instance == it.instance || saved.seen > it.seen)
        };
        deleted.filter(is_first).or_else(|| {
            of(Origin::Backup).rfind(|it| saved.is_some_and(|saved| saved.instance == it.instance))
        })
    }

    /// Returns the PVC that lost its volume first. A volume that was replaced on purpose does not count.
    fn first_claim(&self, all: &[&'a Version]) -> Option<&'a Version> {
        let is_lost = |it: &&&Version| {
            it.origin != Origin::Backup && self.volume(it).is_none_or(|it| !it.is_replaced)
        };
        let first = all.iter().filter(is_lost).min_by_key(|it| {
            (it.volume.is_none(), it.seen, self.volume(it).and_then(|it| it.created))
        });
        match first.filter(|it| it.volume.is_some()) {
            Some(first) => all
                .iter()
                .copied()
                .filter(|it| it.volume == first.volume)
                .min_by_key(|it| it.origin),
            None => all.iter().find(|it| it.origin == Origin::Backup).or(first).copied(),
        }
    }
}

/// Returns the backups that may have an object which was deleted between these times, oldest first.
pub fn backups_for(all: &[CatalogueEntry], from: Time, to: Time) -> Vec<&CatalogueEntry> {
    let whole = || all.iter().filter(|it| it.safety != Some(Safety::Volumes));
    let later: Vec<_> = whole().filter(|it| it.time > from && it.time <= to).collect();
    let later = &later[later.len().saturating_sub(MAX_LATER_BACKUPS)..];
    whole().rfind(|it| it.time <= from).into_iter().chain(later.iter().copied()).collect()
}

#[cfg(test)]
mod tests {
    use super::Origin::{Backup, Deletion};
    use super::*;
    use crate::cluster::objects::holder::Holder;
    use crate::cluster::objects::third_party::Controller;
    use crate::journal::facts::Body;

    fn at(seconds: i64) -> Time {
        Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(seconds)
    }

    /// The creation time is also the UID, and the name of a PVC's volume.
    fn version(key: &str, origin: Origin, created: i64, seen: i64) -> Version {
        let live = serde_json::json!({"metadata": {"uid": created.to_string(), "creationTimestamp": at(created)}, "spec": {"volumeName": created.to_string()}});
        Version::of(key.parse().unwrap(), &live, origin, at(seen), Body::Stored(0))
    }

    /// Returns the times of the versions that an undo from the time 100 to 200 restores.
    fn restored(versions: &[Version], live: &[Version], first_volume: Volume) -> Vec<i64> {
        let live = &live.iter().map(|it| (it.key.clone(), it.instance.clone())).collect();
        let requested = first_volume.holders.iter().map(|_| "1".to_owned()).collect();
        let facts = Facts {
            requested: &requested,
            needed: Default::default(),
            events: None,
            undoes_all_changes: false,
            since: at(100),
            until: Some(at(200)),
            members: &[],
            retired: &Default::default(),
            gone_owners: &HashSet::new(),
            include: &[],
            earlier: &[],
            versions,
            live,
            apps: &[("a/new".to_owned(), Some(at(150)))].into(),
            volumes: &[("1".to_owned(), first_volume)].into(),
        };
        select(&facts).restored.iter().map(|it| it.seen.seconds_since(at(0))).collect()
    }

    #[test]
    fn takes_the_last_state_of_the_first_deleted_object() {
        for (first, second, expected) in [
            ((Deletion, 1, 110), (Deletion, 120, 130), 110),
            ((Backup, 1, 50), (Deletion, 1, 110), 110),
            ((Backup, 1, 50), (Deletion, 60, 110), 110),
            ((Backup, 1, 50), (Deletion, 120, 130), 50),
            ((Backup, 120, 130), (Deletion, 105, 110), 110),
            ((Backup, 1, 50), (Backup, 1, 105), 105),
            ((Backup, 1, 50), (Backup, 120, 130), 50),
        ] {
            let all = [first, second]
                .map(|(origin, created, seen)| version("Secret/a/b", origin, created, seen));
            assert_eq!(restored(&all, &[], Volume::default()), [expected], "{first:?}, {second:?}");
        }
    }

    #[test]
    fn a_later_deletion_stays_unless_it_followed_from_one_in_the_period() {
        let owner = version("Service/a/b", Deletion, 2, 200);
        let late = version("Secret/a/b", Deletion, 3, 201);
        let owners = vec![Controller { key: owner.key.clone(), uid: "2".into() }];
        let set = Version { claim_templates: vec!["data".into()], ..owner.clone() };
        let claim = |created| version("PersistentVolumeClaim/a/data-b-0", Deletion, created, 300);
        for (all, count) in [
            ([set.clone(), claim(3)], 2),
            ([set, claim(250)], 1),
            ([owner.clone(), late.clone()], 1),
            ([version("Secret/a/b", Backup, 3, 50), late.clone()], 0),
            ([version("Namespace/a", Deletion, 2, 200), late.clone()], 2),
            ([Version { owners, ..late }, owner], 2),
        ] {
            assert_eq!(restored(&all, &[], Volume::default()).len(), count, "{all:?}");
        }
    }

    #[test]
    fn ignores_a_backup_of_an_object_that_has_lived_through_the_period() {
        let secret = |created| [version("Secret/a/b", Backup, created, 50)];
        assert_eq!(
            [1, 60, 120].map(|it| restored(&secret(1), &secret(it), Volume::default()).len()),
            [0, 0, 1]
        );
    }

    #[test]
    fn an_earlier_deletion_ends_only_the_versions_from_before_it() {
        let earlier = [version("Secret/a/b", Deletion, 10, 60)];
        for (created, saved, is_ended) in
            [(10, 50, true), (10, 60, true), (1, 5, true), (60, 60, false), (70, 80, false)]
        {
            let saved = version("Secret/a/b", Backup, created, saved);
            let ended = without_earlier(&mut [(&saved.key, vec![&saved])].into(), &earlier);
            assert_eq!(!ended.is_empty(), is_ended, "{saved:?}");
        }
    }

    #[test]
    fn takes_the_first_volume_unless_it_was_replaced_or_purged() {
        let all =
            [(Deletion, 120, 130), (Origin::Volume, 1, 110)].map(|(origin, created, seen)| {
                version("PersistentVolumeClaim/a/b", origin, created, seen)
            });
        assert_eq!(restored(&all, &[], Volume::default()), [110]);
        assert_eq!(restored(&all, &[], Volume { is_replaced: true, ..Volume::default() }), [130]);
        assert_eq!(
            restored(
                &all,
                &[],
                Volume { holders: vec![Holder::request("r")], ..Volume::default() }
            ),
            [130]
        );
    }

    #[test]
    fn leaves_out_what_was_purged_with_an_app() {
        for (app, seen, count) in [("a/gone", 160, 0), ("a/new", 110, 0), ("a/new", 160, 2)] {
            let dependent = Version {
                owners: vec![Controller { key: "Service/a/b".parse().unwrap(), uid: "2".into() }],
                ..version("Secret/a/b", Deletion, 3, seen)
            };
            let owner =
                Version { app: Some(app.into()), ..version("Service/a/b", Deletion, 2, seen) };
            assert_eq!(
                restored(&[dependent, owner], &[], Volume::default()).len(),
                count,
                "{app} at {seen}"
            );
        }
    }
}
