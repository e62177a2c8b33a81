//! Estimates when the sites of a Restore will finish, by resampling the stage durations of finished
//! sites from this run and earlier ones. Pure.
//!
//! The method is a bootstrap (Efron 1979) over the current queue. Creation time and verification
//! time are each fitted as a line over the number of objects. In each trial, every site gets the
//! line's value times the error of a random finished site. It also gets a random site's wait for
//! workloads and, if it has `afterRestore` hooks, a random hook duration. The trial then simulates
//! the queue. Volumes that are filled from the store have their own line and their own queue.
//!
//! Effects that all sites of a run share, such as a slow API server, do not average out. Neither do
//! effects that the model omits. Each trial therefore has a common factor, centered on the ratio of
//! actual to modelled time in earlier runs. The spread of those ratios is the only evidence of the
//! real uncertainty. If the trials vary less than that, the factor adds the difference. If they
//! vary more, they are narrowed.

pub mod statistics;
mod volumes;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use crate::kinds::{EstimateBasis, StageEstimate, Time};
use fastrand::Rng;
use statistics::{Line, Waits, normal};
use volumes::{FillModel, MoverPool};
pub use volumes::{FillSample, PendingFill, work_of};

const TRIALS: u32 = 200;
/// The combined weight of all earlier runs, in sites of this run. Once this many sites have
/// finished, half of the samples are drawn from this run.
const EARLIER_RUNS_WEIGHT: f64 = 3.0;
/// The assumed spread until errors have been measured: the standard deviation of the logarithm of
/// actual over expected duration.
const DEFAULT_SPREAD: f64 = 0.3;
/// The number of imaginary error-free runs that are included when errors are averaged.
const PRIOR_RUNS: f64 = 1.0;
/// The number of past errors needed before their measured spread is used.
const MIN_ERRORS: usize = 5;
/// The 0.9 quantile of the standard normal distribution.
const Z_90: f64 = 1.2816;
/// The minimum spread, because no number of samples removes all uncertainty.
const MIN_SPREAD: f64 = 0.05;
/// The minimum remaining time while any site is unfinished.
const MIN_REMAINING: Duration = Duration::from_secs(5);
/// The fraction by which an estimate must change before it is updated.
const MIN_CHANGE: f64 = 0.1;
/// The number of seconds by which an estimate must change before it is updated.
const MIN_CHANGE_SECONDS: f64 = 2.0;

/// The stage durations of a finished site.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    pub objects: u64,
    /// From the first created object to the last. See [`Sample::with_slot_time`].
    pub create: Duration,
    /// From then until everything that was ready in the backup was ready again. `None` if the
    /// restore did not wait.
    pub ready: Option<Duration>,
    pub verify: Duration,
    /// From verification until the hooks had finished. `None` if the site has no hooks that apply
    /// here.
    pub hooks: Option<Duration>,
}

impl Sample {
    /// Counts everything else that occupied a slot as creation: reading the archive, polling, repeated
    /// read-backs and status writes. The queue is limited by that time, not by the stages alone.
    pub fn with_slot_time(self, slot_time: Duration) -> Self {
        Self { create: self.create.max(slot_time.saturating_sub(self.verify)), ..self }
    }

    /// The time from the first object to the end.
    pub fn total(&self) -> Duration {
        self.create + self.ready.unwrap_or_default() + self.verify + self.hooks.unwrap_or_default()
    }
}

/// The measurements that an estimate is based on.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Measurements {
    pub this_run: Vec<Sample>,
    pub earlier: Vec<Sample>,
    pub fills_of_this_run: Vec<FillSample>,
    pub earlier_fills: Vec<FillSample>,
    /// The number of volumes that are filled in parallel.
    pub movers: usize,
    /// For each finished run, the actual remaining time at the current progress, divided by
    /// [`End::model`].
    pub errors: Vec<f64>,
    /// The timeout for workloads to become ready. `None` if the restore does not wait for them.
    pub ready_timeout: Option<Duration>,
}

/// An unfinished site. Lists of these are in queue order.
#[derive(Clone, Debug, PartialEq)]
pub struct Pending {
    pub objects: u64,
    pub stage: Stage,
    /// How long a transient problem has blocked the site. The problem is expected to last as long
    /// again.
    pub stuck: Duration,
    /// Whether hooks run after verification.
    pub hooks: bool,
    /// The volumes that must be filled before its workloads are created.
    pub volumes: Vec<PendingFill>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Stage {
    Queued,
    /// Holds the number of objects that exist.
    Creating(u64),
    /// All objects exist. Holds the time spent waiting for workloads.
    WaitingForReady(Duration),
    Verifying,
    /// The objects are verified. Holds the time spent in hooks.
    RunningHooks(Duration),
}

impl Stage {
    /// Returns the number of milestones that the site has passed.
    fn passed(self) -> usize {
        match self {
            Self::Queued => 0,
            Self::Creating(_) => 1,
            Self::WaitingForReady(_) => 2,
            Self::Verifying | Self::RunningHooks(_) => 3,
        }
    }
}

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
    /// The median remaining time.
    pub p50: Duration,
    /// The 90th percentile of the remaining time.
    pub p90: Duration,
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
        Eta::of(Remaining { p50: left_now(left.p50), p90: left_now(left.p90) }, previous, now)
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
    /// The median of that time, before correction by the errors of earlier runs.
    pub model: Duration,
    /// The time until each pending site finishes. `None` for the same reason as in `all`.
    pub sites: Vec<Option<Remaining>>,
}

