//! Says what an undo leaves out, and what it takes from a backup. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::decide::Selected;
use crate::cluster::objects::gaps::Gap;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::Routine;
use crate::journal::facts::{Origin, Version};
use crate::journal::timeline::event::event_hash;
use crate::kinds::format::{counted, listed, shell_word, site_argument};
use crate::kinds::{Command, EntryId, Reason, RestoreFailure, Time};
use crate::restore::archive;
use crate::restore::job::failure;
use crate::store::Identity;

const MAX_NAMED: usize = 10;

pub fn named<'a>(keys: impl Iterator<Item = &'a ObjectKey>) -> Option<String> {
    let mut all: Vec<String> = keys.map(ObjectKey::displayed).collect();
    all.sort();
    all.dedup();
    (!all.is_empty()).then(|| listed(&all, MAX_NAMED))
}

/// A PVC that a person has created again, and that was then deleted without any workload, may have been an empty
/// stand-in. Only the user knows which volume has the data.
pub fn doubtful_volumes(site: &Identity, selected: &Selected<'_>) -> Vec<RestoreFailure> {
    let has_workload = selected.restored.iter().any(|it| it.key.group == "apps");
    let chosen =
        selected.restored.iter().filter(|it| it.key.is_pvc() && it.is_by_hand && !has_workload);
    let doubt = |it: &&Version| {
        let earlier = selected.superseded.get(&it.key)?.volume.clone()?;
        let why = "was deleted twice, and gets its last volume. If that was only an empty replacement, run";
        let command = Command::FromBin { id: &site.id, volumes: vec![earlier] };
        Some(
            archive::notice(&site.name, &it.key, "v1", Reason::VolumeInBin, why)
                .with_command(Some(command)),
        )
    };
    chosen.filter_map(doubt).collect()
}

/// Only the user knows whether the first deletion of a Secret was an accident or a rotation.
pub fn doubtful_keys(site: &Identity, selected: &Selected<'_>) -> Vec<RestoreFailure> {
    let chosen = selected.restored.iter().filter(|it| selected.maybe_rotated.contains(&it.key));
    let doubt = |it: &&Version| {
        let why = format!(
            "{}. Do so if the first deletion was a rotation",
            versions(site, it, selected.later[&it.key])
        );
        failure(&site.name, None, Reason::SeveralVersions, why)
    };
    chosen.map(doubt).collect()
}

pub fn of_site(site: &Identity, selected: &Selected<'_>) -> Vec<RestoreFailure> {
    let saved =
        || selected.restored.iter().filter(|it| it.origin == Origin::Backup && !it.key.is_pvc());
    let from_backup = named(saved().map(|it| &it.key)).zip(saved().map(|it| it.seen).min()).map(|(all, time)| {
        (Reason::FromEarlierBackup, format!("these come from a backup, so they may lack changes since {time}, or may have been deleted on purpose since then: {all}"))
    });
    let purged = named(selected.purged.iter().copied()).map(|all| {
        (
            Reason::PurgedOnPurpose,
            format!("not restored, because a DeletionRequest holds or has purged their App: {all}"),
        )
    });
    let passed = selected.passed_over.iter().map(|it| {
        let command = Command::FromBin { id: &site.id, volumes: Vec::from_iter(it.volume.clone()) };
        let why = format!(
            "had another volume until {}, which stays in the bin; to use that one, run",
            it.seen
        );
        archive::notice(&site.name, &it.key, "v1", Reason::VolumeInBin, why)
            .with_command(Some(command))
    });
    let earlier = named(selected.deleted_earlier.iter().copied()).map(|all| {
        let why = format!(
            "not taken from a backup, because they were deleted before this period: {all}. To \
             restore one, choose an earlier --since and name it with --object"
        );
        (Reason::Excluded, why)
    });
    let certain = selected.restored.iter().filter(|it| !selected.maybe_rotated.contains(&it.key));
    let repeated = certain.filter_map(|chosen| {
        Some((Reason::SeveralVersions, versions(site, chosen, selected.later.get(&chosen.key)?)))
    });
    let replaced = selected.restored.iter().filter(|it| !it.key.is_pvc()).filter_map(|it| {
        let first = selected.superseded.get(&it.key)?;
        let id = EntryId::new(event_hash(first), first.seen);
        let why = format!(
            "{} gets its last version, because the one before was replaced on purpose at {}. To get that one, undo the entry {id} alone, with --revert",
            it.key, first.seen
        );
        Some((Reason::Excluded, why))
    });

    from_backup
        .into_iter()
        .chain(replaced)
        .chain(earlier)
        .chain(purged)
        .chain(repeated)
        .map(|(reason, why)| failure(&site.name, None, reason, why))
        .chain(passed)
        .collect()
}

