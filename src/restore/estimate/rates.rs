//! The measured speed of each stage, and the time that it leaves for a site. Pure.

use std::time::Duration;

use super::facts::{Measurements, Pending, PendingFill, Sample, Stage};

/// The combined weight of all earlier runs, in sites of this run.
const EARLIER_RUNS_WEIGHT: f64 = 3.0;
/// The namespace, the archive and the status of a site take about as long as this many objects.
const OBJECTS_PER_SITE: f64 = 60.0;
/// The start of a mover takes about as long as the transfer of this much work.
const WORK_PER_MOVER: f64 = 512.0;
/// A small volume's time is mostly its Pod's start, and says nothing about one that is more than this many times as large.
const MAX_EXTRAPOLATION: u64 = 4;
/// From this much work on, the transfer dominates, so that the time scales to any size.
const MIN_SCALABLE_WORK: u64 = 1024;

/// The remaining time of a site per stage, in seconds.
pub struct SecondsLeft {
    pub create: f64,
    pub waiting: f64,
    pub verify: f64,
    pub hooks: f64,
}

/// In seconds per object, per site or per unit of work.
pub struct Rates {
    create: f64,
    verify: f64,
    wait: Option<f64>,
    hooks: Option<f64>,
    fill: Option<f64>,
    largest_fill: u64,
    ready_timeout: Option<f64>,
}

/// Divides the measured time by its work. Returns `None` if no sample has a time.
fn rate<T>(
    this_run: &[T],
    earlier: &[T],
    of: impl Fn(&T) -> Option<(Duration, f64)>,
) -> Option<f64> {
    let weight = (EARLIER_RUNS_WEIGHT / earlier.len() as f64).min(1.0);
    let all = this_run.iter().map(|it| (it, 1.0)).chain(earlier.iter().map(|it| (it, weight)));

    let (mut seconds, mut work) = (0.0, 0.0);
    for ((time, amount), weight) in all.filter_map(|(it, weight)| Some((of(it)?, weight))) {
        seconds += time.as_secs_f64() * weight;
        work += amount * weight;
    }
    (work > 0.0).then(|| seconds / work)
}

/// A wait that has taken longer than expected is expected to last as long again.
fn left_of(expected: f64, elapsed: Duration) -> f64 {
    let elapsed = elapsed.as_secs_f64();
    if elapsed < expected { expected - elapsed } else { elapsed }
}

fn size(objects: u64) -> f64 {
    objects as f64 + OBJECTS_PER_SITE
}

impl Rates {
    /// Returns `None` if no site was measured.
    pub fn of(known: &Measurements) -> Option<Self> {
        let of_sites = |of: fn(&Sample) -> _| rate(&known.this_run, &known.earlier, of);
        let (own_fills, earlier_fills) = (&known.fills_of_this_run, &known.earlier_fills);

        Some(Self {
            create: of_sites(|it| Some((it.create, size(it.objects))))?,
            verify: of_sites(|it| Some((it.verify, size(it.objects))))?,
            wait: of_sites(|it| Some((it.ready?, 1.0))),
            hooks: of_sites(|it| Some((it.hooks?, 1.0))),
            fill: rate(own_fills, earlier_fills, |it| {
                Some((it.duration, it.work as f64 + WORK_PER_MOVER))
            }),
            largest_fill: own_fills
                .iter()
                .chain(earlier_fills)
                .map(|it| it.work)
                .max()
                .unwrap_or(0),
            ready_timeout: known.ready_timeout.map(|it| it.as_secs_f64()),
        })
    }

    /// Whether the wait for workloads has been measured or does not apply.
    pub fn knows_waits(&self) -> bool {
        self.ready_timeout.is_none() || self.wait.is_some()
    }

    pub fn knows_hooks(&self) -> bool {
        self.hooks.is_some()
    }

    /// Whether a volume of a comparable size was measured.
    pub fn covers(&self, volume: &PendingFill) -> bool {
        self.largest_fill >= MIN_SCALABLE_WORK
            || volume.work <= self.largest_fill * MAX_EXTRAPOLATION
    }

    pub fn left_of_fill(&self, volume: &PendingFill) -> f64 {
        let expected = self.fill.unwrap_or_default() * (volume.work as f64 + WORK_PER_MOVER);
        left_of(expected, volume.elapsed.unwrap_or_default())
    }

    pub fn left_of_site(&self, site: &Pending) -> SecondsLeft {
        let (whole, verify) = (self.create * size(site.objects), self.verify * size(site.objects));
        let stuck = site.stuck.as_secs_f64();
        let hooks = |elapsed| left_of(self.hooks.unwrap_or_default(), elapsed);

        let (create, waiting) = match site.stage {
            Stage::Queued => (whole, self.left_of_wait(Duration::ZERO)),
            Stage::Creating(done) => {
                let part = site.objects.saturating_sub(done) as f64 / site.objects.max(1) as f64;
                (whole * part, stuck + self.left_of_wait(Duration::ZERO))
            }
            Stage::WaitingForReady(waited) => (0.0, self.left_of_wait(waited)),
            Stage::Verifying | Stage::RunningHooks(_) => (0.0, stuck),
        };
        let (verify, hooks) = match site.stage {
            Stage::RunningHooks(waited) => (0.0, hooks(waited)),
            _ if site.hooks => (verify, hooks(Duration::ZERO)),
            _ => (verify, 0.0),
        };
        SecondsLeft { create, waiting, verify, hooks }
    }

    fn left_of_wait(&self, waited: Duration) -> f64 {
        let until_timeout = self.ready_timeout.unwrap_or_default() - waited.as_secs_f64();
        left_of(self.wait.unwrap_or_default(), waited).min(until_timeout.max(0.0))
    }
}
