//! What the backups of a Site have saved, as its status reports it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::time::Time;

/// The objects in the newest backup, for comparison with the live ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SavedObjects {
    /// The digest of that backup.
    pub digest: String,
    /// A digest of the same objects that ignores routine changes.
    pub content: String,
}

/// The files in the newest verified backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SavedFiles {
    /// The time of its oldest copy or snapshot. Unset if it has none.
    #[serde(default)]
    pub time: Option<Time>,
    /// The number of PVCs of which it has neither, apart from excluded and scratch PVCs.
    pub unsaved_claims: i64,
}
