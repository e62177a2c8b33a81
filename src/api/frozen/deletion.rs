//! The kinds DeletionPolicy and DeletionRequest of release 66691e3.

#![allow(missing_docs, reason = "the CRD describes the fields")]

use serde::{Deserialize, Serialize};

use crate::kinds::{
    Alerts, Approval, BackupRequirement, BlastRadius, Cancellation, Condition,
    DeletionPolicyStatus, DeletionRequestSpec, Environment, Erased, ExternalKind, PlanEntity,
    PlanTotals, Progress, Quarantine, Quorum, Refusal, RefusalCount, Rejection, RequestAction,
    RequestState, Retention, RetentionWindow, Time, Wave, Waves, nullable,
};

frozen_kind! {
    /// The rules for deleting Sites and Apps.
    DeletionPolicy, DeletionPolicySpec, DeletionPolicyStatus
}

frozen_kind! {
    /// Requests the deletion of Sites or Apps.
    DeletionRequest, DeletionRequestSpec, DeletionRequestStatus
}

current_schema!(DeletionPolicySpec, DeletionRequestStatus, Plan, PlanHead);

impl DeletionPolicySpec {
    /// Returns the policy that applies if a Site refers to `default` and no such DeletionPolicy exists.
    pub fn built_in() -> Self {
        let crate::kinds::DeletionPolicySpec {
            environment,
            retention,
            blast_radius,
            quorum,
            backup,
            quarantine,
            waves,
            alerts,
            external_kinds,
            ..
        } = crate::kinds::DeletionPolicySpec::built_in();
        Self {
            environment,
            retention,
            blast_radius,
            quorum,
            backup,
            quarantine,
            waves,
            alerts,
            external_kinds,
        }
    }
}

impl DeletionRequest {
    /// Returns the kubectl command that cancels the named request.
    pub fn how_to_cancel(name: &str) -> String {
        crate::kinds::DeletionRequest::how_to_cancel(name)
    }

    /// Returns whether the request is in a final state.
    pub fn has_ended(&self) -> bool {
        self.status.as_ref().is_some_and(DeletionRequestStatus::has_ended)
    }
}

impl DeletionRequestStatus {
    /// Returns whether the request is in a final state.
    pub fn has_ended(&self) -> bool {
        self.state.is_some_and(RequestState::is_final)
    }
}

/// See `kubectl explain deletionpolicy.spec`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeletionPolicySpec {
    pub environment: Environment,
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub retention: Retention,
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub blast_radius: BlastRadius,
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub quorum: Quorum,
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub backup: BackupRequirement,
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub quarantine: Quarantine,
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub waves: Waves,
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub alerts: Option<Alerts>,
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub external_kinds: Vec<ExternalKind>,
}

/// See `kubectl explain deletionrequest.status`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeletionRequestStatus {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RequestState>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_time: Option<Time>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    #[serde(default)]
    pub conditions: Vec<Condition>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approvals_required: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub approvals: Vec<Approval>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejections: Vec<Rejection>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancellation: Option<Cancellation>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionWindow>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wave: Option<Wave>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub erased: Vec<Erased>,
}

/// See `kubectl explain deletionrequest.status.plan`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned_time: Option<Time>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub head: Option<PlanHead>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entities: Vec<PlanEntity>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub totals: Option<PlanTotals>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<Refusal>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusal_counts: Vec<RefusalCount>,
}

/// See `kubectl explain deletionrequest.status.plan.head`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanHead {
    pub request_uid: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<RequestAction>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before_time: Option<Time>,
    pub retention_seconds: i64,
    pub max_entities: i64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expected_alerts: Vec<String>,
    pub policy_name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy_uid: Option<String>,
    pub guard: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round: Option<i64>,
    pub policy: DeletionPolicySpec,
}
