//! The source of a Restore that reverses deletions inside Sites, and the report of its dry run.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::dry_run::ObjectOutcome;
use crate::kinds::nullable;
use crate::kinds::time::Time;

/// The deletions to undo.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UndoSource {
    /// Undoes the deletions from this time on. If a name was deleted several times, its first
    /// deletion counts. Example: `2026-11-20T07:00:00Z`.
    pub since_time: Time,
    /// Leaves the deletions after this time alone, apart from lost namespaces and the dependents
    /// of what comes back.
    /// Example: `2026-11-20T07:05:00Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_time: Option<Time>,
    /// Also returns changed objects to their state at `sinceTime`, after a safety backup. Objects that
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
    /// Lists the bursts of deletions and of changes in `status.undo` instead of a plan. Requires `dryRun`. Defaults
    /// to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub list_bursts: bool,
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

/// What the dry run of an undo has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UndoReport {
    /// The number of Sites in the plan.
    pub sites: i64,
    /// The objects of the plan, up to 600 kB. Unchanged objects are not listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<ObjectGroup>,
    /// The five newest bursts and the five largest others, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bursts: Vec<Burst>,
    /// The same for changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub change_bursts: Vec<Burst>,
    /// The number of objects or bursts that are not listed.
    pub omitted: i64,
}

/// Objects of a plan that differ only in their namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectGroup {
    /// What the undo would do.
    pub outcome: ObjectOutcome,
    /// The kind, with its API group. Example: `Deployment.apps`.
    pub kind: String,
    /// The name of the objects.
    pub name: String,
    /// The cause of the outcome, or a side effect.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// True if the undo would grant permissions, or run or restart something.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub warning: bool,
    /// The namespaces of the objects. Empty for a cluster-scoped object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
}

/// Deletions or changes that are not routine, and that followed each other in one Site or for one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Burst {
    /// The time of the first one.
    pub start_time: Time,
    /// The time of the last one.
    pub end_time: Time,
    /// True if more may follow. The command then has no end, and covers the Sites so far.
    pub ongoing: bool,
    /// The number of Sites.
    pub site_count: i64,
    /// The names of the first 1000 Sites.
    pub sites: Vec<String>,
    /// The number of deletions or changes by kind.
    pub kinds: BTreeMap<String, i64>,
    /// The command that reverses the burst.
    pub command: String,
}

impl Burst {
    /// A longer pause ends a burst.
    pub const PAUSE_SECONDS: i64 = 30;
    /// The command that lists the bursts.
    pub const LIST_COMMAND: &str = "kubectl reprieve undo";

    /// Returns the command for a burst that has not ended.
    pub fn open_command(start: Time) -> String {
        format!("{} --since {start}", Self::LIST_COMMAND)
    }
}
