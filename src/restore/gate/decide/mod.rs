//! Judges the state in which a recovery would leave a tenant. Pure.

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
        Outlook::lost_workload,
        Outlook::lost_service,
        Outlook::later_work,
        Outlook::scaled_in_claim,
        Outlook::terminating_claim,
        Outlook::mixed_volumes,
        Outlook::no_restart,
    ];
    if let Some(harm) = checks.iter().find_map(|check| check(&outlook)) {
        return Err(Box::new(harm));
    }

    let removals = &proposal.removals;
    Ok(Permit {
        saves: outlook.newer_peers().flat_map(|(_, peers)| peers).collect(),
        interrupts: outlook.interrupted().any(|it| it.has_ready_pod && !removals.contains(&it.key)),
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
    /// Returns the workloads whose Pods stop or restart.
    fn interrupted(&self) -> impl Iterator<Item = &Outline> {
        self.before.all(Role::Workload).filter(|old| {
            self.proposal.restarts.contains(&old.key)
                || self.proposal.swaps.keys().any(|claim| old.has_claim(claim))
                || self.after.0.get(&old.key).is_none_or(|new| {
                    new.replicas == 0 && old.replicas > 0 || new.template != old.template
                })
        })
    }
}
