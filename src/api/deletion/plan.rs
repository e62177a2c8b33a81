//! The dry run of a DeletionRequest, as its status has it.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::policy::DeletionPolicySpec;
use crate::api::backup::VolumeProtection;
use crate::api::references::{NamespaceRef, PlanBackup};
use crate::api::site::{LastBackup, LastDrill};
use crate::api::time::Time;

/// The kinds that can be asked to be deleted.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum TargetKind {
    /// Sites.
    Site,
    /// Apps.
    App,
}

impl fmt::Display for TargetKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Site => "Site",
            Self::App => "App",
        })
    }
}

/// The exact scope of a deletion, as the dry run found it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The digest that approvals name. Absent when the plan was refused. Example: `sha256:…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// When this plan was made: its approvals must be there `quorum.expiresAfterSeconds` later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned_time: Option<Time>,
    /// The limits under which it was made; the digest covers them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub head: Option<PlanHead>,
    /// Everything that would be deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entities: Vec<PlanEntity>,
    /// The sums.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub totals: Option<PlanTotals>,
    /// The first 20 ids that were refused, each with its reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<Refusal>,
    /// How many ids were refused, by reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusal_counts: Vec<RefusalCount>,
}

/// What the digest covers besides the entities.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanHead {
    /// UID of the DeletionRequest: an approval of another request is none of this one.
    pub request_uid: String,
    /// Who asked, as admission saw them when the first plan was made. Whoever takes the guard away
    /// can name another requester; this one does not change. Absent: nobody knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
    /// How long the entities are held, in seconds.
    pub retention_seconds: i64,
    /// The most entities that the request may take.
    pub max_entities: i64,
    /// The alerts that are expected, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expected_alerts: Vec<String>,
    /// Name of the policy.
    pub policy_name: String,
    /// UID of the policy. Absent: the built-in one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy_uid: Option<String>,
    /// Digest over names, UIDs and generations of every admission policy and binding of the guard,
    /// as they were when the plan was made: a guard that was taken away, even for a moment, gives
    /// another digest, and the approvals of the old one are void.
    pub guard: String,
    /// Counts up when an annotation named the digest before there was this plan: whoever wrote it
    /// had worked it out beforehand, not read the plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round: Option<i64>,
    /// The policy's values when the plan was made. Stricter ones apply at once, weaker ones never.
    pub policy: DeletionPolicySpec,
}

/// One entity of a plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanEntity {
    /// `Site` or `App`.
    pub kind: TargetKind,
    /// The platform's id.
    pub id: String,
    /// Name of the object.
    pub name: String,
    /// UID of the object.
    pub uid: String,
    /// The tenant's name.
    pub tenant: String,
    /// Its order of restore, 0 to 1000: higher comes back first. Not in the digest.
    #[serde(default)]
    pub priority: i32,
    /// The namespaces, with their UIDs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<NamespaceRef>,
    /// The Apps inside, with their UIDs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<PlanApp>,
    /// The Site that an App is in. It stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<PlanSite>,
    /// The objects of an App that go with it, by its status: how many, and the digest over them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<PlanApplied>,
    /// Number of objects, as counted last. Not in the digest.
    #[serde(default)]
    pub objects: i64,
    /// Size of these objects, in bytes; of an App, that of its manifests. Not in the digest.
    #[serde(default)]
    pub bytes: i64,
    /// Number of volume claims. Not in the digest.
    #[serde(default)]
    pub claims: i64,
    /// Number of disks that nothing protects: they would be lost, which asks for `override`. Not in
    /// the digest.
    #[serde(default)]
    pub unprotected: i64,
    /// The disks, each with what protects it: those first that nothing protects, then as many as
    /// the status of the whole plan has room for. Not in the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<VolumeProtection>,
    /// Custom resources that own data outside the cluster, such as a cloud database. Those that cannot
    /// be retained come first. A plan lists at most 500. After the purge, this is the record of what
    /// still exists outside. Not in the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub external: Vec<ExternalResource>,
    /// The number of these custom resources, including those that are not listed. Not in the digest.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub external_count: i64,
    /// What goes on while the entity is held, as `Kind/namespace/name`: DaemonSets, and what an
    /// operator runs from custom resources. As many as there is room for. Not in the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs_on: Vec<String>,
    /// Workloads whose scratch volumes (emptyDir, ephemeral claims) are lost when they are scaled
    /// down, as `Kind/namespace/name`. As many as there is room for. Not in the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scratch: Vec<String>,
    /// Objects with finalizers that are neither Kubernetes' own nor ours, as `Kind/namespace/name:
    /// finalizers`. They stay, and the purge waits, until somebody takes these off, and who does may
    /// be among what is held. As many as there is room for. Not in the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub finalizers: Vec<String>,
    /// What the API server asks a server in the entity for. As much as there is room for. Not in the
    /// digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub serves: Vec<PlanServed>,
    /// Its newest verified backup when the plan was made; another one is made before anything goes.
    /// Absent: it has none. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<LastBackup>,
    /// The last drill of the site when the plan was made: whether a backup of it could be restored.
    /// Absent: none has come to it. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_drill: Option<LastDrill>,
    /// How far it is. Not in the digest.
    #[serde(default)]
    pub phase: EntityPhase,
    /// The wave that took it, from 1. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wave: Option<i64>,
    /// The backup from which it can be restored. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<PlanBackup>,
    /// The backup from the start of the hold, if its content differs from `backup`. It contains the
    /// objects that were deleted during the hold. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initial_backup: Option<PlanBackup>,
    /// When it was purged. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purged_time: Option<Time>,
    /// The digest by which its purge was approved, where the guard was changed since and the plan has
    /// another one. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approved_digest: Option<String>,
}

