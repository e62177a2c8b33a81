//! The timeline that a dry run of an undo reports. It has no value of any object.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::command::PLUGIN;
use crate::kinds::format::site_argument;
use crate::kinds::time::Time;

/// The Sites that a timeline covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TimelineScope {
    /// All selected Sites.
    All,
    /// The first 100 of them that do not serve.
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
    /// The first 500 Sites that are down.
    pub down: Vec<Outage>,
    /// The last 50 periods that were not recorded or not read.
    pub gaps: Vec<TimelineGap>,
    /// The last 200 backups of the period, if one Site is selected.
    pub backups: Vec<TimelineBackup>,
}

impl Timeline {
    /// The command that shows the timeline.
    pub const COMMAND: &str = "kubectl reprieve timeline";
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
    /// How many of the Sites serve now. Those that are neither down nor serving have no running workload.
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

/// Returns the command that reverses entries. `site_ids` is empty for all their Sites.
pub(crate) fn undo_command(ids: &[String], site_ids: &[&str], flags: UndoFlags) -> String {
    let mut command = format!("{PLUGIN} undo {}", ids.join(" "));
    command.extend(site_ids.iter().map(|id| format!(" --site={}", site_argument(id))));
    command.extend(flags.remove_added.then_some(" --remove-added"));
    command.extend(flags.revert.then_some(" --revert"));
    command
}

#[derive(Clone, Copy, Default)]
pub(crate) struct UndoFlags {
    pub remove_added: bool,
    pub revert: bool,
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
    /// True if there are more names or fields.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

/// A Site that is down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Outage {
    /// The name of the Site.
    pub site: String,
    /// The first workload or Service that does not serve.
    pub message: String,
    /// The ID of its last entry that is not undone, apart from Reprieve's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_entry: Option<String>,
    /// The next step. Only the first ten Sites have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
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
