//! Asks the gate for one Site, and holds each write to its answer.

use super::attempt::Interrupted;
use super::context::RestoreContext;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{Reason, Site};
use crate::restore::gate::decide::{Permit, judge};
use crate::restore::gate::facts::{Proposal, Tenant};
use crate::restore::gate::harm::Naming;
use crate::restore::gate::observe;
use crate::restore::job::Job;

impl RestoreContext {
    /// Fails the Site if the gate refuses.
    pub async fn admit(
        &self,
        job: &Job,
        site: &Site,
        proposal: &Proposal,
    ) -> Result<Permit, Interrupted> {
        let touched = Vec::from_iter(
            proposal.writes.values().flatten().map(|it| &it.key).chain(&proposal.removals),
        );
        let tenant = match proposal.needs_tenant() {
            true => observe::tenant(&self.cluster, site, &touched).await?,
            false => Tenant::default(),
        };

        judge(&tenant, proposal).map_err(|harm| {
            let mut why = harm.refusal(&job.site.name, &job.site.id, Naming::Object, None);
            let rest = Proposal { removals: Default::default(), ..proposal.clone() };
            if !rest.writes.is_empty() && judge(&tenant, &rest).is_ok() {
                why += ". To undo only the rest, leave out source.recycleBin.removeAdded";
            }
            Interrupted::failed(job, Reason::WouldHarmTenant, why)
        })
    }
}

/// The state can change between the verdict and a write. The next attempt asks the gate again.
pub fn require(permit: &Permit, key: &ObjectKey) -> Result<(), Interrupted> {
    match permit.covers(key) {
        true => Ok(()),
        false => Err(Interrupted::waiting(
            Reason::Progressing,
            format!("{key} has changed since the plan"),
        )),
    }
}
