//! Tests the retained volumes that workloads are about to get, and finds the backup of a lost one.

use serde_json::{Value, json};

use super::facts::{Facts, Operation, Stop, Wanted};
use super::mount_test::MountTest;
use super::provider::Provider;
use crate::cluster::objects::disks::users::is_mounted;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::disks::warnings::{says_not_found, volume_warnings};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::untyped;
use crate::data::volumes;
use crate::kinds::format::site_argument;
use crate::kinds::{DataSource, Reason, Time, names};
use crate::restore::gate::facts::DeadDisk;
use crate::store::CatalogueEntry;

/// A passed mount test counts for this long, unless the volume was used again.
const VALID_SECONDS: i64 = 3600;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// Looks only at the nodes and at what the driver has reported, and writes nothing.
    Events,
    Mount,
}

impl Provider<'_> {
    /// Takes PVCs with the volumes that they would get. The tests run side by side.
    pub(crate) async fn dead_disks(
        &self,
        swaps: &[(String, String)],
        probe: Probe,
    ) -> Result<Vec<DeadDisk>, Stop> {
        let mut dead = vec![];
        let mut is_running = false;
        for (claim, _) in swaps {
            is_running = is_running || is_mounted(&self.ctx.client, claim).await?;
        }

        let mut waiting = None;
        for (claim, volume) in swaps.iter().filter(|_| is_running) {
            let Some(live) = volumes::volume(self.ctx, volume).await? else { continue };
            let (namespace, name) = split_claim(claim);
            match Box::pin(self.defect(claim, &live, probe)).await {
                Ok(None) => {}
                Ok(Some(why)) => dead.push(DeadDisk {
                    claim: ObjectKey::new("", "PersistentVolumeClaim", Some(namespace), name),
                    volume: volume.clone(),
                    rollback: self.rollback_for(claim, volume).await,
                    why,
                }),
                Err(wait) => waiting = Some(wait),
            }
        }
        waiting.filter(|_| dead.is_empty()).map_or(Ok(dead), Err)
    }

    async fn defect(
        &self,
        claim: &str,
        live: &Value,
        probe: Probe,
    ) -> Result<Option<String>, Stop> {
        let client = &self.ctx.client;
        let volume = Volume::of(live);
        let tested = serde_json::from_value::<Time>(
            live["metadata"]["annotations"][names::ANNOTATION_MOUNTED].clone(),
        )
        .ok();
        if volume.is_bound
            || tested > volume.released.max(Some(self.ctx.now().plus_seconds(-VALID_SECONDS)))
        {
            return Ok(None);
        }
        if self.index.is_unreachable(client, &volume).await? {
            return Ok(Some("no ready node can reach it until you add one".to_owned()));
        }

        if probe == Probe::Mount && self.movers.is_some() {
            let wanted = Wanted {
                claim: claim.to_owned(),
                target: claim.to_owned(),
                volume: Some(volume.name.clone()),
                ..Wanted::default()
            };
            let entry = self.copy_of_directory(claim, &volume).await;
            let facts = Facts::new(wanted, entry.as_slice(), self.site_id, self.ctx.now());
            match self.test_mount(&facts, live).await? {
                MountTest::Empty(why) | MountTest::Failed(why) => return Ok(Some(why)),
                MountTest::Impossible => {}
                MountTest::Passed => {
                    let patch = json!({ "metadata": { "annotations": { (names::ANNOTATION_MOUNTED): self.ctx.now() } } });
                    untyped::patch(client, &untyped::in_any_version(live), patch).await?;
                    self.end_mount_test(&facts).await;
                    return Ok(None);
                }
            }
        }

        // An event outlives its cause, so it counts only if no mover can test the disk.
        if self.movers.is_some() {
            return Ok(None);
        }
        let warnings = volume_warnings(client, split_claim(claim).0).await;
        Ok(warnings.about_volume(&volume.name).filter(|it| says_not_found(it)))
    }

    /// Tests a retained directory before a missing PVC gets it.
    pub(super) async fn check_directory(&self, facts: &Facts, name: &str) -> Result<(), Stop> {
        let claim = &facts.wanted.claim;
        let is_demanded = facts.options.from == DataSource::Volume || facts.options.accepts_loss;
        let is_testable = self.movers.is_some() && !facts.is_unreachable(name);
        if is_demanded || !is_testable || facts.wanted.operation != Operation::Restore {
            return Ok(());
        }

        let mut known = facts.volume.iter().chain(&facts.cluster.others);
        let Some(volume) = known.find(|it| it.name == name) else { return Ok(()) };
        if self.copy_of_directory(claim, volume).await.is_some()
            && let Some(live) = volumes::volume(self.ctx, name).await?
            && let Some(why) = self.defect(claim, &live, Probe::Mount).await?
        {
            let id = site_argument(self.site_id);
            return Err(Stop::Failed(
                Reason::DiskMissing,
                format!(
                    "its volume {name} has failed a mount test: {why}. For the files of the backup, run \
                 `kubectl reprieve restore site {id} --from=store`. To use the volume as it is, add --accept-data-loss"
                ),
            ));
        }
        Ok(())
    }

    /// Returns the backup that shows that a directory has had files. No driver reports a lost directory: the kubelet
    /// creates it again, or mounts an empty one.
    async fn copy_of_directory(&self, claim: &str, volume: &Volume) -> Option<CatalogueEntry> {
        if volume.driver.is_some() || volume.storage.is_none() || volume.released.is_none() {
            return None;
        }

        let entry = self.backup_of(claim, &volume.name).await?;
        entry.copy_of(claim).is_some_and(|it| it.content.files > 0).then_some(entry)
    }

    /// Returns the command that gives a PVC the newest backup of one of its volumes.
    pub(crate) async fn rollback_for(&self, claim: &str, volume: &str) -> Option<String> {
        Some(self.backup_of(claim, volume).await?.rollback([claim.to_owned()]).to_string())
    }

    async fn backup_of(&self, claim: &str, volume: &str) -> Option<CatalogueEntry> {
        let has_it = |entry: &CatalogueEntry| {
            entry.has_data_of(claim)
                && entry
                    .summary
                    .iter()
                    .any(|it| it.volumes.get(claim).is_some_and(|it| it == volume))
        };
        self.store.site_catalogue(self.site_id).await.ok()?.newest(has_it).await.ok()?
    }
}
