//! The source of a Restore that reverses deletions inside Sites, and the report of its dry run.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::dry_run::ObjectOutcome;
use super::timeline::{Timeline, TimelineScope};
use crate::kinds::nullable;
use crate::kinds::time::Time;

/// The events to undo, which are entries of the timeline or a period.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.entries) ? !has(self.sinceTime) && !has(self.untilTime) && !has(self.timeline) : (has(self.sinceTime) || has(self.timeline)) && !has(self.confirm)").message("set either entries, with an optional confirm, or a period with sinceTime"))]
#[x_kube(validation = Rule::new("!(has(self.removeAdded) && self.removeAdded) || has(self.entries) || has(self.changes) && self.changes").message("removeAdded requires entries or changes"))]
pub struct UndoSource {
    /// The IDs of 1 to 100 entries from `kubectl reprieve timeline`. Their deleted objects come back, and
    /// the fields that still have their values are reverted. Example: `["7f3a9c2k"]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 100),
        inner(length(max = 8), regex(pattern = r"^[0-9a-z]{8}$")),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub entries: Option<Vec<String>>,
    /// The value of `status.undo.confirm` from a dry run. The undo then covers only the events of that plan,
    /// even if the entries have grown. Example: `48211-5d41402abc4b`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub confirm: Option<String>,
    /// Deletes the objects that these events have added, after a safety backup. It never deletes
    /// anything that can hold data. Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub remove_added: bool,
    /// Lists the entries in `status.undo.timeline` instead of a plan. Without `sinceTime`, that covers the
    /// whole window of the recycle bin. Requires `dryRun`. Example: `All`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<TimelineScope>,
    /// Undoes the deletions from this time on. If a name was deleted several times, it gets its last
    /// version that was meant. Example: `2026-11-20T07:00:00Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_time: Option<Time>,
    /// Leaves the deletions after this time alone, apart from lost namespaces and the dependents
    /// of what comes back.
    /// Example: `2026-11-20T07:05:00Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_time: Option<Time>,
    /// Also returns changed objects to their state at `sinceTime`, after a safety backup. Fields that
    /// were changed after `untilTime` are left alone. Needs `recycleBin.changes` in the DeletionPolicy.
    /// Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub changes: bool,
    /// With `changes`, also reverses what earlier Restores have overwritten in the period. Defaults to
    /// false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub repairs: bool,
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

/// The objects of a plan, or a timeline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UndoReport {
    /// The number of Sites in the plan.
    pub sites: i64,
    /// The objects of the plan, up to 600 kB. Unchanged objects are not listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<ObjectGroup>,
    /// For a plan of entries, the value for `source.recycleBin.confirm`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm: Option<String>,
    /// The timeline, if the source asks for one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<Timeline>,
    /// The number of objects that are not listed.
    pub omitted: i64,
}

/// Objects of a plan that differ only in their namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectGroup {
    /// What the recovery would do.
    pub outcome: ObjectOutcome,
    /// The kind, with its API group. Example: `Deployment.apps`.
    pub kind: String,
    /// The name of the objects.
    pub name: String,
    /// The cause of the outcome, or a side effect.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The command that `message` asks for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// True if the recovery would grant permissions, or run or restart something.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub warning: bool,
    /// The namespaces of the objects. Empty for a cluster-scoped object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
}
