//! The DeletionRequest kind: the only way to delete a Site or an App.

use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::plan::{Plan, RequestAction, TargetKind};
use crate::kinds::condition::{Condition, ConditionType, Conditions};
use crate::kinds::nullable;
use crate::kinds::reason::Reason;
use crate::kinds::time::Time;

/// The targets, reason and limits of a deletion. Creating a DeletionRequest starts a dry run.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "reprieve.dev",
    version = "v1alpha1",
    kind = "DeletionRequest",
    plural = "deletionrequests",
    shortname = "dreq",
    category = "reprieve",
    status = "DeletionRequestStatus",
    derive = "PartialEq",
    selectable = ".status.state",
    validation = Rule::new("!(has(oldSelf.spec.cancel) && oldSelf.spec.cancel) || (has(self.spec.cancel) ? self.spec.cancel : has(self.status) && has(self.status.completionTime))").message("cancel cannot be undone; create a new DeletionRequest"),
    validation = Rule::new("has(oldSelf.status) && has(oldSelf.status.state) && oldSelf.status.state == 'Refused' && !has(oldSelf.status.rejections) || self.spec.target == oldSelf.spec.target && self.spec.reason == oldSelf.spec.reason && has(self.spec.tenantMessage) == has(oldSelf.spec.tenantMessage) && (!has(self.spec.tenantMessage) || self.spec.tenantMessage == oldSelf.spec.tenantMessage) && has(self.spec.ticket) == has(oldSelf.spec.ticket) && (!has(self.spec.ticket) || self.spec.ticket == oldSelf.spec.ticket) && has(self.spec.maxEntities) == has(oldSelf.spec.maxEntities) && (!has(self.spec.maxEntities) || self.spec.maxEntities == oldSelf.spec.maxEntities) && has(self.spec.retentionSeconds) == has(oldSelf.spec.retentionSeconds) && (!has(self.spec.retentionSeconds) || self.spec.retentionSeconds == oldSelf.spec.retentionSeconds) && has(self.spec.override) == has(oldSelf.spec.override) && (!has(self.spec.override) || self.spec.override == oldSelf.spec.override) && (has(self.spec.expectedAlerts) && self.spec.expectedAlerts.size() > 0 ? has(oldSelf.spec.expectedAlerts) && self.spec.expectedAlerts == oldSelf.spec.expectedAlerts : !has(oldSelf.spec.expectedAlerts) || oldSelf.spec.expectedAlerts.size() == 0)").message("spec is immutable except for cancel and draft; only a request that the operator has refused can be corrected, so cancel this one and create a new one"),
    validation = Rule::new("has(oldSelf.status) && has(oldSelf.status.state) && oldSelf.status.state == 'Refused' && !has(oldSelf.status.rejections) || (has(self.spec.action) ? self.spec.action : 'Delete') == (has(oldSelf.spec.action) ? oldSelf.spec.action : 'Delete') && has(self.spec.notBeforeTime) == has(oldSelf.spec.notBeforeTime) && (!has(self.spec.notBeforeTime) || self.spec.notBeforeTime == oldSelf.spec.notBeforeTime) && has(self.spec.namespaces) == has(oldSelf.spec.namespaces) && (!has(self.spec.namespaces) || self.spec.namespaces == oldSelf.spec.namespaces) && (has(self.spec.move) && self.spec.move) == (has(oldSelf.spec.move) && oldSelf.spec.move)").message("move, action, notBeforeTime and namespaces are immutable; only a request that the operator has refused can be corrected, so cancel this one and create a new one"),
    doc = "A DeletionRequest requests the deletion of Sites or Apps. Creating one starts a dry run \
         that writes a plan to the status. Nothing else happens until a quorum approves the \
         digest of that plan. Before Kubernetes 1.36, set the annotation reprieve.dev/requested-by \
         to your user name, or use `kubectl reprieve request`.",
    printcolumn(
        name = "Action",
        type_ = "string",
        json_path = ".status.overview.action",
        description = "Delete, Release or Erase"
    ),
    printcolumn(
        name = "Kind",
        type_ = "string",
        json_path = ".spec.target.kind",
        description = "Declared kind of the IDs"
    ),
    printcolumn(
        name = "State",
        type_ = "string",
        json_path = ".status.state",
        description = "Planning, AwaitingApproval, Approved, Held, Purging, Completed, Refused, Expired or Cancelled"
    ),
    printcolumn(
        name = "Approvals",
        type_ = "string",
        json_path = ".status.overview.approvals",
        description = "Valid and required approvals"
    ),
    printcolumn(
        name = "Entities",
        type_ = "integer",
        json_path = ".status.plan.totals.entities",
        description = "Number of entities in the plan"
    ),
    printcolumn(
        name = "Purged",
        type_ = "integer",
        json_path = ".status.progress.purged",
        description = "Number of purged entities"
    ),
    printcolumn(
        name = "Deadline",
        type_ = "string",
        json_path = ".status.overview.deadlineTime",
        description = "When the request expires, or when its hold or its purge starts"
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.message",
        description = "What the request is waiting for, or how it ended"
    ),
    printcolumn(
        name = "Digest",
        type_ = "string",
        json_path = ".status.plan.digest",
        description = "Digest of the plan, which approvals refer to",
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
#[x_kube(
    validation = Rule::new("!has(self.action) || self.action == 'Delete' || self.target.kind == 'Site'").message("the actions Release and Erase require target.kind: Site"),
    validation = Rule::new("!has(self.namespaces) || has(self.action) && self.action == 'Release' && self.target.ids.size() == 1").message("namespaces requires action: Release and exactly one ID"),
    validation = Rule::new("!(has(self.move) && self.move) || (!has(self.action) || self.action == 'Delete') && self.target.kind == 'Site' && self.target.ids.size() == 1").message("move requires the deletion of exactly one Site"),
    validation = Rule::new("!(has(self.draft) && self.draft) || (has(oldSelf.draft) && oldSelf.draft)").message("a confirmed DeletionRequest cannot become a draft; cancel it and create a new one")
)]
pub struct DeletionRequestSpec {
    /// The entities to delete, as explicit IDs of one kind. Selectors and wildcards are not
    /// supported.
    pub target: Target,
    /// What happens after the approval. `Delete` holds and purges the targets. `Release` removes Sites
    /// from Reprieve and keeps their namespaces and objects. `Erase` destroys the backups of purged
    /// Sites before they expire, and requires the override quorum. Defaults to `Delete`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<RequestAction>,
    /// Releases only these namespaces, at most 15. The Site keeps its other namespaces. Requires the
    /// action `Release` and one ID. Example: `["monitoring"]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 15),
        inner(length(min = 1, max = 63)),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub namespaces: Option<Vec<String>>,
    /// If true, the Site moves to another cluster. Once it has stopped and has its last backup, a Restore with
    /// `spec.move` can start there. From then on, neither a cancellation nor an alert starts it here again, unless the
    /// annotation `reprieve.dev/not-moved` is set. Its tenant gets no notice of a deletion. Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub r#move: bool,
    /// Nothing is purged, released or erased before this time, which must be within five years. The
    /// targets stay in service until one retention window before it. Example: `2027-03-31T22:00:00Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before_time: Option<Time>,
    /// The reason for the deletion, shown to approvers. It is never sent to tenants. Example:
    /// `contract ended on 31 March`.
    #[schemars(length(min = 1, max = 1024), regex(pattern = r"\S"))]
    pub reason: String,
    /// A message for the tenants. It is the only text of a request that tenants receive. Example: `Your
    /// subscription ended on 31 March.`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub tenant_message: Option<String>,
    /// A reference to the ticket in which the deletion was agreed. Example: `OPS-1234`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ticket: Option<String>,
    /// The maximum number of entities that this request may delete. Defaults to the policy's
    /// `blastRadius.maxEntities`. Deleting more than that requires `override`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1000))]
    pub max_entities: Option<i64>,
    /// The retention window, in seconds: how long the entities are held before they are purged.
    /// Must be within the policy's bounds. Defaults to the policy's `retention.defaultSeconds`.
    /// Example: `259200` (72 hours).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 7776000))]
    pub retention_seconds: Option<i64>,
    /// Allows a deletion that would otherwise be refused, and raises the quorum. It is required for
    /// more entities than the policy's default limit, an unprotected volume, external data that
    /// cannot be retained, or a server that the rest of the cluster depends on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#override: Option<Override>,
    /// The names of alerts that the hold is expected to trigger, at most 100. These alerts do not
    /// cancel the request. Example: `["SiteDown"]`.
    #[serde(default, deserialize_with = "nullable::or_default")]
    #[schemars(
        length(max = 100),
        inner(length(min = 1, max = 253)),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub expected_alerts: Vec<String>,
    /// Set to true to cancel the request and release every entity that still exists. This cannot be
    /// undone.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub cancel: bool,
    /// If true, the request is planned, but it cannot be approved and sends no notifications. The
    /// requester confirms it by setting this field to false. An unconfirmed draft expires after at
    /// most 15 minutes. Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub draft: bool,
}

