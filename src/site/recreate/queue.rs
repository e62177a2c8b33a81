//! The loop of the recreate controller. Each pass reconciles the objects that have changed or whose
//! delay has passed.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::ResourceExt;
use kube::api::{Api, ListParams, PartialObjectMeta};
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedReceiver;

use super::act;
use super::decide::{Step, decide};
use super::facts::{Crds, Key};
use super::observe::{observe, observe_crds};
use crate::cluster::objects::unapproved_delete::request_name;
use crate::cluster::runtime::background::DONE;
use crate::cluster::runtime::metrics::{Kind, Reconciled};
use crate::cluster::{Context, During, Error, EventRecord, Loop, Result};
use crate::kinds::{Reason, TargetKind, names};
use crate::store::{Record, Records, Store};

const CONCURRENCY: usize = 8;
const MAX_PER_PASS: usize = 4 * CONCURRENCY;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of steps in one reconcile. The full sequence is shorter.
const MAX_STEPS: usize = 16;
const CONFLICT_DELAY: Duration = Duration::from_millis(250);
/// The range of the delay after a failure. It grows with the duration of the failure.
const RETRY_DELAYS: (Duration, Duration) = (CONFLICT_DELAY, Duration::from_secs(30));

pub(super) enum Signal {
    /// A Site or App with this UID is terminating or being recreated.
    Entity(Key, String),
    Request(String),
    Crd(Box<PartialObjectMeta<CustomResourceDefinition>>),
}

type Open = Arc<Mutex<HashMap<Key, Record>>>;

pub(super) struct Queue {
    ctx: Context,
    store: Store,
    open: Open,
    due: BTreeMap<Key, Instant>,
    /// When each object that keeps failing failed first.
    failing_since: HashMap<Key, Instant>,
    requests: HashMap<String, Key>,
    /// The UIDs of CRDs whose deletion was already reported.
    reported_crds: HashSet<String>,
    signals: UnboundedReceiver<Signal>,
    /// The signal that has ended the last pause.
    received: Option<Signal>,
    is_loaded: bool,
}

impl Loop for Queue {
    const NAME: &str = "recreate";
    const MAX_BACKOFF: Duration = RETRY_DELAYS.1;

    async fn reconcile(&mut self) -> Result<Duration> {
        if !self.is_loaded {
            self.load().await?;
            self.is_loaded = true;
        }
        while let Some(signal) = self.received.take().or_else(|| self.signals.try_recv().ok()) {
            self.handle_signal(signal).await;
        }
        self.count();

        let ready = self.ready();
        if !ready.is_empty() {
            let limit = Err(Error::Timeout { seconds: TIMEOUT.as_secs() });
            let crds =
                tokio::time::timeout(TIMEOUT, observe_crds(&self.ctx)).await.unwrap_or(limit)?;
            let start =
                |key| reconcile(self.ctx.clone(), self.store.clone(), self.open.clone(), key, crds);
            let all: Vec<_> = ready.into_iter().map(start).collect();

            let mut results = stream::iter(all).buffer_unordered(CONCURRENCY);
            while let Some((key, result)) = results.next().await {
                self.finish(key, result);
            }
            self.count();
        }

        let next = self.due.values().min();
        Ok(next.map_or(DONE, |time| time.saturating_duration_since(Instant::now())))
    }

    async fn woken(&mut self) {
        // A pass that cannot load the records takes no signal.
        if self.received.is_some() || !self.is_loaded {
            return std::future::pending().await;
        }
        match self.signals.recv().await {
            Some(signal) => self.received = Some(signal),
            None => std::future::pending().await,
        }
    }
}

impl Queue {
    pub(super) fn new(ctx: Context, store: Store, signals: UnboundedReceiver<Signal>) -> Self {
        Self {
            ctx,
            store,
            signals,
            open: Arc::default(),
            due: BTreeMap::new(),
            failing_since: HashMap::new(),
            requests: HashMap::new(),
            reported_crds: HashSet::new(),
            received: None,
            is_loaded: false,
        }
    }

    /// Loads all open records, including those that exist only in namespace annotations.
    async fn load(&mut self) -> Result<()> {
        let operation = "load the records of deletes that bypassed the guard";
        let records = self.store.records().await.map_err(|error| Error::other(operation, error))?;
        let Records { mut open, closed } = records;
        let api: Api<Namespace> = Api::all(self.ctx.client.clone());
        let labelled = ListParams::default().labels(names::LABEL_SITE);
        let namespaces = api.list_metadata(&labelled).await.during(operation)?;
        for namespace in namespaces {
            let Some(text) = namespace.annotations().get(names::ANNOTATION_RECORD) else {
                continue;
            };
            match Record::unseal(text.as_bytes()) {
                Ok(record) if closed.contains(&record.uid) => {}
                Ok(record) => {
                    let known = |r: &Record| r.uid == record.uid && r.number >= record.number;
                    if !open.iter().any(known) {
                        let put = self.store.put_record(&record).await;
                        put.map_err(|error| Error::other(operation, error))?;
                        open.retain(|r| r.uid != record.uid);
                        open.push(record);
                    }
                }
                Err(why) => {
                    tracing::error!(
                        namespace = namespace.name_any(),
                        why,
                        "ignoring a damaged record in a namespace annotation"
                    );
                }
            }
        }
        // Sort by time, so that the newest record of a name wins.
        open.sort_by_key(|record| record.time);
        let mut all = lock(&self.open);
        all.clear();
        for record in open {
            let Record { kind, namespace, name, .. } = &record;
            let key = Key { kind: *kind, namespace: namespace.clone(), name: name.clone() };
            self.due.insert(key.clone(), Instant::now());
            all.insert(key, record);
        }
        Ok(())
    }