/// Estimates the remaining time of the pending sites with `slots` sites in parallel. Returns `None`
/// if there are no pending sites, or no samples for their objects or for volumes of their size.
pub fn estimate(known: &Measurements, pending: &[Pending], slots: usize) -> Option<Estimate> {
    let basis = Basis::of(known)?;
    let is_covered = |volume| basis.fills.as_ref().is_some_and(|model| model.covers(volume));
    if pending.is_empty() || !pending.iter().flat_map(|it| &it.volumes).all(is_covered) {
        return None;
    }
    let mut random = Rng::with_seed(0x5eed);
    let mut per_site: Vec<Vec<Timeline>> =
        pending.iter().map(|_| Vec::with_capacity(TRIALS as usize)).collect();
    let (mut queue, mut create, mut ready, mut all) = (vec![], vec![], vec![], vec![]);
    for _ in 0..TRIALS {
        let timelines = run_trial(&basis, pending, slots.max(1), &mut random);
        let last = |of: StageTime| timelines.iter().map(of).fold(0.0, f64::max);
        queue.push(last(|timeline| timeline.started.into()));
        create.push(last(|timeline| timeline.created.into()));
        ready.push(last(|timeline| timeline.ready.into()));
        all.push(last(|timeline| timeline.done.into()));
        for (all, timeline) in per_site.iter_mut().zip(timelines) {
            all.push(timeline);
        }
    }
    let model = Spread::of(&all);
    let correction = Correction::of(&model, &known.errors);
    // Omit the stages that every site has passed.
    let passed = pending.iter().map(|site| site.stage.passed()).min().unwrap_or_default();
    let if_left = |stage: usize, trials: &[f64]| (stage >= passed).then(|| correction.left(trials));
    let known_end = |site: &Pending| !site.hooks || !basis.hooks.is_empty();
    let left = |timelines: &[Timeline], of: StageTime| {
        correction.left(&timelines.iter().map(of).collect::<Vec<_>>())
    };
    let stages = |(timelines, site): (&Vec<Timeline>, &Pending)| {
        let ready = basis.can_estimate_end();
        let all: [(Milestone, bool, StageTime); 4] = [
            (Milestone::Queue, true, |timeline| timeline.started.into()),
            (Milestone::Create, true, |timeline| timeline.created.into()),
            (Milestone::WaitForReady, ready, |timeline| timeline.ready.into()),
            (Milestone::Verify, ready && known_end(site), |timeline| timeline.done.into()),
        ];
        let remaining = all.into_iter().skip(site.stage.passed()).filter(|(_, known, _)| *known);
        remaining.map(|(stage, _, of)| (stage, left(timelines, of))).collect()
    };
    let end = || {
        let sites = per_site.iter().zip(pending);
        End {
            ready: if_left(2, &ready),
            all: pending.iter().all(known_end).then(|| correction.left(&all)),
            model: Duration::from_secs_f64(model.median),
            sites: sites
                .map(|(timelines, site)| {
                    known_end(site).then(|| left(timelines, |timeline| timeline.done.into()))
                })
                .collect(),
        }
    };
    Some(Estimate {
        queue: if_left(0, &queue),
        create: if_left(1, &create),
        end: basis.can_estimate_end().then(end),
        stages: per_site.iter().zip(pending).map(stages).collect(),
        this_run: known.this_run.len(),
        earlier: known.earlier.len(),
        made: None,
    })
}

/// The times at which a site passes its stages in one trial, in seconds from now. Uses `f32`,
/// because there is one per site and trial.
struct Timeline {
    started: f32,
    created: f32,
    ready: f32,
    done: f32,
}

/// Selects the time of one stage.
type StageTime = fn(&Timeline) -> f64;

