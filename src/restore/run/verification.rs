//! Runs the stage of an attempt that follows the writes. It waits for the tenant, and then plans again.

use std::time::{Duration, Instant};

use crate::kinds::{Reason, RestoreFailure, Site, VerifiedSite};
use crate::restore::archive::Plan;
use crate::restore::job::Job;
use crate::restore::members::{self, Recovery};
use crate::restore::objects::ObjectWriter;
use crate::restore::plan::live::Live;
use crate::restore::plan::reads::Observed;
use crate::restore::site::attempt::{Attempt, AttemptProgress, Interrupted, Stage};
use crate::restore::site::context::RestoreContext;
use crate::restore::site::namespaces::is_in_service;
use crate::restore::site::stage::SiteStage;
use crate::restore::site::verify::find_existing;
use crate::restore::site::{readiness, recreated};

/// How long volumes may take to mount before the restore looks for the cause.
const MOUNT_DELAY: Duration = Duration::from_secs(20);
/// A tenant that does not serve after this time may have been damaged again.
const SLOW_START: Duration = Duration::from_secs(20);

impl RestoreContext {
    pub(super) async fn verify_site(
        &self,
        writer: &ObjectWriter<'_>,
        job: &Job,
        live: &Site,
        plan: &mut Plan,
        progress: &mut AttemptProgress,
    ) -> Attempt {
        let created = progress.stage.created_mut();
        let written = Vec::from_iter(progress.overwritten.keys().chain(&created.restarted));
        let mut replaced = self.replace_stuck_pods(&job.name, &written, self.created).await?;
        replaced.retain(|it| !created.notices.contains(it));
        if !replaced.is_empty() {
            created.notices.extend(replaced);
            progress.stage.advance(Stage::Verifying);
        }

        let attempt = Box::pin(self.await_tenant(writer, job, live, plan, progress)).await;
        // A lost disk lets the restore begin again.
        if matches!(progress.stage, Stage::Writing) {
            return attempt;
        }

        // A member that is ahead of its primary never starts, and needs a rebuild anyway.
        let waited = progress.stage.created().and_then(|it| it.at).map(|it| it.elapsed());
        if matches!(attempt, Err(Interrupted::Waiting(Reason::WaitingForReady, _)))
            && waited > Some(Duration::from_secs(members::START_SECONDS as u64))
            && !progress.has_checked_members
        {
            let found = Box::pin(self.loose_members(live, plan)).await?;
            progress.wait_expired |= found.iter().any(|it| it.command.is_some());
            progress.has_checked_members = true;
        }

        let created = progress.stage.created_mut();
        let is_slow = |since: Option<Instant>| since.is_some_and(|it| it.elapsed() > SLOW_START);
        let has_reverted = !progress.overwritten.is_empty()
            || !job.follow_up.fields.is_empty()
            || !job.follow_up.bad_values.is_empty();
        let plans_again = match attempt {
            // For a lost Site, a recent read-back is that plan.
            Ok(_) => has_reverted || is_in_service(live) || is_slow(created.read_back_at),
            Err(Interrupted::Waiting(..)) => has_reverted && is_slow(created.at),
            Err(Interrupted::Failed(_)) => false,
        };
        if !plans_again {
            return attempt;
        }

        let created = created.clone();
        let observed = Observed { seen: find_existing(writer, plan).await?, ..Observed::default() };
        let reads = Live::new(self, writer, job, plan, Some(live));
        let remainder = Box::pin(reads.planner(&observed, progress).remainder(&created)).await?;
        progress.wait_expired |= !remainder.is_empty();
        let count = remainder.len() as i64;
        progress.stage.created_mut().refused.splice(..0, remainder);
        attempt.map(|it| VerifiedSite { left_out: it.left_out + count, ..it })
    }

    /// With `acceptDataLoss`, members that may disagree get only a notice.
    async fn loose_members(
        &self,
        live: &Site,
        plan: &mut Plan,
    ) -> Result<Vec<RestoreFailure>, Interrupted> {
        if !plan.index.items.keys().any(|it| it.is_pvc()) {
            return Ok(vec![]);
        }

        let is_whole = self.rules.has_backup() && !self.is_partial();
        let recovery = if is_whole { Recovery::WholeSite } else { Recovery::Other };
        let mut found = members::to_rebuild(&self.cluster, live, self.created, recovery).await?;
        if !found.is_empty() {
            plan.notices.retain(|it| it.reason != Reason::ReplicasMayDiverge.as_str());
        }
        if self.accept_data_loss {
            plan.notices.append(&mut found);
        }
        Ok(found)
    }

    async fn await_tenant(
        &self,
        writer: &ObjectWriter<'_>,
        job: &Job,
        live: &Site,
        plan: &mut Plan,
        progress: &mut AttemptProgress,
    ) -> Attempt {
        let outcome = progress.stage.created_mut();
        readiness::finish_two_phase(self, writer, job, plan, outcome, progress.wait_expired)
            .await?;
        let outcome = outcome.clone();

        let mut verified =
            match readiness::check_restored(self, writer, job, plan, &outcome, progress).await {
                Err(Interrupted::Waiting(Reason::WaitingForReady, why)) => {
                    self.stages.set(&job.name, SiteStage::WaitingForReady);
                    let mut why = vec![why];
                    why.extend(writer.unbound_claim(plan).await);
                    if outcome.at.is_none_or(|at| at.elapsed() > MOUNT_DELAY)
                        && let Some(warning) = writer.unusable_claim(plan).await
                    {
                        self.check_disks(job, plan, progress).await?;
                        why.push(warning);
                    }
                    let why = why.join("; ");
                    return Err(Interrupted::Waiting(Reason::WaitingForReady, why));
                }
                result => result?,
            };
        // A restore does not wait for the workloads that it has left alone.
        if self.rules.has_backup() && plan.affected_claims().any(|key| plan.is_in_running_part(key))
        {
            Box::pin(self.check_disks(job, plan, progress)).await?;
        }
        Box::pin(self.await_mounts(job, plan, progress)).await?;
        // A plan for single objects does not contain the Site.
        verified.uid = live.metadata.uid.clone().unwrap_or_default();
        let without_pods =
            Box::pin(self.check_operators(plan, &outcome, progress.wait_expired)).await?;
        let mut before = plan.notices.clone();
        let checked = match recreated::check(self, writer, job, plan, &outcome).await {
            // Each of these checks would report an operator that has created no Pod.
            Ok(none) if none.is_empty() && without_pods.is_empty() && verified.left_out == 0 => {
                Box::pin(self.check_serving(plan, live.namespace_names(), &outcome, progress)).await
            }
            Ok(none) if none.is_empty() => Ok(without_pods),
            other => other,
        };
        match checked {
            Ok(mut failures) => {
                failures.extend(Box::pin(self.deleters(plan)).await?);
                failures.extend(Box::pin(self.loose_members(live, plan)).await?);
                failures.extend(Box::pin(self.later_events(job, plan)).await?.failures(plan));
                verified.left_out += i64::try_from(failures.len()).unwrap_or(i64::MAX);
                verified.unchecked =
                    failures.iter().map(|it| i64::from(it.asks_for_a_check())).sum();
                progress.stage.created_mut().refused.extend(failures);
            }
            Err(waiting) => {
                // The next check finds these objects in place, and would not report them again.
                let written =
                    plan.notices[before.len()..].iter().filter(|it| recreated::is_about_write(it));
                before.extend(written.clone().cloned());
                progress.stage.created_mut().notices.extend(written.cloned());
                progress.cache_read_back(verified, before);
                return Err(waiting);
            }
        }
        Ok(verified)
    }
}
