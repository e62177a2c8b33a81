//! Alerts and Alertmanager responses. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::kinds::{Alertmanager, Alerts, Time};

/// A firing alert, including silenced and inhibited ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    /// The labels, including the name in `alertname`.
    pub labels: BTreeMap<String, String>,
    /// When it began to fire.
    pub started: Time,
    /// When Alertmanager last received the alert, by Alertmanager's clock.
    pub updated: Time,
    /// Whether an inhibition rule mutes the alert.
    pub inhibited: bool,
}

/// The name of Reprieve's own alert for a tenant that is down.
pub const TENANT_DOWN: &str = "ReprieveTenantDown";

impl Alert {
    pub fn name(&self) -> &str {
        self.labels.get("alertname").map_or("", String::as_str)
    }

    /// Whether it comes from one of Reprieve's rules.
    pub fn is_ours(&self) -> bool {
        self.name().starts_with("Reprieve")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlertResponse {
    Alerts {
        all: Vec<Alert>,
        /// When the query was sent, by the operator's clock.
        queried: Time,
        /// When Alertmanager responded, by its own clock, if the response has a date.
        responded: Option<Time>,
        /// When Alertmanager started, by its own clock, or why the time is unknown.
        started: Result<Time, String>,
    },
    /// The query failed for this reason.
    Down(String),
    /// The response cannot be parsed for this reason.
    Invalid(String),
}

pub type AlertResponses = Vec<(Alertmanager, Arc<AlertResponse>)>;

/// Returns the distinct Alertmanagers of these policies. A request must be clear of alerts under
/// both the planned and the current policy.
pub(crate) fn sources<'a>(policies: impl Iterator<Item = Option<&'a Alerts>>) -> Vec<Alertmanager> {
    let mut all: Vec<Alertmanager> = vec![];
    for alerts in policies.flatten() {
        if !all.contains(&alerts.alertmanager) {
            all.push(alerts.alertmanager.clone());
        }
    }
    all
}