/// Says which version of a name comes back, and how to get the last one.
fn versions(site: &Identity, chosen: &Version, last: &Version) -> String {
    let choice = format!(
        "{} was deleted more than once, and gets its first version, from {}, because the next one only replaced that loss",
        chosen.key, chosen.seen
    );
    if last.seen <= chosen.seen {
        return format!("{choice}. The other is from the same second, so no undo can select it");
    }

    // The name of a Role or a RoleBinding can contain the shell's special characters.
    let object = shell_word(&chosen.key.to_string());
    format!(
        "{choice}. For its last version, run `kubectl reprieve undo --site {} --since {} --object \
         {object}` while the object does not exist",
        site_argument(&site.id),
        last.seen
    )
}

/// Mentions the Sites with changes in the period, for an undo that reverses only deletions.
pub fn changed(sites: &[String]) -> Option<RestoreFailure> {
    let why = format!(
        "objects were also changed in this period, in {}. To undo that too, set source.recycleBin.changes (--changes)",
        listed(sites, MAX_NAMED)
    );
    (!sites.is_empty()).then(|| failure("", None, Reason::ChangesNotUndone, why))
}

/// Sums up what an undo of changes leaves, because a status has room for the notices of only some Sites.
pub fn remaining(of_sites: &[RestoreFailure]) -> Option<RestoreFailure> {
    let left = of_sites.iter().filter(|it| it.reason == Reason::ChangesNotUndone.as_str());
    let sites = Vec::from_iter(BTreeSet::from_iter(left.map(|it| it.site.clone())));

    let why = format!("some changes or added objects stay, in {}", listed(&sites, MAX_NAMED));
    (sites.len() > 1).then(|| failure("", None, Reason::ChangesNotUndone, why))
}

pub fn unlisted_changes(sites: &[String]) -> Option<RestoreFailure> {
    let why = format!(
        "only deletions are recorded in {}, because spec.recycleBin.changes is off in the DeletionPolicy",
        listed(sites, MAX_NAMED)
    );
    (!sites.is_empty()).then(|| failure("", None, Reason::JournalGap, why))
}

pub fn excluded_kinds<'a>(kinds: impl Iterator<Item = &'a String>) -> Option<RestoreFailure> {
    let kinds = Vec::from_iter(BTreeSet::from_iter(kinds.cloned()));
    let why = format!(
        "not recorded, because of spec.recycleBin.excludeKinds: {}",
        listed(&kinds, MAX_NAMED)
    );
    (!kinds.is_empty()).then(|| failure("", None, Reason::Excluded, why))
}

pub fn unwatchable(kinds: &[String]) -> Option<RestoreFailure> {
    let why = format!(
        "only backups have these kinds, because their API cannot be watched: {}",
        listed(kinds, MAX_NAMED)
    );
    (!kinds.is_empty()).then(|| failure("", None, Reason::Excluded, why))
}

pub fn leaving(sites: &[String]) -> Option<RestoreFailure> {
    let why = format!("not checked, because they are being deleted: {}", listed(sites, MAX_NAMED));
    (!sites.is_empty()).then(|| failure("", None, Reason::Excluded, why))
}

