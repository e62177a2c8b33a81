//! Schedules the sites of one Restore: starts them in queue order, retries those that wait, and
//! records those that finish.

pub mod cancellation;
pub mod forecast;
pub mod order;
mod prepare;
pub mod progress;
mod queue;
pub mod state;

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::stream::{self, FuturesUnordered, StreamExt};

use crate::cluster::Result;
use crate::cluster::runtime::permits;
use crate::kinds::{Reason, RestoreFailure};
use crate::restore::job::Job;
use crate::restore::site::attempt::{Attempt, AttemptProgress, Interrupted};
use crate::restore::site::stage::SiteStage;
use prepare::MAX_PREPARING;
use progress::{SiteProgress, limit_wait};
use queue::{Position, Queue};
use state::{MAX_CACHED_INDICES, REPORT_INTERVAL, Scheduler, TICK};

/// How long to keep starting sites while others are unprepared and have not timed out before.
const UNPREPARED_WINDOW: Duration = Duration::from_secs(15);
/// A site's stage is written to its status once the site has run this long, and twice as long as
/// the average finished site.
const REPORT_STAGE_AFTER: Duration = Duration::from_secs(10);

/// The outcome of an attempt, and the state that it passes on to the site's next attempt.
struct FinishedAttempt<'a> {
    place: Position,
    job: &'a Job,
    settled: Attempt,
    notices: Vec<RestoreFailure>,
    progress: AttemptProgress,
    waiting_since: Option<(Reason, Instant)>,
    took: Duration,
}

