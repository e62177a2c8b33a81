//! Keeps the verdict in each Site's status. It judges a Site only when a watch, an alert or a timer asks for that.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use kube::{Api, ResourceExt};
use tokio::sync::watch;

use super::alerts::AlertReader;
use super::decide::Verdict;
use super::facts::is_not_ready_for;
use super::observe::{judge, suspicious};
use super::schedule::{JOURNAL_DELAY, Schedule};
use crate::cluster::{
    Context, EventRecord, LastWritten, Loop, Result, Shutdown, repeat, write_status,
};
use crate::fleet::Fleet;
use crate::kinds::check::is_scratch;
use crate::kinds::{HealthState, Reason, Serving, Site, SiteStatus, names};
use crate::restore::serving::survey;
use crate::restore::undo::fleet::Undo;
use crate::restore::undo::found::{Purpose, read};
use crate::restore::undo::request::Request;
use crate::store::Store;

const TICK: Duration = Duration::from_secs(1);
/// The pause after a pass is this multiple of its duration, so that a busy fleet is not listed all the time.
const PAUSE_FACTOR: u32 = 3;
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// The watches have started and caught up after this time.
const WARM_UP: Duration = Duration::from_secs(3);
/// The cache of Sites has a Restore's last writes after this time.
const CACHE_DELAY: Duration = Duration::from_millis(100);
/// A verdict does not wait longer for the store.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_IN_FLIGHT: usize = 16;

struct Monitor {
    ctx: Context,
    store: Store,
    fleet: Fleet,
    schedule: Schedule,
    written: LastWritten,
    asked: watch::Receiver<u64>,
    started: Instant,
}

pub async fn run(ctx: Context, store: Store, fleet: Fleet, down: Shutdown) {
    let alerts = AlertReader::new(ctx.clone(), fleet.clone());
    let monitor = Monitor {
        asked: ctx.tenants.asked.subscribe(),
        ctx: ctx.clone(),
        store,
        fleet,
        schedule: Schedule::default(),
        written: LastWritten::default(),
        started: Instant::now(),
    };
    tokio::join!(repeat(ctx.clone(), alerts, down.clone()), repeat(ctx, monitor, down));
}

impl Loop for Monitor {
    const NAME: &str = "health";

    async fn reconcile(&mut self) -> Result<Duration> {
        self.fleet.wait_for_sync().await;
        tokio::time::sleep(WARM_UP.saturating_sub(self.started.elapsed())).await;
        let asked = *self.asked.borrow_and_update();
        let is_asked = asked > *self.ctx.tenants.answered.borrow();
        if is_asked {
            tokio::time::sleep(CACHE_DELAY).await;
        }

        let started = Instant::now();
        let mut result = Box::pin(self.pass(is_asked)).await;
        if let Some(time) = self.schedule.confirmed().filter(|_| is_asked && result.is_ok()) {
            tokio::time::sleep_until(time.into()).await;
            result = Box::pin(self.pass(is_asked)).await;
        }
        self.ctx.tenants.answered.send_replace(asked);
        result?;
        Ok((started.elapsed() * PAUSE_FACTOR).clamp(TICK, MAX_PAUSE))
    }

    async fn woken(&mut self) {
        // The context has the sender, so this cannot fail.
        _ = self.asked.changed().await;
    }
}

/// A Restore writes the first status of a Site that it creates.
fn is_judged(site: &Site) -> bool {
    let is_restored = site.annotations().contains_key(names::ANNOTATION_RESTORE)
        && !is_not_ready_for(site, &[Reason::RestoreStopped]);
    let is_set_up = site.status.as_ref().is_some_and(|it| it.state.is_some());
    !is_scratch(site) && is_set_up && (site.serving().is_some() || !is_restored)
}

