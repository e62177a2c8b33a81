//! Backups: a site's objects, found by discovery, written to the store and read back.
//!
//! Beside them: the schedules of Sites, which make Backups, what expires, and the disks that were
//! kept for it.
//!
//! This room must not change anything of a Site but what its status says of backups, must delete
//! nothing but Backups and archives that nobody needs, and must give no kept disk back to its former
//! reclaim policy that a backup, a claim or a request may still need.

mod act;
mod batch;
mod claims;
mod decide;
mod decision;
pub mod expiry;
mod facts;
mod hooks;
pub mod housekeeping;
mod kept_disks;
mod lists;
mod loss;
mod observe;
mod retention;
mod schedule;
mod unchanged;

mod watch;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use kube::runtime::controller::Action;
use kube::{Api, ResourceExt};

use self::batch::Batches;
use self::decision::{Decision, Job, Next, Step};
use self::facts::{Facts, Outcome};
use crate::api::Backup;
use crate::cluster::objects::site_objects::Survey;
use crate::cluster::{Context, Error, Result, Shutdown, drive, spawn_all, write_status};
use crate::store::Store;

/// Backups that are made at the same time: each has pages of its site in memory, and a page of large Secrets
/// has megabytes.
const AT_ONCE: u16 = 16;
/// The limit of one reconciliation. A site is read, written and read back within it, however large it
/// is: what hangs is seen by the limits of each request to the API server and to the store.
const TIMEOUT: Duration = Duration::from_secs(12 * 3600);
/// How long a backup is under way before its Backup says so.
const TELL_AFTER: Duration = Duration::from_secs(10);

pub async fn run(mut ctx: Context, store: Store, down: Shutdown) {
    ctx.concurrency = ctx.concurrency.min(AT_ONCE);
    let (controller, history) = watch::start(&ctx.client);
    let (context, batches) = (ctx.clone(), Arc::new(Batches::of(controller.store())));
    let trimmed = expiry::trim::run(ctx.clone(), store.clone(), history, down.clone());
    let scheduled = schedule::run(ctx.clone(), down.clone());
    let swept = housekeeping::run(ctx.clone(), store.clone(), down.clone());
    let made = drive("backup", controller, ctx, TIMEOUT, down, move |backup| {
        reconcile(context.clone(), store.clone(), batches.clone(), backup)
    });
    spawn_all([made.boxed(), scheduled.boxed(), swept.boxed(), trimmed.boxed()]).await;
}

async fn reconcile(
    ctx: Context,
    store: Store,
    batches: Arc<Batches>,
    backup: Arc<Backup>,
) -> Result<Action> {
    // First: it may take a while, and what is decided on must not be as old.
    let survey = batches.survey_for(&ctx, &backup).await;
    let Some(mut facts) = observe::observe(&ctx, &backup.name_any()).await? else {
        return Ok(Action::await_change());
    };
    if facts.backup.has_ended() && retention::is_pending(&facts.backup) {
        retention::reconcile(&ctx, &store, &facts.backup).await?;
        return Ok(Action::await_change());
    }
    // A Restore selects backups by their time, which has whole seconds. No two may share one.
    let last = facts.site.as_ref().and_then(|site| site.status.as_ref()?.last_backup.as_ref());
    if !facts.backup.has_ended() && last.is_some_and(|last| last.verified_time == ctx.now()) {
        return Ok(Action::requeue(Duration::from_millis(250)));
    }
    let decision = match decide::decide(&facts, ctx.now()) {
        Step::Report(decision) => decision,
        Step::BackUp(job) => match hooks::before(&ctx, &store, &mut facts).await? {
            Some(decision) => decision,
            None => {
                // Hooks may have run since.
                let survey =
                    survey.filter(|_| facts.backup.resource_version() == backup.resource_version());
                let outcome = back_up(&ctx, &store, &job, survey, &mut facts).await;
                decide::report(&facts, &outcome, ctx.now())
            }
        },
    };
    finish(&ctx, &facts, decision).await
}

/// Makes a backup; of one that takes long, its Backup says that it is under way.
async fn back_up(
    ctx: &Context,
    store: &Store,
    job: &Job,
    survey: Option<Arc<Survey>>,
    facts: &mut Facts,
) -> Outcome {
    let mut made = std::pin::pin!(act::back_up(ctx, store, job, survey));
    if let Ok(outcome) = tokio::time::timeout(TELL_AFTER, &mut made).await {
        return outcome;
    }
    let status = decide::under_way(facts, ctx.now());
    let api: Api<Backup> = Api::all(ctx.client.clone());
    let old = facts.backup.status.as_ref();
    match write_status(&api, &facts.backup, old, &status, false).await {
        Ok(_) => facts.backup.status = Some(status),
        Err(error) => tracing::warn!("a Backup cannot say that it is under way: {error}"),
    }
    made.await
}

async fn finish(ctx: &Context, facts: &Facts, decision: Decision) -> Result<Action> {
    if let Some(told) = &decision.for_site {
        act::record_last_backup(ctx, facts, told).await?;
    }
    let api: Api<Backup> = Api::all(ctx.client.clone());
    let old = facts.backup.status.as_ref();
    write_status(&api, &facts.backup, old, &decision.status, false).await?;
    for note in &decision.notes {
        ctx.record_event(&facts.backup, note).await;
    }
    match decision.next {
        Next::Done => Ok(Action::await_change()),
        Next::Wait(wait) => Ok(Action::requeue(wait)),
        // An error, so that the driver waits longer each time.
        Next::Retry(why) => {
            let doing = format!("back up the site {}", facts.backup.spec.site_ref.name);
            Err(Error::Answer { doing, what: why })
        }
    }
}
