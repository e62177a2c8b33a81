//! Starts every controller and background loop of the leader.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;

use super::health::Readiness;
use super::initial::{self, Initial};
use super::{installation, keys_secret, ownership};
use crate::cluster::{Context, Shutdown, spawn_all, watch_guard};
use crate::data::capacity::MoverCount;
use crate::data::{self, MoverSettings, Movers, Queue};
use crate::fleet::Fleet;
use crate::fleet::inventory::{self, Inventories};
use crate::notify::{self, PageSettings};
use crate::store::Store;
use crate::{
    adoption, backup, breaker, check, deletion, diagnosis, drill, hold, journal, legal_hold,
    recycle_bin, restore, site,
};

/// How long the controllers wait for the first ownership check. A cancel must work without the store.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The flags that individual controllers need.
#[derive(Clone)]
pub struct Settings {
    pub pages: Option<PageSettings>,
    pub takeover_after: Duration,
    pub keys_secret: Option<String>,
    pub max_snapshots: Option<u16>,
    pub mover: Option<Box<MoverSettings>>,
    pub data_movers: MoverCount,
    pub initial: Vec<Initial>,
    pub ready: Readiness,
}

/// Runs until shutdown. Dropping the future stops all tasks.
pub async fn run_all(ctx: Context, store: Store, settings: Settings, down: Shutdown) {
    let queue = Queue::new(settings.max_snapshots);
    let movers = settings.mover.map(|mover| {
        Movers::new(ctx.clone(), store.clone(), *mover, queue.clone(), settings.data_movers.0)
    });
    let keeps_bases = movers.as_ref().is_some_and(Movers::keep_last_snapshot);
    let mut owner = ownership::Controller::new(&ctx, &store, settings.takeover_after);
    let pause = owner.reconcile(FIRST_CHECK_TIMEOUT).await;

    let (fleet, controllers) = Fleet::start(&ctx, &down);
    let inventories = Inventories::new(ctx.metrics.shrunk_sites());
    let suspects = Arc::<breaker::Suspects>::default();

    // Each task gets its own handles.
    let ctx = || ctx.clone();
    let store = || store.clone();
    let fleet = || fleet.clone();
    let inventories = || inventories.clone();
    let down = || down.clone();

    spawn_all([
        // The installation.
        owner.run(pause, down()).boxed(),
        installation::run(ctx(), movers.is_some(), down()).boxed(),
        watch_guard(ctx(), down()).boxed(),
        keys_secret::label(ctx(), settings.keys_secret, down()).boxed(),
        initial::create(ctx(), store(), settings.initial, settings.ready, down()).boxed(),
        check::run(ctx(), store(), down()).boxed(),
        // Sites and Apps.
        site::run(ctx(), store(), fleet(), controllers, inventories(), down()).boxed(),
        site::recreate::run(ctx(), store(), down()).boxed(),
        site::used_crds::run(ctx(), fleet(), inventories(), down()).boxed(),
        site::protection::monitor::run(ctx(), fleet(), down()).boxed(),
        site::warn_mode::run(ctx(), fleet(), down()).boxed(),
        inventory::run(ctx(), fleet(), inventories(), down()).boxed(),
        adoption::auto::run(ctx(), store(), fleet(), down()).boxed(),
        // Protections against other tools' deletions.
        recycle_bin::retain::run(ctx(), fleet(), down()).boxed(),
        recycle_bin::release::due::run(ctx(), store(), down()).boxed(),
        journal::record::run(ctx(), store(), fleet(), inventories(), suspects.clone(), down())
            .boxed(),
        breaker::run(ctx(), fleet(), suspects, down()).boxed(),
        legal_hold::run(ctx(), store(), fleet(), down()).boxed(),
        // DeletionRequests.
        deletion::run(ctx(), store(), down()).boxed(),
        deletion::policy_controller::run(ctx(), store(), down()).boxed(),
        deletion::scheduled::run(ctx(), store(), fleet(), down()).boxed(),
        deletion::etcd_rollback::run(ctx(), store(), down()).boxed(),
        // Backups.
        backup::run(ctx(), store(), queue, movers.clone(), down()).boxed(),
        backup::snapshots::base::run(ctx(), fleet(), keeps_bases, down()).boxed(),
        backup::disks::mirror::run(ctx(), store(), fleet(), down()).boxed(),
        backup::disks::successor::run(ctx(), store(), fleet(), down()).boxed(),
        backup::schedule::run(ctx(), down()).boxed(),
        backup::on_change::run(ctx(), store(), fleet(), inventories(), down()).boxed(),
        backup::retention::periodic::run(ctx(), store(), down()).boxed(),
        backup::store_watch::run(ctx(), store(), down()).boxed(),
        backup::expiry::trim::run(ctx(), store(), down()).boxed(),
        backup::housekeeping::run(ctx(), store(), down()).boxed(),
        // Recovery.
        restore::run(ctx(), store(), movers.clone(), diagnosis::timeline::status, down()).boxed(),
        restore::serving::history::run(ctx(), down()).boxed(),
        diagnosis::accident::run(ctx(), store(), down()).boxed(),
        diagnosis::health::monitor::run(ctx(), store(), fleet(), down()).boxed(),
        hold::fence::orphans::run(ctx(), down()).boxed(),
        drill::run(ctx(), store(), down()).boxed(),
        data::capacity::run(movers.clone(), settings.data_movers, down()).boxed(),
        data::watch::run(movers.clone(), down()).boxed(),
        data::cleanup::run(movers, down()).boxed(),
        notify::run(ctx(), store(), settings.pages, down()).boxed(),
    ])
    .await;
}
