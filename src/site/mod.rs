//! Sites and Apps: namespaces, labels, finalizers, inventory; manifests applied, readiness told.
//!
//! This room must not delete anything of a tenant, ever. It stands still while an entity is held,
//! purged or restored. What was deleted past the guard is `recreate`'s.

mod act;
pub mod app;
mod awaiting_restore;
mod backup_lookup;
mod decide;
mod decision;
mod facts;
mod failed_restores;
mod hook_validation;
mod inventory;
mod lost_namespace;
mod observe;
mod owners;
pub(crate) mod protection;
pub mod recreate;
mod watch;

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
use self::inventory::Inventories;
use self::watch::{Fleet, OWN_WRITE};
use crate::api::Site;
use crate::cluster::{Context, During, Result, Shutdown, Written, drive, spawn_all, write_status};
use crate::store::Store;

const TIMEOUT: Duration = Duration::from_secs(60);
/// How soon a Site that waits for its turn to ask the store is looked at again.
const TURN: Duration = Duration::from_millis(500);
/// How often what was written is decided again at once.
const ROUNDS: usize = 3;

/// Runs the reconcilers of Sites and of Apps until shutdown.
pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let (fleet, controllers) = Fleet::start(&ctx, &down);
    let inventories = Inventories::default();
    ctx.metrics.of::<protection::ProtectionMetrics>().watch(Some(controllers.sites.store()));
    let reconciler = Reconciler {
        ctx: ctx.clone(),
        fleet: fleet.clone(),
        inventories: inventories.clone(),
        written: Written::default(),
        backup_lookup: BackupLookup::new(store),
        failed_restores: FailedRestores::default(),
        hook_checker: HookChecker::default(),
    };
    let sites = drive("site", controllers.sites, ctx.clone(), TIMEOUT, down.clone(), move |site| {
        reconciler.clone().reconcile(site)
    });
    let apps = app::run(ctx.clone(), fleet.clone(), controllers.apps, down.clone());
    let counted = inventory::run(ctx, fleet, inventories, down);
    spawn_all([sites.boxed(), apps.boxed(), counted.boxed()]).await;
}

#[derive(Clone)]
struct Reconciler {
    ctx: Context,
    fleet: Fleet,
    inventories: Inventories,
    written: Written,
    backup_lookup: BackupLookup,
    failed_restores: FailedRestores,
    hook_checker: HookChecker,
}

impl Reconciler {
    async fn reconcile(self, site: Arc<Site>) -> Result<Action> {
        let ctx = &self.ctx;
        self.fleet.complete().await;
        if self.written.is_newer_than(site.as_ref()) {
            // The event of that write is on its way.
            return Ok(Action::requeue(OWN_WRITE));
        }
        let api: Api<Site> = Api::all(ctx.client.clone());
        let site = Site::clone(&site);
        let (fleet, inventories) = (&self.fleet, &self.inventories);
        let mut facts =
            observe::observe(ctx, fleet, inventories, &self.failed_restores, site).await?;
        if !self.backup_lookup.ask(ctx, &mut facts).await {
            return Ok(Action::requeue(TURN));
        }
        if why_paused(&facts.site).is_none() {
            facts.hooks = self.hook_checker.look(ctx, &facts).await;
        }
        let mut decision = decide::decide(&facts, ctx.now());
        for round in 0..ROUNDS {
            if decision.effects.is_empty() {
                break;
            }
            let fresh = decision.effects.first() == Some(&Effect::AddFinalizer);
            if round == 0 && !fresh {
                // Whether the site is held or restored must not come from a watch that may be late.
                let name = facts.site.name_any();
                let live = api.get_opt(&name).await.during(format!("read Site {name}"))?;
                let Some(live) = live else { return Ok(Action::await_change()) };
                facts.site = live;
                decision = decide::decide(&facts, ctx.now());
                if decision.effects.is_empty() {
                    break;
                }
            }
            // The answer to the first write is the Site as it is now: whether the rest is still to
            // be done is decided on that.
            let now: &[Effect] = if fresh { &decision.effects[..1] } else { &decision.effects };
            act::act(ctx, &mut facts, now).await?;
            decision = decide::decide(&facts, ctx.now());
        }
        let old = facts.site.status.as_ref();
        if let Some(live) = write_status(&api, &facts.site, old, &decision.status, false).await? {
            self.written.note(&live);
        }
        for note in &decision.notes {
            ctx.record_event(&facts.site, note).await;
        }
        if !decision.effects.is_empty() {
            return Ok(Action::requeue(OWN_WRITE));
        }
        Ok(decision.requeue.map_or_else(Action::await_change, Action::requeue))
    }
}
