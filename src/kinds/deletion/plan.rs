//! The plan of a DeletionRequest: the dry run result in `status.plan`.

use std::collections::BTreeSet;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::policy::DeletionPolicySpec;
use crate::kinds::backup::VolumeProtection;
use crate::kinds::format::{counted, listed, size};
use crate::kinds::references::{NamespaceRef, PlanBackup};
use crate::kinds::site::{LastBackup, LastDrill};
use crate::kinds::time::Time;

/// The kinds that a DeletionRequest can delete.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum TargetKind {
    /// The request deletes Sites.
    Site,
    /// The request deletes Apps.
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

/// The exact scope of a deletion, as determined by the dry run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The digest of the plan. Approvals refer to it. Unset if the request was refused. Example:
    /// `sha256:…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// When the plan was computed. The request expires unless it is approved within
    /// `quorum.expiresAfterSeconds` of this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned_time: Option<Time>,
    /// The earliest time at which the last entity can be purged or erased. Set only if `blastRadius.rolling` delays
    /// it beyond the retention window. A later approval and other requests delay it further. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_purge_time: Option<Time>,
    /// The limits and the policy that applied when the plan was computed. Included in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub head: Option<PlanHead>,
    /// The Sites or Apps to delete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entities: Vec<PlanEntity>,
    /// Totals across all entities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub totals: Option<PlanTotals>,
    /// The first 20 workloads that a GitOps tool is likely to start again during the hold, as
    /// `Kind/namespace/name (field manager)`. Not in the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub synced_workloads: Vec<String>,
    /// The first 20 refused IDs, each with its reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<Refusal>,
    /// The number of refused IDs for each reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusal_counts: Vec<RefusalCount>,
}

/// The inputs to the digest other than the entities.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanHead {
    /// The UID of the DeletionRequest. It prevents reusing an approval of another request.
    pub request_uid: String,
    /// The authenticated requester at the time of the first plan. This value stays the same even if
    /// the guard is removed and the requester annotation is changed. Unset if the requester is
    /// unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
    /// The action of the request. Unset for `Delete`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<RequestAction>,
    /// The `notBeforeTime` of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before_time: Option<Time>,
    /// The retention window, in seconds.
    pub retention_seconds: i64,
    /// The maximum number of entities that the request may delete.
    pub max_entities: i64,
    /// The names of the expected alerts, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expected_alerts: Vec<String>,
    /// The name of the DeletionPolicy.
    pub policy_name: String,
    /// The UID of the DeletionPolicy. Unset for the built-in policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy_uid: Option<String>,
    /// A digest of the names, UIDs and generations of the guard's admission policies and bindings
    /// when the plan was computed. Removing the guard, even briefly, changes this digest and
    /// invalidates earlier approvals.
    pub guard: String,
    /// Incremented if an annotation referred to the digest before the plan existed. This
    /// invalidates approvals of a precomputed digest, whose author cannot have read the plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round: Option<i64>,
    /// The spec of the DeletionPolicy when the plan was computed. Stricter values that are set
    /// later apply immediately. Weaker values never apply to this plan.
    pub policy: DeletionPolicySpec,
}

