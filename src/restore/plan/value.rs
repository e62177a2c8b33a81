//! The plan of one Site, with every write and every refusal. It has no object's content. Pure.

use std::collections::BTreeMap;

use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::changes::Content;
use crate::kinds::{ClaimResult, Reason, Restore, RestoreFailure, names};
use crate::restore::action::Action;
use crate::restore::action::facts::Disk;
use crate::restore::archive::Plan;
use crate::restore::consent::{Write, Writes};
use crate::restore::gate::facts::DeadDisk;
use crate::restore::job::Job;

#[derive(Default)]
pub struct SitePlan {
    /// An object without a step matches the archive.
    pub steps: BTreeMap<ObjectKey, Step>,
    /// The workloads whose Pods hold a bad value.
    pub restarts: BTreeMap<ObjectKey, Restart>,
    pub swap: Swap,
    /// The source of each PVC that gets data.
    pub volumes: Vec<ClaimResult>,
    /// The `afterRestore` hooks that run.
    pub hooks: Vec<ObjectKey>,
    /// The GitOps objects that would delete the restored objects again.
    pub deleters: Vec<RestoreFailure>,
    /// Whether a workload with a ready Pod stops or restarts, apart from those of the swap.
    pub interrupts: bool,
    /// Whether an earlier attempt has written something.
    pub has_begun: bool,
    /// Why a tenant without a symptom needs the plan's digest. It is a predicate.
    pub needs_consent: Option<String>,
    /// The removed Services without which the tenant counts as down.
    pub entrances: Vec<ObjectKey>,
    /// The PVCs that are saved first, because a returning member could overwrite their newer data.
    pub saves: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct Step {
    pub action: Action,
    pub state: State,
    /// What a reviewer should know about a write.
    pub note: String,
    pub is_warning: bool,
    /// The way past a refusal.
    pub command: Option<String>,
}

#[derive(Clone, Debug)]
pub enum State {
    Missing,
    Existing(Box<Found>),
    /// It exists and differs, and this recovery would never overwrite it.
    Unread,
    /// The undone events have added it.
    Added,
    /// The recovery goes on as if the archive lacked it.
    Excluded,
}

/// What an overwrite requires of the live object.
#[derive(Clone, Debug)]
pub struct Found {
    pub content: Content,
    pub is_autoscaled: bool,
    pub disk: Disk,
    /// Whether an attempt before the operator's last start has overwritten it.
    pub was_written: bool,
}

#[derive(Clone, Debug)]
pub struct Restart {
    pub action: Action,
    pub uid: String,
    /// The object whose bad value the Pods hold.
    pub cause: ObjectKey,
    /// How to restart it by hand.
    pub command: Option<String>,
}

/// The rollback that gives existing PVCs other volumes.
#[derive(Clone, Default)]
pub struct Swap {
    /// Unset if no PVC needs one, or if all are refused.
    pub rollback: Option<Restore>,
    /// What happens to each PVC, or why it is refused.
    pub claims: BTreeMap<ObjectKey, Result<String, String>>,
    /// The objects whose recorded state goes back with the volumes.
    pub state: Vec<ObjectKey>,
    /// The workloads that it stops and starts.
    pub workloads: Vec<ObjectKey>,
    pub volumes: Vec<ClaimResult>,
    /// The replaced volumes whose disks may only be out of reach.
    pub lost_volumes: Vec<String>,
    pub dead_disks: Vec<DeadDisk>,
    /// Whether the refusals are those of a preview, which may pass once the controllers have settled.
    pub is_refused_by_rollback: bool,
}

/// Whether a new object does anything before another one refers to it.
pub fn acts_by_itself(key: &ObjectKey) -> bool {
    match key.group.as_str() {
        "" => ["LimitRange", "Pod", "ReplicationController", "ResourceQuota"].contains(&&*key.kind),
        "policy" | "snapshot.storage.k8s.io" => false,
        _ => !key.is_rbac() && !key.is(names::GROUP, "Site"),
    }
}

impl Step {
    pub fn new(action: Action, state: State) -> Self {
        Self { action, state, note: String::new(), is_warning: false, command: None }
    }

    pub fn kept(reason: Reason, why: &str) -> Self {
        Self::new(Action::Keep(reason, why.to_owned()), State::Excluded)
    }

    pub fn found(&self) -> Option<&Found> {
        if let State::Existing(found) = &self.state { Some(found) } else { None }
    }

    /// Whether this recovery gives the object its archived content, now or in an earlier attempt.
    pub fn reverts(&self) -> bool {
        self.action == Action::Overwrite || self.found().is_some_and(|it| it.was_written)
    }

