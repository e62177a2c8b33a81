//! Backup: one backup of one site.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::blank;
use super::condition::{Condition, ConditionType, Conditions};
use super::hook::HookStatus;
use super::reason::Reason;
use super::restore::restore_site_command;
use super::time::Time;

/// Which site to back up, and why.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "reprieve.dev",
    version = "v1alpha1",
    kind = "Backup",
    plural = "backups",
    shortname = "bkp",
    category = "reprieve",
    status = "BackupStatus",
    derive = "PartialEq",
    selectable = ".status.site.id",
    doc = "One backup of one site: everything in its namespaces, in the object store, read back after it was written. Volume contents are not in it.",
    printcolumn(
        name = "Site",
        type_ = "string",
        json_path = ".spec.siteRef.name",
        description = "The site"
    ),
    printcolumn(
        name = "Purpose",
        type_ = "string",
        json_path = ".spec.purpose",
        description = "Scheduled, BeforeDeletion, Manual or Drill"
    ),
    printcolumn(
        name = "Verified",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Verified\")].status",
        description = "Read back, and every digest matched"
    ),
    printcolumn(
        name = "Drilled",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Drilled\")].status",
        description = "Restored by a drill and compared",
        priority = "1"
    ),
    printcolumn(
        name = "Objects",
        type_ = "integer",
        json_path = ".status.objects",
        description = "Number of objects"
    ),
    printcolumn(
        name = "Bytes",
        type_ = "integer",
        json_path = ".status.bytes",
        description = "Size in the store, in bytes"
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Succeeded\")].message",
        description = "What happened",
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
    validation = Rule::new("self.siteRef.name == oldSelf.siteRef.name && (has(self.siteRef.uid) ? self.siteRef.uid : '') == (has(oldSelf.siteRef.uid) ? oldSelf.siteRef.uid : '') && (has(self.siteRef.id) ? self.siteRef.id : '') == (has(oldSelf.siteRef.id) ? oldSelf.siteRef.id : '') && (has(self.purpose) ? self.purpose : 'Manual') == (has(oldSelf.purpose) ? oldSelf.purpose : 'Manual')").message("a Backup is of one site for one purpose: only keepUntilTime may change"),
    validation = Rule::new("!has(oldSelf.keepUntilTime) || (has(self.keepUntilTime) && timestamp(self.keepUntilTime) >= timestamp(oldSelf.keepUntilTime))").message("keepUntilTime may only grow")
)]
pub struct BackupSpec {
    /// The site.
    pub site_ref: SiteRef,
    /// Why the backup is made: `Scheduled`, `BeforeDeletion`, `Manual` (the default) or `Drill`.
    #[serde(default, deserialize_with = "blank::or_default")]
    pub purpose: BackupPurpose,
    /// Until when the archive is kept at least; it may only grow. Example: `2026-12-24T18:00:00Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_until_time: Option<Time>,
}

/// A Site, and what tells it from a later one of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteRef {
    /// Name of the Site.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
    /// UID of the Site. When given, a Site of another UID is not backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub uid: Option<String>,
    /// The platform's id of the Site. When given, a Site of another id is not backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub id: Option<String>,
}

/// Why a backup is made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum BackupPurpose {
    /// By the Site's schedule.
    Scheduled,
    /// For a DeletionRequest, by the operator.
    BeforeDeletion,
    /// By a person.
    #[default]
    Manual,
    /// For a drill.
    Drill,
}

impl Backup {
    /// Whether it was read back, and every digest matched.
    pub fn is_verified(&self) -> bool {
        self.status.as_ref().is_some_and(|s| s.conditions.is_true(ConditionType::Verified))
    }

    /// Whether it was verified, or can never be made.
    pub fn has_ended(&self) -> bool {
        self.status.as_ref().is_some_and(BackupStatus::has_ended)
    }
}

impl BackupStatus {
    /// Whether the Backup was verified, or can never be made.
    pub fn has_ended(&self) -> bool {
        [ConditionType::Verified, ConditionType::Stalled]
            .into_iter()
            .any(|type_| self.conditions.is_true(type_))
    }
}

