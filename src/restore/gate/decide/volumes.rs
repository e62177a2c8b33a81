//! The rules that keep a tenant's PVCs, and the data of a workload from one time. Pure.

use super::Outlook;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};
use crate::restore::gate::facts::{Consent, Stuck, Swap, Tenant, are_members};
use crate::restore::gate::harm::Harm;

/// A new member that has run this long beside an old one may have copied its data.
const REBUILD_SECONDS: i64 = 60;

fn has_ordinal(claim: &str) -> bool {
    claim.rsplit_once('-').is_some_and(|(_, end)| end.parse::<u32>().is_ok())
}

/// Returns whether Kubernetes may delete a PVC of this StatefulSet, and whether it must.
fn fate(tenant: &Tenant, key: &ObjectKey, claim: &ObjectKey) -> [bool; 2] {
    let Some(set) = tenant.0.get(key).filter(|it| it.set.iter().any(|set| set.deletes_claims))
    else {
        return [false; 2];
    };
    let scalers = || {
        tenant
            .all(Role::Autoscaler)
            .filter(|it| it.scales(key) || set.owner.iter().any(|owner| it.scales(owner)))
    };

    let fewest = scalers().map(|it| it.replicas).fold(set.replicas, i64::min);
    let most = scalers().map(|it| it.max_replicas).fold(set.replicas, i64::min);
    [fewest, most].map(|replicas| !Outline { replicas, ..set.clone() }.runs_on(claim))
}

