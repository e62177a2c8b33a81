//! The notification loop. It opens each Notifier's channel, starts the deliveries that are due,
//! processes their outcomes and writes the Notifier's status.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kube::{Api, ResourceExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use super::channel::{self, Channel};
use super::decide::{Batch, RecordKey, Records, decide, expired_records};
use super::facts::{Facts, Parsed};
use super::metrics::{MessageLabels, MessageMetrics, NotifierLabels};
use super::observe::{TICK, Watches};
use super::pages::PageUrls;
use super::rate_limiter::{RateLimiter, redacted};
use super::send::{self, Outcome, Task};
use super::status::{self, DeliveryStatus};
use super::text;
use super::topics::{Topic, topics};
use crate::cluster::{Context, EventRecord, Shutdown, write_status};
use crate::kinds::{Notifier, Reason};
use crate::store::{DeliveryRecord, Store};

/// The maximum number of concurrent deliveries per Notifier.
const MAX_IN_FLIGHT: usize = 16;
const STORE_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How often a Secret is reloaded, so that rotated credentials take effect.
const SECRET_RELOAD_INTERVAL: Duration = Duration::from_secs(30);
/// The minimum time between two status writes of one Notifier.
const STATUS_INTERVAL: Duration = Duration::from_secs(2);
/// How often expired delivery records are deleted.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(3600);

/// Sends notifications until shutdown.
pub async fn dispatch(
    ctx: Context,
    store: Store,
    watches: Arc<Watches>,
    page_urls: Option<Arc<PageUrls>>,
    shutdown: Shutdown,
) {
    let mut shutdown = Box::pin(shutdown.wait());
    let records = tokio::select! {
        records = load_records(&store) => records,
        () = &mut shutdown => return,
    };
    let mut dispatcher = Dispatcher {
        ctx,
        store,
        watches,
        page_urls,
        records,
        notifiers: HashMap::new(),
        deliveries: JoinSet::new(),
        record_writes: JoinSet::new(),
        last_cleanup: Instant::now(),
    };
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = tick.tick() => dispatcher.reconcile().await,
            Some(Ok(outcome)) = dispatcher.deliveries.join_next() => dispatcher.finish(outcome).await,
            () = &mut shutdown => break,
        }
    }
    // Let deliveries write their records, or the next process would repeat them.
    while dispatcher.deliveries.join_next().await.is_some() {}
}

/// Retries until the store responds, because without the records every message would be repeated.
async fn load_records(store: &Store) -> Records {
    loop {
        match store.deliveries().await {
            Ok(documents) => {
                for error in &documents.refused {
                    tracing::warn!("skipping an invalid delivery record: {error}");
                }
                let keyed = |record| (RecordKey::new(&record), record);
                return documents.good.into_iter().map(keyed).collect();
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read the delivery records; notifications are paused")
            }
        }
        tokio::time::sleep(STORE_RETRY_DELAY).await;
    }
}

struct Dispatcher {
    ctx: Context,
    store: Store,
    watches: Arc<Watches>,
    page_urls: Option<Arc<PageUrls>>,
    records: Records,
    /// Keyed by the Notifier's UID.
    notifiers: HashMap<String, NotifierState>,
    deliveries: JoinSet<Outcome>,
    /// Store writes for messages that were given up.
    record_writes: JoinSet<()>,
    last_cleanup: Instant,
}

#[derive(Default)]
struct NotifierState {
    cached: Option<CachedChannel>,
    limiter: RateLimiter,
    /// Batches that start as soon as a delivery in flight ends.
    queue: VecDeque<Batch>,
    status: DeliveryStatus,
    status_written: Option<Instant>,
}

/// A channel, with the versions of the Notifier and the Secret that it was built from.
struct CachedChannel {
    /// `None` if the Notifier or its Secret is invalid.
    channel: Option<Arc<Channel>>,
    generation: Option<i64>,
    secret_version: Option<String>,
    /// `None` forces a reload.
    secret_read: Option<Instant>,
}

