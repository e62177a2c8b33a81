//! Makes one attempt at a Site: it takes its rollback one step further, and reports its end.

use std::time::{Duration, Instant};

use kube::api::{Patch, PatchParams};
use kube::runtime::reflector::ObjectRef;
use kube::{Api, ResourceExt};
use serde_json::{Value, json};

use super::decide::{self, condition, has_replaced, lets_others_follow};
use crate::cluster::create_if_absent;
use crate::data::Movers;
use crate::kinds::format::displayed;
use crate::kinds::{
    CausedOutage, Command, Reason, Restore, RestoreFailure, RollbackStage, RollbackStatus,
    RollbackWait, Site, VerifiedSite, WatchedTenant,
};
use crate::restore::consent::UNCONFIRMED;
use crate::restore::estimate::Sample;
use crate::restore::job::{Job, MAX_MESSAGE_BYTES, failure};
use crate::restore::members::{self, Recovery};
use crate::restore::plan::reads::Answer;
use crate::restore::site::attempt::{Attempt, AttemptProgress, Interrupted, Preparation, Prepared};
use crate::restore::site::context::RestoreContext;
use crate::restore::waves::decide::WATCH_SECONDS;
use crate::restore::waves::turns::Turn;

/// A tenant that takes longer to start is watched, and no further one is stopped meanwhile.
const SLOW_SECONDS: i64 = 20;

fn awaiting(rollback: &Restore) -> Interrupted {
    let (reason, why) = condition(rollback);
    let is_held = rollback.spec.rollback.as_ref().is_some_and(|it| it.prepare_only);
    let reason = match reason {
        Reason::AwaitingWave => return awaiting_wave(),
        _ if is_held => Reason::FillingVolumes,
        _ => Reason::RollingBack,
    };
    Interrupted::Waiting(reason, why)
}

fn awaiting_wave() -> Interrupted {
    Interrupted::waiting(Reason::AwaitingWave, "waiting for its wave")
}

impl RestoreContext {
    fn restores(&self) -> Api<Restore> {
        Api::all(self.cluster.client.clone())
    }

    /// Polling the cache costs no request. Every step that follows from an outdated copy can be repeated.
    async fn own_rollback(&self, job: &Job) -> Answer<Option<Restore>> {
        let name = self.rollback_name(job, 0);
        match self.restores.get(&ObjectRef::new(&name)).and_then(|it| it.0.clone().ok()) {
            Some(cached) => Ok(Some(cached)),
            None => Ok(self.restores().get_opt(&name).await?),
        }
    }

    fn parallelism(&self) -> usize {
        usize::try_from(self.spec.parallelism).unwrap_or(1)
    }

    /// Returns how many Sites may have a rollback now. More would only wait for a mover.
    pub fn open_limit(&self) -> usize {
        let busy = 2 * self.parallelism() + self.movers.as_ref().map_or(0, Movers::limit);
        busy.min(self.turns.two_waves())
    }

    pub async fn prepare_rollback(&self, job: &Job, live: Option<&Site>) -> Answer<Preparation> {
        if let Some(verified) = &job.verified {
            return Ok(Preparation::Verified(verified.clone()));
        }
        if self.began.is_some()
            && self.restores().get_opt(&self.rollback_name(job, 0)).await?.is_some()
        {
            self.turns.reopen(&job.name);
        }

        Ok(Preparation::Ready(Prepared {
            priority: live.map_or(0, |it| it.spec.priority),
            since: self.created,
            total: 1,
            fresh: false,
            hooks: false,
            volumes: vec![],
            index: None,
            place: None,
        }))
    }

    pub async fn attempt_rollback(
        &self,
        job: &Job,
        prepared: &Prepared,
        progress: &mut AttemptProgress,
    ) -> (Attempt, Vec<RestoreFailure>) {
        let mut notices = vec![];
        let attempt = match self.advance(job, prepared, progress, &mut notices).await {
            Err(Interrupted::Failed(failures)) => self.stop_others(job, progress, failures).await,
            attempt => attempt,
        };
        (attempt, notices)
    }

    /// Records the first failure, so that no further Site starts, even after a restart.
    async fn stop_others(
        &self,
        job: &Job,
        progress: &AttemptProgress,
        failures: Vec<RestoreFailure>,
    ) -> Attempt {
        if !progress.watch.has_passed && self.why_stopped(job).is_none() {
            self.record_stop(job, failures.first().map_or("", |it| &it.message)).await?;
        }
        Err(Interrupted::Failed(failures))
    }

    async fn record_stop(&self, job: &Job, cause: &str) -> Answer<()> {
        let cause = displayed(cause, MAX_MESSAGE_BYTES / 2);
        let outage =
            CausedOutage { time: self.cluster.now(), cause, rollbacks: vec![], put_back: false };
        self.store_tenant(
            job,
            WatchedTenant { outage: Some(outage), ..self.tenant_that_was_down() },
        )
        .await
    }

