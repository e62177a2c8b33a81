//! The Backup kind: one backup of one Site.

use kube::{CustomResource, KubeSchema, ResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::condition::{Condition, ConditionType, Conditions};
use super::data::BackupData;
use super::hook::HookStatus;
use super::names;
use super::nullable;
use super::reason::Reason;
use super::restore::command::PLUGIN;
use super::snapshots::SnapshotStatus;
use super::time::Time;

/// The Site to back up and the purpose of the backup.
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
    doc = "A Backup saves the objects in the namespaces of one Site to the backup store. The \
         operator verifies the archive by reading it back. A Backup can also take CSI snapshots, \
         and copy the data of the volumes to the backup store.",
    printcolumn(
        name = "Site",
        type_ = "string",
        json_path = ".spec.siteRef.name",
        description = "Name of the Site"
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
        description = "Whether the archive and all copied data were read back"
    ),
    printcolumn(
        name = "Drilled",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Drilled\")].status",
        description = "Whether a drill restored and verified the backup",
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
        description = "Size of the archive in bytes"
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Succeeded\")].message",
        description = "Message of the Succeeded condition",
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
    validation = Rule::new("self.siteRef.name == oldSelf.siteRef.name && (has(self.siteRef.uid) ? self.siteRef.uid : '') == (has(oldSelf.siteRef.uid) ? oldSelf.siteRef.uid : '') && (has(self.siteRef.id) ? self.siteRef.id : '') == (has(oldSelf.siteRef.id) ? oldSelf.siteRef.id : '') && (has(self.purpose) ? self.purpose : 'Manual') == (has(oldSelf.purpose) ? oldSelf.purpose : 'Manual')").message("siteRef and purpose are immutable; only keepUntilTime can be changed"),
    validation = Rule::new("!has(oldSelf.keepUntilTime) || (has(self.keepUntilTime) && timestamp(self.keepUntilTime) >= timestamp(oldSelf.keepUntilTime))").message("keepUntilTime cannot be removed or set to an earlier time")
)]
pub struct BackupSpec {
    /// The Site to back up. Immutable.
    pub site_ref: SiteRef,
    /// Why the backup is taken: `Scheduled`, `BeforeDeletion`, `Manual` or `Drill`. Defaults to
    /// `Manual`. Immutable.
    #[serde(default, deserialize_with = "nullable::or_default")]
    pub purpose: BackupPurpose,
    /// The archive is kept at least until this time. The time can be extended but not shortened. After a purge
    /// of the Site, no backup outlasts the final one, so extend that one or place a legal hold.
    /// Example: `2026-12-24T18:00:00Z`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_until_time: Option<Time>,
}

/// A reference to a Site. The UID and ID distinguish it from a later Site with the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteRef {
    /// The name of the Site.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,
    /// The UID of the Site. If set, a Site with a different UID is not backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub uid: Option<String>,
    /// The ID of the Site. If set, a Site with a different ID is not backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub id: Option<String>,
}

/// Why a backup is taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum BackupPurpose {
    /// Created by the Site's backup schedule.
    Scheduled,
    /// Created by the operator for a DeletionRequest.
    BeforeDeletion,
    /// Created by a user.
    #[default]
    Manual,
    /// Created for a drill.
    Drill,
}

impl Backup {
    /// Returns whether the archive was read back and every digest matched.
    pub fn is_verified(&self) -> bool {
        self.status.as_ref().is_some_and(|s| s.conditions.is_true(ConditionType::Verified))
    }

    /// Returns whether the Backup is in the catalogue without the data of some PVCs or dumps.
    pub fn is_partial(&self) -> bool {
        self.status.as_ref().is_some_and(BackupStatus::is_partial)
    }

    /// The longest wait in the queue that still gives hourly backups on change.
    pub(crate) const MAX_QUEUED_SECONDS: i64 = 3600;

