//! Groups deletions into bursts, and gives the command that reverses each. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::kinds::format::site_argument;
use crate::kinds::{Burst, Time, UndoReport, UndoSource};
use crate::store::Identity;

/// The list has this many of the newest bursts, and as many of the largest others.
const MAX_LISTED: usize = 5;
/// A command names more Sites only if its period alone would select others too.
const FEW_SITES: usize = 10;
/// The limit of `source.recycleBin.ids`.
const MAX_SITES: usize = 1000;

/// A gap this close to a burst may hide a part of it.
const GAP_SECONDS: i64 = 5;

/// A deletion that is not routine, or such a change.
pub struct Deletion {
    pub site: Arc<Identity>,
    pub time: Time,
    pub kind: String,
    pub object: String,
}

/// A gap in the journal of a Site.
pub struct Unrecorded {
    pub site: Arc<Identity>,
    pub from: Time,
    pub to: Time,
}

pub struct Bursts {
    pub unrecorded: Vec<Unrecorded>,
    /// Whether an undo of the whole fleet would fail, whatever its period.
    pub has_failing_sites: bool,
    /// The bursts and their deletions are in the order of time. No burst is empty.
    all: Vec<Vec<Deletion>>,
    until: Option<Time>,
    /// Whether every Site was read.
    is_of_fleet: bool,
    /// The deletions are complete up to this time.
    now: Time,
}

/// Returns the first deletion of the burst, in a disjoint-set forest.
fn root(parents: &mut [usize], mut index: usize) -> usize {
    while parents[index] != index {
        parents[index] = parents[parents[index]];
        index = parents[index];
    }
    index
}

/// Leaves out each deletion that follows two others of its name without a pause. An undo restores the
/// first version anyway, and a lock that is deleted all day must not extend an accident.
pub fn without_repetitions(mut deletions: Vec<Deletion>) -> Vec<Deletion> {
    deletions.sort_by_key(|it| it.time);

    let mut streaks: HashMap<String, (Time, usize)> = HashMap::new();
    deletions.retain(|it| {
        let (last, count) = streaks.entry(it.object.clone()).or_insert((it.time, 0));
        *count = if follows(*last, it.time) { *count + 1 } else { 1 };
        *last = it.time;
        *count <= 2
    });
    deletions
}

fn follows(earlier: Time, later: Time) -> bool {
    later.seconds_since(earlier) <= Burst::PAUSE_SECONDS
}

/// Returns whether each deletion begins, and whether it ends, a series of its kind in its Site.
fn series_ends(deletions: &[Deletion]) -> Vec<(bool, bool)> {
    let mut ends = vec![(true, true); deletions.len()];
    let mut last = HashMap::new();
    for (index, it) in deletions.iter().enumerate() {
        let previous = last.insert((&it.site.name, &it.kind), index);
        if let Some(previous) = previous.filter(|at| follows(deletions[*at].time, it.time)) {
            ends[previous].1 = false;
            ends[index].0 = false;
        }
    }
    ends
}

impl Bursts {
    /// A script goes on in the same Site, or with the same kind in the next one. It gets there when it
    /// begins or ends in another Site, so a Site that deletes all the time joins no neighbour.
    pub fn new(mut deletions: Vec<Deletion>, source: &UndoSource, now: Time) -> Self {
        deletions.sort_by_key(|it| it.time);
        let mut parents = Vec::from_iter(0..deletions.len());
        let mut last_of_site = HashMap::new();
        let mut last_of_kind = HashMap::new();
        let ends = series_ends(&deletions);
        for (index, it) in deletions.iter().enumerate() {
            let (is_first, is_last) = ends[index];
            let of_kind =
                (is_first || is_last).then(|| last_of_kind.insert(&it.kind, index)).flatten();
            let previous =
                [last_of_site.insert(&it.site.name, index), of_kind.filter(|_| is_first)];
            for other in previous.into_iter().flatten() {
                if follows(deletions[other].time, it.time) {
                    let [own, others] = [index, other].map(|of| root(&mut parents, of));
                    parents[own.max(others)] = own.min(others);
                }
            }
        }

        let mut by_root: BTreeMap<usize, Vec<Deletion>> = BTreeMap::new();
        for (index, deletion) in deletions.into_iter().enumerate() {
            by_root.entry(root(&mut parents, index)).or_default().push(deletion);
        }
        Self {
            unrecorded: vec![],
            has_failing_sites: false,
            all: by_root.into_values().collect(),
            until: source.until_time,
            is_of_fleet: source.ids.is_none(),
            now,
        }
    }

    pub fn report(&self) -> UndoReport {
        let has_begun =
            |burst: &&Vec<Deletion>| self.until.is_none_or(|until| burst[0].time <= until);
        let mut listed: Vec<_> = self.all.iter().filter(has_begun).rev().collect();
        if let Some(older) = listed.get_mut(MAX_LISTED..) {
            older.sort_by_key(|burst| Reverse(burst.len()));
        }
        let omitted = listed.len().saturating_sub(2 * MAX_LISTED) as i64;
        listed.truncate(2 * MAX_LISTED);
        listed.sort_by_key(|burst| burst[0].time);

        let bursts = listed.into_iter().filter_map(|burst| self.describe(&Vec::from_iter(burst)));
        UndoReport { bursts: bursts.collect(), omitted, ..UndoReport::default() }
    }

    /// Joins the bursts that have such a deletion.
    pub fn around(&self, is_wanted: impl Fn(&Deletion) -> bool) -> Option<Burst> {
        let bursts = self.all.iter().filter(|burst| burst.iter().any(&is_wanted));
        self.describe(&Vec::from_iter(bursts.flatten()))
    }

