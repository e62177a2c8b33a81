//! Reports the existing volumes that a restore has bound, and whose disks are lost or untested.

use kube::Client;
use serde_json::Value;

use super::attempt::{AttemptProgress, Interrupted};
use super::context::RestoreContext;
use super::volumes::claim_key;
use crate::cluster::objects::disks::users::{ClaimUsers, is_mounted};
use crate::cluster::objects::disks::warnings::lost_disk;
use crate::kinds::{ClaimResult, ClaimSource, Command, Reason};
use crate::restore::archive::plan::Plan;
use crate::restore::job::Job;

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

    /// Ends the wait if a driver says that a disk does not exist, because its Pods would never start.
    /// A restore from a backup then begins again, and treats that volume as missing.
    pub async fn check_disks(
        &self,
        job: &Job,
        plan: &Plan,
        progress: &mut AttemptProgress,
    ) -> Result<(), Interrupted> {
        let mut lost = vec![];
        for claim in plan.affected_claims().map(|key| key.claim_name()) {
            let result = self
                .read_claim(&claim)
                .await?
                .and_then(|live| Some(ClaimResult::recorded_on(&live)?.1));
            let result = result
                .filter(|it| matches!(it.source, ClaimSource::Volume | ClaimSource::Reattached));
            if let Some(volume) = result.and_then(|it| it.volume)
                && let Some(why) = lost_disk(&self.cluster.client, &claim, &volume).await?
            {
                lost.push((claim, why));
            }
        }

        let Some((claim, why)) = lost.first() else { return Ok(()) };
        if self.rules.has_backup() && progress.begin_again() {
            return Err(Interrupted::waiting(
                Reason::Progressing,
                format!("the disk of PVC {claim} is lost: {why}"),
            ));
        }

        let entry = self
            .store
            .entry_of(&job.backup.location)
            .await
            .map_err(|error| Interrupted::unreadable(job, &error))?;
        let claims = || lost.iter().map(|(claim, _)| claim.clone());
        let advice = entry.filter(|it| claims().all(|claim| it.has_data_of(&claim))).map(|entry| {
            let restore = Command::Restore { id: &job.site.id, at: Some(entry.time) };
            format!(". To use the data of the backup and keep that volume, run `{}` and then `{restore}`", entry.rollback(claims()))
        });
        let describe = |(claim, why): &(String, String)| {
            plan.notice(
                &claim_key(claim),
                Reason::DiskMissing,
                format!("its disk is lost: {why}{}", advice.as_deref().unwrap_or_default()),
            )
        };
        Err(Interrupted::Failed(lost.iter().map(describe).collect()))
    }
}
