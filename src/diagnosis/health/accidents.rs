//! Joins the suspected entries into accidents, and adds the other victims of the same script. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::decide::Verdict;
use crate::diagnosis::timeline::describe::{command, is_destructive};
use crate::journal::timeline::entries::{Entry, without_tenant};
use crate::journal::timeline::event::Event;
use crate::journal::timeline::parts::{MAX_PAUSE_SECONDS, Part};
use crate::kinds::{Accident, EntryId, HealthState, TimelineAction as Action};

const MAX_ACCIDENTS: usize = 50;
const MAX_NAMED: usize = 10;
/// One undo takes 100 IDs, and an entry may need another one.
const MAX_ENTRIES: usize = 50;

/// What an entry has done, without the names of its tenants.
type Deeds = BTreeSet<(Action, String, String, Option<(String, u32)>)>;

fn deeds(entry: &Entry) -> Deeds {
    let part = &entry.parts[0];
    let mut all = Deeds::new();
    for event in part.events.iter().filter(|it| !it.is_routine) {
        let name = without_tenant(&event.key.name, part, event);
        let deed = |field| (event.action, event.key.qualified_kind(), name.clone(), field);
        all.extend(event.fields.is_empty().then(|| deed(None)));
        for field in &event.fields {
            all.insert(deed(Some((without_tenant(&field.path, part, event), field.after))));
        }
    }
    all
}

/// Tenants differ a little, so most of the deeds are enough. A script that was stopped halfway has done only some.
fn are_alike(
    (one, its): &(&Entry, Deeds),
    (other, others): &(&Entry, Deeds),
    are_suspects: bool,
) -> bool {
    let pause = other.start().seconds_since(one.end()).max(one.start().seconds_since(other.end()));
    let is_part = are_suspects && (its.is_subset(others) || others.is_subset(its));
    one.writer() == other.writer()
        && pause <= MAX_PAUSE_SECONDS
        && (is_part || 2 * its.intersection(others).count() > its.union(others).count())
}

/// `entries` are in the order of time. With `names_sites`, only some Sites were read.
pub fn find(
    verdicts: &BTreeMap<String, Verdict>,
    entries: &[Entry],
    names_sites: bool,
) -> Vec<Accident> {
    let mut companions: HashMap<EntryId, Vec<EntryId>> = HashMap::new();
    for Verdict { suspects, .. } in verdicts.values() {
        for id in suspects {
            companions.entry(*id).or_default().extend(suspects);
        }
    }
    if companions.is_empty() {
        return vec![];
    }

    let is_suspect = |entry: &Entry| companions.contains_key(&entry.id());
    let open = entries
        .iter()
        .filter(|it| is_suspect(it) || is_destructive(it) && it.events().any(Event::is_open));
    let all = Vec::from_iter(open.map(|it| (it, deeds(it))));
    let positions: HashMap<_, _> = all.iter().enumerate().map(|(at, it)| (it.0.id(), at)).collect();
    // Only entries that share a deed can be alike.
    let mut by_deed: HashMap<_, BTreeSet<usize>> = HashMap::new();
    for (at, (_, deeds)) in all.iter().enumerate() {
        deeds.iter().for_each(|deed| _ = by_deed.entry(deed).or_default().insert(at));
    }

    let mut accidents = vec![];
    let mut taken = BTreeSet::new();
    let seeds = (0..all.len()).rev().filter(|at| is_suspect(all[*at].0));
    for seed in seeds {
        let mut members = BTreeSet::new();
        let mut pending = vec![seed];
        while let Some(at) = pending.pop() {
            if !taken.insert(at) {
                continue;
            }
            members.insert(at);
            let of_tenants = companions.get(&all[at].0.id()).into_iter().flatten();
            pending.extend(of_tenants.filter_map(|id| positions.get(id)));

            let near: BTreeSet<_> = all[at].1.iter().flat_map(|it| &by_deed[it]).copied().collect();
            let alike = Vec::from_iter(near.into_iter().filter(|it| {
                are_alike(&all[at], &all[*it], is_suspect(all[at].0) && is_suspect(all[*it].0))
            }));
            for other in alike.into_iter().chain([at]) {
                // Each entry is found once, so that a script over the whole fleet stays linear.
                all[other]
                    .1
                    .iter()
                    .for_each(|it| _ = by_deed.entry(it).or_default().remove(&other));
                pending.push(other);
            }
        }

        let members = Vec::from_iter(members.into_iter().map(|at| all[at].0));
        let found = members.chunks(MAX_ENTRIES);
        accidents.extend(found.filter_map(|it| describe(it, verdicts, names_sites)));
        if accidents.len() >= MAX_ACCIDENTS {
            break;
        }
    }
    accidents
}

fn describe(
    entries: &[&Entry],
    verdicts: &BTreeMap<String, Verdict>,
    names_sites: bool,
) -> Option<Accident> {
    let state = |part: &Part| verdicts.get(&part.site.name).map(|it| it.serving.state);
    let is_hurt = |part: &Part| state(part).is_some_and(|it| it < HealthState::Held);
    let is_in_effect = |part: &Part| part.events.iter().any(|it| !it.is_undone && !it.is_routine);

    // A guess never writes to a tenant that serves, or to one whose trouble it does not explain.
    let is_proven = entries.iter().any(|entry| {
        let mut own = entry.parts.iter().filter_map(|it| verdicts.get(&it.site.name));
        own.any(|it| it.proven.contains(&entry.id()))
    });
    let ids = BTreeSet::from_iter(entries.iter().map(|it| it.id()));
    let suspects_it = |part: &Part| {
        let verdict = verdicts.get(&part.site.name);
        verdict.is_some_and(|it| it.suspects.iter().any(|id| ids.contains(id)))
    };

    // A tenant whose changed workloads have rolled out, or rest, shows no harm.
    let is_exposed = |part: &Part| {
        let verdict = verdicts.get(&part.site.name);
        state(part) != Some(HealthState::Held)
            && (verdict.is_some_and(|it| it.is_rolling_out)
                || part
                    .events
                    .iter()
                    .all(|it| it.action != Action::Changed || it.key.group != "apps"))
    };
    let is_hit = |part: &&Part| {
        is_in_effect(part)
            && (suspects_it(part) || is_proven && (is_hurt(part) || is_exposed(part)))
    };
    let others =
        entries.iter().flat_map(|it| &it.parts).filter(|it| is_in_effect(it) && !is_hit(it));
    let serving = others.filter(|it| state(it) == Some(HealthState::Serving));
    let mut alike = BTreeSet::from_iter(serving.map(|it| &it.site.name));

    let entries = Vec::from_iter(
        entries.iter().copied().filter(|it| it.parts.iter().any(|part| is_hit(&part))),
    );
    let parts = || entries.iter().flat_map(|it| &it.parts);

    let sites: BTreeMap<_, _> =
        parts().filter(is_hit).map(|it| (&it.site.name, it.site.id.as_str())).collect();
    let spares_some = parts().any(|it| !sites.contains_key(&it.site.name));
    let named = Vec::from_iter(sites.values().copied().filter(|_| names_sites || spares_some));
    alike.retain(|it| !sites.contains_key(it));

    (!entries.is_empty()).then(|| Accident {
        alike_count: alike.len() as i64,
        alike_sites: alike.iter().take(MAX_NAMED).map(|it| (*it).clone()).collect(),
        entries: entries.iter().map(|it| it.id().to_string()).collect(),
        site_count: sites.len() as i64,
        sites: sites.keys().take(MAX_NAMED).map(|it| (*it).clone()).collect(),
        command: command(&entries, &named),
    })
}
