//! Records legal holds in the backup store and on namespaces, backs up a held Site, and puts a hold back on a Site that was
//! recreated without it. The recycle bin retains the volumes.
//!
//! It runs beside the Site controller, because that pauses during a deletion.

mod decide;
mod of_site;
mod without_site;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, ResourceExt};

use self::of_site::Holds;
use super::watch::{Fleet, follow};
use crate::cluster::objects::legal_holds::shows_hold;
use crate::cluster::{Context, Shutdown, events};
use crate::kinds::names;
use crate::store::Store;

const TICK: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(10);
/// The interval between reads of all records. The cluster that owned the store before may have added
/// some. Purges and expiry read the store themselves.
const RELOAD: Duration = Duration::from_secs(600);

pub async fn run(ctx: Context, store: Store, fleet: Fleet, down: Shutdown) {
    let has_orders = Arc::new(AtomicBool::new(true));
    let (api, signal) = (
        Api::<ConfigMap>::namespaced(ctx.client.clone(), names::OPERATOR_NAMESPACE),
        has_orders.clone(),
    );
    let orders = events(api, Some(format!("metadata.name={}", names::LEGAL_HOLDS)));
    follow(None, orders, &down, move |_| signal.store(true, Ordering::Relaxed));
    let mut holds = Holds { ctx, store, fleet, records: HashMap::new(), backups: HashMap::new() };
    let work = async {
        holds.fleet.wait_for_sync().await;
        let (mut reload, mut is_loaded, mut checked) = (Instant::now(), false, HashMap::new());
        loop {
            if Instant::now() >= reload {
                is_loaded = holds.load().await;
                reload = Instant::now() + if is_loaded { RELOAD } else { RETRY };
                has_orders.store(true, Ordering::Relaxed);
            }
            if is_loaded
                && has_orders.swap(false, Ordering::Relaxed)
                && let Err(error) = without_site::reconcile(&mut holds).await
            {
                tracing::warn!("{error}; retrying");
                reload = Instant::now() + RETRY;
            }
            check_sites(&mut holds, &mut checked).await;
            tokio::time::sleep(TICK).await;
        }
    };
    tokio::select! { () = work => {}, () = down.wait() => {} }
}

/// `checked` has the resourceVersion at which each Site was last reconciled, and when it is due again without a change.
async fn check_sites(holds: &mut Holds, checked: &mut HashMap<String, (Option<String>, Instant)>) {
    let now = holds.ctx.now();
    for cached in holds.fleet.sites() {
        let Ok(site) = &cached.0 else { continue };
        if !shows_hold(site)
            && !holds.records.get(&site.spec.id).is_some_and(|it| it.preserves(now))
        {
            continue;
        }
        let (name, version) = (site.name_any(), site.resource_version());
        if checked.get(&name).is_some_and(|(old, due)| *old == version && Instant::now() < *due) {
            continue;
        }
        let pause = match holds.reconcile(&name).await {
            Ok(true) => RELOAD,
            Err(error) if !error.is_conflict() => {
                tracing::warn!(site = name, "{error}; retrying");
                RETRY
            }
            _ => POLL,
        };
        checked.insert(name, (version, Instant::now() + pause));
    }
}
