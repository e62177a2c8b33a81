//! Empties an existing volume that this Restore has filled only in part.

use serde_json::Value;

use super::fill::{BASE_TIMEOUT_SECONDS, subject};
use super::provider::Provider;
use crate::cluster::Result;
use crate::cluster::objects::disks::volume::Volume;
use crate::data::report::Report;
use crate::data::{Direction, Progress, Rank, Transfer, cleanup, volumes};
use crate::store::Repository;

impl Provider<'_> {
    /// Takes the next step for the volume of this PVC, and describes it. It works without the backup store.
    pub async fn clear(&self, claim: &str, live: &Value) -> Result<String> {
        let volume = Volume::of(live);
        let transfer = Transfer {
            owner: self.owner.clone(),
            subject: volume.name.clone(),
            repository: Repository::new(self.site_id, ""),
            direction: Direction::Clear,
            timeout_seconds: BASE_TIMEOUT_SECONDS,
            rank: Rank::default(),
        };
        let fill = Transfer { subject: subject(claim, Some(&volume.name)), ..transfer.clone() };
        let Some(movers) = self.movers.filter(|_| volume.half_filled_by == Some(fill.name()))
        else {
            return Ok(
                "another Restore has written to it, so check its files and empty it".to_owned()
            );
        };
        // The PVC of the fill outlasts its Pod.
        if volumes::has_begun(self.ctx, &fill).await? {
            cleanup::release(self.ctx, &fill, true).await?;
            return Ok("waiting for its mover to stop".to_owned());
        }
        let problem = match movers.progress(&transfer).await? {
            Progress::Queued => None,
            Progress::Running(problem) => problem,
            Progress::Turn => {
                let entries = self.entries().await.into_iter().flatten().flatten();
                let placement = entries
                    .filter_map(|it| it.copy_of(claim))
                    .map(|it| it.placement.clone())
                    .next();
                volumes::provide_alias(self.ctx, &transfer, live).await?;
                let (args, placement) = (
                    [
                        "clear".to_owned(),
                        fill.name(),
                        format!("--driver={}", volume.driver.unwrap_or_default()),
                    ],
                    placement.unwrap_or_default(),
                );
                movers.start(&transfer, &args, &placement, false).await?.err().map(|it| it.message)
            }
            Progress::Ended(Report::Failed(failure)) => {
                Some(format!("{}; check its files and empty it", failure.message))
            }
            Progress::Ended(_) => {
                volumes::set_half_filled(self.ctx, live, None).await.map(|()| None)?
            }
        };
        Ok(problem.map_or("a mover is emptying it".to_owned(), |why| {
            format!("a mover cannot empty it: {why}")
        }))
    }
}
