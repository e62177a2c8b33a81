//! Runs one watch for each kind that Sites use, while a DeletionPolicy has a recycle bin. The circuit breaker alone needs only four.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::metrics::JournalMetrics;
use super::recorder::Recorder;
use super::watch;
use crate::cluster::objects::discovery::Kind;
use crate::cluster::objects::gaps::{API_REMOVED, Gap, Position};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::rules_for;
use crate::cluster::objects::transient::is_undoable_kind;
use crate::cluster::{Loop, Result};
use crate::kinds::names::DEFAULT_POLICY;
use crate::site::breaker;
use crate::site::inventory::Inventories;

/// These are watched without waiting for the inventory to find them.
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
const TICK: Duration = Duration::from_millis(500);

pub struct Watches {
    recorder: Arc<Recorder>,
    inventories: Inventories,
    /// Dropping an entry stops its watch.
    running: HashMap<String, (Kind, JoinSet<()>)>,
}

impl Loop for Watches {
    const NAME: &str = watch::NAME;
    const MAX_BACKOFF: Duration = Duration::from_secs(3);

    async fn reconcile(&mut self) -> Result<Duration> {
        let queued = self.recorder.queue.lock().bytes;
        self.recorder.ctx.metrics.of::<JournalMetrics>().queued.set(queued as i64);

        self.recorder.load().await?;
        self.update().await?;
        self.recorder.ctx.failures().retain(Self::NAME, |kind, _| self.running.contains_key(kind));
        Ok(TICK)
    }
}

impl Watches {
    pub fn new(recorder: Arc<Recorder>, inventories: Inventories) -> Self {
        Self { recorder, inventories, running: HashMap::new() }
    }

    async fn update(&mut self) -> Result<()> {
        let Self { recorder, inventories, running } = self;
        let windows: std::collections::BTreeMap<_, _> = recorder
            .fleet
            .rows()
            .policies
            .iter()
            .filter_map(|(name, spec)| Some((name.clone(), spec.as_ref()?.bin()?.keep_seconds)))
            .collect();
        let has_bin = !windows.is_empty();
        let has_breaker = recorder
            .fleet
            .rows()
            .policies
            .get(DEFAULT_POLICY)
            .into_iter()
            .flatten()
            .any(|it| it.breaker().is_some());
        if !has_bin && !has_breaker {
            running.clear();
            *recorder.coverage.lock() = Default::default();
            return Ok(());
        }
        let (served, used) =
            (recorder.ctx.available_kinds(KINDS_MAX_AGE).await?, inventories.kinds());
        let (mut coverage, now) = (recorder.coverage.lock(), recorder.ctx.now());
        if has_bin && coverage.policies.is_empty() {
            inventories.count_all();
        }
        coverage.set_policies(windows, now);
        let mut old = std::mem::take(running);
        for kind in served
            .namespaced_data()
            .chain(served.cluster_scoped_data())
            .filter(|it| is_undoable_kind(&it.resource.group, &it.resource.kind))
        {
            let name = ObjectKey::new(&kind.resource.group, &kind.resource.kind, None, "")
                .qualified_kind();
            // The last status of a database says how to start it on its volumes.
            let is_used = COMMON.contains(&&*name)
                || rules_for(&kind.resource.group, &kind.resource.kind).pods.is_some()
                || used.contains(&name)
                || coverage.kinds.contains_key(&name);
            if !(has_bin && is_used
                || breaker::KINDS.contains(&(&kind.resource.api_version, &kind.resource.kind)))
            {
                continue;
            }
            coverage.kinds.entry(name.clone()).or_insert(Position {
                since: now,
                version: String::new(),
                time: now,
                is_connected: false,
                caught_up: None,
            });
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
        for (name, last) in gone {
            coverage.add(Gap::new(last.time, now, API_REMOVED).of_kind(&name));
        }
        Ok(())
    }
}
