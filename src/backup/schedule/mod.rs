//! Creates scheduled Backups for all Sites.
//!
//! The scheduler uses one watch and keeps only the next check time for each Site. A Site without a
//! schedule causes no requests. Each slot creates a Backup and is recorded in the Site's status.

pub(super) mod decide;

use std::collections::HashMap;
use std::pin::pin;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube::core::DeserializeGuard;
use kube::runtime::watcher::{self, Event};
use kube::runtime::{WatchStreamExt, watcher as watch};
use kube::{Api, ResourceExt};
use serde_json::json;

use self::decide::{Decision, decide, defer_recording, with_clocks, with_last};
use super::batch::MIN_BATCH_SIZE;
use crate::cluster::{
    Context, During, ObjectVersion, Result, Shutdown, clock_skew, create_if_absent, get_cached,
    patch_status_if_unchanged,
};
use crate::kinds::{Backup, ConditionType, Conditions, Site, SiteStatus, Time};

const NAME: &str = "backup-schedule";
const TICK: Duration = Duration::from_secs(1);
const MAX_IN_FLIGHT: usize = 16;
/// Delay before checking a Site again if its backup could not be started or is still running.
const RETRY_SECONDS: i64 = 30;

/// The next check time of each Site, by name. `None` means when the Site changes.
type NextChecks = HashMap<String, Option<Time>>;

pub async fn run(ctx: Context, down: Shutdown) {
    tokio::select! { () = watch_sites(&ctx) => {}, () = down.wait() => {} }
}

async fn watch_sites(ctx: &Context) {
    let api: Api<DeserializeGuard<Site>> = Api::all(ctx.client.clone());
    let events = watch(api, watcher::Config::default()).default_backoff();
    let mut events = pin!(events);
    let mut checks = NextChecks::new();
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(Ok(event)) => apply(&mut checks, event, ctx.now()),
                Some(Err(error)) => tracing::debug!(%error, "the Site watch failed; restarting it"),
                None => return,
            },
            _ = tick.tick() => check_due_sites(ctx, &mut checks).await,
        }
    }
}

fn apply(checks: &mut NextChecks, event: Event<DeserializeGuard<Site>>, now: Time) {
    match event {
        Event::Init => checks.clear(),
        Event::InitDone => {}
        Event::Delete(site) => {
            checks.remove(&site.name_any());
        }
        Event::InitApply(site) | Event::Apply(site) => {
            let name = site.name_any();
            // The Site controller reports Sites that cannot be parsed.
            let Ok(site) = site.0 else { return };
            let decision = decide(&site, now);
            let needs_work = decision.due.is_some() || new_status(&site, &decision, now).is_some();
            // A failing Backup does not change the Site, so poll for it.
            let soon = open_slot(&site).map(|_| now.plus_seconds(RETRY_SECONDS));
            checks.insert(
                name,
                decision.next.into_iter().chain(soon).chain(needs_work.then_some(now)).min(),
            );
        }
    }
}

async fn check_due_sites(ctx: &Context, checks: &mut NextChecks) {
    let now = ctx.now();
    let due =
        |(name, at): (&String, &Option<Time>)| at.is_some_and(|at| at <= now).then(|| name.clone());
    let due: Vec<String> = checks.iter().filter_map(due).collect();
    let retry = now.plus_seconds(RETRY_SECONDS);
    let is_retried = |name: &str| checks.get(name).copied().flatten().is_some_and(|at| at <= retry);
    ctx.failures().retain(NAME, |name, _| is_retried(name));
    let together = due.len();
    let mut results = stream::iter(due)
        .map(|name| async move {
            let result = check_site(ctx, &name, together).await;
            ctx.failures().record(NAME, &name, result.as_ref().err());
            (name, result.unwrap_or(Some(ctx.now().plus_seconds(RETRY_SECONDS))))
        })
        .buffer_unordered(MAX_IN_FLIGHT);
    while let Some((name, next_check)) = results.next().await {
        checks.insert(name, next_check);
    }
}

