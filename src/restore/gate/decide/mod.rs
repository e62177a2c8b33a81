//! Judges the state in which a recovery would leave a tenant, and refuses what could not be taken back. Pure.

pub mod service;
mod volumes;

use std::collections::BTreeSet;

use super::facts::{Proposal, Tenant};
use super::harm::Harm;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};

/// Only [`judge`] makes one.
#[derive(Clone, Debug)]
pub struct Permit {
    /// The PVCs that must be saved first, because older data beside them could overwrite theirs.
    pub saves: BTreeSet<ObjectKey>,
    /// Whether a workload with a ready Pod stops or restarts.
    pub interrupts: bool,
    /// Something that the tenant offers now, and would lose.
    pub takes_away: Option<String>,
    /// The removed Services without which the tenant has never served.
    pub entrances: Vec<ObjectKey>,
}

/// A tenant before and after a proposal.
struct Outlook<'a> {
    proposal: &'a Proposal,
    before: &'a Tenant,
    after: Tenant,
}

pub fn judge(tenant: &Tenant, proposal: &Proposal) -> Result<Permit, Box<Harm>> {
    let outlook = Outlook { proposal, before: tenant, after: result_of(tenant, proposal) };
    let checks = [
        Outlook::taken_address,
        Outlook::scaled_in_claim,
        Outlook::terminating_claim,
        Outlook::mixed_volumes,
        Outlook::outdated_member,
        Outlook::no_restart,
    ];
    if let Some(harm) = checks.iter().find_map(|check| check(&outlook)) {
        return Err(Box::new(harm));
    }

    let removals = &proposal.removals;
    Ok(Permit {
        saves: outlook.newer_peers().chain(outlook.running_peers()).flat_map(|it| it.1).collect(),
        interrupts: outlook.interrupted().any(|it| it.has_ready_pod && !removals.contains(&it.key)),
        takes_away: outlook.lost_offer(),
        entrances: outlook.lost_entrances(),
    })
}

fn result_of(tenant: &Tenant, proposal: &Proposal) -> Tenant {
    let mut after = tenant.clone();
    after.0.retain(|key, _| !proposal.removals.contains(key));

    for written in proposal.writes.values().flatten() {
        // An operator passes its number of replicas on.
        let count = tenant.0.get(&written.key).map(|it| it.replicas);
        for owned in after.0.values_mut().filter(|it| it.owner.as_ref() == Some(&written.key)) {
            if owned.key.group == "apps" && Some(owned.replicas) == count {
                owned.replicas = written.replicas;
            } else if owned.role == Role::Autoscaler && written.role == Role::Autoscaler {
                *owned = Outline { key: owned.key.clone(), ..written.clone() };
            }
        }
        after.0.insert(written.key.clone(), Outline { is_deleting: false, ..written.clone() });
    }
    after
}

impl Outlook<'_> {
    fn taken_address(&self) -> Option<Harm> {
        let mut all = self.proposal.foreign_addresses.iter();
        all.find(|it| self.proposal.writes.contains_key(&it.route)).cloned().map(Harm::TakesAddress)
    }

    /// Returns the workloads whose Pods stop or restart.
    fn interrupted(&self) -> impl Iterator<Item = &Outline> {
        self.before.all(Role::Workload).filter(|old| {
            self.proposal.restarts.contains(&old.key)
                || self.proposal.swaps.keys().any(|claim| old.has_claim(claim))
                || self.after.0.get(&old.key).is_none_or(|new| {
                    !self.after.runs(new) && self.before.runs(old) || new.template != old.template
                })
        })
    }
}
