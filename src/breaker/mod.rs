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
use self::observe::Causes;
pub use self::observe::Suspects;
use self::switch::Switch;
use crate::cluster::objects::breaker::BreakerState;
use crate::cluster::{
    Context, EventRecord, Loop, ObjectVersion, Result, Shutdown, events, patch_if_unchanged,
    repeat, write_status,
};
use crate::fleet::{Fleet, follow};
use crate::kinds::format::quoted;
use crate::kinds::{
    Breaker, ConditionStatus, ConditionType, Conditions, DeletionPolicy, Reason, Unfreeze, names,
};

const TICK: Duration = Duration::from_secs(1);

struct Controller {
    ctx: Context,
    suspects: Arc<Suspects>,
    counter: Counter,
    causes: Causes,
    fleet: Fleet,
    switch: Switch,
    policy: watch::Receiver<Option<DeletionPolicy>>,
    /// Whether the stored state was read.
    is_loaded: bool,
    is_in_doubt: bool,
}

pub async fn run(ctx: Context, fleet: Fleet, suspects: Arc<Suspects>, down: Shutdown) {
    let (sender, policy) = watch::channel(None);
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
    let controller = Controller {
        ctx: ctx.clone(),
        suspects,
        counter: Counter::default(),
        causes: Causes::default(),
        fleet,
        switch: Switch::new(false),
        policy,
        is_loaded: false,
        is_in_doubt: false,
    };
    repeat(ctx, controller, down).await;
}

impl Loop for Controller {
    const NAME: &str = "breaker";
    const MAX_BACKOFF: Duration = TICK;

    async fn reconcile(&mut self) -> Result<Duration> {
        if !self.is_loaded {
            self.load().await?;
        }
        let policy = self.policy.borrow_and_update().clone();
        self.enforce(policy.as_ref()).await?;
        Ok(TICK)
    }

    async fn woken(&mut self) {
        // Once deletions have stopped, a tick is soon enough for a further hit.
        let is_armed = self.counter.state.trip.is_none() && !self.is_in_doubt;
        tokio::select! {
            () = self.suspects.added.notified(), if is_armed => {}
            Ok(()) = self.policy.changed() => {}
            else => std::future::pending().await,
        }
    }
}

impl Controller {
    async fn load(&mut self) -> Result<()> {
        self.fleet.wait_for_sync().await;
        if self.fleet.rows().policies.get(names::DEFAULT_POLICY).is_some() {
            _ = self.policy.wait_for(Option::is_some).await;
        }

        let stored = BreakerState::read(&self.ctx.client).await?;
        self.switch = Switch::new(stored.is_some());
        self.counter.state = stored.unwrap_or_default();
        self.is_loaded = true;
        Ok(())
    }

    async fn enforce(&mut self, policy: Option<&DeletionPolicy>) -> Result<()> {
        let settings = decide::settings(policy, self.ctx.guard_mode);
        let settings = settings.as_ref();
        let counted = self.count(settings).await;
        self.is_in_doubt = self.counter.is_in_doubt(settings);
        if let (Some(trip), Some(accident)) =
            (&mut self.counter.state.trip, &*self.ctx.accident.lock())
        {
            trip.explain(accident);
        }

        // The alert comes before the writes, which may fail.
        let (metrics, trip) =
            (self.ctx.metrics.of::<metrics::BreakerMetrics>(), &self.counter.state.trip);
        metrics.hit.set(self.counter.hits.len() as i64);
        metrics.since.set(trip.as_ref().map_or(0, |it| it.since.utc().timestamp()));
        self.ctx.trip.lock().clone_from(trip);

        let state = &self.counter.state;
        let is_stopped =
            state.is_frozen() || self.is_in_doubt && settings.is_some_and(Breaker::freezes);
        let switched = self.switch.set(&self.ctx, &self.fleet, state, settings, is_stopped).await;
        let is_broken = matches!(self.switch.works, Some((ConditionStatus::False, ..)));
        metrics.freeze_broken.set(is_broken.into());

        if let Some(policy) = policy {
            match policy.annotations().get(names::ANNOTATION_UNFREEZE) {
                Some(order) => self.reset(policy, order).await?,
                None => self.report(policy).await?,
            }
        }
        switched.and(counted)
    }

    /// Checks the waiting deletions. It returns as soon as enough Sites are hit.
    async fn count(&mut self, settings: Option<&Breaker>) -> Result<()> {
        let (ctx, mut all) = (self.ctx.clone(), self.suspects.take());
        self.causes.keep(|site| self.counter.hits.contains_key(site), &all);
        if self.counter.is_in_doubt(settings) {
            self.forget_repaired().await;
        }
        self.counter.update(settings, ctx.now());

        let was_in_doubt = self.counter.is_in_doubt(settings);
        all.retain(|it| self.counter.counts(&it.site, settings));
        let ctx = &ctx;
        let check = |it| async move { (observe::is_hit(ctx, &it).await, it) };
        let mut checks =
            stream::iter(all.clone()).map(check).buffer_unordered(observe::MAX_IN_FLIGHT);
        let mut outcome = Ok(());
        while let Some((result, suspect)) = checks.next().await {
            match result {
                Ok(false) => {}
                Ok(true) => {
                    let is_first = !self.counter.hits.contains_key(&suspect.site);
                    if is_first && settings.is_some_and(|it| self.counter.is_one_short(it)) {
                        self.forget_repaired().await;
                    }
                    if is_first && self.counter.state.trip.is_none() {
                        self.causes.begin(&suspect.site, &all);
                    }
                    self.counter.add(suspect.site, suspect.deleted, ctx.now());
                }
                Err(error) => {
                    self.suspects.put_back(suspect);
                    outcome = Err(error);
                }
            }
            if !was_in_doubt && self.counter.is_in_doubt(settings) {
                all.into_iter().for_each(|it| self.suspects.put_back(it));
                break;
            }
        }

        // A trip needs a new check of its hits, which the next round makes.
        if self.counter.state.trip.is_some() {
            self.counter.update(settings, ctx.now());
        }
        outcome
    }

    async fn forget_repaired(&mut self) {
        for site in self.causes.take_repaired(&self.ctx).await {
            self.counter.hits.remove(&site);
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
                if type_ == ConditionType::Tripped || !self.switch.is_untested() {
                    status.conditions.unset(type_);
                }
                continue;
            };
            let is_new = status.conditions.get(type_).is_none_or(|it| it.reason != reason.as_str());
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
