//! Takes a Backup through its steps: hooks, snapshots, hooks, archive, copies, catalogue.
//!
//! The archive is written as soon as the snapshots are taken, so that objects and data match. It
//! enters the catalogue only when the snapshots are ready and the data is copied, which can take hours.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kube::{Api, ResourceExt};
use parking_lot::Mutex;

use super::act::{self, Draft};
use super::data::{self, Copied, Data};
use super::decision::{Decision, Job, Next, Step};
use super::facts::{Facts, Outcome};
use super::snapshots::{self, Slots};
use super::{decide, hooks, observe};
use crate::cluster::objects::site_objects::SharedMetadata;
use crate::cluster::{Context, Result, write_status};
use crate::data::Movers;
use crate::kinds::{Backup, ConditionType, Conditions};
use crate::store::Store;

/// How long a backup runs before its status reports `Progressing`.
const PROGRESS_DELAY: Duration = Duration::from_secs(10);

type Survey = Option<Arc<SharedMetadata>>;

pub struct Runner {
    pub ctx: Context,
    pub store: Store,
    slots: Slots,
    pub movers: Option<Movers>,
    /// The archives that wait for snapshots or copies, by Backup UID. They are written again after a restart.
    drafts: Mutex<HashMap<String, Draft>>,
}

impl Runner {
    pub fn new(ctx: Context, store: Store, max_snapshots: u16, movers: Option<Movers>) -> Self {
        let slots = Slots::new(max_snapshots.into(), ctx.metrics.snapshots_in_progress.clone());
        Self { ctx, store, slots, movers, drafts: Mutex::default() }
    }

