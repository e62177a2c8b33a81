//! The Site kind: a tenant's namespaces and everything in them.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use super::backup::HeldBackup;
use super::condition::Condition;
use super::{names, nullable};

use super::data::StoredVolume;
use super::history::SiteHistory;
use super::hook::{Hooks, RestoreHooks};
use super::legal_hold::{LegalHold, LegalHoldStatus};
use super::notifier::contact;
use super::references::{NamespaceRef, ObjectRef, PlanBackup};
use super::restore::drill::DrillOutcome;
use super::restore::health::{HealthState, TenantHealth};
use super::restore::report::{EstimateBasis, StageEstimate, is_none};
use super::saved::{SavedFiles, SavedObjects};
use super::serving::{Reach, Serving};
use super::snapshots::SiteData;
use super::time::Time;
use super::volumes::{ClaimContent, ClaimRule, RestoredVolume};

/// The desired state of a Site.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "reprieve.dev",
    version = "v1alpha1",
    kind = "Site",
    plural = "sites",
    shortname = "site",
    category = "reprieve",
    status = "SiteStatus",
    derive = "PartialEq",
    selectable = ".spec.id",
    doc = "A Site is one tenant's namespaces and everything in them, regardless of who created the \
         objects. To delete it, create a DeletionRequest instead of running `kubectl delete`.",
    validation = Rule::new("self.metadata.name.matches('^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$')").message("metadata.name must be a DNS label of at most 63 characters, because it is also the \
         default namespace name"),
    validation = Rule::new("(has(self.spec.namespaces) ? self.spec.namespaces : [self.metadata.name]).all(n, n != 'default' && n != 'reprieve-system' && !n.startsWith('kube-'))").message("the namespaces default, reprieve-system and kube-* are reserved; set another namespace \
         in spec.namespaces"),
    validation = Rule::new("(has(oldSelf.spec.namespaces) ? oldSelf.spec.namespaces : [oldSelf.metadata.name]).all(n, n in (has(self.spec.namespaces) ? self.spec.namespaces : [self.metadata.name]) || !(has(self.status) && has(self.status.namespaces) && self.status.namespaces.exists(held, held.name == n)))").message("a namespace cannot be removed from spec.namespaces; it leaves a Site only through a \
         DeletionRequest; to keep its objects, use the action Release"),
    printcolumn(name = "Id", type_ = "string", json_path = ".spec.id", description = "ID of the Site in your platform"),
    printcolumn(name = "Tenant", type_ = "string", json_path = ".spec.tenant.name", description = "Name of the tenant"),
    printcolumn(name = "State", type_ = "string", json_path = ".status.state", description = "Active, AwaitingRestore, PendingDeletion, Purging, Restoring or Degraded"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status", description = "Whether the Site matches its spec"),
    printcolumn(name = "Serving", type_ = "string", json_path = ".status.serving.state", description = "Serving, Down, AtRisk, Held, Asleep or Unknown"),
    printcolumn(name = "Apps", type_ = "integer", json_path = ".status.inventory.apps", description = "Number of Apps"),
    printcolumn(name = "Last Backup", type_ = "date", json_path = ".status.lastBackup.verifiedTime", description = "Time since the newest backup was verified", priority = "1"),
    printcolumn(name = "Last Drill", type_ = "string", json_path = ".status.lastDrill.outcome", description = "Outcome of the Site's last drill: Succeeded or Failed", priority = "1"),
    printcolumn(name = "Saved Files", type_ = "date", json_path = ".status.savedFiles.time", description = "Age of the oldest copy or snapshot in the newest verified backup", priority = "1"),
    printcolumn(name = "Unsaved PVCs", type_ = "integer", json_path = ".status.savedFiles.unsavedClaims", description = "Number of PVCs whose files are not in that backup", priority = "1"),
    printcolumn(name = "Cause", type_ = "string", json_path = ".status.serving.cause", description = "Why the tenant does not serve", priority = "1"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].message", description = "Message of the Ready condition", priority = "1"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp", description = "Time since creation")
)]
#[serde(rename_all = "camelCase")]
pub struct SiteSpec {
    /// The ID of the Site in your platform: an opaque string of 1 to 253 printable ASCII characters
    /// without spaces. Must be unique across all Sites and Apps. Immutable. Example: `site-4711`.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[!-~]+$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("id is immutable"))]
    pub id: String,
    /// The customer that the Site belongs to.
    pub tenant: Tenant,
    /// The restore priority, 0 to 1000. Sites with higher values are restored first. Defaults to
    /// 100.
    #[serde(default = "default_priority", deserialize_with = "priority")]
    #[schemars(range(min = 0, max = 1000))]
    pub priority: i32,
    /// The namespaces of the Site, 1 to 16. Defaults to one namespace with the Site's name. You can
    /// add namespaces, but you can remove only those that the Site never acquired. An existing
    /// namespace is adopted only if its `reprieve.dev/adopt` annotation is the Site's name.
    /// Example: `["acme", "acme-jobs"]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 16),
        inner(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub namespaces: Option<Vec<String>>,
    /// The DeletionPolicy that applies to the Site and its Apps. Defaults to the policy named
    /// `default`.
    #[serde(default = "default_policy", deserialize_with = "policy")]
    pub policy_ref: ObjectRef,
    /// The backup schedule and how long backups are kept. If unset, the Site is backed up daily. Those
    /// backups are kept for 30 days, and other backups until their `keepUntilTime`.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub backup: Option<BackupSchedule>,
    /// Jobs that run before backups and after restores, for example to dump a database or reconnect
    /// integrations.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub hooks: Option<Hooks>,
    /// Overrides which kinds have their `status` restored. By default, the status of custom
    /// resources is restored. The status of built-in kinds is not, because their controllers
    /// rebuild it. Example: `[{"group": "example.com", "kind": "Database", "restore": false}]`.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(
        length(max = 64),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["group", "kind"])
    )]
    pub restore_status: Vec<StatusRule>,
    /// Declares which PVCs may be restored empty. The first matching rule applies. A PVC without a
    /// rule is `Data`. Example: `[{"name": "cache-*", "content": "Scratch"}]`.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
    pub claims: Vec<ClaimRule>,
    /// How backups protect the data in the Site's volumes. Example: `{"snapshots": true}`.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub data: Option<SiteData>,
    /// Preserves the Site. No DeletionRequest for it or its Apps proceeds, and none of its backups
    /// expires. Removing a hold requires the RBAC verb `lift-hold`. Use `kubectl reprieve legal-hold`, because
    /// a hold that is only omitted raises an alert, and one that is replaced is kept. Example:
    /// `{"reason": "case 2026-117"}`.
    #[serde(
        default,
        deserialize_with = "nullable::given",
        skip_serializing_if = "Option::is_none"
    )]
    pub legal_hold: Option<LegalHold>,
    /// Declares that the tenant is switched off on purpose. It then does not count as down, whatever happens to its
    /// workloads, Services and routes. Reprieve stops nothing, and still reports lost data. Defaults to false.
    #[serde(
        default,
        deserialize_with = "nullable::or_default",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub asleep: bool,
}

