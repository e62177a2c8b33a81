//! The only executor of [`Action::Overwrite`]. A value is overwritten only while a verified backup
//! contains it.

use std::collections::HashMap;

use kube::{Api, ResourceExt};

use super::actions::{Planner, Step, refusal};
use super::permit::require;
use super::proposal::Proposed;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::managers::created_by_us;
use crate::cluster::objects::routine::changes::Content;
use crate::kinds::{Backup, Reason, RestoreFailure, Site};
use crate::restore::action::Action;
use crate::restore::action::decide::{CHANGED_AGAIN, reverted};
use crate::restore::action::facts::Disk;
use crate::restore::action::rules::Differing;
use crate::restore::backups;
use crate::restore::gate::decide::Permit;
use crate::restore::gate::facts::{DeadDisk, Proposal};
use crate::restore::site::attempt::{Interrupted, Overwritten, Saved};
use crate::restore::site::context::RestoreContext;
use crate::store::{Expected, Identity, OtherCluster};

#[derive(Default)]
pub struct Applied {
    pub failures: Vec<RestoreFailure>,
    /// The PVCs that must keep their volumes, because their password or state has not gone back.
    pub claims: Vec<ObjectKey>,
    /// Whether the password of a returning volume was written.
    pub has_password: bool,
}

impl RestoreContext {
    pub fn safety_backup(&self, site: &Site) -> Backup {
        backups::of_objects(site, "before", &self.uid, self.created)
    }
}