/// Gives the effective start for the Sites that were created during the period.
pub fn newer(sites: impl Iterator<Item = (String, Time)>) -> Option<RestoreFailure> {
    let sites = Vec::from_iter(sites.map(|(name, created)| format!("{name} ({created})")));
    let why = format!("checked only since the creation of the Site: {}", listed(&sites, 3));
    (!sites.is_empty()).then(|| failure("", None, Reason::Excluded, why))
}

/// Counts the routine deletions of the fleet, and keeps the first names of each class.
#[derive(Default)]
pub struct Skipped(BTreeMap<Routine, (usize, Vec<String>)>);

impl Skipped {
    pub fn add(&mut self, mut of_site: Vec<(ObjectKey, Routine)>) {
        of_site.sort();
        for (key, class) in of_site {
            let (count, names) = self.0.entry(class).or_default();
            *count += 1;
            names.extend((*count <= MAX_NAMED).then(|| key.to_string()));
        }
    }

    pub fn notices(self) -> impl Iterator<Item = RestoreFailure> {
        self.0.into_iter().map(|(class, (count, names))| {
            let advice = match class {
                Routine::RetiredReplica => "For their volumes, see `kubectl reprieve bin ls`",
                _ => "To restore one, pass it to --object as written here",
            };
            let why = format!(
                "skipped {} ({}): {}{}. {advice}",
                counted(count, "routine deletion"),
                class.describe(),
                names.join(", "),
                if count > names.len() { " and others" } else { "" },
            );
            failure("", None, Reason::RoutineDeletion, why)
        })
    }
}

/// Counts the deletions of the restored Sites that the period just misses.
#[derive(Default)]
pub struct Outside {
    count: usize,
    names: Vec<String>,
    period: Option<(Time, Time)>,
}

impl Outside {
    pub fn add(&mut self, key: &ObjectKey, time: Time) {
        self.count += 1;
        self.names.extend((self.count <= MAX_NAMED).then(|| key.to_string()));
        let (first, last) = self.period.unwrap_or((time, time));
        self.period = Some((first.min(time), last.max(time)));
    }

    /// `side` is "before" or "after".
    pub fn notice(self, side: &str) -> Option<RestoreFailure> {
        let (first, last) = self.period?;
        let why = format!(
            "not undone: {} {side} this period, from {first} to {last}: {}{}",
            counted(self.count, "deletion"),
            self.names.join(", "),
            if self.count > self.names.len() { " and others" } else { "" },
        );
        Some(failure("", None, Reason::Excluded, why))
    }
}

/// The gaps of one Site.
pub struct SiteGaps {
    pub site: Identity,
    pub gaps: Vec<Gap>,
    pub remedy: Remedy,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Remedy {
    OnlyVolumes,
    Backups,
}

/// Reports each cause once, because most gaps concern the whole fleet.
pub fn of_gaps(all: &[SiteGaps]) -> Vec<RestoreFailure> {
    let mut by_cause = BTreeMap::new();
    for it in all {
        for gap in &it.gaps {
            let (from, to, sites) =
                by_cause.entry((it.remedy, &gap.cause)).or_insert((gap.from, gap.to, vec![]));
            (*from, *to) = (gap.from.min(*from), gap.to.max(*to));
            sites.extend((sites.last() != Some(&it.site.name)).then(|| it.site.name.clone()));
        }
    }
    let notices = by_cause.into_iter().map(|((remedy, cause), (from, to, sites))| {
        let effect = match remedy {
            Remedy::OnlyVolumes => "Without a backup, only the PVCs among them can be restored",
            Remedy::Backups => "Backups are used instead",
        };
        let why = format!(
            "deletions between {from} and {to} may be unrecorded, because {cause}. {effect}, \
             in {}: {}",
            counted(sites.len(), "Site"),
            listed(&sites, MAX_NAMED)
        );
        failure("", None, Reason::JournalGap, why)
    });
    notices.collect()
}
