//! The RestoreDrill kind: scheduled tests that backups can be restored.

use std::fmt;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use super::report::{NotProved, RestoreFailure};
use crate::kinds::condition::Condition;
use crate::kinds::names;
use crate::kinds::nullable;
use crate::kinds::references::{NamespaceRef, ObjectRef};
use crate::kinds::time::Time;

/// Which backups to test, and when.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "reprieve.dev",
    version = "v1alpha1",
    kind = "RestoreDrill",
    plural = "restoredrills",
    shortname = "drill",
    category = "reprieve",
    status = "RestoreDrillStatus",
    derive = "PartialEq",
    doc = "A RestoreDrill tests that backups can be restored. It restores a sample of Sites into \
         scratch namespaces, compares the restored objects with the backup, measures the time \
         taken and deletes the scratch namespaces. It skips objects that could have an effect \
         elsewhere, such as Pods and Ingresses. It can also restore and test the data of PVCs.",
    printcolumn(
        name = "Schedule",
        type_ = "string",
        json_path = ".spec.schedule",
        description = "Cron schedule"
    ),
    printcolumn(
        name = "State",
        type_ = "string",
        json_path = ".status.state",
        description = "Scheduled, Waiting, Running, Suspended, Idle or Invalid"
    ),
    printcolumn(
        name = "Drilled",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Drilled\")].status",
        description = "Whether every Site of the last run was restored and verified"
    ),
    printcolumn(
        name = "Sites",
        type_ = "integer",
        json_path = ".status.runs[0].sites",
        description = "Number of Sites in the last run"
    ),
    printcolumn(
        name = "Verified",
        type_ = "integer",
        json_path = ".status.runs[0].verified",
        description = "Number of Sites that the last run restored and verified"
    ),
    printcolumn(
        name = "Recovery",
        type_ = "integer",
        json_path = ".status.runs[0].recoverySeconds",
        description = "Recovery time of the last run in seconds"
    ),
    printcolumn(
        name = "Last Success",
        type_ = "date",
        json_path = ".status.lastSuccessTime",
        description = "Time since the last run that verified every Site"
    ),
    printcolumn(
        name = "Next",
        type_ = "string",
        json_path = ".status.nextRunTime",
        description = "Time of the next scheduled run",
        priority = "1"
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message",
        description = "Message of the Ready condition",
        priority = "1"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp",
        description = "Time since creation"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct RestoreDrillSpec {
    /// The schedule in cron format (minute, hour, day of month, month, day of week), or a macro
    /// such as `@monthly`. If unset, the drill runs once when it is created. You can always start a
    /// run by setting the `reprieve.dev/run-now` annotation to a new value. Example: `0 4 1 * *`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub schedule: Option<String>,
    /// The IANA time zone of the schedule. Defaults to `Etc/UTC`. Example: `Europe/Berlin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// If true, scheduled runs do not start. A run in progress continues, and the
    /// `reprieve.dev/run-now` annotation still starts a run. Defaults to false.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub suspend: bool,
    /// The backups to test. Defaults to the newest backups of three random Sites.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub sample: DrillSample,
    /// The time allowed to restore and verify the sample, in seconds: 10 to 86400. A run that takes
    /// longer fails, and its scratch namespaces are deleted. Defaults to 3600.
    #[serde(default = "default_timeout", deserialize_with = "timeout")]
    #[schemars(range(min = 10, max = 86400))]
    pub timeout_seconds: i64,
    /// If true, the run fills new volumes from the backup store and runs each Site's
    /// `hooks.drillChecks`. The scratch namespaces get a NetworkPolicy, which isolates them only if the
    /// network plugin enforces it. Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub data: bool,
    /// How long to keep the scratch namespaces for inspection after a run, in seconds: 1 to 2592000
    /// (30 days). This implies `data`. The next run, or deleting the drill, removes them earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 2_592_000))]
    pub keep_seconds: Option<i64>,
}

/// The backups that a run tests.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.ids) ? !has(self.backupRefs) : !has(self.atTime)").message("atTime requires ids, and ids cannot be combined with backupRefs"))]
pub struct DrillSample {
    /// The number of Sites to test, 1 to 100. Each is restored from its newest backup in the
    /// catalogue. If there are fewer Sites, all are tested. Defaults to 3.
    #[serde(default = "default_sites")]
    #[schemars(range(min = 1, max = 100))]
    pub sites: i64,
    /// How Sites are chosen. `Random` draws them with a seed that the run records. `Oldest` chooses
    /// those that were never drilled or drilled longest ago. `Largest` chooses those with the
    /// largest archives. Defaults to `Random`.
    #[serde(default)]
    pub strategy: DrillStrategy,
    /// The exact Backups to test, at most 100. If set, `sites` and `strategy` are ignored. Example:
    /// `[{"name": "acme-nightly"}]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 100),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub backup_refs: Option<Vec<ObjectRef>>,
    /// The IDs of the Sites to test, at most 100. If set, `sites` and `strategy` are ignored. Example:
    /// `["site-4711"]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 100),
        inner(length(min = 1, max = 253)),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub ids: Option<Vec<String>>,
    /// With `ids`, use the newest backup taken at or before this time. Example:
    /// `2026-12-22T18:00:00Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_time: Option<Time>,
}

impl DrillSample {
    /// Returns whether the sample names its backups or Sites, so that nothing is chosen.
    pub fn is_explicit(&self) -> bool {
        self.backup_refs.is_some() || self.ids.is_some()
    }
}

impl Default for DrillSample {
    fn default() -> Self {
        let (sites, strategy) = (default_sites(), DrillStrategy::Random);
        Self { sites, strategy, backup_refs: None, ids: None, at_time: None }
    }
}

/// How a run chooses its Sites.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DrillStrategy {
    /// Chooses Sites at random.
    #[default]
    Random,
    /// Chooses the Sites that were never drilled or drilled longest ago.
    Oldest,
    /// Chooses the Sites with the largest archives.
    Largest,
}

