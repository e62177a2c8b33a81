//! Joins the suspected entries into accidents, and adds the other victims of the same script. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::decide::Verdict;
use super::facts::is_open;
use crate::journal::timeline::entries::{Entry, without_tenant};
use crate::journal::timeline::parts::{MAX_PAUSE_SECONDS, Part};
use crate::kinds::{Accident, EntryId, HealthState, TimelineAction as Action};
use crate::restore::timeline::describe::{Refusals, command, is_destructive};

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

/// Tenants differ a little, so most of the deeds are enough.
fn are_alike((one, its): &(&Entry, Deeds), (other, others): &(&Entry, Deeds)) -> bool {
    let pause = other.start().seconds_since(one.end()).max(one.start().seconds_since(other.end()));
    one.writer() == other.writer()
        && pause <= MAX_PAUSE_SECONDS
        && 2 * its.intersection(others).count() > its.union(others).count()
}

/// `entries` are in the order of time. With `names_sites`, only some Sites were read.
pub fn find(
    verdicts: &BTreeMap<String, Verdict>,
    entries: &[Entry],
    refusals: &Refusals,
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

    let open = entries.iter().filter(|it| is_destructive(it) && it.events().any(is_open));
    let all = Vec::from_iter(open.map(|it| (it, deeds(it))));
    let positions: HashMap<_, _> = all.iter().enumerate().map(|(at, it)| (it.0.id(), at)).collect();
    // Only entries that share a deed can be alike.
    let mut by_deed: HashMap<_, BTreeSet<usize>> = HashMap::new();
    for (at, (_, deeds)) in all.iter().enumerate() {
        deeds.iter().for_each(|deed| _ = by_deed.entry(deed).or_default().insert(at));
    }

    let mut accidents = vec![];
    let mut taken = BTreeSet::new();
    let seeds = (0..all.len()).rev().filter(|at| companions.contains_key(&all[*at].0.id()));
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
            let alike =
                Vec::from_iter(near.into_iter().filter(|it| are_alike(&all[at], &all[*it])));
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
        accidents.extend(found.filter_map(|it| describe(it, verdicts, refusals, names_sites)));
        if accidents.len() >= MAX_ACCIDENTS {
            break;
        }
    }
    accidents
}

fn describe(
    entries: &[&Entry],
    verdicts: &BTreeMap<String, Verdict>,
    refusals: &Refusals,
    names_sites: bool,
) -> Option<Accident> {
    let state = |part: &Part| verdicts.get(&part.site.name).map(|it| it.health.state);
    let is_hurt = |part: &Part| state(part).is_some_and(|it| it < HealthState::Held);
    let open =
        || entries.iter().flat_map(|it| &it.parts).filter(|it| it.events.iter().any(is_open));

    // An outage of a few tenants after a change to many is no reason to write to the others.
    let has_evidence = entries.iter().any(|entry| {
        let mut own = entry.parts.iter().filter_map(|it| verdicts.get(&it.site.name));
        own.any(|it| !it.is_guess && it.suspects.contains(&entry.id()))
    });
    let is_general = has_evidence || 2 * open().filter(|it| is_hurt(it)).count() > open().count();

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
        part.events.iter().any(is_open) && (is_hurt(part) || is_general && is_exposed(part))
    };
    let entries = Vec::from_iter(
        entries.iter().copied().filter(|it| it.parts.iter().any(|part| is_hit(&part))),
    );
    let parts = || entries.iter().flat_map(|it| &it.parts);

    let sites: BTreeMap<_, _> =
        parts().filter(is_hit).map(|it| (&it.site.name, it.site.id.as_str())).collect();
    let spares_some = parts().any(|it| !sites.contains_key(&it.site.name));
    let named = Vec::from_iter(sites.values().copied().filter(|_| names_sites || spares_some));
    let removes = parts().filter(is_hit).all(|it| !refusals.contains_key(&it.first().hash));

    (!entries.is_empty()).then(|| Accident {
        entries: entries.iter().map(|it| it.id().to_string()).collect(),
        site_count: sites.len() as i64,
        sites: sites.keys().take(MAX_NAMED).map(|it| (*it).clone()).collect(),
        command: command(&entries, &named, removes),
    })
}
