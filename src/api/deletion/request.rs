//! DeletionRequest: the only road to a deletion.

use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::plan::{Plan, TargetKind};
use crate::api::blank;
use crate::api::condition::Condition;
use crate::api::time::Time;

/// What to delete, why, and within which limits. Creating a DeletionRequest is the dry run.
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
    validation = Rule::new("!(has(oldSelf.spec.cancel) && oldSelf.spec.cancel) || (has(self.spec.cancel) ? self.spec.cancel : has(self.status) && has(self.status.completionTime))").message("cancel cannot be taken back: make another DeletionRequest"),
    doc = "Asks for the deletion of Sites or Apps. Creating it is the dry run: nothing else happens until people approved the digest of the plan in its status.",
    printcolumn(
        name = "Kind",
        type_ = "string",
        json_path = ".spec.target.kind",
        description = "Declared kind of the ids"
    ),
    printcolumn(
        name = "State",
        type_ = "string",
        json_path = ".status.state",
        description = "Planning, AwaitingApproval, Approved, Held, Purging, Completed, Refused, Expired or Cancelled"
    ),
    printcolumn(
        name = "Entities",
        type_ = "integer",
        json_path = ".status.plan.totals.entities",
        description = "Entities in the plan"
    ),
    printcolumn(
        name = "Purged",
        type_ = "integer",
        json_path = ".status.progress.purged",
        description = "Entities that are gone"
    ),
    printcolumn(
        name = "Held-Until",
        type_ = "string",
        json_path = ".status.retention.endTime",
        description = "End of the window"
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.message",
        description = "What it waits for, and who can give it"
    ),
    printcolumn(
        name = "Digest",
        type_ = "string",
        json_path = ".status.plan.digest",
        description = "Digest of the plan, which approvals name",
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
    validation = Rule::new("self.target == oldSelf.target && self.reason == oldSelf.reason && has(self.tenantMessage) == has(oldSelf.tenantMessage) && (!has(self.tenantMessage) || self.tenantMessage == oldSelf.tenantMessage) && has(self.ticket) == has(oldSelf.ticket) && (!has(self.ticket) || self.ticket == oldSelf.ticket) && has(self.maxEntities) == has(oldSelf.maxEntities) && (!has(self.maxEntities) || self.maxEntities == oldSelf.maxEntities) && has(self.retentionSeconds) == has(oldSelf.retentionSeconds) && (!has(self.retentionSeconds) || self.retentionSeconds == oldSelf.retentionSeconds) && has(self.override) == has(oldSelf.override) && (!has(self.override) || self.override == oldSelf.override) && (has(self.expectedAlerts) && self.expectedAlerts.size() > 0 ? has(oldSelf.expectedAlerts) && self.expectedAlerts == oldSelf.expectedAlerts : !has(oldSelf.expectedAlerts) || oldSelf.expectedAlerts.size() == 0)").message("a DeletionRequest is immutable except for cancel and draft: cancel it and create another"),
    validation = Rule::new("!(has(self.draft) && self.draft) || (has(oldSelf.draft) && oldSelf.draft)").message("a confirmed DeletionRequest cannot become a draft: cancel it and create another")
)]
pub struct DeletionRequestSpec {
    /// What to delete: explicit ids of one kind. There are no selectors and no wildcards.
    pub target: Target,
    /// The reason, for the approvers. It is never sent to a tenant. Example: `contract ended on 31
    /// March`.
    #[schemars(length(min = 1, max = 1024), regex(pattern = r"\S"))]
    pub reason: String,
    /// A message for the tenants. It is the only text of a request that tenants receive. Example: `Your
    /// subscription ended on 31 March.`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub tenant_message: Option<String>,
    /// The ticket in which it was agreed. Example: `OPS-1234`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ticket: Option<String>,
    /// The most entities that this request may take. Default: the policy's
    /// `blastRadius.maxEntities`. More than that needs `override`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1000))]
    pub max_entities: Option<i64>,
    /// How long the entities are held before they are purged, in seconds, within the policy's
    /// bounds. Default: the policy's `retention.defaultSeconds`. Example: `259200` (72 h).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 7776000))]
    pub retention_seconds: Option<i64>,
    /// Asks for what is refused without it, and raises the quorum: more entities than the policy's default
    /// limit, a disk that nothing protects, external data that cannot be retained, a server that the whole
    /// cluster needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#override: Option<Override>,
    /// Names of the alerts that holding the entities will set off by itself, at most 100.
    /// Example: `["SiteDown"]`.
    #[serde(default, deserialize_with = "blank::or_default")]
    #[schemars(
        length(max = 100),
        inner(length(min = 1, max = 253)),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub expected_alerts: Vec<String>,
    /// Ends the request; whatever still exists is released. It cannot be taken back.
    #[serde(default, deserialize_with = "blank::or_default")]
    pub cancel: bool,
    /// A draft is planned, but it cannot be approved and it notifies nobody. The requester confirms it by
    /// setting this field to false. An unconfirmed draft expires after 15 minutes at most. Default false.
    #[serde(
        default,
        deserialize_with = "blank::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub draft: bool,
}

