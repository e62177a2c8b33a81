//! Gets the data of a PVC back from what its catalogue entry records: the PersistentVolume, which a
//! new cluster creates again, the snapshot, and the copy in the store.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolume;
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::Api;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::fills::Fills;
use super::outcome::WriteError;
use super::reserved_volumes::ReservedVolumes;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::cluster::objects::hold_record::RETAIN;
use crate::cluster::{Context, EventRecord, create_if_absent};
use crate::data::Movers;
use crate::kinds::{DataSource, Reason, RestoreData};
use crate::restore::archive::drill_transform::DrillTransform;
use crate::restore::archive::storage_classes;
use crate::restore::job::Job;
use crate::snapshots::api::check_storage_class;
use crate::snapshots::objects::{Owner, provision_from};
use crate::snapshots::staging::{Availability, stage};
use crate::store::{CataloguedData, CataloguedSnapshot, OtherCluster, Storage, Store, StoreError};

/// The outcome of trying one source: a description, or the reason why it cannot be used.
pub type Tried = Result<String, String>;

pub struct Recorded<'a> {
    pub(super) ctx: &'a Context,
    pub(super) store: &'a Store,
    pub(super) job: &'a Job,
    pub(super) owner: Owner,
    pub(super) movers: Option<&'a Movers>,
    pub fills: Fills,
    options: &'a RestoreData,
    /// The records of the job's backups, newest first. Most restores never read them.
    records: OnceCell<Vec<Record>>,
}

/// The copy of a PVC in the store.
pub struct Stored<'a> {
    pub data: &'a CataloguedData,
    /// The size of the volume that was copied. It can exceed what the PVC requests.
    pub capacity: &'a Value,
}

struct Record {
    storage: Storage,
    volumes: BTreeMap<String, Value>,
    data: Vec<CataloguedData>,
}

/// What is known about the cluster in which a backup was taken.
#[derive(Clone, Copy, Debug)]
struct Origin {
    is_this_cluster: bool,
    /// Whether this cluster writes to the very store that the backup was written to.
    has_its_store: bool,
    other: OtherCluster,
}

/// Decides whether to create a recorded PersistentVolume again. `Ok(false)` means to ask again later.
///
/// Two clusters that mount one volume destroy its data. Without `from: Volume`, the old cluster counts
/// as gone only after this one has taken over its store.
fn may_recreate(volume: &Value, from: DataSource, origin: Origin) -> Result<bool, String> {
    let forced = from == DataSource::Volume;
    let unless = |why: &str| {
        Err(format!("{why}; if the volume exists and no other cluster uses it, add --from=volume"))
    };
    match origin {
        Origin { other: OtherCluster::Running, .. } => {
            Err("another cluster is running with this backup store and may be using the volume; if that \
             cluster is gone, take over the store (docs/runbooks/store-ownership.md)"
                .to_owned())
        }
        _ if !forced && volume["spec"]["persistentVolumeReclaimPolicy"] != RETAIN => {
            unless("its reclaim policy was not Retain")
        }
        _ if !forced && origin.is_this_cluster => unless("its PersistentVolume was deleted"),
        _ if !forced && volume["spec"]["csi"].is_null() => unless("it is not a CSI volume"),
        _ if !forced && !origin.has_its_store => {
            unless("the cluster that took the backup may still be running")
        }
        Origin { other, .. } => Ok(other == OtherCluster::Absent),
    }
}

impl<'a> Recorded<'a> {
    pub fn new(
        ctx: &'a Context,
        store: &'a Store,
        job: &'a Job,
        owner: Owner,
        options: &'a RestoreData,
        movers: Option<&'a Movers>,
    ) -> Self {
        Self {
            ctx,
            store,
            job,
            owner,
            movers,
            fills: Fills::default(),
            options,
            records: OnceCell::new(),
        }
    }

    /// Returns the name under which the job restores a PVC of the backup. A drill moves it.
    pub(super) fn restored_name(&self, claim: &str) -> String {
        let (namespace, name) = split_claim(claim);
        let scratch = DrillTransform::of(self.job, &self.owner.uid).map(|it| it.scratch(namespace));
        format!("{}/{name}", scratch.as_deref().unwrap_or(namespace))
    }

