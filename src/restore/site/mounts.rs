//! Reports the existing volumes that a restore has bound, and whose disks are lost or untested.

use kube::Client;
use serde_json::Value;

use super::attempt::{AttemptProgress, Interrupted};
use super::context::RestoreContext;
use crate::cluster::objects::disks::users::{ClaimUsers, is_mounted};
use crate::cluster::objects::disks::warnings::lost_disk;
use crate::kinds::format::site_argument;
use crate::kinds::{ClaimResult, Reason};
use crate::restore::archive::plan::Plan;
use crate::restore::job::Job;
use crate::restore::objects::volumes::wanted;

/// How long a controller may need to create its first Pod.
const POD_DELAY: std::time::Duration = std::time::Duration::from_secs(10);

/// Whether a PVC has got an untested disk, which no Pod has mounted.
pub async fn is_unconfirmed(
    client: &Client,
    claim: &str,
    live: &Value,
) -> Result<bool, Interrupted> {
    Ok(ClaimResult::recorded_on(live).is_some_and(|(_, it)| it.unconfirmed)
        && !is_mounted(client, claim).await?)
}

impl RestoreContext {
    /// Waits while a Pod is about to mount an untested disk, even if it was not ready in the backup.
    pub async fn await_mounts(
        &self,
        job: &Job,
        plan: &Plan,
        progress: &mut AttemptProgress,
    ) -> Result<(), Interrupted> {
        let client = &self.cluster.client;
        if progress.wait_expired || !self.rules.has_backup() {
            return Ok(());
        }

        let is_recent =
            progress.stage.created().iter().flat_map(|it| it.at).any(|at| at.elapsed() < POD_DELAY);
        for key in plan.affected_claims() {
            let claim = key.claim_name();
            let live = self.read_claim(&claim).await?.unwrap_or_default();
            if !is_unconfirmed(client, &claim, &live).await? {
                continue;
            }

            let users = ClaimUsers::read(client, &key.namespace.iter().cloned().collect()).await?;
            if is_recent || !users.is_unused(&claim) {
                self.check_disks(job, plan, progress).await?;
                return Err(Interrupted::waiting(
                    Reason::WaitingForReady,
                    format!("no Pod has mounted PVC {claim} yet"),
                ));
            }
        }
        Ok(())
    }

    /// Ends the wait if a driver cannot find a disk. If the disk then counts as lost, a restore from a backup
    /// begins again, and treats the volume as missing.
    pub async fn check_disks(
        &self,
        job: &Job,
        plan: &Plan,
        progress: &mut AttemptProgress,
    ) -> Result<(), Interrupted> {
        let mut failures = vec![];
        let mut is_lost = false;
        for key in plan.affected_claims() {
            let claim = key.claim_name();
            let live = self.read_claim(&claim).await?.unwrap_or_default();
            let Some(why) =
                self.disk_report(job, &claim, live["spec"]["volumeName"].as_str()).await?
            else {
                continue;
            };

            is_lost |= self
                .provider(job)
                .observe_existing(wanted(plan, key), Some(&live))
                .await?
                .loss()
                .is_some();
            failures.push(plan.notice(key, Reason::DiskMissing, why));
        }

        let Some(first) = failures.first() else { return Ok(()) };
        if is_lost && progress.begin_again() {
            return Err(Interrupted::waiting(Reason::Progressing, &first.message));
        }
        Err(Interrupted::Failed(failures))
    }

    /// Quotes a driver that cannot find the disk of a PVC, and names the rollback.
    pub async fn disk_report(
        &self,
        job: &Job,
        claim: &str,
        volume: Option<&str>,
    ) -> Result<Option<String>, Interrupted> {
        let Some(volume) = volume else { return Ok(None) };
        let Some(why) = lost_disk(&self.cluster.client, claim, volume).await? else {
            return Ok(None);
        };

        let rollback = self.provider(job).rollback_for(claim, volume).await;
        let advice = match rollback {
            Some(command) => format!("the older data of a backup, run `{command}`"),
            None => format!(
                "an empty one, run `kubectl reprieve rollback {} --claim {claim} --accept-data-loss`",
                site_argument(&job.site.id)
            ),
        };
        Ok(Some(format!(
            "it keeps its disk, which may be healthy, but the driver reports: {why}. To give that disk up for {advice}"
        )))
    }
}
