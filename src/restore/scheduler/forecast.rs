//! Maintains the estimates of one Restore, based on its finished sites and on earlier runs in the
//! backup store. When the Restore ends, the estimates are compared with the actual duration.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::progress::{SiteProgress, SitesProgress};
use crate::cluster::Metrics;
use crate::kinds::{Reason, Restore, StageEstimate, Time};
use crate::restore::estimate::{
    Estimate, Eta, FillSample, Measurements, Milestone, Pending, PendingFill, Remaining, Sample,
    SiteEstimate, Stage, estimate,
};
use crate::restore::job::{Job, JobScope};
use crate::restore::metrics::RestoreMetrics;
use crate::restore::site::attempt::WAIT_TIMEOUT;
use crate::restore::site::stage::{SiteStage, Stages};
use crate::store::timings::FORMAT;
use crate::store::{CheckedEstimate, FillTiming, RunTimings, SiteTiming, Store};

/// How many earlier Restores to read, and how many drills.
const MAX_RUNS: usize = 20;
/// Without earlier runs, there is no estimate until the finished sites have one in this many objects.
const FIRST_SHARE: u64 = 3;
const MAX_STORED_SITES: usize = 200;
/// The interval between estimates.
const INTERVAL: Duration = Duration::from_secs(5);
/// The minimum interval between ETA updates of one Site.
const ETA_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of Sites that get a new ETA per round, because each is an API write.
const MAX_ETA_UPDATES: usize = 3;
/// The percentages of restored objects at which the estimate is saved for comparison.
const CHECKPOINTS: [u8; 4] = [0, 10, 50, 90];
/// Shorter durations say nothing about the accuracy of estimates.
const MIN_CHECKED_DURATION: Duration = Duration::from_secs(6);

#[derive(Debug)]
pub struct Forecast {
    drill: bool,
    /// The measurements. Those of this run are as of the latest estimate.
    measurements: Measurements,
    next: Option<Instant>,
    latest: Option<Arc<Estimate>>,
    names: Vec<String>,
    /// The index of each site in `names`.
    indices: HashMap<String, usize>,
    published_etas: HashMap<String, (Eta, Instant)>,
    checkpoints: Vec<Checkpoint>,
}

#[derive(Debug)]
struct Checkpoint {
    at_percent: u8,
    at: Instant,
    left: Remaining,
    earlier: usize,
}

impl Forecast {
    /// Loads the timings of earlier runs. If the backup store is unavailable, the forecast uses
    /// only this run instead of waiting. `movers` is zero if the Restore fills no volumes.
    pub async fn load(store: &Store, drill: bool, movers: usize) -> Self {
        let mut runs = vec![];
        for drills in [false, true] {
            match store.last_timings(drills, MAX_RUNS).await {
                Ok(found) => {
                    for refused in &found.refused {
                        tracing::warn!(%refused, "ignoring invalid restore timings");
                    }
                    runs.extend(found.good);
                }
                Err(error) => tracing::warn!(%error, "cannot read the timings of earlier restores"),
            }
        }
        let mut forecast = Self::from(&runs, drill);
        forecast.measurements.movers = movers;
        forecast
    }

    pub fn from(runs: &[RunTimings], drill: bool) -> Self {
        // Drills and restores run different hooks.
        let hooks = |run: &RunTimings, site: &SiteTiming| {
            site.hooks_milliseconds.filter(|_| run.drill == drill).map(Duration::from_millis)
        };
        let of = |run: &RunTimings, site: &SiteTiming| Sample {
            objects: site.objects,
            create: Duration::from_millis(site.create_milliseconds),
            ready: site.ready_milliseconds.map(Duration::from_millis),
            verify: Duration::from_millis(site.verify_milliseconds),
            hooks: hooks(run, site),
        };
        let sites = |run: &RunTimings| -> Vec<Sample> {
            run.sites.iter().map(|site| of(run, site)).collect()
        };
        let fill = |it: &FillTiming| FillSample {
            work: it.work,
            duration: Duration::from_millis(it.milliseconds),
        };
        Self {
            drill,
            measurements: Measurements {
                earlier: runs.iter().flat_map(sites).collect(),
                earlier_fills: runs.iter().flat_map(|run| &run.fills).map(fill).collect(),
                ready_timeout: (!drill).then_some(WAIT_TIMEOUT),
                ..Measurements::default()
            },
            next: None,
            latest: None,
            names: vec![],
            indices: HashMap::new(),
            published_etas: HashMap::new(),
            checkpoints: vec![],
        }
    }

