//! The context that is passed to every reconciler.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{TimeDelta, Utc};
use k8s_openapi::api::core::v1::{Namespace, ObjectReference};
use kube::runtime::events::{Event, EventType};
use kube::{Api, Client, Resource};
use tokio::sync::{Mutex, Notify, OnceCell, watch};

use super::failures::Failures;
use super::journal::JournalProgress;
use super::tenants::TenantSignals;
use crate::cluster::client::clock::api_server_time;
use crate::cluster::client::error::{During, Error, Result};
use crate::cluster::client::request;
use crate::cluster::objects::bindings::Bindings;
use crate::cluster::objects::breaker::{Accident, Trip};
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::discovery::{Kind, Kinds, discover, object_path};
use crate::cluster::objects::endpoints::EndpointHistory;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::Lists;
use crate::cluster::runtime::backup_index::BackupIndex;
use crate::cluster::runtime::event_record::EventRecord;
use crate::cluster::runtime::guard_state::Guard;
use crate::cluster::runtime::history::History;
use crate::cluster::runtime::metrics::{Metrics, WarningLabels};
use crate::cluster::runtime::recorders::Recorders;
use crate::guard::Mode;
use crate::kinds::Time;

/// The default number of concurrent reconciles per controller.
pub const DEFAULT_CONCURRENCY: u16 = 16;

/// How long to cache a discovery result in which an API was unavailable.
const REDISCOVERY_INTERVAL: Duration = Duration::from_secs(2);

/// How old the list of kinds may be when a single object is read.
const KIND_MAX_AGE: Duration = Duration::from_secs(5);
/// How long callers share one reading of the API server's clock.
const API_TIME_MAX_AGE: Duration = Duration::from_secs(1);

/// The clients, metrics and event recorders that reconcilers share.
#[derive(Clone)]
pub struct Context {
    /// The client for the operator's ServiceAccount.
    pub client: Client,
    /// The client for bulk work, with an adaptive concurrency limit.
    pub bulk: Client,
    /// The client without retries.
    pub once: Client,
    /// Shares list requests between concurrent readers.
    pub lists: Lists,
    pub bindings: Arc<Bindings>,
    pub metrics: Arc<Metrics>,
    pub guard: Arc<Guard>,
    pub guard_mode: Mode,
    /// Wakes the housekeeping when the backups of a purged Site are to be erased.
    pub erase_ordered: Arc<Notify>,
    /// Wakes the loop that records approved DeletionRequests.
    pub requests_changed: Arc<Notify>,
    /// Signals that a Backup has left a base snapshot that it should have deleted.
    pub base_left: Arc<Notify>,
    /// Wakes the loop that lifts the fences of ended operations.
    pub fence_written: Arc<Notify>,
    pub endpoints: Arc<parking_lot::Mutex<EndpointHistory>>,
    /// When the store was last found emptied, until that is resolved.
    pub store_emptied: watch::Sender<Option<Time>>,
    pub backups: Arc<parking_lot::Mutex<BackupIndex>>,
    pub history: Arc<History>,
    pub journal: Arc<JournalProgress>,
    pub tenants: Arc<TenantSignals>,
    /// The current trip of the circuit breaker.
    pub trip: Arc<parking_lot::Mutex<Option<Trip>>>,
    /// The last lookup of the deletions behind a trip.
    pub accident: Arc<parking_lot::Mutex<Option<Accident>>>,
    pub concurrency: u16,
    recorders: Arc<Recorders>,
    kinds: Arc<Mutex<Option<Discovered>>>,
    api_time: Arc<Mutex<Option<(Instant, Time)>>>,
    cluster_id: Arc<OnceCell<String>>,
    ahead: TimeDelta,
}

/// The start time and the result of a discovery.
struct Discovered(Instant, Arc<Kinds>);

const MAX_LOGGED_BYTES: usize = 32 * 1024;

impl Context {
    pub fn new(client: Client) -> Self {
        Self::with(client, Arc::default(), DEFAULT_CONCURRENCY)
    }

    /// Creates a context with these metrics and this number of concurrent reconciles per
    /// controller.
    pub fn with(client: Client, metrics: Arc<Metrics>, concurrency: u16) -> Self {
        let recorders = Arc::new(Recorders::new(client.clone()));
        Self {
            bulk: client.clone(),
            once: client.clone(),
            lists: Lists::shared(&client),
            client,
            metrics,
            concurrency,
            bindings: Arc::default(),
            guard: Arc::default(),
            guard_mode: Mode::default(),
            erase_ordered: Arc::default(),
            requests_changed: Arc::default(),
            base_left: Arc::default(),
            fence_written: Arc::default(),
            endpoints: Arc::default(),
            backups: Arc::default(),
            history: Arc::default(),
            store_emptied: watch::Sender::default(),
            journal: Arc::default(),
            tenants: Arc::default(),
            trip: Arc::default(),
            accident: Arc::default(),
            recorders,
            kinds: Arc::default(),
            api_time: Arc::default(),
            cluster_id: Arc::default(),
            ahead: TimeDelta::zero(),
        }
    }

    pub fn with_clients(self, bulk: Client, once: Client) -> Self {
        Self { bulk, once, ..self }
    }

    pub fn with_clock_ahead(self, ahead: TimeDelta) -> Self {
        Self { ahead, ..self }
    }