impl NotifierState {
    fn channel(&self) -> Option<Arc<Channel>> {
        self.cached.as_ref()?.channel.clone()
    }
}

impl Dispatcher {
    async fn reconcile(&mut self) {
        while self.record_writes.try_join_next().is_some() {}
        let now = self.ctx.now();
        let mut facts = self.watches.facts(self.ctx.guard.problems());
        facts.trip = self.ctx.trip.lock().clone().filter(|it| it.is_ready_to_send(now));
        let topics = topics(&facts, self.records.values(), now);
        for notifier in facts.notifiers.clone() {
            let uid = notifier.uid().unwrap_or_default();
            let mut state = self.notifiers.remove(&uid).unwrap_or_default();
            let test = send::requested_test(&notifier, state.status.tested.as_ref());
            let test = test.filter(|_| !state.limiter.is_busy(send::TEST));
            if test.is_some()
                && let Some(cached) = &mut state.cached
            {
                // Reload the Secret, because a test message usually follows a credential change.
                cached.secret_read = None;
            }
            self.refresh_channel(&notifier, &mut state).await;
            let decision = decide(&notifier, &topics, &self.records, &state.limiter, now);
            state.status.waiting = decision.waiting + decision.due.len();
            state.queue = decision.due.into();
            if let Some((test, channel)) = test.zip(state.channel()) {
                state.limiter.begin(send::TEST, now);
                let site_id = facts.site_with_webhook(&test).map(|site| site.id.clone());
                self.deliveries
                    .spawn(self.task(notifier.clone(), channel).send_test(test, site_id));
            }
            self.start_deliveries(&notifier, &mut state);
            self.report_status(&notifier, &mut state).await;
            self.notifiers.insert(uid, state);
        }
        self.notifiers
            .retain(|uid, _| facts.notifiers.iter().any(|n| n.uid().as_ref() == Some(uid)));
        if self.last_cleanup.elapsed() > CLEANUP_INTERVAL {
            self.last_cleanup = Instant::now();
            self.delete_expired_records(&facts, &topics).await;
        }
    }

    /// Opens the channel if there is none yet, or if the Notifier or its Secret has changed.
    async fn refresh_channel(&self, notifier: &Notifier, state: &mut NotifierState) {
        let is_healthy = state.status.unreachable.is_empty() && state.status.problem.is_none();
        let max_age = if is_healthy { SECRET_RELOAD_INTERVAL } else { SECRET_RELOAD_INTERVAL / 6 };
        let generation = notifier.metadata.generation;
        let current = state.cached.as_ref().filter(|cached| cached.generation == generation);
        if current.and_then(|cached| cached.secret_read).is_some_and(|at| at.elapsed() < max_age) {
            return;
        }
        let secret_read = Some(Instant::now());
        let secret = channel::secret(&self.ctx.client, notifier).await;
        let secret_version =
            secret.as_ref().ok().and_then(|secret| secret.metadata.resource_version.clone());
        if let Some(cached) = &mut state.cached
            && cached.generation == generation
            && cached.channel.is_some()
            && secret.is_ok()
            && cached.secret_version == secret_version
        {
            cached.secret_read = secret_read;
            return;
        }
        state.status.template = text::template_error(&notifier.spec.templates);
        let channel = secret.and_then(|secret| Channel::open(notifier, &secret));
        state.status.problem = channel.as_ref().err().cloned();
        let channel = channel.ok().map(Arc::new);
        state.cached = Some(CachedChannel { channel, generation, secret_version, secret_read });
    }

    fn task(&self, notifier: Parsed<Notifier>, channel: Arc<Channel>) -> Task {
        let (ctx, store, page_urls) =
            (self.ctx.clone(), self.store.clone(), self.page_urls.clone());
        Task { ctx, store, page_urls, notifier, channel }
    }

