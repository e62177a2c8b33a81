//! The settings of a DeletionPolicy for deletions inside a Site.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Keeps the volumes of a Site after their PVCs are deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RecycleBin {
    /// How long a volume outlives its PVC, in seconds. 0 turns the recycle bin off. A lower value does not affect the volumes
    /// that are already in it. Defaults to 604800 (7 days).
    #[schemars(range(min = 0, max = 7776000))]
    pub keep_seconds: i64,
    /// The StorageClasses whose volumes are not kept, at most 32. Example: `["local"]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 253)), extend("x-kubernetes-list-type" = "set"))]
    pub exclude_storage_classes: Vec<String>,
}

impl RecycleBin {
    /// Seven days.
    pub const DEFAULT_SECONDS: i64 = 604_800;
}

impl Default for RecycleBin {
    fn default() -> Self {
        Self { keep_seconds: Self::DEFAULT_SECONDS, exclude_storage_classes: vec![] }
    }
}
