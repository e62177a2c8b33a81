//! Runs the tests of `kubectl reprieve check`, each in a scratch Site, and removes those Sites.
//!
//! A test uses ordinary Backups and Restores, so it exercises the code that protects tenants. The
//! operator runs it, so that the user needs no permission for Pods, and a closed terminal leaves
//! nothing behind.

mod cleanup;
pub mod files;
mod pod;
mod run;
mod steps;

use std::sync::Arc;
use std::time::Duration;

use kube::core::DeserializeGuard;
use kube::runtime::controller::{Action, Controller};
use kube::runtime::watcher;
use kube::{Api, ResourceExt as _};

use self::run::{Run, Stop};
use crate::cluster::{Context, During, Result, Shutdown, drive};
use crate::kinds::Site;
use crate::kinds::check::{self, MAX_SECONDS, Report, is_scratch};
use crate::store::Store;

const TIMEOUT: Duration = Duration::from_secs(MAX_SECONDS + 60);
/// A result that no plugin fetches is kept this long.
const KEEP_SECONDS: i64 = 30;
const POLL: Duration = Duration::from_secs(1);

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let sites: Api<DeserializeGuard<Site>> = Api::all(ctx.client.clone());
    let controller = Controller::new(sites, watcher::Config::default().labels(check::KEY));
    let context = ctx.clone();
    drive("check", controller, ctx, TIMEOUT, down, move |site| {
        reconcile(context.clone(), store.clone(), site)
    })
    .await;
}

async fn reconcile(ctx: Context, store: Store, cached: Arc<Site>) -> Result<Action> {
    let api = Api::<Site>::all(ctx.client.clone());
    let live = api.get_opt(&cached.name_any()).await.during("read the scratch Site")?;
    let Some(site) = live.filter(is_scratch) else { return Ok(Action::await_change()) };

    let report = Report::of(&site);
    let ended = report.as_ref().and_then(|it| it.completion_time);
    let is_abandoned = ended.is_some_and(|time| ctx.now().seconds_since(time) >= KEEP_SECONDS);
    if is_abandoned || site.annotations().contains_key(check::DONE) {
        cleanup::advance(&ctx, &store, &site).await?;
    } else if ended.is_none() {
        let run = Run::new(&ctx, &site);
        let result = match report {
            None => Box::pin(steps::perform(&run)).await,
            Some(_) => Err(Stop::failed("the operator was interrupted", "Run the check again")),
        };
        run.finish(result).await?;
    }
    Ok(Action::requeue(POLL))
}