fn run_trial(basis: &Basis, pending: &[Pending], slots: usize, random: &mut Rng) -> Vec<Timeline> {
    // A min-heap of the times at which slots become free. Uses whole microseconds, because floats
    // do not implement `Ord`.
    let mut free: BinaryHeap<Reverse<u64>> = BinaryHeap::new();
    let mut timelines: Vec<Option<Timeline>> = pending.iter().map(|_| None).collect();
    let started = |site: &Pending| site.stage != Stage::Queued;
    let (running, queued): (Vec<_>, Vec<_>) =
        pending.iter().enumerate().partition(|(_, site)| started(site));
    let mut movers = basis.fills.as_ref().map(|model| MoverPool::new(model, basis.movers));
    let mut fill = |site: &Pending, is_running: bool, start: f64, random: &mut Rng| {
        let volumes = site.volumes.iter().filter(|it| it.elapsed.is_some() == is_running);
        volumes.filter_map(|it| Some(movers.as_mut()?.add(it, start, random))).fold(start, f64::max)
    };
    let begun: Vec<f64> = pending.iter().map(|site| fill(site, true, 0.0, random)).collect();
    for (index, site) in running.into_iter().chain(queued) {
        let SecondsLeft { create, waiting, verify, hooks } = basis.draw(site, random);
        let soonest = if free.len() < slots { 0 } else { free.pop().map_or(0, |Reverse(at)| at) };
        let start = soonest as f64 / 1e6;
        let created = fill(site, false, start, random).max(begun[index]) + create;
        let ready = created + waiting;
        timelines[index] = Some(Timeline {
            started: start as f32,
            created: created as f32,
            ready: ready as f32,
            done: (ready + verify + hooks) as f32,
        });
        // A site does not occupy a slot while it waits for volumes, workloads or hooks.
        free.push(Reverse(((start + create + verify) * 1e6) as u64));
    }
    timelines.into_iter().flatten().collect()
}

/// The remaining time of a site per stage, in seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
struct SecondsLeft {
    create: f64,
    waiting: f64,
    verify: f64,
    hooks: f64,
}

/// The errors of one sample, which are applied to a pending site.
#[derive(Clone, Copy, Debug)]
struct SampleErrors {
    /// The cumulative weight, including this sample.
    up_to: f64,
    /// The actual creation time divided by the fitted time.
    create: f64,
    /// The actual verification time divided by the fitted time.
    verify: f64,
}

/// The fitted lines and the distributions that trials draw from.
struct Basis {
    create: Line,
    verify: Line,
    drawn: Vec<SampleErrors>,
    waits: Waits,
    ready_timeout: Option<f64>,
    hooks: Waits,
    fills: Option<FillModel>,
    movers: usize,
}

/// Returns the samples of this run and of earlier ones, each with its weight.
fn weighted<'a, T>(this_run: &'a [T], earlier: &'a [T]) -> Vec<(&'a T, f64)> {
    let weight = if this_run.is_empty() {
        1.0
    } else {
        (EARLIER_RUNS_WEIGHT / earlier.len() as f64).min(1.0)
    };
    this_run.iter().map(|it| (it, 1.0)).chain(earlier.iter().map(|it| (it, weight))).collect()
}

impl Basis {
    /// Returns `None` if there are no samples.
    fn of(known: &Measurements) -> Option<Self> {
        let all = weighted(&known.this_run, &known.earlier);
        if all.is_empty() {
            return None;
        }
        let line = |of: fn(&Sample) -> Duration| {
            let point = |(sample, weight): &(&Sample, f64)| {
                (sample.objects.max(1) as f64, of(sample).as_secs_f64(), *weight)
            };
            Line::fit(&all.iter().map(point).collect::<Vec<_>>())
        };
        let (create, verify) = (line(|sample| sample.create), line(|sample| sample.verify));
        let to = |line: Line, sample: &Sample, took: Duration| match line.at(sample.objects.max(1))
        {
            expected if expected > 0.0 => took.as_secs_f64() / expected,
            _ => 1.0,
        };
        let mut up_to = 0.0;
        let mut drawn = vec![];
        for (sample, weight) in &all {
            up_to += weight;
            let (create, verify) =
                (to(create, sample, sample.create), to(verify, sample, sample.verify));
            drawn.push(SampleErrors { up_to, create, verify });
        }
        let waits = |of: fn(&Sample) -> Option<Duration>| {
            let wait =
                |(sample, weight): &(&Sample, f64)| Some((of(sample)?.as_secs_f64(), *weight));
            Waits::of(all.iter().filter_map(wait).collect())
        };
        let (waits, hooks) = (waits(|sample| sample.ready), waits(|sample| sample.hooks));
        let timeout = known.ready_timeout.map(|timeout| timeout.as_secs_f64());
        let fills = FillModel::of(&weighted(&known.fills_of_this_run, &known.earlier_fills));
        Some(Self {
            create,
            verify,
            drawn,
            waits,
            ready_timeout: timeout,
            hooks,
            fills,
            movers: known.movers,
        })
    }

    /// Whether the wait for workloads has been measured or does not apply.
    fn can_estimate_end(&self) -> bool {
        self.ready_timeout.is_none() || !self.waits.is_empty()
    }