impl Scheduler<'_> {
    /// Attempts every unfinished site. If the Restore was cancelled or deleted, ends them all
    /// instead.
    pub async fn run(&mut self, start_window: Duration) -> Result<()> {
        self.tick();
        if !self.cancellation.is_cancelled() {
            let prepared = self.prepare().await;
            // A cancellation makes preparation fail, so its error is then ignored.
            if !self.cancellation.is_cancelled() {
                prepared?;
                self.attempt_all(start_window).await;
            }
        }
        if self.cancellation.is_cancelled() {
            self.load_earlier_results().await?;
            self.stop().await;
        }
        Ok(())
    }

    /// Attempts every prepared, unfinished site in queue order, `slots` at a time. A waiting site
    /// gives up its slot and is retried later. While any site is unprepared, no attempt starts
    /// after `start_window`.
    pub async fn attempt_all(&mut self, start_window: Duration) {
        let jobs: HashMap<&str, &Job> = self.jobs.iter().map(|job| (&*job.name, job)).collect();
        // Unprepared sites are retried only after this function returns. Without any, it need not
        // return early.
        let unprepared = self.jobs.iter().filter(|job| self.is_unprepared(&job.name));
        let start_window = match unprepared.map(|job| self.timeouts_of(&job.name)).min() {
            None => Duration::MAX,
            Some(0) => start_window.min(UNPREPARED_WINDOW),
            Some(_) => start_window,
        };
        // A Site can end before its first attempt, and must not keep the turn that it had before a restart.
        for (name, _) in self.sites.iter().filter(|(_, site)| site.ended.is_some()) {
            self.context.turns.end(name, false);
        }

        let started = Instant::now();
        let mut last_report = started;
        let mut queue = Queue::new(self.sites, self.slots);
        let mut running = FuturesUnordered::new();
        let mut status_writes = FuturesUnordered::new();
        loop {
            while !self.cancellation.is_cancelled()
                && started.elapsed() < start_window
                && running.len() < self.slots
            {
                let Some((place, name)) = queue.pop(self.sites, Instant::now()) else { break };
                let Some(job) = jobs.get(name.as_str()).copied() else { continue };
                let Some(site) = self.sites.get_mut(&name) else { continue };
                let Some(prepared) = site.prepared.clone() else { continue };
                site.started.get_or_insert_with(Instant::now);
                let (mut progress, done) = (site.attempt.clone(), site.done.clone());
                let mut waiting_since = site.waiting_since;
                let (cancellable, context) = (self.cancellable, self.context);
                running.push(async move {
                    let began = Instant::now();
                    let (attempt, notices) =
                        cancellable.attempt(job, &prepared, &mut progress, &done).await;
                    let attempt = attempt.map_err(|interrupted| {
                        limit_wait(&mut waiting_since, job, interrupted, &mut progress.wait_expired)
                    });
                    let objects = (done.load(Ordering::Relaxed), prepared.total);
                    let settled =
                        context.settle(job, attempt, objects, progress.index.as_deref()).await;
                    if let Ok(verified) = &settled {
                        let refused = progress.stage.created().map(|created| &*created.refused);
                        let refused = refused.unwrap_or_default();
                        context.record_missing_events(job, verified, &notices, refused).await;
                    }
                    let took = began.elapsed();
                    FinishedAttempt { place, job, settled, notices, progress, waiting_since, took }
                });
            }
            if running.is_empty() {
                let is_finished = self.cancellation.is_cancelled()
                    || started.elapsed() >= start_window
                    || queue.aside().len() == 0;
                if is_finished && status_writes.is_empty() {
                    return;
                }
            }
            // Wake up when the next waiting site is due, because near the end nothing else wakes
            // this loop.
            let now = Instant::now();
            let waits = queue.aside().filter_map(|name| self.sites.get(name)?.next_attempt);
            let pause = waits
                .filter_map(|(at, _)| at.checked_duration_since(now))
                .fold(TICK, Duration::min);
            if !running.is_empty() || !status_writes.is_empty() {
                tokio::select! {
                    Some(finished) = running.next() => self.record_attempt(&mut queue, finished),
                    Some(()) = status_writes.next() => {}
                    () = tokio::time::sleep(pause) => {}
                }
            } else if !permits::pause(pause).await {
                return;
            }
            if !self.cancellation.is_cancelled() && last_report.elapsed() >= REPORT_INTERVAL {
                last_report = Instant::now();
                for (name, stage, done) in self.stages_to_report() {
                    if let Some(job) = jobs.get(name.as_str()).copied() {
                        status_writes.push(self.cancellable.write_stage(job, stage, done).boxed());
                    }
                }
                let now = self.context.cluster.now();
                for (name, eta) in self.forecast.changed_etas(self.sites, now) {
                    let estimate = self.forecast.site_estimate(&name, eta, now);
                    if let Some((job, estimate)) = jobs.get(name.as_str()).copied().zip(estimate) {
                        status_writes.push(self.cancellable.write_estimate(job, estimate).boxed());
                    }
                }
            }
            self.tick();
        }
    }

    /// Stores the outcome of an attempt, and queues the site again if it is waiting.
    fn record_attempt(&mut self, queue: &mut Queue, finished: FinishedAttempt<'_>) {
        let FinishedAttempt { place, job, settled, notices, progress, waiting_since, took } =
            finished;
        if matches!(settled, Err(Interrupted::Waiting(..))) {
            queue.requeue(place, &job.name);
        } else {
            queue.done(&job.name);
            self.context.stages.remove(&job.name);
            self.context.turns.end(&job.name, false);
        }
        let site = self.sites.entry(job.name.clone()).or_default();
        site.attempt = progress;
        // The time before a site's volumes are filled counts as part of that.
        site.slot_time =
            if site.attempt.started.is_some() { site.slot_time + took } else { Duration::ZERO };
        // When many sites wait, drop the index to bound memory. The next attempt reads it again.
        if queue.aside().len() > MAX_CACHED_INDICES {
            site.attempt.index = None;
        }
        site.waiting_since = waiting_since;
        if !notices.is_empty() {
            site.notices = notices;
        }
        site.record(settled);
        if site.ended.is_some() {
            site.durations = site.attempt.durations.map(|it| it.with_slot_time(site.slot_time));
            site.refused = std::mem::take(&mut site.attempt.stage.created_mut().refused);
            site.attempt = AttemptProgress {
                fills: site.attempt.fills.clone(),
                volumes: std::mem::take(&mut site.attempt.volumes),
                ..AttemptProgress::default()
            };
        }
        // Even a failed attempt may have created objects.
        if let Some(prepared) = &mut site.prepared {
            prepared.fresh = false;
        }
    }

    /// Returns the stages of slow sites that have not been written to their status.
    fn stages_to_report(&mut self) -> Vec<(String, SiteStage, i64)> {
        let took: Vec<Duration> =
            self.sites.values().filter_map(|m| Some(m.durations?.total())).collect();
        let average = took.iter().sum::<Duration>() / u32::try_from(took.len()).unwrap_or(1).max(1);
        let after = REPORT_STAGE_AFTER.max(2 * average);
        let mut all = vec![];
        for (name, site) in self.sites.iter_mut() {
            let is_slow = site.started.is_some_and(|started| started.elapsed() >= after);
            if site.ended.is_some() || !is_slow {
                continue;
            }
            let stage = self.context.stages.get(name);
            if let Some(stage) = stage.filter(|stage| site.reported_stage != Some(*stage)) {
                site.reported_stage = Some(stage);
                all.push((name.clone(), stage, site.objects().0));
            }
        }
        all
    }

    /// Ends all unfinished sites of a stopped Restore. Created objects stay, and each Site reports
    /// its progress.
    pub async fn stop(&mut self) {
        let context = self.context;
        let cause = (self.stop)().unwrap_or("stopped");
        let open = self
            .jobs
            .iter()
            .filter(|job| self.sites.get(&job.name).is_none_or(|site| site.ended.is_none()));
        let all: Vec<_> = open
            .map(|job| {
                let site = self.sites.get(&job.name);
                let (done, total) = site.map_or((0, 0), SiteProgress::objects);
                // A site that was prepared before a restart may have been started.
                let started = site.is_some_and(|site| {
                    site.started.is_some() || site.prepared.as_ref().is_some_and(|p| !p.fresh)
                });
                let why = match (started, total) {
                    (true, _) => format!(
                        "the Restore was {cause} while restoring the site; at least {done} of \
                         {total} objects exist"
                    ),
                    (false, 0) => format!("the Restore was {cause} before anything was created"),
                    (false, _) => format!(
                        "the Restore was {cause} while the site was queued; only the Site object \
                         exists"
                    ),
                };
                let cancelled = Err(Interrupted::failed(job, Reason::CancelledByUser, why));
                async move { (job, context.settle(job, cancelled, (done, total), None).await) }
            })
            .collect();
        let mut all = stream::iter(all).buffer_unordered(MAX_PREPARING);
        while let Some((job, settled)) = all.next().await {
            self.sites.entry(job.name.clone()).or_default().record(settled);
        }
    }
}
