//! The settings of the circuit breaker.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Limits how many Sites a script can damage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Breaker {
    /// `Off`, `Alert` or `Freeze`. When the breaker trips, `Alert` alerts and notifies. `Freeze` also refuses deletions in all
    /// Sites until a person lifts that. If unset, it is `Freeze`, or `Alert` while the guard is in the mode `Warn`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<BreakerMode>,
    /// The breaker trips when this many Sites are hit within the window. Defaults to 5.
    #[schemars(range(min = 1, max = 10000))]
    pub sites: i64,
    /// The length of the window, in seconds. Defaults to 600.
    #[schemars(range(min = 10, max = 86400))]
    pub window_seconds: i64,
    /// The users who may still delete during a freeze, at most 32. Their deletions count as hits too. Example:
    /// `["system:serviceaccount:databases:operator"]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 253)), extend("x-kubernetes-list-type" = "set"))]
    pub exempt_users: Vec<String>,
}

/// What the circuit breaker does when it trips.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BreakerMode {
    /// It never trips.
    Off,
    /// It alerts and notifies.
    Alert,
    /// It also refuses deletions in all Sites.
    Freeze,
}

impl Default for Breaker {
    fn default() -> Self {
        Self { mode: None, sites: 5, window_seconds: 600, exempt_users: vec![] }
    }
}

impl Breaker {
    /// Whether a trip starts a freeze. The operator sets a missing mode before it asks.
    pub fn freezes(&self) -> bool {
        self.mode == Some(BreakerMode::Freeze)
    }
}

/// The value of the annotation `reprieve.dev/unfreeze`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Unfreeze {
    /// Why the breaker is reset.
    pub reason: String,
    /// For how many seconds it does not trip again.
    pub seconds: i64,
}

impl Unfreeze {
    /// The longest pause.
    pub const MAX_SECONDS: i64 = 86_400;
}
