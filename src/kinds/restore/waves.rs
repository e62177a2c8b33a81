//! The progress of a recovery among the tenants that serve.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::kinds::time::Time;

/// A recovery changes one serving tenant first. Each tenant that serves again lets one more be changed at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct RecoveryWaves {
    /// The number of serving tenants that were changed, and serve again.
    pub passed: i64,
    /// The tenants that are being changed, and those that have stopped serving, by the name of the Site.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sites: BTreeMap<String, WatchedTenant>,
}

/// A tenant that was serving when a recovery began to change it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WatchedTenant {
    /// When its first write was due.
    pub start_time: Time,
    /// How long it must serve after the last write. It is 0 in the rollback of a tenant that was down.
    pub watch_seconds: i64,
    /// True if it had damage already, so that only an outage counts against the recovery.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub at_risk: bool,
    /// The Services that had a ready endpoint, and must keep one. Empty if it had damage already.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
    /// The Services that the recovery removes, although the tenant has no older one for requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entrances: Vec<String>,
    /// Set if it has stopped serving. No further serving tenant is changed then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<CausedOutage>,
}

/// The outage that has stopped a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CausedOutage {
    /// When the recovery stopped.
    pub time: Time,
    /// What had failed.
    pub cause: String,
    /// The rollbacks that have given the tenant other volumes. With any, nothing is put back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rollbacks: Vec<String>,
    /// True once the saved values are written.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub put_back: bool,
}
