//! Which part of an ID's past belongs to the Site that has the ID now.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::time::Time;

/// The history of a Site. A purge, a release or `reprieve.dev/start-empty` ends a history, and a
/// restore continues one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteHistory {
    /// The periods in which the ID may have belonged to another tenant, oldest first. The Site does
    /// not get the backups, deleted objects and volumes of these periods.
    #[serde(default)]
    pub foreign_periods: Vec<Period>,
    /// When the Site started empty. Set only until the backup store has recorded that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unrecorded_start_time: Option<Time>,
}

/// A period of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Period {
    /// The first second of the period. If unset, the period has no start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    /// The first second after the period. If unset, the period has no end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_time: Option<Time>,
}

impl SiteHistory {
    /// The history of a Site whose ID nobody else has had.
    pub const UNBROKEN: &Self = &Self { foreign_periods: Vec::new(), unrecorded_start_time: None };

    /// Returns the history of a Site that starts empty.
    pub fn starting_at(time: Time) -> Self {
        let before = Period { start_time: None, end_time: Some(time) };
        Self { foreign_periods: vec![before], unrecorded_start_time: Some(time) }
    }

    /// Whether a backup, a deletion or a volume from this time is the Site's own.
    pub fn owns(&self, time: Time) -> bool {
        !self.foreign_periods.iter().any(|period| {
            period.start_time.is_none_or(|start| start <= time)
                && period.end_time.is_none_or(|end| time < end)
        })
    }

    /// Returns the end of the last foreign period.
    pub fn own_since(&self) -> Option<Time> {
        self.foreign_periods.last()?.end_time
    }
}
