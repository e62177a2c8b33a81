//! The App controller, which applies an App's manifests as its ServiceAccount and reports
//! readiness.

mod act;
mod context;
mod decide;
mod drift_backoff;
mod facts;
mod manifest;
mod object;
mod observe;
pub mod stale_hold;
mod status;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt;
use kube::api::Api;
use kube::core::DeserializeGuard;
use kube::runtime::controller::{Action, Controller};

use self::context::AppContext;
use self::decide::Plan;
use self::drift_backoff::DriftBackoff;
use self::watch::Objects;
use crate::cluster::{Context, EventRecord, LastWritten, Result, Shutdown, drive, write_status};
use crate::fleet::{Fleet, OWN_WRITE_DELAY};
use crate::kinds::{App, Reason};

const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn run(
    ctx: Context,
    fleet: Fleet,
    controller: Controller<DeserializeGuard<App>>,
    down: Shutdown,
) {
    let context = AppContext {
        cluster: ctx.clone(),
        objects: Objects::new(&ctx, &fleet, &down),
        fleet,
        drift_backoff: DriftBackoff::default(),
        written: LastWritten::default(),
    };
    drive("app", controller, ctx, TIMEOUT, down, move |app| {
        reconcile_and_report(context.clone(), app)
    })
    .await;
}

async fn reconcile_and_report(context: AppContext, app: Arc<App>) -> Result<Action> {
    let result = reconcile(context.clone(), app.clone()).await;
    // Use an event, because the status cannot be written.
    if let Err(error) = &result
        && error.to_string().contains("request is too large")
    {
        let message =
            "the App is too large to store together with its status; split it into several Apps";
        context
            .cluster
            .record_event(app.as_ref(), &EventRecord::warning(Reason::TooLarge, message))
            .await;
    }
    result
}

async fn reconcile(context: AppContext, app: Arc<App>) -> Result<Action> {
    context.fleet.wait_for_sync().await;
    if context.written.is_newer_than(app.as_ref()) {
        // The cache does not have our last write yet.
        return Ok(Action::requeue(OWN_WRITE_DELAY));
    }
    if stale_hold::clear(&context.cluster, &app).await? {
        // Wait for the watch to deliver that write.
        return Ok(Action::requeue(OWN_WRITE_DELAY));
    }
    let mut facts = observe::observe(&context, App::clone(&app)).await?;
    let mut plan = decide::plan(&facts);
    if plan.writes() {
        let add_finalizer = matches!(&plan, Plan::Apply(steps) if steps.add_finalizer);
        if !observe::confirm(&context.cluster, &mut facts, add_finalizer).await? {
            return Ok(Action::await_change());
        }
        plan = decide::plan(&facts);
    }
    let applied = match &plan {
        Plan::Apply(steps) => act::act(&context, &facts, steps).await?,
        Plan::Pause { .. } | Plan::Refuse { .. } => vec![],
    };
    let decision = status::conclude(&facts, &plan, &applied, context.cluster.now());
    let namespace = app.namespace().unwrap_or_default();
    let api: Api<App> = Api::namespaced(context.cluster.client.clone(), &namespace);
    let old = facts.app.status.as_ref();
    if let Some(live) = write_status(&api, &facts.app, old, &decision.status, false).await? {
        context.written.record(&live);
    }
    for event in &decision.events {
        context.cluster.record_event(&facts.app, event).await;
    }
    Ok(decision.requeue.map_or_else(Action::await_change, Action::requeue))
}
