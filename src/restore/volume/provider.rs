//! Holds what the PVCs of one site share, and reads the catalogue entries of its backups once.

use tokio::sync::{Mutex, OnceCell};

use super::facts::{Options, Stop};
use super::fills::Fills;
use crate::cluster::Context;
use crate::cluster::objects::disks::index::VolumeIndex;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::data::Movers;
use crate::kinds::{Reason, Restore, RestoreData};
use crate::restore::archive::drill_transform::DrillTransform;
use crate::snapshots::objects::Owner;
use crate::store::{CatalogueEntry, Store, StoreError};

pub struct Provider<'a> {
    pub ctx: &'a Context,
    pub store: &'a Store,
    pub movers: Option<&'a Movers>,
    pub index: &'a VolumeIndex,
    pub owner: Owner,
    pub site_id: &'a str,
    pub options: Options,
    pub data: &'a RestoreData,
    /// The archives of the backups, newest first.
    pub locations: Vec<&'a str>,
    /// Set for a drill, which moves the PVCs.
    pub drill: Option<DrillTransform>,
    pub fills: Fills,
    /// Held while the record of replaced volumes is updated, because all PVCs share it.
    pub recording: Mutex<()>,
    /// The catalogue entries of those archives, or why they cannot be read.
    pub entries: OnceCell<Result<Vec<CatalogueEntry>, String>>,
}

impl Options {
    pub fn of(restore: &Restore) -> Self {
        let (spec, source) = (&restore.spec, &restore.spec.source);
        let data = spec.data();
        let at =
            source.sites.iter().chain(&source.apps).find_map(|it| it.at_time).or(source.at_time);
        Self {
            from: data.from.unwrap_or_default(),
            at,
            wants_latest: at.is_none() && source.backup_refs.is_none() && spec.rollback.is_none(),
            trusts_volume_name: source.recycle_bin.is_some(),
            accepts_loss: spec.accept_data_loss,
            skips_safety: data.skip_safety_backup,
            attaches_disks: data.attach_disks,
            paths: spec.volume.iter().flat_map(|it| it.paths.clone()).collect(),
        }
    }
}

/// Waits for a store that is unavailable, and returns any other error as text.
pub(super) fn readable<T>(result: Result<T, StoreError>) -> Result<Result<T, String>, Stop> {
    match result {
        Err(error) if error.is_transient() => {
            Err(Stop::Wait(Reason::StoreUnavailable, error.to_string()))
        }
        result => Ok(result.map_err(|error| error.to_string())),
    }
}

impl Provider<'_> {
    pub(super) async fn entries(&self) -> Result<&Result<Vec<CatalogueEntry>, String>, Stop> {
        let read = async {
            let mut all = vec![];
            for location in &self.locations {
                all.extend(self.store.entry_of(location).await?);
            }
            Ok(all)
        };
        self.entries.get_or_try_init(|| async { readable(read.await) }).await
    }

    /// Returns the name under which a PVC of the backup is restored.
    pub(super) fn restored_name(&self, claim: &str) -> String {
        let (namespace, name) = split_claim(claim);
        let scratch = self.drill.as_ref().map(|it| it.scratch(namespace));
        format!("{}/{name}", scratch.as_deref().unwrap_or(namespace))
    }

    /// Returns the name that a restored PVC has in the backup.
    pub async fn archived_name(&self, target: &str) -> Result<String, Stop> {
        if self.drill.is_none() {
            return Ok(target.to_owned());
        }
        let mut saved = self.entries().await?.iter().flatten().flat_map(CatalogueEntry::saved);
        Ok(saved.find(|name| self.restored_name(name) == target).unwrap_or(target).to_owned())
    }
}