    pub(crate) fn failures(&self) -> &Failures {
        self.metrics.failures()
    }

    /// The time on the local clock.
    pub fn now(&self) -> Time {
        (Utc::now() + self.ahead).into()
    }

    /// The time on the API server's clock. It can be one second old, which is enough to detect
    /// skew.
    pub async fn recent_api_time(&self) -> Result<Time> {
        let last = *self.api_time.lock().await;
        if let Some((_, time)) =
            last.filter(|(requested, _)| requested.elapsed() < API_TIME_MAX_AGE)
        {
            return Ok(time);
        }
        let (requested, time) = (Instant::now(), api_server_time(&self.client).await?);
        *self.api_time.lock().await = Some((requested, time));
        Ok(time)
    }

    /// Returns the UID of the namespace `kube-system`, which identifies the cluster.
    pub async fn cluster_id(&self) -> Result<String> {
        let read = async || {
            let operation = "read the UID of the namespace kube-system";
            let api: Api<Namespace> = Api::all(self.client.clone());
            let namespace = api.get("kube-system").await.during(operation)?;
            namespace.metadata.uid.ok_or_else(|| Error::other(operation, "the UID is missing"))
        };
        self.cluster_id.get_or_try_init(read).await.cloned()
    }

    /// Returns the served kinds, discovered at most `max_age` ago. Backups and irreversible steps
    /// must pass zero, which bypasses the cache.
    pub async fn kinds(&self, max_age: Duration) -> Result<Arc<Kinds>> {
        let mut kinds = self.available_kinds(max_age).await?;
        if kinds.require_complete().is_err() && max_age > REDISCOVERY_INTERVAL {
            // The unavailable API may have recovered.
            kinds = self.available_kinds(REDISCOVERY_INTERVAL).await?;
        }
        kinds.require_complete().map_err(discovery_error)?;
        Ok(kinds)
    }

    /// Like [`Context::kinds`], but tolerates unavailable aggregated APIs. A restore cannot wait
    /// for them, because their server may be one of the objects to restore.
    pub async fn available_kinds(&self, max_age: Duration) -> Result<Arc<Kinds>> {
        let requested = Instant::now();
        let mut cached = self.kinds.lock().await;
        // Concurrent callers share one discovery request.
        if let Some(Discovered(started, kinds)) = cached.as_ref()
            && *started + max_age > requested
        {
            return Ok(kinds.clone());
        }
        let started = Instant::now();
        let kinds = Arc::new(discover(&self.client).await.map_err(discovery_error)?);
        *cached = Some(Discovered(started, kinds.clone()));
        Ok(kinds)
    }

    /// Returns the kind of an object, if the cluster serves it.
    pub async fn kind_of(&self, key: &ObjectKey) -> Result<Option<Kind>> {
        let kinds = self.available_kinds(KIND_MAX_AGE).await?;
        Ok(kinds.find_in_any_version(&format!("{}/", key.group), &key.kind).cloned())
    }

    /// Reads an object of any kind.
    pub async fn read_object(&self, key: &ObjectKey) -> Result<Option<(Kind, serde_json::Value)>> {
        let Some(kind) = self.kind_of(key).await? else { return Ok(None) };
        let path = object_path(&kind.path(key.namespace.as_deref()), &key.name);
        let live = request::get(&self.bulk, &path).await.during(format!("read {key}"))?;
        Ok(live.map(|live| (kind, live)))
    }

    /// Emits an event for an object. A failure is only logged.
    pub async fn record_event<K>(&self, object: &K, event: &EventRecord)
    where
        K: Resource<DynamicType = ()>,
    {
        self.record_event_of(&object.object_ref(&()), event).await;
    }

    /// Like [`Context::record_event`], for an object reference.
    pub async fn record_event_of(&self, reference: &ObjectReference, record: &EventRecord) {
        let note = crate::kinds::format::displayed(&record.note, MAX_LOGGED_BYTES);
        let record = &EventRecord { note, ..*record };
        let kind = reference.kind.clone().unwrap_or_default();
        if record.warning {
            let label = WarningLabels { kind: kind.clone(), reason: record.reason.as_str() };
            self.metrics.warnings.get_or_create(&label).inc();
            tracing::warn!(kind, name = reference.name, reason = %record.reason, "{}", record.note);
        } else {
            tracing::info!(kind, name = reference.name, reason = %record.reason, "{}", record.note);
        }
        // The API accepts at most 1,024 bytes.
        let text = record.note[..record.note.floor_char_boundary(1024)].to_owned();
        let event = Event {
            type_: if record.warning { EventType::Warning } else { EventType::Normal },
            reason: record.reason.as_str().to_owned(),
            note: Some(text),
            // The recorder merges events with the same action and reason and keeps the first note,
            // so two approvals would show one name. A digest of the note in the action keeps them
            // separate.
            action: format!(
                "Reconcile-{}",
                digest_of(record.note.as_bytes()).get(7..15).unwrap_or("")
            ),
            secondary: None,
        };
        let name = reference.name.as_deref().unwrap_or_default();
        let recorder = self.recorders.for_event(event.type_, name);
        if let Err(error) = recorder.publish(&event, reference).await {
            tracing::warn!(%error, "cannot write an event");
        }
    }
}

fn discovery_error(error: impl ToString) -> Error {
    Error::other("discover the cluster's API resources", error)
}
