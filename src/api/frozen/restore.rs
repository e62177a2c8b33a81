//! The Restore kind of release 66691e3.

#![allow(missing_docs, reason = "the CRD describes the fields")]

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::kinds::restore::{default_parallelism, parallelism};
use crate::kinds::{
    Condition, Consistency, DataSource, DrillSource, EstimateBasis, ObjectCounts, ObjectRef,
    ObjectSelector, OnConflict, OutcomeCount, ReportOptions, ReportedObject, RestoreFailure,
    RestoreHooks, RestoreIds, RestoreStore, Rollback, RollbackStage, SiteCounts, StageEstimate,
    Time, VerifiedSite, nullable,
};

frozen_kind! {
    /// Restores deleted Sites and Apps, lost namespaces or individual objects, or rolls volumes back.
    Restore, RestoreSpec, RestoreStatus
}

current_schema!(
    DryRunReport,
    ReportedBackup,
    RestoreSpec,
    RestoreSource,
    RestoreStatus,
    RestoreData,
    RollbackStatus,
    RollbackVolume
);

impl Restore {
    /// Returns whether the Restore has finished, successfully or not.
    pub fn has_ended(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.completion_time.is_some())
    }
}

/// See `kubectl explain restore.spec`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreSpec {
    pub source: RestoreSource,
    #[serde(default = "default_parallelism", deserialize_with = "parallelism")]
    pub parallelism: i32,
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub on_conflict: OnConflict,
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub include: Option<Vec<ObjectSelector>>,
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub exclude: Option<Vec<ObjectSelector>>,
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub revert: bool,
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub dry_run: bool,
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub report: Option<ReportOptions>,
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub include_purged: bool,
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub accept_data_loss: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_hooks: Option<bool>,
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub data: Option<RestoreData>,
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub rollback: Option<Rollback>,
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub cancel: bool,
}

/// See `kubectl explain restore.status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreStatus {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default)]
    pub conditions: Vec<Condition>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<SiteCounts>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<ObjectCounts>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<RestoreFailure>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<RestoreFailure>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verified_sites: Vec<VerifiedSite>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drill_hooks: BTreeMap<String, RestoreHooks>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<DryRunReport>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<RollbackStatus>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimated_completion_time: Option<Time>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_later_than_time: Option<Time>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimate_basis: Option<EstimateBasis>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stages: Vec<StageEstimate>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
}

/// See `kubectl explain restore.spec.data`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreData {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<DataSource>,
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub storage_classes: BTreeMap<String, String>,
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub load_dumps: bool,
}

/// See `kubectl explain restore.status.rollback`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RollbackStatus {
    pub stage: RollbackStage,
    pub stage_time: Time,
    pub digest: String,
    pub site: String,
    pub site_id: String,
    pub backup: String,
    pub location: String,
    pub volumes: Vec<RollbackVolume>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workloads: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revert_cause: Option<String>,
}

/// See `kubectl explain restore.status.rollback.volumes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RollbackVolume {
    pub claim: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_volume: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_volume: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_time: Option<Time>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    pub manifest: String,
}

/// See `kubectl explain restore.spec.source`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreSource {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_request_ref: Option<ObjectRef>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_refs: Option<Vec<ObjectRef>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<RestoreIds>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apps: Option<RestoreIds>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<RestoreStore>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill: Option<DrillSource>,
}

/// See `kubectl explain restore.status.report`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DryRunReport {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub counts: Vec<OutcomeCount>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<ReportedObject>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<ReportedBackup>,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub older_backups: i64,
}

/// See `kubectl explain restore.status.report.backups`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportedBackup {
    pub name: String,
    pub site: String,
    pub time: Time,
    pub objects: i64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub data_bytes: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_until_time: Option<Time>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}