impl Planner<'_> {
    /// Asks the gate before the first write, and waits for the safety backup if one is needed.
    pub async fn prepare_writes(
        &self,
        site: &Site,
        written: &Overwritten,
        dead_disks: Vec<DeadDisk>,
    ) -> Result<(Permit, Saved), Interrupted> {
        let Self { context, job, .. } = *self;
        let Proposed { proposal, overwrites, refused } = Box::pin(self.propose(written)).await?;
        for (key, step) in refused {
            self.record_refusal(&key, step, &mut Applied::default())?;
        }
        let permit = context.admit(job, site, &Proposal { dead_disks, ..proposal }).await?;

        let is_needed = !job.follow_up.removals.is_empty() || !overwrites.is_empty();
        if !is_needed && (self.seen.is_empty() || context.rules.differing == Differing::Keep) {
            return Ok((permit, Ok(HashMap::new())));
        }
        Ok((permit, self.save(site, is_needed).await?))
    }

    async fn save(&self, site: &Site, is_needed: bool) -> Result<Saved, Interrupted> {
        let RestoreContext { cluster, store, .. } = self.context;
        let api: Api<Backup> = Api::all(cluster.client.clone());
        let new = self.context.safety_backup(site);
        let name = new.name_any();

        // A new cluster takes the store over soon, but a rehearsal never does.
        let stays_unwritable =
            store.is_read_only() || store.other_cluster() == OtherCluster::Running;
        let backup = match (api.get_opt(&name).await?, store.check_writable()) {
            (None, _) if !is_needed => return Ok(Ok(HashMap::new())),
            (None, Err(error)) if stays_unwritable => {
                return Ok(Err((
                    Reason::NoSafetyBackup,
                    format!("it cannot be backed up first: {error}"),
                )));
            }
            (live, _) => backups::await_end(&api, &new, live).await?,
        };

        // A Backup that an earlier version has started can be partial, and has every object.
        let is_usable = backup.is_verified() || backup.is_partial();
        let status = backup.status.clone().unwrap_or_default();
        let Some(location) = status.location.filter(|_| is_usable) else {
            let why = backups::cause(&backup);
            return Ok(Err((Reason::VerifyFailed, format!("Backup {name} has failed: {why}"))));
        };

        let unreadable = |error| Interrupted::unreadable(self.job, &error);
        let expected = Expected { site: Identity::of(site), digest: status.digest };
        let mut reader = store.read(&location, expected).await.map_err(unreadable)?;
        let mut saved = HashMap::new();
        while let Some(entry) = reader.next_raw().await.map_err(unreadable)? {
            if self.seen.contains_key(&entry.key)
                || self.job.follow_up.removals.contains_key(&entry.key)
            {
                saved.insert(entry.key.clone(), Content::of(&entry.object()));
            }
        }
        Ok(Ok(saved))
    }

    /// Decides again from live reads, and applies each overwrite whose needs exist.
    pub async fn overwrite(
        &self,
        permit: &Permit,
        saved: &Saved,
        written: &mut Overwritten,
    ) -> Result<Applied, Interrupted> {
        let mut applied = Applied::default();
        let saved_content = |key: &ObjectKey| saved.as_ref().ok()?.get(key);
        if !self.seen.keys().any(|key| self.may_act_on(key) || saved_content(key).is_some()) {
            return Ok(applied);
        }

        let mut reader = self.context.open(self.job, self.plan).await?;
        while let Some(entry) = reader.next().await? {
            let key = &entry.key;
            let before = saved_content(key).filter(|it| **it != Content::of(&entry.object()));
            if !self.may_act_on(key) && before.is_none() {
                continue;
            }
            // The permit lacks an overwrite that the API server has refused in a dry run, so that is tried again.
            let step = match permit.covers(key) {
                true => self.step(&entry, written.get(key)).await?,
                false => Box::pin(self.checked_step(&entry, written.get(key))).await?,
            };
            let Some(mut step) = step else { continue };

            // An earlier attempt has overwritten it, and may have stopped right after that.
            let was_written = step.action == Action::Nothing
                && created_by_us(&step.live, "")
                && before
                    .is_some_and(|it| Content::of(&step.live).differs_from(it, step.is_autoscaled));
            if step.action == Action::Overwrite {
                require(permit, key)?;
                step.action = Box::pin(self.write(key, &step, saved)).await?;
            }
            if step.action == Action::Overwrite || was_written {
                applied.has_password |=
                    key.is("", "Secret") && matches!(step.disk, Disk::Returns(_));
                written.entry(key.clone()).or_insert_with(|| reverted(&step.target, &step.live));
                self.writer.return_fields(step.kind, &entry, &step.live).await?;
            }
            self.record_refusal(key, step, &mut applied)?;
        }
        Ok(applied)
    }

    async fn write(
        &self,
        key: &ObjectKey,
        step: &Step<'_>,
        saved: &Saved,
    ) -> Result<Action, Interrupted> {
        let Self { context, writer, job, plan, seen, .. } = *self;
        let Step { kind, live, target, .. } = step;

        let mut needs = job.overwrites.get(key).into_iter().flat_map(|it| &it.needs);
        if let Some(need) =
            needs.find(|it| plan.item(it).is_some() && seen.get(it).is_none_or(|it| it.is_deleting))
        {
            return Ok(Action::Refuse(
                Reason::Conflict,
                format!("not changed back, because it needs {need}, which is missing"),
            ));
        }
        match saved.as_ref().map(|all| all.get(key)) {
            Ok(Some(it)) if !Content::of(live).differs_from(it, step.is_autoscaled) => {}
            Ok(_) => return Ok(Action::Refuse(Reason::Conflict, CHANGED_AGAIN.to_owned())),
            Err((reason, why)) => {
                let why = format!("nothing was overwritten, because {why}");
                // The deletions of an undo need no safety backup.
                return match context.rules.has_backup() {
                    true => Err(Interrupted::failed(job, *reason, why)),
                    false => Ok(Action::Refuse(*reason, why)),
                };
            }
        }

        context.attribute(job, key);
        let write = writer.overwrite(kind, key, target, live, false);
        context
            .cluster
            .journal
            .repair(live, write, Result::is_ok)
            .await
            .map_or_else(refusal, |_| Ok(Action::Overwrite))
    }

    /// Interrupts the attempt if a refusal may yet pass, or if it must stop the other writes.
    fn record_refusal(
        &self,
        key: &ObjectKey,
        step: Step<'_>,
        applied: &mut Applied,
    ) -> Result<(), Interrupted> {
        let Action::Refuse(reason, why) = step.action else { return Ok(()) };
        if self.context.is_settling() && reason == Reason::StillTerminating {
            return Err(Interrupted::Waiting(reason, format!("{key} {why}")));
        }
        if self.context.is_settling() && matches!(step.disk, Disk::Stays(..)) {
            return Err(Interrupted::Waiting(Reason::RollingBack, why));
        }

        // The objects of one backup fit only each other.
        let failure = self.plan.notice(key, reason, why);
        if reason == Reason::Conflict && self.context.rules.has_backup() {
            return Err(Interrupted::Failed(vec![failure]));
        }

        applied.failures.push(failure);
        match step.disk {
            Disk::Returns(claims) if reason != Reason::StillTerminating => {
                applied.claims.extend(claims)
            }
            Disk::Stays(..) => applied
                .claims
                .extend(self.job.overwrites.get(key).iter().flat_map(|it| it.volumes.clone())),
            _ => {}
        }
        Ok(())
    }
}