    /// Returns the newest copy of a PVC's volume in the store. With it comes the backup's own snapshot if
    /// that is not older, because a snapshot is restored faster.
    pub(super) async fn stored(
        &self,
        claim: &str,
        volume: Option<&str>,
    ) -> Result<Option<(Stored<'_>, Option<&CataloguedSnapshot>)>, WriteError> {
        let mut snapshot = None;
        for record in self.records().await? {
            let has_volume = record
                .volumes
                .get(claim)
                .is_some_and(|it| it["metadata"]["name"].as_str() == volume);
            let own = record
                .storage
                .snapshot_of(claim)
                .filter(|it| has_volume && it.backup_uid.is_some());
            snapshot = snapshot.or(own);
            let is_its = |it: &&CataloguedData| {
                it.volume.is_some()
                    && it.volume.as_deref() == volume
                    && self.restored_name(&it.name) == claim
            };
            if let Some(data) = record.data.iter().find(is_its) {
                let capacity = &record.volumes.get(&data.name).unwrap_or(&Value::Null)["spec"]["capacity"]
                    ["storage"];
                return Ok(Some((Stored { data, capacity }, snapshot)));
            }
        }
        Ok(None)
    }

    /// Describes the copy or the snapshot of a PVC's volume, if the job's backups have one.
    pub async fn describe_copy(
        &self,
        claim: &str,
        volume: &str,
    ) -> Result<Option<String>, WriteError> {
        if let Some((stored, _)) = self.stored(claim, Some(volume)).await? {
            return Ok(Some(format!("a copy of its data from {}", stored.data.time)));
        }
        Ok(self.snapshot(claim, Some(volume)).await?.map(|_| "a snapshot of it".to_owned()))
    }

    pub fn source(&self) -> DataSource {
        self.options.from.unwrap_or_default()
    }

    async fn records(&self) -> Result<&[Record], WriteError> {
        let read = async || {
            let mut all = vec![];
            for backup in std::iter::once(&self.job.backup)
                .chain(self.job.earlier.iter().map(|it| &it.backup))
            {
                let Some(entry) = self.store.entry_of(&backup.location).await? else { continue };
                let volumes = self.store.volumes_of(&entry).await?;
                let data = entry.data;
                all.extend(entry.storage.map(|storage| Record {
                    storage: *storage,
                    volumes,
                    data,
                }));
            }
            Ok(all)
        };
        let failed = |error: StoreError| match error.is_transient() {
            true => WriteError::Retry(Reason::StoreUnavailable, error.to_string()),
            false => WriteError::Failed(
                Reason::DiskMissing,
                format!("cannot find the data of the PVC: {error}"),
            ),
        };
        Ok(self.records.get_or_try_init(read).await.map_err(failed)?)
    }

    /// Creates the missing PersistentVolume `name` again, reserved for its PVC. Returns `None` if the
    /// backup does not record it.
    pub async fn recreate_volume(
        &self,
        claim: &str,
        name: &str,
        live: &ReservedVolumes,
    ) -> Result<Option<Result<(), String>>, WriteError> {
        let recorded =
            |it: &'_ Record| it.volumes.get(claim).is_some_and(|it| it["metadata"]["name"] == name);
        let Some(record) = self.records().await?.iter().find(|it| recorded(it)) else {
            return Ok(None);
        };
        let (mut volume, client) = (record.volumes[claim].clone(), &self.ctx.client);
        let origin = Origin {
            is_this_cluster: record.storage.cluster == self.ctx.cluster_id().await?,
            has_its_store: record.storage.store == self.store.url_digest()
                && !self.store.is_read_only(),
            other: self.store.other_cluster(),
        };
        let text = |field: &str| volume["spec"]["csi"][field].as_str().map(str::to_owned);
        let csi = text("driver").zip(text("volumeHandle"));
        let what = csi.as_ref().map_or("The volume".to_owned(), |(driver, handle)| {
            format!("The volume {handle} of the driver {driver}")
        });
        let refuse = |why: String| Ok(Some(Err(format!("{what} was not attached: {why}"))));
        let may_start = match may_recreate(&volume, self.source(), origin) {
            Ok(may_start) => may_start,
            Err(why) => return refuse(why),
        };
        if let Some((driver, handle)) = &csi {
            let class = volume["spec"]["storageClassName"].as_str().unwrap_or_default();
            if Api::<CSIDriver>::all(client.clone()).get_opt(driver).await?.is_none()
                && check_storage_class(client, class, driver).await?.is_some()
            {
                return refuse("that driver is not installed in this cluster".to_owned());
            }
            if let Some(other) =
                live.with_handle(client, driver, handle).await?.filter(|other| other != name)
            {
                return refuse(format!("PersistentVolume {other} already refers to it"));
            }
        }
        if !may_start {
            let why = format!(
                "waiting to see whether the cluster that had the volume {name} is still running"
            );
            return Err(WriteError::Retry(Reason::Progressing, why));
        }
        storage_classes::map(&mut volume, &self.options.storage_classes);
        // If the restore is abandoned, deleting the PVC must not delete the only copy.
        volume["spec"]["persistentVolumeReclaimPolicy"] = json!(RETAIN);
        let volume: PersistentVolume =
            serde_json::from_value(volume).map_err(kube::Error::SerdeError)?;
        match create_if_absent(&Api::all(client.clone()), &volume).await {
            Err(error)
                if error.status().is_some_and(|status| matches!(status.code, 400 | 403 | 422)) =>
            {
                return refuse(error.to_string());
            }
            result => result?,
        };
        let note = format!("created for PVC {claim} from backup {}", self.job.backup.name);
        self.ctx.record_event(&volume, &EventRecord::normal(Reason::Restoring, note)).await;
        Ok(Some(Ok(())))
    }

