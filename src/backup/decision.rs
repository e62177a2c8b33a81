//! What may be decided on a Backup.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::api::{
    BackupStatus, ClaimRule, HeldBackup, LastBackup, LastRestore, NamespaceRef, Time,
};
use crate::cluster::EventRecord;
use crate::store::{CatalogueEntry, Header};

#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "one exists per reconcile")]
pub enum Step {
    Report(Decision),
    BackUp(Job),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Job {
    pub header: Header,
    pub site_object: Arc<Value>,
    pub namespaces: Vec<String>,
    /// Those that the Site has recorded: another one of the same name is not what it had.
    pub recorded: Vec<NamespaceRef>,
    /// The catalogue entry, but for what only the archive knows.
    pub entry: CatalogueEntry,
    /// The archive to which this backup may refer, if the site has not changed since.
    pub last: Option<Box<LastArchive>>,
    /// The location of the previous backup, if the cluster knows it.
    pub predecessor: Option<String>,
    pub last_restore: Option<Box<LastRestore>>,
    pub claim_rules: Vec<ClaimRule>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastArchive {
    pub location: String,
    pub digest: String,
    /// For how long the Site wants its backups kept.
    pub keep_seconds: Option<i64>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    pub status: BackupStatus,
    pub for_site: Option<ForSite>,
    pub notes: Vec<EventRecord>,
    pub next: Next,
}

/// What the Site's status is to say of a backup that was verified.
#[derive(Clone, Debug, PartialEq)]
pub struct ForSite {
    pub last_backup: LastBackup,
    pub held: Vec<HeldBackup>,
    /// Its slot and when the next one begins, where the schedule has left these to it.
    pub slot: Option<(Time, Option<Time>)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    Done,
    Wait(Duration),
    /// With a back-off, for this reason.
    Retry(String),
}
