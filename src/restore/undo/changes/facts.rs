//! The history and the live state of one name. Pure.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use serde_json::Value;

use crate::cluster::objects::routine::changes::Content;
use crate::journal::details::Details;
use crate::journal::facts::{Origin, Version};
use crate::journal::reversals::Hidden;
use crate::journal::timeline::event::{event_hash, successor};
use crate::kinds::Time;
use crate::restore::undo::request::Request;

pub struct Facts<'a> {
    pub request: &'a Request,
    pub since: Time,
    /// Oldest first. See [`in_order`].
    pub events: Vec<&'a Version>,
    pub hidden: &'a Hidden,
    /// The Restores that have added to `hidden`, other than the undos of Restores.
    pub undos: &'a HashSet<String>,
    /// The version that the undo of deletions has chosen. It is among `events`.
    pub deleted: Option<&'a Version>,
    /// Whether that version has taken over from an older object, so that it is no addition.
    pub has_predecessor: bool,
    pub live: Option<Live>,
    /// When the journal first paused for this object, if that pause lasted beyond `since`.
    pub busy_since: Option<Time>,
    /// Whether changes after the selected ones may be unrecorded.
    pub has_later_gap: bool,
    /// Whether the user has given its name.
    pub is_named: bool,
}

pub struct Live {
    pub object: Value,
    pub content: Content,
    pub is_autoscaled: bool,
}

impl Live {
    pub fn has(&self, content: Option<Content>) -> bool {
        content.is_some_and(|it| !self.content.differs_from(&it, self.is_autoscaled))
    }
}

/// The stored objects with the details of their events, by their index in [`Facts::events`].
pub type Bodies = BTreeMap<usize, (Value, Details)>;

/// Sorts the events of one name. A restarted operator can record one again, with a later time.
pub fn in_order<'a>(all: impl IntoIterator<Item = &'a Version>) -> Vec<&'a Version> {
    let mut all = Vec::from_iter(all);
    let mut seen = HashSet::new();
    all.retain(|it| seen.insert(event_hash(it)));
    all.sort_by_key(|it| it.position());
    all
}

pub fn is_deletion(event: &Version) -> bool {
    !event.is_change() && event.origin != Origin::Creation
}

impl<'a> Facts<'a> {
    pub fn is_selected(&self, event: &Version) -> bool {
        let is_asked = self.request.selects(event) && !self.request.spares(event);
        if !is_deletion(event) {
            return is_asked;
        }

        // An object comes back however often it has been deleted since.

        let is_repetition = self.live.is_none() && !event.is_by_reprieve();
        self.deleted.is_some_and(|first| {
            event.instance == first.instance
                || event.position() > first.position() && (is_asked || is_repetition)
        })
    }

    pub fn selected(&self) -> impl DoubleEndedIterator<Item = &'a Version> {
        self.events.iter().copied().filter(|it| self.is_selected(it))
    }

    /// Whether an earlier undo has reversed an event after the `later` one had happened.
    pub fn was_reversed(&self, event: &Version, later: &Version) -> bool {
        !self.hidden.is_empty()
            && self.hidden.get(&event_hash(event)).is_some_and(|last| *last >= later.position())
    }

    /// Whether an undo has given a stand-in the content of the object that it had replaced.
    pub fn has_become_original(&self, creation: &Version) -> bool {
        let is_replaced = |at: usize| {
            self.events.get(self.next(at)).is_some_and(|it| it.position() == creation.position())
        };
        !creation.is_by_reprieve()
            && self
                .events
                .iter()
                .enumerate()
                .any(|(at, it)| is_replaced(at) && self.was_reversed(it, creation))
    }

    pub fn is_to_reverse(&self, event: &Version) -> bool {
        event.origin != Origin::Creation
            && (self.is_selected(event) || self.was_reversed(event, event))
    }

    /// Returns the index of the event that has the version after this one.
    pub fn next(&self, at: usize) -> usize {
        at + 1 + successor(&self.events[at + 1..], self.hidden)
    }

    /// Returns the indices of the [`Bodies`] that a decision may need.
    pub fn needed_bodies(&self) -> BTreeSet<usize> {
        let own = (0..self.events.len()).filter(|at| self.is_to_reverse(self.events[*at]));
        own.flat_map(|at| [at, self.next(at)]).filter(|at| *at < self.events.len()).collect()
    }

    /// Whether the user has seen who wrote the events, so that the guesses of a period do not apply.
    pub fn is_reviewed(&self) -> bool {
        self.is_named || self.request.has_entries()
    }

    /// Returns the deletions from the chosen one on.
    pub fn deletions(&self) -> impl Iterator<Item = &'a Version> {
        let is_later =
            |it: &&Version| self.deleted.is_some_and(|first| it.position() >= first.position());
        self.events.iter().copied().filter(|it| is_deletion(it)).filter(is_later)
    }

    pub fn changes(&self) -> impl Iterator<Item = &'a Version> {
        self.events.iter().copied().filter(|it| it.is_change() && it.seen >= self.since)
    }

    /// Returns the last version that was written up to this time, unless that is the live one.
    pub fn version_at(&self, time: Time) -> Option<&'a Version> {
        Version::at(self.changes().chain(self.deletions()), time).or(self.deleted)
    }

    pub fn existed(&self, version: &Version) -> bool {
        version.instance.created < Some(self.since) || self.has_predecessor
    }
}
