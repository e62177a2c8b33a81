//! Compares the approved DeletionRequests of the cluster with those in the backup store.

mod decide;

use kube::api::ListParams;
use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};

use self::decide::Notes;
use crate::cluster::{Context, During, Error, Result};
use crate::kinds::{DeletionRequest, Reason, Time};
use crate::store::Store;
use crate::store::history::{RequestRecord, ScheduledRecord};

/// Selects the requests that are approved and have not ended.
pub const SELECTOR: &str = "status.state!=,status.state!=Planning,status.state!=AwaitingApproval,status.state!=Completed,status.state!=Refused,status.state!=Expired,status.state!=Cancelled";

pub async fn list(ctx: &Context) -> Result<Vec<ScheduledRecord>> {
    let api = Api::<DeserializeGuard<DeletionRequest>>::all(ctx.client.clone());
    let live = api
        .list(&ListParams::default().fields(SELECTOR))
        .await
        .during("list approved DeletionRequests")?;
    Ok(live.iter().filter_map(|it| ScheduledRecord::of(it.0.as_ref().ok()?)).collect())
}

pub const AWAITING: &str = "status.state=AwaitingApproval";

/// Describes the requests that await approval, by the names of their Sites.
pub async fn awaiting(ctx: &Context) -> Result<Notes> {
    let api = Api::<DeserializeGuard<DeletionRequest>>::all(ctx.client.clone());
    let live = api.list(&ListParams::default().fields(AWAITING)).await;
    let live = live.during("list the DeletionRequests that await approval")?;
    Ok(decide::awaiting(live.iter().filter_map(|it| it.0.as_ref().ok())))
}

/// The last answer of the store, which applies while it is unavailable.
#[derive(Default)]
pub struct Lost {
    missing: Vec<ScheduledRecord>,
    ended: Vec<RequestRecord>,
}

impl Lost {
    pub fn notes(&self, live: &[ScheduledRecord], now: Time) -> Notes {
        decide::notes(live, &self.missing, &self.ended, now)
    }

    /// Returns the lost requests that held Sites, each with the IDs that no later request has covered.
    pub fn holds(&self, live: &[ScheduledRecord]) -> Vec<ScheduledRecord> {
        let mut all: Vec<_> = self.missing.iter().filter(|it| it.held.is_some()).cloned().collect();
        for ScheduledRecord { request, sites, .. } in &mut all {
            sites.retain(|id, _| {
                !decide::is_replaced(request, id, live.iter().chain(&self.missing), &self.ended)
            });
        }
        all.retain(|it| !it.sites.is_empty());
        all
    }

    /// Finds the stored requests that the cluster lacks. Returns the live ones whose record is missing or outdated.
    pub async fn refresh(
        &mut self,
        ctx: &Context,
        store: &Store,
        live: &[ScheduledRecord],
    ) -> Result<Vec<ScheduledRecord>> {
        let failed =
            |error| Error::other("compare the approved requests with the backup store", error);
        let is_in = |all: &[ScheduledRecord], one: &ScheduledRecord| {
            all.iter().any(|it| it.request.key() == one.request.key())
        };

        let stored = store.scheduled_records().await.map_err(failed)?.good;
        let mut missing = vec![];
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
        if !decide::notes(live, &missing, &self.ended, ctx.now())
            .values()
            .all(|it| it.0 == Reason::Scheduled)
        {
            self.ended = store.request_records().await.map_err(failed)?.good;
            self.ended.retain(|it| {
                it.targets
                    .iter()
                    .any(|target| missing.iter().any(|it| it.sites.contains_key(&target.id)))
            });
        }
        missing.retain(|record| self.ended.iter().all(|it| it.key() != record.request.key()));
        self.missing = missing;
        let is_stored = |live: &ScheduledRecord| {
            stored.iter().any(|it| {
                it.request.key() == live.request.key()
                    && it.held.is_some() == live.held.is_some()
                    && it.handed_over == live.handed_over
            })
        };
        Ok(live.iter().filter(|it| !is_stored(it)).cloned().collect())
    }
}
