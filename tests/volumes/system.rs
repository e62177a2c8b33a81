//! What the model needs from a system with one Site, one PVC and one Deployment that uses it.

use std::collections::{BTreeMap, BTreeSet};

use reprieve::kinds::{ClaimResult, DataSource, Time};

/// The content of a volume. Each number stands for one file, whose bytes follow from that number.
pub type Files = BTreeSet<u32>;

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// Whether the volume is created by hand, with a `claimRef`. It has no snapshots.
    pub is_static: bool,
    /// Whether the reclaim policy is `Retain`.
    pub retains: bool,
    /// Whether the binding mode is `WaitForFirstConsumer`.
    pub waits_for_pod: bool,
    pub snapshots: bool,
    pub store: bool,
    /// Whether the recycle bin is on.
    pub bin: bool,
}

impl Setup {
    pub fn random(random: &mut fastrand::Rng) -> Self {
        let is_static = random.u8(..6) == 0;
        Self {
            is_static,
            retains: is_static || random.bool(),
            waits_for_pod: !is_static && random.u8(..3) > 0,
            snapshots: !is_static && random.u8(..3) > 0,
            store: is_static || random.u8(..5) > 0,
            bin: random.bool(),
        }
    }
}

/// Something that a user or an accident does. It has taken effect when the call returns.
#[derive(Clone, Debug)]
pub enum Event {
    /// Replaces the content of the PVC.
    Write(Files),
    BackUp,
    Scale {
        runs: bool,
    },
    /// Deletes the PVC, and scales the Deployment to zero either before or after that.
    DeleteClaim {
        is_in_use: bool,
    },
    /// Creates the missing PVC from its first manifest.
    CreateClaim,
    /// Applies the manifest of the static volume again, for an empty disk.
    ReplaceDisk,
    LoseNamespace,
    /// Starts a new cluster with the same store.
    LoseCluster {
        with_storage: bool,
    },
    Purge,
    /// Runs a sweep at a time when every backup that a user took is due.
    Expire,
    /// Releases the volumes that only the recycle bin keeps.
    ExpireBin,
    /// Binds and deletes another PVC while no operator runs.
    StopOperator,
    /// Flips a bit in the data of the newest generation.
    DamagePack,
}

#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub is_rollback: bool,
    pub from: DataSource,
    /// Unset for the latest state.
    pub at: Option<Time>,
}

/// The result for the PVC, if the backup has one, or why the Restore is not `Verified`.
pub type Outcome = Result<Option<ClaimResult>, String>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// Its disk. Unset while it waits for a Pod.
    pub disk: Option<String>,
    /// What a Pod would find in it.
    pub files: Files,
}

/// The state of the system, read without Reprieve's status.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    pub claim: Option<Claim>,
    pub runs: bool,
    /// Every disk in the storage system.
    pub disks: BTreeMap<String, Files>,
    /// The time of each backup in the store, and whether it is partial.
    pub backups: BTreeMap<Time, bool>,
}

pub trait System {
    fn apply(&mut self, event: &Event);
    fn recover(&mut self, request: Request, is_dry_run: bool) -> Outcome;
    fn see(&mut self) -> Seen;
}
