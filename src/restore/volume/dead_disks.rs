//! Tests the retained volumes that running workloads are about to get, and finds the backup of a lost one.

use serde_json::{Value, json};

use super::facts::{Facts, Stop, Wanted};
use super::mount_test::MountTest;
use super::provider::Provider;
use crate::cluster::objects::disks::users::is_mounted;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::disks::warnings::{means_lost, says_not_found, volume_warnings};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::untyped;
use crate::data::volumes;
use crate::kinds::{Time, names};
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
            let wanted =
                Wanted { claim: claim.to_owned(), target: claim.to_owned(), ..Wanted::default() };
            let facts = Facts::new(wanted, &[], self.site_id, self.ctx.now());
            match self.test_mount(&facts, live).await? {
                MountTest::Failed(why) => return Ok(Some(why)),
                MountTest::Impossible => {}
                MountTest::Passed => {
                    let patch = json!({ "metadata": { "annotations": { (names::ANNOTATION_MOUNTED): self.ctx.now() } } });
                    untyped::patch(client, &untyped::in_any_version(live), patch).await?;
                    self.end_mount_test(&facts).await;
                    return Ok(None);
                }
            }
        }

        // An event outlives its cause, so a doubtful one counts only if no mover can test the disk.
        let counts = if self.movers.is_some() { means_lost } else { says_not_found };
        Ok(volume_warnings(client, split_claim(claim).0)
            .await
            .about_volume(&volume.name)
            .filter(|it| counts(it)))
    }

    /// Returns the command that gives a PVC the newest backup of one of its volumes.
    pub(crate) async fn rollback_for(&self, claim: &str, volume: &str) -> Option<String> {
        let has_it = |entry: &CatalogueEntry| {
            entry.has_data_of(claim)
                && entry
                    .summary
                    .iter()
                    .any(|it| it.volumes.get(claim).is_some_and(|it| it == volume))
        };
        let entry =
            self.store.site_catalogue(self.site_id).await.ok()?.newest(has_it).await.ok()??;
        Some(entry.rollback([claim.to_owned()]).to_string())
    }
}
