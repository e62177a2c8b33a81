//! The wanted and the live state of one object. Pure.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::cluster::objects::key::ObjectKey;
use crate::restore::job::Overwrite;

pub enum Subject<'a> {
    /// An archived object that does not exist. `obstacle` says why it could not work.
    Missing {
        place: Place,
        has_ended: bool,
        is_derived: bool,
        /// Whether it is a Job that would start again, although the user has not named it.
        would_run: bool,
        obstacle: Option<String>,
    },
    Existing(&'a Existing<'a>),
    /// An object that the undone events have added.
    Added {
        live: Option<&'a Value>,
        fingerprint: &'a str,
    },
    /// A workload with Pods that hold a bad value. `advice` says how to restart it by hand.
    Outdated {
        can_roll: bool,
        /// Whether the recovery is incomplete until somebody has restarted it.
        is_awaited: bool,
        advice: &'a str,
    },
}

/// The state of an object's namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Lost,
    /// It was lost, and its tenant was deployed again before the restore.
    Redeployed,
    /// It was lost, and has just been restored from a later backup.
    Retried,
    Running,
}

#[derive(Clone)]
pub struct Existing<'a> {
    pub wanted: &'a Value,
    pub live: &'a Value,
    pub place: Place,
    pub is_named: bool,
    pub is_autoscaled: bool,
    /// Whether stateful software records something about its data in it.
    pub is_state: bool,
    pub planned: Option<&'a Overwrite>,
    /// Set once this recovery has written the object.
    pub written: Option<&'a Reverted>,
    pub disk: Disk,
    /// Why the wanted content could not work.
    pub obstacle: Option<String>,
}

/// The paths of the fields that went back, each with the digest of its bad value if that is known.
/// It is empty if a restart of the operator has lost the paths, and any field then counts.
pub type Reverted = BTreeMap<String, Option<u32>>;

/// What happens to the volumes that a password opens, or that recorded state describes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Disk {
    Unaffected,
    /// These PVCs are about to get their earlier data.
    Returns(Vec<ObjectKey>),
    /// Their rollback also writes the whole object.
    ReturnsWithState,
    /// Pods have started on the earlier data.
    HasReturned,
    /// This PVC keeps its newer data, for this cause.
    Stays(ObjectKey, String),
}

impl<'a> Existing<'a> {
    pub fn new(wanted: &'a Value, live: &'a Value, planned: Option<&'a Overwrite>) -> Self {
        Self {
            wanted,
            live,
            planned,
            place: Place::Running,
            is_named: false,
            is_state: false,
            is_autoscaled: planned.is_some_and(|it| it.is_autoscaled),
            written: None,
            disk: Disk::Unaffected,
            obstacle: None,
        }
    }
}