impl DeletionRequestSpec {
    /// Returns `action` or its default.
    pub fn action(&self) -> RequestAction {
        self.action.unwrap_or_default()
    }

    /// Returns the spec without the fields that can change, to compare requests.
    pub fn fixed(&self) -> Self {
        Self { action: Some(self.action()), cancel: false, draft: false, ..self.clone() }
    }

    /// Whether the action is `Delete`.
    pub fn deletes(&self) -> bool {
        self.action() == RequestAction::Delete
    }
}

/// The entities to delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Target {
    /// The kind of every ID: `Site` or `App`. The request is refused if an ID belongs to the other
    /// kind.
    pub kind: TargetKind,
    /// The `spec.id` values of the Sites or Apps: 1 to 1000, without duplicates. Example:
    /// `["site-4711", "site-4712"]`.
    #[schemars(
        length(min = 1, max = 1000),
        inner(length(min = 1, max = 253)),
        extend("x-kubernetes-list-type" = "set"),
        transform = add_printable_ascii_rule
    )]
    pub ids: Vec<String>,
}

/// Validates IDs with a CEL rule, because the error for a `pattern` shows only the regular
/// expression.
fn add_printable_ascii_rule(ids: &mut Schema) {
    let rule = json!([{
        "rule": "self.matches('^[!-~]+$')",
        "message": "an ID must contain only printable ASCII characters, without spaces or line breaks",
    }]);
    if let Some(id) = ids.get_mut("items").and_then(Value::as_object_mut) {
        id.insert("x-kubernetes-validations".to_owned(), rule);
    }
}

