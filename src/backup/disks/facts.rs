//! What decides the fate of the entries of one Site ID.

use std::collections::{HashMap, HashSet};

use serde_json::json;

use crate::cluster::objects::disks::identity::Disks;
use crate::cluster::objects::disks::volume::Volume;
use crate::kinds::{SiteHistory, Time};
use crate::store::CataloguedSnapshot;
use crate::store::disks::{Disk, DiskEntry, DiskFile};

/// The objects of this cluster.
pub struct Live {
    pub cluster: String,
    /// The digest of the store's URL.
    pub store: String,

    pub volumes: HashMap<String, Volume>,
    pub disks: Disks,
    /// The handles of the snapshots that have a content.
    pub snapshots: HashSet<String>,
    /// The handles of the CSI volumes, and of those that a content was taken of.
    pub sources: HashSet<String>,
}

/// The Site that has the ID, or had it last.
#[derive(Clone, Debug)]
pub struct Tenant {
    pub name: String,
    pub id: String,
    pub history: SiteHistory,
    pub state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It runs in this cluster.
    Active,
    /// It was released, or a backup can still bring it back.
    Ended,
    /// It was purged at this time, and has no backup left.
    Gone(Time),
}

pub struct Facts<'a> {
    pub live: &'a Live,
    pub entries: Vec<(DiskFile, DiskEntry)>,
    /// The snapshots that the Site's backups name. They expire with those.
    pub catalogued: Vec<CataloguedSnapshot>,
    /// Unset while the Site is lost or being restored, and if no entry is from another cluster.
    pub tenant: Option<Tenant>,
    /// The disks of other clusters for which this one has a driver and a node.
    pub reachable: Vec<Disk>,
}

impl Live {
    pub fn is_foreign(&self, entry: &DiskEntry) -> bool {
        entry.cluster != self.cluster
    }
}

/// Returns the NodeSelector that a disk requires, if any.
pub fn affinity_of(disk: &Disk) -> Option<serde_json::Value> {
    match disk {
        Disk::Requested { .. } => None,
        Disk::Snapshot(snapshot) => snapshot.node.as_ref().map(|node| {
            let rule = json!({ "key": "metadata.name", "operator": "In", "values": [node] });
            json!({ "nodeSelectorTerms": [{ "matchFields": [rule] }] })
        }),
        Disk::Copy(manifest) | Disk::Volume { manifest, .. } => {
            manifest["spec"]["nodeAffinity"].get("required").cloned()
        }
    }
}
