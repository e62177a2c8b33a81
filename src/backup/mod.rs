//! The Backup controller, which finds a Site's objects through API discovery, writes them to the
//! backup store and verifies the archive. It also takes the CSI snapshots of the Site's PVCs, and
//! copies their data to the store.
//!
//! This module also has the loops that start backups, on a schedule and on change, and that expire them.
//!
//! It must not change a Site except for the backup fields of its status. It deletes only Backups,
//! archives, repositories and snapshots that are not needed.

mod act;
mod batch;
mod claim;
mod claims;
mod contents;
mod data;
mod decide;
mod decision;
pub mod disks;
mod draft;
mod erasure;
pub mod expiry;
mod facts;
mod hooks;
pub mod housekeeping;
pub(crate) mod loss;
mod observe;
pub(crate) mod on_change;
pub mod retention;
mod runner;
mod saved_files;
pub mod schedule;
mod shared;
pub(crate) mod snapshots;
mod status;
pub(crate) mod store_watch;
mod turn;
mod unchanged;
mod wakeups;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use kube::runtime::controller::Action;
use kube::{Api, ResourceExt};

use self::batch::Batches;
use self::decision::{Decision, Next};
use self::facts::Facts;
use self::runner::Runner;
use self::wakeups::Wakeups;
use crate::cluster::{Context, Error, Result, Shutdown, drive, spawn_all, write_status};
use crate::data::{Movers, Queue, cleanup};
use crate::kinds::{Backup, Time, names};
use crate::store::Store;

/// The pure decisions about volume data, for the seeded test in `tests/volumes`.
pub mod decisions {
    pub use super::claim::Claim;
    pub use super::data::plan::plan as plan_copies;
    pub use super::facts::Facts;
    pub use super::loss::decide::{Compared, New, Past, compare};
    pub use super::snapshots::plan::{LiveClaim, plan as plan_snapshots};
}

/// Maximum number of concurrent backups. Each keeps pages of objects in memory, and a page of large
/// Secrets takes megabytes.
const MAX_CONCURRENT_BACKUPS: u16 = 16;
/// Timeout of one reconcile, long enough to back up and verify the largest Site. Hangs are detected
/// by the timeouts of individual requests to the API server and the store.
const TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// The backup after a repair waits while its Restore works on more Sites than this, but only so long.
const BUSY_RESTORE_SITES: usize = 16;
const MAX_YIELD_SECONDS: i64 = 600;
const YIELD_INTERVAL: Duration = Duration::from_secs(10);

pub async fn run(
    mut ctx: Context,
    store: Store,
    queue: Queue,
    movers: Option<Movers>,
    down: Shutdown,
) {
    ctx.concurrency = ctx.concurrency.min(MAX_CONCURRENT_BACKUPS);
    let runner = Arc::new(Runner::new(ctx.clone(), store, queue.clone(), movers));
    let (reconciles, woken) = futures::channel::mpsc::unbounded();
    let controller = watch::start(&ctx, runner.clone()).reconcile_on(woken);
    let wakeups = Wakeups { ctx: ctx.clone(), queue, open: controller.store(), reconciles };
    let wakeups = wakeups.run(down.clone());

    let batches = Arc::new(Batches::of(controller.store()));
    let backups = drive("backup", controller, ctx, TIMEOUT, down, move |backup| {
        reconcile(runner.clone(), batches.clone(), backup)
    });
    spawn_all([backups.boxed(), wakeups.boxed()]).await;
}

/// A backup costs the API server about as much as an undo, and the tenants that are still down come first.
fn yields_to_restore(ctx: &Context, backup: &Backup) -> bool {
    let restore = backup
        .annotations()
        .get(names::ANNOTATION_AFTER_RESTORE)
        .filter(|_| backup.status.is_none());
    let created = backup.metadata.creation_timestamp.as_ref().map(Time::from);
    restore.zip(created).is_some_and(|(restore, created)| {
        ctx.now().seconds_since(created) < MAX_YIELD_SECONDS
            && ctx.journal.sites_of(restore) > BUSY_RESTORE_SITES
    })
}

async fn reconcile(
    runner: Arc<Runner>,
    batches: Arc<Batches>,
    backup: Arc<Backup>,
) -> Result<Action> {
    let Runner { ctx, store, .. } = &*runner;
    if yields_to_restore(ctx, &backup) {
        return Ok(Action::requeue(YIELD_INTERVAL));
    }

    // Wait for the batch first, so that the facts are fresh when the decision is made.
    let survey = batches.survey_for(ctx, &backup).await;
    let Some(mut facts) = observe::observe(
        ctx,
        &backup.name_any(),
        runner.movers.as_ref(),
        runner.settled_facts(&backup),
    )
    .await?
    else {
        return Ok(Action::await_change());
    };
    if facts.backup.has_ended() {
        if retention::is_pending(&facts.backup) {
            let wait =
                retention::reconcile(ctx, store, runner.movers.as_ref(), &facts.backup).await?;
            return Ok(wait.map_or_else(Action::await_change, Action::requeue));
        }
        return Ok(Action::await_change());
    }
    // A Restore selects backups by time, with a resolution of one second. Two backups of a Site
    // must not share a time.
    let last = facts.site.as_ref().and_then(|site| site.status.as_ref()?.last_backup.as_ref());
    if last.is_some_and(|last| last.verified_time == ctx.now()) {
        return Ok(Action::requeue(Duration::from_millis(250)));
    }
    let survey = survey.filter(|_| facts.backup.resource_version() == backup.resource_version());
    let decision = runner.advance(&mut facts, survey).await?;
    finish(ctx, &facts, decision).await
}

async fn finish(ctx: &Context, facts: &Facts, decision: Decision) -> Result<Action> {
    if let Some(update) = &decision.site_update {
        act::record_last_backup(ctx, facts, update).await?;
    }
    let api: Api<Backup> = Api::all(ctx.client.clone());
    let old = facts.saved_status.as_ref();
    write_status(&api, &facts.backup, old, &decision.status, false).await?;
    for event in &decision.events {
        ctx.record_event(&facts.backup, event).await;
    }
    // Only now, because a restart before the write would need the snapshots again.
    if decision.status.has_ended()
        && decision.status.data.is_some()
        && facts.backup.status.as_ref().is_some_and(|it| it.has_started())
    {
        cleanup::after(ctx, &snapshots::owner(&facts.backup)).await;
        if let Some(site_uid) = snapshots::base_for(facts) {
            snapshots::base::delete_replaced(ctx, &site_uid).await;
        }
    }
    match decision.next {
        Next::Done => Ok(Action::await_change()),
        Next::Wait(wait) => Ok(Action::requeue(wait)),
        // Return an error, so that the controller retries with backoff.
        Next::Retry(why) => {
            let operation = format!("back up Site {}", facts.backup.spec.site_ref.name);
            Err(Error::Other { operation, cause: why })
        }
    }
}
