//! The observed state that a Backup decision is based on, and the outcome of a backup attempt.

use std::sync::Arc;

use serde_json::Value;

use crate::kinds::BackupPurpose;
use crate::kinds::{
    Backup, BackupStatus, ChangedObjects, Deletion, DeletionPhase, HeldBackup, KeepBackups,
    ReadVersions, Reason, Site, StoredVolume, Time, VolumeProtection,
};

#[derive(Clone, Debug)]
pub struct Facts {
    /// Its status can have steps that are not saved yet.
    pub backup: Backup,
    /// The status that the API server has.
    pub saved_status: Option<BackupStatus>,
    pub site: Option<Site>,
    /// The raw Site for the archive, including fields that this release does not know.
    pub site_object: Arc<Value>,
    /// Whether the Site or its policy turns on snapshots.
    pub takes_snapshots: bool,
    /// Whether the Site, its policy or a DeletionRequest wants the volume data in the store.
    pub stores_data: bool,
    /// Whether the snapshot of a copy stays until the next one is ready.
    pub keeps_base: bool,
    /// Whether the policy has `backupOnChange`.
    pub saves_changes: bool,
    pub keep_backups: KeepBackups,
    /// Whether the same DeletionRequest has an earlier Backup of this Site that runs its hooks.
    pub has_earlier_backup: bool,
    /// The namespaces in the Site's spec that it owns. The spec can name another tenant's by mistake.
    pub owned: Vec<String>,
    /// The holds on the Site's Apps. Read only if backups of the Site run hooks.
    pub held_apps: Vec<Deletion>,
    /// The last verified backup of the Site.
    pub last: Option<Backup>,
    /// A random token that identifies this attempt.
    pub attempt: String,
    /// The API server's time. `None` if the Backup has finished, because it is not needed then.
    pub api_time: Option<Time>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Verified(Box<BackupResult>),
    /// The archive was written, but failed verification.
    NotVerified(Box<BackupResult>, String),
    Failed(Reason, String),
}

#[derive(Clone, Debug, PartialEq)]
pub struct BackupResult {
    /// The earlier backup that is held because this one lacks much of it.
    pub loss: Option<HeldBackup>,
    /// All held backups of the Site.
    pub held: Vec<HeldBackup>,
    pub location: String,
    pub digest: String,
    /// The digest that ignores routine changes, if it was computed.
    pub content: Option<String>,
    pub objects: i64,
    pub bytes: i64,
    /// The Backup whose archive contains the objects, if none has changed since.
    pub same_as: Option<String>,
    pub volumes: Vec<VolumeProtection>,
    pub stored_volumes: Vec<StoredVolume>,
    /// Descriptions of the PVCs that have lost their volume.
    pub lost_volumes: Vec<String>,
    /// Describes each Pod's set of PVCs that is not from one instant.
    pub saved_separately: Vec<String>,
    pub versions: ReadVersions,
    pub changed: ChangedObjects,
    /// The key that signed the archive.
    pub signed_by: Option<String>,
    /// The number of encryption recipients. Zero means that the archive is not encrypted.
    pub recipients: usize,
}

impl Facts {
    /// Returns the Restore that cannot wait for this Backup.
    pub fn stopped_for(&self) -> Option<&String> {
        self.backup.metadata.annotations.as_ref()?.get(crate::kinds::names::ANNOTATION_STOPPED_FOR)
    }

    pub fn is_site_purging(&self) -> bool {
        let deletion = self.site.as_ref().and_then(|site| site.status.as_ref()?.deletion.as_ref());
        deletion.is_some_and(|it| it.phase != DeletionPhase::Held)
    }

    /// Whether the Backup is meant to save the data of a PVC, given as `namespace/name`.
    pub fn wants(&self, claim: &str) -> bool {
        let by_site = |site: &Site| !site.spec.is_scratch(claim) && !site.spec.excludes(claim);
        self.backup
            .safety_of()
            .map_or(self.site.as_ref().is_some_and(by_site), |all| all.contains(&claim))
    }

    /// Whether the rest is stored if a snapshot or copy fails. A deletion or a restore is waiting for
    /// all of the data, and a deletion would fill the store with its attempts.
    pub fn may_be_partial(&self) -> bool {
        self.backup.spec.purpose != BackupPurpose::BeforeDeletion
            && self.backup.safety_of().is_none()
    }
}
