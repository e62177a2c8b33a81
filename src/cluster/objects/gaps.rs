//! What the journal covers, and the periods in which it may have missed deletions or changes. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::key::ObjectKey;
use crate::kinds::format::duration;
use crate::kinds::{RecycleBin, Time};

/// Beyond this number, the oldest gaps are merged.
const MAX_GAPS: usize = 1000;
/// The same for one Site, so that its gaps never become those of all Sites.
const MAX_SITE_GAPS: usize = 20;
/// A gap that begins this soon after an equal one extends it.
const MERGE_SECONDS: i64 = 60;
/// The cause of a gap that is no fault, because the API's objects are deleted before it.
pub const API_REMOVED: &str = "an API was removed";
/// The cause of a gap that hides no change.
pub const CREATION_LOST: &str = "the creation of an object could not be stored";
/// The cause of a gap that is no fault, because a new kind is watched within seconds.
const NEW_KIND: &str = "some kinds were not watched yet";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub from: Time,
    pub to: Time,
    pub cause: String,
    /// The only kind that it concerns, as `Kind.group`.
    pub kind: Option<String>,
    /// The name of the only Site that it concerns.
    pub site: Option<String>,
    /// The only object that it concerns. The journal has seen that object, but could not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
    #[serde(skip)]
    pub fault: Fault,
}

/// Why a reader of the journal lacks a period. Only the first kind is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    #[default]
    Unrecorded,
    StalledWriter,
    /// It has the store's error.
    InvalidFile(String),
    /// The reader has skipped the earlier files.
    TooManyFiles,
    /// The reader has stopped before the later files.
    TooManyVersions,
}

impl Gap {
    pub fn new(from: Time, to: Time, cause: impl Into<String>) -> Self {
        let fault = Fault::Unrecorded;
        Self { from, to, cause: cause.into(), kind: None, site: None, object: None, fault }
    }

    pub fn of_kind(self, kind: &str) -> Self {
        Self { kind: Some(kind.to_owned()), ..self }
    }

    /// Whether an undo fails unless a backup covers the gap.
    pub fn needs_backup(&self) -> bool {
        ![API_REMOVED, NEW_KIND].contains(&self.cause.as_str())
    }

    pub fn concerns(&self, key: &ObjectKey) -> bool {
        self.kind.as_ref().is_none_or(|it| *it == key.qualified_kind())
            && self.object.as_ref().is_none_or(|it| *it == key.displayed())
    }
}

/// How far the watch of one kind has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// When the kind was first watched.
    pub since: Time,
    pub version: String,
    /// When the watch was last known to be current.
    pub time: Time,
    /// No Site is known to have had an object of the kind, so an interruption is no gap.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unused: bool,
    #[serde(skip)]
    pub is_connected: bool,
    /// The watch has delivered everything that happened before this instant.
    #[serde(skip)]
    pub caught_up: Option<std::time::Instant>,
}

impl Position {
    pub fn new(now: Time) -> Self {
        Self {
            since: now,
            version: String::new(),
            time: now,
            is_unused: true,
            is_connected: false,
            caught_up: None,
        }
    }

    pub fn is_interrupted(&self) -> bool {
        !self.is_connected && !self.is_unused
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    pub since: Time,
    pub seconds: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The DeletionPolicies that have a recycle bin.
    pub policies: BTreeMap<String, Window>,
    pub kinds: BTreeMap<String, Position>,
    pub gaps: Vec<Gap>,
    /// The kinds that each DeletionPolicy leaves out.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub excluded: BTreeMap<String, Vec<String>>,
    #[serde(default, skip_serializing_if = "ChangeCoverage::is_empty")]
    pub changes: ChangeCoverage,
    /// The kinds that Sites use and that the API server cannot watch. They make no gap.
    #[serde(skip)]
    pub unwatchable: Vec<String>,
}

/// What limits only the changes. The gaps of the deletions apply to them too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeCoverage {
    /// When each DeletionPolicy turned the recording on.
    pub since: BTreeMap<String, Time>,
    pub gaps: Vec<Gap>,
    /// The number of changes that this process has queued.
    #[serde(skip)]
    pub count: u64,
    /// The oldest change that is neither in the store nor in a gap.
    #[serde(skip)]
    pub unsaved: Option<Arrival>,
}

impl ChangeCoverage {
    fn is_empty(&self) -> bool {
        self.since.is_empty() && self.gaps.is_empty()
    }
}

/// When a watch has delivered an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    pub instant: std::time::Instant,
    pub time: Time,
}