/// Whether the status of a kind is restored with its objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StatusRule {
    /// The API group. The empty string is the core group. Example: `example.com`.
    #[schemars(length(max = 253))]
    pub group: String,
    /// The kind, spelled as in a manifest. Example: `Database`.
    #[schemars(length(min = 1, max = 63))]
    pub kind: String,
    /// Whether to restore the status. If true, objects that had run to completion are also
    /// restored. They briefly have no status, so their controller may run them again.
    pub restore: bool,
}

/// The backup schedule of a Site, in CronJob syntax. Backups pause while the Site is held, is being
/// restored or has lost a namespace. One backup then replaces all missed ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupSchedule {
    /// The schedule in cron format (minute, hour, day of month, month, day of week), or a macro
    /// such as `@daily`. Each Site starts after a fixed delay of at most a tenth of the interval
    /// and at most 30 minutes. `none` turns scheduled backups off. Example: `0 3 * * *`.
    #[schemars(length(min = 1, max = 253))]
    pub schedule: String,
    /// The IANA time zone of the schedule. Defaults to `Etc/UTC`. Example: `Europe/Berlin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// If true, neither scheduled backups nor backups on change start. Defaults to false.
    #[serde(default)]
    pub suspend: bool,
    /// The minimum time to keep each backup, in seconds, from one hour to ten years. The newest
    /// verified backup of an existing Site is always kept. With the schedule `none`, it applies only to automatic
    /// backups. Defaults to 2592000 (30 days).
    #[serde(default = "default_keep_seconds")]
    #[schemars(range(min = 3600, max = 315_360_000))]
    pub keep_seconds: i64,
}

