//! The Site and App controllers. They manage namespaces, labels, finalizers and the inventory,
//! apply manifests, and report readiness.
//!
//! They must not delete any of a tenant's objects. They pause while a Site or App is held, being
//! purged or being restored. `recreate` handles deletes that bypassed the guard.

mod act;
pub mod app;
mod awaiting_restore;
mod backup_lookup;
mod decide;
mod decision;
mod facts;
mod failed_restores;
mod history;
mod hook_validation;
mod lost_namespace;
mod observe;
mod owners;
pub(crate) mod protection;
pub mod recreate;
mod retiring;
mod serving;
mod terminating;
pub(crate) mod used_crds;
pub(crate) mod warn_mode;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use kube::ResourceExt;
use kube::api::Api;
use kube::runtime::controller::Action;

use self::backup_lookup::BackupLookup;
use self::decision::{Effect, why_paused};
use self::failed_restores::FailedRestores;
use self::hook_validation::HookChecker;
use crate::cluster::{
    Context, During, LastWritten, Result, Shutdown, drive, spawn_all, write_status,
};
use crate::fleet::inventory::Inventories;
use crate::fleet::{Controllers, Fleet, OWN_WRITE_DELAY};
use crate::kinds::Site;
use crate::store::Store;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Requeue delay for a Site that is waiting for a store lookup slot.
const LOOKUP_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of act-and-decide rounds in one reconcile.
const MAX_ROUNDS: usize = 3;

/// Runs the Site and App controllers until shutdown.
pub(crate) async fn run(
    ctx: Context,
    store: Store,
    fleet: Fleet,
    controllers: Controllers,
    inventories: Inventories,
    down: Shutdown,
) {
    ctx.metrics.of::<protection::ProtectionMetrics>().watch(Some(controllers.sites.store()));
    let reconciler = Reconciler {
        ctx: ctx.clone(),
        fleet: fleet.clone(),
        inventories,
        written: LastWritten::default(),
        backup_lookup: BackupLookup::new(store),
        failed_restores: FailedRestores::default(),
        hook_checker: HookChecker::default(),
    };
    let sites = drive("site", controllers.sites, ctx.clone(), TIMEOUT, down.clone(), move |site| {
        reconciler.clone().reconcile(site)
    });
    let apps = app::run(ctx, fleet, controllers.apps, down);
    spawn_all([sites.boxed(), apps.boxed()]).await;
}

#[derive(Clone)]
struct Reconciler {
    ctx: Context,
    fleet: Fleet,
    inventories: Inventories,
    written: LastWritten,
    backup_lookup: BackupLookup,
    failed_restores: FailedRestores,
    hook_checker: HookChecker,
}

impl Reconciler {
    async fn reconcile(self, site: Arc<Site>) -> Result<Action> {
        let ctx = &self.ctx;
        self.fleet.wait_for_sync().await;
        if self.written.is_newer_than(site.as_ref()) {
            // The cache does not have our last write yet.
            return Ok(Action::requeue(OWN_WRITE_DELAY));
        }
        let api: Api<Site> = Api::all(ctx.client.clone());
        let site = Site::clone(&site);
        let (fleet, inventories) = (&self.fleet, &self.inventories);
        let mut facts =
            observe::observe(ctx, fleet, inventories, &self.failed_restores, site).await?;
        if !self.backup_lookup.fill_facts(&mut facts).await {
            return Ok(Action::requeue(LOOKUP_RETRY_DELAY));
        }
        if why_paused(&facts.site).is_none() {
            facts.hooks = self.hook_checker.validate(ctx, &facts).await;
        }
        let mut decision = decide::decide(&facts, ctx.now());
        for round in 0..MAX_ROUNDS {
            if decision.effects.is_empty() {
                break;
            }
            let adds_finalizer = decision.effects.first() == Some(&Effect::AddFinalizer);
            if round == 0 && !adds_finalizer {
                // Read the Site live before writing, because the cache may not show a new hold or
                // restore yet.
                let name = facts.site.name_any();
                let live = api.get_opt(&name).await.during(format!("read Site {name}"))?;
                let Some(live) = live else { return Ok(Action::await_change()) };
                facts.site = live;
                decision = decide::decide(&facts, ctx.now());
                if decision.effects.is_empty() {
                    break;
                }
            }
            // Add the finalizer on its own. The response is the current Site, on which the
            // remaining effects are decided again.
            let now: &[Effect] =
                if adds_finalizer { &decision.effects[..1] } else { &decision.effects };
            act::act(ctx, &mut facts, now).await?;
            decision = decide::decide(&facts, ctx.now());
        }
        let old = facts.site.status.as_ref();
        if let Some(live) = write_status(&api, &facts.site, old, &decision.status, false).await? {
            self.written.record(&live);
        }
        for event in &decision.events {
            ctx.record_event(&facts.site, event).await;
        }
        if !decision.effects.is_empty() {
            return Ok(Action::requeue(OWN_WRITE_DELAY));
        }
        Ok(decision.requeue.map_or_else(Action::await_change, Action::requeue))
    }
}
