//! The verdict on each tenant, which every command shows alike.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::kinds::time::Time;

/// The state of a tenant. The most urgent one comes first.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum HealthState {
    /// A request would not reach a ready Pod, or a critical alert fires.
    Down,
    /// It answers, but has lost data or something that its Pods need, or its new Pods fail.
    AtRisk,
    /// A DeletionRequest holds it.
    Held,
    /// Nothing shows whether it serves.
    Unknown,
    /// It is declared asleep, or an autoscaler has scaled it to zero.
    Asleep,
    /// It has ready Pods, and no known damage.
    Serving,
}

impl HealthState {
    /// Whether a person should look at the tenant.
    pub fn is_trouble(self) -> bool {
        self < Self::Unknown
    }
}

/// The verdict on one tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TenantHealth {
    /// The name of the Site.
    pub site: String,
    /// Its state.
    pub state: HealthState,
    /// When that state began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// The cause of that state.
    pub cause: String,
    /// The IDs of the entries that are suspected of it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<String>,
    /// What to do about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_step: Option<NextStep>,
}

/// A command with its purpose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NextStep {
    /// When or why to run it. Example: `to get the files back`.
    pub purpose: String,
    /// The command.
    pub command: String,
}

/// The verdicts on many tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FleetHealth {
    /// The number of tenants in each state that any has.
    pub counts: Vec<HealthCount>,
    /// The first 500 tenants that are not `Serving`, the most urgent first.
    pub tenants: Vec<TenantHealth>,
}

/// The number of tenants in one state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HealthCount {
    /// The state.
    pub state: HealthState,
    /// The number of tenants.
    pub count: i64,
}

impl FleetHealth {
    const MAX_LISTED: usize = 500;

    /// Summarizes these verdicts.
    pub fn of<'a>(all: impl IntoIterator<Item = &'a TenantHealth>) -> Self {
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|it| (it.state, &it.site));

        let counts = all
            .chunk_by(|a, b| a.state == b.state)
            .map(|alike| HealthCount { state: alike[0].state, count: alike.len() as i64 });
        let listed = all.iter().filter(|it| it.state != HealthState::Serving);
        Self {
            counts: counts.collect(),
            tenants: listed.take(Self::MAX_LISTED).map(|it| (*it).clone()).collect(),
        }
    }

    /// Returns the number of tenants whose state is wanted.
    pub fn count(&self, is_wanted: impl Fn(HealthState) -> bool) -> i64 {
        self.counts.iter().filter(|it| is_wanted(it.state)).map(|it| it.count).sum()
    }

    /// Returns the listed tenants that a person should look at.
    pub fn in_trouble(&self) -> impl Iterator<Item = &TenantHealth> + Clone {
        self.tenants.iter().filter(|it| it.state.is_trouble())
    }
}

/// The entries that have hurt some tenants together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Accident {
    /// The IDs of the entries.
    pub entries: Vec<String>,
    /// The number of Sites in which the command undoes them.
    pub site_count: i64,
    /// The names of the first ten.
    pub sites: Vec<String>,
    /// The command that undoes them.
    pub command: String,
    /// The number of Sites that got an alike change and still serve. The command leaves them out.
    #[serde(default, skip_serializing_if = "super::report::is_none")]
    pub alike_count: i64,
    /// The names of the first ten.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alike_sites: Vec<String>,
}
