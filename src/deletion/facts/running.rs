//! What runs during the hold of an entity, named by its top owner. Pure.

use std::collections::BTreeSet;

use super::entity::LiveEntity;
use super::pods::PodGroup;
use crate::hold::workload::{HeldKind, HeldObject};

impl<'a> LiveEntity<'a> {
    fn pods(self) -> Option<impl Iterator<Item = &'a PodGroup>> {
        let own = self.own_uids();
        let is_own = move |group: &&PodGroup| {
            own.as_ref().is_none_or(|own| own.iter().any(|uid| group.is_of(uid)))
        };
        Some(self.site().pods.as_ref()?.iter().filter(is_own))
    }

    /// Returns the workload of these Pods, if the hold can scale it down.
    fn scalable_owner(self, group: &PodGroup) -> Option<&'a HeldObject> {
        // Suspending a CronJob does not stop its running Jobs.
        let mut scalable = self.workloads().filter(|it| it.kind != HeldKind::CronJob);
        scalable.find(|workload| group.is_of(&workload.precondition.uid))
    }

    /// Predicts what keeps running during the hold.
    pub(crate) fn expected_to_run(self) -> Vec<String> {
        let paused = self.pausable();
        let is_paused =
            |owners: &[String]| paused.iter().any(|it| owners.contains(&it.precondition.uid));
        let pods = || self.pods().into_iter().flatten();
        let unstopped = pods().filter(|group| {
            !is_paused(&group.owners)
                && self.scalable_owner(group).is_none_or(|it| it.between_revisions)
        });
        // A workload without Pods can get some during the hold.
        let idle = self.still_running().filter(|workload| {
            !is_paused(&workload.owners)
                && !pods().any(|group| group.is_of(&workload.precondition.uid))
        });
        let names =
            unstopped.map(|group| group.top_owner.clone()).chain(idle.map(HeldObject::path));
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns what is running and not about to stop. `None` if the Pods were not read.
    pub(crate) fn observed_to_run(self) -> Option<Vec<String>> {
        let is_stopping =
            |group: &PodGroup| self.scalable_owner(group).is_some_and(HeldObject::is_scaled_down);
        let names = self.pods()?.filter(|group| !is_stopping(group)).map(|it| it.top_owner.clone());
        Some(names.collect::<BTreeSet<_>>().into_iter().collect())
    }
}
