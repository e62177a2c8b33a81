//! Prepares all sites before any object is restored: creates and annotates each Site, and writes
//! its queue position.

use std::collections::HashSet;
use std::time::Duration;

use futures::stream::{self, FuturesUnordered, StreamExt};

use super::order::{self, Waiting};
use super::progress::{SiteProgress, limit_wait};
use super::state::{MAX_CACHED_INDICES, Scheduler, TICK};
use crate::cluster::{During, Result};
use crate::kinds::{Reason, Site};
use crate::restore::job::Job;
use crate::restore::site::attempt::{Interrupted, Preparation, Prepared};
use crate::restore::site::namespaces;
use crate::restore::site::status::not_released;

/// The number of sites that are prepared in parallel. Each streams its archive.
pub const MAX_PREPARING: usize = 32;
/// The timeout for preparing one site, because the backup store may hang or the archive may be very
/// large. The site is retried when no other is left, with four times the timeout each time.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);

impl Scheduler<'_> {
    /// Creates the missing Sites and writes their queue positions, so that every tenant can see its
    /// progress.
    pub async fn prepare(&mut self) -> Result<()> {
        for job in self.jobs {
            self.sites.entry(job.name.clone()).or_default();
        }
        let open = |site: &SiteProgress| site.prepared.is_some() && site.ended.is_none();
        let busy = self.sites.values().any(open);
        // A slow archive must not delay the other sites.
        let todo = self.jobs.iter().filter(|job| self.is_unprepared(&job.name));
        let least = todo.clone().map(|job| self.timeouts_of(&job.name)).min().unwrap_or_default();
        let now = |job: &&Job| self.timeouts_of(&job.name) == least && !(busy && least > 0);
        let todo: Vec<&Job> = todo.filter(now).collect();
        if todo.is_empty() {
            return Ok(());
        }
        let mut existing = self.cancellable.existing_sites(&todo).await?;
        let mut live = std::mem::take(&mut existing.sites);
        let (context, cancellable, existing) = (self.context, self.cancellable, &existing);
        let prepare_one = async |job: &'_ Job, live: Option<Site>, limit: Duration, mut since| {
            let marked = live.as_ref().is_some_and(namespaces::is_marked);
            let preparation =
                tokio::time::timeout(limit, cancellable.prepare(job, live, existing)).await;
            let timed_out = preparation.is_err();
            let preparation = preparation.unwrap_or_else(|_| {
                let why = format!(
                    "the archive could not be read within {} s; retrying after the other sites",
                    limit.as_secs()
                );
                Err(Interrupted::Waiting(Reason::StoreUnavailable, why))
            });
            let prepared = match preparation {
                Ok(Preparation::Ready(prepared)) => Ok(prepared),
                Ok(Preparation::Verified(verified)) => {
                    let released = if marked { context.unmark_released(job).await } else { Ok(()) };
                    Err(released.map(|()| verified).map_err(not_released))
                }
                Err(interrupted) => {
                    // The Site does not exist yet, so it cannot continue without some objects.
                    let attempt = Err(limit_wait(&mut since, job, interrupted, &mut true));
                    Err(context.settle(job, attempt, (0, 0), None).await)
                }
            };
            (prepared, timed_out, since)
        };
        // Create the futures on demand, because a thousand pending ones would dominate memory use.
        let mut todo = todo.into_iter();
        let mut all = FuturesUnordered::new();
        let mut kept = 0;
        loop {
            while all.len() < MAX_PREPARING
                && !self.cancellation.is_cancelled()
                && let Some(job) = todo.next()
            {
                let limit = PREPARE_TIMEOUT * 4_u32.pow(self.timeouts_of(&job.name).min(4));
                let waits = self.sites.get(&job.name).and_then(|site| site.waiting_since);
                let live = live.remove(&job.name);
                let prepared = prepare_one(job, live, limit, waits);
                all.push(async move { (job, prepared.await) });
            }
            match tokio::time::timeout(TICK, all.next()).await {
                Ok(None) => break,
                Ok(Some((job, (prepared, timed_out, waiting_since)))) => {
                    let site = self.sites.entry(job.name.clone()).or_default();
                    site.prepare_timeouts += u32::from(timed_out);
                    // The next stage has its own timeouts.
                    site.waiting_since = waiting_since.filter(|_| prepared.is_err());
                    match prepared {
                        Ok(mut prepared) => {
                            site.waiting = None;
                            site.attempt.index =
                                prepared.index.take().filter(|_| kept < MAX_CACHED_INDICES);
                            kept += usize::from(site.attempt.index.is_some());
                            site.prepared = Some(prepared);
                        }
                        Err(settled) => site.record(settled),
                    }
                }
                // A site that is still reading its archive has written nothing.
                Err(_) if self.cancellation.is_cancelled() => break,
                Err(_) => {}
            }
            self.tick();
        }
        drop(all);
        self.write_queue_positions().await;
        Ok(())
    }

    /// Loads the sites that this Restore verified or prepared earlier, without starting any work.
    pub async fn load_earlier_results(&mut self) -> Result<()> {
        let todo: Vec<&Job> =
            self.jobs.iter().filter(|job| self.is_unprepared(&job.name)).collect();
        if todo.is_empty() {
            return Ok(());
        }
        let existing = self.context.existing_sites(&todo).await?;
        for job in todo {
            let Some(live) = existing.sites.get(&job.name).filter(|_| job.is_site()) else {
                continue;
            };
            let site = self.sites.entry(job.name.clone()).or_default();
            if let Some(verified) = self.context.verified_before(live) {
                if namespaces::is_marked(live) {
                    let released = self.context.unmark_released(job).await;
                    released.during(format!("release Site {}", job.name))?;
                }
                site.ended = Some(Ok(verified));
            } else if let Some(prepared) = self.context.prepared_before(live) {
                site.prepared = Some(prepared);
            }
        }
        Ok(())
    }

    /// Assigns a queue position to each site without one, and writes it to the Site.
    async fn write_queue_positions(&mut self) {
        let verified = |site: &&SiteProgress| site.ended.as_ref().is_some_and(Result::is_ok);
        let verified = self.sites.values().filter(verified).count();
        let placed = self.sites.values().filter_map(|m| m.prepared.as_ref()?.place);
        let last = placed.map(|(place, _)| place).max().unwrap_or_default();
        let before = usize::try_from(last).unwrap_or_default().max(verified);
        let new = self.sites.iter().filter(|(_, site)| site.ended.is_none());
        let new = new.filter_map(|(name, site)| {
            let prepared = site.prepared.as_ref().filter(|prepared| prepared.place.is_none())?;
            let Prepared { priority, since, .. } = *prepared;
            Some(Waiting { name: name.clone(), priority, since })
        });
        let ordered = order::order(new.collect(), before);
        let number = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        let places = number(before + ordered.len());
        for (at, site) in ordered.iter().enumerate() {
            if let Some(prepared) = self.sites.get_mut(&site.name).and_then(|m| m.prepared.as_mut())
            {
                prepared.place = Some((number(before + at + 1), places));
            }
        }
        let new: HashSet<&str> = ordered.iter().map(|site| site.name.as_str()).collect();
        // Queue positions change the estimates.
        self.forecast.force_refresh(self.jobs, self.sites, &self.context.stages, self.slots);
        let (cancellable, now) = (self.cancellable, self.context.cluster.now());
        let jobs: Vec<&Job> =
            self.jobs.iter().filter(|job| new.contains(job.name.as_str())).collect();
        let sites: Vec<&str> = jobs.iter().map(|job| job.name.as_str()).collect();
        let mut all = vec![];
        for (job, eta) in jobs.into_iter().zip(self.forecast.initial_etas(&sites, now)) {
            let estimate = eta.and_then(|eta| self.forecast.site_estimate(&job.name, eta, now));
            let prepared = self.sites.get(&job.name).and_then(|m| m.prepared.clone());
            let Some(prepared) = prepared else { continue };
            all.push(async move {
                (job, cancellable.write_queue_position(job, &prepared, estimate).await)
            });
        }
        let mut all = stream::iter(all).buffer_unordered(MAX_PREPARING);
        loop {
            match tokio::time::timeout(TICK, all.next()).await {
                Ok(None) => break,
                // The position is informational, so the restore continues without it.
                Ok(Some((job, Err(error)))) => {
                    tracing::warn!(site = job.name, %error, "cannot write the queue position to the Site");
                }
                Ok(Some((_, Ok(())))) | Err(_) => {}
            }
            self.tick();
        }
    }
}