impl Default for BackupSchedule {
    fn default() -> Self {
        Self {
            schedule: Self::DEFAULT.to_owned(),
            time_zone: None,
            suspend: false,
            keep_seconds: default_keep_seconds(),
        }
    }
}

impl BackupSchedule {
    /// The schedule of a Site that sets none.
    pub const DEFAULT: &str = "@daily";

    /// Whether this value of `schedule` turns scheduled backups off.
    pub fn is_off(schedule: &str) -> bool {
        schedule.trim().eq_ignore_ascii_case("none")
    }

    /// Returns the schedule and its time zone for display.
    pub fn words(&self) -> String {
        let zone = self.time_zone.as_deref().unwrap_or("Etc/UTC");
        format!("{} {}", self.schedule.trim(), zone.trim())
    }
}

pub(crate) fn default_keep_seconds() -> i64 {
    2_592_000
}

/// The customer that a Site belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tenant {
    /// The display name of the tenant. Example: `Acme Corp`.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The contacts to notify about the Site, at most 16. Each is an e-mail address, a webhook URL,
    /// or an object with more details. Backups include the contacts, so they are available after
    /// the Site is deleted. Example: `["ops@acme.example", {"email": "ann@acme.example", "name":
    /// "Ann", "language": "de", "timeZone": "Europe/Berlin"}]`.
    #[serde(
        default,
        deserialize_with = "contact::deserialize",
        serialize_with = "contact::serialize",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 16), transform = contact::schema)]
    pub contacts: Vec<String>,
}

fn default_priority() -> i32 {
    100
}

fn priority<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
    Ok(nullable::given(deserializer)?.unwrap_or_else(default_priority))
}

fn default_policy() -> ObjectRef {
    ObjectRef { name: names::DEFAULT_POLICY.to_owned() }
}

fn policy<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ObjectRef, D::Error> {
    Ok(nullable::given(deserializer)?.unwrap_or_else(default_policy))
}

impl SiteSpec {
    /// Returns the schedule in force, unless it is turned off. It may be suspended.
    pub fn schedule(&self) -> Option<BackupSchedule> {
        let backup = self.backup.clone().unwrap_or_default();
        (!BackupSchedule::is_off(&backup.schedule)).then_some(backup)
    }

    /// Returns after how long a backup without its own time expires. Only a schedule that the Site names sets that.
    pub fn keep_seconds(&self) -> Option<i64> {
        self.backup.as_ref().and(self.schedule()).map(|it| it.keep_seconds)
    }

    /// Returns whether `spec.claims` declares a PVC, given as `namespace/name`, as disposable.
    pub fn is_scratch(&self, claim: &str) -> bool {
        let (namespace, name) = claim.split_once('/').unwrap_or_default();
        ClaimRule::content_of(&self.claims, namespace, name) == Some(ClaimContent::Scratch)
    }

    /// Returns whether `spec.data.exclude` lists a PVC, given as `namespace/name`.
    pub fn excludes(&self, claim: &str) -> bool {
        self.data.as_ref().is_some_and(|data| data.excludes(claim))
    }
}

impl Site {
    /// Returns the operator's last verdict.
    pub fn serving(&self) -> Option<&Serving> {
        self.status.as_ref()?.serving.as_ref()
    }