    fn data(&self) -> Data<'_> {
        Data { ctx: &self.ctx, store: &self.store, movers: self.movers.as_ref() }
    }

    /// Advances an unfinished Backup as far as possible.
    pub async fn advance(&self, facts: &mut Facts, survey: Survey) -> Result<Decision> {
        let (ctx, uid) = (&self.ctx, facts.backup.uid().unwrap_or_default());
        if hooks::are_overdue(facts, ctx.now()) {
            hooks::run_after_snapshot(self.data(), facts).await?;
        }
        // A backup that has its objects and data is completed even if the namespace was lost since.
        let drafted = self.drafts.lock().get(&uid).map(|draft| draft.job.clone());
        let site_uid = facts.site.as_ref().and_then(ResourceExt::uid);
        let drafted = drafted.filter(|job| {
            site_uid.as_ref() == Some(&job.header.site.uid)
                && !facts.is_site_purging()
                && facts.stopped_for().is_none()
        });
        let mut decision =
            match drafted.map_or_else(|| decide::decide(facts, ctx.now()), Step::BackUp) {
                Step::Report(decision) => decision,
                Step::BackUp(job) => self.back_up(facts, job, survey).await?,
            };
        if decision.status.conditions.is_true(ConditionType::Stalled)
            && decision.status.has_started()
        {
            let waiting = hooks::run_after_snapshot(self.data(), facts).await?;
            if let Some(waiting) = waiting.filter(|decision| !decision.status.has_ended()) {
                return Ok(waiting);
            }
            let hooks = facts.backup.status.as_ref().map(|it| it.after_snapshot_hooks.clone());
            decision.status.after_snapshot_hooks = hooks.unwrap_or_default();
            // Temporary snapshots go after the status is written, because a retry would miss them.
            if !(decision.status.is_partial() && snapshots::decide::are_temporary(facts)) {
                snapshots::lifetime::discard(ctx, &self.store, &facts.backup).await?;
            }
        }
        if decision.status.has_ended() {
            snapshots::decide::conclude(&mut decision.status, ctx.now());
            self.data().conclude(&mut decision.status).await?;
            self.slots.release(&uid);
            let unused = self.drafts.lock().remove(&uid);
            if let Some(draft) = unused {
                draft.discard(&self.store).await;
            }
        }
        Ok(decision)
    }

    async fn back_up(&self, facts: &mut Facts, job: Job, survey: Survey) -> Result<Decision> {
        let Self { ctx, store, .. } = self;
        let (uid, version) =
            (facts.backup.uid().unwrap_or_default(), facts.backup.resource_version());
        let report =
            |facts: &Facts, outcome: Outcome| Ok(decide::report(facts, &outcome, ctx.now()));
        // Hooks and snapshots run only once, so do not start them while the backup cannot be written.
        let starts_data =
            data::decide::wanted(facts).is_some() && data::decide::data_of(facts).is_none();
        if (hooks::are_ahead(facts) || snapshots::need_plan(facts) || starts_data)
            && let Err(outcome) = act::check_store(store).await
        {
            return report(facts, outcome);
        }
        if let Some(decision) = self.data().prepare(facts).await? {
            return Ok(decision);
        }
        if let Some(decision) = snapshots::prepare(ctx, &self.slots, facts).await? {
            return Ok(decision);
        }
        if let Some(decision) = hooks::run_before_backup(self.data(), facts).await? {
            return Ok(decision);
        }
        let ready = match snapshots::take(ctx, facts).await? {
            Ok(ready) => ready,
            Err(decision) => return Ok(*decision),
        };
        if let Some(decision) = hooks::run_after_snapshot(self.data(), facts).await? {
            return Ok(decision);
        }
        let drafted = self.drafts.lock().get(&uid).map(|draft| draft.claims().to_vec());
        let claims = match drafted {
            Some(claims) => claims,
            None => {
                // Discard the shared list if hooks may have run since it was taken.
                let survey = survey.filter(|_| facts.backup.resource_version() == version);
                let draft = match self
                    .with_progress(facts, act::write_draft(ctx, store, job, survey))
                    .await
                {
                    Ok(draft) => draft,
                    Err(outcome) => return report(facts, outcome),
                };
                let claims = draft.claims().to_vec();
                self.drafts.lock().insert(uid.clone(), draft);
                claims
            }
        };
        if !snapshots::decide::cover(facts, &claims) {
            return self.include_new_claims(facts).await;
        }
        let Some(mut ready) = ready else {
            return Ok(snapshots::decide::waiting(facts, ctx.now()));
        };
        self.slots.release(&uid);
        let stored = match self.data().copy(facts, &claims, &ready).await? {
            Copied::All(stored) => stored,
            Copied::Not(decision) => return Ok(*decision),
            Copied::OtherClaims => return self.include_new_claims(facts).await,
        };
        ready.retain(|_| !snapshots::decide::are_temporary(facts));
        let failure = |facts: &Facts| {
            snapshots::decide::failure(facts, ctx.now())
                .or_else(|| data::decide::failure(facts, ctx.now()))
        };
        // PVCs also fail while their namespace is being deleted. Such a backup must not become the newest.
        if let Some(failure) = failure(facts)
            && observe::is_losing_a_namespace(ctx, facts).await?
        {
            return Ok(failure);
        }
        let draft =
            self.drafts.lock().remove(&uid).expect("only this Backup's reconcile removes it");
        let published = act::publish(ctx, store, draft, ready, stored, decide::failed_data(facts));
        match self.with_progress(facts, published).await {
            Ok(result) => {
                let mut decision = match failure(facts) {
                    Some(failure) => decide::partial(facts, &result, failure, ctx.now()),
                    None => decide::report(facts, &Outcome::Verified(Box::new(result)), ctx.now()),
                };
                let unbound = snapshots::decide::unbound(facts, &claims);
                snapshots::decide::ready(&mut decision.status, &unbound, ctx.now());
                Ok(decision)
            }
            Err(outcome) => report(facts, outcome),
        }
    }

    /// Handles a PVC that was bound in the meantime: takes its snapshot, then writes the archive again.
    async fn include_new_claims(&self, facts: &mut Facts) -> Result<Decision> {
        let outdated = self.drafts.lock().remove(&facts.backup.uid().unwrap_or_default());
        if let Some(draft) = outdated {
            draft.discard(&self.store).await;
        }
        let refusal = snapshots::plan(&self.ctx, facts).await?;
        Ok(refusal.unwrap_or_else(|| Decision {
            next: Next::Wait(Duration::from_secs(1)),
            ..snapshots::decide::waiting(facts, self.ctx.now())
        }))
    }

    /// Awaits work on the archive, and reports `Progressing` if it is slow.
    async fn with_progress<T>(&self, facts: &mut Facts, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        if let Ok(result) = tokio::time::timeout(PROGRESS_DELAY, &mut work).await {
            return result;
        }
        let status = decide::in_progress(facts, self.ctx.now());
        let api: Api<Backup> = Api::all(self.ctx.client.clone());
        match write_status(&api, &facts.backup, facts.backup.status.as_ref(), &status, false).await
        {
            Ok(written) => {
                facts.backup.metadata.resource_version =
                    written.as_ref().unwrap_or(&facts.backup).resource_version();
                facts.backup.status = Some(status);
            }
            Err(error) => tracing::warn!("cannot report the progress of a Backup: {error}"),
        }
        work.await
    }
}