impl Outlook<'_> {
    pub(super) fn scaled_in_claim(&self) -> Option<Harm> {
        let Self { before, after, proposal } = self;
        let cause_for = |claim: &Outline| {
            let set = before
                .all(Role::Workload)
                .find(|it| it.ordinal_of(&claim.key).is_some() && it.runs_on(&claim.key));
            let Some(set) = set else {
                // An operator without a StatefulSet deletes the PVCs of its former members itself.
                let owner = claim.owner.as_ref()?;
                let count = after.0.get(owner).filter(|it| !it.is_stopped)?.replicas;
                let owned = before.all(Role::Claim).filter(|it| it.owner == claim.owner).count();
                return (count < before.0.get(owner)?.replicas && count < owned as i64)
                    .then(|| (owner.clone(), None));
            };

            let scaler = proposal.writes.values().flatten().find(|it| it.scales(&set.key));
            let owner = set.owner.as_ref().filter(|it| proposal.writes.contains_key(it));
            let cause = scaler.map(|it| &it.key).or(owner).unwrap_or(&set.key);

            // An operator may delete the PVC of a former member, whatever the policy of its StatefulSet says.
            let is_retired = owner.and_then(|it| after.0.get(it)).is_some_and(|it| !it.is_stopped)
                && after.0.get(&set.key).is_some_and(|it| !it.runs_on(&claim.key));
            let editable = set.set.as_ref().filter(|it| it.deletes_claims && set.owner.is_none());
            (is_retired || fate(after, &set.key, &claim.key) > fate(before, &set.key, &claim.key))
                .then(|| (cause.clone(), editable.map(|_| set.key.clone())))
        };
        before.all(Role::Claim).find_map(|it| {
            let (cause, set) = cause_for(it)?;
            Some(Harm::DeletesClaim { claim: it.key.clone(), cause, set })
        })
    }

    /// Only its Pod keeps a terminating PVC.
    pub(super) fn terminating_claim(&self) -> Option<Harm> {
        let swaps = &self.proposal.swaps;
        let doomed = self.before.all(Role::Claim).filter(|it| {
            it.is_deleting
                && !swaps.contains_key(&it.key)
                && !self.proposal.returning.contains(&it.key)
        });
        let user = |claim: &Outline| {
            self.interrupted()
                .find(|it| it.runs_on(&claim.key) && self.after.0.contains_key(&it.key))
        };
        let doomed = Vec::from_iter(doomed.filter(|it| user(it).is_some()));

        let workload = user(doomed.first()?)?;
        let owner = workload.owner.as_ref().filter(|it| self.proposal.writes.contains_key(it));
        Some(Harm::DropsTerminating {
            claims: doomed.iter().map(|it| it.key.clone()).collect(),
            swapped: swaps.keys().cloned().collect(),
            cause: owner.unwrap_or(&workload.key).clone(),
        })
    }

    /// Returns the other PVCs of the workloads that use one, and of their fellow members.
    fn peers(&self, claim: &ObjectKey) -> Vec<&Outline> {
        let workloads = self.before.all(Role::Workload);
        let own = Vec::from_iter(workloads.clone().filter(|it| it.has_claim(claim)));
        let members =
            Vec::from_iter(workloads.filter(|it| own.iter().any(|own| are_members(own, it))));

        // A PVC that a scale-in has left behind is older anyway.
        let is_used = |key: &ObjectKey| {
            members.iter().any(|it| it.runs_on(key) || it.replicas == 0 && it.has_claim(key))
        };
        self.before.all(Role::Claim).filter(|it| it.key != *claim && is_used(&it.key)).collect()
    }

    fn replaced(&self) -> impl Iterator<Item = &ObjectKey> {
        let all =
            self.proposal.swaps.iter().filter(|_| self.proposal.consent != Consent::Redeployed);
        all.filter(|(_, it)| matches!(it, Swap::Replace(_))).map(|(claim, _)| claim)
    }

    /// Whether a PVC keeps its data.
    fn stays(&self, claim: &ObjectKey) -> bool {
        let swap = self.proposal.swaps.get(claim);
        swap.map_or(!self.proposal.returning.contains(claim), |it| *it == Swap::Rescue)
    }

    /// Returns each replaced PVC with those of its peers that keep their data.
    pub(super) fn newer_peers(&self) -> impl Iterator<Item = (&ObjectKey, Vec<ObjectKey>)> {
        self.replaced().map(move |claim| {
            let peers = self.peers(claim).into_iter().map(|it| it.key.clone());
            (claim, peers.filter(|key| self.stays(key)).collect())
        })
    }

    /// Returns each missing PVC with the PVCs of the other members that have gone on without it. A StatefulSet
    /// itself is made for members that return on their disks.
    pub(super) fn running_peers(&self) -> impl Iterator<Item = (&ObjectKey, Vec<ObjectKey>)> {
        let Self { before, after, proposal } = self;
        proposal.missing.iter().map(move |claim| {
            let users = after.all(Role::Workload).filter(|it| it.has_claim(claim));
            let own =
                Vec::from_iter(users.clone().filter(|it| it.runs_on(claim) || it.replicas == 0));
            // Its StatefulSet can come back at any time, and nothing says to which database that belongs.
            let is_stray = users.count() == 0
                && has_ordinal(&claim.name)
                && !proposal.operated.contains(claim);

            let is_fellow = |it: &&Outline| {
                let may_be_member =
                    is_stray && it.set.is_some() && it.key.namespace == claim.namespace;
                it.has_ready_pod
                    && !it.has_claim(claim)
                    && (may_be_member || own.iter().any(|own| are_members(own, it)))
            };
            let fellows = Vec::from_iter(before.all(Role::Workload).filter(is_fellow));

            // A terminating PVC that comes back keeps its volume.
            let stays = before.all(Role::Claim).filter(|it| it.is_deleting || self.stays(&it.key));
            let used = stays.filter(|claim| fellows.iter().any(|it| it.runs_on(&claim.key)));
            (claim, used.map(|it| it.key.clone()).collect())
        })
    }

    pub(super) fn outdated_member(&self) -> Option<Harm> {
        if self.proposal.accepts_outdated {
            return None;
        }
        let (claim, newer) = self.running_peers().find(|(_, it)| !it.is_empty())?;
        Some(Harm::OutdatedMember { claim: claim.clone(), newer })
    }

    pub(super) fn mixed_volumes(&self) -> Option<Harm> {
        if self.proposal.consent != Consent::None {
            return None;
        }
        if let Some((claim, newer)) = self.newer_peers().find(|(_, it)| !it.is_empty()) {
            return Some(Harm::MixesVolumes {
                claim: claim.clone(),
                newer,
                replaced: self.replaced().cloned().collect(),
            });
        }

        let has_handed_over = |claim: &&ObjectKey| {
            let Swap::Replace(Some(released)) = self.proposal.swaps[*claim] else { return false };
            self.peers(claim)
                .iter()
                .filter_map(|it| it.created)
                .any(|it| released.seconds_since(it) > REBUILD_SECONDS)
        };
        let claim = self.replaced().find(has_handed_over)?.clone();
        Some(Harm::Rebuilt { claim, replaced: self.replaced().cloned().collect() })
    }

    /// Finds what would keep a stopped workload from starting again.
    pub(super) fn no_restart(&self) -> Option<Harm> {
        for claim in self.proposal.swaps.keys() {
            let peers = self.peers(claim);
            let stuck = self.proposal.stuck_pods.iter().find(|pod| {
                pod.claims.contains(claim)
                    || pod.cause != Stuck::Unmanaged
                        && peers.iter().any(|it| pod.claims.contains(&it.key))
            });
            if let Some(pod) = stuck {
                return Some(Harm::CannotStop { claim: claim.clone(), pod: pod.clone() });
            }
        }
        self.proposal.dead_disks.first().cloned().map(Harm::CannotStart)
    }
}
