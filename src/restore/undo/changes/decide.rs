//! Says what one name should be without the selected events. An ID and a period only select those. Pure.

use serde_json::Value;

use super::cause::Cause;
use super::facts::{Bodies, Facts, Live, is_deletion};
use super::reverse::{Repeats, reverse};
use crate::cluster::objects::managers::{created_by_us, is_controlled, is_program, last_write};
use crate::cluster::objects::routine::changes::{
    Content, can_overwrite, fingerprint, is_always_routine,
};
use crate::cluster::objects::routine::fields::{Overwritten, has_value};
use crate::journal::details::Writer;
use crate::journal::facts::{Instance, Origin, Version};
use crate::journal::reversals::Hidden;
use crate::journal::timeline::event::{event_hash, replaces};
use crate::kinds::{Time, names};
use crate::restore::job::Overwrite;
use crate::restore::removal::{is_removable, is_removable_kind};

/// The journal sees a write within this time.
const WATCH_DELAY_SECONDS: i64 = 2;

#[derive(Debug, Default)]
pub enum Wanted<'a> {
    /// The undo of deletions has said all there is to say.
    #[default]
    AsDeleted,
    /// It stays as it is, even if it is missing.
    Current,
    Absent,
    Version(&'a Version),
    /// This object takes the place of that version, because it keeps later work.
    Merged(&'a Version, Value),
}

#[derive(Debug, Default)]
pub struct Decision<'a> {
    pub wanted: Wanted<'a>,
    pub causes: Vec<Cause>,
    /// The fields that have got a third value.
    pub kept: Vec<Overwritten>,
    pub repeats: Repeats<'a>,
    pub hidden: Hidden,
    /// Whether it overwrites an object whose creation is not selected.
    pub is_stand_in: bool,
}

/// Returns nothing if it needs the `bodies`. The usual undo does not.
pub fn decide<'a>(facts: &Facts<'a>, bodies: Option<&Bodies>) -> Option<Decision<'a>> {
    let mut decision = Decision::default();
    if facts.busy_since.is_some_and(|time| time < facts.since) && !facts.request.has_entries() {
        decision.causes.push(Cause::Unknown);
        return Some(decision);
    }
    if let Some(wanted) = existence(facts, &mut decision) {
        return Some(Decision { wanted, ..decision });
    }

    // A backup can be older than the first change.
    let changed = facts.selected().find(|it| it.is_change());
    let first = changed.filter(|it| facts.existed(it)).or(facts.deleted).or(changed);
    let Some(first) = first.filter(|it| !is_always_routine(it.lifetime)) else {
        return Some(decision);
    };
    let is_back = facts.live.as_ref().is_some_and(|it| it.has(first.content));
    if let Some(cause) = obstacle(facts, first) {
        let comes_back = cause == Cause::LastState
            && facts.live.is_none()
            && facts.deleted.is_some_and(|it| it.content.is_some() && it.content == first.content);
        decision.causes.extend(changed.filter(|_| !is_back && !comes_back).map(|_| cause));
        return Some(decision);
    }

    if facts.live.is_none() && facts.deleted.is_none() {
        decision.causes.push(Cause::Deleted);
    } else if is_all_selected(facts, first) {
        decision.wanted = if is_back { unchanged(facts) } else { Wanted::Version(first) };
    } else if let Some(reversed) = reverse(facts, bodies?) {
        let content = Some(Content::of(&reversed.object));
        decision.kept = reversed.kept;
        decision.repeats = reversed.repeats;
        decision.is_stand_in = reversed.is_stand_in;
        decision.wanted = match &facts.live {
            Some(live) if live.has(content) => unchanged(facts),
            _ if content == first.content => Wanted::Version(first),
            _ => Wanted::Merged(first, reversed.object),
        };
    } else {
        decision.causes.push(Cause::Later);
        return Some(decision);
    }

    if !decision.is_stand_in || facts.request.revert {
        decision.hidden.extend(hidden(facts));
    }
    Some(decision)
}

