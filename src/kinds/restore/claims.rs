//! The data that a Restore gives to each PVC, and the restore of one volume into a new PVC.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::kinds::time::Time;
use crate::kinds::{names, nullable};

/// Restores the data of one PVC into a new PVC in the same namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeRestore {
    /// The PVC in the backup, as `namespace/name`.
    #[schemars(length(max = 317), regex(pattern = r"^[-a-z0-9]+/[-.a-z0-9]+$"))]
    pub claim: String,
    /// The name of the new PVC. It must not exist.
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"))]
    pub into: String,
    /// The files and directories to restore, relative to the root of the volume, at most 64. They need
    /// a copy in the backup store. If unset, the whole volume is restored. Example: `["uploads/2026"]`.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(
        length(max = 64),
        inner(length(min = 1, max = 1024)),
        extend("x-kubernetes-list-type" = "atomic")
    )]
    pub paths: Vec<String>,
}

/// The source and the time of the data of a PVC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClaimResult {
    /// The PVC, as `namespace/name`.
    pub claim: String,
    /// Where the data comes from: `Existing`, `Volume`, `Reattached`, `Snapshot`, `Store`, `Reserved`,
    /// `UserSnapshot`, `Primary` or `Empty`.
    pub source: ClaimSource,
    /// The time that the data is from. Unset if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// True if the volume may have been written after the backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub newer: bool,
    /// True if the snapshot or the copy was taken while a Pod could write.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_use: bool,
    /// True if the volume was written to while it was copied, so its files are from different moments.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub torn: bool,
    /// True if the volume was attached again and nothing has mounted it, so its disk may not exist.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unconfirmed: bool,
    /// The existing PersistentVolume that has the data or is filled with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// The number of files in the data, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<i64>,
    /// The total size of those files, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// The number of files and directories that are left out, because they are damaged in the backup
    /// store.
    #[serde(default, skip_serializing_if = "super::report::is_none")]
    pub lost_files: i64,
    /// A human-readable description. Only the first 100 entries have one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Where the data of a PVC comes from.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum ClaimSource {
    /// The PVC already existed, and was not changed.
    Existing,
    /// The PersistentVolume that the PVC had in the backup.
    Volume,
    /// That volume, through a PersistentVolume that was created again.
    Reattached,
    /// The snapshot that the backup took.
    Snapshot,
    /// The copy in the backup store.
    Store,
    /// A PersistentVolume that a user has reserved for the PVC.
    Reserved,
    /// A snapshot that a user took.
    UserSnapshot,
    /// The PVC of a replica starts empty, and its database copies the data from the primary.
    Primary,
    /// The PVC has no data.
    #[default]
    Empty,
}

impl ClaimSource {
    pub fn starts_empty(self) -> bool {
        matches!(self, Self::Primary | Self::Empty)
    }

    /// Whether the data is a copy or a snapshot, which lacks what was written later.
    pub fn is_saved(self) -> bool {
        matches!(self, Self::Snapshot | Self::Store | Self::UserSnapshot)
    }
}

impl ClaimResult {
    /// Returns the value of the annotation `reprieve.dev/restored-from` for the Restore with this UID.
    pub fn annotation(&self, restore_uid: &str) -> String {
        let mut value = json!(self);
        value["restoreUid"] = json!(restore_uid);
        value.to_string()
    }

    /// Returns the UID of the Restore that created a PVC, and what it recorded there.
    pub fn recorded_on(claim: &Value) -> Option<(String, Self)> {
        let text = claim["metadata"]["annotations"][names::ANNOTATION_RESTORED_FROM].as_str()?;
        let value: Value = serde_json::from_str(text).ok()?;
        Some((value["restoreUid"].as_str()?.to_owned(), serde_json::from_value(value).ok()?))
    }
}