/// Creates the Backup that is due, if any, and updates the Site's status. Returns the next check
/// time.
async fn check_site(ctx: &Context, name: &str, together: usize) -> Result<Option<Time>> {
    let sites: Api<Site> = Api::all(ctx.client.clone());
    let site = sites.get_opt(name).await.during(format!("read Site {name}"))?;
    let Some(site) = site else { return Ok(None) };
    let now = ctx.now();
    let decision = decide(&site, now);
    let skew = match &decision.due {
        Some(_) => clock_skew(now, ctx.recent_api_time().await?),
        None => None,
    };
    let last = last_backup(ctx, &site, decision.due.is_some()).await?;
    let busy = last.as_ref().is_some_and(|last| !last.has_ended())
        || ctx.backups.lock().is_saving_changes(name);
    let mut decision = with_last(with_clocks(decision, skew), &site, last.as_ref());
    if busy {
        // Run one automatic backup of a Site at a time, because their hooks must not overlap.
        decision.due = None;
    }
    if let Some((_, backup)) = &decision.due {
        let backups: Api<Backup> = Api::all(ctx.client.clone());
        let is_new = create_if_absent(&backups, backup).await?;
        if is_new
            && together >= MIN_BATCH_SIZE
            && let Some(until) = defer_recording(&site, &decision, together, now)
        {
            return Ok(Some(until));
        }
    }
    if let Some(status) = new_status(&site, &decision, now) {
        write(&sites, &site, &status).await?;
    }
    // The end of a pause changes the Site, which triggers a check. A corrected clock or a failing
    // Backup does not, so poll for those.
    let soon = busy || skew.is_some() || decision.due.is_some();
    let soon = soon.then(|| now.plus_seconds(RETRY_SECONDS));
    Ok(decision.next.into_iter().chain(soon).min())
}

/// Returns the last slot if no backup has succeeded since.
fn open_slot(site: &Site) -> Option<Time> {
    let slot = site.status.as_ref()?.last_schedule_time;
    slot.filter(|slot| !decide::has_succeeded_since(site, *slot))
}

/// Reads the Backup of the last slot. Unless a new slot is due, it matters only until a backup is
/// verified.
async fn last_backup(ctx: &Context, site: &Site, due: bool) -> Result<Option<Backup>> {
    let slot = site.status.as_ref().and_then(|status| status.last_schedule_time);
    let Some(slot) = slot.filter(|_| due).or(open_slot(site)) else {
        return Ok(None);
    };
    get_cached(&Api::all(ctx.client.clone()), &decide::name(site, slot)).await
}

/// Returns the Site's new status, or `None` if it is unchanged.
fn new_status(site: &Site, decision: &Decision, now: Time) -> Option<SiteStatus> {
    let old = site.status.clone().unwrap_or_default();
    let mut new = old.clone();
    new.next_backup_time = decision.next;
    if let Some((slot, _)) = &decision.due {
        new.last_schedule_time = Some(*slot);
    }
    match &decision.condition {
        Some((value, reason, message)) => {
            let generation = site.metadata.generation;
            let scheduled = ConditionType::BackupScheduled;
            new.conditions.set(scheduled, *value, *reason, message.clone(), generation, now);
        }
        None => {
            new.conditions.unset(ConditionType::BackupScheduled);
            new.last_schedule_time = None;
        }
    }
    (new != old).then_some(new)
}

/// Patches the schedule fields with a resourceVersion precondition, because the Site controller
/// also writes the conditions.
async fn write(sites: &Api<Site>, site: &Site, status: &SiteStatus) -> Result<()> {
    let precondition = ObjectVersion::of(site);
    let fields = json!({
        "conditions": status.conditions,
        "lastScheduleTime": status.last_schedule_time,
        "nextBackupTime": status.next_backup_time,
    });
    let operation = format!("write the status of Site {}", precondition.name);
    patch_status_if_unchanged(sites, &precondition, fields, operation).await.map(drop)
}
