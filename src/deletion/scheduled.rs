//! Shows a request that waits for its date on its Sites, and records each approved request in the backup store. A new cluster reports it from there,
//! and never carries it out, because approvals are bound to the old objects.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use kube::core::PartialObjectMeta;
use kube::runtime::watcher::Event;
use kube::{Api, ResourceExt};
use tokio::sync::Notify;

use crate::cluster::{Context, Error, Loop, Result, Shutdown, events, repeat};
use crate::fleet::approved::{self, Lost};
use crate::fleet::{Fleet, follow};
use crate::kinds::{ConditionType, Conditions, DeletionRequest};
use crate::store::Store;

const PAUSE: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(30);
const RELOAD: Duration = Duration::from_secs(600);

pub async fn run(ctx: Context, store: Store, fleet: Fleet, down: Shutdown) {
    let changed = Arc::new(Notify::new());
    for selector in ["status.state=Approved", approved::SELECTOR] {
        let api = Api::<PartialObjectMeta<DeletionRequest>>::all(ctx.client.clone());
        let signal = changed.clone();
        // A request that purges writes its status all the time.
        let known = parking_lot::Mutex::new(HashSet::new());
        follow(None, events(api, Some(selector.to_owned())), &down, move |event| {
            match event {
                Event::Apply(it) if !known.lock().insert(it.uid()) => return,
                Event::Delete(it) => _ = known.lock().remove(&it.uid()),
                _ => {}
            }
            signal.notify_one();
        });
    }

    let scheduled = Scheduled { ctx: ctx.clone(), store, fleet, changed, lost: Lost::default() };
    repeat(ctx, scheduled, down).await;
}

struct Scheduled {
    ctx: Context,
    store: Store,
    fleet: Fleet,
    changed: Arc<Notify>,
    lost: Lost,
}

impl Loop for Scheduled {
    const NAME: &str = "scheduled-requests";
    const MAX_BACKOFF: Duration = RETRY;

    async fn reconcile(&mut self) -> Result<Duration> {
        update(&self.ctx, &self.store, &self.fleet, &mut self.lost).await?;
        Ok(RELOAD)
    }

    async fn woken(&mut self) {
        tokio::time::sleep(PAUSE).await;
        self.changed.notified().await;
    }
}

async fn update(ctx: &Context, store: &Store, fleet: &Fleet, lost: &mut Lost) -> Result<()> {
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
    let notes = lost.notes(&live, ctx.now());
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
    result
}