    pub fn latest(&self) -> Option<Arc<Estimate>> {
        self.latest.clone()
    }

    pub fn force_refresh(
        &mut self,
        jobs: &[Job],
        sites: &SitesProgress,
        stages: &Stages,
        slots: usize,
    ) {
        self.next = None;
        self.refresh(jobs, sites, stages, slots);
    }

    pub fn refresh(&mut self, jobs: &[Job], sites: &SitesProgress, stages: &Stages, slots: usize) {
        let first = || self.latest.is_none() && sites.values().any(|m| m.durations.is_some());
        let started = Instant::now();
        if self.next.is_some_and(|next| started < next) && !first() {
            return;
        }
        let fresh = SiteProgress::default();
        let mut open: Vec<(&Job, &SiteProgress)> = jobs
            .iter()
            .map(|job| (job, sites.get(&job.name).unwrap_or(&fresh)))
            .filter(|(_, site)| site.ended.is_none())
            .collect();
        // Sites without a queue position come last.
        let place = |site: &SiteProgress| site.prepared.as_ref().and_then(|p| p.place);
        open.sort_by_key(|(_, site)| (place(site).is_none(), place(site)));
        // Until a site is prepared, nothing is known about its volumes.
        if self.measurements.movers > 0 && sites.values().all(|site| site.prepared.is_none()) {
            return;
        }
        let will_fill = !sites.values().any(has_found_its_volumes);
        let pending: Vec<Pending> = open
            .iter()
            .map(|(job, site)| pending(job, site, stages.get(&job.name), will_fill))
            .collect();
        self.measurements.fills_of_this_run = fills(sites);
        let percent = percent(jobs, sites);
        self.measurements.this_run = sites.values().filter_map(|m| m.durations).collect();
        // Without earlier runs, the first few sites would give a hopeful estimate: the quick ones finish
        // first, and on a cluster that is still idle.
        let is_similar = |it: &Sample| self.drill || it.ready.is_some();
        let finished: u64 = self.measurements.this_run.iter().map(|it| it.objects).sum();
        if !self.measurements.earlier.iter().any(is_similar)
            && finished * FIRST_SHARE < finished + pending.iter().map(|it| it.objects).sum::<u64>()
        {
            self.measurements.this_run.clear();
        }
        let made = Some(chrono::Utc::now().into());
        self.latest = estimate(&self.measurements, &pending, slots)
            .map(|it| Arc::new(Estimate { made, ..it }));
        self.names = open.into_iter().map(|(job, _)| job.name.clone()).collect();
        self.indices = self.names.iter().cloned().zip(0..).collect();
        self.save_checkpoint(percent);
        self.next = Some(started + INTERVAL);
    }

    /// Saves the estimate for later comparison, if the progress has reached a new checkpoint.
    fn save_checkpoint(&mut self, percent: i64) {
        let Some(latest) = self.latest.as_ref() else { return };
        let Some(end) = latest.end.as_ref() else { return };
        let Some(left) = end.all else { return };
        let earlier = latest.earlier;
        let reached = CHECKPOINTS.iter().filter(|at| i64::from(**at) <= percent).max().copied();
        if let Some(at_percent) = reached
            && self.checkpoints.iter().all(|noted| noted.at_percent < at_percent)
        {
            self.checkpoints.push(Checkpoint { at_percent, at: Instant::now(), left, earlier });
        }
    }

    /// Builds the complete estimate for a Site's status from its ETA.
    pub fn site_estimate(&self, site: &str, eta: Eta, now: Time) -> Option<SiteEstimate> {
        let latest = self.latest.as_ref()?;
        let stages = latest.stages.get(*self.indices.get(site)?).into_iter().flatten().map(
            |(stage, left)| {
                let of_stage = match *stage {
                    // The last stage ends at the ETA, so both must show the same time.
                    Milestone::Verify => eta,
                    _ => latest.eta(*left, None, now),
                };
                StageEstimate {
                    stage: stage.as_str().to_owned(),
                    estimated_completion_time: of_stage.expected.min(eta.expected),
                    no_later_than_time: of_stage.no_later.min(eta.no_later),
                }
            },
        );
        Some(SiteEstimate { eta, basis: latest.basis(), stages: stages.collect() })
    }

