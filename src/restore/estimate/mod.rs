//! Estimates when the sites of a Restore will finish, from the remaining work and the measured rate. Pure.
//!
//! Each stage has one rate, from the finished sites of this run and of earlier ones. One pass over the queue gives the
//! expected times, and a fixed margin the latest ones.

mod facts;
mod queue;
mod rates;

use std::time::Duration;

use crate::kinds::{EstimateBasis, StageEstimate, Time};
pub use facts::{FillSample, Measurements, Pending, PendingFill, Sample, Stage, work_of};
use queue::Timeline;
use rates::Rates;

/// The latest time is this multiple of the expected one. The benchmark `estimates` shows how often that holds.
const MARGIN: f64 = 1.5;
/// The minimum remaining time while any site is unfinished.
const MIN_REMAINING: Duration = Duration::from_secs(5);
/// The fraction by which an estimate must change before it is updated.
const MIN_CHANGE: f64 = 0.1;
/// The number of seconds by which an estimate must change before it is updated.
const MIN_CHANGE_SECONDS: f64 = 2.0;

/// A stage whose end is estimated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Milestone {
    Queue,
    Create,
    WaitForReady,
    Verify,
}

impl Milestone {
    /// The value of `stages[].stage` in the status of a Restore or Site. These values are part of
    /// the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Queue => "Queue",
            Self::Create => "Create",
            Self::WaitForReady => "WaitForReady",
            Self::Verify => "Verify",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remaining {
    pub expected: Duration,
    /// With the margin.
    pub latest: Duration,
}

impl Remaining {
    fn of(seconds: f64) -> Self {
        let at_least = |seconds: f64| Duration::from_secs_f64(seconds).max(MIN_REMAINING);
        Self { expected: at_least(seconds), latest: at_least(seconds * MARGIN) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Estimate {
    /// The time until the last site starts. `None` if all have started.
    pub queue: Option<Remaining>,
    /// The time until all objects are created. `None` if they are.
    pub create: Option<Remaining>,
    /// The later stages. `None` if no run has measured how long workloads take to become ready.
    pub end: Option<End>,
    /// For each pending site, the time until each of its remaining milestones.
    pub stages: Vec<Vec<(Milestone, Remaining)>>,
    pub this_run: usize,
    pub earlier: usize,
    /// The time that all durations count from. `None` means now.
    pub made: Option<Time>,
}

impl Estimate {
    /// Returns the ETA to publish for one of this estimate's durations. See [`Eta::of`].
    pub fn eta(&self, left: Remaining, previous: Option<Eta>, now: Time) -> Eta {
        let age = self.made.map_or(0, |made| now.seconds_since(made)).max(0).unsigned_abs();
        let left_now =
            |then: Duration| then.saturating_sub(Duration::from_secs(age)).max(MIN_REMAINING);
        Eta::of(
            Remaining { expected: left_now(left.expected), latest: left_now(left.latest) },
            previous,
            now,
        )
    }

    /// Returns the number of samples behind the estimate.
    pub fn basis(&self) -> EstimateBasis {
        let count = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        let (this_run, earlier) = (count(self.this_run), count(self.earlier));
        EstimateBasis {
            sites_of_this_run: this_run,
            sites_of_earlier_runs: earlier,
            message: format!(
                "based on finished sites: {this_run} in this run, {earlier} in earlier restores \
                 and drills"
            ),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    /// The time until the workloads of all sites are ready. `None` if they are.
    pub ready: Option<Remaining>,
    /// The time until all sites finish. `None` if some have hooks and no run has measured hooks.
    pub all: Option<Remaining>,
    /// The time until each pending site finishes. `None` for the same reason as in `all`.
    pub sites: Vec<Option<Remaining>>,
}

/// Estimates the remaining time of the pending sites with `slots` sites in parallel. Returns `None`
/// if there are no pending sites, or no samples for their objects or for volumes of their size.
pub fn estimate(known: &Measurements, pending: &[Pending], slots: usize) -> Option<Estimate> {
    let rates = Rates::of(known)?;
    if pending.is_empty() || !pending.iter().flat_map(|it| &it.volumes).all(|it| rates.covers(it)) {
        return None;
    }

    let timelines = queue::run(&rates, pending, slots, known.movers);
    let last =
        |of: fn(&Timeline) -> f64| Remaining::of(timelines.iter().map(of).fold(0.0, f64::max));
    // Omit the stages that every site has passed.
    let passed = pending.iter().map(|site| site.stage.passed()).min().unwrap_or_default();
    let if_left = |stage: usize, of| (stage >= passed).then(|| last(of));
    let has_end = |site: &Pending| rates.knows_waits() && (!site.hooks || rates.knows_hooks());
    let sites = || timelines.iter().zip(pending);

    let stages = |(timeline, site): (&Timeline, &Pending)| {
        let all = [
            (Milestone::Queue, true, timeline.started),
            (Milestone::Create, true, timeline.created),
            (Milestone::WaitForReady, rates.knows_waits(), timeline.ready),
            (Milestone::Verify, has_end(site), timeline.done),
        ];
        let remaining = all.into_iter().skip(site.stage.passed()).filter(|(_, known, _)| *known);
        remaining.map(|(stage, _, seconds)| (stage, Remaining::of(seconds))).collect()
    };
    let end = || End {
        ready: if_left(2, |it| it.ready),
        all: pending.iter().all(has_end).then(|| last(|it| it.done)),
        sites: sites().map(|(it, site)| has_end(site).then(|| Remaining::of(it.done))).collect(),
    };
    Some(Estimate {
        queue: if_left(0, |it| it.started),
        create: if_left(1, |it| it.created),
        end: rates.knows_waits().then(end),
        stages: sites().map(stages).collect(),
        this_run: known.this_run.len(),
        earlier: known.earlier.len(),
        made: None,
    })
}

/// A published completion time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Eta {
    pub expected: Time,
    pub no_later: Time,
}

impl Eta {
    /// Returns the ETA to publish. The previous ETA is kept unless it has moved by a tenth or has
    /// already passed.
    pub fn of(left: Remaining, previous: Option<Self>, now: Time) -> Self {
        let at = |left: Duration| {
            now.plus_seconds(i64::try_from(left.as_millis().div_ceil(1000)).unwrap_or(i64::MAX))
        };
        let fresh = Self { expected: at(left.expected), no_later: at(left.latest) };
        let moved = |previous: Time, new: Time| {
            let (previous, new) =
                (previous.seconds_since(now) as f64, new.seconds_since(now) as f64);
            let by = (new - previous).abs();
            previous < 1.0 || (by > MIN_CHANGE_SECONDS && by > MIN_CHANGE * previous.max(new))
        };
        match previous {
            Some(previous)
                if !moved(previous.expected, fresh.expected)
                    && !moved(previous.no_later, fresh.no_later) =>
            {
                previous
            }
            _ => fresh,
        }
    }
}

/// The estimate in the status of a Site.
#[derive(Clone, Debug, PartialEq)]
pub struct SiteEstimate {
    pub eta: Eta,
    pub basis: EstimateBasis,
    /// The estimated end of each remaining stage.
    pub stages: Vec<StageEstimate>,
}

#[cfg(test)]
mod tests;