/// What is known of a Backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The generation of the spec that this status was made from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The conditions, one of each type: `Succeeded` (written), `Verified` (read back, and every
    /// digest and count matched), `Encrypted` (who can read the store cannot read the backup),
    /// `Drilled` (restored into scratch namespaces by a RestoreDrill, read back and equal: since
    /// when, and by which run), `LossDetected` (it lacks much of what an earlier backup has),
    /// `Reconciling`, `Stalled`.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The Site that was backed up, as it was. A restore is of this site alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteRef>,
    /// Where the archive lies, relative to the operator's store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The root digest over the objects. Equal content has an equal digest. Example: `sha256:…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// Number of objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<i64>,
    /// Size of the archive that has its objects, in bytes. Backups of a site that has not changed share one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// The key that signed the archive, by its public half. Absent: none did. Example: `ed25519:…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_by: Option<String>,
    /// The claims of the site, and how each disk is protected: the archive has no volume contents.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeProtection>,
    /// At which resourceVersions of the core API the site was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_versions: Option<ReadVersions>,
    /// What came, went or was changed while it was read. Absent: nothing did, and the archive is
    /// the site as it was at one moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_objects: Option<ChangedObjects>,
    /// The `beforeBackup` hooks of the Site that were run for it, or were not to be run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub hooks: Vec<HookStatus>,
    /// When a RestoreDrill ended that restored it, read it back and found it equal; the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drilled_time: Option<Time>,
    /// The raised `spec.keepUntilTime`, once it is recorded in the store. From then on it holds even if
    /// this object is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_keep_until_time: Option<Time>,
    /// When the backup was verified, or had failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
}

/// Between which resourceVersions of the core API a site was read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReadVersions {
    /// Of the first list. Example: `48211`.
    pub first: String,
    /// Of the last list, when everything was looked at a second time.
    pub last: String,
}

/// Objects that came, went or were changed while a site was read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ChangedObjects {
    /// How many.
    pub count: i64,
    /// The first ten of them. Example: `ConfigMap/acme/settings`.
    #[schemars(length(max = 10))]
    pub first: Vec<String>,
}

/// A claim and how its disk is protected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeProtection {
    /// The claim, as `namespace/name`.
    pub claim: String,
    /// How its disk is protected.
    pub protection: Protection,
    /// Of `Snapshot`: the VolumeSnapshot, in the claim's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
}

/// How a disk is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Protection {
    /// The disk itself is kept: its volume's reclaim policy is `Retain`.
    RetainedDisk,
    /// The disk may go, and the content of a CSI VolumeSnapshot of it that is ready stays: its
    /// deletion policy is `Retain`.
    Snapshot,
    /// Not at all: the disk goes with its claim.
    None,
}

/// A backup that does not expire until a person releases it, because a later backup lacks much of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HeldBackup {
    /// The name of the held backup.
    pub name: String,
    /// When it was taken. A Restore with this `atTime` uses it.
    pub time: Time,
    /// The number of objects in it.
    pub objects: i64,
    /// `ObjectsLost`, `VolumeLost` or `RestoreIncomplete`.
    pub reason: String,
    /// What the later backup lacks.
    pub message: String,
}

impl HeldBackup {
    /// Describes the loss, with the commands that restore and release the backup.
    pub fn describe(&self, site_id: &str) -> String {
        let Self { name, time, message, .. } = self;
        format!(
            "{message}. The backup {name} does not expire. To restore from it: {}. To let it expire: kubectl reprieve backup release {name}",
            restore_site_command(site_id, Some(*time))
        )
    }

    /// The reason, as a condition reports it.
    pub fn reason(&self) -> Reason {
        let others = [Reason::VolumeLost, Reason::RestoreIncomplete];
        others.into_iter().find(|it| it.as_str() == self.reason).unwrap_or(Reason::ObjectsLost)
    }
}