    fn tenant_that_was_down(&self) -> WatchedTenant {
        WatchedTenant {
            start_time: self.cluster.now(),
            watch_seconds: 0,
            at_risk: true,
            services: vec![],
            entrances: vec![],
            outage: None,
        }
    }

    /// Returns the failure of a Site that must not start any more.
    fn why_stopped(&self, job: &Job) -> Option<Interrupted> {
        let (reason, cause) = match self.turns.stopped_by() {
            Some(other) => (Reason::WaveStopped, format!("the rollback of {other} has failed")),
            None if self.turns.is_cancelled() => {
                (Reason::CancelledByUser, "the Restore was cancelled".to_owned())
            }
            None => return None,
        };
        Some(Interrupted::failed(job, reason, format!("nothing was changed, because {cause}")))
    }

    async fn advance(
        &self,
        job: &Job,
        prepared: &Prepared,
        progress: &mut AttemptProgress,
        notices: &mut Vec<RestoreFailure>,
    ) -> Attempt {
        let tenant = self.turns.tenant(&job.name);
        if progress.started.is_some() {
            self.turns.reopen(&job.name);
        }
        if !self.turns.is_open(&job.name) && tenant.is_none() {
            if self.confirmed.as_ref().is_some_and(|it| !it.covers(&decide::mark(&job.name))) {
                return self.leave_alone(job, progress, notices).await;
            }
            self.why_stopped(job).map_or(Ok(()), Err)?;
            if !self.turns.open(&job.name, prepared.place.map_or(0, |it| it.0), self.open_limit()) {
                return Err(awaiting_wave());
            }
        }
        progress.started.get_or_insert_with(Instant::now);
        progress.watch.is_stored = tenant.is_some();

        let Some(rollback) = self.own_rollback(job).await? else {
            if let Some(tenant) = tenant {
                let why =
                    tenant.outage.map_or("its rollback was deleted".to_owned(), |it| it.cause);
                return Err(Interrupted::failed(job, Reason::RollbackRefused, why));
            }
            self.why_stopped(job).map_or(Ok(()), Err)?;
            let Some(new) = self.rollback_of_site(job).await? else {
                return self.leave_alone(job, progress, notices).await;
            };
            create_if_absent(&self.restores(), &new).await?;
            return Err(awaiting(&new));
        };
        if rollback.has_ended() {
            return Box::pin(self.conclude_rollback(job, &rollback, progress, notices)).await;
        }

        let has_failed = tenant.as_ref().is_some_and(|it| it.outage.is_some());
        let is_held = rollback.spec.rollback.as_ref().is_some_and(|it| it.prepare_only);
        let plan = rollback.status.as_ref().and_then(|it| it.rollback.as_ref());
        match plan {
            _ if rollback.spec.cancel => {}
            _ if has_failed
                || self.turns.is_cancelled()
                || is_held && self.turns.stopped_by().is_some() =>
            {
                self.patch_spec(&rollback, json!({ "cancel": true })).await?;
            }
            Some(plan) if plan.stage == RollbackStage::Planned => {
                self.confirm(job, &rollback, plan).await?
            }
            Some(plan) if is_held && plan.waits_for == Some(RollbackWait::Wave) => {
                if tenant.is_some() || Box::pin(self.begin_turn(job)).await? {
                    self.patch_spec(&rollback, json!({ "rollback": { "prepareOnly": null } }))
                        .await?;
                }
            }
            // By itself, a rollback would wait an hour for a workload that cannot start on the data.
            Some(plan)
                if self.is_slow(plan)
                    && let Some(tenant) = &tenant =>
            {
                self.check_tenant(job, None, progress, tenant, false).await?;
                return Err(Interrupted::Waiting(Reason::AwaitingWave, condition(&rollback).1));
            }
            _ => {}
        }
        Err(awaiting(&rollback))
    }

    fn is_slow(&self, plan: &RollbackStatus) -> bool {
        plan.stage == RollbackStage::Starting
            && self.cluster.now().seconds_since(plan.stage_time) > SLOW_SECONDS
    }

    async fn patch_spec(&self, rollback: &Restore, spec: Value) -> Answer<()> {
        let patch = json!({ "metadata": { "uid": rollback.uid() }, "spec": spec });
        self.restores()
            .patch(&rollback.name_any(), &PatchParams::default(), &Patch::Merge(patch))
            .await?;
        Ok(())
    }

    /// Confirms the Site's own plan, if the plan of all Sites covers it, and no other command has been quicker.
    async fn confirm(&self, job: &Job, rollback: &Restore, plan: &RollbackStatus) -> Answer<()> {
        if rollback.confirmation() == Some(&plan.digest) {
            return Ok(());
        }
        if self.is_rolled_back(job, plan).await? {
            return self.patch_spec(rollback, json!({ "cancel": true })).await;
        }
        if !self.confirmed.as_ref().is_some_and(|it| it.covers(&self.writes_of(plan))) {
            let why =
                format!("nothing was changed, because a PVC, its data or a workload {UNCONFIRMED}");
            return self.record_stop(job, &why).await;
        }
        self.patch_spec(rollback, json!({ "rollback": { "confirm": plan.digest } })).await
    }