fn default_sites() -> i64 {
    3
}

fn default_timeout() -> i64 {
    3600
}

fn timeout<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    Ok(nullable::given(deserializer)?.unwrap_or_else(default_timeout))
}

impl RestoreDrill {
    /// Returns the name of the RestoreDrill that the operator creates to test a single Backup.
    pub fn name_of_backup(backup: &str) -> String {
        format!("of-{backup}").chars().take(253).collect()
    }

    /// Returns the user who started a run, unless a schedule or an annotation did.
    pub fn requester_of(&self, run: &DrillRun) -> Option<String> {
        let creator =
            self.metadata.annotations.as_ref()?.get(crate::kinds::names::ANNOTATION_REQUESTED_BY);
        creator.filter(|_| run.trigger == DrillTrigger::Created).cloned()
    }

    /// Returns the kubectl command that starts a run of the named drill.
    pub fn how_to_run(name: &str) -> String {
        format!(
            "kubectl annotate drill {name} --overwrite {}=\"$(date)\"",
            names::ANNOTATION_RUN_NOW
        )
    }
}

impl RestoreDrillSpec {
    /// Returns the schedule and its time zone for display, or `None` if there is no schedule.
    pub fn words(&self) -> Option<String> {
        let zone = self.time_zone.as_deref().unwrap_or("Etc/UTC").trim();
        self.schedule.as_ref().map(|schedule| format!("{} {zone}", schedule.trim()))
    }
}

/// The observed state of a RestoreDrill.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreDrillStatus {
    /// The `metadata.generation` that this status is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// A one-word summary for display.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<DrillState>,
    /// The conditions of the drill. `Ready`: its schedule is valid. `Drilled`: every Site of the
    /// last run was restored and verified. `Stalled`: it needs intervention.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The run in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<DrillRun>,
    /// The last 10 finished runs, newest first. The backup store has the per-Site results of all
    /// runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 10))]
    pub runs: Vec<DrillRun>,
    /// The scratch namespaces that still exist. The drill never deletes any other namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scratch_namespaces: Vec<NamespaceRef>,
    /// When the scratch namespaces of the last run are deleted, if `spec.keepSeconds` keeps them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_until_time: Option<Time>,
    /// The scheduled time of the last scheduled run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_schedule_time: Option<Time>,
    /// The last value of the `reprieve.dev/run-now` annotation that the operator handled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_run_now: Option<String>,
    /// When the last run that verified every Site finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success_time: Option<Time>,
    /// The time of the next scheduled run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_run_time: Option<Time>,
}

/// A one-word summary of the state of a RestoreDrill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DrillState {
    /// The drill is waiting for its next scheduled time.
    Scheduled,
    /// A run is due, but another drill is running.
    Waiting,
    /// A run is in progress.
    Running,
    /// Scheduled runs are suspended.
    Suspended,
    /// The drill has no schedule and has already run.
    Idle,
    /// The schedule or time zone is invalid.
    Invalid,
}

impl fmt::Display for DrillState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// What started a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DrillTrigger {
    /// The schedule started the run.
    Schedule,
    /// The `reprieve.dev/run-now` annotation started the run.
    Asked,
    /// The drill was created without a schedule.
    Created,
}

/// The stage of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DrillStage {
    /// The run is choosing its sample.
    Choosing,
    /// The run's Restore is in progress.
    Restoring,
    /// The scratch namespaces are being deleted.
    CleaningUp,
    /// The results are being written to the backup store and the Backups.
    Recording,
    /// The run has finished.
    Ended,
}

/// The outcome of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DrillOutcome {
    /// Every Site was restored and verified.
    Succeeded,
    /// At least one Site was not restored and verified, or the run could not be performed.
    Failed,
}

/// One run of a drill.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrillRun {
    /// The name of the run and of its Restore. Example: `drill-monthly-20261201t0400-1f3a9c`.
    pub name: String,
    /// What started the run.
    pub trigger: DrillTrigger,
    /// The current stage of the run.
    pub stage: DrillStage,
    /// The seed used to draw a random sample.
    pub seed: i64,
    /// When the run started.
    pub start_time: Time,
    /// When the run finished, including cleanup and recording.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
    /// The outcome of the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<DrillOutcome>,
    /// A machine-readable, CamelCase reason for the outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// A human-readable description of the outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The number of Sites tested.
    #[serde(default)]
    pub sites: i64,
    /// The number of Sites that were restored and verified.
    #[serde(default)]
    pub verified: i64,
    /// The number of objects that were created and compared.
    #[serde(default)]
    pub objects: i64,
    /// The measured recovery time: how long it took to restore and verify all Sites, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_seconds: Option<i64>,
    /// The number of objects restored and verified per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects_per_second: Option<i64>,
    /// The median time to create all objects of a Site, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub create_milliseconds: Option<i64>,
    /// The median time to verify all objects of a Site, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_milliseconds: Option<i64>,
    /// The time taken by the slowest Site, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slowest_site_milliseconds: Option<i64>,
    /// What the run did not test, and why. A drill must have no effect outside its scratch
    /// namespaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub not_proved: Vec<NotProved>,
    /// The first 20 failures.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 20))]
    pub failures: Vec<RestoreFailure>,
    /// The path of the run's evidence record, relative to the backup store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<String>,
}
