//! What every reconciler is handed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use chrono::{TimeDelta, Utc};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Client, Resource};
use tokio::sync::Mutex;

use crate::api::Time;
use crate::cluster::client::clock::api_server_time;
use crate::cluster::client::error::{Error, Result};
use crate::cluster::objects::digest::digest_of;
use crate::cluster::objects::discovery::{Kinds, discover};
use crate::cluster::objects::pages::Lists;
use crate::cluster::runtime::event_record::EventRecord;
use crate::cluster::runtime::guard_state::Guard;
use crate::cluster::runtime::metrics::{Metrics, Warned};
use crate::cluster::runtime::schedule::hash;

/// Reconciliations of one room that may run at the same time, unless told otherwise.
pub const DEFAULT_CONCURRENCY: u16 = 16;

/// For how long it is remembered that the server of an API did not answer.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// For how long many share one look at the API server's clock.
const SHARED_TIME: Duration = Duration::from_secs(1);

/// A recorder looks through its events of the last minutes for each new one, which would grow with the square of a
/// fleet: objects are spread over so many.
const RECORDERS: usize = 64;

/// What every reconciler is handed: the way to the cluster, and the ways to tell what happened.
#[derive(Clone)]
pub struct Context {
    /// The way to the cluster, as the operator's own account.
    pub client: Client,
    /// The same for mass work, whose requests wait their turn.
    pub bulk: Client,
    /// The same for what is sent once or not at all.
    pub once: Client,
    /// The way to lists that are asked for by many at a time.
    pub lists: Lists,
    pub metrics: Arc<Metrics>,
    pub guard: Arc<Guard>,
    pub concurrency: u16,
    recorders: Arc<[Recorder]>,
    kinds: Arc<Mutex<Option<Discovered>>>,
    api_time: Arc<Mutex<Option<(Instant, Time)>>>,
    ahead: TimeDelta,
}

/// When it was begun, and what was found.
struct Discovered(Instant, Arc<Kinds>);

impl Context {
    pub fn new(client: Client) -> Self {
        Self::with(client, Arc::default(), DEFAULT_CONCURRENCY)
    }

    /// A context around this client, with these metrics and this many reconciliations of one room
    /// at a time.
    pub fn with(client: Client, metrics: Arc<Metrics>, concurrency: u16) -> Self {
        let reporter = Reporter {
            controller: "reprieve".to_owned(),
            instance: std::env::var("POD_NAME").ok(),
        };
        let recorders =
            (0..RECORDERS).map(|_| Recorder::new(client.clone(), reporter.clone())).collect();
        Self {
            bulk: client.clone(),
            once: client.clone(),
            lists: Lists::of_many(&client),
            client,
            metrics,
            concurrency,
            guard: Arc::default(),
            recorders,
            kinds: Arc::default(),
            api_time: Arc::default(),
            ahead: TimeDelta::zero(),
        }
    }

    pub fn with_clients(self, bulk: Client, once: Client) -> Self {
        Self { bulk, once, ..self }
    }

    pub fn with_clock_ahead(self, ahead: TimeDelta) -> Self {
        Self { ahead, ..self }
    }

    /// The time by this machine's clock.
    pub fn now(&self) -> Time {
        (Utc::now() + self.ahead).into()
    }

    /// The time by the API server's clock, a second ago at most: enough to tell whether the two agree.
    pub async fn recent_api_time(&self) -> Result<Time> {
        let last = *self.api_time.lock().await;
        if let Some((_, time)) = last.filter(|(asked, _)| asked.elapsed() < SHARED_TIME) {
            return Ok(time);
        }
        let (asked, time) = (Instant::now(), api_server_time(&self.client).await?);
        *self.api_time.lock().await = Some((asked, time));
        Ok(time)
    }

    /// The kinds that the API server serves, discovered at most `max_age` ago. Zero asks anew: what
    /// a backup or an irreversible step depends on must not come from a memory.
    pub async fn kinds(&self, max_age: Duration) -> Result<Arc<Kinds>> {
        let mut kinds = self.kinds_that_answer(max_age).await?;
        if kinds.whole().is_err() && max_age > ASK_AGAIN {
            // Who did not answer then may do so now.
            kinds = self.kinds_that_answer(ASK_AGAIN).await?;
        }
        kinds.whole().map_err(undiscovered)?;
        Ok(kinds)
    }

    /// As [`Context::kinds`], also where the server of an aggregated API does not answer: a restore must
    /// not wait for it, which may be in what is to be restored.
    pub async fn kinds_that_answer(&self, max_age: Duration) -> Result<Arc<Kinds>> {
        let asked = Instant::now();
        let mut cached = self.kinds.lock().await;
        // Of many who ask at a time, one asks the API server.
        if let Some(Discovered(begun, kinds)) = cached.as_ref()
            && *begun + max_age > asked
        {
            return Ok(kinds.clone());
        }
        let begun = Instant::now();
        let kinds = Arc::new(discover(&self.client).await.map_err(undiscovered)?);
        *cached = Some(Discovered(begun, kinds.clone()));
        Ok(kinds)
    }

    /// Records an event of an object. An event that cannot be written fails nothing: it is logged.
    pub async fn record_event<K>(&self, object: &K, event: &EventRecord)
    where
        K: Resource<DynamicType = ()>,
    {
        self.record_event_of(&object.object_ref(&()), event).await;
    }

    /// As [`Context::record_event`], of an object whose kind is known only by its name.
    pub async fn record_event_of(&self, reference: &ObjectReference, note: &EventRecord) {
        let kind = reference.kind.clone().unwrap_or_default();
        if note.warning {
            let label = Warned { kind: kind.clone(), reason: note.reason.as_str() };
            self.metrics.warnings.get_or_create(&label).inc();
            tracing::warn!(kind, name = reference.name, reason = %note.reason, "{}", note.note);
        } else {
            tracing::info!(kind, name = reference.name, reason = %note.reason, "{}", note.note);
        }
        // The API takes at most 1,024 bytes.
        let text = note.note[..note.note.floor_char_boundary(1024)].to_owned();
        let event = Event {
            type_: if note.warning { EventType::Warning } else { EventType::Normal },
            reason: note.reason.as_str().to_owned(),
            note: Some(text),
            // The recorder counts up an event of the same action and reason and keeps its first
            // note: two approvals would show one name. What is said otherwise is another event.
            action: format!(
                "Reconcile-{}",
                digest_of(note.note.as_bytes()).get(7..15).unwrap_or("")
            ),
            secondary: None,
        };
        let which = hash(reference.name.as_deref().unwrap_or_default()) as usize % RECORDERS;
        if let Err(error) = self.recorders[which].publish(&event, reference).await {
            tracing::warn!(%error, "cannot write an event");
        }
    }
}

fn undiscovered(error: impl ToString) -> Error {
    Error::answer("discover the kinds of the cluster", error)
}
