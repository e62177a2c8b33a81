//! Tracks the changes from their events until they are in the store, within a fixed number.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::gaps::Arrival;
use crate::cluster::objects::json_text::JsonText;
use crate::cluster::objects::routine::changes::Content;
use crate::journal::record::queue::Record;
use crate::kinds::Time;

const MAX_UNREAD: usize = 20_000;
const MAX_UNREAD_OF_SITE: usize = 1000;

/// Beyond this total, the versions that the watches have delivered are read again.
const MAX_BYTES: usize = 8 << 20;

/// A creation, or a change whose previous version has to be read.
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
    /// The object that the watch has delivered, if there was room for it.
    pub live: Option<JsonText>,
    /// The Restore that was working on the Site.
    pub restore: Option<String>,
    /// For an event that has arrived late, when its watch was last current.
    pub replays_since: Option<Time>,
}

impl Change {
    fn size(&self) -> usize {
        self.live.as_ref().map_or(0, |it| it.get().len())
    }
}

#[derive(Default)]
pub struct Backlog {
    unread: VecDeque<Arc<Change>>,
    /// The number of unread changes, by the UID of their Site.
    shares: HashMap<String, usize>,
    bytes: usize,
    oldest_queued: Option<Arrival>,
    oldest_flushing: Option<Arrival>,
}

impl Backlog {
    /// Returns false if there is no room.
    pub fn add(&mut self, mut change: Change) -> bool {
        change.live.take_if(|it| self.bytes + it.get().len() > MAX_BYTES);
        let share = self.shares.entry(change.record.site.uid.clone()).or_default();
        let has_room = *share < MAX_UNREAD_OF_SITE && self.unread.len() < MAX_UNREAD;
        if has_room {
            *share += 1;
            self.bytes += change.size();
            self.unread.push_back(Arc::new(change));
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
        self.bytes -= change.size();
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