    /// Returns how requests have reached the tenant. Starting empty accepts the loss of all that.
    pub fn known_reach(&self) -> Option<Reach> {
        let last = self.serving()?;
        let is_accepted =
            last.state == HealthState::Down && self.history().own_since() >= Some(last.since);
        if is_accepted { None } else { last.reach }
    }

    pub fn is_flagged(&self) -> bool {
        self.serving().is_some_and(|it| it.state.is_trouble())
    }

    /// Like [`Self::serving`], but a Site without a verdict is `Unknown`.
    pub fn health(&self) -> TenantHealth {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        let unjudged = || TenantHealth {
            site: name.to_owned(),
            state: HealthState::Unknown,
            since: None,
            cause: "the operator has not judged it yet".to_owned(),
            entries: vec![],
            next_step: None,
        };
        self.serving().map_or_else(unjudged, |it| it.health(name))
    }
}

/// The observed state of a Site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteStatus {
    /// The `metadata.generation` that this status is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// A one-word summary for display. Automation should read the conditions instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<SiteState>,
    /// When the Site retires. Set together with the condition `Retiring`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retire_time: Option<Time>,
    /// The conditions of the Site: `Ready`, `Serving`, `Reconciling`, `Stalled` and `BackupCurrent`.
    /// `LossDetected` is present while a backup is held, and `DataRestored` while volume data is
    /// missing. `BackupScheduled`, `HooksValid` and `ContactsValid` report on the Site's schedule,
    /// hooks and contacts, if it has them.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Whether the tenant serves, since when, and why not. The condition `Serving` repeats it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving: Option<Serving>,
    /// The namespaces of the Site, with their UIDs. A deleted namespace stays in this list so that
    /// its loss is detected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub namespaces: Vec<NamespaceRef>,
    /// The deletion in progress, if any. Only the operator can write this field, and the guard
    /// relies on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion: Option<Deletion>,
    /// Set once `spec.legalHold` is recorded in the backup store and enforced by the guard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub legal_hold: Option<LegalHoldStatus>,
    /// Set if a DELETE of this Site bypassed the guard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unexpected_delete: Option<UnexpectedDelete>,
    /// The restore in progress, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<SiteRestore>,
    /// The most recent restore of the Site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_restore: Option<LastRestore>,
    /// The PVCs whose data could not be restored, at most 100. An entry stays until a Restore finds
    /// the data or accepts its loss.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_volumes: Vec<RestoredVolume>,
    /// The PersistentVolumes of the deleted PVCs in the recycle bin, at most the newest 32.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub binned_volumes: Vec<String>,
    /// The newest 20 backups that do not expire until a user releases them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_backups: Vec<HeldBackup>,
    /// The hooks of the current restore, or of the last restore that ran hooks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_hooks: Option<RestoreHooks>,
    /// The number of Apps and objects in the Site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inventory: Option<Inventory>,
    /// The newest verified backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<LastBackup>,
    /// The PVCs whose data is in the backup store, as of the newest verified backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stored_volumes: Vec<StoredVolume>,
    /// How old the saved files are, and how many PVCs have none. Unset for a Site without volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_files: Option<SavedFiles>,
    /// What `backupOnChange` compares the Site's objects with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_objects: Option<SavedObjects>,
    /// The result of the last drill that included the Site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_drill: Option<LastDrill>,
    /// The scheduled time of the last scheduled backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_schedule_time: Option<Time>,
    /// When the next scheduled backup starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_backup_time: Option<Time>,
    /// True if the operator has handled the `reprieve.dev/start-empty` annotation. To apply the
    /// annotation to a later loss, remove it and set it again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub started_empty: bool,
    /// The part of the ID's past that is the Site's own. It matters only if the ID was used before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<SiteHistory>,
    /// The Site's last 10 DeletionPolicies, oldest first. The journal covers each period only as far as its
    /// policy did.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<PolicyPeriod>,
}

/// A DeletionPolicy that a Site has had.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PolicyPeriod {
    /// The name of the policy.
    pub name: String,
    /// When the Site moved to another one. Unset for the current policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_time: Option<Time>,
}