    pub fn failure(&self, plan: &Plan, key: &ObjectKey) -> Option<RestoreFailure> {
        let Action::Refuse(reason, why) = &self.action else { return None };
        Some(plan.notice(key, *reason, why.clone()).with_command(self.command.clone()))
    }
}

impl SitePlan {
    pub fn with_action(&self, action: Action) -> impl Iterator<Item = &ObjectKey> {
        self.steps.iter().filter(move |(_, it)| it.action == action).map(|(key, _)| key)
    }

    pub fn restarted(&self) -> impl Iterator<Item = &ObjectKey> {
        self.restarts.iter().filter(|(_, it)| it.action == Action::Restart).map(|(key, _)| key)
    }

    /// Returns the objects whose writes a running tenant can notice.
    pub fn changes(&self) -> impl Iterator<Item = &ObjectKey> {
        let is_change = |(key, step): &(&ObjectKey, &Step)| match step.action {
            Action::Create => acts_by_itself(key),
            Action::Overwrite | Action::Remove | Action::Swap(_) => true,
            _ => false,
        };
        self.steps.iter().filter(is_change).map(|(key, _)| key).chain(self.restarted())
    }

    /// Leaves out what a controller would create anyway, such as the Pods of a workload.
    fn writes<'a>(&self, job: &'a Job, plan: &Plan) -> Vec<(ObjectKey, Write<'a>)> {
        let of_step = |(key, step): (&ObjectKey, &Step)| {
            let write = match (&step.action, &step.state) {
                (Action::Create, _) if plan.item(key).is_some_and(|it| it.is_derived) => {
                    return None;
                }
                (Action::Create, _) | (Action::Swap(_), State::Missing) => Write::Create,
                (Action::Overwrite, _) => Write::Overwrite(&job.backup.name),
                (Action::Swap(_), _) if key.is_pvc() => Write::Swap,
                (Action::Swap(_), _) => Write::WithSwap,
                (Action::Remove, _) => Write::Remove,
                _ => return None,
            };
            Some((key.clone(), write))
        };
        let of_volume = |it: &ClaimResult| {
            let time = it.time.filter(|_| it.source.is_saved());
            (ObjectKey::of_claim(&it.claim), Write::Data(it.source, time))
        };

        let mut all = Vec::from_iter(self.steps.iter().filter_map(of_step));
        all.extend(self.volumes.iter().map(of_volume));
        let lacks_source = |key: &&ObjectKey| {
            key.is_pvc() && self.volumes.iter().all(|it| it.claim != key.claim_name())
        };
        let unsourced = self.with_action(Action::Create).filter(lacks_source);
        all.extend(unsourced.map(|key| (key.clone(), Write::BestData)));
        let swapped = self.swap.workloads.iter().chain(&self.swap.state);
        all.extend(swapped.map(|key| (key.clone(), Write::WithSwap)));
        all.extend(self.restarted().map(|key| (key.clone(), Write::Restart)));
        all.extend(self.hooks.iter().map(|key| (key.clone(), Write::Run)));

        let unflagged = job.follow_up.unflagged.iter().filter(|_| self.needs_consent.is_some());
        all.extend(unflagged.map(|it| (plan.index.site_key.clone(), Write::Unflagged(&it.values))));
        all
    }

    pub fn hashed(&self, job: &Job, plan: &Plan) -> Writes {
        let mut hashed = Writes::default();
        for (key, write) in self.writes(job, plan) {
            hashed.add(&job.name, &key, write);
        }
        hashed
    }

    /// Holds the plan to the confirmed one. Returns the first write beyond that.
    pub fn confine(&mut self, confirmed: &Writes, job: &Job, plan: &Plan) -> Option<ObjectKey> {
        let has = |key: &ObjectKey, write| confirmed.has(&job.name, key, write);
        // A Pod that has started since the first write has read the right value.
        if self.has_begun {
            self.restarts
                .retain(|key, it| it.action != Action::Restart || has(key, Write::Restart));
        }

        // A controller may have been quicker to create a PVC, and the recovery's own swap removes one.
        let is_covered = |key: &ObjectKey, write| match write {
            Write::Create | Write::Swap if self.has_begun => {
                has(key, Write::Create) || has(key, Write::Swap)
            }
            Write::WithSwap | Write::BestData if self.has_begun => true,
            // The swap of a lost Site is known in detail only once that exists.
            Write::WithSwap if !plan.is_in_running_part(key) => true,
            Write::Data(..) if has(key, Write::BestData) => true,
            Write::Data(..) if self.has_begun && has(key, Write::Swap) => true,
            // The plan names the backup's copy as the fallback for a disk that fails its mount test.
            Write::Data(source, _) if self.has_begun && source.is_saved() => {
                has(key, Write::Create)
            }
            _ => has(key, write),
        };
        let mut writes = self.writes(job, plan).into_iter();
        writes.find(|(key, write)| !is_covered(key, *write)).map(|(key, _)| key)
    }
}