    /// A tenant that is down waits for its turn too, because it gives its data up like any other.
    async fn begin_turn(&self, job: &Job) -> Answer<bool> {
        if self.turns.reserve_swap(&job.name, self.parallelism()) != Turn::Granted {
            return Ok(false);
        }

        let begin = async {
            let Some(site) = self.live(job).await? else {
                return self.store_tenant(job, self.tenant_that_was_down()).await;
            };
            let tenant = self.serving_tenant(&site, &[], Some(WATCH_SECONDS)).await?;
            self.announce(job, &site).await?;
            self.store_tenant(job, tenant.unwrap_or_else(|| self.tenant_that_was_down())).await
        };
        let result = begin.await;
        self.turns.unreserve(&job.name);
        result.map(|()| true)
    }

    async fn conclude_rollback(
        &self,
        job: &Job,
        rollback: &Restore,
        progress: &mut AttemptProgress,
        notices: &mut Vec<RestoreFailure>,
    ) -> Attempt {
        let status = rollback.status.clone().unwrap_or_default();
        let tenant = self.turns.tenant(&job.name);
        let outage = tenant.as_ref().and_then(|it| it.outage.as_ref());
        let (reason, why) = condition(rollback);

        if !has_replaced(rollback) {
            if let Some(outage) = outage {
                return Err(Interrupted::failed(job, Reason::RollbackRefused, &outage.cause));
            }
            // Another command may have done the work meanwhile.
            if let Some(plan) = &status.rollback
                && self.is_rolled_back(job, plan).await?
            {
                self.end_turn(job, false).await?;
                return self.leave_alone(job, progress, notices).await;
            }
            let stopped = self.why_stopped(job).filter(|_| reason == Reason::CancelledByUser);
            return Err(stopped.unwrap_or_else(|| Interrupted::failed(job, reason, why)));
        }

        progress.volumes = status.volumes;
        notices
            .extend(status.notices.into_iter().filter(|it| it.reason != Reason::Excluded.as_str()));
        if !lets_others_follow(rollback) {
            return Err(Interrupted::failed(job, reason, why));
        }
        if let Some(outage) = outage {
            let why = format!(
                "the tenant stopped serving: {}. To give it the volumes that it had, run",
                outage.cause
            );
            let way_back = Command::Undo { restore: &rollback.name_any() };
            let stopped =
                failure(&job.name, None, Reason::StoppedServing, why).with_command(Some(way_back));
            return Err(Interrupted::Failed([vec![stopped], status.failures].concat()));
        }

        if let Some(tenant) = &tenant {
            if !self.turns.is_cancelled() {
                self.await_passing(job, None, progress, tenant).await.map_err(as_rolling_back)?;
            }
            self.announce_end(job, progress.volumes.len() as i64).await?;
            self.end_turn(job, true).await?;
            progress.durations = progress.started.map(|it| Sample {
                objects: 1,
                create: it.elapsed(),
                ready: Some(Duration::ZERO),
                verify: Duration::ZERO,
                hooks: None,
            });
        }
        self.result(job, progress, status.failures).await
    }

    /// Ends a Site that has the data already. Its replicas may still need their rebuild.
    async fn leave_alone(
        &self,
        job: &Job,
        progress: &mut AttemptProgress,
        notices: &mut Vec<RestoreFailure>,
    ) -> Attempt {
        notices.push(failure(&job.name, None, Reason::NothingToRestore, self.needs_no_rollback()));

        let mut failures = vec![];
        if let Some(site) =
            self.live(job).await?.filter(|_| self.options.at.is_some() && !self.accept_data_loss)
        {
            failures = Box::pin(members::to_rebuild(
                &self.cluster,
                &site,
                self.created,
                Recovery::WholeSite,
            ))
            .await?;
        }
        self.result(job, progress, failures).await
    }

    /// These `failures` keep no other Site from starting.
    async fn result(
        &self,
        job: &Job,
        progress: &mut AttemptProgress,
        failures: Vec<RestoreFailure>,
    ) -> Attempt {
        progress.watch.has_passed = true;
        if !failures.is_empty() {
            return Err(Interrupted::Failed(failures));
        }

        let uid = self.live(job).await?.and_then(|it| it.uid()).unwrap_or_default();
        Ok(VerifiedSite {
            name: job.name.clone(),
            uid,
            namespaces: vec![],
            objects: progress.volumes.len() as i64,
            left_out: 0,
            unchecked: 0,
            drill: None,
        })
    }
}

/// The scheduler polls a rollback more often, because the next wave waits for it.
fn as_rolling_back(interrupted: Interrupted) -> Interrupted {
    match interrupted {
        Interrupted::Waiting(Reason::AwaitingWave, why) => {
            Interrupted::Waiting(Reason::RollingBack, why)
        }
        other => other,
    }
}
