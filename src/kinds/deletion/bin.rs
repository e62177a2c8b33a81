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
    /// Also keeps the previous version of each changed object, including old Secrets, so that an undo
    /// can reverse an overwrite. Defaults to true.
    pub changes: bool,
    /// The kinds whose deletions and changes the journal does not record, as `Kind` or `Kind.group`,
    /// at most 32. Namespaces, PVCs and Apps are always recorded. Example: `["PolicyReport.wgpolicyk8s.io"]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 32),
        inner(length(max = 317), regex(pattern = r"^[A-Z][A-Za-z0-9]*(\.[a-z0-9.-]+)?$")),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub exclude_kinds: Vec<String>,
}

impl RecycleBin {
    /// Seven days.
    pub const DEFAULT_SECONDS: i64 = 604_800;

    /// Returns the kinds that the journal leaves out. No lost namespace could come back without the others.
    pub fn excluded_kinds(&self) -> impl Iterator<Item = &String> {
        const NEEDED: [&str; 3] = ["Namespace", "PersistentVolumeClaim", "App.reprieve.dev"];
        self.exclude_kinds.iter().filter(|kind| !NEEDED.contains(&kind.as_str()))
    }
}

impl Default for RecycleBin {
    fn default() -> Self {
        Self {
            keep_seconds: Self::DEFAULT_SECONDS,
            exclude_storage_classes: vec![],
            changes: true,
            exclude_kinds: vec![],
        }
    }
}
