//! Checks a volume between the sweeps: when its time in the recycle bin ends, and when a user orders its release.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use kube::api::{DynamicObject, PartialObjectMeta, Patch, PatchParams};
use kube::runtime::watcher::{Config, Event};
use kube::runtime::{WatchStreamExt as _, reflector, watcher};
use kube::{Api, ResourceExt as _};
use parking_lot::Mutex;
use serde_json::json;

use super::decide::{next_step, notice_seconds};
use super::{observe, sweep};
use crate::cluster::{Context, During, Loop, Result, Shutdown, events, repeat};
use crate::kinds::{DeletionPolicy, Time, names};
use crate::store::Store;

const TICK: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(10);
const NAME: &str = "bin-expiry";

/// The next step of a volume in the recycle bin.
struct Timer {
    step: Time,
    check: Time,
    /// The pause between checks while the step is blocked.
    retry_seconds: i64,
}

type Timers = HashMap<String, Timer>;

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let (ctx, store) = (&ctx, &store);
    let (timers, (policies, writer)) = (Mutex::new(Timers::new()), reflector::store());
    let api = Api::all_with(ctx.client.clone(), &observe::volume_kind());
    let volumes = watcher(api, Config::default().labels(names::LABEL_KEPT)).default_backoff();
    let volumes =
        volumes.map(|event| event.map(|event| update(&mut timers.lock(), event)).is_ok()).count();
    let orders = events::<PartialObjectMeta<DeletionPolicy>>(Api::all(ctx.client.clone()), None)
        .reflect(writer)
        .count();
    let expiry = Expiry { ctx, store, timers: &timers, policies, due: BTreeSet::new() };
    tokio::select! { _ = volumes => {}, _ = orders => {}, () = repeat(ctx.clone(), expiry, down) => {} }
}

struct Expiry<'a> {
    ctx: &'a Context,
    store: &'a Store,
    timers: &'a Mutex<Timers>,
    policies: reflector::Store<PartialObjectMeta<DeletionPolicy>>,
    /// The volumes whose check has not completed yet.
    due: BTreeSet<String>,
}

impl Loop for Expiry<'_> {
    const NAME: &'static str = NAME;
    const TIMEOUT: Duration = Duration::from_secs(6 * 3600);

    async fn reconcile(&mut self) -> Result<Duration> {
        if self.store.check_writable().is_err() {
            return Ok(TICK);
        }

        let started = Instant::now();
        let failures = self.ctx.failures();
        let failed = failures.attempts(NAME).into_iter();
        self.due
            .extend(failed.filter(|(_, attempt)| attempt.elapsed() >= RETRY).map(|(name, _)| name));
        self.due.extend(take_due(&mut self.timers.lock(), self.ctx.now()));

        let mut orders = vec![];
        for policy in self.policies.state() {
            orders.extend(
                observe::orders_of(&*policy).into_iter().map(|order| (policy.name_any(), order)),
            );
        }
        check(self.ctx, self.store, self.due.clone(), orders).await?;

        let checked = std::mem::take(&mut self.due);
        failures.retain(NAME, |name, attempt| attempt >= started || !checked.contains(name));
        Ok(TICK)
    }
}

fn update(timers: &mut Timers, event: Event<DynamicObject>) {
    match event {
        Event::Init => timers.clear(),
        Event::InitDone => {}
        Event::Delete(live) => drop(timers.remove(&live.name_any())),
        Event::Apply(live) | Event::InitApply(live) => {
            let (volume, old) = (
                observe::from_live(&observe::volume_kind(), &live),
                timers.remove(&live.name_any()),
            );
            if let Some(step) = volume.only_bin().and(next_step(&volume)) {
                let new = Timer {
                    step,
                    check: step,
                    retry_seconds: (notice_seconds(&volume) / 24).max(2),
                };
                timers.insert(live.name_any(), old.filter(|it| it.step == step).unwrap_or(new));
            }
        }
    }
}

fn take_due(timers: &mut Timers, now: Time) -> BTreeSet<String> {
    let mut due = BTreeSet::new();
    // The decision also waits for the API server's clock.
    for (name, timer) in timers.iter_mut().filter(|(_, timer)| timer.check < now) {
        timer.check = now.plus_seconds(timer.retry_seconds);
        due.insert(name.clone());
    }
    due
}

/// An order gets one attempt. Otherwise a refused one would delete data when nobody expects it any more.
async fn check(
    ctx: &Context,
    store: &Store,
    mut due: BTreeSet<String>,
    orders: Vec<(String, (String, String))>,
) -> Result<()> {
    let named =
        orders.iter().filter_map(|(_, (_, value))| Some(value.split_once('/')?.0.to_owned()));
    due.extend(named.filter(|it| {
        !it.is_empty() && it.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c))
    }));
    let result =
        async { sweep::check(ctx, store, NAME, observe::named(ctx, &due).await?).await }.await;
    for (policy, (key, _)) in orders {
        let (api, patch) = (
            Api::<DeletionPolicy>::all(ctx.client.clone()),
            json!({ "metadata": { "annotations": { key: null } } }),
        );
        api.patch(&policy, &PatchParams::default(), &Patch::Merge(patch))
            .await
            .during("remove an order to empty the recycle bin")?;
    }
    result.map(drop)
}