/// Adds a gap to a list. Returns false if it only extends an earlier one.
pub fn merge(all: &mut Vec<Gap>, gap: Gap) -> bool {
    let continues = |it: &&mut Gap| {
        (&it.kind, &it.site, &it.cause) == (&gap.kind, &gap.site, &gap.cause)
            && gap.from.seconds_since(it.to) <= MERGE_SECONDS
    };
    if let Some(last) = all.iter_mut().rfind(continues) {
        (last.from, last.to) = (last.from.min(gap.from), last.to.max(gap.to));
        return false;
    }
    let site = gap.site.clone();
    all.push(gap);

    let of_site: Vec<usize> =
        (0..all.len()).filter(|at| site.is_some() && all[*at].site == site).collect();
    if of_site.len() > MAX_SITE_GAPS {
        let second = all.remove(of_site[1]);
        let first = &mut all[of_site[0]];
        *first = Gap { site, ..joined(first, &second) };
    }
    if all.len() > MAX_GAPS {
        let (first, second) = (all.remove(0), &mut all[0]);
        *second = joined(&first, second);
    }
    true
}

fn joined(first: &Gap, second: &Gap) -> Gap {
    Gap::new(first.from.min(second.from), first.to.max(second.to), "the journal had many gaps")
}

impl Coverage {
    /// Applies the recycle bins, by the names of their DeletionPolicies.
    pub fn set_bins(&mut self, bins: &BTreeMap<String, RecycleBin>, now: Time) {
        self.set_policies(
            bins.iter().map(|(name, bin)| (name.clone(), bin.keep_seconds)).collect(),
            now,
        );

        let old_starts = std::mem::take(&mut self.changes.since);
        let old_excluded = std::mem::take(&mut self.excluded);
        for (name, bin) in bins {
            if bin.changes {
                self.changes
                    .since
                    .insert(name.clone(), old_starts.get(name).copied().unwrap_or(now));
            }

            let excluded: Vec<_> = bin.excluded_kinds().cloned().collect();
            for kind in
                old_excluded.get(name).into_iter().flatten().filter(|it| !excluded.contains(it))
            {
                let cause = format!("DeletionPolicy {name} excluded {kind}");
                self.add(Gap::new(now.plus_seconds(-bin.keep_seconds), now, cause).of_kind(kind));
            }
            self.excluded.insert(name.clone(), excluded);
        }
    }

    /// Returns the start of the window of a policy's recycle bin.
    pub fn start_of(&self, policy: &str, now: Time) -> Time {
        self.policies.get(policy).map_or(now, |it| it.since.max(now.plus_seconds(-it.seconds)))
    }

    pub fn excluded_by(&self, policy: &str) -> &[String] {
        self.excluded.get(policy).map_or(&[], Vec::as_slice)
    }

    pub fn set_policies(&mut self, windows: BTreeMap<String, i64>, now: Time) {
        let window = |(name, seconds)| {
            let since = match self.policies.get(&name) {
                // A longer window does not bring back what has expired.
                Some(old) if old.seconds < seconds => old.since.max(now.plus_seconds(-old.seconds)),
                old => old.map_or(now, |it| it.since),
            };
            (name, Window { since, seconds })
        };
        self.policies = windows.into_iter().map(window).collect();
        let longest = self.policies.values().map(|it| it.seconds).max();
        for gaps in [&mut self.gaps, &mut self.changes.gaps] {
            gaps.retain(|gap| Some(now.seconds_since(gap.to)) <= longest);
        }
    }

    /// Returns false if the gap only extends an earlier one.
    pub fn add(&mut self, gap: Gap) -> bool {
        merge(&mut self.gaps, gap)
    }

    /// Returns every part of the period for which the journal of a Site may be incomplete.
    pub fn gaps_of(&self, site: &str, policy: &str, since: Time, now: Time) -> Vec<Gap> {
        let before = |time: Time, cause: &str| (time > since).then(|| Gap::new(since, time, cause));
        let Some(window) = self.policies.get(policy) else {
            return vec![Gap::new(since, now, "the recycle bin is off")];
        };
        let mut all =
            Vec::from_iter(before(window.since, "the recycle bin did not cover that time"));
        all.extend(before(
            now.plus_seconds(-window.seconds),
            &format!(
                "the recycle bin keeps objects and volumes for only {}",
                duration(window.seconds)
            ),
        ));
        for (kind, it) in &self.kinds {
            all.extend(before(it.since, NEW_KIND).map(|gap| gap.of_kind(kind)));
        }
        all.extend(self.interruptions(site, since, now));
        all
    }