/// Decides about an object whose creation is undone.
fn existence<'a>(facts: &Facts<'a>, decision: &mut Decision<'a>) -> Option<Wanted<'a>> {
    let first = facts.selected().next()?;
    let is_new = first.origin == Origin::Creation && !facts.has_become_original(first);
    let stays_deleted = facts.deleted.is_some_and(|deleted| {
        let is_its_creation = |it: &&&Version| {
            it.origin == Origin::Creation
                && !it.is_by_reprieve()
                && it.position() < deleted.position()
                && !facts.has_become_original(it)
        };
        let was_undone = facts
            .events
            .iter()
            .rfind(is_its_creation)
            .is_some_and(|it| facts.was_reversed(it, deleted));
        // What a Restore has created is older than its timestamp.
        let is_from_period = !facts.is_reviewed() && !facts.existed(first) && !first.is_restored;
        is_disposable(deleted) && !facts.is_named && (is_new || was_undone || is_from_period)
    });

    if is_new && (facts.deleted.is_none() || stays_deleted) {
        let obstacle = facts.live.as_ref().and_then(|live| obstacle_to_removal(facts, first, live));
        decision.causes.extend(obstacle);
        if obstacle.is_none() && facts.request.remove_added && is_removable_kind(&first.key) {
            let deletion = facts
                .events
                .iter()
                .rfind(|it| is_deletion(it) && !it.is_by_reprieve())
                .map(|it| it.position());
            // An object that a Restore has brought back since is removed too.
            let is_return = |it: &&&Version| {
                Some(it.position()) > deletion
                    && it.origin == Origin::Creation
                    && it.is_by_reprieve()
            };
            let returned = facts.events.iter().find(is_return).filter(|_| facts.live.is_some());
            let known = facts.hidden.get(&event_hash(first)).copied();
            let last = deletion.max(returned.map(|it| it.position())).max(known);
            if deletion > Some(first.position()) {
                decision.hidden.extend(last.map(|it| (event_hash(first), it)));
            }
        }
        if obstacle.is_none() && facts.live.is_some() {
            return Some(Wanted::Absent);
        }
    }
    if let Some(deleted) = facts.deleted.filter(|it| stays_deleted && !it.is_by_reprieve()) {
        decision.hidden.insert(event_hash(deleted), deleted.position());
    }
    if stays_deleted && facts.live.is_none() {
        decision.causes.push(Cause::Added);
    }

    // A Restore creates some objects paused, and then resumes them.
    let is_restores =
        is_new && facts.deleted.is_none() && facts.selected().all(Version::is_by_reprieve);
    (stays_deleted || is_restores).then_some(Wanted::Current)
}

/// A database and a dependent come back with whatever they belong to, and a volume may have data.
fn is_disposable(version: &Version) -> bool {
    version.member.is_none()
        && version.roles.is_none()
        && version.owners.is_empty()
        && version.volume.is_none()
}

fn obstacle_to_removal(facts: &Facts<'_>, added: &Version, live: &Live) -> Option<Cause> {
    let last_creation = facts.events.iter().rfind(|it| it.origin == Origin::Creation);
    let is_restored = created_by_us(&live.object, "")
        && last_creation.is_none_or(|it| it.is_by_reprieve() || facts.has_become_original(it));
    let is_same =
        facts.selected().any(|it| it.instance == Instance::of(&live.object)) || is_restored;
    let mut results =
        facts.selected().filter(|it| !is_deletion(it)).filter_map(|it| it.details.result);
    let is_unchanged = is_same && results.any(|it| !live.content.differs_from(&it, true));
    let previous = facts.events.iter().rfind(|it| it.position() < added.position());

    match previous.filter(|it| replaces(it, added)) {
        _ if !is_removable(&added.key, &live.object) => Some(Cause::Irremovable),

        Some(original) if is_unchanged && !live.has(original.content) => Some(Cause::StandIn),
        Some(_) => Some(Cause::Successor),
        None if !is_unchanged => Some(Cause::Adopted),
        None => (!facts.request.remove_added).then_some(Cause::NotRemoved),
    }
}

fn obstacle(facts: &Facts<'_>, first: &Version) -> Option<Cause> {
    let needs_last_state = |it: &Version| it.roles.is_some() || it.key.group == names::GROUP;
    let all = [
        (Cause::Kind, !can_overwrite(&first.key)),
        (Cause::LastState, facts.deleted.is_some_and(needs_last_state)),
        (Cause::Newer, !facts.request.has_entries() && !facts.existed(first) && !first.is_restored),
        (
            Cause::Controlled,
            !facts.is_reviewed() && facts.live.iter().any(|it| is_controlled(&it.object)),
        ),
        (Cause::Busy, !facts.is_reviewed() && facts.busy_since.is_some()),
    ];
    all.into_iter().find_map(|(cause, applies)| applies.then_some(cause))
}

