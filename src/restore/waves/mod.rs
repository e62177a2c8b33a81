//! Changes one serving tenant first, and the others in growing waves. A tenant that stops serving gets its saved
//! values back, and ends the waves.
//!
//! A tenant is in `status.waves` before its first write, so a restarted operator still watches it.

pub mod decide;
mod put_back;
pub mod turns;
pub mod watch;

use std::time::{Duration, Instant};

use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use self::decide::{Trouble, trouble, watch_seconds};
use self::turns::Turn;
use self::watch::{Ended, Watch};
use super::archive::Plan;
use super::job::{Job, MAX_MESSAGE_BYTES};
use super::plan::reads::Answer;
use super::plan::value::SitePlan;
use super::serving::facts::Survey;
use super::serving::survey;
use super::site::attempt::{Attempt, AttemptProgress, Interrupted, Stage};
use super::site::context::RestoreContext;
use super::site::swapped;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::format::displayed;
use crate::kinds::{CausedOutage, HealthState, Reason, Restore, Site, WatchedTenant};

/// A Site that waits for its wave is planned again after this time, because it may be down by then.
const REPLAN_AFTER: Duration = Duration::from_secs(30);

/// The Restore's status has this many Services of each watched tenant.
const MAX_SERVICES: usize = 20;

fn awaiting_turn() -> Interrupted {
    Interrupted::waiting(Reason::AwaitingWave, "waiting until the changed tenants serve again")
}

impl RestoreContext {
    /// Keeps a Site waiting for its wave without any request.
    pub fn check_turn(&self, job: &Job, watch: &Watch) -> Answer<()> {
        let is_known = watch.awaits_turn.is_some_and(|it| it.elapsed() < REPLAN_AFTER);
        if is_known && self.turns.reserve(&job.name) == Turn::Awaited {
            return Err(awaiting_turn());
        }
        Ok(())
    }

    /// Returns once the plan may be carried out.
    pub async fn take_turn(
        &self,
        job: &Job,
        site: &Site,
        (planned, plan): (&SitePlan, &Plan),
        watch: &mut Watch,
    ) -> Answer<()> {
        watch.awaits_turn = None;
        if watch.is_stored {
            return Ok(());
        }

        let tenant = match self.turns.tenant(&job.name) {
            Some(tenant) => tenant,
            None => {
                // A tenant that this recovery has brought up was not serving before.
                let seconds = watch_seconds(planned, plan).filter(|_| !planned.has_begun);
                let Some(tenant) =
                    Box::pin(self.serving_tenant(site, &planned.entrances, seconds)).await?
                else {
                    return Ok(());
                };

                match self.turns.reserve(&job.name) {
                    Turn::Granted => self.turns.set_tenant(&job.name, tenant.clone()),
                    Turn::Awaited => {
                        watch.awaits_turn = Some(Instant::now());
                        return Err(awaiting_turn());
                    }
                    Turn::Cancelled(other) => {
                        let why = format!(
                            "nothing was changed, because {other} stopped serving during this recovery"
                        );
                        return Err(Interrupted::failed(job, Reason::WaveStopped, why));
                    }
                }
                tenant
            }
        };

        self.store_tenant(job, tenant).await?;
        watch.is_stored = true;
        Ok(())
    }

    /// The stored verdict spares the tenants that are down any further request.
    pub async fn serving_tenant(
        &self,
        site: &Site,
        entrances: &[ObjectKey],
        watch_seconds: Option<i64>,
    ) -> Answer<Option<WatchedTenant>> {
        let state = site.serving().map(|it| it.state);
        let Some(watch_seconds) = watch_seconds.filter(|_| state != Some(HealthState::Down)) else {
            return Ok(None);
        };

        let survey = self.survey(site).await?;
        let at_risk = state == Some(HealthState::AtRisk) || survey.harms().next().is_some();
        let answering = survey.answers.iter().filter(|it| *it.1 && !at_risk).take(MAX_SERVICES);
        let entrances = entrances.iter().filter(|it| survey.answers.get(it) == Some(&true));
        Ok(survey.serves().then(|| WatchedTenant {
            start_time: self.cluster.now(),
            watch_seconds,
            at_risk,
            services: answering.map(|it| it.0.to_string()).collect(),
            entrances: entrances.take(MAX_SERVICES).map(ToString::to_string).collect(),
            outage: None,
        }))
    }

    async fn survey(&self, site: &Site) -> Answer<Survey> {
        let all = Box::pin(survey(&self.cluster, &[site])).await?;
        Ok(all.into_values().next().unwrap_or_default())
    }

