//! Collects the actions of one Site for the gate, for a run and for its dry run.

use super::actions::{Planner, Step};
use super::added::{Reverts, of_removals};
use super::attempt::{Created, Interrupted, Overwritten};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::{Outline, Role};
use crate::restore::action::Action;
use crate::restore::gate::facts::{DeadDisk, Proposal};
use crate::restore::volume::dead_disks::Probe;

pub struct Proposed<'a> {
    pub proposal: Proposal,
    pub overwrites: Vec<ObjectKey>,
    pub refused: Vec<(ObjectKey, Step<'a>)>,
}

impl<'a> Planner<'a> {
    /// Decides every action, and tries each overwrite as a dry run. A rollback puts its own swaps before the gate.
    pub async fn propose(&self, written: &Overwritten) -> Result<Proposed<'a>, Interrupted> {
        let Self { context, job, plan, seen, swaps, .. } = *self;
        let mut proposal =
            of_removals(job, plan, &context.plan_removals(job, Reverts::Pending).await?);
        let mut overwrites = vec![];
        let mut refused = vec![];
        let mut missing = vec![];

        let is_missing = |key: &ObjectKey| {
            plan.item(key).is_some() && !seen.contains_key(key) && plan.is_in_running_part(key)
        };
        if !proposal.removals.is_empty()
            || plan
                .items()
                .any(|(key, _)| self.may_act_on(key) || is_missing(key) && !key.group.is_empty())
        {
            let mut reader = context.open(job, plan).await?;
            while let Some(entry) = reader.next().await? {
                let key = entry.key.clone();
                if is_missing(&key) {
                    missing.extend(Outline::of(&key, &entry.object()));
                } else if self.may_act_on(&key)
                    && let Some(step) = self.checked_step(&entry, written.get(&key)).await?
                {
                    match step.action {
                        Action::Overwrite => {
                            proposal.writes.insert(key.clone(), Outline::of(&key, &step.target));
                            overwrites.push(key);
                        }
                        Action::Refuse(..) => refused.push((key, step)),
                        _ => {}
                    }
                }
            }
        }

        let created = Created {
            existed: seen.keys().cloned().collect(),
            removed: proposal.removals.iter().cloned().collect(),
            ..Created::default()
        };
        let reverted = Vec::from_iter(overwrites.iter().chain(written.keys()).cloned());
        let restarts = context.plan_restarts(job, plan, &reverted, swaps, &created).await?;
        proposal
            .restarts
            .extend(restarts.into_iter().filter(|it| it.2 == Action::Restart).map(|it| it.0));

        // Of all that is created, only an autoscaler can do harm by itself.
        if proposal.needs_tenant() || missing.iter().any(|it| it.role == Role::Autoscaler) {
            proposal.writes.extend(missing.into_iter().map(|it| (it.key.clone(), Some(it))));
            if seen.iter().any(|(key, it)| key.is_pvc() && it.is_deleting) {
                let claims = &self.next_swap().await?;
                let is_rescued = |key: &&ObjectKey| {
                    key.is_pvc() && matches!(claims.get(&key.claim_name()), Some(Ok(_)))
                };
                proposal.returning.extend(seen.keys().filter(is_rescued).cloned());
            }
        }
        Ok(Proposed { proposal, overwrites, refused })
    }

    /// Tests the volumes of the swaps that will take place. A member that is left alone may well have a dead disk.
    pub async fn dead_disks(&self, probe: Probe) -> Result<Vec<DeadDisk>, Interrupted> {
        let Self { context, writer, job, plan, seen, swaps, .. } = *self;
        let next = context.next_swap(job, plan, seen, swaps.len()).await?;
        let claims = next.iter().flat_map(|it| &it.spec.rollback).flat_map(|it| &it.claims);
        let named =
            Vec::from_iter(claims.filter_map(|it| Some((it.claim.clone(), it.volume.clone()?))));
        if named.is_empty() {
            return Ok(vec![]);
        }

        let planned = self.next_swap().await?;
        let accepted = named.into_iter().filter(|it| !matches!(planned.get(&it.0), Some(Err(_))));
        Ok(writer.provider().dead_disks(&Vec::from_iter(accepted), probe).await?)
    }
}