    /// Returns every part of the period for which changes in a Site may be unrecorded.
    pub fn change_gaps_of(&self, site: &str, policy: &str, since: Time, now: Time) -> Vec<Gap> {
        let Some(start) = self.changes.since.get(policy) else {
            let cause = format!("spec.recycleBin.changes is off in DeletionPolicy {policy}");
            return vec![Gap::new(since, now, cause)];
        };

        let mut all = self.gaps_of(site, policy, since, now);
        all.retain(Gap::needs_backup);
        all.extend((*start > since).then(|| Gap::new(since, *start, "they were not recorded yet")));
        all.extend(within(&self.changes.gaps, site, since));
        all.extend(
            self.changes
                .unsaved
                .map(|it| Gap::new(it.time, now, "they are not in the backup store yet")),
        );
        all
    }

    /// Returns the gaps of a Site that has left this policy at `end`. `gaps` are those of a Site that has kept it.
    pub fn of_former_policy(
        &self,
        policy: &str,
        gaps: Vec<Gap>,
        since: Time,
        end: Time,
    ) -> Vec<Gap> {
        let cause = format!("the Site had DeletionPolicy {policy}");
        let earlier = gaps.into_iter().filter(|it| it.from <= end).map(|it| Gap {
            to: it.to.min(end),
            cause: format!("{cause}, under which {}", it.cause),
            ..it
        });
        let excluded = self.excluded_by(policy).iter().map(|kind| {
            Gap::new(since, end, format!("{cause}, which excludes {kind}")).of_kind(kind)
        });
        earlier.chain(excluded).collect()
    }

    pub fn interruptions(&self, site: &str, since: Time, now: Time) -> Vec<Gap> {
        let mut all = vec![];
        for (kind, watch) in self.kinds.iter().filter(|(_, it)| it.is_interrupted()) {
            let cause = format!("the watch of {kind} is interrupted");
            all.push(Gap::new(watch.time.max(since), now, cause).of_kind(kind));
        }

        all.extend(within(&self.gaps, site, since));
        all
    }
}

fn within(all: &[Gap], site: &str, since: Time) -> Vec<Gap> {
    let its =
        all.iter().filter(|it| it.to >= since && it.site.as_ref().is_none_or(|it| it == site));
    its.map(|it| Gap { from: it.from.max(since), ..it.clone() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gaps_of_one_site_stay_its_own() {
        let time = Time::from(chrono::DateTime::UNIX_EPOCH);
        let mut all = vec![];
        for number in 0..2 * MAX_GAPS {
            merge(
                &mut all,
                Gap { site: Some("odd".into()), ..Gap::new(time, time, number.to_string()) },
            );
        }
        assert_eq!(within(&all, "acme", time), []);
        assert_eq!(within(&all, "odd", time).len(), MAX_SITE_GAPS);
    }

    fn at(seconds: i64) -> Time {
        Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(seconds)
    }

    #[test]
    fn covers_only_what_cannot_have_expired() {
        let mut coverage = Coverage::default();
        let ends = |it: &Coverage, since, now| {
            Vec::from_iter(it.gaps_of("s", "p", at(since), at(now)).iter().map(|it| it.to))
        };
        assert_eq!(ends(&coverage, 0, 5), [at(5)]);
        coverage.set_policies([("p".to_owned(), 100)].into(), at(10));
        assert_eq!(
            [ends(&coverage, 0, 50), ends(&coverage, 20, 50), ends(&coverage, 20, 500)],
            [vec![at(10)], vec![], vec![at(400)]]
        );
        coverage.set_policies([("p".to_owned(), 1000)].into(), at(500));
        assert_eq!(ends(&coverage, 20, 500), [at(400)]);
    }

    #[test]
    fn forgets_no_gap_when_it_has_too_many() {
        let (mut coverage, mut random) = (Coverage::default(), fastrand::Rng::with_seed(65));
        coverage.set_policies([("p".to_owned(), 100_000)].into(), at(0));
        let all = Vec::from_iter((0..2000).map(|it| (random.u8(..50).to_string(), at(it * 5))));
        for (site, time) in &all {
            coverage.add(Gap { site: Some(site.clone()), ..Gap::new(*time, *time, "full") });
        }
        assert_eq!(coverage.gaps.len(), MAX_GAPS);
        for (site, time) in &all {
            assert!(
                coverage.gaps_of(site, "p", *time, at(10_000)).iter().any(|it| it.from == *time)
            );
        }
    }
}
