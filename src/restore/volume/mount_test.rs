//! Lets a mover mount a volume before a workload gets it. Kubernetes binds a PersistentVolume whether or not its
//! disk exists.

use serde_json::Value;

use super::facts::{Facts, Stop};
use super::provider::Provider;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::warnings::{says_not_found, volume_warnings};
use crate::data::report::{Cause, Report};
use crate::data::{Direction, Progress, Transfer, cleanup, volumes};
use crate::kinds::{Reason, names};
use crate::restore::estimate::work_of;
use crate::store::Repository;

const TIMEOUT_SECONDS: i64 = 300;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountTest {
    Passed,
    /// It has lost the files that its backup has. No other result proves a loss.
    Empty(String),
    Failed(String),
    /// No mover has got as far as the volume.
    Impossible,
}

impl Provider<'_> {
    fn mount_transfer(&self, facts: &Facts) -> Transfer {
        Transfer {
            owner: self.owner.clone(),
            subject: format!("mount test of {}", facts.wanted.target),
            repository: Repository::new(self.site_id, ""),
            direction: Direction::Mount,
            timeout_seconds: TIMEOUT_SECONDS,
            rank: self.fills.rank(0),
        }
    }

    /// Takes the next step. The mover's Job keeps the result until [`Self::end_mount_test`].
    pub(super) async fn test_mount(
        &self,
        facts: &Facts,
        manifest: &Value,
    ) -> Result<MountTest, Stop> {
        let (volume, transfer, copy) =
            (Volume::of(manifest), self.mount_transfer(facts), facts.backup.copy.as_ref());
        let Some(movers) =
            self.movers.filter(|_| !volume.is_block && !facts.is_unreachable(&volume.name))
        else {
            return Ok(MountTest::Impossible);
        };
        let warning = async || {
            volume_warnings(&self.ctx.client, names::DATA_NAMESPACE)
                .await
                .about_volume(&transfer.name())
        };
        let progress = movers.poll(&transfer).await?;
        self.fills.record(&transfer, work_of(0, 0), &progress);
        let is_out_of_reach = {
            let mut all = movers.mount_results.lock();
            let results = all.of(&self.owner.uid, &volume.class);
            match &progress {
                Progress::Ended(Report::Failed(it)) if it.cause == Cause::Timeout => {
                    _ = results.timeouts.insert(volume.name.clone())
                }
                Progress::Ended(Report::Done) => results.has_passed = true,
                _ => {}
            }
            results.is_out_of_reach()
        };

        let result = match progress {
            Progress::Queued | Progress::Turn | Progress::Running(_) if is_out_of_reach => {
                movers.withdraw(&transfer);
                Some(MountTest::Impossible)
            }
            Progress::Queued => None,
            Progress::Turn => {
                volumes::provide_alias(self.ctx, &transfer, manifest).await?;
                let mut args = vec![
                    "mount".to_owned(),
                    format!("--driver={}", volume.driver.unwrap_or_default()),
                ];
                args.extend(
                    copy.filter(|it| it.content.files > 0).map(|_| "--expect-files".to_owned()),
                );
                let placement = copy.map(|it| it.placement.clone()).unwrap_or_default();
                movers
                    .start(&transfer, &args, &placement, false)
                    .await?
                    .err()
                    .map(|_| MountTest::Impossible)
            }
            Progress::Running(_) => {
                warning().await.filter(|it| says_not_found(it)).map(MountTest::Failed)
            }
            Progress::Ended(Report::Failed(it)) if it.cause == Cause::Empty => {
                Some(MountTest::Empty(it.message))
            }
            Progress::Ended(Report::Failed(it)) if it.cause == Cause::Permanent => {
                Some(MountTest::Failed(it.message))
            }
            Progress::Ended(Report::Failed(_)) => {
                Some(warning().await.map_or(MountTest::Impossible, MountTest::Failed))
            }
            Progress::Ended(_) => Some(MountTest::Passed),
        };
        result.ok_or_else(|| {
            Stop::Wait(
                Reason::FillingVolumes,
                format!("testing whether the volume {} can be mounted", volume.name),
            )
        })
    }

    /// Frees the mover. The end of the Restore removes whatever this leaves.
    pub(super) async fn end_mount_test(&self, facts: &Facts) {
        let transfer = self.mount_transfer(facts);
        if self.fills.contains(&transfer.subject) {
            self.movers.iter().for_each(|movers| movers.withdraw(&transfer));
            self.fills.record(&transfer, work_of(0, 0), &Progress::Ended(Report::Done));
            let _ = cleanup::release(self.ctx, &transfer, true).await;
        }
    }

    /// Whether this PersistentVolume is the one through which the mover mounts the disk.
    pub(super) fn is_for_mount_test(&self, facts: &Facts, volume: &str) -> bool {
        self.mount_transfer(facts).name() == volume
    }
}
