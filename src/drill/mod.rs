//! The RestoreDrill controller, which tests restores on a schedule.
//!
//! A run selects a sample of backups and creates a Restore that restores them into scratch
//! namespaces. It then deletes those namespaces and records what was verified and what was skipped.
//!
//! Outside its scratch namespaces, a drill must not change anything except Reprieve's own
//! resources. It deletes a namespace only if the namespace has the drill's label and the drill's
//! status records its name and UID. The guard prevents adding that label to an existing namespace.

mod act;
mod choose;
mod decide;
mod decision;
mod evidence;
mod facts;
pub(crate) mod metrics;
mod observe;
mod on_demand;
pub(crate) mod outcome;
mod run;
pub(crate) mod timing;

use std::sync::Arc;
use std::time::Duration;

use kube::core::DeserializeGuard;
use kube::runtime::controller::{Action, Controller};
use kube::runtime::watcher;
use kube::{Api, ResourceExt};

use crate::cluster::{Context, Result, Shutdown, drive, write_status};
use crate::kinds::{DrillOutcome, RestoreDrill};
use crate::store::Store;

use self::metrics::{DrillGauges, DrillMetrics, Outcome};

/// Timeout of one reconcile, which may read the whole catalogue.
const TIMEOUT: Duration = Duration::from_secs(900);

pub async fn run(mut ctx: Context, store: Store, down: Shutdown) {
    // Reconcile one drill at a time, so that two runs cannot start together. The restore controller
    // does the slow work.
    ctx.concurrency = 1;
    let drills: Api<DeserializeGuard<RestoreDrill>> = Api::all(ctx.client.clone());
    let controller = Controller::new(drills, watcher::Config::default());
    let (cache, clock) = (controller.store(), ctx.clone());
    ctx.metrics.of::<DrillMetrics>().set_source(move || {
        let all = cache.state();
        all.iter().filter_map(|drill| gauges(drill.0.as_ref().ok()?, &clock)).collect()
    });
    let context = ctx.clone();
    let requested = on_demand::run(ctx.clone(), down.clone());
    let drills = drive("drill", controller, ctx, TIMEOUT, down, move |drill| {
        reconcile(context.clone(), store.clone(), drill)
    });
    tokio::join!(drills, requested);
}

fn gauges(drill: &RestoreDrill, ctx: &Context) -> Option<DrillGauges> {
    let status = drill.status.as_ref()?;
    Some(DrillGauges {
        drill: drill.name_any(),
        last_success: status.last_success_time.map(|time| time.utc().timestamp()),
        last_failed: status.runs.first().map(|run| run.outcome == Some(DrillOutcome::Failed)),
        recovery_seconds: status.runs.iter().find_map(|run| run.recovery_seconds),
        overdue: timing::is_overdue(drill, ctx.now()),
    })
}

async fn reconcile(ctx: Context, store: Store, drill: Arc<RestoreDrill>) -> Result<Action> {
    let Some(facts) = observe::observe(&ctx, &store, &drill.name_any(), ctx.now()).await? else {
        return Ok(Action::await_change());
    };
    let decision = decide::decide(&facts, ctx.now());
    let live = act::act(&ctx, &store, &facts.drill, &decision.effects).await?;
    let api: Api<RestoreDrill> = Api::all(ctx.client.clone());
    // Require the observed resourceVersion, so that a stale decision cannot overwrite a newer
    // status.
    write_status(&api, &live, facts.drill.status.as_ref(), &decision.status, true).await?;
    for event in &decision.events {
        ctx.record_event(&facts.drill, event).await;
    }
    if let Some(ended) = decision.ended {
        let outcome = match ended {
            DrillOutcome::Succeeded => "succeeded",
            DrillOutcome::Failed => "failed",
        };
        ctx.metrics.of::<DrillMetrics>().runs.get_or_create(&Outcome { outcome }).inc();
    }
    Ok(decision.requeue.map_or_else(Action::await_change, Action::requeue))
}