/// The justification for overriding the policy's default limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Override {
    /// Why the override is needed, shown to approvers. Example: `region closes, 40 tenants have
    /// moved`.
    #[schemars(length(min = 1, max = 1024), regex(pattern = r"\S"))]
    pub justification: String,
}

impl DeletionRequest {
    /// Returns the kubectl command that cancels the named request.
    pub fn how_to_cancel(name: &str) -> String {
        format!("kubectl patch dreq {name} --type=merge -p '{{\"spec\":{{\"cancel\":true}}}}'")
    }

    /// Returns whether the request is in a final state.
    pub fn has_ended(&self) -> bool {
        self.status.as_ref().is_some_and(DeletionRequestStatus::has_ended)
    }

    /// Returns whether the Site of a move may run in another cluster, because it has stopped here and has its last backup.
    pub fn has_handed_over(&self) -> bool {
        let is_stopped = |it: &DeletionRequestStatus| {
            it.retention.is_some() && it.state.is_some_and(RequestState::holds)
        };
        let mut annotations = self.metadata.annotations.iter().flatten();

        self.spec.r#move
            && self.status.as_ref().is_some_and(is_stopped)
            && annotations.all(|(key, _)| key != crate::kinds::names::ANNOTATION_NOT_MOVED)
    }

    /// Returns whether the operator has refused the request, so that its spec can be changed.
    pub fn is_correctable(&self) -> bool {
        let status = self.status.as_ref();
        status.is_some_and(|it| it.state == Some(RequestState::Refused) && it.rejections.is_empty())
    }

    /// Returns whether nobody has asked this cluster for a deletion, so that nothing is recorded or sent.
    pub fn is_inert(&self) -> bool {
        self.spec.draft
            || self.status.as_ref().is_some_and(DeletionRequestStatus::is_from_elsewhere)
    }
}

impl DeletionRequestStatus {
    /// Returns whether the request is in a final state.
    pub fn has_ended(&self) -> bool {
        self.state.is_some_and(RequestState::is_final)
    }

    /// Returns whether another cluster has handled the request.
    pub fn is_from_elsewhere(&self) -> bool {
        let result = self.conditions.get(ConditionType::Succeeded);
        result.is_some_and(|it| it.reason == Reason::HandledElsewhere.as_str())
    }
}

