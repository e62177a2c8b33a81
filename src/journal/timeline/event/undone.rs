//! Says whether the later events and undos have reversed an event.

use std::collections::{HashMap, HashSet};

use super::{
    Action, Record, action_of, event_hash, have_one_result, is_recreated, replaces, successor,
};
use crate::cluster::objects::routine::changes::can_overwrite;
use crate::cluster::objects::routine::fields::ChangedField;
use crate::journal::facts::{Origin, Version};

impl Record<'_> {
    pub(super) fn counterpart(&self) -> Option<&Version> {
        let Self { version, earlier, later, .. } = *self;
        let stand_in = later
            .get(successor(later, self.hidden))
            .filter(|new| is_recreated(version, new, i64::MAX));
        let other = stand_in.or(earlier.last().filter(|old| replaces(old, version)))?;
        let differs = can_overwrite(&version.key)
            && version.release.is_none()
            && !have_one_result(version, other);
        differs.then_some(other)
    }

    /// Whether an undo has reversed an event after the `later` one had happened.
    fn was_reversed(&self, version: &Version, later: &Version) -> bool {
        self.hidden.get(&event_hash(version)).is_some_and(|last| *last >= later.position())
    }

    /// Whether its undo has nothing left to do. The journal's digests answer this without reading an
    /// object, and the simulation in `restore/tests` holds the answer against the real plan.
    pub(super) fn is_undone(&self) -> bool {
        let Self { version, earlier, later, .. } = *self;
        let is_repaired = later.iter().any(|it| it.origin == Origin::Repair);
        let last = later.last().unwrap_or(&version);
        let exists = last.origin != Origin::Deletion;
        // An undo stores its reversal first, and its write may then be refused.
        let has_been_written = later.iter().any(|it| it.is_by_reprieve());
        let is_back = |deleted: &Version, stand_in: &Version| {
            have_one_result(deleted, last)
                || self.was_reversed(deleted, stand_in)
                    && has_been_written
                    && !have_one_result(stand_in, last)
                    && !self.has_relapsed()
                || is_repaired && deleted.details.result.is_none()
        };

        match action_of(version) {
            Action::Deleted if !exists => {
                let creation = earlier
                    .iter()
                    .rfind(|it| it.origin == Origin::Creation && !it.is_by_reprieve());
                let has_become_original = |new: &Version| {
                    earlier
                        .iter()
                        .any(|old| old.origin == Origin::Deletion && self.was_reversed(old, new))
                };
                creation
                    .is_some_and(|it| self.was_reversed(it, version) && !has_become_original(it))
            }
            Action::Deleted => {
                let successor = later[successor(later, self.hidden)];
                let is_restored =
                    |it: &&Version| it.origin == Origin::Creation && it.is_by_reprieve();
                is_restored(&successor)
                    || have_one_result(version, successor)
                    || is_back(version, successor)
                    || !can_overwrite(&version.key) && later.iter().any(is_restored)
            }
            Action::Added
                if earlier.last().is_some_and(|old| {
                    !version.is_by_reprieve()
                        && is_repaired
                        && is_back(old, version)
                        && (replaces(old, version) || self.was_reversed(old, version))
                }) =>
            {
                true
            }
            Action::Added => match later.iter().rfind(|it| !it.is_change()) {
                Some(successor) => {
                    !exists
                        || !(successor.is_by_reprieve()
                            || is_repaired && have_one_result(version, last))
                        || version.key.is_pvc()
                }
                None => false,
            },
            Action::Changed if version.details.fields.is_empty() => is_repaired,
            Action::Changed => version.details.fields.iter().all(|it| self.has_lost_value(it)),
        }
    }

    /// Whether a value is back that a stand-in had at first, or that a later Restore has overwritten.
    fn has_relapsed(&self) -> bool {
        let mut bad = HashSet::new();
        let mut current = HashMap::new();
        for event in self.later {
            for field in &event.details.fields {
                if current.insert(&field.path, field.after).is_none() || event.is_by_reprieve() {
                    bad.insert((&field.path, field.before));
                }
            }
        }
        current.into_iter().any(|it| bad.contains(&it))
    }

    /// Follows one field through the later events.
    fn has_lost_value(&self, field: &ChangedField) -> bool {
        let version = self.version;
        // The undo of an earlier event also overwrites a repetition of its value.
        let may_be_repeat = !self.was_reversed(version, version)
            && self.earlier.iter().any(|it| self.was_reversed(it, version));
        let mut is_undone = false;
        let mut has_returned = false;
        // Whether the write that has replaced the value is undone itself.
        let mut may_be_back = version.is_by_reprieve();
        // What the field was like in each content that the object has had.
        let mut known = vec![(version, false)];

        for event in self.later {
            let is_reversed = self.was_reversed(version, event);
            if let Some(write) = event.details.fields.iter().find(|it| it.path == field.path) {
                has_returned |= write.after == field.before
                    || is_reversed
                    || event.is_by_reprieve() && write.before == field.after && !may_be_repeat;
                is_undone = write.after != field.after && has_returned;
                may_be_back |= write.before == field.after
                    && self.was_reversed(event, event)
                    && (event.is_by_reprieve() || !is_reversed);
            } else if event.origin == Origin::Creation {
                let equal = known.iter().rfind(|(it, _)| have_one_result(it, event));
                is_undone = equal.map_or(
                    is_reversed || is_undone && event.is_by_reprieve() && !may_be_back,
                    |it| it.1,
                );
            }

            known.push((event, is_undone));
            is_undone |= is_reversed && event.origin == Origin::Deletion;
            has_returned |= is_undone;
        }
        is_undone
    }
}
