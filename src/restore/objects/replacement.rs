//! Finds the data for a PVC whose PersistentVolume is not available. The sources, in order: a volume
//! that a user has reserved, the recorded volume, the backup's own snapshot, its copy in the store, and
//! a user's snapshot.

use serde_json::{Value, json};

use super::client::ObjectWriter;
use super::outcome::WriteError;
use super::recorded::Tried;
use super::snapshots::without_source;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{DataSource, Reason, names};
use crate::restore::archive::{DesiredObject, Snapshot};

impl ObjectWriter<'_> {
    /// Prepares a PVC whose volume is unavailable for the reason `gone`. `old` is that volume, and
    /// whether its PersistentVolume is missing. Returns a notice unless the PVC gets the same volume
    /// again. Fails instead of creating an empty PVC that should have data.
    pub(super) async fn replace_volume(
        &self,
        desired: &DesiredObject<'_>,
        old: Option<(&str, bool)>,
        gone: &str,
        snapshots: &[Snapshot],
        body: &mut Value,
    ) -> Result<Option<String>, WriteError> {
        let key = desired.key();
        let claim = format!("{}/{}", key.namespace.as_deref().unwrap_or_default(), key.name);
        let mut gone = gone.to_owned();
        let reserved = match self.source() {
            DataSource::Snapshot | DataSource::Store => None,
            _ => self.reserved.find(self.client, key).await?,
        };
        if let (None, Some((name, true)), Some(recorded)) = (&reserved, old, &self.recorded) {
            match recorded.recreate_volume(&claim, name, &self.reserved).await? {
                Some(Ok(())) => return Ok(None),
                Some(Err(why)) => gone = format!("{gone}. {why}"),
                None => {}
            }
        }
        if let Some(spec) = body["spec"].as_object_mut() {
            spec.remove("volumeName");
        }
        let old = old.map(|(name, _)| name);
        let found = match reserved {
            Some(volume) => {
                without_source(body);
                body["spec"]["volumeName"] = json!(volume);
                Ok(format!("{gone}. The PVC gets the volume {volume}, which was reserved for it"))
            }
            None if self.source() == DataSource::Volume => {
                Err(format!("{gone}. No other source is used, because spec.data.from is Volume"))
            }
            None => match self.use_store((&claim, old), body).await? {
                Some(notice) => Ok(format!("{gone}. {notice}")),
                None if self.source() == DataSource::Store => {
                    Err(format!("{gone}. The backup has no copy of its data in the backup store"))
                }
                None => self.use_any_snapshot(key, (&claim, old), gone, snapshots, body).await?,
            },
        };
        match found {
            Ok(notice) => {
                if let Some(old) = old {
                    body["metadata"]["annotations"][names::ANNOTATION_REPLACES_VOLUME] = json!(old);
                }
                Ok(Some(notice))
            }
            Err(why) if desired.may_be_empty => {
                Ok(Some(format!("{why}. {}", without_source(body))))
            }
            Err(why) => {
                let why = format!(
                    "{why}. The PVC would lack its data, so neither it nor the workloads were \
                     created. Create a PersistentVolume with the data and with spec.claimRef \
                     {claim}, then restore again. To continue without the data, restore with \
                     --accept-data-loss"
                );
                Err(WriteError::Failed(Reason::DiskMissing, why))
            }
        }
    }

    /// Uses the PVC's copy in the store, or the snapshot that it was made from. Returns `None` if there is
    /// no copy.
    async fn use_store(
        &self,
        (claim, old): (&str, Option<&str>),
        body: &mut Value,
    ) -> Result<Option<String>, WriteError> {
        let Some(recorded) =
            self.recorded.as_ref().filter(|_| self.source() != DataSource::Snapshot)
        else {
            return Ok(None);
        };
        let Some((stored, snapshot)) = recorded.stored(claim, old).await? else { return Ok(None) };
        if let Some(snapshot) = snapshot
            && self.source() == DataSource::Best
            && !recorded.fills.contains(claim)
        {
            match recorded.use_snapshot(snapshot, body).await {
                Ok(Ok(notice)) => return Ok(Some(notice)),
                Ok(Err(_)) | Err(WriteError::Failed(..)) => {}
                Err(WriteError::Retry(reason, why)) => {
                    return Err(WriteError::Retry(
                        reason,
                        format!("{why}; to skip it, add --from=store"),
                    ));
                }
            }
        }
        recorded.fill(claim, &stored, body).await.map(Some)
    }

    async fn use_any_snapshot(
        &self,
        key: &ObjectKey,
        (claim, old): (&str, Option<&str>),
        mut gone: String,
        archived: &[Snapshot],
        body: &mut Value,
    ) -> Result<Tried, WriteError> {
        let Some(recorded) = &self.recorded else {
            return self.use_snapshot(key, &gone, archived, body).await;
        };
        let snapshot = recorded.snapshot(claim, old).await?;
        // A user's snapshot is restored with its VolumeSnapshot if this cluster has its content.
        if snapshot.is_none_or(|snapshot| snapshot.backup_uid.is_none()) {
            match self.use_snapshot(key, &gone, archived, body).await? {
                Err(why) => gone = why,
                found => return Ok(found),
            }
        }
        let Some(snapshot) = snapshot else { return Ok(Err(gone)) };
        Ok(match recorded.use_snapshot(snapshot, body).await? {
            Ok(notice) => Ok(format!("{gone}. {notice}")),
            Err(why) if snapshot.backup_uid.is_none() || archived.is_empty() => {
                Err(format!("{gone}. {why}"))
            }
            Err(why) => self.use_snapshot(key, &format!("{gone}. {why}"), archived, body).await?,
        })
    }
}
