//! Takes a plan through the gate, and says whether its tenant needs its own consent.

use std::collections::{BTreeMap, BTreeSet};

use super::planner::Planner;
use super::reads::Answer;
use super::value::{SitePlan, State, Step};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};
use crate::kinds::Reason;
use crate::kinds::format::shell_word;
use crate::restore::action::Action;
use crate::restore::gate::decide::{Permit, judge};
use crate::restore::gate::facts::{ForeignAddress, Proposal, Tenant};
use crate::restore::gate::harm::{Harm, Naming};
use crate::restore::site::attempt::Interrupted;
use crate::restore::site::swapped::has_swapped;

impl Planner<'_> {
    /// Returns nothing if it has left a harmful object out, so that the rest must be planned again.
    pub(super) async fn admit(
        &self,
        planned: &mut SitePlan,
        outlines: &BTreeMap<ObjectKey, Outline>,
    ) -> Answer<Option<Permit>> {
        let mut proposal = proposal(planned, outlines, self.missing_members(planned));
        proposal.returning.extend(self.returned_claims().cloned());
        let has_operator = |claim: &&ObjectKey| {
            self.plan.index.claims.get(claim).is_some_and(|it| it.controller.is_some())
        };
        proposal.operated = proposal.missing.iter().filter(has_operator).cloned().collect();
        proposal.services_added = self.job.follow_up.services_added;
        proposal.accepts_outdated = self.rules.accepts_loss;
        proposal.foreign_addresses = self.foreign_addresses(planned).await?;
        for it in &proposal.foreign_addresses {
            proposal.writes.entry(it.route.clone()).or_default();
        }

        let written = proposal.writes.values().flatten().map(|it| &it.key);
        let touched = Vec::from_iter(written.chain(&proposal.removals));
        let tenant = match proposal.needs_tenant() {
            true => self.reads.tenant(&touched).await?,
            false => Tenant::default(),
        };

        match judge(&tenant, &proposal) {
            Ok(permit) => Ok(Some(permit)),
            Err(harm) => self.leave_out(planned, &harm).map(|()| None),
        }
    }

    /// Returns the missing PVCs that get data, if others could have newer data.
    fn missing_members(&self, planned: &SitePlan) -> BTreeSet<ObjectKey> {
        let is_member = |(key, step): &(&ObjectKey, &Step)| {
            self.observed.beside_others.contains(key)
                && matches!(step.action, Action::Create | Action::Swap(_))
        };
        planned.steps.iter().filter(is_member).map(|it| it.0.clone()).collect()
    }

    /// Returns the PVCs to which an earlier attempt has given their data.
    fn returned_claims(&self) -> impl Iterator<Item = &ObjectKey> {
        let claims = self.observed.seen.iter().filter(|(key, it)| key.is_pvc() && !it.is_deleting);
        claims.filter(|(key, it)| it.is_ours || has_swapped(self.swaps, key)).map(|it| it.0)
    }

    /// Fails the Site if no single object is to blame.
    fn leave_out(&self, planned: &mut SitePlan, harm: &Harm) -> Answer<()> {
        let mut why = harm.refusal(&self.job.site.name, Naming::Object, None);
        if let Harm::OutdatedMember { claim, .. } = harm {
            if self.rules.has_backup() {
                why += &format!(
                    ". To restore the rest, add --exclude {}",
                    shell_word(&claim.to_string())
                );
            }
            let refusal = Action::Refuse(Reason::WouldHarmTenant, why);
            planned.steps.insert(claim.clone(), Step::new(refusal, State::Excluded));
            return Ok(());
        }
        let Some(key) = harm.object() else {
            return Err(Interrupted::failed(self.job, Reason::WouldHarmTenant, why));
        };

        let step = planned
            .steps
            .get_mut(key)
            .filter(|it| matches!(it.action, Action::Create | Action::Overwrite));
        let restart = planned.restarts.get_mut(key).filter(|it| it.action == Action::Restart);
        match (step, restart) {
            (Some(step), _) => {
                // The objects of one backup go back together or not at all.
                if self.rules.has_backup() && step.action == Action::Overwrite {
                    why += &format!(
                        ". To restore the rest, add --exclude {}",
                        shell_word(&key.to_string())
                    );
                }
                step.action = Action::Refuse(Reason::WouldHarmTenant, why);
            }
            (None, Some(restart)) => {
                restart.action =
                    Action::Refuse(Reason::RestartNeeded, format!("is not restarted: {why}"));
                restart.command = None;
            }
            (None, None) => {
                return Err(Interrupted::failed(self.job, Reason::WouldHarmTenant, why));
            }
        }
        Ok(())
    }

    /// Most plans have no route, and read nothing.
    async fn foreign_addresses(&self, planned: &SitePlan) -> Answer<Vec<ForeignAddress>> {
        let is_written = |key: &ObjectKey| {
            planned
                .steps
                .get(key)
                .is_some_and(|it| matches!(it.action, Action::Create | Action::Overwrite))
        };
        let routes = self.plan.index.addresses.iter().filter(|(key, _)| is_written(key));
        let wanted =
            Vec::from_iter(routes.flat_map(|(key, all)| all.iter().map(move |it| (key, it))));
        if wanted.is_empty() {
            return Ok(vec![]);
        }

        let (holders, own) = self.reads.routes().await?;
        let foreign = |(route, address): (&ObjectKey, &String)| {
            let holder = holders.foreign(address, &own)?.clone();
            Some(ForeignAddress { route: route.clone(), address: address.clone(), holder })
        };
        Ok(wanted.into_iter().filter_map(foreign).collect())
    }

    /// An undo may well have the wrong ID if its tenant is well. The waves cannot see a lost route, or take a run back.
    pub(super) fn needs_consent(&self, planned: &SitePlan, permit: &Permit) -> Option<String> {
        let unflagged = self.job.follow_up.unflagged.as_ref().filter(|_| !planned.has_begun)?;
        let mut created = planned.with_action(Action::Create);
        let grants = created.any(|key| self.plan.index.grants.contains_key(key));
        let mut written =
            planned.with_action(Action::Create).chain(planned.with_action(Action::Overwrite));

        if let Some(offer) = &permit.takes_away {
            Some(format!("would lose {offer}"))
        } else if let Some(key) = written.find(|it| it.is("batch", "CronJob")) {
            Some(format!("would run the Jobs of an earlier {key}"))
        } else {
            let changes = grants || planned.changes().next().is_some();
            (changes && !unflagged.later_work.is_empty()).then(|| "has later work".to_owned())
        }
    }
}

