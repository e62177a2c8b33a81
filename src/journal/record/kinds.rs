//! Runs one watch for each kind that a Site can have, while a DeletionPolicy has a recycle bin. The circuit breaker needs
//! only four, the verdicts only those on the path of a request, and the protection of CRDs only the custom kinds.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, PartialObjectMeta};
use kube::runtime::{WatchStreamExt, watcher};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::metrics::JournalMetrics;
use super::recorder::Recorder;
use super::watch;
use crate::cluster::objects::breaker;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::gaps::{API_REMOVED, Gap, Position};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::request_path::link_of;
use crate::cluster::objects::transient::is_undoable_kind;
use crate::cluster::{Loop, Result, Shutdown};
use crate::fleet::follow;
use crate::kinds::names::DEFAULT_POLICY;

/// These count as used before a watch or the inventory has found them in a Site.
const COMMON: [&str; 10] = [
    "ConfigMap",
    "Deployment.apps",
    "Ingress.networking.k8s.io",
    "PersistentVolumeClaim",
    "Role.rbac.authorization.k8s.io",
    "RoleBinding.rbac.authorization.k8s.io",
    "Secret",
    "Service",
    "ServiceAccount",
    "StatefulSet.apps",
];
const KINDS_MAX_AGE: Duration = Duration::from_secs(60);
/// Discovery lags behind the change of a CRD, so it is repeated at every tick for this long.
const DISCOVERY_LAG: Duration = Duration::from_secs(3);
/// The annotations of a CRD can contain its whole schema.
const CRD_PAGE: u32 = 20;
const TICK: Duration = Duration::from_millis(500);

pub struct Watches {
    recorder: Arc<Recorder>,
    /// Dropping an entry stops its watch.
    running: HashMap<String, (Kind, JoinSet<()>)>,
    crd_changed: Arc<Mutex<Option<Instant>>>,
}

impl Loop for Watches {
    const NAME: &str = watch::NAME;
    const MAX_BACKOFF: Duration = Duration::from_secs(3);

    async fn reconcile(&mut self) -> Result<Duration> {
        let queued = self.recorder.queue.lock().bytes + self.recorder.changes.queue.lock().bytes;
        self.recorder.ctx.metrics.of::<JournalMetrics>().queued.set(queued as i64);

        self.recorder.load().await?;
        self.update().await?;
        self.recorder.ctx.failures().retain(Self::NAME, |kind, _| self.running.contains_key(kind));
        Ok(TICK)
    }
}

impl Watches {
    pub fn new(recorder: Arc<Recorder>, down: &Shutdown) -> Self {
        let crd_changed = Arc::new(Mutex::new(None));
        let changed = crd_changed.clone();
        let api =
            Api::<PartialObjectMeta<CustomResourceDefinition>>::all(recorder.ctx.client.clone());
        let events = watcher(api, watcher::Config::default().page_size(CRD_PAGE)).default_backoff();
        follow(None, events, down, move |_| *changed.lock() = Some(Instant::now()));

        Self { recorder, running: HashMap::new(), crd_changed }
    }

    async fn update(&mut self) -> Result<()> {
        let Self { recorder, running, crd_changed } = self;
        let inventories = &recorder.inventories;
        let bins: std::collections::BTreeMap<_, _> = recorder
            .fleet
            .rows()
            .policies_in_force()
            .filter_map(|(name, spec)| Some((name.to_owned(), spec.bin()?.clone())))
            .collect();
        let has_bin = !bins.is_empty();
        let default = recorder
            .fleet
            .rows()
            .policy(DEFAULT_POLICY)
            .map(|it| (it.breaker().is_some(), it.protect_crds));
        let (has_breaker, protects_crds) = default.unwrap_or_default();
        let is_changing = crd_changed.lock().is_some_and(|at| at.elapsed() < DISCOVERY_LAG);
        let served =
            recorder.ctx.available_kinds(if is_changing { TICK } else { KINDS_MAX_AGE }).await?;
        let used = inventories.kinds();
        let (mut coverage, now) = (recorder.coverage.lock(), recorder.ctx.now());
        if has_bin && coverage.policies.is_empty() {
            inventories.count_all();
        }
        coverage.set_bins(&bins, now);
        coverage.unwatchable.clear();
        let mut old = std::mem::take(running);
        for kind in served
            .namespaced_data()
            .chain(served.cluster_scoped_data())
            .chain(served.find("v1", "Namespace"))
            .filter(|it| is_undoable_kind(&it.resource.group, &it.resource.kind))
        {
            let name = ObjectKey::new(&kind.resource.group, &kind.resource.kind, None, "")
                .qualified_kind();
            let is_counted =
                breaker::KINDS.contains(&(&kind.resource.api_version, &kind.resource.kind));
            if !(has_bin
                || link_of(&kind.resource.group, &kind.resource.kind).is_some()
                || has_breaker && is_counted
                || protects_crds && watch::may_be_custom(kind))
            {
                continue;
            }

            if !served.can_watch(kind) {
                coverage.kinds.remove(&name);
                coverage.unwatchable.extend(used.contains(&name).then_some(name));
                continue;
            }
            let position = coverage.kinds.entry(name.clone()).or_insert(Position::new(now));
            position.is_unused &= !COMMON.contains(&&*name) && !used.contains(&name);
            let start = || {
                (
                    kind.clone(),
                    JoinSet::from_iter([watch::run(recorder.clone(), name.clone(), kind.clone())]),
                )
            };
            let watch =
                old.remove(&name).filter(|(watched, _)| watched == kind).unwrap_or_else(start);
            running.insert(name, watch);
        }
        let gone =
            Vec::from_iter(coverage.kinds.extract_if(.., |name, _| !running.contains_key(name)));
        for (name, last) in gone.into_iter().filter(|(_, last)| !last.is_unused) {
            coverage.add(Gap::new(last.time, now, API_REMOVED).of_kind(&name));
        }
        Ok(())
    }
}
