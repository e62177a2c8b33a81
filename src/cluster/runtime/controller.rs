//! The driver that all controllers share. It adds a fair concurrency limit, a timeout per reconcile
//! and a resettable per-object back-off to kube-runtime.
//!
//! `room` is the name of a controller, as in the metric label and the log field of that name.

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt};
use kube::core::DeserializeGuard;
use kube::runtime::controller::{self, Action, Controller};
use kube::runtime::watcher::{self, Event, watcher};
use kube::runtime::{WatchStreamExt, reflector};
use kube::{Api, Resource, ResourceExt};
use parking_lot::{Mutex, MutexGuard};
use serde::de::DeserializeOwned;

use crate::cluster::client::error::{Error, Result};
use crate::cluster::runtime::context::Context;
use crate::cluster::runtime::error_condition::{ErrorConditions, HasConditions};
use crate::cluster::runtime::event_record::EventRecord;
use crate::cluster::runtime::metrics::{ControllerLabel, Counts, Reconciled};
use crate::cluster::runtime::permits::{HasLane, Lane, Permits};
use crate::cluster::runtime::shutdown::Shutdown;
use crate::kinds::Reason;

/// The back-off after an object's first error. It doubles with each further error.
pub(super) const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The length of the FIFO queue. Further objects enter it in arbitrary order. kube-runtime polls
/// all queued objects whenever one makes progress, so an unbounded queue would take quadratic time.
const MAX_QUEUED: u16 = 512;
const CONDITION_TIMEOUT: Duration = Duration::from_secs(5);

/// Watches the objects that match a field selector. Clears `managedFields`, which is the largest
/// part of many objects.
pub fn events<K>(
    api: Api<K>,
    fields: Option<String>,
) -> impl Stream<Item = watcher::Result<Event<K>>> + Send
where
    K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let config = watcher::Config { field_selector: fields, ..watcher::Config::default() };
    let all = watcher(api, config).default_backoff();
    all.modify(|object| object.managed_fields_mut().clear())
}

/// Creates a controller for all objects of a kind. Its cache holds them as [`events`] delivers
/// them.
pub fn controller<K>(api: Api<K>) -> Controller<K>
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + Sync + 'static,
{
    let (store, writer) = reflector::store();
    let changed = events(api, None).reflect(writer).applied_objects();
    Controller::for_stream(changed, store)
}

/// Runs a controller until shutdown, calling `reconcile` for each changed or requeued object.
///
/// An object that cannot be parsed is skipped and reported in an event and a metric. `timeout`
/// limits one reconcile, including the client's retries.
pub async fn drive<K, F>(
    room: &'static str,
    controller: Controller<DeserializeGuard<K>>,
    ctx: Context,
    timeout: Duration,
    shutdown: Shutdown,
    reconcile: impl Fn(Arc<K>) -> F + Clone + Send + Sync + 'static,
) where
    K: HasConditions + HasLane + DeserializeOwned + Send + Sync + 'static,
    F: Future<Output = Result<Action>> + Send + 'static,
{
    let store = controller.store();
    let permits = Permits::new(usize::from(ctx.concurrency.max(1)), usize::from(MAX_QUEUED / 2));
    let to_close = permits.clone();
    let config =
        controller::Config::default().concurrency(MAX_QUEUED.saturating_add(ctx.concurrency));
    let state = Arc::new(State {
        room,
        ctx,
        backoff: Backoff::default(),
        conditions: ErrorConditions::default(),
    });
    let (counted, forget) = (state.clone(), state.clone());
    state.ctx.metrics.count(room, move || Counts {
        backing_off: counted.backoff.len(),
        unparsable: store.state().into_iter().filter(|object| object.0.is_err()).count(),
    });
    controller
        .with_config(config)
        .graceful_shutdown_on(async move {
            shutdown.wait().await;
            // Do not start the reconciles that are still queued.
            to_close.close();
        })
        .run(
            move |object, state| {
                let (reconcile, permits) = (reconcile.clone(), permits.clone());
                async move {
                    let lane = object.0.as_ref().map_or(Lane::Work, HasLane::lane);
                    let once = || state.reconcile_once(&object, timeout, reconcile);
                    Ok::<_, Error>(
                        permits.run(lane, once).await.unwrap_or_else(Action::await_change),
                    )
                }
            },
            |_, _, _| Action::requeue(MAX_BACKOFF),
            state,
        )
        .for_each(|result| {
            match result {
                Ok(_) => {}
                // The object was deleted before its retry.
                Err(controller::Error::ObjectNotFound(gone)) => {
                    forget.forget(&key(gone.namespace.as_deref(), &gone.name));
                }
                // The runtime restarts a failed watch with a back-off, which limits the rate of
                // this warning.
                Err(error) => tracing::warn!(room, %error, "watch failed; restarting it"),
            }
            std::future::ready(())
        })
        .await;
}

struct State {
    room: &'static str,
    ctx: Context,
    backoff: Backoff,
    conditions: ErrorConditions,
}

