//! The result of a decision about a Backup: a status to write, or a backup job to run.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::cluster::EventRecord;
use crate::kinds::saved::{SavedFiles, SavedObjects};
use crate::kinds::{
    BackupStatus, ClaimRule, HeldBackup, KeepBackups, LastBackup, LastRestore, NamespaceRef,
    StoredVolume, Time,
};
use crate::store::{CatalogueEntry, Header};

#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "only one value exists per reconcile")]
pub enum Step {
    Report(Decision),
    BackUp(Job),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Job {
    pub header: Header,
    pub site_object: Arc<Value>,
    pub namespaces: Vec<String>,
    /// The namespaces that the Site has recorded. Their UIDs reveal a recreated namespace.
    pub recorded: Vec<NamespaceRef>,
    /// The catalogue entry, except the fields that come from the written archive.
    pub entry: CatalogueEntry,
    /// The archive that this backup may refer to if the Site is unchanged.
    pub last: Option<Box<LastArchive>>,
    /// The location of the previous backup, if the cluster knows it.
    pub predecessor: Option<String>,
    pub last_restore: Option<Box<LastRestore>>,
    pub history: crate::kinds::SiteHistory,
    pub claim_rules: Vec<ClaimRule>,
    pub keep_backups: KeepBackups,
    /// Whether the backup takes snapshots or copies data.
    pub saves_data: bool,
    /// Whether backups on change compare the Site with this one.
    pub saves_changes: bool,
    /// Whether a Restore has asked for the backup, so that the Site may have other damage.
    pub follows_repair: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastArchive {
    pub location: String,
    pub digest: String,
    /// The Site's `spec.backup.keepSeconds`.
    pub keep_seconds: Option<i64>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    pub status: BackupStatus,
    pub site_update: Option<SiteUpdate>,
    pub events: Vec<EventRecord>,
    pub next: Next,
}

/// The update of the Site's status after a backup has entered the catalogue.
#[derive(Clone, Debug, PartialEq)]
pub struct SiteUpdate {
    /// Unset after a partial backup, which changes only the held backups.
    pub last_backup: Option<LastBackup>,
    pub held: Vec<HeldBackup>,
    pub stored_volumes: Vec<StoredVolume>,
    pub saved_files: Option<SavedFiles>,
    pub saved_objects: Option<SavedObjects>,
    /// The backup's schedule slot and the next start time, if the scheduler has not recorded them.
    pub slot: Option<(Time, Option<Time>)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    Done,
    Wait(Duration),
    /// Retry with backoff. Contains the error message.
    Retry(String),
}
