//! Holds the scheduler's state, and publishes its progress.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::cancellation::Cancellation;
use super::forecast::Forecast;
use super::progress::{SitesProgress, reports};
use crate::restore::estimate::Estimate;
use crate::restore::job::{Job, SiteReport};
use crate::restore::site::context::RestoreContext;

/// The number of sites whose index stays in memory from preparation until their turn. The others
/// read theirs again, so that memory does not grow with the number of sites.
pub const MAX_CACHED_INDICES: usize = 64;
/// How often to check for cancellation and for progress to report.
pub const TICK: Duration = Duration::from_millis(250);
/// The minimum interval between progress updates.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub struct ProgressUpdate {
    pub reports: Vec<SiteReport>,
    pub estimate: Option<Arc<Estimate>>,
}

impl ProgressUpdate {
    pub fn of(jobs: &[Job], sites: &SitesProgress, forecast: &Forecast) -> Self {
        Self { reports: reports(jobs, sites), estimate: forecast.latest() }
    }
}

pub struct Scheduler<'a> {
    pub context: &'a RestoreContext,
    /// A copy of `context` whose requests stop when the Restore does.
    pub cancellable: &'a RestoreContext,
    pub jobs: &'a [Job],
    pub sites: &'a mut SitesProgress,
    pub cancellation: &'a Cancellation,
    /// Returns what happened to the Restore, such as "cancelled", if it must stop.
    pub stop: &'a (dyn Fn() -> Option<&'static str> + Send + Sync),
    pub forecast: &'a mut Forecast,
    /// Receives the progress of all sites, at most once per second.
    pub updates: watch::Sender<ProgressUpdate>,
    pub last_update: Instant,
    /// The number of sites that are restored in parallel.
    pub slots: usize,
}

impl Scheduler<'_> {
    /// Checks for cancellation, and publishes the progress if it is due.
    pub fn tick(&mut self) {
        if !self.cancellation.is_cancelled() && (self.stop)().is_some() {
            self.cancellation.cancel();
        }
        if self.last_update.elapsed() >= REPORT_INTERVAL {
            self.last_update = Instant::now();
            let slots = if self.context.spec.rollback.is_some() {
                self.context.open_limit()
            } else {
                self.slots
            };
            self.forecast.refresh(self.jobs, self.sites, &self.context.stages, slots);
            self.updates.send_replace(ProgressUpdate::of(self.jobs, self.sites, self.forecast));
        }
    }

    pub fn timeouts_of(&self, name: &str) -> u32 {
        self.sites.get(name).map_or(0, |site| site.prepare_timeouts)
    }

    pub fn is_unprepared(&self, name: &str) -> bool {
        self.sites.get(name).is_none_or(|m| m.prepared.is_none() && m.ended.is_none())
    }
}
