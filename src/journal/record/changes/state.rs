//! What the watches, the reader and the writer of changes share.

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::backlog::Backlog;
use super::known::Known;
use crate::journal::record::queue::Queue;

#[derive(Default)]
pub struct Changes {
    pub known: Mutex<Known>,
    pub backlog: Mutex<Backlog>,
    pub queue: Mutex<Queue>,
    /// Wakes the reader.
    pub unread: Notify,
    /// Starts the next flush early.
    pub flush: Notify,
}
