//! Records legal holds in the backup store and on namespaces, backs up a held Site, and puts a hold back on a Site that was
//! recreated without it. The recycle bin retains the volumes.
//!
//! It runs beside the Site controller, because that pauses during a deletion.

mod decide;
mod of_site;
mod without_site;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, ResourceExt};

use self::of_site::Holds;
use crate::cluster::objects::legal_holds::shows_hold;
use crate::cluster::{Context, Loop, Result, Shutdown, events, repeat};
use crate::fleet::{Fleet, follow};
use crate::kinds::names;
use crate::store::Store;

const TICK: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(10);
/// The interval between reads of all records. The cluster that owned the store before may have added
/// some. Purges and expiry read the store themselves.
const RELOAD: Duration = Duration::from_secs(600);

const NAME: &str = "legal-hold";
/// The subject of a failure that concerns no Site.
const RECORDS: &str = "all records";

pub async fn run(ctx: Context, store: Store, fleet: Fleet, down: Shutdown) {
    let has_orders = Arc::new(AtomicBool::new(true));
    let (api, signal) = (
        Api::<ConfigMap>::namespaced(ctx.client.clone(), names::OPERATOR_NAMESPACE),
        has_orders.clone(),
    );
    let orders = events(api, Some(format!("metadata.name={}", names::LEGAL_HOLDS)));
    follow(None, orders, &down, move |_| signal.store(true, Ordering::Relaxed));
    let holds =
        Holds { ctx: ctx.clone(), store, fleet, records: HashMap::new(), backups: HashMap::new() };
    let work = LegalHolds {
        holds,
        has_orders,
        reload: Instant::now(),
        is_loaded: false,
        checked: HashMap::new(),
    };
    repeat(ctx, work, down).await;
}

struct LegalHolds {
    holds: Holds,
    has_orders: Arc<AtomicBool>,
    reload: Instant,
    is_loaded: bool,
    checked: HashMap<String, (Option<String>, Instant)>,
}

impl Loop for LegalHolds {
    const NAME: &str = NAME;

    async fn reconcile(&mut self) -> Result<Duration> {
        self.holds.fleet.wait_for_sync().await;

        let is_due = Instant::now() >= self.reload;
        if is_due || self.is_loaded && self.has_orders.swap(false, Ordering::Relaxed) {
            let error = self.check_records(is_due).await.err();
            self.holds.ctx.failures().record(NAME, RECORDS, error.as_ref());
            if error.is_some() {
                self.reload = Instant::now() + RETRY;
            }
        }

        check_sites(&mut self.holds, &mut self.checked).await;
        Ok(TICK)
    }
}

impl LegalHolds {
    async fn check_records(&mut self, reloads: bool) -> Result<()> {
        if reloads {
            self.is_loaded = false;
            self.holds.load().await?;
            self.is_loaded = true;
            self.reload = Instant::now() + RELOAD;
        }
        without_site::reconcile(&mut self.holds).await
    }
}

/// `checked` has the resourceVersion at which each Site was last reconciled, and when it is due again without a change.
async fn check_sites(holds: &mut Holds, checked: &mut HashMap<String, (Option<String>, Instant)>) {
    let now = holds.ctx.now();
    let mut held = HashSet::from([RECORDS.to_owned()]);
    for cached in holds.fleet.sites() {
        let Ok(site) = &cached.0 else { continue };
        if !shows_hold(site)
            && !holds.records.get(&site.spec.id).is_some_and(|it| it.preserves(now))
        {
            continue;
        }
        let (name, version) = (site.name_any(), site.resource_version());
        held.insert(name.clone());
        if checked.get(&name).is_some_and(|(old, due)| *old == version && Instant::now() < *due) {
            continue;
        }
        let result = holds.reconcile(&name).await;
        holds.ctx.failures().record(NAME, &name, result.as_ref().err());
        let pause = match result {
            Ok(true) => RELOAD,
            Err(error) if !error.is_conflict() => RETRY,
            _ => POLL,
        };
        checked.insert(name, (version, Instant::now() + pause));
    }
    holds.ctx.failures().retain(NAME, |name, _| held.contains(name));
}