    fn start_deliveries(&mut self, notifier: &Parsed<Notifier>, state: &mut NotifierState) {
        let Some(channel) = state.channel() else { return };
        while state.limiter.busy() < MAX_IN_FLIGHT
            && let Some(batch) = state.queue.pop_front()
        {
            state.limiter.begin(&batch.to, self.ctx.now());
            let task = self.task(notifier.clone(), channel.clone());
            self.deliveries.spawn(task.deliver(batch));
        }
    }

    /// Applies the outcome of a delivery and starts the next ones.
    async fn finish(&mut self, outcome: Outcome) {
        let Outcome { notifier, to, delivered, result, tested } = outcome;
        let (uid, now) = (notifier.uid().unwrap_or_default(), self.ctx.now());
        let Some(mut state) = self.notifiers.remove(&uid) else { return };
        for record in delivered {
            state.status.last = Some(now);
            self.remember(record, "delivered");
        }
        match result {
            Ok(()) => state.limiter.delivered(&to, now),
            Err((failure, undelivered)) => {
                let (limiter, why) = (&mut state.limiter, failure.why);
                let limit = notifier.spec.delivery.give_up_after_seconds;
                if failure.permanent {
                    limiter.given_up(&to, why.clone(), now);
                }
                if failure.permanent
                    || limiter.failed(&to, why.clone(), failure.retry_after, limit, now)
                {
                    for record in undelivered {
                        self.remember(record.clone(), "given_up");
                        let store = self.store.clone();
                        self.record_writes.spawn(async move { send::save(&store, &record).await });
                    }
                    let message = format!("gave up on a message to {}: {why}", redacted(&to));
                    let event = EventRecord::warning(Reason::DeliveryFailed, message);
                    self.ctx.record_event(&*notifier, &event).await;
                }
            }
        }
        state.status.tested = tested.or(state.status.tested);
        self.start_deliveries(&notifier, &mut state);
        self.notifiers.insert(uid, state);
    }

    /// Caches an updated record and counts its newest message.
    fn remember(&mut self, record: DeliveryRecord, outcome: &'static str) {
        let event = record.messages.last().map(|last| last.event.to_string()).unwrap_or_default();
        let labels = MessageLabels { notifier: record.notifier.clone(), event, outcome };
        self.ctx.metrics.of::<MessageMetrics>().sent.get_or_create(&labels).inc();
        self.records.insert(RecordKey::new(&record), record);
    }

    /// Updates the Notifier's gauges and status.
    async fn report_status(&self, notifier: &Notifier, state: &mut NotifierState) {
        let now = self.ctx.now();
        state.status.unreachable = state.limiter.unreachable(now);
        let metrics = self.ctx.metrics.of::<MessageMetrics>();
        let labels = NotifierLabels { notifier: notifier.name_any() };
        let number = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        metrics.waiting.get_or_create(&labels).set(number(state.status.waiting));
        metrics.unreachable.get_or_create(&labels).set(number(state.status.unreachable.len()));
        let status = status::status(notifier, &state.status, now);
        let recent = state.status_written.is_some_and(|at| at.elapsed() < STATUS_INTERVAL);
        if recent || notifier.status.as_ref() == Some(&status) {
            return;
        }
        state.status_written = Some(Instant::now());
        let api: Api<Notifier> = Api::all(self.ctx.client.clone());
        if let Err(error) =
            write_status(&api, notifier, notifier.status.as_ref(), &status, false).await
        {
            tracing::debug!(notifier = notifier.name_any(), %error, "cannot write the status");
        }
    }

    async fn delete_expired_records(&mut self, facts: &Facts, topics: &[Topic]) {
        for key in expired_records(&facts.notifiers, topics, &self.records, self.ctx.now()) {
            let Some(record) = self.records.remove(&key) else { continue };
            if let Err(error) = self.store.delete_delivery(&record).await {
                tracing::warn!(%error, "cannot delete an expired delivery record");
                break;
            }
        }
    }
}
