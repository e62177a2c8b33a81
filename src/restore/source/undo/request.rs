//! The events that an undo is asked to reverse. A period and a list of entries are two ways to
//! select them. Pure.

use std::collections::HashSet;

use crate::journal::facts::Version;
use crate::journal::timeline::event::event_hash;
use crate::kinds::{Time, UndoSource};

#[derive(Clone)]
pub struct Request {
    pub since_time: Time,
    pub until_time: Option<Time>,
    /// The IDs of the Sites.
    pub ids: Option<Vec<String>>,
    pub changes: bool,
    pub repairs: bool,
    pub remove_added: bool,
    pub restart: bool,
    /// The hashes of the selected entries' events. If unset, the whole period is selected.
    pub events: Option<HashSet<u64>>,
}

impl Request {
    pub fn of(source: &UndoSource) -> Self {
        Self {
            since_time: source.since_time.unwrap_or(chrono::DateTime::UNIX_EPOCH.into()),
            until_time: source.until_time,
            ids: source.ids.clone(),
            changes: source.changes,
            repairs: source.repairs,
            remove_added: source.remove_added,
            restart: false,
            events: None,
        }
    }

    /// Asks for everything that the journal has about these Sites.
    pub fn for_timeline(ids: Option<Vec<String>>) -> Self {
        Self::of(&UndoSource { ids, changes: true, ..UndoSource::default() })
    }

    pub fn has_entries(&self) -> bool {
        self.events.is_some()
    }

    pub fn selects(&self, version: &Version) -> bool {
        match &self.events {
            Some(events) => events.contains(&event_hash(version)),
            None => {
                version.seen >= self.since_time
                    && self.until_time.is_none_or(|until| version.seen <= until)
            }
        }
    }

    /// Whether an event is Reprieve's own work, and the user has not asked to reverse that.
    pub fn spares(&self, version: &Version) -> bool {
        version.is_by_reprieve() && !(self.selects(version) && (self.repairs || self.has_entries()))
    }
}