/// A Site or App in a plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanEntity {
    /// The kind of the entity: `Site` or `App`.
    pub kind: TargetKind,
    /// The ID of the entity.
    pub id: String,
    /// The name of the object.
    pub name: String,
    /// The UID of the object.
    pub uid: String,
    /// The name of the tenant.
    pub tenant: String,
    /// The restore priority, 0 to 1000. Higher values are restored first. Not in the digest.
    #[serde(default)]
    pub priority: i32,
    /// Why the tenant was down when the plan was made. The alert `ReprieveTenantDown` for it then does not cancel the
    /// request. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<String>,
    /// The losses of the Site that nobody has repaired or accepted: its held backups, and whether the recycle bin has
    /// volumes. They are kept as long as the final backup. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<String>,
    /// The namespaces of the entity, with their UIDs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<NamespaceRef>,
    /// The Apps in the Site, with their UIDs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<PlanApp>,
    /// For an App, the Site that contains it. The Site is not deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<PlanSite>,
    /// For an App, the number and digest of the objects that are deleted with it, taken from its
    /// status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<PlanApplied>,
    /// The number of objects at the last count. Not in the digest.
    #[serde(default)]
    pub objects: i64,
    /// The size of the objects, in bytes. For an App, the size of its manifests. Not in the digest.
    #[serde(default)]
    pub bytes: i64,
    /// The number of PVCs. Not in the digest.
    #[serde(default)]
    pub claims: i64,
    /// The number of unprotected volumes. Their data would be lost, so the request requires
    /// `override`. Not in the digest.
    #[serde(default)]
    pub unprotected: i64,
    /// The number of PVCs whose data is in the backup store. The others exist only on their
    /// disks. Not in the digest.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub stored_claims: i64,
    /// The size of that data, in bytes. Not in the digest.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub stored_bytes: i64,
    /// For the action `Erase`, the number of backups to destroy. Not in the digest.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub backups: i64,
    /// The volumes and their protection, with unprotected volumes first. Truncated to fit the
    /// status. Not in the digest.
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
    /// The number of custom resources that the hold pauses, such as KEDA ScaledObjects. Not in the digest.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub paused: i64,
    /// The top owners of the Pods that the hold cannot stop, as `Kind/namespace/name`. The retention window waits for
    /// all others, and for unfinished rollouts. It does not grow after the first approval. Truncated to fit the
    /// status. Not in the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs_on: Vec<String>,
    /// Workloads that lose their scratch volumes (emptyDir and generic ephemeral volumes) when they
    /// are scaled down, as `Kind/namespace/name`. Truncated to fit the status. Not in the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scratch: Vec<String>,
    /// Objects with third-party finalizers, as `Kind/namespace/name: finalizers`. The purge waits
    /// until these finalizers are removed, and the hold may stop the controller that removes them.
    /// A finalizer can delete data, even on a retained volume.
    /// Truncated to fit the status. Not in the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub finalizers: Vec<String>,
    /// API requests that depend on a server in the entity, such as an admission webhook. Truncated
    /// to fit the status. Not in the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub serves: Vec<PlanServed>,
    /// Objects outside the entity that refer to it, such as a ClusterRoleBinding for one of its
    /// ServiceAccounts. The purge leaves them in place, so they apply to a later namespace of the same
    /// name. Truncated to fit the status. Not in the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub referenced_by: Vec<String>,
    /// For an App, the PVCs of its StatefulSets, as `namespace/name`. The purge leaves them and their data
    /// in place. Truncated to fit the status. Not in the digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remaining_claims: Vec<String>,
    /// The newest verified backup when the plan was computed. Unset if there was none. The operator
    /// takes another backup before it deletes anything. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<LastBackup>,
    /// The result of the Site's last drill when the plan was computed. Unset if no drill had
    /// included the Site. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_drill: Option<LastDrill>,
    /// The deletion progress of the entity. Not in the digest.
    #[serde(default)]
    pub phase: EntityPhase,
    /// The number of the wave that includes the entity, starting at 1. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wave: Option<i64>,
    /// The backup from which the entity can be restored. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<PlanBackup>,
    /// The backup from the start of the hold, if its content differs from `backup`. It contains the
    /// objects that were deleted during the hold. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initial_backup: Option<PlanBackup>,
    /// When the entity was purged. In another phase than `Purged`, it is partly deleted, because its purge was
    /// cancelled under a legal hold. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purged_time: Option<Time>,
    /// The digest under which the purge of this entity was approved. Set only if the guard changed
    /// afterwards and the plan has a new digest. Not in the digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approved_digest: Option<String>,
}

impl PlanEntity {
    /// Names the entities that were damaged before the request, and what is kept of them.
    pub fn describe_damage(entities: &[Self]) -> Option<String> {
        let describe = |entity: &Self| {
            let down = entity.outage.as_ref().map(|cause| format!("is down already ({cause})"));
            let lost = entity.loss.as_ref().map(|loss| format!("has an unrepaired loss ({loss})"));
            let both: Vec<_> = down.into_iter().chain(lost).collect();
            (!both.is_empty())
                .then(|| format!("the tenant of {} {}", entity.name, both.join(" and ")))
        };
        let all: Vec<_> = entities.iter().filter_map(describe).collect();
        let kept = match entities.iter().any(|it| it.kind == TargetKind::Site && it.objects > 0) {
            true => {
                "; the last whole backup and the volumes in the recycle bin are kept as long as the final backup"
            }
            false => "",
        };
        (!all.is_empty()).then(|| format!("{}{kept}", listed(&all, 3)))
    }

    /// Says where the data of Apps still is after their purge.
    pub fn describe_remains(entities: &[Self]) -> Option<String> {
        let sites = BTreeSet::from_iter(
            entities.iter().filter_map(|it| Some(it.site.as_ref()?.name.clone())),
        );
        let backups = format!(
            "the backups of Site {} that were taken before the purge keep the App until they expire",
            listed(&Vec::from_iter(sites.iter().cloned()), 3)
        );

        let claims =
            Vec::from_iter(entities.iter().flat_map(|it| it.remaining_claims.iter().cloned()));
        (!sites.is_empty()).then(|| match claims.is_empty() {
            true => backups,
            false => {
                format!("the purge leaves the PVCs {} in place, and {backups}", listed(&claims, 3))
            }
        })
    }