/// The observed state of a DeletionRequest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeletionRequestStatus {
    /// The `metadata.generation` that this status is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// A one-word summary for display. Automation should read the conditions instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RequestState>,
    /// When the request entered its current state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_time: Option<Time>,
    /// A human-readable message that says what the request is waiting for, or how it ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The values that `kubectl get` shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overview: Option<RequestOverview>,
    /// One condition for each gate, in gate order, followed by `Succeeded`.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// How often the request was refused and then corrected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub corrections: Option<i64>,
    /// The exact scope of the deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
    /// The number of approvals required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approvals_required: Option<i64>,
    /// The valid approvals of the current digest, as the operator first observed them. Also
    /// includes approvals of an earlier digest under which an entity was purged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub approvals: Vec<Approval>,
    /// The rejections. A single rejection ends the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejections: Vec<Rejection>,
    /// Who set `spec.cancel`, and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancellation: Option<Cancellation>,
    /// The retention window, during which the entities are held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionWindow>,
    /// The progress of the purge.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// The current or most recent wave.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wave: Option<Wave>,
    /// When the request ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
    /// The purged Sites whose last backup, data key and retained volume are gone. The backup store has
    /// an erasure record for each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub erased: Vec<Erased>,
}

/// A summary of a DeletionRequest for display.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RequestOverview {
    /// `spec.action`, or its default.
    pub action: RequestAction,
    /// The valid and the required approvals. Example: `1/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approvals: Option<String>,
    /// The next time at which the request changes by itself: it expires without its quorum, its hold starts, or
    /// its retention window ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_time: Option<Time>,
}

/// A one-word summary of the state of a DeletionRequest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum RequestState {
    /// The dry run is in progress.
    Planning,
    /// The plan is ready and its digest needs approval.
    AwaitingApproval,
    /// The request is approved but not yet held. It waits for `notBeforeTime`, or for a policy
    /// setting that the purge requires. The message says which.
    Approved,
    /// The request is approved. The entities are backed up and then held for the retention window.
    Held,
    /// The retention window has elapsed, and the entities are being deleted one at a time.
    Purging,
    /// Every entity in the plan has been deleted.
    Completed,
    /// A gate refused the request, or a user rejected it. Nothing was deleted. Unless it was rejected, its
    /// requester can correct the spec.
    Refused,
    /// The request was not approved in time. Nothing was deleted.
    Expired,
    /// The request was stopped early. Every entity that still exists was released.
    Cancelled,
}

impl RequestState {
    /// Returns whether the state is final.
    pub fn is_final(self) -> bool {
        match self {
            Self::Completed | Self::Refused | Self::Expired | Self::Cancelled => true,
            Self::Planning
            | Self::AwaitingApproval
            | Self::Approved
            | Self::Held
            | Self::Purging => false,
        }
    }

    /// Returns whether the request is still a dry run: nothing is held, and each reconcile
    /// recomputes the plan.
    pub fn is_dry_run(self) -> bool {
        matches!(self, Self::Planning | Self::AwaitingApproval | Self::Approved)
    }

    /// Returns whether entities are held or being purged in this state.
    pub fn holds(self) -> bool {
        matches!(self, Self::Held | Self::Purging)
    }
}

/// A valid approval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Approval {
    /// The authenticated user name of the approver.
    pub user: String,
    /// The digest that the user approved.
    pub digest: String,
    /// When the operator first observed the approval.
    pub time: Time,
}

/// A rejection of the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rejection {
    /// The authenticated name of the user who rejected the request.
    pub user: String,
    /// The reason that the user gave.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When the operator first observed the rejection.
    pub time: Time,
}

/// The cancellation of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Cancellation {
    /// The authenticated name of the user who cancelled the request. Before Kubernetes 1.36, it is
    /// known only if the user has used the plugin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The annotation `reprieve.dev/cancel-reason`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A purged Site whose data no longer exists in Reprieve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Erased {
    /// The ID of the Site.
    pub id: String,
    /// When the operator confirmed the erasure.
    pub time: Time,
}

/// The period during which entities are held before the purge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RetentionWindow {
    /// When the window started, which is when every entity was backed up and had stopped.
    pub start_time: Time,
    /// The earliest time at which the purge can start.
    pub end_time: Time,
}

/// The progress of a purge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// The number of entities in the plan.
    pub total: i64,
    /// The number of purged entities.
    pub purged: i64,
    /// The number of released entities.
    pub released: i64,
}

/// One wave of a purge. All gates are checked again before the wave and before each entity in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Wave {
    /// The number of the wave, starting at 1.
    pub number: i64,
    /// The number of entities in the wave.
    pub entities: i64,
    /// The number of entities in the wave that have been purged.
    pub purged: i64,
    /// When the wave started.
    pub start_time: Time,
    /// When the last entity of the wave was purged. The pause before the next wave starts at this
    /// time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_time: Option<Time>,
}
