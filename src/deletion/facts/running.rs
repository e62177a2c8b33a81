//! What runs during the hold of an entity, named by its top owner. Pure.

use std::collections::BTreeSet;

use super::entity::LiveEntity;
use super::pods::PodGroup;
use crate::cluster::objects::disks::users::ClaimUser;
use crate::hold::workload::{HeldKind, HeldObject};

/// The top owner of Pods that run during a hold.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Running {
    pub owner: String,
    pub is_rolling_out: bool,
}

impl<'a> LiveEntity<'a> {
    pub(crate) fn pods(self) -> Option<impl Iterator<Item = &'a PodGroup>> {
        let own = self.own_uids();
        let is_own = move |group: &&PodGroup| {
            own.as_ref().is_none_or(|own| own.iter().any(|uid| group.is_of(uid)))
        };
        Some(self.site().pods.as_ref()?.iter().filter(is_own))
    }

    /// Returns the workload of these Pods, if the hold can scale it down.
    pub(crate) fn scalable_owner(self, group: &PodGroup) -> Option<&'a HeldObject> {
        // Suspending a CronJob does not stop its running Jobs.
        let mut scalable = self.workloads().filter(|it| it.kind != HeldKind::CronJob);
        scalable.find(|workload| group.is_of(&workload.precondition.uid))
    }

    /// Returns the PVCs whose fence would stop these Pods, and no Pod of another App.
    pub(crate) fn fenceable(self, group: &'a PodGroup) -> Vec<&'a (String, ClaimUser)> {
        // New Pods would complete a rollout that the tenant has left unfinished.
        let workloads = || self.site().held.iter();
        if workloads().any(|it| {
            group.is_of(&it.precondition.uid) && it.between_revisions && !it.was_stopped()
        }) {
            return vec![];
        }

        let own: Vec<_> = self.pods().into_iter().flatten().collect();
        let uids = self.own_uids();
        let is_foreign = |workload: &&HeldObject| {
            let mut chain = workload.owners.iter().chain([&workload.precondition.uid]);
            uids.iter().any(|uids| {
                !chain.any(|uid| uids.contains(uid.as_str()) || own.iter().any(|it| it.is_of(uid)))
            })
        };
        let is_shared = |claim: &String| {
            let mut groups = self.site().pods.iter().flatten();
            workloads().filter(is_foreign).any(|it| it.uses(claim))
                || groups.any(|other| {
                    other.users.iter().any(|(used, _)| used == claim) && !own.contains(&other)
                })
        };
        group
            .users
            .iter()
            .filter(|(claim, user)| user.recreated_by.is_some() && !is_shared(claim))
            .collect()
    }

    /// Predicts what keeps running during the hold.
    pub(crate) fn expected_to_run(self) -> Vec<String> {
        let paused = self.pausable();
        let is_paused =
            |owners: &[String]| paused.iter().any(|it| owners.contains(&it.precondition.uid));
        let pods = || self.pods().into_iter().flatten();
        let unstopped = pods().filter(|group| {
            !is_paused(&group.owners)
                && self.fenceable(group).is_empty()
                && self
                    .scalable_owner(group)
                    .is_none_or(|it| it.between_revisions || it.synced_by.is_some())
        });
        // A workload without Pods can get some during the hold.
        let idle = self.still_running().filter(|workload| {
            let has_claims = !workload.mounts.is_empty() || !workload.claim_templates.is_empty();
            !is_paused(&workload.owners)
                && (workload.between_revisions || !has_claims)
                && !pods().any(|group| group.is_of(&workload.precondition.uid))
        });
        let names =
            unstopped.map(|group| group.top_owner.clone()).chain(idle.map(HeldObject::path));
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns what is running, optionally with what is about to stop. `None` if the Pods were not read.
    pub(crate) fn observed_to_run(self, with_stopping: bool) -> Option<BTreeSet<Running>> {
        let running = |group: &PodGroup| {
            let workload = self.scalable_owner(group);
            let is_rolling_out = workload.is_some_and(|it| {
                it.between_revisions && !it.is_rollout_halted && !it.was_stopped()
            });
            let is_stopping = workload.is_some_and(HeldObject::is_scaled_down);
            (with_stopping || !is_stopping)
                .then(|| Running { owner: group.top_owner.clone(), is_rolling_out })
        };
        Some(self.pods()?.filter_map(running).collect())
    }
}
