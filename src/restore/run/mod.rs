//! Makes one attempt at a Site: plans it, carries the plan out, and verifies the result.

mod app;
mod drill;
mod execute;
mod overwrite;
mod remainder;
mod remove;
mod restart;
mod returning;
mod swap;
mod verification;

use std::sync::atomic::AtomicI64;
use std::time::Instant;

use kube::Resource;
use serde_json::json;

use self::execute::Executor;
use crate::kinds::{Reason, RestoreFailure, VerifiedSite};
use crate::restore::action::rules::Sites;
use crate::restore::archive::Plan;
use crate::restore::job::{Job, JobScope};
use crate::restore::objects::owners;
use crate::restore::site::attempt::{
    Attempt, AttemptProgress, Created, Interrupted, Prepared, Stage,
};
use crate::restore::site::closing::Repair;
use crate::restore::site::context::RestoreContext;
use crate::restore::site::namespaces::{self, NamespaceStates, adopted, terminating};
use crate::restore::site::stage::SiteStage;
use crate::restore::site::{recreated, results};

impl RestoreContext {
    /// Makes one attempt at a site. Creates the missing objects unless an earlier attempt did, then
    /// verifies them.
    pub async fn attempt(
        &self,
        job: &Job,
        prepared: &Prepared,
        progress: &mut AttemptProgress,
        done: &AtomicI64,
    ) -> (Attempt, Vec<RestoreFailure>) {
        if job.scope == JobScope::Rollback {
            return Box::pin(self.attempt_rollback(job, prepared, progress)).await;
        }

        // The timeline leaves out the return of a lost Site, which would double the writes to the store.
        let is_repair = self.rules.sites == Sites::Named
            && !prepared.fresh
            && !matches!(job.scope, JobScope::Drill { .. });
        let _attribution =
            is_repair.then(|| self.cluster.journal.attribute(&job.site.name, &self.restore));

        progress.fills.set_rank(prepared.priority, prepared.place.map_or(0, |(place, _)| place));
        if let Some(movers) = &self.movers
            && let Ok(Some(why)) = progress.fills.unchanged(movers).await
        {
            return (Err(Interrupted::Waiting(Reason::FillingVolumes, why)), vec![]);
        }
        if let Err(waiting) = self.check_turn(job, &progress.watch) {
            return (Err(waiting), vec![]);
        }

        let plan = match progress.index.clone() {
            Some(index) => self.plan_of(job, index),
            None => self.plan(job).await,
        };
        let mut plan = match plan {
            Ok(plan) => plan,
            Err(interrupted) => return (Err(interrupted), vec![]),
        };
        progress.index = Some(plan.index.clone());
        if let Some(tenant) = self.turns.tenant(&job.name)
            && let Some(outage) = &tenant.outage
        {
            let ending = self.end_after_outage(job, &plan, (&tenant, outage), &mut progress.watch);
            return (Box::pin(ending).await.and_then(|all| Err(Interrupted::Failed(all))), vec![]);
        }

        let attempt = match progress.watch.ended.take() {
            Some(ended) => {
                plan.notices = ended.notices;
                ended.result.map_err(Interrupted::Failed)
            }
            None => self.recover(job, prepared, progress, done, &mut plan).await,
        };
        let mut attempt = Box::pin(self.watch(job, &plan, progress, attempt)).await;

        if let Some(repair) = Repair::of(&attempt, progress) {
            attempt = Box::pin(self.back_up_repair(job, &plan, repair)).await.and(attempt);
        }
        (attempt, plan.notices)
    }

    async fn recover(
        &self,
        job: &Job,
        prepared: &Prepared,
        progress: &mut AttemptProgress,
        done: &AtomicI64,
        plan: &mut Plan,
    ) -> Attempt {
        let mut attempt = match &job.scope {
            JobScope::Site => self.attempt_site(job, prepared, progress, done, plan).await,
            JobScope::Rollback => unreachable!("a rollback reads no archive"),
            JobScope::App(app) => self.attempt_app(job, app, progress, done, plan).await,
            JobScope::Drill { drill_uid } => {
                self.attempt_drill(job, drill_uid, progress, done, plan).await
            }
        };
        progress.fills.set_message(None);
        if let Err(Interrupted::Waiting(Reason::FillingVolumes, why)) = &attempt {
            self.stages.set(&job.name, SiteStage::FillingVolumes);
            progress.fills.set_message(Some(why.clone()));
            // The volumes have their own timings, so the time for the objects starts again.
            progress.started = None;
        }
        if let Err(Interrupted::Failed(failures)) = &mut attempt {
            failures.splice(..0, Box::pin(self.deleters(plan)).await.unwrap_or_default());
        }
        // After a failed hook, the PVCs that it should have filled are still empty.
        if let Err(Interrupted::Failed(failures)) = &attempt
            && !matches!(job.scope, JobScope::Drill { .. })
            && (progress.stage.hooks_started().is_some()
                || failures.iter().any(|it| it.reason == Reason::DiskMissing.as_str()))
        {
            let recorded =
                async { self.record_volumes(job, plan, &self.volumes(job, plan).await?).await };
            attempt = recorded.await.and(attempt);
        }
        if !matches!(attempt, Err(Interrupted::Waiting(..))) {
            attempt = self.conclude(job, plan, progress, attempt).await;
            plan.notices.extend(results::mixed_notices(job, plan, &progress.volumes));
            match Box::pin(self.later_events(job, plan)).await {
                Ok(events) => drop(plan.notices.splice(..0, events.notices(plan))),
                Err(waiting) => attempt = Err(waiting),
            }
        }
        attempt
    }

