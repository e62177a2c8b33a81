//! The queue for snapshots and movers, which Backups and Restores share.
//!
//! It is only in memory. After a restart, each Backup enters it again with the same rank.

mod order;

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use self::order::Order;
pub use self::order::{Blocker, Limit, MAX_START, Need, Rank, Request, Urgency, Usage};

/// The default limit of a small cluster.
pub const MIN_MOVERS: usize = 16;
const DEFAULT_SNAPSHOTS: usize = 32;
/// A routine snapshot or copy can take hours, and is never interrupted.
const SPARE: usize = 2;

impl Limit {
    /// A limit that a user has set has no spare.
    pub fn new(setting: Option<u16>, default: usize) -> Self {
        match setting {
            Some(count) => Self { count: count.into(), spare: 0 },
            None => Self { count: default, spare: SPARE },
        }
    }
}

#[derive(Clone)]
pub struct Queue(Arc<Mutex<Order>>);

impl Queue {
    pub fn new(max_snapshots: Option<u16>) -> Self {
        let queue = Self(Arc::default());
        queue.lock().snapshots = Limit::new(max_snapshots, DEFAULT_SNAPSHOTS);
        queue
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Order> {
        self.0.lock()
    }
}