/// A rollback puts its own swaps before the gate.
fn proposal(
    planned: &SitePlan,
    outlines: &BTreeMap<ObjectKey, Outline>,
    missing: BTreeSet<ObjectKey>,
) -> Proposal {
    let mut proposal = Proposal {
        missing,
        removals: planned.with_action(Action::Remove).cloned().collect(),
        restarts: planned.restarted().cloned().collect(),
        dead_disks: planned.swap.dead_disks.clone(),
        ..Proposal::default()
    };
    for key in planned.with_action(Action::Overwrite) {
        proposal.writes.insert(key.clone(), outlines.get(key).cloned());
    }

    // Of all that is created, only an autoscaler can harm the tenant's data by itself.
    let created =
        Vec::from_iter(planned.with_action(Action::Create).filter_map(|key| outlines.get(key)));
    if proposal.needs_tenant() || created.iter().any(|it| it.role == Role::Autoscaler) {
        proposal.writes.extend(created.into_iter().map(|it| (it.key.clone(), Some(it.clone()))));
    }

    let swapped = planned.steps.iter().filter(|(_, it)| matches!(it.action, Action::Swap(_)));
    proposal.returning.extend(swapped.map(|(key, _)| key.clone()).filter(ObjectKey::is_pvc));
    proposal
}