    /// Returns the age of a Backup that is waiting in the queue.
    pub(crate) fn queued_seconds(&self, now: Time) -> Option<i64> {
        let created = Time::from(self.metadata.creation_timestamp.as_ref()?);
        let is_queued = self.status.as_ref()?.conditions.is_true(ConditionType::Queued);
        (is_queued && !self.has_ended()).then(|| now.seconds_since(created))
    }

    /// Returns whether the Backup saves a state that is being repaired.
    pub fn is_safety(&self) -> bool {
        self.spec.purpose == BackupPurpose::Manual
            && self.labels().get(names::LABEL_SAFETY).is_some_and(|value| value == "true")
    }

    /// Returns the only PVCs whose data a safety Backup saves, if it is limited to some.
    pub fn safety_of(&self) -> Option<Vec<&str>> {
        let claims = self.annotations().get(names::ANNOTATION_SAFETY_OF);
        claims.filter(|_| self.is_safety()).map(|claims| claims.split_terminator(',').collect())
    }

    /// Returns why a Backup that was once verified cannot be restored any more.
    pub fn damage(&self) -> Option<&str> {
        let verified = self.status.as_ref()?.conditions.get(ConditionType::Verified)?;
        let reasons = [Reason::ArchiveInvalid, Reason::SnapshotMissing, Reason::DataDamaged];
        reasons.map(Reason::as_str).contains(&verified.reason.as_str()).then_some(&verified.message)
    }

    /// Returns whether the Backup is verified or has failed permanently.
    pub fn has_ended(&self) -> bool {
        self.status.as_ref().is_some_and(BackupStatus::has_ended)
    }
}

impl BackupStatus {
    /// Returns whether the Backup has failed because of its snapshots or copies.
    pub fn lacks_data(&self) -> bool {
        let reasons = [
            Reason::SnapshotFailed,
            Reason::SnapshotUnsupported,
            Reason::DataIncomplete,
            Reason::DataUnsupported,
        ];
        let stalled = self.conditions.get(ConditionType::Stalled);
        stalled.is_some_and(|it| reasons.map(Reason::as_str).contains(&it.reason.as_str()))
    }

    /// Returns whether the Backup is in the catalogue without the data of some PVCs or dumps.
    pub fn is_partial(&self) -> bool {
        self.lacks_data() && self.location.is_some()
    }

    /// Returns whether a hook, a snapshot or a copy has started.
    pub fn has_started(&self) -> bool {
        !self.hooks.is_empty()
            || self.data.as_ref().is_some_and(|data| !data.copies.is_empty())
            || !self.after_snapshot_hooks.is_empty()
            || self.snapshots.iter().any(|snapshot| snapshot.start_time.is_some())
    }

    /// Returns whether the Backup is verified or has failed permanently.
    pub fn has_ended(&self) -> bool {
        [ConditionType::Verified, ConditionType::Stalled]
            .into_iter()
            .any(|type_| self.conditions.is_true(type_))
    }
}