    /// Holds the result of an attempt back until its tenant has served for a while, and stops the recovery if it does not.
    pub async fn watch(
        &self,
        job: &Job,
        plan: &Plan,
        progress: &mut AttemptProgress,
        attempt: Attempt,
    ) -> Attempt {
        self.turns.unreserve(&job.name);
        let Some(tenant) = self.turns.tenant(&job.name) else { return attempt };

        let result = match attempt {
            Ok(verified) => Ok(verified),
            Err(Interrupted::Failed(failures)) => Err(failures),
            Err(Interrupted::Waiting(reason, why)) => {
                // A swap and a hook stop the tenant on purpose.
                let is_exposed = match progress.stage {
                    _ if reason == Reason::RollingBack || !progress.swaps.is_empty() => false,
                    Stage::Writing => !progress.overwritten.is_empty(),
                    Stage::Verifying(_) | Stage::Starting(..) => true,
                    Stage::Verified(..) => false,
                };
                if is_exposed {
                    self.check_tenant(job, Some(plan), progress, &tenant, false).await?;
                }
                return Err(Interrupted::Waiting(reason, why));
            }
        };

        let notices = plan.notices.clone();
        progress.watch.ended = Some(Box::new(Ended { result: result.clone(), notices }));
        let has_written = !matches!(progress.stage, Stage::Writing);
        if has_written || !progress.overwritten.is_empty() || !progress.swaps.is_empty() {
            self.await_passing(job, Some(plan), progress, &tenant).await?;
        }

        self.end_turn(job, has_written).await?;
        result.map_err(Interrupted::Failed)
    }

    pub async fn end_turn(&self, job: &Job, has_passed: bool) -> Answer<()> {
        let passed = self.turns.passed() + i64::from(has_passed);
        self.write_waves(json!({ "passed": passed, "sites": { &job.name: null } })).await?;
        self.turns.end(&job.name, has_passed);
        Ok(())
    }

    /// A rollback has no `plan`, because it creates no object.
    pub async fn await_passing(
        &self,
        job: &Job,
        plan: Option<&Plan>,
        progress: &mut AttemptProgress,
        tenant: &WatchedTenant,
    ) -> Answer<()> {
        let written = *progress.watch.written.get_or_insert_with(Instant::now);
        let is_watched = (written.elapsed().as_secs() as i64) < tenant.watch_seconds;

        let why = match self.check_tenant(job, plan, progress, tenant, true).await? {
            Some(cause) => format!("waiting for the tenant to serve again: {cause}"),
            None if is_watched => "checking that the tenant keeps serving".to_owned(),
            None => return Ok(()),
        };
        Err(Interrupted::Waiting(Reason::AwaitingWave, why))
    }

    /// Returns a cause that may yet pass. For one that has lasted, it stops the waves and interrupts the attempt.
    pub async fn check_tenant(
        &self,
        job: &Job,
        plan: Option<&Plan>,
        progress: &mut AttemptProgress,
        tenant: &WatchedTenant,
        has_ended: bool,
    ) -> Answer<Option<String>> {
        let Some(site) = self.live(job).await? else { return Ok(None) };
        let survey = self.survey(&site).await?;
        let created = progress.stage.created();
        let is_restored = |key: &_| {
            plan.is_some_and(|it| it.item(key).is_some())
                && created.is_some_and(|it| it.is_new(key))
        };
        let trouble = trouble(tenant, &survey, is_restored, has_ended);

        let watch = &mut progress.watch;
        watch.written = watch.written.or(created.map(|_| Instant::now()));
        self.turns.set_troubled(&job.name, trouble.is_some());
        let Some(Trouble { cause, patience }) = trouble else {
            watch.troubled.clear();
            return Ok(None);
        };
        // Each patience has its own start, and ends with its symptom.
        watch.troubled.retain(|it, _| *it >= patience);
        watch.troubled.entry(patience).or_insert_with(Instant::now);
        if watch.troubled.iter().all(|(patience, since)| since.elapsed() < *patience) {
            return Ok(Some(cause));
        }

        let outage = CausedOutage {
            time: self.cluster.now(),
            cause: displayed(&cause, MAX_MESSAGE_BYTES / 2),
            rollbacks: swapped::succeeded(&progress.swaps),
            put_back: false,
        };
        self.store_tenant(job, WatchedTenant { outage: Some(outage), ..tenant.clone() }).await?;
        Err(Interrupted::waiting(Reason::AwaitingWave, format!("stopping, because {cause}")))
    }

    pub async fn store_tenant(&self, job: &Job, tenant: WatchedTenant) -> Answer<()> {
        self.write_waves(json!({ "sites": { &job.name: tenant } })).await?;
        self.turns.set_tenant(&job.name, tenant);
        Ok(())
    }

    async fn write_waves(&self, waves: Value) -> Answer<()> {
        let api = Api::<Restore>::all(self.cluster.client.clone());
        let patch = json!({ "metadata": { "uid": self.uid }, "status": { "waves": waves } });
        api.patch_status(&self.restore, &PatchParams::default(), &Patch::Merge(patch)).await?;
        Ok(())
    }
}