impl Monitor {
    /// With `is_asked`, somebody waits for the result, so it includes the latest events, and only an outage is held back.
    async fn pass(&mut self, is_asked: bool) -> Result<()> {
        let started = Instant::now();
        let all = self.fleet.sites();
        let sites = Vec::from_iter(all.iter().flat_map(|it| &it.0).filter(|it| is_judged(it)));
        let mut due = self.schedule.take_due(&self.ctx, &sites, is_asked);
        // A verdict builds on the last one, which the cache must have.
        due.retain(|site| !self.written.is_newer_than(*site));
        if due.is_empty() {
            return Ok(());
        }

        let verdicts = Box::pin(self.judge(&due, is_asked, started)).await?;
        let mut changed = vec![];
        for (site, verdict) in verdicts {
            if self.schedule.accepts(site, &verdict, self.ctx.now(), is_asked) {
                changed.push((site, verdict.serving));
            }
        }

        let writes = Vec::from_iter(changed.into_iter().map(|(site, it)| self.write(site, it)));
        let results = stream::iter(writes).buffer_unordered(MAX_IN_FLIGHT);
        let mut outcome = Ok(());
        for (site, result) in results.collect::<Vec<_>>().await {
            if let Err(error) = result {
                self.schedule.retry(site);
                outcome = Err(error);
            }
        }
        outcome
    }

    async fn judge<'a>(
        &self,
        sites: &[&'a Site],
        is_asked: bool,
        started: Instant,
    ) -> Result<Vec<(&'a Site, Verdict)>> {
        let ctx = &self.ctx;
        let surveys = survey(ctx, sites).await?;
        let suspects = suspicious(ctx, sites, &surveys);

        let request = Request::for_timeline(None);
        let journal = async {
            // Waiting for the journal makes all its watches check whether they lag.
            let undo = match is_asked {
                true => Undo::for_timeline(ctx, &self.store, &request).await.ok()?,
                false => Undo::as_stored(ctx, &self.store, &request).await.ok()??,
            };
            let found = read(&undo, &suspects, None, Purpose::List { until: ctx.now() }).await;
            Some((undo, found.ok()?.entries))
        };
        let mut found = None;
        if !suspects.is_empty() {
            found = tokio::time::timeout(STORE_TIMEOUT, Box::pin(journal)).await.ok().flatten();
        }
        let (undo, entries) = found.unzip();
        let entries = entries.unwrap_or_default();

        let first_seen: HashMap<_, _> = self.schedule.first_seen().collect();
        let judged = judge(ctx, undo.as_ref(), (sites, &surveys), &entries, &first_seen, false);
        let mut verdicts = Box::pin(judged).await.verdicts;

        let cleared: HashSet<_> =
            verdicts.iter().filter(|it| it.1.is_cleared).map(|it| it.0).collect();
        ctx.journal
            .retain_flags(|name, time| !cleared.contains(name) || time + JOURNAL_DELAY > started);

        let with_verdict = |site: &&'a Site| Some((*site, verdicts.remove(&site.name_any())?));
        Ok(sites.iter().filter_map(with_verdict).collect())
    }

    async fn write<'a>(&self, site: &'a Site, serving: Serving) -> (&'a Site, Result<()>) {
        let event = event_for(site.serving(), &serving);
        let old = SiteStatus { serving: site.serving().cloned(), ..SiteStatus::default() };
        let new = SiteStatus { serving: Some(serving), ..SiteStatus::default() };

        let api = Api::<Site>::all(self.ctx.client.clone());
        match write_status(&api, site, Some(&old), &new, false).await {
            Ok(live) => live.iter().for_each(|it| self.written.record(it)),
            // The Site was deleted or replaced.
            Err(error) if error.status().is_some_and(|it| matches!(it.code, 404 | 409)) => {
                return (site, Ok(()));
            }
            Err(error) => return (site, Err(error)),
        }
        if let Some(event) = event {
            self.ctx.record_event(site, &event).await;
        }
        (site, Ok(()))
    }
}

fn event_for(last: Option<&Serving>, new: &Serving) -> Option<EventRecord> {
    let was_down = last.is_some_and(|it| it.open_outage().is_some());
    let was_at_risk = last.is_some_and(|it| it.state == HealthState::AtRisk);
    match new.state {
        HealthState::Down if !was_down => {
            Some(EventRecord::warning(Reason::TenantDown, new.in_words()))
        }
        HealthState::AtRisk if !was_at_risk => {
            Some(EventRecord::warning(Reason::TenantAtRisk, new.in_words()))
        }
        HealthState::Serving if was_down || was_at_risk => {
            Some(EventRecord::normal(Reason::TenantServing, "the tenant serves again".to_owned()))
        }
        _ => None,
    }
}
