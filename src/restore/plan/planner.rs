//! The inputs of one Site's plan, and its passage through the gate.

use std::collections::BTreeMap;

use super::reads::{Answer, Observed, Reads};
use super::value::Step;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{ObjectSelector, Reason, Restore};
use crate::restore::action::Action;
use crate::restore::action::rules::Rules;
use crate::restore::archive::Plan;
use crate::restore::gate::decide::{Permit, judge};
use crate::restore::gate::facts::{Proposal, Tenant};
use crate::restore::gate::harm::Naming;
use crate::restore::job::Job;
use crate::restore::site::attempt::{Interrupted, Overwritten};

#[derive(Clone, Copy)]
pub struct Planner<'a> {
    pub rules: &'a Rules,
    pub include: &'a [ObjectSelector],
    pub job: &'a Job,
    pub plan: &'a Plan,
    pub observed: &'a Observed,
    /// What the earlier attempts have overwritten.
    pub written: &'a Overwritten,
    /// The rollbacks that have ended.
    pub swaps: &'a [Restore],
    pub reads: &'a dyn Reads,
}

impl Planner<'_> {
    /// Returns the part of a proposal that removes objects.
    pub fn proposal_to_remove(&self, steps: &BTreeMap<ObjectKey, Step>) -> Proposal {
        let removed = steps.iter().filter(|(_, it)| it.action == Action::Remove);
        let workloads = self.plan.items().map(|(key, _)| key).filter(|it| it.group == "apps");

        Proposal {
            removals: removed.map(|(key, _)| key.clone()).collect(),
            built_on: self.job.follow_up.built_on.clone(),
            earlier: workloads.cloned().collect(),
            ..Proposal::default()
        }
    }

    /// Fails the Site if the gate refuses.
    pub async fn admit(&self, proposal: &Proposal) -> Answer<Permit> {
        let job = self.job;
        let written = proposal.writes.values().flatten().map(|it| &it.key);
        let touched = Vec::from_iter(written.chain(&proposal.removals));
        let tenant = match proposal.needs_tenant() {
            true => self.reads.tenant(&touched).await?,
            false => Tenant::default(),
        };

        judge(&tenant, proposal).map_err(|harm| {
            let mut why = harm.refusal(&job.site.name, &job.site.id, Naming::Object, None);
            let rest = Proposal { removals: Default::default(), ..proposal.clone() };
            if !rest.writes.is_empty() && judge(&tenant, &rest).is_ok() {
                why += ". To undo only the rest, leave out source.recycleBin.removeAdded (--remove-added)";
            }
            Interrupted::failed(job, Reason::WouldHarmTenant, why)
        })
    }
}
