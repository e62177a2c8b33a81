//! The events that an undo is asked to reverse. A period and a list of entries are two ways to
//! select them. Pure.

use std::collections::{HashMap, HashSet};

use crate::journal::facts::Version;
use crate::journal::timeline::event::{STAND_IN_SECONDS, event_hash};
use crate::kinds::{EntryId, ObjectSelector, Time, UndoSource};
use crate::restore::archive::plan::is_named;

#[derive(Clone)]
pub struct Request {
    pub since_time: Time,
    pub until_time: Option<Time>,
    /// The IDs of the Sites.
    pub ids: Option<Vec<String>>,
    pub changes: bool,
    pub repairs: bool,
    pub remove_added: bool,
    pub revert: bool,
    /// The IDs of the selected entries.
    pub entries: Vec<String>,
    /// The entries of nearby events, by their hashes.
    pub neighbours: HashMap<u64, EntryId>,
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
            revert: false,
            entries: source.entries.clone().unwrap_or_default(),
            neighbours: HashMap::new(),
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
            None => self.covers(version.seen),
        }
    }

    /// Whether everything from this time is selected, even if the journal lacks it.
    pub fn covers(&self, time: Time) -> bool {
        !self.has_entries()
            && time >= self.since_time
            && self.until_time.is_none_or(|until| time <= until)
    }

    /// Whether an event is Reprieve's own work, and the user has not asked to reverse that.
    pub fn spares(&self, version: &Version) -> bool {
        version.is_by_reprieve() && !(self.selects(version) && (self.repairs || self.has_entries()))
    }

    /// Takes the removals by earlier undos out of the deletions, because they stay.
    pub fn take_spared(&self, include: &[ObjectSelector], all: &mut Vec<Version>) -> Vec<Version> {
        let spared = all.iter().filter(|it| self.spares(it) && !is_named(include, &it.key));
        let spared: HashSet<_> = spared.map(|it| it.instance.uid.clone()).collect();
        all.extract_if(.., |it| spared.contains(&it.instance.uid)).collect()
    }

    /// What an entry's objects need may have been deleted this long before them.
    pub fn lead_seconds(&self) -> i64 {
        if self.has_entries() { STAND_IN_SECONDS } else { 0 }
    }
}
