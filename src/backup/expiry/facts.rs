//! What Reprieve keeps for one Site ID, and what may still need it.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

use crate::cluster::objects::disks::snapshots::Content;
use crate::store::erasure::PurgedSite;
use crate::store::expiry::Owner;
use crate::store::expiry::archives::Needed;
use crate::store::journal::BinFile;
use crate::store::{Generation, SiteArchives};

/// Everything of one ID that can be removed. It is read before the [`Needs`], so that they cover all of it.
#[derive(Debug, Default)]
pub struct Kept {
    pub archives: SiteArchives,
    pub bin: Vec<BinFile>,
    /// The archives of Apps that changed after the last backup of a lost namespace.
    pub newer_apps: Vec<String>,
    pub generations: Vec<Generation>,
    /// The VolumeSnapshotContents that are marked as expired.
    pub snapshots: Vec<Value>,
}

#[derive(Debug, Default)]
pub struct Needs {
    pub owner: Owner,
    pub archives: Needed,
    pub has_legal_hold: bool,
    pub is_frozen: bool,
    pub is_store_emptied: bool,
    /// Whether an unfinished Restore may read from this ID.
    pub is_pinned: bool,
    /// The generations that running Backups write to.
    pub written: BTreeSet<String>,
    /// The contents that may share their snapshot with an expired one.
    pub other_contents: Arc<Vec<Content>>,
    /// The last purge of the ID, if the store has an erase order for the ID and nothing in the cluster uses it.
    pub purged: Option<PurgedSite>,
}