    /// Says how much of the entities' data is in the backup store, and which PVCs are not. Returns `None`
    /// if they have no PVCs.
    pub fn describe_data(entities: &[Self]) -> Option<String> {
        let sum = |field: fn(&Self) -> i64| entities.iter().map(field).sum::<i64>();
        let (all, stored) = (sum(|it| it.claims), sum(|it| it.stored_claims));
        let disks = || entities.iter().flat_map(|entity| &entity.disks);
        let mut parts = vec![];
        if stored > 0 {
            let time = disks().filter_map(|disk| disk.stored_time).min();
            let time = time.map(|time| format!(" as of {time}")).unwrap_or_default();
            let bytes = size(sum(|it| it.stored_bytes));
            parts.push(format!("the backup store has {bytes} of {}{time}", counted(stored, "PVC")));
        }
        if all > stored {
            let names =
                disks().filter(|disk| disk.stored_time.is_none()).map(|disk| disk.claim.clone());
            let names =
                Some(listed(&names.collect::<Vec<_>>(), 3)).filter(|names| !names.is_empty());
            let names = names.map(|names| format!(" ({names})")).unwrap_or_default();
            parts.push(format!(
                "the data of {} exists only on disks{names}, not in the backup store",
                counted(all - stored, "PVC")
            ));
        }
        (all > 0).then(|| parts.join(", and "))
    }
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

/// API requests that depend on a planned entity: on an admission webhook, an aggregated API, a
/// conversion webhook or the parameters of an admission policy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanServed {
    /// The object that registers the server. Example: `ValidatingWebhookConfiguration/label-check`.
    pub name: String,
    /// The requests that depend on the server. Example: `CREATE pods`.
    pub requests: String,
    /// Whether these requests fail while the server is down, which is during the hold and after the
    /// purge.
    pub refused: bool,
}

/// An App in a planned Site.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanApp {
    /// The ID of the App.
    pub id: String,
    /// The namespace of the App.
    pub namespace: String,
    /// The name of the App.
    pub name: String,
    /// The UID of the App.
    pub uid: String,
}

/// The Site that contains a planned App.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanSite {
    /// The name of the Site.
    pub name: String,
    /// The UID of the Site.
    pub uid: String,
}

/// The objects that are deleted with an App: the entries of its `status.objects` that are not
/// orphaned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanApplied {
    /// The number of objects.
    pub count: i64,
    /// The SHA-256 digest of the sorted lines `<apiVersion> <kind> <name> <uid>`, each followed by
    /// a newline. A plan with many Apps is too large to list the objects themselves.
    pub digest: String,
}

/// The deletion progress of an entity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum EntityPhase {
    /// The entity is in the plan and has not been changed.
    #[default]
    Planned,
    /// The entity is held and can be released.
    Held,
    /// The entity is being purged.
    Purging,
    /// The entity has been deleted.
    Purged,
    /// The entity was released: from its hold, or from Reprieve if the action is `Release`.
    Released,
}

/// The totals of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanTotals {
    /// The number of entities.
    pub entities: i64,
    /// The number of namespaces.
    pub namespaces: i64,
    /// The number of Apps.
    pub apps: i64,
    /// The number of objects at the last count.
    pub objects: i64,
    /// The size of the objects, in bytes.
    pub bytes: i64,
}

/// An ID that was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Refusal {
    /// The ID as given in the request.
    pub id: String,
    /// A machine-readable, CamelCase reason for the refusal. Example: `EntityTypeMismatch`.
    pub reason: String,
    /// A human-readable message that says what the ID refers to.
    pub message: String,
}

/// The number of IDs that were refused for one reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RefusalCount {
    /// The reason for the refusal.
    pub reason: String,
    /// The number of IDs.
    pub count: i64,
}

/// What a DeletionRequest does to its targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RequestAction {
    /// Holds the targets for the retention window, then purges them.
    #[default]
    Delete,
    /// Removes the Site and App objects. The namespaces and all other objects stay.
    Release,
    /// Destroys the backups of purged Sites after the retention window.
    Erase,
}

impl RequestAction {
    /// Returns the verb to put before the targets in a message.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Delete => "delete",
            Self::Release => "release",
            Self::Erase => "erase the backups of",
        }
    }
}