fn is_zero(count: &i64) -> bool {
    *count == 0
}

/// A custom resource that owns data outside the cluster. No backup contains that data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExternalResource {
    /// The object, as `Kind.group/namespace/name`. Example:
    /// `DBInstance.rds.services.k8s.aws/acme/orders`.
    pub object: String,
    /// Whether the hold can make its controller keep the data. If false, the purge destroys the data
    /// and requires `override`.
    pub retainable: bool,
}

/// Requests for which the API server asks a server in a planned entity: an admission webhook, an
/// aggregated API, or the conversion of a kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanServed {
    /// The object that names the server. Example: `ValidatingWebhookConfiguration/label-check`.
    pub name: String,
    /// The requests for which it is asked. Example: `CREATE pods`.
    pub requests: String,
    /// Whether these are refused once the server does not run: while the entity is held, and after that.
    pub refused: bool,
}

/// An App inside a planned Site.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanApp {
    /// The platform's id.
    pub id: String,
    /// Namespace of the App.
    pub namespace: String,
    /// Name of the App.
    pub name: String,
    /// UID of the App.
    pub uid: String,
}

/// The Site that a planned App is in.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanSite {
    /// Name of the Site.
    pub name: String,
    /// UID of the Site.
    pub uid: String,
}

/// The objects that go with an App: those that it applied and still describes, as `status.objects`
/// of the App lists them. Those that are marked there as orphaned stay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanApplied {
    /// How many there are.
    pub count: i64,
    /// SHA-256 over their lines `<apiVersion> <kind> <name> <uid>`, sorted, each followed by a
    /// newline: a plan of many Apps has no room for all of them.
    pub digest: String,
}

/// How far an entity of a plan is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum EntityPhase {
    /// Planned; nothing was done to it.
    #[default]
    Planned,
    /// Held; it can be released.
    Held,
    /// Being purged.
    Purging,
    /// Gone.
    Purged,
    /// Released, as it was.
    Released,
}

/// The sums of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanTotals {
    /// Entities.
    pub entities: i64,
    /// Namespaces.
    pub namespaces: i64,
    /// Apps.
    pub apps: i64,
    /// Objects, as counted last.
    pub objects: i64,
    /// Size of these objects, in bytes.
    pub bytes: i64,
}

/// An id that was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Refusal {
    /// The id, as asked for.
    pub id: String,
    /// Why, as one CamelCase word. Example: `EntityTypeMismatch`.
    pub reason: String,
    /// Why, in words: what the id really is.
    pub message: String,
}

/// How many ids were refused for one reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RefusalCount {
    /// The reason.
    pub reason: String,
    /// The number of ids.
    pub count: i64,
}