/// The observed state of a Backup.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The `metadata.generation` that this status is based on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The conditions of the Backup. `Succeeded`: the archive is written. `Verified`: the archive
    /// and all copied data were read back. `Encrypted`: reading the archive requires a key.
    /// `Drilled`: a RestoreDrill restored and verified it; the condition names the run.
    /// `SnapshotsReady`: every CSI snapshot can be restored. `DataStored`: every PVC and dump is in
    /// the backup store. `LossDetected`: it lacks much of an earlier backup. `Reconciling` and
    /// `Stalled` report progress.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// The Site at the time of the backup. The Backup can restore only this Site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteRef>,
    /// The path of the archive, relative to the backup store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The root digest of the objects. Backups with the same content have the same digest. Example:
    /// `sha256:…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The number of objects in the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<i64>,
    /// The size of the archive, in bytes. Backups of an unchanged Site share one archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// The public key for the archive's signature. Unset if the archive is not signed. Example:
    /// `ed25519:…`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_by: Option<String>,
    /// The Site's PVCs and how the volume of each is protected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeProtection>,
    /// The range of core API resourceVersions over which the Site was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_versions: Option<ReadVersions>,
    /// The objects that were created, changed or deleted while the Site was being read. If unset,
    /// the archive is a consistent view of the Site at one point in time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_objects: Option<ChangedObjects>,
    /// The results of the Site's `beforeBackup` hooks, including skipped hooks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub hooks: Vec<HookStatus>,
    /// The results of the Site's `afterSnapshot` hooks, including skipped hooks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"])
    )]
    pub after_snapshot_hooks: Vec<HookStatus>,
    /// The CSI snapshots of the Site's PVCs. They are deleted when the backup expires or fails.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<SnapshotStatus>,
    /// The volume data and dumps in the backup store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<BackupData>,
    /// When the most recent drill that restored and verified this backup finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drilled_time: Option<Time>,
    /// The extended `spec.keepUntilTime`, once it is recorded in the backup store. From then on it
    /// applies even if this object is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recorded_keep_until_time: Option<Time>,
    /// When the backup was verified or failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
}

/// The range of core API resourceVersions over which a Site was read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReadVersions {
    /// The resourceVersion of the first list request. Example: `48211`.
    pub first: String,
    /// The resourceVersion of the last list request, from the second pass that checks for changes.
    pub last: String,
}

/// The objects that were created, changed or deleted while a Site was being read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ChangedObjects {
    /// The number of objects.
    pub count: i64,
    /// The first 10 objects. Example: `ConfigMap/acme/settings`.
    #[schemars(length(max = 10))]
    pub first: Vec<String>,
}

/// A PVC and the protection of its volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeProtection {
    /// The PVC, as `namespace/name`.
    pub claim: String,
    /// How the volume is protected: `RetainedDisk`, `Snapshot` or `None`. The recycle bin does not
    /// count, because its window can end before the backup expires.
    pub protection: Protection,
    /// The name of the VolumeSnapshot in the PVC's namespace. Set if `protection` is `Snapshot`,
    /// unless the Backup took the snapshot itself. See `status.snapshots` for those.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// The time of the PVC's data in the backup store. Unset if the store has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_time: Option<Time>,
}

impl VolumeProtection {
    /// Returns whether deleting the PVC would destroy the only copy of its data.
    pub fn is_unprotected(&self) -> bool {
        self.protection == Protection::None && self.stored_time.is_none()
    }
}

/// How the data of a volume is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Protection {
    /// The volume is retained, because its reclaim policy is `Retain`.
    RetainedDisk,
    /// The volume may be deleted, but it has a ready CSI VolumeSnapshot whose content has the
    /// deletion policy `Retain`.
    Snapshot,
    /// The volume is deleted with its PVC, or when it leaves the recycle bin. See `storedTime` for a copy in the backup store.
    None,
}

/// A backup that does not expire until a user releases it, because a later backup lacks much of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HeldBackup {
    /// The name of the held backup.
    pub name: String,
    /// When the backup was taken. A Restore with this `atTime` uses it.
    pub time: Time,
    /// The number of objects in the backup.
    pub objects: i64,
    /// Why the backup is held: `ObjectsLost`, `VolumeLost` or `RestoreIncomplete`.
    pub reason: String,
    /// What the later backup lacks, and the command that brings it back.
    pub message: String,
}

impl HeldBackup {
    /// Describes the loss, with the commands that restore and release the backup.
    pub fn describe(&self) -> String {
        let Self { name, message, .. } = self;
        format!(
            "{message}. The backup {name} does not expire. To let it expire: {PLUGIN} backup release {name}"
        )
    }

    /// Returns the reason to report in a condition.
    pub fn reason(&self) -> Reason {
        let others = [Reason::VolumeLost, Reason::RestoreIncomplete];
        others.into_iter().find(|it| it.as_str() == self.reason).unwrap_or(Reason::ObjectsLost)
    }
}
