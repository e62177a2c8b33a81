//! Turns entries and gaps into the report of a dry run, within a fixed size. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use crate::cluster::objects::gaps::Gap;
use crate::journal::details::Writer;
use crate::journal::timeline::entries::Entry;
use crate::journal::timeline::event::Event;
use crate::kinds::format::{MAX_NAME_BYTES, displayed};
use crate::kinds::{
    Command, HealthState, Serving, Time, TimelineAction as Action, TimelineEntry, TimelineGap,
    TimelineObjects, TimelineOutage, UndoFlags, Undone, names,
};
use crate::restore::removal::is_removable_kind;

const MAX_BYTES: usize = 600_000;
const MAX_OUTAGES: usize = 500;
const MAX_OUTAGE_CAUSE_BYTES: usize = 100;
const MAX_VALUES: usize = 5;
const MAX_SITES: usize = 1000;
const MAX_NAMES: usize = 10;
const MAX_GAPS: usize = 50;
const MAX_REFUSAL_BYTES: usize = 600;

/// Why the gate would refuse all that the undo of a part writes, by the hash of its first event.
pub type Refusals = HashMap<u64, String>;

pub struct Describer<'a> {
    /// By the name of the Site.
    pub states: &'a HashMap<&'a String, HealthState>,
    pub refusals: &'a Refusals,
    /// Whether only some Sites were read, so that a command must name them.
    pub is_partial: bool,
    pub now: Time,
}

/// Whether somebody else has deleted or overwritten something.
pub fn is_destructive(entry: &Entry) -> bool {
    !entry.writer().is_reprieve() && (entry.has(Action::Deleted) || entry.has(Action::Changed))
}

pub fn undone<'a>(events: impl Iterator<Item = &'a Event> + Clone) -> Undone {
    // A recreated owner brings back all that it had, apart from the data of its PVCs.
    let weight = |it: &Event| (!it.is_routine, !it.is_controlled || it.key.is_pvc());
    let highest = events.clone().map(weight).max();
    let (done, open): (Vec<_>, Vec<_>) =
        events.filter(|it| Some(weight(it)) == highest).partition(|it| it.is_undone);
    match (done.is_empty(), open.is_empty()) {
        (true, _) => Undone::None,
        (_, true) => Undone::Fully,
        _ => Undone::Partly,
    }
}

/// Returns the command with every ID and flag that the undo of these entries needs.
pub fn command(entries: &[&Entry], site_ids: &[&str]) -> String {
    let own = Vec::from_iter(entries.iter().map(|it| it.id()));
    let needed: BTreeSet<_> = entries.iter().flat_map(|it| &it.needs).collect();
    let ids = own.iter().chain(needed.into_iter().filter(|it| !own.contains(it)));

    let mut events = entries.iter().flat_map(|it| it.events());
    let has_removable = events.any(|it| it.action == Action::Added && is_removable_kind(&it.key));
    let flags =
        UndoFlags { remove_added: has_removable, revert: entries.iter().any(|it| it.has_stand_in) };
    Command::UndoEntries { ids: ids.map(ToString::to_string).collect(), site_ids, flags }
        .to_string()
}

impl Describer<'_> {
    /// Returns as many of the newest entries as fit.
    pub fn newest(&self, entries: &[&Entry]) -> Vec<TimelineEntry> {
        let mut bytes = 0;
        let fits = |it: &TimelineEntry| {
            bytes += serde_json::to_vec(it).map_or(0, |text| text.len());
            bytes <= MAX_BYTES
        };
        let mut all: Vec<_> =
            entries.iter().rev().map(|it| self.entry(it)).take_while(fits).collect();
        all.reverse();
        all
    }

    fn entry(&self, entry: &Entry) -> TimelineEntry {
        let sites: BTreeMap<_, _> =
            entry.parts.iter().map(|it| (&it.site.name, it.site.id.as_str())).collect();
        let count =
            |state| sites.keys().filter(|it| self.states.get(**it) == Some(&state)).count() as i64;
        let (manager, restore) = match entry.writer() {
            Writer::Unknown => (None, None),
            Writer::Manager(name) => (Some(displayed(name, MAX_NAME_BYTES)), None),
            Writer::Reprieve(restore) => (Some(names::FIELD_MANAGER.to_owned()), restore.clone()),
        };
        let named = Vec::from_iter(sites.values().copied().filter(|_| self.is_partial));

        // If it passes in one Site, its plan names the others.
        let open = entry.parts.iter().filter(|it| undone(it.events.iter()) != Undone::Fully);
        let refusals: Option<Vec<_>> = open.map(|it| self.refusals.get(&it.first().hash)).collect();
        let refusal = refusals.iter().flatten().next().map(|why| displayed(why, MAX_REFUSAL_BYTES));

        TimelineEntry {
            id: entry.id().to_string(),
            start_time: entry.start(),
            end_time: entry.end(),
            replayed: entry.events().any(|it| it.earliest.is_some()),
            ongoing: entry.is_ongoing(self.now),
            site_count: sites.len() as i64,
            sites: sites.keys().take(MAX_SITES).map(|it| (*it).clone()).collect(),
            down_count: count(HealthState::Down),
            serving_count: count(HealthState::Serving),
            objects: objects(entry),
            undone: undone(entry.events()),
            command: command(&[entry], &named),
            refusal,
            manager,
            restore,
        }
    }
}

