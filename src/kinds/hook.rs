//! Hooks: Jobs that run before a backup or after a restore of a Site, and their status.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::reason::Reason;
use super::references::ObjectRef;
use super::restore::report::VerifiedSite;
use super::time::Time;
use super::volumes::RestoredVolume;

/// Jobs that run before backups and after restores of a Site, for example to dump a database or
/// reconnect integrations. Hooks run one at a time in the Site's first namespace. They are created
/// as the `reprieve-app` ServiceAccount and are limited to its permissions. A hook runs at most
/// once per backup or restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Hooks {
    /// Hooks that run in order before a backup reads the Site, at most 8. While the Site is held
    /// for deletion, only the request's first backup runs them, because the workloads are out of
    /// service afterwards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 8),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub before_backup: Vec<Hook>,
    /// Hooks that run in order once the snapshots of a backup are taken, at most 8. Use them to undo
    /// what `beforeBackup` hooks did, such as a database lock. All of them run even if a snapshot or
    /// another hook has failed, and even if snapshots are turned off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 8),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub after_snapshot: Vec<Hook>,
    /// Hooks that run in order after a restore has verified every object and the workloads are
    /// ready, at most 8. The Site becomes Active only after they succeed. A restore of individual
    /// Apps does not run them. A restore of individual objects runs them only with `runHooks:
    /// true`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 8),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub after_restore: Vec<AfterRestoreHook>,
    /// Jobs that test the restored data in a drill with `spec.data`, at most 8. They run in order in
    /// the first scratch namespace and can mount its PVCs. They never run in the Site itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 8),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub drill_checks: Vec<Hook>,
}

impl Hooks {
    /// Returns whether there are no hooks.
    pub fn is_empty(&self) -> bool {
        !self.run_in_backups() && self.after_restore.is_empty() && self.drill_checks.is_empty()
    }

    /// Returns whether a backup runs any hook.
    pub fn run_in_backups(&self) -> bool {
        !self.before_backup.is_empty() || !self.after_snapshot.is_empty()
    }
}

/// A Job that runs once for each backup or restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Hook {
    /// The name of the hook: a DNS label of at most 40 characters that is unique in its list. The
    /// name of the Job is derived from it. Example: `dump-database`.
    #[schemars(length(min = 1, max = 40), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// The Job to run, in the same format as the `jobTemplate` of a CronJob.
    pub template: HookTemplate,
    /// The maximum time from the start of the hook to its completion, including scheduling, in
    /// seconds: 1 to 86400. It becomes the Job's `activeDeadlineSeconds`. Defaults to 600.
    #[serde(default = "default_timeout")]
    #[schemars(range(min = 1, max = 86_400))]
    pub timeout_seconds: i64,
    /// What happens if the hook fails, times out, cannot be created or is lost. `Fail` fails the
    /// backup or the restore of the Site. `Continue` proceeds and records the error in the status.
    /// Defaults to `Fail`.
    #[serde(default)]
    pub on_error: OnHookError,
    /// The file name of a dump. In `beforeBackup`, the standard output of the first container's
    /// `command` is stored under this name in the backup store. In `afterRestore` and `drillChecks`,
    /// the Job gets that dump as the file `$REPRIEVE_DUMP`. Such an `afterRestore` hook runs only if
    /// the Restore sets `data.loadDumps`. Example: `shop.sql`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 100), regex(pattern = r"^[A-Za-z0-9][-._A-Za-z0-9]*$"))]
    pub dump: Option<String>,
}

fn default_timeout() -> i64 {
    600
}

/// A hook that runs after a restore.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AfterRestoreHook {
    /// The fields that all hooks have.
    #[serde(flatten)]
    pub hook: Hook,
    /// If true, drills also run this hook in their scratch namespaces. Set it only if the hook has
    /// no effect outside its namespace. A drill lists the hooks that it skipped under `notProved`.
    /// Defaults to false.
    #[serde(default)]
    pub safe_in_drills: bool,
}

/// What happens when a hook does not succeed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum OnHookError {
    /// Fails the backup or the restore of the Site.
    #[default]
    Fail,
    /// Proceeds and records the error in the status.
    Continue,
}

/// The template of a hook's Job: a `batch/v1` JobTemplateSpec.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HookTemplate {
    /// The labels and annotations of the Job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<HookMetadata>,
    /// The `spec` of a `batch/v1` Job. The operator validates it with a dry run when the Site
    /// changes, and reports the result in the Site's `HooksValid` condition. The operator sets
    /// `suspend`, `activeDeadlineSeconds` (at most `timeoutSeconds`) and `ttlSecondsAfterFinished`.
    /// `backoffLimit` defaults to 0, and the Pod's `serviceAccountName` defaults to `reprieve-app`.
    #[schemars(schema_with = "spec_schema")]
    pub spec: Value,
}

fn spec_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

/// The labels and annotations of a hook's Job. The operator chooses the name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HookMetadata {
    /// The labels to set on the Job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// The annotations to set on the Job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub annotations: Option<BTreeMap<String, String>>,
}

/// The observed state of a hook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HookStatus {
    /// The name of the hook.
    pub name: String,
    /// The state of the hook.
    pub state: HookState,
    /// The hook's Job, as `namespace/name`. Unset if the hook was skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The UID of the Job. Once it is recorded, the Job may have run, so the operator never creates
    /// another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_uid: Option<String>,
    /// When the hook started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    /// When the operator observed the outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
    /// A human-readable description of the outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// True while the API server refuses to resume the Job.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stays_suspended: bool,
}

/// The state of a hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum HookState {
    /// The Job was created and has not finished.
    Running,
    /// The Job completed.
    Succeeded,
    /// The Job failed.
    Failed,
    /// The hook exceeded `timeoutSeconds` and was stopped.
    TimedOut,
    /// The Job could not be created, for example because of an invalid template, a quota or a
    /// missing permission.
    Refused,
    /// The Job was deleted before it finished. It is not run again.
    Lost,
    /// The hook was skipped because the Site is held or being deleted.
    Skipped,
}

impl HookState {
    /// Returns whether the state is final.
    pub fn has_ended(self) -> bool {
        self != Self::Running
    }

    /// Returns whether `onError` applies to this state.
    pub fn is_error(self) -> bool {
        match self {
            Self::Failed | Self::TimedOut | Self::Refused | Self::Lost => true,
            Self::Running | Self::Succeeded | Self::Skipped => false,
        }
    }

    /// Returns the reason to use in conditions, events and metrics.
    pub fn reason(self) -> Reason {
        match self {
            Self::Running => Reason::HookRunning,
            Self::Succeeded => Reason::HookSucceeded,
            Self::Failed => Reason::HookFailed,
            Self::TimedOut => Reason::HookTimedOut,
            Self::Refused => Reason::HookRefused,
            Self::Lost => Reason::HookLost,
            Self::Skipped => Reason::HookSkipped,
        }
    }
}

/// The state of the hooks in the restore of one Site. Hooks start after verification. The
/// verification result is recorded here, so that changes made by a hook are not compared with the
/// backup after a crash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreHooks {
    /// The Restore that runs the hooks.
    pub restore_ref: ObjectRef,
    /// The UID of the Restore.
    pub restore_uid: String,
    /// The result of the verification.
    pub verified: VerifiedSite,
    /// What happened to each volume. The hooks receive this as `REPRIEVE_VOLUMES`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<RestoredVolume>,
    /// The hooks that have started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub hooks: Vec<HookStatus>,
}
