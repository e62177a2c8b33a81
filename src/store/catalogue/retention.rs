//! Documents that keep an archive for longer than its catalogue entry specifies: a raised
//! `keepUntilTime`, or a hold. A third one names the volumes that a rollback has replaced since. They
//! are in the store, so they survive the loss of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use object_store::path::Path;
use serde::{Deserialize, Serialize};

use crate::kinds::{HeldBackup, Time};
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout::{self, ARCHIVE_SUFFIX};

const FORMAT: &str = "reprieve.dev/retention/v1";
const ROOT: &str = "retention";
const KEEP: &str = ".keep.json";
const HOLD: &str = ".hold.json";
const REPLACED: &str = ".replaced.json";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Keep {
    format: String,
    keep_until_time: Time,
}

/// A hold on an archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hold {
    format: String,
    pub site_id: String,
    pub location: String,
    pub backup: HeldBackup,
}

impl Hold {
    pub fn new(site_id: &str, location: &str, backup: HeldBackup) -> Self {
        let (format, site_id, location) = (FORMAT.into(), site_id.into(), location.into());
        Self { format, site_id, location, backup }
    }
}

/// When a rollback replaced each PersistentVolume. A new cluster must not attach those again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replaced {
    format: String,
    pub volumes: BTreeMap<String, Time>,
}

/// The retention documents of some archives.
#[derive(Clone, Debug, Default)]
pub struct ExtraRetention {
    /// Raised `keepUntilTime` values, by archive location.
    pub keep_until: BTreeMap<String, Time>,
    /// Oldest first.
    pub holds: Vec<Hold>,
    /// Archives with a document that the current keys cannot read. They must be kept.
    pub unreadable: BTreeSet<String>,
}

/// Maps a path below `sites/` to the same path below `retention/`.
fn mirrored(path: &str) -> String {
    format!("{ROOT}{}", path.strip_prefix(layout::SITES).unwrap_or(path))
}

fn document_path(archive: &str, suffix: &str) -> String {
    mirrored(archive.strip_suffix(ARCHIVE_SUFFIX).unwrap_or(archive)) + suffix
}

fn archive_at(location: &str, suffix: &str) -> Option<String> {
    let base = location.strip_prefix(ROOT)?.strip_suffix(suffix)?;
    Some(format!("{}{base}{ARCHIVE_SUFFIX}", layout::SITES))
}

impl Store {
    /// Records that an archive must be kept until this time.
    pub async fn keep_until(&self, archive: &str, time: Time) -> Result<(), StoreError> {
        let keep = Keep { format: FORMAT.to_owned(), keep_until_time: time };
        self.overwrite_document(&document_path(archive, KEEP), &keep).await
    }

    pub async fn hold(&self, hold: &Hold) -> Result<(), StoreError> {
        self.overwrite_document(&document_path(&hold.location, HOLD), hold).await
    }

    /// Records replaced volumes beside an archive, with which the record expires.
    pub async fn record_replaced(
        &self,
        archive: &str,
        volumes: &[String],
        now: Time,
    ) -> Result<(), StoreError> {
        let path = document_path(archive, REPLACED);
        let mut all = self.document::<Replaced>(&path).await?.unwrap_or_default().volumes;
        all.extend(volumes.iter().map(|volume| (volume.clone(), now)));
        self.overwrite_document(&path, &Replaced { format: FORMAT.to_owned(), volumes: all }).await
    }

    /// Returns when a rollback or restore last replaced this volume of the site with this ID.
    pub async fn replaced_at(&self, id: &str, volume: &str) -> Result<Option<Time>, StoreError> {
        let records = self.replaced_records(id).await?;
        Ok(records.values().filter_map(|it| it.volumes.get(volume).copied()).max())
    }

    /// Removes volumes that are in use again from the records of the site with this ID.
    pub async fn withdraw_replaced(&self, id: &str, volumes: &[String]) -> Result<(), StoreError> {
        for (path, mut record) in self.replaced_records(id).await? {
            if volumes.iter().any(|volume| record.volumes.contains_key(volume)) {
                record.volumes.retain(|volume, _| !volumes.contains(volume));
                self.overwrite_document(&path, &record).await?;
            }
        }
        Ok(())
    }

    /// Returns the records by their paths.
    async fn replaced_records(&self, id: &str) -> Result<BTreeMap<String, Replaced>, StoreError> {
        let mut records = BTreeMap::new();
        for file in self.list(&mirrored(&layout::site_directory(id))).await? {
            let path = file.location.to_string();
            if path.ends_with(REPLACED)
                && let Some(record) = self.document(&path).await?
            {
                records.insert(path, record);
            }
        }
        Ok(records)
    }

    pub async fn release(&self, archive: &str) -> Result<(), StoreError> {
        self.delete_if_exists(&Path::from(document_path(archive, HOLD))).await
    }

    /// Reads the documents of the archives below a directory. Pass a site's directory, or `sites`
    /// for all.
    pub async fn extra_retention(&self, directory: &str) -> Result<ExtraRetention, StoreError> {
        let mut found = ExtraRetention::default();
        for file in self.list(&mirrored(directory)).await? {
            let location = file.location.as_ref();
            let (archive, read) = if let Some(archive) = archive_at(location, KEEP) {
                let read = self.document::<Keep>(location).await;
                let time = |keep: Keep| (archive.clone(), keep.keep_until_time);
                let read = read.map(|keep| found.keep_until.extend(keep.map(time)));
                (archive, read)
            } else if let Some(archive) = archive_at(location, HOLD) {
                (
                    archive,
                    self.document::<Hold>(location).await.map(|hold| found.holds.extend(hold)),
                )
            } else {
                continue;
            };
            match read {
                Ok(()) => {}
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => {
                    tracing::warn!(
                        "keeping {archive} because its retention document is unreadable: {error}"
                    );
                    found.unreadable.insert(archive);
                }
            }
        }
        found.holds.sort_by_key(|hold| hold.backup.time);
        Ok(found)
    }

    /// Deletes the documents of an archive that has expired.
    pub(super) async fn delete_retention(&self, archive: &str) -> Result<(), StoreError> {
        self.delete_if_exists(&Path::from(document_path(archive, KEEP))).await?;
        self.delete_if_exists(&Path::from(document_path(archive, REPLACED))).await?;
        self.release(archive).await
    }
}
