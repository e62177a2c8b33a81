//! Deletes Backup objects that exceed the history limit.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube::{Api, ResourceExt};

use super::act::delete;
use super::history_limit::over_limit;
use crate::backup::retention::is_pending;
use crate::cluster::objects::ended_backup::Ended;
use crate::cluster::runtime::own_lists::{open_requests, open_restores, requests};
use crate::cluster::{Context, During, Error, Loop, Result, Shutdown, repeat};
use crate::kinds::{Backup, BackupPurpose};
use crate::store::{Store, layout};

const TICK: Duration = Duration::from_secs(1);
/// Number of Sites that share one query for referenced Backups.
const SITES_PER_BATCH: usize = 64;
const MAX_IN_FLIGHT: usize = 8;

/// Trims a Site's history whenever one of its Backups finishes.
pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    repeat(ctx.clone(), Trims { ctx, store, due: BTreeSet::new() }, down).await;
}

struct Trims {
    ctx: Context,
    store: Store,
    /// The names of the Sites whose history has grown since it was last trimmed.
    due: BTreeSet<String>,
}

impl Loop for Trims {
    const NAME: &str = "backup-history";
    const MAX_BACKOFF: Duration = Duration::from_secs(60);

    async fn reconcile(&mut self) -> Result<Duration> {
        let Self { ctx, store, due } = self;
        due.extend(ctx.backups.lock().take_grown());

        let mut result = Ok(TICK);
        for names in Vec::from_iter(due.clone()).chunks(SITES_PER_BATCH) {
            let ended = |name: &String| ctx.backups.lock().ended(name).to_vec();
            match trim(ctx, store, &Vec::from_iter(names.iter().map(ended))).await {
                Ok(()) => due.retain(|name| !names.contains(name)),
                Err(error) => result = Err(error),
            }
        }
        result
    }
}

async fn trim(ctx: &Context, store: &Store, sites: &[Vec<Ended>]) -> Result<()> {
    let candidates: Vec<&Ended> =
        sites.iter().flat_map(|known| over_limit(known, &BTreeSet::new())).collect();
    if candidates.is_empty() {
        return Ok(());
    }
    // A request refers only to its own `BeforeDeletion` Backups, so finished requests rarely need
    // to be read.
    let requests = match candidates.iter().any(|it| it.purpose == BackupPurpose::BeforeDeletion) {
        true => requests(ctx).await?,
        false => open_requests(ctx).await?,
    };
    let mut referenced: BTreeSet<String> = BTreeSet::new();
    for request in requests {
        let status = request.status.unwrap_or_default();
        let entities = status.plan.map(|plan| plan.entities).unwrap_or_default();
        let backups = entities.into_iter().flat_map(|e| [e.backup, e.initial_backup]).flatten();
        referenced.extend(backups.map(|backup| backup.name));
    }
    for restore in open_restores(ctx).await? {
        let Ok(restore) = restore.0 else { return Ok(()) };
        let refs = restore.spec.source.backup_refs.into_iter().flatten();
        referenced.extend(refs.map(|backup| backup.name));
    }
    let surplus = sites.iter().flat_map(|known| over_limit(known, &referenced));
    let all: Vec<_> = surplus.map(|backup| delete_if_safe(ctx, store, backup)).collect();
    // One failure does not stop the other deletes.
    stream::iter(all)
        .buffer_unordered(MAX_IN_FLIGHT)
        .collect::<Vec<_>>()
        .await
        .into_iter()
        .collect()
}

/// Deletes a Backup after confirming the cached state with a live read.
async fn delete_if_safe(
    ctx: &Context,
    store: &Store,
    Ended { name, uid, .. }: &Ended,
) -> Result<()> {
    let api: Api<Backup> = Api::all(ctx.client.clone());
    let live = api.get_opt(name).await.during(format!("read Backup {name}"))?;
    if let Some(backup) = live.filter(|backup| backup.uid() == *uid)
        && may_delete(store, &backup).await?
    {
        delete(ctx, &backup).await?;
        tracing::info!(
            name,
            "deleted a Backup that exceeds the history limit; its archive is kept"
        );
    }
    Ok(())
}

/// Returns whether the store has recorded every change to the Backup and the backup is not held. A
/// held Backup must stay visible to users.
async fn may_delete(store: &Store, backup: &Backup) -> Result<bool> {
    let status = backup.status.as_ref();
    let archive = status.and_then(|s| s.site.as_ref()?.id.as_ref().zip(s.location.as_ref()));
    let Some((id, location)) = archive else { return Ok(true) };
    if is_pending(backup) {
        return Ok(false);
    }
    let retention = store.extra_retention(&layout::site_directory(id)).await;
    let retention = retention.map_err(|error| Error::other("read the held backups", error))?;
    Ok(retention.holds.iter().all(|hold| hold.location != *location))
}
