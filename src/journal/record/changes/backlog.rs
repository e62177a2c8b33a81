//! Tracks the changes from their events until they are in the store, within a fixed number.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::gaps::Arrival;
use crate::cluster::objects::routine::changes::Content;
use crate::journal::record::queue::Record;
use crate::kinds::Time;

const MAX_UNREAD: usize = 20_000;
const MAX_UNREAD_OF_SITE: usize = 1000;

/// An event whose previous version has to be read.
pub struct Change {
    pub arrival: Arrival,
    pub record: Record,
    pub kind: Arc<Kind>,
    pub uid: String,
    /// The resourceVersion of the event, if that is a number.
    pub version: Option<u64>,
    pub after: Content,
    /// See `read::own_write`.
    pub own_write: Option<crate::kinds::Time>,
    /// For an event that has arrived late, the API server's time of the object's last write.
    pub written: Option<Time>,
}

#[derive(Default)]
pub struct Backlog {
    unread: VecDeque<Arc<Change>>,
    /// The number of unread changes, by the UID of their Site.
    shares: HashMap<String, usize>,
    oldest_queued: Option<Arrival>,
    oldest_flushing: Option<Arrival>,
}

impl Backlog {
    /// Returns false if there is no room.
    pub fn add(&mut self, change: Arc<Change>) -> bool {
        let share = self.shares.entry(change.record.site.uid.clone()).or_default();
        let has_room = *share < MAX_UNREAD_OF_SITE && self.unread.len() < MAX_UNREAD;
        if has_room {
            *share += 1;
            self.unread.push_back(change);
        }
        has_room
    }

    /// Returns the oldest unread changes. Each stays until [`Self::mark_read`].
    pub fn unread(&self, limit: usize) -> Vec<Arc<Change>> {
        self.unread.iter().take(limit).cloned().collect()
    }

    /// Says that the oldest unread change is in the queue or in a gap, or was routine.
    pub fn mark_read(&mut self) {
        let Some(change) = self.unread.pop_front() else { return };
        self.oldest_queued.get_or_insert(change.arrival);
        self.shares.entry(change.record.site.uid.clone()).and_modify(|share| *share -= 1);
        if self.unread.is_empty() {
            self.shares.clear();
        }
    }

    pub fn begin_flush(&mut self) {
        self.oldest_flushing = self.oldest_flushing.or(self.oldest_queued.take());
    }

    pub fn end_flush(&mut self) {
        self.oldest_flushing = None;
    }

    pub fn oldest_unsaved(&self) -> Option<Arrival> {
        self.oldest_flushing.or(self.oldest_queued).or(self.unread.front().map(|it| it.arrival))
    }
}
