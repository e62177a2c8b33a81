//! What is known of a Backup before it is decided on, and what became of its making.

use std::sync::Arc;

use serde_json::Value;

use crate::api::{
    Backup, ChangedObjects, Deletion, HeldBackup, ReadVersions, Reason, Site, Time,
    VolumeProtection,
};

#[derive(Clone, Debug)]
pub struct Facts {
    pub backup: Backup,
    pub site: Option<Site>,
    /// The same as the API server gave it, for the archive: also the fields that this release does not know.
    pub site_object: Arc<Value>,
    /// Whether another Backup of the Site was made for the same DeletionRequest before.
    pub follows: bool,
    /// The namespaces in the Site's spec that it owns. The spec can name another tenant's by mistake.
    pub owned: Vec<String>,
    /// For what Apps of the Site are held. Asked only where the Site has hooks.
    pub held_apps: Vec<Deletion>,
    /// The last verified backup of the Site.
    pub last: Option<Backup>,
    /// What tells this attempt from every other.
    pub attempt: String,
    /// The time by the API server's clock. None: the Backup has ended, and nobody needs it.
    pub api_time: Option<Time>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Verified(MadeBackup),
    /// Written, and what was read back is not what was written.
    NotVerified(MadeBackup, String),
    Failed(Reason, String),
}

#[derive(Clone, Debug, PartialEq)]
pub struct MadeBackup {
    /// The earlier backup that is held because this one lacks much of it.
    pub loss: Option<HeldBackup>,
    /// All held backups of the site.
    pub held: Vec<HeldBackup>,
    pub location: String,
    pub digest: String,
    pub objects: i64,
    pub bytes: i64,
    /// The Backup whose archive has the objects, where none had changed since.
    pub same_as: Option<String>,
    pub volumes: Vec<VolumeProtection>,
    /// The claims whose disk is not there, in words.
    pub lost_disks: Vec<String>,
    pub versions: ReadVersions,
    pub changed: ChangedObjects,
    /// The key that signed it.
    pub signed_by: Option<String>,
    /// To whom it is encrypted; empty: it is not.
    pub recipients: usize,
}
