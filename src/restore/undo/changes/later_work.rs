//! Finds the writes to one object that have followed an event, and that no undo has taken back. Pure.

use std::collections::BTreeMap;

use super::facts::{Facts, is_deletion};
use crate::cluster::objects::routine::fields::{ChangedField, Fixed, overlap};
use crate::journal::facts::{Origin, Version};

type Write<'a> = (&'a Version, &'a ChangedField);

#[derive(Default)]
pub struct LaterWork<'a> {
    /// The last writer of each field.
    fields: BTreeMap<String, &'a Version>,
    /// The creation of another object with the same name.
    creation: Option<&'a Version>,
}

impl<'a> LaterWork<'a> {
    /// It looks only among `events`.
    pub fn of(facts: &Facts<'a>, event: &Version, events: &[&'a Version]) -> Self {
        // No later value of a regenerated Secret opens the data of the deleted one.
        if is_deletion(event) && event.key.is("", "Secret") {
            return Self::default();
        }

        let later = &events[events.partition_point(|it| it.position() <= event.position())..];
        let mut by_path: BTreeMap<&String, Vec<Write<'a>>> = BTreeMap::new();
        for it in later.iter().filter(|it| !facts.was_reversed(it, it)) {
            for field in &it.details.fields {
                by_path.entry(&field.path).or_default().push((it, field));
            }
        }
        let last =
            |(path, writes): (&String, Vec<_>)| Some((path.clone(), in_force(facts, &writes)?));

        let is_new_owner = |pair: &&[&Version]| {
            pair[1].origin == Origin::Creation
                && pair.iter().all(|it| {
                    !it.is_by_reprieve() && !facts.is_selected(it) && !facts.was_reversed(it, it)
                })
                && !later.iter().any(|it| it.position() > pair[1].position() && it.is_by_reprieve())
        };
        Self {
            fields: by_path.into_iter().filter_map(last).collect(),
            creation: later
                .windows(2)
                .rfind(is_new_owner)
                .filter(|_| event.is_change())
                .map(|it| it[1]),
        }
    }

    pub fn fixed(&self) -> Fixed {
        match self.creation {
            Some(_) => Fixed::All,
            None => Fixed::Paths(self.fields.keys().cloned().collect()),
        }
    }

    pub fn writer_of(&self, path: &str) -> Option<&'a Version> {
        let writers = self.fields.iter().filter(|it| overlap(it.0, path)).map(|it| *it.1);
        writers.chain(self.creation).max_by_key(|it| it.position())
    }
}

/// Follows the writes to one field through their undos, and the undos of those. Returns the last one that counts.
fn in_force<'a>(facts: &Facts<'_>, writes: &[Write<'a>]) -> Option<&'a Version> {
    let is_undo =
        |it: &Version| it.details.writer.restore().is_some_and(|it| facts.undos.contains(it));
    let mut in_force: Vec<Write<'a>> = vec![];
    let mut taken_back: Vec<Write<'a>> = vec![];

    let mut last_taken = None;
    for &(event, field) in writes {
        // Where a write fits both, it belongs to the nearer one.
        let is_redo = last_taken.take().is_some_and(|it: &ChangedField| it.after == field.after);
        if !event.is_by_reprieve() {
            in_force.push((event, field));
        } else if let Some(undone) = in_force.pop_if(|it| !is_redo && it.1.before == field.after) {
            last_taken = Some(undone.1);
            taken_back.push(undone);
        } else {
            let redone = taken_back.pop_if(|it| it.1.after == field.after && !is_undo(event));
            in_force.push(redone.unwrap_or((event, field)));
        }
    }

    let mut writers = in_force.into_iter().map(|it| it.0);
    writers.rfind(|it| !it.is_by_reprieve() && !facts.is_selected(it))
}