/// What to delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Target {
    /// The kind of every id: `Site` or `App`. An id that names the other kind refuses the request.
    pub kind: TargetKind,
    /// The ids, 1 to 1000, each once, as in `spec.id` of the Sites or Apps.
    /// Example: `["site-4711", "site-4712"]`.
    #[schemars(
        length(min = 1, max = 1000),
        inner(length(min = 1, max = 253)),
        extend("x-kubernetes-list-type" = "set"),
        transform = without_blanks
    )]
    pub ids: Vec<String>,
}

/// Tells what is wrong with an id in words: of a pattern the API server shows the pattern.
fn without_blanks(ids: &mut Schema) {
    let rule = json!([{
        "rule": "self.matches('^[!-~]+$')",
        "message": "an id has no blanks and no line ends, only letters, digits and signs of ASCII",
    }]);
    if let Some(id) = ids.get_mut("items").and_then(Value::as_object_mut) {
        id.insert("x-kubernetes-validations".to_owned(), rule);
    }
}

/// Why the default limit should not hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Override {
    /// Why, for the people who must approve. Example: `region closes, 40 tenants have moved`.
    #[schemars(length(min = 1, max = 1024), regex(pattern = r"\S"))]
    pub justification: String,
}

impl DeletionRequest {
    /// The command that cancels the request of this name.
    pub fn how_to_cancel(name: &str) -> String {
        format!("kubectl patch dreq {name} --type=merge -p '{{\"spec\":{{\"cancel\":true}}}}'")
    }

    /// Whether it has ended, well or not.
    pub fn has_ended(&self) -> bool {
        self.status.as_ref().is_some_and(DeletionRequestStatus::has_ended)
    }
}

impl DeletionRequestStatus {
    /// Whether the request has ended, well or not.
    pub fn has_ended(&self) -> bool {
        self.state.is_some_and(RequestState::is_final)
    }
}

/// What is known of a DeletionRequest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeletionRequestStatus {
    /// The generation of the spec that this status was made from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The state in one word, for people; programs read the conditions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RequestState>,
    /// Since when it is in that state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_time: Option<Time>,
    /// What the request waits for and who can give it, or how it ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// One condition for each gate, in their order, then `Succeeded`.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// What would be deleted, exactly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
    /// How many people must approve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approvals_required: Option<i64>,
    /// The valid approvals of the current digest, and those by which something was purged before the
    /// digest changed, as the operator first saw them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub approvals: Vec<Approval>,
    /// The rejections. One ends the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejections: Vec<Rejection>,
    /// The window in which the entities are held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<RetentionWindow>,
    /// How far the purge is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// The wave that is under way, or was the last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wave: Option<Wave>,
    /// When the request ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
}

/// The state of a DeletionRequest in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum RequestState {
    /// The dry run is being made.
    Planning,
    /// The plan is there; people must approve its digest.
    AwaitingApproval,
    /// Approved, and not held yet: the policy lacks what a purge needs, as the message says.
    Approved,
    /// Approved. The entities are backed up, then held for the window.
    Held,
    /// The window has passed; the entities go one by one.
    Purging,
    /// Every entity of the plan is gone.
    Completed,
    /// A gate, or a person, said no. Nothing was deleted.
    Refused,
    /// Not approved in time. Nothing was deleted.
    Expired,
    /// Ended before its time; every entity that still exists was released.
    Cancelled,
}

impl RequestState {
    /// Whether the request has ended and will do nothing more.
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

    /// Whether there is a plan at most: nothing is held, and the plan is made anew at each look.
    pub fn is_dry_run(self) -> bool {
        matches!(self, Self::Planning | Self::AwaitingApproval | Self::Approved)
    }

    /// Whether entities are held or purged in this state.
    pub fn holds(self) -> bool {
        matches!(self, Self::Held | Self::Purging)
    }
}

/// An approval that counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Approval {
    /// Who approved, as admission authenticated them.
    pub user: String,
    /// What they approved.
    pub digest: String,
    /// When the operator first saw it.
    pub time: Time,
}

/// A rejection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rejection {
    /// Who rejected, as admission authenticated them.
    pub user: String,
    /// Why, in their words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When the operator first saw it.
    pub time: Time,
}

/// The window in which entities are held.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RetentionWindow {
    /// When every entity was backed up and held.
    pub start_time: Time,
    /// The earliest time of the purge.
    pub end_time: Time,
}

/// How far a purge is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// Entities of the plan.
    pub total: i64,
    /// Entities that are gone.
    pub purged: i64,
    /// Entities that were released.
    pub released: i64,
}

/// One wave of a purge: all gates are asked again before it, and for each entity of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Wave {
    /// Its number, from 1.
    pub number: i64,
    /// Entities that it takes.
    pub entities: i64,
    /// Entities of it that are gone.
    pub purged: i64,
    /// When it began.
    pub start_time: Time,
    /// When the last of its entities was gone: the pause before the next wave counts from here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_time: Option<Time>,
}