    /// Draws the remaining time of a site from a random sample.
    fn draw(&self, site: &Pending, random: &mut Rng) -> SecondsLeft {
        let total = self.drawn.last().map_or(0.0, |last| last.up_to);
        let at = random.f64() * total;
        let drawn =
            self.drawn[self.drawn.partition_point(|d| d.up_to <= at).min(self.drawn.len() - 1)];
        let whole = self.create.at(site.objects.max(1)) * drawn.create;
        let verify = self.verify.at(site.objects.max(1)) * drawn.verify;
        let stuck = site.stuck.as_secs_f64();
        let (create, waiting) = match site.stage {
            Stage::Queued => (whole, self.wait(0.0, random)),
            Stage::Creating(done) => {
                let left = site.objects.saturating_sub(done) as f64 / site.objects.max(1) as f64;
                (whole * left, stuck + self.wait(0.0, random))
            }
            Stage::WaitingForReady(waited) => (0.0, self.wait(waited.as_secs_f64(), random)),
            Stage::Verifying | Stage::RunningHooks(_) => (0.0, stuck),
        };
        let (verify, hooks) = match site.stage {
            Stage::RunningHooks(waited) => (0.0, self.hooks.left(waited.as_secs_f64(), random)),
            _ if site.hooks => (verify, self.hooks.left(0.0, random)),
            _ => (verify, 0.0),
        };
        SecondsLeft { create, waiting, verify, hooks }
    }

    /// Draws the remaining wait for workloads, given the time already waited.
    fn wait(&self, waited: f64, random: &mut Rng) -> f64 {
        let Some(timeout) = self.ready_timeout else { return 0.0 };
        self.waits.left(waited, random).min((timeout - waited).max(0.0))
    }
}

/// The distribution of the trial results.
struct Spread {
    /// The median, in seconds.
    median: f64,
    /// The standard deviation of the logarithms, estimated from the upper half.
    width: f64,
}

impl Spread {
    fn of(trials: &[f64]) -> Self {
        let mut sorted = trials.to_vec();
        sorted.sort_by(f64::total_cmp);
        let (middle, longer) = (quantile(&sorted, 0.5), quantile(&sorted, 0.9));
        let width = if middle > 0.0 { (longer / middle).ln() / Z_90 } else { 0.0 };
        Self { median: middle, width }
    }
}

/// Corrects trial results by the errors of past runs.
struct Correction {
    /// The common factor of each trial.
    common: Vec<f64>,
    /// The exponent that pulls the 90th percentile towards the median.
    narrowing: f64,
}

impl Correction {
    fn of(model: &Spread, errors: &[f64]) -> Self {
        let logs: Vec<f64> = errors.iter().filter(|e| **e > 0.0).map(|e| e.ln()).collect();
        let n = logs.len() as f64;
        let center = logs.iter().sum::<f64>() / (n + PRIOR_RUNS);
        let (width, together) = if logs.len() < MIN_ERRORS {
            (DEFAULT_SPREAD, 1.0)
        } else {
            let square = logs.iter().map(|l| (l - center) * (l - center)).sum::<f64>() / n;
            // A small sample underestimates the spread.
            let seen = (square.sqrt() * (1.0 + 2.0 / n)).max(MIN_SPREAD);
            let more = (seen * seen - model.width * model.width).max(0.0).sqrt();
            (more, if model.width > seen { seen / model.width } else { 1.0 })
        };
        let factor = |trial: u32| {
            // Stratified sampling, so that a few trials cover the whole distribution.
            let part = (f64::from(trial) + 0.5) / f64::from(TRIALS);
            (center + width * normal(part)).exp()
        };
        Self { common: (0..TRIALS).map(factor).collect(), narrowing: together }
    }

    /// Computes the corrected percentiles from results in trial order.
    fn left(&self, trials: &[f64]) -> Remaining {
        let mut seconds: Vec<f64> = trials.iter().zip(&self.common).map(|(t, c)| t * c).collect();
        seconds.sort_by(f64::total_cmp);
        let (p50, p90) = (quantile(&seconds, 0.5), quantile(&seconds, 0.9));
        let p90 = if p50 > 0.0 { p50 * (p90 / p50).powf(self.narrowing) } else { p90 };
        let at_least = |seconds: f64| Duration::from_secs_f64(seconds).max(MIN_REMAINING);
        Remaining { p50: at_least(p50), p90: at_least(p90) }
    }
}

/// Returns a quantile of sorted values.
fn quantile(sorted: &[f64], part: f64) -> f64 {
    sorted[((sorted.len() as f64 * part).ceil() as usize).clamp(1, sorted.len()) - 1]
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
        let fresh = Self { expected: at(left.p50), no_later: at(left.p90) };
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