    /// Returns the objects that have waited longest. A pass is short, so that it soon sees new signals.
    fn ready(&self) -> Vec<Key> {
        let now = Instant::now();
        let mut due: Vec<_> = self.due.iter().filter(|(_, time)| **time <= now).collect();
        due.sort_by_key(|(_, time)| **time);
        due.into_iter().take(MAX_PER_PASS).map(|(key, _)| key.clone()).collect()
    }

    async fn handle_signal(&mut self, signal: Signal) {
        let now = Instant::now();
        match signal {
            Signal::Entity(key, uid) => {
                self.requests.insert(request_name(key.kind, &key.name, &uid), key.clone());
                self.due.insert(key, now);
            }
            Signal::Request(name) => {
                if let Some(key) = self.requests.get(&name) {
                    self.due.insert(key.clone(), now);
                }
            }
            Signal::Crd(crd) => {
                for at in self.due.values_mut() {
                    *at = now;
                }
                let terminating = crd.metadata.deletion_timestamp.is_some();
                if terminating && self.reported_crds.insert(crd.uid().unwrap_or_default()) {
                    self.report_crd_delete(&crd).await;
                }
            }
        }
    }

    async fn report_crd_delete(&self, crd: &PartialObjectMeta<CustomResourceDefinition>) {
        let kind = Kind { kind: "CustomResourceDefinition".to_owned() };
        self.ctx.metrics.unexpected_deletes.get_or_create(&kind).inc();
        let message = format!(
            "CustomResourceDefinition {} was deleted, bypassing the guard, and this cannot be \
             undone. Finalizers keep Sites and Apps, and the tenants' objects are not modified. \
             Released Sites and Apps are recreated after you reinstall the CRDs: kubectl apply \
             --server-side -f crds/",
            crd.name_any()
        );
        self.ctx.record_event(crd, &EventRecord::warning(Reason::UnexpectedDelete, message)).await;
    }

    fn finish(&mut self, key: Key, result: Result<Option<Duration>>) {
        self.ctx.failures().record(Self::NAME, &key.to_string(), result.as_ref().err());
        let now = Instant::now();
        let wait = match result {
            Ok(wait) => {
                self.failing_since.remove(&key);
                wait
            }
            Err(error) => {
                let labels = Reconciled { room: Self::NAME, result: "error" };
                self.ctx.metrics.reconciliations.get_or_create(&labels).inc();

                let since = *self.failing_since.entry(key.clone()).or_insert(now);
                let delay = (now - since).clamp(RETRY_DELAYS.0, RETRY_DELAYS.1);
                Some(if error.is_conflict() { CONFLICT_DELAY } else { delay })
            }
        };

        match wait {
            Some(wait) => _ = self.due.insert(key, now + wait),
            None => {
                self.due.remove(&key);
                self.requests.retain(|_, other| *other != key);
            }
        }
    }

    /// Updates the gauge of objects that are neither recreated nor purged yet.
    fn count(&self) {
        for kind in [TargetKind::Site, TargetKind::App] {
            let all = self.due.keys().filter(|key| key.kind == kind).count();
            let label = Kind { kind: kind.to_string() };
            let gauge = self.ctx.metrics.unexpected_deletes_open.get_or_create(&label);
            gauge.set(i64::try_from(all).unwrap_or(i64::MAX));
        }
    }
}

/// Applies steps to an object until it has to wait. Returns the delay, or `None` when it is
/// finished.
async fn reconcile(
    ctx: Context,
    store: Store,
    open: Open,
    key: Key,
    crds: Crds,
) -> (Key, Result<Option<Duration>>) {
    let steps = async {
        for _ in 0..MAX_STEPS {
            let record = lock(&open).get(&key).cloned();
            let has_open_record = |site: &str| {
                let key = Key { kind: TargetKind::Site, namespace: None, name: site.to_owned() };
                lock(&open).contains_key(&key)
            };
            let facts = observe(&ctx, &key, record.as_ref(), has_open_record, crds).await?;
            let step = decide(&facts, ctx.now());
            tracing::debug!(entity = %key, ?step, "handling a delete that bypassed the guard");
            match &step {
                Step::Wait(wait) => return Ok(Some(*wait)),
                Step::Forget => return Ok(None),
                _ => act::act(&ctx, &store, &facts, &step).await?,
            }
            match step {
                Step::Record(record) => drop(lock(&open).insert(key.clone(), *record)),
                Step::Close(..) => drop(lock(&open).remove(&key)),
                _ => {}
            }
        }
        Ok(Some(Duration::ZERO))
    };
    let limit = Err(Error::Timeout { seconds: TIMEOUT.as_secs() });
    let result = tokio::time::timeout(TIMEOUT, steps).await.unwrap_or(limit);
    (key, result)
}

fn lock(open: &Open) -> parking_lot::MutexGuard<'_, HashMap<Key, Record>> {
    open.lock()
}