impl State {
    async fn reconcile_once<K, F>(
        &self,
        object: &DeserializeGuard<K>,
        timeout: Duration,
        reconcile: impl Fn(Arc<K>) -> F,
    ) -> Action
    where
        K: HasConditions,
        F: Future<Output = Result<Action>>,
    {
        let (room, name) = (self.room, object.name_any());
        let key = key(object.namespace().as_deref(), &name);
        let uid = object.uid().unwrap_or_default();
        let object = match &object.0 {
            Ok(object) => Arc::new(object.clone()),
            Err(error) => {
                self.forget(&key);
                let message = format!(
                    "the operator cannot parse this object and skips it until you correct it: {}",
                    error.error
                );
                self.ctx
                    .record_event(object, &EventRecord::warning(Reason::Unparsable, message))
                    .await;
                return Action::await_change();
            }
        };
        let shows_errors = room == K::CONTROLLER;
        let work = async {
            let action = reconcile(object.clone()).await?;
            if shows_errors {
                self.conditions.unset(&self.ctx, &key, &*object).await?;
            }
            Ok(action)
        };

        match measured(&self.ctx, room, timeout, Box::pin(work)).await {
            Ok(action) => {
                self.forget(&key);
                #[expect(clippy::cast_precision_loss, reason = "a Unix timestamp fits in an f64")]
                self.ctx.metrics.last_contact.set(chrono::Utc::now().timestamp() as f64);
                action
            }
            Err(error) => {
                let wait = self.backoff.next(&key, &uid);
                tracing::warn!(room, name, retry_in = ?wait, "{error}");

                let failures = self.ctx.failures();
                failures.record_at(room, &key, Some(&error), Instant::now());
                if let Some(cause) = failures.lasting(room, &key).filter(|_| shows_errors) {
                    let shown = self.conditions.set(&self.ctx, &key, &*object, &cause);
                    _ = tokio::time::timeout(CONDITION_TIMEOUT, shown).await;
                }
                Action::requeue(wait)
            }
        }
    }

    /// Forgets the errors of an object that has recovered or is gone.
    fn forget(&self, key: &str) {
        self.backoff.reset(key);
        self.conditions.forget(key);
        self.ctx.failures().record(self.room, key, None);
    }
}

/// Runs one reconcile within its timeout, and records its duration and result.
pub(super) async fn measured<T>(
    ctx: &Context,
    room: &'static str,
    timeout: Duration,
    reconcile: impl Future<Output = Result<T>>,
) -> Result<T> {
    let start = Instant::now();
    let result = tokio::time::timeout(timeout, reconcile)
        .await
        .unwrap_or(Err(Error::Timeout { seconds: timeout.as_secs() }));

    let label = match &result {
        Ok(_) => "ok",
        Err(Error::Timeout { .. }) => "timeout",
        Err(_) => "error",
    };
    let seconds = start.elapsed().as_secs_f64();
    ctx.metrics.reconcile_seconds.get_or_create(&ControllerLabel { room }).observe(seconds);
    ctx.metrics.reconciliations.get_or_create(&Reconciled { room, result: label }).inc();
    result
}

/// Identifies an object within a controller.
fn key(namespace: Option<&str>, name: &str) -> String {
    namespace.map_or_else(|| name.to_owned(), |namespace| format!("{namespace}/{name}"))
}

/// The current back-off of each failing object. The UID is stored too, so a new object with the
/// same name starts from the initial delay.
#[derive(Debug, Default)]
struct Backoff(Mutex<HashMap<String, (String, Duration)>>);

impl Backoff {
    fn all(&self) -> MutexGuard<'_, HashMap<String, (String, Duration)>> {
        self.0.lock()
    }

    fn next(&self, key: &str, uid: &str) -> Duration {
        let mut all = self.all();
        let last = all.get(key).filter(|(of, _)| of == uid).map(|(_, wait)| *wait);
        let wait = last.map_or(INITIAL_BACKOFF, |last| (last * 2).min(MAX_BACKOFF));
        all.insert(key.to_owned(), (uid.to_owned(), wait));
        wait
    }

    fn reset(&self, key: &str) {
        self.all().remove(key);
    }

    fn len(&self) -> usize {
        self.all().len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_its_limit_and_resets() {
        let backoff = Backoff::default();
        assert_eq!(backoff.next("/a", "1"), INITIAL_BACKOFF);
        assert_eq!(backoff.next("/a", "1"), INITIAL_BACKOFF * 2);
        assert_eq!(backoff.next("n/a", "2"), INITIAL_BACKOFF);
        for _ in 0..20 {
            backoff.next("/a", "1");
        }
        assert_eq!(backoff.next("/a", "1"), MAX_BACKOFF);
        backoff.reset("/a");
        assert_eq!(backoff.next("/a", "1"), INITIAL_BACKOFF);
        backoff.next("/a", "1");
        assert_eq!(backoff.next("/a", "3"), INITIAL_BACKOFF, "a new object with the same name");
    }

    #[test]
    fn backoff_forgets_recovered_and_deleted_objects() {
        let backoff = Backoff::default();
        backoff.next("/a", "1");
        backoff.next("/a", "2");
        assert_eq!(backoff.len(), 1);
        backoff.reset("/a");
        assert_eq!(backoff.len(), 0);
    }
}