    /// Returns the initial ETA of each of these Sites, and records it as published.
    pub fn initial_etas(&mut self, sites: &[&str], now: Time) -> Vec<Option<Eta>> {
        let end = self.latest.as_ref().and_then(|latest| latest.end.as_ref());
        let left: HashMap<&str, Remaining> = end.map_or_else(HashMap::new, |end| {
            let sites = self.names.iter().map(String::as_str).zip(&end.sites);
            sites.filter_map(|(name, left)| Some((name, (*left)?))).collect()
        });
        let eta = |site: &&str| Some(self.latest.as_ref()?.eta(*left.get(site)?, None, now));
        let etas: Vec<Option<Eta>> = sites.iter().map(eta).collect();
        for (site, eta) in sites.iter().zip(&etas) {
            if let Some(eta) = eta {
                self.published_etas.insert((*site).to_owned(), (*eta, Instant::now()));
            }
        }
        etas
    }

    /// Returns the Sites whose ETA needs an update: first those whose ETA has passed, then in queue
    /// order. Skips sites that have finished since the latest estimate.
    pub fn changed_etas(&mut self, sites: &SitesProgress, now: Time) -> Vec<(String, Eta)> {
        let Some((latest, end)) = self.latest.as_ref().and_then(|it| Some((it, it.end.as_ref()?)))
        else {
            return vec![];
        };
        let ended = |name| sites.get(name).is_some_and(|site: &SiteProgress| site.ended.is_some());
        let mut all = vec![];
        for (name, left) in self.names.iter().zip(&end.sites) {
            let Some(left) = left.filter(|_| !ended(name)) else { continue };
            let published = self.published_etas.get(name);
            let passed = published.is_some_and(|(eta, _)| eta.expected <= now);
            let recent = published.is_some_and(|(_, at)| at.elapsed() < ETA_INTERVAL) && !passed;
            let eta = latest.eta(left, published.map(|(eta, _)| *eta), now);
            if !recent && published.is_none_or(|(old, _)| *old != eta) {
                all.push((passed, name.clone(), eta));
            }
        }
        all.sort_by_key(|(passed, ..)| !passed);
        all.truncate(MAX_ETA_UPDATES);
        let all: Vec<(String, Eta)> = all.into_iter().map(|(_, name, p)| (name, p)).collect();
        for (name, eta) in &all {
            self.published_etas.insert(name.clone(), (*eta, Instant::now()));
        }
        all
    }

    /// Returns the timings to store for a finished Restore, or `None` if nothing was measured.
    pub fn timings(
        &self,
        restore: &Restore,
        uid: &str,
        sites: &SitesProgress,
    ) -> Option<RunTimings> {
        let milliseconds = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        let mut durations: Vec<(&String, Sample)> =
            sites.iter().filter_map(|(name, site)| Some((name, site.durations?))).collect();
        if durations.is_empty() {
            return None;
        }
        durations.sort_by_key(|(name, _)| *name);
        let fills = fills(sites);
        let fills = fills.iter().step_by(fills.len().div_ceil(MAX_STORED_SITES).max(1));
        let fills =
            fills.map(|it| FillTiming { work: it.work, milliseconds: milliseconds(it.duration) });
        let step = durations.len().div_ceil(MAX_STORED_SITES);
        let sites = durations.into_iter().step_by(step).map(|(_, sample)| SiteTiming {
            objects: sample.objects,
            create_milliseconds: milliseconds(sample.create),
            ready_milliseconds: sample.ready.map(milliseconds),
            verify_milliseconds: milliseconds(sample.verify),
            hooks_milliseconds: sample.hooks.map(milliseconds),
        });
        let estimates =
            self.checkpoints.iter().map(|Checkpoint { at_percent, at, left, earlier }| {
                CheckedEstimate {
                    at_percent: *at_percent,
                    earlier_sites: u64::try_from(*earlier).unwrap_or(u64::MAX),
                    model_milliseconds: milliseconds(left.expected),
                    expected_milliseconds: milliseconds(left.expected),
                    no_later_milliseconds: milliseconds(left.latest),
                    actual_milliseconds: milliseconds(at.elapsed()),
                }
            });
        let min_duration = MIN_CHECKED_DURATION.as_millis() as u64;
        let estimates = estimates
            .filter(|e| e.expected_milliseconds.max(e.actual_milliseconds) >= min_duration)
            // A cancelled Restore ended early, so its estimates cannot be evaluated.
            .filter(|_| !restore.spec.cancel)
            .collect();
        Some(RunTimings {
            format: FORMAT.to_owned(),
            restore: restore.metadata.name.clone().unwrap_or_default(),
            restore_uid: uid.to_owned(),
            drill: self.drill,
            start_time: restore.status.as_ref().and_then(|status| status.start_time)?,
            parallelism: restore.spec.parallelism,
            sites: sites.collect(),
            fills: fills.collect(),
            estimates,
        })
    }
}

