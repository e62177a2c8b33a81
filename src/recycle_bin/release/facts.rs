//! The observed state of retained volumes, and the counts for the metrics.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::cluster::ObjectVersion;
use crate::cluster::objects::disks::snapshots::CONTENT;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::hold_record::OriginalState;
use crate::cluster::objects::holder::Holder;
use crate::kinds::{Backup, DeletionRequest, Site, TargetKind, Time};
use crate::store::{Purge, SiteArchives};

/// A PersistentVolume or VolumeSnapshotContent with the label `reprieve.dev/kept`.
#[derive(Clone, Debug, PartialEq)]
pub struct RetainedVolume {
    pub precondition: ObjectVersion,
    /// The PersistentVolume or VolumeSnapshotContent.
    pub value: Value,
    pub kept_for: String,
    /// Whether it is in use, read after the object itself.
    pub used: Used,
    /// Another object of its kind that refers to the same disk or storage snapshot.
    pub shared_with: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Used {
    /// The PVC or VolumeSnapshot that it refers to does not exist.
    No,
    /// The PVC or VolumeSnapshot exists, but is not bound to this volume.
    Awaited,
    /// The PVC or VolumeSnapshot exists and is bound to this volume.
    Bound,
}

/// The volumes that are retained for the same Site and requests, and everything that may need them.
#[derive(Debug)]
pub struct Facts {
    pub volumes: Vec<RetainedVolume>,
    /// The earlier of the operator's and the API server's time.
    pub now: Time,
    /// The purges by these requests, and every purge of a Site with this name.
    pub purges: Vec<Purge>,
    pub ledger_refused: Option<String>,
    pub requests: Vec<DeletionRequest>,
    pub backups: Vec<Backup>,
    /// The archives of the Sites in these purges, by Site ID.
    pub archives: BTreeMap<String, SiteArchives>,
    /// The locations of those backups that only a tier keeps. They retain no volume, because a replaced
    /// disk would otherwise stay as long as a monthly backup.
    pub kept_only_by_tiers: BTreeSet<String>,
    /// The kind and ID of each existing entity whose ID appears in `purges`.
    pub existing: BTreeSet<(TargetKind, String)>,
    pub site: Option<Site>,
    /// An App of the Site whose restore is in progress or incomplete.
    pub partly_restored: Option<String>,
    pub restore: Option<String>,
    pub guard: Vec<String>,
    pub is_frozen: bool,
    pub is_store_emptied: bool,
    /// Whether the store has a legal hold for the Site ID of the volumes.
    pub has_legal_hold: bool,
    /// Whether an erasure of that ID was approved.
    pub is_erased: bool,
    /// The annotations of the Site's DeletionPolicy that order an early release.
    pub orders: BTreeSet<(String, String)>,
}

impl Facts {
    pub fn is_emptied(&self, volume: &RetainedVolume) -> bool {
        self.orders.contains(&volume.summary().empty_order())
    }
}

impl RetainedVolume {
    pub fn summary(&self) -> Volume {
        Volume::of(&self.value)
    }

    /// Returns its window if the recycle bin is its only holder.
    pub fn only_bin(&self) -> Option<i64> {
        if let [Holder::Bin(seconds)] = OriginalState::of(&self.value)?.holders[..] {
            Some(seconds)
        } else {
            None
        }
    }

    pub fn state(&self) -> State {
        if self.summary().release_time.is_some() { State::Announced } else { State::Kept }
    }

    pub fn is_content(&self) -> bool {
        self.value["kind"] == CONTENT
    }

    /// Returns the reference to its PVC or VolumeSnapshot.
    pub fn reference(&self) -> &Value {
        &self.value["spec"][if self.is_content() { "volumeSnapshotRef" } else { "claimRef" }]
    }

    /// Returns the time of the last phase transition, if known. An unused volume lost its PVC no
    /// later than that.
    pub fn last_transition(&self) -> Option<Time> {
        serde_json::from_value(self.value["status"]["lastPhaseTransitionTime"].clone()).ok()
    }
}

/// The number of retained volumes without and with an announced release.
#[derive(Default)]
pub struct Counts {
    pub kept: i64,
    pub announced: i64,
}

/// The state of a volume after a decision was applied.
#[derive(Clone, Copy)]
pub enum State {
    Kept,
    Announced,
    Released,
}

impl Counts {
    pub fn add(&mut self, state: State) {
        match state {
            State::Announced => self.announced += 1,
            State::Kept => self.kept += 1,
            State::Released => {}
        }
    }
}
