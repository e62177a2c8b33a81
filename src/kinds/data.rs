//! The copies of volume data and database dumps in the backup store.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::snapshots::Consistency;
use super::time::Time;

/// The data that a Backup copies to the backup store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupData {
    /// The restic repository, `data/SITE_ID/GENERATION` in the backup store. Example:
    /// `20261224t180000z-3fa9c01b7e55`. Unset while there is nothing to copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<String>,
    /// Whether the Backup copies volumes. If false, it stores only dumps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub volumes: bool,
    /// Whether the CSI snapshots exist only to be copied, and are deleted when the Backup ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub temporary_snapshots: bool,
    /// One entry for each PVC and each dump.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<DataCopy>,
}

/// The copy of one PVC or dump.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DataCopy {
    /// The PVC as `namespace/name`, or the file name of the dump.
    pub name: String,
    /// The PersistentVolume of the PVC, or the data source that a pending PVC waits for. Unset for a
    /// dump.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// The state of the copy: `Pending`, `Stored`, `Skipped` or `Failed`.
    pub state: CopyState,
    /// The state of the data in the copy of a PVC: `Stopped`, `Quiesced`, `Snapshot` or `Live`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    /// The time that the data is from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// What the repository contains for this copy. Set once it is `Stored`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<CopyContent>,
    /// What the copy is waiting for, or why it was skipped or has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

impl DataCopy {
    /// Returns a summary if this is the stored copy of a PVC.
    pub fn stored_volume(&self) -> Option<StoredVolume> {
        let bytes = self.volume.as_ref().and(self.content.as_ref())?.bytes;
        Some(StoredVolume { claim: self.name.clone(), bytes, time: self.time? })
    }

    /// Describes the copy for a message: `PVC acme/data` or `dump shop.sql`.
    pub fn describe(&self) -> String {
        format!("{} {}", if self.volume.is_some() { "PVC" } else { "dump" }, self.name)
    }
}

/// The state of a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CopyState {
    /// The data is being copied, or is waiting for a mover.
    #[default]
    Pending,
    /// The data is in the backup store, and was checked there.
    Stored,
    /// The data could not be copied, and the Backup does not require it. A deletion retains the volume instead.
    Skipped,
    /// The data could not be copied, so the Backup is not verified.
    Failed,
}

/// A restic snapshot that was checked in the backup store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CopyContent {
    /// The ID of the restic snapshot.
    pub id: String,
    /// The total size of the files, in bytes.
    pub bytes: i64,
    /// The number of regular files.
    pub files: i64,
    /// The bytes that the copy added to the backup store, after deduplication and compression.
    pub uploaded_bytes: i64,
    /// A digest of the name, type, owner, mode, size and link target of every file. A restored volume
    /// must have the same digest. Unset for a dump, and for a `Live` copy whose volume changed while it was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inventory: Option<String>,
}

/// A PVC whose data is in the backup store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoredVolume {
    /// The PVC, as `namespace/name`.
    pub claim: String,
    /// The total size of its files, in bytes.
    pub bytes: i64,
    /// The time that the data is from.
    pub time: Time,
}
