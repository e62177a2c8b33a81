//! Shows a request that waits for its date on its Sites, and records it in the backup store. A new cluster reports it from there,
//! and never carries it out, because approvals are bound to the old objects.

pub mod decide;

use std::sync::Arc;
use std::time::Duration;

use kube::api::ListParams;
use kube::core::{DeserializeGuard, PartialObjectMeta};
use kube::{Api, ResourceExt};
use tokio::sync::Notify;

use crate::cluster::{Context, During, Error, Loop, Result, Shutdown, events, repeat};
use crate::fleet::{Fleet, follow};
use crate::kinds::{ConditionType, Conditions, DeletionRequest, Reason};
use crate::store::Store;
use crate::store::history::{RequestRecord, ScheduledRecord};

const APPROVED: &str = "status.state=Approved";
const PAUSE: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(30);
const RELOAD: Duration = Duration::from_secs(600);

pub async fn run(ctx: Context, store: Store, fleet: Fleet, down: Shutdown) {
    let changed = Arc::new(Notify::new());
    let (api, signal) =
        (Api::<PartialObjectMeta<DeletionRequest>>::all(ctx.client.clone()), changed.clone());
    follow(None, events(api, Some(APPROVED.to_owned())), &down, move |_| signal.notify_one());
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

/// The last answer of the store, which applies while it is unavailable.
#[derive(Default)]
struct Lost {
    missing: Vec<ScheduledRecord>,
    ended: Vec<RequestRecord>,
}

async fn update(ctx: &Context, store: &Store, fleet: &Fleet, lost: &mut Lost) -> Result<()> {
    let api = Api::<DeserializeGuard<DeletionRequest>>::all(ctx.client.clone());
    let live = api
        .list(&ListParams::default().fields(APPROVED))
        .await
        .during("list approved DeletionRequests")?;
    let live: Vec<_> =
        live.iter().filter_map(|it| ScheduledRecord::of(it.0.as_ref().ok()?)).collect();
    let result = sync(ctx, store, &live, lost).await;
    let notes = decide::notes(&live, &lost.missing, &lost.ended);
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

/// Finds the stored requests that the cluster lacks, and stores the new ones.
async fn sync(
    ctx: &Context,
    store: &Store,
    live: &[ScheduledRecord],
    lost: &mut Lost,
) -> Result<()> {
    let failed =
        |error| Error::other("compare the scheduled requests with the backup store", error);
    let is_in = |all: &[ScheduledRecord], one: &ScheduledRecord| {
        all.iter().any(|it| it.request.uid == one.request.uid)
    };
    let (stored, mut missing) = (store.scheduled_records().await.map_err(failed)?.good, vec![]);
    for record in stored.iter().filter(|it| !is_in(live, it)) {
        let found = Api::<DeletionRequest>::all(ctx.client.clone())
            .get_metadata_opt(&record.request.name)
            .await;
        if found.during("read a DeletionRequest")?.and_then(|it| it.uid()).as_ref()
            != Some(&record.request.uid)
        {
            missing.push(record.clone());
        }
    }
    // Nothing ends a lost request in the store, so the history is read only while one is still reported.
    if !decide::notes(live, &missing, &lost.ended).values().all(|it| it.0 == Reason::Scheduled) {
        lost.ended = store.request_records().await.map_err(failed)?.good;
        lost.ended.retain(|it| {
            it.targets
                .iter()
                .any(|target| missing.iter().any(|it| it.sites.contains_key(&target.id)))
        });
    }
    missing.retain(|record| lost.ended.iter().all(|it| it.uid != record.request.uid));
    lost.missing = missing;
    for record in live.iter().filter(|it| !is_in(&stored, it)) {
        store.record_scheduled(record).await.map_err(failed)?;
    }
    Ok(())
}
