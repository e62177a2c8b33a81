//! The timeline that a dry run of an undo reports. Of an object's values, it has only those that viewers may see.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::health::{Accident, FleetHealth};
use crate::kinds::time::Time;

/// The Sites that a timeline covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TimelineScope {
    /// All selected Sites.
    All,
    /// The verdicts on all of them, but only the entries of those that may be in trouble.
    Outages,
}

/// What has happened inside the Sites, and which of them do not serve now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Timeline {
    /// The start of the period. Unset if no journal was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_time: Option<Time>,
    /// The newest entries, up to 600 kB, oldest first.
    pub entries: Vec<TimelineEntry>,
    /// The number of earlier entries that are not listed.
    pub omitted: i64,
    /// The number of Sites that are down.
    pub down_count: i64,
    /// The verdicts on the selected Sites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<FleetHealth>,
    /// The last 50 accidents that have hurt them, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accidents: Vec<Accident>,
    /// The last 500 outages of the period.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<TimelineOutage>,
    /// The last 50 periods that were not recorded or not read.
    pub gaps: Vec<TimelineGap>,
    /// The last 200 backups of the period, if one Site is selected.
    pub backups: Vec<TimelineBackup>,
}

impl Timeline {
    /// The command that shows the timeline.
    pub const COMMAND: &str = "kubectl reprieve timeline";

    /// Returns the verdicts on the selected Sites.
    pub fn verdicts(&self) -> FleetHealth {
        self.health.clone().unwrap_or_default()
    }
}

/// What one writer has done at one time to alike objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TimelineEntry {
    /// The ID for `source.recycleBin.entries`.
    pub id: String,
    /// The time of the first event.
    pub start_time: Time,
    /// The time of the last event.
    pub end_time: Time,
    /// True if the operator saw the events late, and knows only that they lie between those times.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replayed: bool,
    /// True if more Sites may follow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ongoing: bool,
    /// The field manager. Unset if Kubernetes has recorded none, as for a deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manager: Option<String>,
    /// The name of the Restore whose work this is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<String>,
    /// The number of Sites.
    pub site_count: i64,
    /// The names of the first 1000 Sites.
    pub sites: Vec<String>,
    /// How many of the Sites are down now.
    pub down_count: i64,
    /// How many of the Sites serve now, without any known damage.
    pub serving_count: i64,
    /// The objects, by action and kind.
    pub objects: Vec<TimelineObjects>,
    /// Whether later events have reversed it.
    pub undone: Undone,
    /// The command that reverses it.
    pub command: String,
    /// Why that command would be refused in all its Sites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
}

/// How much of an entry is reversed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Undone {
    /// None of its events.
    None,
    /// Some of them.
    Partly,
    /// All of them.
    Fully,
}

/// What has happened to an object.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum TimelineAction {
    /// It was deleted.
    Deleted,
    /// Some of its fields were changed.
    Changed,
    /// It was created.
    Added,
}

/// The objects of one kind to which the same has happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TimelineObjects {
    /// What has happened.
    pub action: TimelineAction,
    /// The kind, with its API group.
    pub kind: String,
    /// The number of events in all Sites.
    pub count: i64,
    /// The first ten names.
    pub names: Vec<String>,
    /// The paths of the first ten changed fields.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    /// The first five changes of images, replicas, ports, selectors, hosts and references.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<ChangedValue>,
    /// True if there are more names or fields.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

/// The old and the new value of a field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct ChangedValue {
    /// The end of the field's path. Example: `port.number`.
    pub field: String,
    /// The value before the change. Unset if the field is new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<String>,
    /// The value after the change. Unset if the field was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<String>,
}

impl std::fmt::Display for ChangedValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [old, new] = [&self.old, &self.new].map(|it| it.as_deref().unwrap_or("none"));
        write!(f, "{} {old} → {new}", self.field)
    }
}

/// A period in which a tenant was down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TimelineOutage {
    /// The name of the Site.
    pub site: String,
    /// Its start.
    pub start_time: Time,
    /// Its end. Unset while it lasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_time: Option<Time>,
    /// The beginning of its first cause.
    pub cause: String,
}

/// A period for which the timeline may lack events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TimelineGap {
    /// Its start.
    pub start_time: Time,
    /// Its end.
    pub end_time: Time,
    /// Its cause.
    pub cause: String,
    /// The number of Sites that it concerns.
    pub site_count: i64,
    /// The names of the first ten.
    pub sites: Vec<String>,
}

/// A backup of the selected Site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TimelineBackup {
    /// Its name.
    pub name: String,
    /// When it read the objects.
    pub time: Time,
    /// True if it has a copy or a snapshot of a volume.
    pub has_files: bool,
}
