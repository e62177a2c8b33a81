//! The work queue of the recreate controller. It reconciles several objects concurrently, each on a
//! change or after a delay, and retries failures with exponential backoff.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::{FuturesUnordered, StreamExt};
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
use crate::cluster::runtime::metrics::{Kind, Reconciled};
use crate::cluster::{Context, During, Error, EventRecord, Result};
use crate::kinds::{Reason, TargetKind, names};
use crate::store::{Record, Records, Store};

const CONCURRENCY: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of steps in one reconcile. The full sequence is shorter.
const MAX_STEPS: usize = 16;
/// Delay after an object's first failure. It doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
const CRDS_MAX_AGE: Duration = Duration::from_secs(1);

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
    running: HashSet<Key>,
    failures: HashMap<Key, u32>,
    requests: HashMap<String, Key>,
    /// The UIDs of CRDs whose deletion was already reported.
    reported_crds: HashSet<String>,
    crds: Option<(Instant, Crds)>,
}

impl Queue {
    pub(super) fn new(ctx: Context, store: Store) -> Self {
        Self {
            ctx,
            store,
            open: Arc::default(),
            due: BTreeMap::new(),
            running: HashSet::new(),
            failures: HashMap::new(),
            requests: HashMap::new(),
            reported_crds: HashSet::new(),
            crds: None,
        }
    }

    pub(super) async fn run(mut self, mut signals: UnboundedReceiver<Signal>) {
        let mut wait = INITIAL_BACKOFF;
        while let Err(error) = self.load().await {
            tracing::warn!(retry_in = ?wait, "{error}");
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(MAX_BACKOFF);
        }
        let mut reconciles = FuturesUnordered::new();
        loop {
            let batch: Vec<Key> = self.ready(CONCURRENCY.saturating_sub(reconciles.len()));
            if !batch.is_empty() {
                match self.crds().await {
                    Ok(crds) => {
                        for key in batch {
                            self.running.insert(key.clone());
                            self.due.remove(&key);
                            let (ctx, store) = (self.ctx.clone(), self.store.clone());
                            reconciles.push(reconcile(ctx, store, self.open.clone(), key, crds));
                        }
                    }
                    Err(error) => {
                        tracing::warn!("{error}");
                        let later = Instant::now() + INITIAL_BACKOFF * 4;
                        self.due.extend(batch.into_iter().map(|key| (key, later)));
                    }
                }
            }
            self.count();
            let full = reconciles.len() >= CONCURRENCY;
            let next = self.due.values().min().copied().filter(|_| !full);
            let sleep = async {
                match next {
                    Some(next) => tokio::time::sleep_until(next.into()).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Some(signal) = signals.recv() => self.handle_signal(signal).await,
                Some((key, result)) = reconciles.next() => self.finish(key, result),
                () = sleep => {}
            }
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

    fn ready(&self, limit: usize) -> Vec<Key> {
        let now = Instant::now();
        let due = self.due.iter().filter(|(key, at)| **at <= now && !self.running.contains(key));
        due.map(|(key, _)| key.clone()).take(limit).collect()
    }

    async fn crds(&mut self) -> Result<Crds> {
        if let Some((at, crds)) = self.crds
            && at.elapsed() < CRDS_MAX_AGE
        {
            return Ok(crds);
        }
        let limit = Error::Timeout { seconds: TIMEOUT.as_secs() };
        let read = tokio::time::timeout(TIMEOUT, observe_crds(&self.ctx)).await;
        let crds = read.unwrap_or(Err(limit))?;
        self.crds = Some((Instant::now(), crds));
        Ok(crds)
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
                self.crds = None;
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
        self.running.remove(&key);
        let metrics = &self.ctx.metrics.reconciliations;
        let count = |result| metrics.get_or_create(&Reconciled { room: "recreate", result }).inc();
        // A signal that arrived during the reconcile has already requeued the object.
        let is_requeued = self.due.contains_key(&key);
        let wait = match result {
            Ok(wait) => {
                count("ok");
                self.failures.remove(&key);
                wait
            }
            Err(error) => {
                count("error");
                let failures = self.failures.entry(key.clone()).or_default();
                let conflict = error.status().is_some_and(|s| s.code == 409);
                let wait =
                    INITIAL_BACKOFF.saturating_mul(1 << (*failures).min(10)).min(MAX_BACKOFF);
                *failures += u32::from(!conflict);
                if !conflict {
                    tracing::warn!(entity = %key, retry_in = ?wait, "{error}");
                }
                Some(wait)
            }
        };
        match wait {
            Some(wait) if !is_requeued => drop(self.due.insert(key, Instant::now() + wait)),
            Some(_) => {}
            None if !is_requeued => self.requests.retain(|_, other| *other != key),
            None => {}
        }
    }

    /// Updates the gauge of objects that are neither recreated nor purged yet.
    fn count(&self) {
        for kind in [TargetKind::Site, TargetKind::App] {
            let waiting = self.due.keys().filter(|key| !self.running.contains(key));
            let all = waiting.chain(&self.running).filter(|key| key.kind == kind).count();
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
