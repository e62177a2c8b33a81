//! Takes the selected writes out of an object, and keeps all others. Pure.
//!
//! A field goes back only while it has the value that a selected write gave it, and no later work has written it. It goes back to the value
//! that the write would have found without the events that are undone already, so the order of undos
//! does not matter.

use std::collections::BTreeMap;

use serde_json::Value;

use super::facts::{Bodies, Facts, is_deletion};
use super::later_work::LaterWork;
use crate::cluster::objects::managers::{created_by_us, entries, has_written_since};
use crate::cluster::objects::routine::changes::Content;
use crate::cluster::objects::routine::fields::{self, Overwritten};
use crate::journal::facts::{Instance, Origin, Version};
use crate::restore::action::decide::is_wrong_stand_in;

pub struct Reversed<'a> {
    pub object: Value,
    /// The fields that have got a third value.
    pub kept: Vec<Overwritten>,
    /// The later writes that have given a field the undone value again, by its path.
    pub repeats: Repeats<'a>,
    pub is_stand_in: bool,
}

pub type Repeats<'a> = BTreeMap<String, &'a Version>;

/// A change, or a deletion together with the creation of its stand-in.
struct Write<'a> {
    event: &'a Version,
    before: Value,
    after: Value,
    needs_consent: bool,
}

/// Returns nothing if the journal lacks the result of a change.
pub fn reverse<'a>(facts: &Facts<'a>, bodies: &Bodies) -> Option<Reversed<'a>> {
    // A controller's replacement has no work that is worth keeping.
    let is_last = |it: &&Version| {
        is_deletion(it)
            && facts.is_selected(it)
            && facts
                .deleted
                .is_some_and(|first| !first.is_controlled || it.instance == first.instance)
    };
    let (current, end) = match &facts.live {
        Some(live) => (&live.object, facts.events.len()),
        None => facts.events.iter().rposition(is_last).map(|at| (&bodies[&at].0, at))?,
    };

    let mut writes = vec![];
    for at in (0..end).filter(|at| facts.is_to_reverse(facts.events[*at])) {
        let write = match facts.events[at].is_change() {
            true => Some(change(facts, bodies, at, current)?),
            false => replacement(facts, bodies, at, current),
        };
        writes.extend(write.map(|it| without_undone(facts, it, &writes)));
    }

    let mut result = Reversed {
        object: current.clone(),
        kept: vec![],
        repeats: Repeats::new(),
        is_stand_in: false,
    };
    for write in writes.iter().rev() {
        // The undo of a write has not reached an object that was deleted by then.
        let is_pending =
            facts.events.get(end).is_some_and(|it| facts.was_reversed(write.event, it));
        if !facts.is_selected(write.event) && !is_pending {
            continue;
        }

        let previous = write.needs_consent.then(|| Content::of(&result.object));
        let object = &mut result.object;
        let later = LaterWork::of(facts, write.event, &facts.events[..end]);
        for kept in fields::revert_except(&write.before, &write.after, object, &later.fixed()) {
            let [_, bad, now] = &kept.values;
            let writer = later.writer_of(&kept.path).filter(|_| bad == now);
            result.repeats.extend(writer.map(|it| (kept.path.clone(), it)));
            result.kept.push(kept);
        }
        object["metadata"]["managedFields"] = managers(&write.before, &write.after, object);
        result.is_stand_in |= previous.is_some_and(|it| it != Content::of(object));
    }

    // A field that is back at its first value has no third one.
    if let Some(first) = writes.first().filter(|_| !result.kept.is_empty()) {
        let differing = fields::changed(&first.before, &result.object);
        result.kept.retain(|Overwritten { path, .. }| {
            differing.iter().any(|it| it.path.starts_with(path) || path.starts_with(&it.path))
        });
    }
    Some(result)
}

fn change<'a>(facts: &Facts<'a>, bodies: &Bodies, at: usize, current: &Value) -> Option<Write<'a>> {
    let event = facts.events[at];
    let (before, details) = &bodies[&at];
    let next = bodies.get(&facts.next(at)).map_or(current, |it| &it.0);
    let next = (Instance::of(next) == event.instance).then_some(next);

    // A period without an end also selects what the journal has missed. Release 0.5.0 stored no results.
    let is_open = facts.request.until_time.is_none() && facts.is_selected(event);
    let after = match details.version_after(before.clone()) {
        _ if is_open && next.is_some() => next?.clone(),
        Some(after) => after,
        None => next.filter(|_| !facts.has_later_gap && !event.starts_pause)?.clone(),
    };
    Some(Write { event, before: before.clone(), after, needs_consent: false })
}

/// Returns nothing unless somebody else has created an object in the place of the deleted one.
fn replacement<'a>(
    facts: &Facts<'a>,
    bodies: &Bodies,
    at: usize,
    current: &Value,
) -> Option<Write<'a>> {
    let event = facts.events[at];
    let before = &bodies[&at].0;
    let mut after = bodies.get(&facts.next(at)).map_or(current, |it| &it.0);
    let creation = facts.events.get(facts.next(at)).filter(|it| it.origin == Origin::Creation);
    let instance = Instance::of(after);
    if instance == event.instance
        || creation.map_or(created_by_us(after, ""), |it| it.is_by_reprieve())
    {
        return None;
    }

    let is_selected = creation
        .map_or(instance.created.is_some_and(|it| facts.request.covers(it)), |it| {
            facts.is_selected(it)
        });
    // No later value of a regenerated Secret opens the data of the deleted one.
    if !is_selected
        && event.key.is("", "Secret")
        && facts.is_selected(event)
        && !created_by_us(current, "")
    {
        after = current;
    }
    let needs_consent = !is_selected && facts.live.is_some();
    (!needs_consent || is_wrong_stand_in(&event.key, before, after)).then(|| Write {
        event,
        before: before.clone(),
        after: after.clone(),

        needs_consent,
    })
}

/// Returns a write as it would have been without the `earlier` ones that have been undone since. The entry
/// of a Restore is only its own list of writes.
fn without_undone<'a>(facts: &Facts<'_>, write: Write<'a>, earlier: &[Write<'_>]) -> Write<'a> {
    let mut before = write.before.clone();
    let until = facts.events.partition_point(|it| it.position() < write.event.position());

    let undone = earlier.iter().rev().filter(|it| facts.was_reversed(it.event, write.event));
    for it in undone.filter(|_| !write.event.is_by_reprieve()) {
        let fixed = LaterWork::of(facts, it.event, &facts.events[..until]).fixed();
        fields::revert_under(
            [&it.before, &it.after],
            [&write.before, &write.after],
            &mut before,
            &fixed,
        );
    }
    Write { before, ..write }
}

/// Those that have written again keep their fields, and the others get back what they had before.
fn managers(before: &Value, after: &Value, current: &Value) -> Value {
    let later = Vec::from_iter(
        entries(current).filter(|it| it["time"].is_string() && has_written_since(it, after)),
    );
    let is_replaced = |old: &Value| {
        later
            .iter()
            .any(|new| ["manager", "operation", "subresource"].iter().all(|it| old[it] == new[it]))
    };
    entries(before).filter(|it| !is_replaced(it)).chain(later.iter().copied()).cloned().collect()
}
