//! The settings for a Site's volume data, and the status of the CSI snapshots of a Backup.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::nullable;
use super::time::Time;
use super::volumes::matches_pattern;

/// How the backups of a Site protect the data in its volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteData {
    /// If true, every backup takes a CSI snapshot of each PVC, and is verified only when all are
    /// ready. The Site's DeletionPolicy can also turn this on. Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub snapshots: bool,
    /// How long a snapshot may take to become ready before its backup fails, in seconds: 10 to
    /// 86400. Defaults to 14400 (4 hours).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10, max = 86_400))]
    pub snapshot_timeout_seconds: Option<i64>,
    /// If true, every backup copies the files of each PVC to the backup store, and is verified only
    /// when they were checked there. Requires the chart value `data.enabled`. The Site's
    /// DeletionPolicy can also turn this on. Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub store: bool,
    /// How to copy a PVC that is in use but cannot have a CSI snapshot. `Fail` leaves its data out, so that the backup is
    /// partial and not verified. `Live` reads the volume while it is being written, which is not safe for a database.
    /// If unset, it is `Live` for node-local and shared volumes, and `Fail` for all others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub without_snapshot: Option<WithoutSnapshot>,
    /// How long the copy of one PVC may take to start, or be without progress, in seconds: 10 to 172800. Defaults to
    /// 21600 (6 hours), or to one second for each 5 MiB of the volume's capacity if that is longer. A
    /// copy that makes progress can take up to 7 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10, max = 172_800))]
    pub copy_timeout_seconds: Option<i64>,
    /// The PVCs to leave out of snapshots and copies, as `namespace/name`, at most 64. A trailing `*` matches any suffix.
    /// PVCs that `spec.claims` declares as `Scratch` are always left out. Example:
    /// `["acme/shared-*"]`.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(
        length(max = 64),
        inner(length(max = 317), regex(pattern = r"^[-a-z0-9]+/([-.a-z0-9]+\*?|\*)$")),
        extend("x-kubernetes-list-type" = "atomic")
    )]
    pub exclude: Vec<String>,
}

/// What a backup does with a PVC that is in use and cannot have a CSI snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum WithoutSnapshot {
    /// The backup is partial and names the PVC.
    Fail,
    /// The volume is read while it is being written. A database in such a copy can lack rows.
    Live,
}

impl SiteData {
    /// Returns the snapshot timeout in seconds, or its default.
    pub fn snapshot_timeout(&self) -> i64 {
        self.snapshot_timeout_seconds.unwrap_or(14_400)
    }

    /// Returns the copy timeout in seconds, or its default.
    pub fn copy_timeout(&self) -> i64 {
        self.copy_timeout_seconds.unwrap_or(21_600)
    }

    /// Returns whether a PVC, given as `namespace/name`, is listed in `exclude`.
    pub fn excludes(&self, claim: &str) -> bool {
        self.exclude.iter().any(|pattern| matches_pattern(pattern, claim))
    }
}

/// The CSI snapshot of one PVC in a Backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotStatus {
    /// The PVC, as `namespace/name`.
    pub claim: String,
    /// The PersistentVolume of the PVC.
    pub volume: String,
    /// The CSI driver's ID of that volume.
    pub volume_handle: String,
    /// The VolumeSnapshotClass.
    pub class_name: String,
    /// The state of the snapshot: `Pending`, `Taken`, `Ready` or `Failed`.
    pub state: SnapshotState,
    /// The state of the data in the snapshot: `Stopped`, `Quiesced` or `Snapshot`. It is final once
    /// the snapshot is taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    /// When the operator requested the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    /// The VolumeSnapshotContent. It has no VolumeSnapshot once it is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// The CSI driver's ID of the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handle: Option<String>,
    /// The last error, such as an exceeded quota. The snapshot is retried unless it is `Failed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// The state of a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SnapshotState {
    /// The storage system has not taken the snapshot yet.
    #[default]
    Pending,
    /// The content of the snapshot is fixed, but it cannot be restored yet.
    Taken,
    /// The snapshot can be restored.
    Ready,
    /// The snapshot timed out or was deleted.
    Failed,
}

/// The state of the data in a copy of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Consistency {
    /// No Pod was using the volume.
    Stopped,
    /// The snapshot was taken between the `beforeBackup` and `afterSnapshot` hooks.
    Quiesced,
    /// The volume was in use. The data is as it would be after a power failure.
    Snapshot,
    /// The volume was read while it was in use. Its files are from different moments if it was written to meanwhile.
    Live,
}
