//! Says whether the PVCs of one Pod fit together in a backup. Pure.

use super::entry::CatalogueEntry;
use crate::cluster::objects::disks::sets::ClaimSet;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::kinds::format::{duration, listed};
use crate::kinds::{Command, Consistency, Time};

const MAX_NAMED: usize = 5;

/// Why the snapshots or the copies of a set are not from one backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mixed {
    pub snapshots: Option<String>,
    pub copies: Option<String>,
}

fn spread(times: impl Iterator<Item = Time> + Clone) -> i64 {
    times.clone().max().zip(times.min()).map_or(0, |(last, first)| last.seconds_since(first))
}

/// Returns the namespace and the first word of a PVC whose name ends with an ordinal. A catalogue entry has no
/// workloads, and a primary and its replicas can have one each.
fn member_prefix(claim: &str) -> Option<(&str, &str)> {
    let (namespace, name) = split_claim(claim);
    name.rsplit_once('-')?.1.parse::<u32>().ok()?;
    Some((namespace, name.split('-').next()?))
}

impl CatalogueEntry {
    fn sets(&self) -> Option<&Vec<ClaimSet>> {
        self.summary.as_ref()?.sets.as_ref()
    }

    /// Returns a PVC, and the others of its Pods that this backup has data of.
    pub fn set_of(&self, claim: &str) -> ClaimSet {
        let set = self.sets().into_iter().flatten().filter(|set| set.contains(claim)).flatten();
        set.filter(|it| self.has_data_of(it)).cloned().chain([claim.to_owned()]).collect()
    }

    /// Returns the PVC from which a replica can be rebuilt, if this backup has saved all of that Pod.
    pub fn primary_of(&self, claim: &str) -> Option<&String> {
        let primary = self.summary.as_ref()?.primaries.get(claim)?;
        let is_saved = |it: &String| self.has_data_of(it) && !self.failed.contains(it);
        self.set_of(primary).iter().all(is_saved).then_some(primary)
    }

    /// Returns the command that gives these PVCs, and the others of their Pods, their data from this backup.
    pub(crate) fn rollback(&self, claims: impl IntoIterator<Item = String>) -> Command<'_> {
        let claims: ClaimSet = claims.into_iter().flat_map(|it| self.set_of(&it)).collect();
        Command::Rollback { id: &self.site.id, at: self.time, claims: Vec::from_iter(claims) }
    }

    /// A partial backup has the data of an earlier one for each PVC that has failed.
    pub fn mixed(&self, claim: &str) -> Mixed {
        let mut set = self.set_of(claim);
        // An entry of an earlier release does not say which PVCs belong together.
        if self.sets().is_none() {
            set.extend(
                self.saved()
                    .filter(|it| split_claim(it).0 == split_claim(claim).0)
                    .map(str::to_owned),
            );
        }
        let Some(failed) = self.failed.iter().find(|it| set.contains(*it)) else {
            return Mixed::default();
        };
        let why = format!(
            "backup {} has failed to save PVC {failed}, so the PVCs of one Pod ({}) would come from different backups",
            self.backup,
            listed(&Vec::from_iter(set.clone()), MAX_NAMED)
        );
        let takers = set.iter().filter_map(|it| self.own_snapshot_of(it)).map(|it| &it.backup_uid);
        // Copies that have all failed need not be from the same earlier backup either.
        let copies = || set.iter().filter_map(|it| self.copy_of(it));
        Mixed {
            snapshots: (takers.clone().min() != takers.max()).then(|| why.clone()),
            copies: (copies().count() > 1 && copies().any(|it| self.failed.contains(&it.name)))
                .then_some(why),
        }
    }

    /// Describes a PVC together with those of its Pods and of their fellow members, if they were saved in use.
    pub fn saved_separately(&self, claim: &str) -> Option<String> {
        let members = self.saved().filter(|it| {
            self.primary_of(it).is_none()
                && member_prefix(it).is_some()
                && member_prefix(it) == member_prefix(claim)
        });
        self.describe_spread(members.map(str::to_owned).chain(self.set_of(claim)).collect())
    }

    fn describe_spread(&self, set: ClaimSet) -> Option<String> {
        let set = Vec::from_iter(set);
        let states = set.iter().filter_map(|it| {
            let snapshot = self.own_snapshot_of(it).map(|it| (it.consistency, it.time));
            snapshot.or(self.copy_of(it).map(|it| (it.consistency, Some(it.time))))
        });
        let is_quiet = states
            .clone()
            .all(|it| matches!(it.0, Some(Consistency::Stopped | Consistency::Quiesced)));
        (set.len() > 1 && !is_quiet).then(|| {
            let (names, apart) =
                (listed(&set, MAX_NAMED), duration(spread(states.filter_map(|it| it.1)) + 1));
            format!(
                "the PVCs {names} were in use and are not from one instant, but up to {apart} apart"
            )
        })
    }

    pub fn all_saved_separately(&self) -> Vec<String> {
        let members = self
            .sets()
            .into_iter()
            .flatten()
            .filter_map(|set| set.iter().find(|it| self.has_data_of(it)));
        members.filter_map(|claim| self.describe_spread(self.set_of(claim))).collect()
    }
}