fn objects(entry: &Entry) -> Vec<TimelineObjects> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for event in entry.events() {
        groups.entry((event.action, event.key.qualified_kind())).or_default().push(event);
    }

    let first = |all: &BTreeSet<&String>| {
        all.iter().take(MAX_NAMES).map(|it| displayed(it, MAX_NAME_BYTES)).collect()
    };
    let describe = |((action, kind), events): (_, Vec<&Event>)| {
        let names: BTreeSet<_> = events.iter().map(|it| &it.key.name).collect();
        let fields: BTreeSet<_> =
            events.iter().flat_map(|it| &it.fields).map(|it| &it.path).collect();
        let values: BTreeSet<_> =
            events.iter().flat_map(|it| &it.leaves).flat_map(|it| &it.shown).collect();
        let truncated = names.len().max(fields.len()) > MAX_NAMES;
        TimelineObjects {
            action,
            kind,
            count: events.len() as i64,
            names: first(&names),
            fields: first(&fields),
            values: values.into_iter().take(MAX_VALUES).cloned().collect(),
            truncated,
        }
    };
    groups.into_iter().map(describe).collect()
}

/// Returns the newest outages of a period, oldest first.
pub fn outages<'a>(
    verdicts: impl Iterator<Item = (&'a String, &'a Serving)>,
    since: Option<Time>,
    until: Time,
) -> Vec<TimelineOutage> {
    let mut all = vec![];
    for (site, verdict) in verdicts {
        let within = verdict
            .outages
            .iter()
            .filter(|it| it.start_time <= until && (it.end_time.is_none() || it.end_time >= since));
        all.extend(within.map(|it| TimelineOutage {
            site: site.clone(),
            start_time: it.start_time,
            end_time: it.end_time,
            cause: displayed(&it.cause, MAX_OUTAGE_CAUSE_BYTES),
        }));
    }
    all.sort_by_key(|it| it.start_time);
    all.split_off(all.len().saturating_sub(MAX_OUTAGES))
}

/// Joins the gaps of one cause that overlap. Those of one object are all joined, because it may change all week.
pub fn gaps(mut all: Vec<(Gap, Vec<Arc<str>>)>) -> Vec<TimelineGap> {
    all.sort_by(|(a, _), (b, _)| (&a.cause, a.from).cmp(&(&b.cause, b.from)));
    let mut joined: Vec<(Gap, BTreeSet<Arc<str>>)> = vec![];
    for (gap, sites) in all {
        match joined
            .last_mut()
            .filter(|(it, _)| it.cause == gap.cause && (gap.from <= it.to || gap.object.is_some()))
        {
            Some((last, its)) => {
                last.to = last.to.max(gap.to);
                its.extend(sites);
            }
            None => joined.push((gap, sites.into_iter().collect())),
        }
    }

    // The least important ones become one, so that nothing goes unnamed.
    joined.sort_by_key(|(gap, _)| (gap.object.is_some(), Reverse(gap.to)));
    let rest = joined.split_off(joined.len().min(MAX_GAPS - 1));
    joined.extend(rest.into_iter().reduce(|(one, mut sites), (other, more)| {
        sites.extend(more);
        (
            Gap::new(
                one.from.min(other.from),
                one.to.max(other.to),
                "there are more gaps than can be listed",
            ),
            sites,
        )
    }));

    joined.sort_by_key(|(gap, _)| gap.from);
    let describe = |(gap, sites): (Gap, BTreeSet<Arc<str>>)| TimelineGap {
        start_time: gap.from,
        end_time: gap.to,
        cause: gap.cause,
        site_count: sites.len() as i64,
        sites: sites.iter().take(MAX_NAMES).map(ToString::to_string).collect(),
    };
    joined.into_iter().map(describe).collect()
}