/// A one-word summary of the state of a Site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum SiteState {
    /// The Site is in service and matches its spec.
    Active,
    /// The backup store has backups with this ID, so the Site is waiting for a Restore.
    AwaitingRestore,
    /// The Site is held for deletion. It is intact and can be released immediately.
    PendingDeletion,
    /// The Site is being purged. Only a Restore can recover it.
    Purging,
    /// The Site is being restored.
    Restoring,
    /// The Site does not match its spec. See the `Ready` condition.
    Degraded,
}

/// A deletion in progress, as recorded in the status of the Site or App.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Deletion {
    /// The DeletionRequest that holds or purges the entity.
    pub request_ref: ObjectRef,
    /// The UID of the DeletionRequest.
    pub request_uid: String,
    /// The phase of the deletion. A `Held` entity can be released. A `Purging` entity cannot.
    pub phase: DeletionPhase,
    /// When the retention window ends. Unset until the window starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_end_time: Option<Time>,
}

/// The phase of an entity's deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPhase {
    /// The entity is intact and can be released immediately.
    Held,
    /// The entity is being purged.
    Purging,
    /// The entity is being released from Reprieve. Its namespaces and their objects stay.
    Releasing,
}

/// A DELETE that bypassed the guard without a DeletionRequest. Kubernetes cannot undo a DELETE, so
/// the finalizer keeps the entity until approvers decide. Unless they approve the deletion, the
/// entity is recreated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnexpectedDelete {
    /// The DeletionRequest that the operator created for this DELETE. Cancel, reject or delete it
    /// to keep the entity. Unset if no request could be created, in which case the entity is
    /// recreated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_ref: Option<ObjectRef>,
    /// When the operator detected the DELETE.
    pub observed_time: Time,
}

/// A restore in progress, as recorded in the status of the Site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteRestore {
    /// The Restore that is restoring the Site.
    pub restore_ref: ObjectRef,
    /// The current stage: `Queued`, `Creating`, `FillingVolumes`, `WaitingForReady`, `Verifying`,
    /// `RunningHooks` or `Stopped`. `Stopped` means that the Restore ended before the Site was
    /// complete, and `message` says how to resume.
    pub stage: String,
    /// The Site's position in the Restore's queue, starting at 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<i64>,
    /// The number of Sites in the Restore's queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub places: Option<i64>,
    /// The name of the Backup that is being restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// Why the restore stopped, and how to resume it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The number of restored objects.
    pub objects_done: i64,
    /// The number of objects in the backup.
    pub objects_total: i64,
    /// The estimate of when the Site will be restored. Unset if there is no data for
    /// an estimate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimated_completion_time: Option<Time>,
    /// That estimate, with a margin of half the remaining time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_later_than_time: Option<Time>,
    /// The data that the estimates are based on. Unset if there is no estimate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimate_basis: Option<EstimateBasis>,
    /// The estimated completion time of each remaining stage: `Queue`, `Create`, `WaitForReady` and
    /// `Verify`. `Create` includes filling volumes. Stages without an estimate are omitted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 4))]
    pub stages: Vec<StageEstimate>,
    /// The namespaces and UIDs that the Site had recorded when the restore started. A namespace
    /// that does not exist with this UID was lost. Unset if the Site itself was deleted and is
    /// being restored completely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub before: Option<Vec<NamespaceRef>>,
}

/// A finished restore whose objects were read back and match the backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LastRestore {
    /// The Restore that restored the Site.
    pub restore_ref: ObjectRef,
    /// The UID of the Restore.
    pub restore_uid: String,
    /// The number of objects that were read back and match the backup.
    pub objects: i64,
    /// The number of objects that could not be restored. The Restore lists them. Omitted if zero.
    #[serde(default, skip_serializing_if = "is_none")]
    pub left_out: i64,
    /// How many of those only ask for a check of data that is not from one instant. Omitted if zero.
    #[serde(default, skip_serializing_if = "is_none")]
    pub unchecked: i64,
    /// The backup that was restored. If objects were left out, the next Restore takes them from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<PlanBackup>,
    /// When the restore was verified.
    pub verified_time: Time,
}

