//! Detects an etcd rollback at startup by comparing the store's purge records with the live
//! entities. Restoring an old etcd snapshot brings purged entities back with their old UIDs. This
//! module only reports them. `ledger::purged::find_prior_purge` prevents a second purge.

use std::collections::HashMap;
use std::fmt::Debug;
use std::time::Duration;

use kube::{Api, Resource};
use serde::de::DeserializeOwned;

use super::facts::entity::deletion_of;
use crate::cluster::{
    Context, During, EntityRow, Error, EventRecord, Result, Shutdown, list_entities,
};
use crate::kinds::{App, Deletion, DeletionPhase, Reason, Site, TargetKind};
use crate::store::{Purge, Store};

/// The retry interval while the store or the API server is unavailable.
const RETRY: Duration = Duration::from_secs(30);

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let work = async {
        while let Err(error) = compare(&ctx, &store).await {
            tracing::warn!(%error, "cannot compare the purge records with the live entities");
            tokio::time::sleep(RETRY).await;
        }
    };
    tokio::select! {
        () = work => {}
        () = down.wait() => {}
    }
}

async fn compare(ctx: &Context, store: &Store) -> Result<()> {
    let read_error =
        |error| Error::other("read the purge records from the backup store".to_owned(), error);
    let found = store.purges().await.map_err(read_error)?;
    for refused in &found.refused {
        tracing::warn!(%refused, "skipping an unreadable purge record");
    }
    let by_uid: HashMap<&str, &Purge> = found.good.iter().map(|p| (p.uid.as_str(), p)).collect();
    let mut alive = 0;
    if !by_uid.is_empty() {
        for kind in [TargetKind::Site, TargetKind::App] {
            let keep = |row: &EntityRow| by_uid.contains_key(row.holder.uid.as_str());
            for row in list_entities(&ctx.client, kind, keep).await? {
                let purge = by_uid[row.holder.uid.as_str()];
                alive += i64::from(report_rollback(ctx, store, &row, purge).await?);
            }
        }
    }
    ctx.metrics.purged_yet_alive.set(alive);
    Ok(())
}

/// Emits an event for an entity that exists although it was purged. Returns false if its existence
/// is expected.
async fn report_rollback(
    ctx: &Context,
    store: &Store,
    row: &EntityRow,
    purge: &Purge,
) -> Result<bool> {
    let holder = &row.holder;
    let event = EventRecord::warning(
        Reason::PurgedBefore,
        format!(
            "the ledger in the backup store shows that DeletionRequest {} {} this {} (UID {}) \
             at {}, but it still exists, so the cluster was rolled back; it is left unchanged; to \
             delete it, create a new DeletionRequest",
            purge.request,
            purge.verb(),
            holder.kind,
            holder.uid,
            purge.time
        ),
    );
    if let Some(namespace) = &holder.namespace {
        let api: Api<App> = Api::namespaced(ctx.client.clone(), namespace);
        let of = |app: &App| deletion_of(app).cloned();
        let Some(live) = surviving_entity(api, row, purge, of).await? else { return Ok(false) };
        ctx.record_event(&live, &event).await;
        return Ok(true);
    }
    let of = |site: &Site| site.status.as_ref().and_then(|status| status.deletion.clone());
    let Some(live) = surviving_entity(Api::all(ctx.client.clone()), row, purge, of).await? else {
        return Ok(false);
    };
    // A backup that was taken after the purge shows that the Site is meant to exist.
    let listing = store.listing_of(&purge.id).await;
    let listing = listing
        .map_err(|error| Error::other(format!("list the backups of {}", purge.id), error))?;
    if listing.entries.iter().any(|e| e.site.uid == purge.uid && e.time > purge.time) {
        return Ok(false);
    }
    ctx.record_event(&live, &event).await;
    Ok(true)
}

/// Returns the entity of this row, unless it is deleted or that same purge is still in progress.
async fn surviving_entity<K>(
    api: Api<K>,
    row: &EntityRow,
    purge: &Purge,
    deletion: impl Fn(&K) -> Option<Deletion>,
) -> Result<Option<K>>
where
    K: Resource + Clone + DeserializeOwned + Debug,
{
    let holder = &row.holder;
    let operation = format!("read {}", holder.describe());
    let live = api.get_opt(&holder.name).await.during(operation)?;
    let live = live.filter(|live| live.meta().uid.as_ref() == Some(&holder.uid));
    // The record precedes the last DELETE, so a purge that was interrupted in between will resume.
    let is_same_purge =
        |d: Deletion| d.phase != DeletionPhase::Held && d.request_uid == purge.request_uid;
    Ok(live.filter(|live| !deletion(live).is_some_and(is_same_purge)))
}
