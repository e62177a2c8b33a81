//! The circuit breaker: counts the Sites that deletions have damaged, and trips when they are too many.

mod decide;
mod hit;
pub mod metrics;
mod observe;
mod switch;

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube::runtime::watcher::Event;
use kube::{Api, ResourceExt};
use serde_json::json;
use tokio::sync::watch;

use self::decide::Counter;
pub(super) use self::hit::KINDS;
pub(super) use self::observe::Suspects;
use self::switch::Switch;
use super::watch::{Fleet, follow};
use crate::cluster::objects::breaker::BreakerState;
use crate::cluster::{
    Context, EventRecord, ObjectVersion, Result, Shutdown, events, patch_if_unchanged, write_status,
};
use crate::kinds::format::quoted;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DeletionPolicy, Reason, Unfreeze, names,
};

const TICK: Duration = Duration::from_secs(1);
const MAX_IN_FLIGHT: usize = 16;

struct Controller {
    ctx: Context,
    suspects: Arc<Suspects>,
    counter: Counter,
    fleet: Fleet,
    switch: Switch,
}

pub(super) async fn run(ctx: Context, fleet: Fleet, suspects: Arc<Suspects>, down: Shutdown) {
    let (sender, mut policy) = watch::channel(None);
    let selector = Some(format!("metadata.name={}", names::DEFAULT_POLICY));
    follow(
        None,
        events::<DeletionPolicy>(Api::all(ctx.client.clone()), selector),
        &down,
        move |event| match event {
            Event::Apply(live) | Event::InitApply(live) => _ = sender.send_replace(Some(live)),
            Event::Delete(_) => _ = sender.send_replace(None),
            Event::Init | Event::InitDone => {}
        },
    );
    let work = async {
        fleet.wait_for_sync().await;
        if fleet.rows().policies.get(names::DEFAULT_POLICY).is_some() {
            _ = policy.wait_for(Option::is_some).await;
        }
        let stored = loop {
            match BreakerState::read(&ctx.client).await {
                Ok(stored) => break stored,
                Err(error) => tracing::warn!("cannot start the circuit breaker: {error}"),
            }
            tokio::time::sleep(TICK).await;
        };
        let switch = Switch::new(stored.is_some());
        let counter = Counter { state: stored.unwrap_or_default(), ..Counter::default() };
        let mut controller =
            Controller { ctx, suspects: suspects.clone(), counter, fleet: fleet.clone(), switch };
        loop {
            let live = policy.borrow_and_update().clone();
            if let Some(error) =
                controller.reconcile(live.as_ref()).await.err().filter(|it| !it.is_conflict())
            {
                tracing::warn!("the circuit breaker failed; retrying: {error}");
            }
            tokio::select! { () = suspects.added.notified() => {}, Ok(()) = policy.changed() => {}, () = tokio::time::sleep(TICK) => {} }
        }
    };
    tokio::select! { () = work => {}, () = down.wait() => {} }
}

impl Controller {
    async fn reconcile(&mut self, policy: Option<&DeletionPolicy>) -> Result<()> {
        let settings = policy.and_then(|it| it.spec.breaker());
        self.count(settings).await;
        // The alert comes before the writes, which may fail.
        let (metrics, trip) =
            (self.ctx.metrics.of::<metrics::BreakerMetrics>(), &self.counter.state.trip);
        metrics.hit.set(self.counter.hits.len() as i64);
        metrics.since.set(trip.as_ref().map_or(0, |it| it.since.utc().timestamp()));
        self.ctx.trip.lock().clone_from(trip);

        self.switch.set(&self.ctx, &self.fleet, &self.counter.state, settings).await;
        let Some(policy) = policy else { return Ok(()) };
        match policy.annotations().get(names::ANNOTATION_UNFREEZE) {
            Some(order) => self.reset(policy, order).await,
            None => self.report(policy).await,
        }
    }

    /// Checks the waiting deletions. It returns as soon as the breaker trips.
    async fn count(&mut self, settings: Option<&crate::kinds::Breaker>) {
        let (ctx, mut all) = (&self.ctx, self.suspects.take());
        self.counter.update(settings, ctx.now());
        all.retain(|it| settings.is_some() && self.counter.counts(&it.site));
        let check = |it| async move {
            (tokio::time::timeout(observe::TIMEOUT, observe::is_hit(ctx, &it)).await, it)
        };
        let mut checks = stream::iter(all).map(check).buffer_unordered(MAX_IN_FLIGHT);
        while let Some((result, suspect)) = checks.next().await {
            match result {
                Ok(Ok(is_hit)) => {
                    self.counter.hits.extend(is_hit.then(|| (suspect.site, ctx.now())))
                }
                _ => self.suspects.put_back(suspect),
            }
            if self.counter.update(settings, ctx.now()) && self.counter.state.trip.is_some() {
                return;
            }
        }
    }

    /// Removes the order first, so that a stale copy of it can never reset a later trip.
    async fn reset(&mut self, policy: &DeletionPolicy, text: &str) -> Result<()> {
        let patch =
            json!({ "metadata": { "annotations": { (names::ANNOTATION_UNFREEZE): null } } });
        patch_if_unchanged(
            &Api::<DeletionPolicy>::all(self.ctx.client.clone()),
            &ObjectVersion::of(policy),
            patch,
        )
        .await?;
        let order =
            serde_json::from_str(text).unwrap_or(Unfreeze { reason: text.to_owned(), seconds: 0 });
        self.counter.reset(&order, self.ctx.now());
        let note = format!("the circuit breaker was reset: {}", quoted(&order.reason, 500));
        self.ctx.record_event(policy, &EventRecord::normal(Reason::Armed, note)).await;
        Ok(())
    }

    async fn report(&self, policy: &DeletionPolicy) -> Result<()> {
        let (mut status, mut events) = (policy.status.clone().unwrap_or_default(), vec![]);
        let all = [
            (ConditionType::FreezeWorks, ConditionStatus::False, self.switch.works.clone()),
            (
                ConditionType::Tripped,
                ConditionStatus::True,
                self.counter.condition(policy.spec.breaker()),
            ),
        ];
        for (type_, abnormal, condition) in all {
            let Some((value, reason, message)) = condition else {
                status.conditions.unset(type_);
                continue;
            };
            let is_new = status.conditions.get(type_).is_none_or(|it| it.message != message);
            events.extend(
                (is_new && value == abnormal)
                    .then(|| EventRecord::warning(reason, message.clone())),
            );
            status.conditions.set(
                type_,
                value,
                reason,
                message,
                policy.metadata.generation,
                self.ctx.now(),
            );
        }
        write_status(
            &Api::all(self.ctx.client.clone()),
            policy,
            policy.status.as_ref(),
            &status,
            true,
        )
        .await?;
        for event in events {
            self.ctx.record_event(policy, &event).await;
        }
        Ok(())
    }
}