    fn describe(&self, deletions: &[&Deletion]) -> Option<Burst> {
        let start_time = deletions.iter().map(|it| it.time).min()?;
        let end_time = deletions.iter().map(|it| it.time).max()?;
        let ongoing = self.now.seconds_since(end_time) <= Burst::PAUSE_SECONDS;
        let ids: BTreeMap<_, _> = deletions.iter().map(|it| (&it.site.name, &it.site.id)).collect();
        let mut kinds = BTreeMap::new();
        for it in deletions {
            *kinds.entry(it.kind.clone()).or_default() += 1;
        }

        let command = self.command(ids.clone(), (start_time, end_time), ongoing);
        let site_count = ids.len() as i64;
        let sites = ids.into_keys().take(MAX_SITES).cloned().collect();
        Some(Burst { start_time, end_time, ongoing, site_count, sites, kinds, command })
    }

    /// `ids` has the ID of each Site by its name.
    fn command<'a>(
        &'a self,
        mut ids: BTreeMap<&'a String, &'a String>,
        (start, end): (Time, Time),
        ongoing: bool,
    ) -> String {
        // An undo uses the backups for any gap that its period touches.
        let mut since = start;
        let mut until = end;
        let is_near = |gap: &&Unrecorded| {
            start.seconds_since(gap.to).max(gap.from.seconds_since(end)) <= GAP_SECONDS
        };
        for gap in self.unrecorded.iter().filter(is_near) {
            ids.insert(&gap.site.name, &gap.site.id);
            since = since.min(gap.to);
            until = until.max(gap.to);
        }

        let mut command = Burst::open_command(since);
        if !ongoing {
            command += &format!(" --until {until}");
        }
        let is_bystander =
            |it: &Deletion| (since..=until).contains(&it.time) && !ids.contains_key(&it.site.name);
        let needs_names = ongoing
            || ids.len() <= FEW_SITES
            || self.has_failing_sites
            || self.all.iter().flatten().any(is_bystander);
        if !self.is_of_fleet || needs_names && ids.len() <= MAX_SITES {
            command.extend(ids.values().map(|id| format!(" --site={}", site_argument(id))));
        }
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::database_fixtures::at;

    fn bursts(all: impl Iterator<Item = (i64, &'static str, i64)>, now: i64) -> Bursts {
        let deletion = |(site, kind, time): (i64, &str, i64)| {
            let site =
                Identity { name: format!("s{site}"), id: format!("${site}"), uid: String::new() };
            Deletion {
                object: format!("{kind}/{}", site.name),
                site: Arc::new(site),
                kind: kind.to_owned(),
                time: at(time),
            }
        };
        let source = UndoSource {
            since_time: at(0),
            until_time: None,
            ids: None,
            list_bursts: true,
            changes: false,
            repairs: false,
        };
        Bursts::new(all.map(deletion).collect(), &source, at(now))
    }

    /// Deletes a Service in each of 20 Sites, and then their Deployments.
    fn script() -> impl Iterator<Item = (i64, &'static str, i64)> {
        (0..20).flat_map(|site| [(site, "Service", 100 + 18 * site), (site, "Deployment", 460)])
    }

    #[test]
    fn a_slow_script_is_one_burst_that_is_open_until_it_pauses() {
        let commands = |now| {
            Vec::from_iter(bursts(script(), now).report().bursts.into_iter().map(|it| it.command))
        };
        let open = Burst::open_command(at(100));
        assert_eq!(commands(491), [format!("{open} --until {}", at(460))]);
        assert!(commands(490)[0].starts_with(&format!("{open} --site=")));
    }

    #[test]
    fn a_noisy_site_joins_no_neighbour() {
        let noise = || (0..100).map(|it| (0, "ConfigMap", it * 10));
        let found = bursts(noise().chain([(1, "ConfigMap", 505)]), 999).report().bursts;
        assert_eq!(
            found[1].command,
            format!("{} --until {} --site='id/$1'", Burst::open_command(at(505)), at(505))
        );

        let deletions = bursts(noise(), 999).all.remove(0);
        assert_eq!(without_repetitions(deletions).len(), 2);
    }

    #[test]
    fn unrelated_deletions_are_bursts_of_their_own() {
        let others = [(0, "Service", 69), (99, "RoleBinding", 200)];
        let bursts = bursts(script().chain(others), 999).report().bursts;
        let named = bursts.iter().map(|it| it.command.matches("--site").count());
        assert_eq!(Vec::from_iter(named), [1, 20, 1]);
        assert!(bursts[2].command.ends_with(" --site='id/$99'"));
    }

    #[test]
    fn a_command_covers_the_gap_into_which_its_burst_runs() {
        let mut found = bursts(script().take(1), 999);
        for (name, from, to) in [("earlier", 50, 90), ("hidden", 101, 200)] {
            let site = Identity { name: name.into(), id: name.into(), uid: String::new() };
            found.unrecorded.push(Unrecorded { site: Arc::new(site), from: at(from), to: at(to) });
        }
        let expected = format!(
            "{} --until {} --site=id/hidden --site='id/$0'",
            Burst::open_command(at(100)),
            at(200)
        );
        assert_eq!(found.report().bursts[0].command, expected);
    }

    #[test]
    fn small_bursts_do_not_push_an_accident_out_of_the_list() {
        let found =
            bursts(script().chain((10..40).map(|it| (0, "Secret", it * 100))), 9999).report();
        assert_eq!((found.bursts[0].site_count, found.omitted), (20, 21));
        assert_eq!(found.bursts[9].start_time, at(3900));
    }
}
