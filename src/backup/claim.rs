//! A PVC in the archive of a backup. Pure.

use serde_json::Value;

use crate::cluster::objects::disks::data::ClaimData;
use crate::cluster::objects::disks::volumes::replaced_volumes;
use crate::kinds::ClaimResult;
use crate::store::{CatalogueEntry, CataloguedSnapshot};

#[derive(Clone, Debug)]
pub struct Claim {
    /// The PVC, as `namespace/name`.
    pub name: String,
    /// The volume that it has or asks for.
    pub volume: Option<String>,
    pub is_bound: bool,
    pub data: Option<ClaimData>,
    /// The volumes and data sources that its current data replaces.
    pub replaces: Vec<String>,
    /// What a Restore has put into it.
    pub restored: Option<ClaimResult>,
}

impl Claim {
    pub fn of(name: String, live: &Value, is_bound: bool) -> Self {
        let spec = &live["spec"];
        let volume = spec["volumeName"].as_str().map(str::to_owned);
        let source = [&spec["dataSource"], &spec["dataSourceRef"]].map(|it| it["name"].as_str());
        // Old archives have no status.
        let data = volume.clone().filter(|_| is_bound).map(ClaimData::Volume);
        Self {
            data: data.or_else(|| ClaimData::of(live)),
            replaces: replaced_volumes(live)
                .chain(source.into_iter().flatten())
                .map(str::to_owned)
                .collect(),
            restored: ClaimResult::recorded_on(live).map(|(_, result)| result),
            name,
            volume,
            is_bound,
        }
    }

    /// The PVC and its volume, if it is bound.
    pub fn bound_volume(&self) -> Option<(String, String)> {
        Some((self.name.clone(), self.volume.clone().filter(|_| self.is_bound)?))
    }

    /// The name of the volume or data source that has its data, unless that volume is lost.
    pub fn data_name(&self) -> Option<&str> {
        let is_lost = matches!(self.data, Some(ClaimData::Volume(_))) && !self.is_bound;
        self.data.as_ref().filter(|_| !is_lost).map(ClaimData::name)
    }

    /// Returns the snapshot of an `earlier` backup that has the PVC's newest data. It is the one that the
    /// PVC is waiting for, with the handle `awaited`, or else the last one of its volume if the `new` backup
    /// has failed to save that.
    pub fn inherited_snapshot(
        &self,
        new: &CatalogueEntry,
        earlier: &[CatalogueEntry],
        awaited: Option<&String>,
    ) -> Option<CataloguedSnapshot> {
        let mut all = earlier
            .iter()
            .rev()
            .filter_map(|entry| Some((entry, entry.storage.as_ref()?.snapshot_of(&self.name)?)));
        if let Some(handle) = awaited {
            // It is the snapshot of another PVC if this one was restored beside that.
            let mut all =
                earlier.iter().rev().flat_map(|entry| &entry.storage).flat_map(|it| &it.snapshots);
            return all
                .find(|it| it.handle == *handle)
                .map(|it| CataloguedSnapshot { claim: self.name.clone(), ..it.clone() });
        }
        let has_new_copy = |entry: &CatalogueEntry| {
            new.copy_of(&self.name).is_some_and(|copy| {
                copy.time > entry.time && !earlier.iter().any(|it| it.data.contains(copy))
            })
        };
        let is_of_volume = |entry: &CatalogueEntry| {
            let volume = entry.summary.as_ref().and_then(|it| it.volumes.get(&self.name));
            volume.is_some_and(|it| Some(it.as_str()) == self.data.as_ref().map(ClaimData::name))
        };
        let (entry, last) =
            all.find(|(entry, it)| it.backup_uid.is_some() && is_of_volume(entry))?;
        (new.failed.contains(&self.name) && !has_new_copy(entry)).then(|| last.clone())
    }
}
