//! The part of a catalogue entry that locates volume data and dumps in the store. The ID of a restic
//! snapshot is a hash over all of its content, so the entry's signature covers the data.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::kinds::{Consistency, CopyContent, Time};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CataloguedData {
    /// The PVC as `namespace/name`, or the file name of a dump.
    pub name: String,
    /// The PersistentVolume that was copied, or the VolumeSnapshot of a pending PVC. Unset for a dump.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    pub generation: String,
    #[serde(flatten)]
    pub content: CopyContent,
    pub time: Time,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    /// How many copies of this name the repository has. It selects the part that a check reads.
    pub sequence: u32,
    /// The size of the repository after the copy. A repository never shrinks.
    pub repository: RepositorySize,
    #[serde(default, skip_serializing_if = "Placement::is_empty")]
    pub placement: Placement,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositorySize {
    pub files: u64,
    pub bytes: u64,
    /// The SHA-256 of the list of those files, which is stored in the repository's directory `lists`.
    /// Unset in entries from older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub list: Option<String>,
}

/// Where the Pod of a PVC may run. A new volume must be usable there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Placement {
    #[serde(skip_serializing_if = "Value::is_null")]
    pub node_selector: Value,
    /// The Pod's required node affinity, as a NodeSelector.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub node_affinity: Value,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Value>,
    /// The first PVC of the same Pod, as `namespace/name`, unless this PVC is the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub beside: Option<String>,
}

impl Placement {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A copy may shrink by less than this, unless it becomes empty.
const MIN_LOST_BYTES: i64 = 4096;

/// Whether more than a quarter of the files or half of the bytes are gone. The size of a database varies
/// more than its number of files.
pub fn has_shrunk((files, bytes): (i64, i64), (files_now, bytes_now): (i64, i64)) -> bool {
    let lost = bytes - bytes_now;
    (files - files_now) * 4 > files
        || lost * 2 > bytes && (lost >= MIN_LOST_BYTES || bytes_now == 0)
}

impl CataloguedData {
    /// Whether its files may be from different moments. A live copy has an inventory only if nothing was written meanwhile.
    pub fn is_torn(&self) -> bool {
        self.consistency == Some(Consistency::Live) && self.content.inventory.is_none()
    }

    pub fn has_shrunk_since(&self, earlier: &Self) -> bool {
        has_shrunk(
            (earlier.content.files, earlier.content.bytes),
            (self.content.files, self.content.bytes),
        )
    }
}
