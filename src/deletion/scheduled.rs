//! Shows a request that waits for approvals or for its date on its Sites, and records each approved request in the backup store. A new cluster reports it from there,
//! and holds its Sites again. It never carries it out, because approvals are bound to the old objects.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::core::PartialObjectMeta;
use kube::runtime::watcher::Event;
use kube::{Api, ResourceExt};
use tokio::sync::Notify;

use super::lost_hold;
use crate::cluster::{Context, Error, Loop, Result, Shutdown, create_if_absent, events, repeat};
use crate::fleet::approved::{self, Lost};
use crate::fleet::{Fleet, follow};
use crate::kinds::{ConditionType, Conditions, DeletionRequest};
use crate::store::Store;
use crate::store::history::ScheduledRecord;

const PAUSE: Duration = Duration::from_secs(1);
/// How often the cache is checked for the Sites of a lost hold.
const POLL: Duration = Duration::from_secs(2);
/// The store has the end of a request a moment after the cluster.
const RECORD_DELAY: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(30);
const RELOAD: Duration = Duration::from_secs(600);

pub async fn run(ctx: Context, store: Store, fleet: Fleet, down: Shutdown) {
    let changed = ctx.requests_changed.clone();
    for selector in [approved::AWAITING, "status.state=Approved", approved::SELECTOR] {
        let api = Api::<PartialObjectMeta<DeletionRequest>>::all(ctx.client.clone());
        let signal = changed.clone();
        // A request that purges writes its status all the time.
        let known = parking_lot::Mutex::new(HashMap::new());
        follow(None, events(api, Some(selector.to_owned())), &down, move |event| {
            match event {
                Event::Apply(it) => {
                    let generation = it.metadata.generation;
                    if known.lock().insert(it.uid(), generation) == Some(generation) {
                        return;
                    }
                }
                Event::Delete(it) => _ = known.lock().remove(&it.uid()),
                _ => {}
            }
            signal.notify_one();
        });
    }

    let scheduled = Scheduled {
        ctx: ctx.clone(),
        store,
        fleet,
        changed,
        lost: Lost::default(),
        holds: vec![],
        due: Instant::now(),
        has_changed: false,
        created: HashSet::new(),
    };
    repeat(ctx, scheduled, down).await;
}

struct Scheduled {
    ctx: Context,
    store: Store,
    fleet: Fleet,
    changed: Arc<Notify>,
    lost: Lost,
    /// The lost requests whose Sites are not held again yet.
    holds: Vec<ScheduledRecord>,
    /// When to read the store again.
    due: Instant,
    has_changed: bool,
    created: HashSet<String>,
}

impl Loop for Scheduled {
    const NAME: &str = "scheduled-requests";
    const MAX_BACKOFF: Duration = RETRY;

    async fn reconcile(&mut self) -> Result<Duration> {
        if self.due <= Instant::now() {
            self.holds = update(&self.ctx, &self.store, &self.fleet, &mut self.lost).await?;
            let awaits_record = std::mem::take(&mut self.has_changed) && !self.holds.is_empty();
            self.due = Instant::now() + if awaits_record { RECORD_DELAY } else { RELOAD };
        }

        let site = |name: &str| self.fleet.shared_site(name)?.0.clone().ok();
        for request in
            self.holds.iter().filter_map(|it| lost_hold::resume(it, site, self.ctx.now()))
        {
            if !self.created.contains(&request.name_any()) {
                create_if_absent(&Api::all(self.ctx.client.clone()), &request).await?;
                self.created.insert(request.name_any());
            }
        }
        Ok(if self.holds.is_empty() { RELOAD } else { POLL })
    }

    async fn woken(&mut self) {
        tokio::time::sleep(PAUSE).await;
        self.changed.notified().await;
        (self.due, self.has_changed) = (Instant::now(), true);
    }
}

/// Returns the lost holds.
async fn update(
    ctx: &Context,
    store: &Store,
    fleet: &Fleet,
    lost: &mut Lost,
) -> Result<Vec<ScheduledRecord>> {
    let live = approved::list(ctx).await?;
    let result = async {
        for record in lost.refresh(ctx, store, &live).await? {
            store
                .record_scheduled(&record)
                .await
                .map_err(|error| Error::other("record an approved request", error))?;
        }
        Ok(())
    }
    .await;
    let mut notes = approved::awaiting(ctx).await?;
    notes.extend(lost.notes(&live, ctx.now()));
    let old = fleet.rows().scheduled.replace(notes.clone());
    for site in fleet.sites() {
        let name = site.name_any();
        let shows_one = site.0.as_ref().is_ok_and(|it| {
            it.status.iter().any(|it| it.conditions.get(ConditionType::DeletionScheduled).is_some())
        });
        if shows_one || notes.contains_key(&name) || old.iter().any(|it| it.contains_key(&name)) {
            fleet.requeue_site(&name);
        }
    }
    result.map(|()| lost.holds(&live))
}
