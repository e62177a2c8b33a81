//! Decides whether this process can write to the store, and where a Restore's records go if it
//! cannot.
//!
//! Every write and delete passes `Store::destination` or `Store::check_writable`. A Restore must
//! work without ownership, so the files that it writes (its "notes") go to a side store. That is
//! `standby/<cluster>/`, from which they are moved into place after a takeover, or memory in
//! read-only mode.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use object_store::ObjectStore;
use object_store::memory::InMemory;
use parking_lot::{Mutex, MutexGuard};

use crate::store::layout;

const READ_ONLY: &str = "it is in read-only mode (--store-read-only), so this cluster can restore but cannot back up, \
     expire or purge";
const UNCONFIRMED: &str = "this cluster has not confirmed that it owns the store; writes resume once it does (see \
     docs/runbooks/store-ownership.md)";

#[derive(Debug, Default)]
pub enum Permit {
    /// Ownership is not tracked.
    #[default]
    Always,
    /// Ownership is tracked, and the owner is not known yet.
    Unconfirmed,
    /// Valid until either clock reaches its deadline. The monotonic clock stops while a machine is
    /// suspended.
    Until(Instant, SystemTime),
    /// Another cluster owns the store. The text names it and the takeover command.
    Refused(String),
}

/// Whether another cluster uses this store, and so may still use the volumes that its backups name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OtherCluster {
    /// This cluster owns the store, or could in read-only mode.
    #[default]
    Absent,
    /// The owner has been neither seen running nor silent for long enough.
    Unknown,
    Running,
}

#[derive(Debug, Default)]
pub struct Access {
    read_only: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    permit: Permit,
    /// Why the last check could not read the owner.
    unreadable: Option<String>,
    other_cluster: OtherCluster,
    side: Option<Arc<dyn ObjectStore>>,
    /// Whether the side store may contain notes.
    has_notes: bool,
}

impl Access {
    pub fn read_only() -> Self {
        let side: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
        let state = State { side: Some(side), ..State::default() };
        Self { read_only: true, state: Mutex::new(state) }
    }

    pub fn is_read_only(&self) -> bool {
        self.read_only
    }

    pub fn set_permit(&self, permit: Permit) {
        self.state().permit = permit;
    }

    pub fn set_unreadable(&self, why: Option<String>) {
        self.state().unreadable = why;
    }

    /// Whether this process has confirmed its claim, and has seen no other owner since.
    pub fn has_claimed(&self) -> bool {
        matches!(self.state().permit, Permit::Until(..))
    }

    pub fn set_other_cluster(&self, other: OtherCluster) {
        self.state().other_cluster = other;
    }

    pub fn other_cluster(&self) -> OtherCluster {
        self.state().other_cluster
    }

    /// Sets the side store, which may contain notes from an earlier process. Has no effect in
    /// read-only mode.
    pub fn set_side(&self, side: Arc<dyn ObjectStore>) {
        if !self.read_only {
            let mut state = self.state();
            (state.side, state.has_notes) = (Some(side), true);
        }
    }

    pub fn set_has_notes(&self, has_notes: bool) {
        self.state().has_notes = has_notes;
    }

    pub fn side(&self) -> Option<Arc<dyn ObjectStore>> {
        self.state().side.clone()
    }

    /// The side store, if it may contain this file or files in this directory.
    pub fn side_for(&self, location: &str) -> Option<Arc<dyn ObjectStore>> {
        let state = self.state();
        state
            .side
            .clone()
            .filter(|_| state.has_notes && (is_note(location) || location == layout::RECORDS))
    }

    /// Returns the reason why writes are currently refused, if they are.
    pub fn refusal(&self) -> Option<String> {
        if self.read_only {
            return Some(READ_ONLY.to_owned());
        }
        let state = self.state();
        match &state.permit {
            Permit::Always => None,
            Permit::Until(monotonic, wall)
                if Instant::now() < *monotonic && SystemTime::now() < *wall =>
            {
                None
            }
            Permit::Until(..) | Permit::Unconfirmed => Some(match &state.unreadable {
                Some(why) => format!("this cluster cannot confirm that it owns the store: {why}"),
                None => UNCONFIRMED.to_owned(),
            }),
            Permit::Refused(why) => Some(why.clone()),
        }
    }

    /// Selects the destination for a file: the side store, or `None` for the main store.
    pub fn route(&self, location: &str) -> Result<Option<Arc<dyn ObjectStore>>, String> {
        let Some(refusal) = self.refusal() else { return Ok(None) };
        if !self.read_only && is_cluster_local(location) {
            return Ok(None);
        }
        let mut state = self.state();
        let side = state.side.clone().filter(|_| is_note(location)).ok_or(refusal)?;
        state.has_notes = true;
        Ok(Some(side))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Whether the file is named after the UID of a Restore or a namespace, so that no other cluster reads it.
fn is_cluster_local(location: &str) -> bool {
    let parts: Vec<&str> = location.split('/').collect();
    matches!(parts[..], [layout::RESTORES, _] | [layout::SITES, _, layout::LATE, _])
}

/// Whether a Restore, or a notification about it, writes this file.
fn is_note(location: &str) -> bool {
    [layout::RESTORED, layout::ENDED_RESTORES, layout::TIMINGS, layout::MESSAGES]
        .iter()
        .any(|prefix| location.starts_with(prefix))
        || location == layout::PAGE_KEY
        || (location.starts_with(layout::RECORDS) && location.ends_with(layout::CLOSED_SUFFIX))
        || is_cluster_local(location)
}
