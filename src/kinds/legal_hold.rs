//! The legal hold of a Site.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::time::Time;

/// An order to preserve a Site and its backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LegalHold {
    /// Why the data must be preserved. It is never sent to tenants. Example: `case 2026-117`.
    #[schemars(length(min = 1, max = 1024), regex(pattern = r"\S"))]
    pub reason: String,
}

/// A legal hold that is recorded in the backup store and enforced by the guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LegalHoldStatus {
    /// The recorded reason.
    pub reason: String,
    /// When the hold was recorded.
    pub time: Time,
}
