//! The schedules of all Sites: one watch, and of each Site only when to look at it again. A Site
//! without a schedule costs nothing, one with a schedule a Backup and a note of its slot each time.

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

use self::decide::{Decision, decide, note_later, with_clocks, with_last};
use super::batch::MANY;
use crate::api::{Backup, ConditionType, Conditions, Site, SiteStatus, Time};
use crate::cluster::{
    Context, During, ObjectVersion, Result, Shutdown, clock_skew, create_if_absent, get_cached,
    patch_status_if_unchanged,
};

const TICK: Duration = Duration::from_secs(1);
const AT_ONCE: usize = 16;
/// When to look again at a Site whose backup could not be begun, or whose last one is still made.
const RETRY_SECONDS: i64 = 30;

/// When to look at each Site, by name. None: when it changes.
type NextLooks = HashMap<String, Option<Time>>;

pub async fn run(ctx: Context, down: Shutdown) {
    tokio::select! { () = watch_sites(&ctx) => {}, () = down.wait() => {} }
}

async fn watch_sites(ctx: &Context) {
    let api: Api<DeserializeGuard<Site>> = Api::all(ctx.client.clone());
    let events = watch(api, watcher::Config::default()).default_backoff();
    let mut events = pin!(events);
    let mut looks = NextLooks::new();
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(Ok(event)) => apply(&mut looks, event, ctx.now()),
                Some(Err(error)) => tracing::debug!(%error, "the watch of Sites broke and is taken up again"),
                None => return,
            },
            _ = tick.tick() => look(ctx, &mut looks).await,
        }
    }
}

fn apply(looks: &mut NextLooks, event: Event<DeserializeGuard<Site>>, now: Time) {
    match event {
        Event::Init => looks.clear(),
        Event::InitDone => {}
        Event::Delete(site) => {
            looks.remove(&site.name_any());
        }
        Event::InitApply(site) | Event::Apply(site) => {
            let name = site.name_any();
            // What does not parse is told by the room of Sites.
            let Ok(site) = site.0 else { return };
            let decision = decide(&site, now);
            let to_do = decision.due.is_some() || new_status(&site, &decision, now).is_some();
            // No change of the Site tells of a Backup that fails.
            let soon = open_slot(&site).map(|_| now.plus_seconds(RETRY_SECONDS));
            looks.insert(
                name,
                decision.next.into_iter().chain(soon).chain(to_do.then_some(now)).min(),
            );
        }
    }
}

async fn look(ctx: &Context, looks: &mut NextLooks) {
    let now = ctx.now();
    let due =
        |(name, at): (&String, &Option<Time>)| at.is_some_and(|at| at <= now).then(|| name.clone());
    let due: Vec<String> = looks.iter().filter_map(due).collect();
    let among_many = due.len() >= MANY;
    let mut looked = stream::iter(due)
        .map(|name| async move {
            let again = match look_at(ctx, &name, among_many).await {
                Ok(again) => again,
                Err(error) => {
                    tracing::warn!(site = name, "{error}");
                    Some(ctx.now().plus_seconds(RETRY_SECONDS))
                }
            };
            (name, again)
        })
        .buffer_unordered(AT_ONCE);
    while let Some((name, again)) = looked.next().await {
        looks.insert(name, again);
    }
}

/// Makes the Backup that is due, if there is one, and says so. Answers when to look again.
async fn look_at(ctx: &Context, name: &str, among_many: bool) -> Result<Option<Time>> {
    let sites: Api<Site> = Api::all(ctx.client.clone());
    let site = sites.get_opt(name).await.during(format!("read the Site {name}"))?;
    let Some(site) = site else { return Ok(None) };
    let now = ctx.now();
    let decision = decide(&site, now);
    let skew = match &decision.due {
        Some(_) => clock_skew(now, ctx.recent_api_time().await?),
        None => None,
    };
    let last = last_backup(ctx, &site, decision.due.is_some()).await?;
    let busy = last.as_ref().is_some_and(|last| !last.has_ended());
    let mut decision = with_last(with_clocks(decision, skew), &site, last.as_ref());
    if busy {
        // One at a time.
        decision.due = None;
    }
    if let Some((_, backup)) = &decision.due {
        let backups: Api<Backup> = Api::all(ctx.client.clone());
        let is_new = create_if_absent(&backups, backup).await?;
        if is_new
            && among_many
            && let Some(until) = note_later(&site, &decision, now)
        {
            return Ok(Some(until));
        }
    }
    if let Some(status) = new_status(&site, &decision, now) {
        write(&sites, &site, &status).await?;
    }
    // Paused: the Site says when that ends, by a change. No change tells of a clock that was set right, nor
    // of a Backup that fails.
    let soon = busy || skew.is_some() || decision.due.is_some();
    let soon = soon.then(|| now.plus_seconds(RETRY_SECONDS));
    Ok(decision.next.into_iter().chain(soon).min())
}

/// The last slot, while no backup has succeeded since.
fn open_slot(site: &Site) -> Option<Time> {
    let slot = site.status.as_ref()?.last_schedule_time;
    slot.filter(|slot| !decide::has_succeeded_since(site, *slot))
}

/// The Backup of the last slot. Where none is due, it is of interest only until one was verified.
async fn last_backup(ctx: &Context, site: &Site, due: bool) -> Result<Option<Backup>> {
    let slot = site.status.as_ref().and_then(|status| status.last_schedule_time);
    let Some(slot) = slot.filter(|_| due).or(open_slot(site)) else {
        return Ok(None);
    };
    get_cached(&Api::all(ctx.client.clone()), &decide::name(site, slot)).await
}

/// What the Site's status should say and does not. None: it says it.
fn new_status(site: &Site, decision: &Decision, now: Time) -> Option<SiteStatus> {
    let old = site.status.clone().unwrap_or_default();
    let mut new = old.clone();
    new.next_backup_time = decision.next;
    if let Some((slot, _)) = &decision.due {
        new.last_schedule_time = Some(*slot);
    }
    match &decision.condition {
        Some((holds, reason, message)) => {
            let generation = site.metadata.generation;
            let scheduled = ConditionType::BackupScheduled;
            new.conditions.set(scheduled, *holds, *reason, message.clone(), generation, now);
        }
        None => {
            new.conditions.unset(ConditionType::BackupScheduled);
            new.last_schedule_time = None;
        }
    }
    (new != old).then_some(new)
}

/// Writes these fields alone, on the Site as it was read: its conditions are written by another room
/// as well.
async fn write(sites: &Api<Site>, site: &Site, status: &SiteStatus) -> Result<()> {
    let exact = ObjectVersion::of(site);
    let fields = json!({
        "conditions": status.conditions,
        "lastScheduleTime": status.last_schedule_time,
        "nextBackupTime": status.next_backup_time,
    });
    let doing = format!("write the status of the Site {}", exact.name);
    patch_status_if_unchanged(sites, &exact, fields, doing).await.map(drop)
}