pub fn record_accuracy(metrics: &Metrics, run: &RunTimings) {
    for estimate in &run.estimates {
        metrics.of::<RestoreMetrics>().record_estimate(
            estimate.at_percent,
            Duration::from_millis(estimate.expected_milliseconds),
            Duration::from_millis(estimate.no_later_milliseconds),
            Duration::from_millis(estimate.actual_milliseconds),
        );
    }
}

fn percent(jobs: &[Job], sites: &SitesProgress) -> i64 {
    let objects = jobs.iter().map(|job| {
        let (done, total) = sites.get(&job.name).map_or((0, 0), SiteProgress::objects);
        (done.min(total), total.max(job.backup.objects))
    });
    let (done, total) = objects.fold((0, 0), |(a, b), (c, d)| (a + c, b + d));
    if total > 0 { done * 100 / total } else { 0 }
}

fn fills(sites: &SitesProgress) -> Vec<FillSample> {
    sites.values().flat_map(|site| site.attempt.fills.samples()).collect()
}

/// Whether a site with data in the store got its volumes in another way. The sites that have not
/// started are then expected to do the same.
fn has_found_its_volumes(site: &SiteProgress) -> bool {
    let has_data = site.prepared.as_ref().is_some_and(|prepared| !prepared.volumes.is_empty());
    has_data
        && site.attempt.fills.is_empty()
        && (site.attempt.stage.created().is_some() || site.durations.is_some())
}

fn pending(job: &Job, site: &SiteProgress, stage: Option<SiteStage>, will_fill: bool) -> Pending {
    let (done, total) = site.objects();
    let count = |n: i64| u64::try_from(n).unwrap_or(0);
    let objects = count(if total > 0 { total } else { job.backup.objects });
    let waits = site.waiting.as_ref().map(|(reason, _)| *reason);
    let since = site.attempt.stage.created().and_then(|created| created.at);
    let started = site.started.map_or(Duration::ZERO, |started| started.elapsed());
    let (stage, stuck) = match (site.started, waits, stage) {
        (None, ..) => (Stage::Queued, Duration::ZERO),
        _ if site.awaits_first_wave() => (Stage::Queued, Duration::ZERO),
        _ if job.scope == JobScope::Rollback => (Stage::Creating(0), Duration::ZERO),
        (_, _, Some(SiteStage::RunningHooks)) => {
            let started = site.attempt.stage.hooks_started();
            let runs = started.map_or(Duration::ZERO, |started| started.elapsed());
            (Stage::RunningHooks(runs), Duration::ZERO)
        }
        (_, Some(Reason::WaitingForReady), _) | (_, _, Some(SiteStage::WaitingForReady)) => {
            let waited = since.map_or(Duration::ZERO, |since| since.elapsed());
            (Stage::WaitingForReady(waited), Duration::ZERO)
        }
        (_, Some(Reason::FillingVolumes), _) => (Stage::Creating(count(done)), Duration::ZERO),
        (_, Some(_), _) => (Stage::Creating(count(done)), started),
        (_, None, Some(SiteStage::Verifying)) => (Stage::Verifying, Duration::ZERO),
        _ => (Stage::Creating(count(done)), Duration::ZERO),
    };
    let hooks = site.prepared.as_ref().is_some_and(|prepared| prepared.hooks)
        || matches!(stage, Stage::RunningHooks(_));
    let mut volumes = site.attempt.fills.pending();
    if will_fill && site.attempt.fills.is_empty() && site.attempt.stage.created().is_none() {
        let expected = site.prepared.iter().flat_map(|prepared| &prepared.volumes);
        volumes.extend(expected.map(|work| PendingFill { work: *work, elapsed: None }));
    }
    Pending { objects, stage, stuck, hooks, volumes }
}

#[cfg(test)]
#[path = "forecast_tests.rs"]
mod tests;
