//! The part of a catalogue entry that locates the data of the PVCs in the storage system. Another
//! cluster needs it, because it has neither the PersistentVolumes nor the VolumeSnapshotContents.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::kinds::{Consistency, Time};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// The UID of `kube-system` in the cluster that took the backup.
    pub cluster: String,
    /// A digest of the store's URL at that time. It differs in a copy of the store.
    pub store: String,
    pub volumes: Volumes,
    /// At most one for each PVC. They are never encrypted, because expiry has no private key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<CataloguedSnapshot>,
    /// The snapshots that were kept only until the next ones. Only entries from before the disk ledger have them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bases: Vec<CataloguedSnapshot>,
}

/// The PersistentVolumes, by the `namespace/name` of their PVCs. They are encrypted whenever archives
/// are, because mount options and volume attributes can contain credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Volumes {
    Clear(BTreeMap<String, Value>),
    /// Encrypted like an archive, then encoded in base64.
    Encrypted(String),
}

/// Everything that is needed to create a VolumeSnapshotContent for a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CataloguedSnapshot {
    /// The PVC, as `namespace/name`.
    pub claim: String,
    /// The UID of the Backup that took the snapshot. Unset if a user took it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_uid: Option<String>,
    /// The name of the VolumeSnapshotContent.
    pub content: String,
    pub driver: String,
    pub handle: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_mode: Option<String>,
    /// The node that holds the snapshot, for a node-local driver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Time>,
    /// The minimum size of a volume that is restored from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    /// The annotations that name the driver's Secret for deleting the snapshot.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl Storage {
    pub fn snapshot_of(&self, claim: &str) -> Option<&CataloguedSnapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.claim == claim)
    }
}