/// Whether nothing but the selected events has led from this version to the present.
fn is_all_selected(facts: &Facts<'_>, first: &Version) -> bool {
    let is_open = facts.request.until_time.is_none();
    let ends_with_them = match (&facts.live, facts.deleted) {
        (None, _) => is_open || facts.events.len() == 1,
        (Some(live), Some(_)) => is_open && !created_by_us(&live.object, ""),
        (Some(live), None) if is_open => Instance::of(&live.object) == first.instance,
        (Some(live), None) => facts.events.len() == 1 && live.has(first.details.result),
    };
    ends_with_them && facts.events.iter().all(|it| facts.is_selected(it))
}

/// A deleted object that is back stays in the plan, which verifies it. A Restore may have taken it from
/// an older backup.
fn unchanged<'a>(facts: &Facts<'a>) -> Wanted<'a> {
    let Some((live, deleted)) = facts.live.as_ref().zip(facts.deleted) else {
        return Wanted::Current;
    };
    let has_no_history = facts.events.iter().all(|it| {
        it.position() == deleted.position() || it.origin == Origin::Creation && it.is_by_reprieve()
    });
    let is_regenerated =
        deleted.is_pull_secret || deleted.key.is("", "Secret") && is_controlled(&live.object);
    if live.has(deleted.content) || has_no_history || is_regenerated {
        Wanted::AsDeleted
    } else {
        Wanted::Current
    }
}

/// Returns the selected events that the undo of a later one could bring back, and those whose undo the
/// timeline could not tell from that of an earlier one.
fn hidden(facts: &Facts<'_>) -> Hidden {
    let last = facts
        .events
        .iter()
        .rfind(|it| !it.is_by_reprieve() || is_deletion(it))
        .map_or(0, |it| it.position());
    let follows_undone = |event: &Version| {
        facts
            .events
            .iter()
            .any(|it| it.position() < event.position() && facts.was_reversed(it, event))
    };
    let earlier = facts
        .selected()
        .filter(|it| it.origin != Origin::Creation && (it.position() < last || follows_undone(it)));
    earlier.map(|it| (event_hash(it), last)).collect()
}

/// Returns what the executor needs in order to overwrite the live object.
pub fn overwrite(facts: &Facts<'_>, live: &Live, is_stand_in: bool) -> Overwrite {
    let reversed = || facts.events.iter().filter(|it| facts.is_to_reverse(it));
    let times =
        reversed().map(|it| it.details.earliest.unwrap_or(it.seen)).chain(last_write(&live.object));

    Overwrite {
        fingerprint: fingerprint(&live.object, live.is_autoscaled),
        is_autoscaled: live.is_autoscaled,
        keeps_values: reversed().all(|it| it.details.has_only_metadata()),
        bad_since: times.min().map(|it| it.plus_seconds(-WATCH_DELAY_SECONDS)),
        is_stand_in,
        ..Overwrite::default()
    }
}

/// Returns the paths and digests of the undone values that the object has lost since. Software and autoscalers
/// return to their earlier values all the time, so theirs are left out.
pub fn former_values(facts: &Facts<'_>) -> Vec<(String, u32)> {
    let Some(live) = &facts.live else { return vec![] };
    let is_authored = |it: &&Version| {
        !it.is_controlled
            && matches!(&it.details.writer, Writer::Manager(name) if !is_program(name))
    };

    let written = facts.selected().filter(is_authored).flat_map(|it| &it.details.fields);
    written
        .filter(|it| !live.is_autoscaled || it.path != "spec.replicas")
        .filter(|it| !has_value(&live.object, &it.path, it.after))
        .map(|it| (it.path.clone(), it.after))
        .collect()
}

/// Returns when a Secret or a ConfigMap had a bad value, if it has got the earlier one back.
pub fn bad_period(facts: &Facts<'_>) -> Option<(Time, Time)> {
    let first =
        facts.selected().find(|it| it.details.fields.iter().any(|field| field.is_value()))?;
    let returns = |later: &&&Version| {
        let mut values = later.details.fields.iter().filter(|it| it.is_value());
        later.revision > first.revision
            && values.any(|new| {
                first
                    .details
                    .fields
                    .iter()
                    .any(|bad| (&bad.path, bad.before) == (&new.path, new.after))
            })
    };
    let repair = facts.events.iter().rfind(returns).filter(|_| first.key.group.is_empty())?;
    Some((first.details.earliest.unwrap_or(first.seen).plus_seconds(-1), repair.seen))
}
