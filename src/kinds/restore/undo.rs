//! The source of a Restore that reverses deletions inside Sites.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::kinds::time::Time;

/// The deletions to undo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UndoSource {
    /// Undoes the deletions from this time on. If a name was deleted several times, its first
    /// deletion counts. Example: `2026-11-20T07:00:00Z`.
    pub since_time: Time,
    /// The IDs of the Sites, 1 to 1000. If unset, every Site that has lost something is restored.
    /// Example: `["site-4711"]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 1000),
        inner(length(min = 1, max = 253), regex(pattern = r"^[!-~]+$")),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub ids: Option<Vec<String>>,
}