    /// Returns the newest snapshot of a PVC. An earlier backup counts only if it has the same volume.
    pub async fn snapshot(
        &self,
        claim: &str,
        volume: Option<&str>,
    ) -> Result<Option<&CataloguedSnapshot>, WriteError> {
        let has_volume = |it: &&Record| {
            it.volumes.get(claim).is_none_or(|it| it["metadata"]["name"].as_str() == volume)
        };
        Ok(self
            .records()
            .await?
            .iter()
            .filter(has_volume)
            .find_map(|it| it.storage.snapshot_of(claim)))
    }

    /// Makes a new PVC start from a snapshot.
    pub async fn use_snapshot(
        &self,
        snapshot: &CataloguedSnapshot,
        body: &mut Value,
    ) -> Result<Tried, WriteError> {
        let (client, handle) = (&self.ctx.client, &snapshot.handle);
        let class = body["spec"]["storageClassName"].as_str().unwrap_or_default();
        if let Some(why) = check_storage_class(client, class, &snapshot.driver).await? {
            // The data exists, so an empty volume is never the answer.
            let why = format!("the PVC cannot be restored from its snapshot {handle}: {why}");
            return Err(WriteError::Failed(Reason::DiskMissing, why));
        }
        match stage(client, &self.owner, snapshot).await? {
            Availability::Ready => {}
            Availability::Unknown(why) => {
                return Err(WriteError::Retry(Reason::WaitingForSnapshots, why));
            }
            Availability::Missing(why) => {
                return Ok(Err(format!(
                    "Its snapshot cannot be used: {why}; try an older backup with --at"
                )));
            }
        }
        let grown =
            provision_from(body, &self.owner.snapshot_name(&snapshot.claim), snapshot.bytes);
        let taken = snapshot.time.map(|time| format!(" taken at {time}")).unwrap_or_default();
        Ok(Ok(format!(
            "The PVC gets a new volume from the snapshot {handle}{taken}; data written after the \
             snapshot is not included{}",
            grown.map(|note| format!(". {note}")).unwrap_or_default()
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attaches_a_volume_only_if_no_other_cluster_can_be_using_it() {
        use DataSource::{Best, Volume};
        let volume = |policy: &str, csi: Value| json!({"spec": {"persistentVolumeReclaimPolicy": policy, "csi": csi}});
        let retained = volume("Retain", json!({}));
        let gone =
            Origin { is_this_cluster: false, has_its_store: true, other: OtherCluster::Absent };
        let running = Origin { other: OtherCluster::Running, ..gone };
        let unknown = Origin { other: OtherCluster::Unknown, ..gone };
        for (volume, origin, best, forced) in [
            (&retained, gone, Some(true), Some(true)),
            (&retained, unknown, Some(false), Some(false)),
            (&retained, running, None, None),
            (&retained, Origin { has_its_store: false, ..gone }, None, Some(true)),
            (&retained, Origin { is_this_cluster: true, ..gone }, None, Some(true)),
            (&volume("Delete", json!({})), gone, None, Some(true)),
            (&volume("Retain", json!(null)), gone, None, Some(true)),
        ] {
            assert_eq!(may_recreate(volume, Best, origin).ok(), best, "{volume} {origin:?}");
            assert_eq!(may_recreate(volume, Volume, origin).ok(), forced, "{volume} {origin:?}");
        }
    }
}
