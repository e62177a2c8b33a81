//! The verdict on a tenant as its Site stores it, with what the next verdict must remember.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::restore::health::{HealthState, NextStep, TenantHealth};
use super::time::Time;

/// Whether a tenant serves, since when, and why not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Serving {
    /// The state of the tenant.
    pub state: HealthState,
    /// When that state began.
    pub since: Time,
    /// The cause of that state. Unset while the tenant serves.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cause: String,
    /// The IDs of the timeline's entries that are suspected of it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<String>,
    /// What to do about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_step: Option<NextStep>,
    /// The critical alert that fires for the tenant, if its objects show no outage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alert: Option<TenantAlert>,
    /// The last ten outages, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<Outage>,
    /// How requests have reached the tenant while it served. It is down if it has lost that way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reach: Option<Reach>,
    /// The Services that have never selected anything, and the links that led nowhere before the first verdict. At most
    /// 20 are listed, and they do not count.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unused_links: Vec<String>,
    /// When the tenant last woke up. It does not miss a workload or a Service that was deleted before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wake_time: Option<Time>,
}

/// A critical alert for one tenant.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TenantAlert {
    /// The name of the alert.
    pub name: String,
    /// When it began to fire.
    pub start_time: Time,
}

/// A period in which a tenant was down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Outage {
    /// Its start.
    pub start_time: Time,
    /// Its end. Unset while it lasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_time: Option<Time>,
    /// Its first cause.
    pub cause: String,
}

/// The outermost link of the way from a request to a Pod.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum Reach {
    /// The tenant has only workloads.
    Workload,
    /// It has a Service.
    Service,
    /// It has a route to a Service, or a Service with an outside address.
    Route,
}

impl Serving {
    /// Returns the outage that has not ended.
    pub fn open_outage(&self) -> Option<&Outage> {
        self.outages.last().filter(|it| it.end_time.is_none())
    }

    /// Returns the message of the condition and of an event.
    pub fn in_words(&self) -> String {
        let cause = if self.cause.is_empty() { "the tenant serves" } else { &self.cause };
        match &self.next_step {
            Some(step) => format!("{cause}; {}, run `{}`", step.purpose, step.command),
            None => cause.to_owned(),
        }
    }

    /// Returns the part that commands show.
    pub fn health(&self, site: &str) -> TenantHealth {
        TenantHealth {
            site: site.to_owned(),
            state: self.state,
            since: Some(self.since),
            cause: self.cause.clone(),
            entries: self.entries.clone(),
            next_step: self.next_step.clone(),
        }
    }
}
