//! Reports the existing volumes that a restore has bound, and whose disks are lost or untested.

use super::attempt::Interrupted;
use super::context::RestoreContext;
use super::volumes::claim_key;
use crate::cluster::objects::disks::users::is_mounted;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::disks::warnings::{means_lost, volume_warnings};
use crate::kinds::{ClaimResult, ClaimSource, Command, Reason, RestoreFailure};
use crate::restore::archive::plan::Plan;
use crate::restore::job::Job;

pub fn unconfirmed_notices(plan: &Plan, results: &[ClaimResult]) -> Vec<RestoreFailure> {
    let why = "its volume is unconfirmed, because nothing has mounted it; its disk may not exist";
    let all = results.iter().filter(|it| it.unconfirmed);
    all.map(|it| plan.notice(&claim_key(&it.claim), Reason::VolumeUnconfirmed, why.to_owned()))
        .collect()
}

impl RestoreContext {
    /// Fails if a driver says that a disk does not exist, because its Pods would never start.
    pub async fn check_disks(&self, job: &Job, plan: &Plan) -> Result<(), Interrupted> {
        let (client, mut lost) = (&self.cluster.client, vec![]);
        for claim in plan.affected_claims().map(|key| key.claim_name()) {
            let result = self
                .read_claim(&claim)
                .await?
                .and_then(|live| Some(ClaimResult::recorded_on(&live)?.1));
            let result = result
                .filter(|it| matches!(it.source, ClaimSource::Volume | ClaimSource::Reattached));
            if let Some(volume) = result.and_then(|it| it.volume)
                && let Some(why) =
                    volume_warnings(client, split_claim(&claim).0).await.about_volume(&volume)
                && means_lost(&why)
                && !is_mounted(client, &claim).await?
            {
                lost.push((claim, why));
            }
        }
        if lost.is_empty() {
            return Ok(());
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