    async fn attempt_site(
        &self,
        job: &Job,
        prepared: &Prepared,
        progress: &mut AttemptProgress,
        done: &AtomicI64,
        plan: &mut Plan,
    ) -> Result<VerifiedSite, Interrupted> {
        let live = self.live(job).await?.ok_or_else(|| {
            let why = "the Site was deleted during the restore";
            Interrupted::failed(job, Reason::VerifyFailed, why)
        })?;
        progress.started.get_or_insert_with(Instant::now);
        // An earlier attempt released the Site, but the response was lost.
        if let Some(verified) = self.verified_before(&live) {
            return Ok(verified);
        }
        if matches!(progress.stage, Stage::Writing) && !prepared.fresh {
            progress.swaps = self.ended_swaps(job, plan).await?;
        }
        self.check_restorable(job, &live).await?;
        progress
            .stage
            .created()
            .iter()
            .flat_map(|it| &it.unswapped)
            .for_each(|key| plan.leave_out(key));
        plan.claims = self.claim_policy(job, &live);
        plan.is_second_try = self.is_second_try(job, &live).await?;
        if self.marks(job) && !namespaces::is_marked(&live) {
            let why =
                "the reprieve.dev/restore annotation was removed from the Site during the restore";
            return Err(Interrupted::failed(job, Reason::SiteLives, why));
        }
        if let Stage::Verified(_, before) = &progress.stage {
            let verified = before.site.clone();
            plan.notices.clone_from(&before.notices);
            return self.after_restore(job, live, verified, plan, progress).await;
        }
        let kinds = self.kinds_for(plan).await?;
        if let Some(verified) = self.verified_before_hooks(&live) {
            // The operator restarted, possibly before it reported the objects that were not
            // recreated.
            let writer = self.writer(job, &kinds, "");
            let missing = recreated::check(self, &writer, job, plan, &Created::default()).await?;
            plan.notices.extend(missing);
            progress.stage.set_verified(&verified, plan);
            return self.after_restore(job, live, verified, plan, progress).await;
        }
        let mut since =
            json!(live.meta().creation_timestamp).as_str().unwrap_or_default().to_owned();
        let mut states = NamespaceStates::new();
        // A Site that was just created has no namespaces yet. For a site that was lost entirely,
        // only the creation step needs their state.
        let existed = namespaces::recorded(&live).is_some();
        if !prepared.fresh && (existed || matches!(progress.stage, Stage::Writing)) {
            states = self.locate(job, &live, plan).await?;
        }
        if existed {
            since = self.created.to_string();
        }
        let writer = self.writer(job, &kinds, &since).with_fills(&progress.fills);
        owners::resolve_external(&writer, plan).await?;
        if matches!(progress.stage, Stage::Writing) {
            self.stages.set(&job.name, SiteStage::Creating);
            terminating::release(self, &writer, job, plan, &states).await?;
            Box::pin(adopted::adopt(self, &writer, job, &live, plan, &states)).await?;
            let executor =
                Executor { context: self, writer: &writer, job, site: Some(&live), done };
            let states = (!prepared.fresh).then_some(&states);
            let outcome = match Box::pin(executor.plan_and_execute(plan, states, progress)).await {
                // A deployment may have created an object since the existing ones were listed.
                Err(Interrupted::Failed(failures))
                    if self.rules.overwrites_newcomers() && progress.begin_again() =>
                {
                    let why = failures.first().map_or("", |it| &it.message);
                    return Err(Interrupted::waiting(Reason::Progressing, why));
                }
                outcome => outcome?,
            };
            progress.stage = Stage::Verifying(Box::new(outcome));
            self.stages.set(&job.name, SiteStage::Verifying);
        }

        let verified = Box::pin(self.verify_site(&writer, job, &live, plan, progress)).await?;
        if self.hooks_of(&live).is_empty() {
            return self.after_restore(job, live, verified, plan, progress).await;
        }
        progress.stage.set_verified(&verified, plan);
        // Read the Site again, because progress updates have changed its resource version.
        let live = self.live(job).await?.unwrap_or(live);
        self.after_restore(job, live, verified, plan, progress).await
    }
}