/// The contents of a Site. The operator counts them every ten minutes, and within seconds after an
/// App is created, is deleted or becomes ready.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Inventory {
    /// The number of Apps.
    pub apps: i64,
    /// The number of ready Apps.
    pub apps_ready: i64,
    /// The number of objects that a backup of the Site would contain. Objects that controllers
    /// derive from others are not counted.
    pub objects: i64,
    /// The size of these objects as uncompressed JSON, in bytes. Volume data is not included.
    pub bytes: i64,
    /// When the contents were counted. A later count with the same result does not update this
    /// time.
    pub counted_time: Time,
}

/// The newest verified backup of a Site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LastBackup {
    /// The name of the Backup.
    pub name: String,
    /// When the backup was verified.
    pub verified_time: Time,
    /// The number of objects in the backup.
    pub objects: i64,
}

/// The result of the last drill that included a Site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LastDrill {
    /// The name of the RestoreDrill.
    pub name: String,
    /// The name of the Backup that was tested.
    pub backup: String,
    /// When the run finished.
    pub time: Time,
    /// Whether the Site was restored and verified: `Succeeded` or `Failed`.
    pub outcome: DrillOutcome,
}

/// The [`SiteRestore::stage`] of a Site whose Restore ended before the Site was complete.
pub const RESTORE_STOPPED: &str = "Stopped";

impl LastRestore {
    /// The number of objects that the tenant lacks.
    pub fn missing(&self) -> i64 {
        self.left_out - self.unchecked
    }
}

impl SiteRestore {
    /// Describes the state of the restore for the Site's conditions.
    pub fn in_words(&self) -> String {
        let Self { restore_ref, objects_done, objects_total, .. } = self;
        let name = &restore_ref.name;
        if self.stage == RESTORE_STOPPED {
            let message = self.message.as_deref().unwrap_or("create a new Restore for this Site");
            return format!(
                "Restore {name} ended after restoring {objects_done} of {objects_total} objects: \
                 {message}"
            );
        }
        match self.place.zip(self.places) {
            Some((place, places)) => {
                format!("being restored by Restore {name}, queue position {place} of {places}")
            }
            None => format!("being restored by Restore {name}"),
        }
    }
}

impl Site {
    /// Returns the history in the Site's status.
    pub fn history(&self) -> &SiteHistory {
        self.status.as_ref().and_then(|it| it.history.as_ref()).unwrap_or(SiteHistory::UNBROKEN)
    }

    /// Returns `status.policies`, including a move that the status does not have yet.
    pub fn policies(&self, now: Time) -> Vec<PolicyPeriod> {
        const KEPT: usize = 10;
        let mut all = self.status.as_ref().map(|it| it.policies.clone()).unwrap_or_default();
        let name = &self.spec.policy_ref.name;
        if all.last().is_some_and(|it| it.name == *name) {
            return all;
        }

        all.iter_mut().for_each(|it| _ = it.until_time.get_or_insert(now));
        all.push(PolicyPeriod { name: name.clone(), until_time: None });
        all.split_off(all.len().saturating_sub(KEPT))
    }

    /// Describes a held backup. That of an earlier Site with the ID gets no command to restore it.
    pub fn describe_held(&self, held: &HeldBackup) -> String {
        match self.history().owns(held.time) {
            true => held.describe(),
            false => format!(
                "the backup {0} of an earlier Site with this ID does not expire. To let it expire: \
                 kubectl reprieve backup release {0}",
                held.name
            ),
        }
    }

    /// Returns the Site's hooks.
    pub fn hooks(&self) -> Hooks {
        self.spec.hooks.clone().unwrap_or_default()
    }

    /// Returns the names of the Site's namespaces: `spec.namespaces`, or the Site's name if that is
    /// unset.
    pub fn namespace_names(&self) -> Vec<String> {
        match &self.spec.namespaces {
            Some(names) if !names.is_empty() => names.clone(),
            _ => vec![self.metadata.name.clone().unwrap_or_default()],
        }
    }
}
