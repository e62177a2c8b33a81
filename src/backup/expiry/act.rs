//! What is taken out of the store and out of the cluster.

use kube::Api;

use super::observe::Facts;
use crate::api::{Backup, Reason};
use crate::backup::lists::running;
use crate::cluster::{Context, Error, EventRecord, ObjectVersion, Result, delete_if_unchanged};
use crate::store::{CatalogueEntry, Store, StoreError};

pub async fn expire(
    ctx: &Context,
    store: &Store,
    facts: &Facts,
    entry: &CatalogueEntry,
) -> Result<()> {
    let of_entry = |backup: &&Backup| {
        backup.status.as_ref().is_some_and(|s| s.location.as_ref() == Some(&entry.location))
    };
    let backup = facts.backups.iter().find(of_entry);
    let (location, cannot) = (&entry.location, not_taken(&entry.location));
    // The mark says that the time has passed when the Backup no longer can.
    store.mark_expired(location).await.map_err(&cannot)?;
    // Before the entry: once that has gone, nothing leads to it any more.
    if let Some(backup) = backup
        && let Err(error) = delete(ctx, backup).await
    {
        // Somebody may have just asked to keep it for longer.
        store.unmark_expired(location).await.map_err(&cannot)?;
        return Err(error);
    }
    store.take_marked_away(location).await.map_err(&cannot)?;
    ctx.metrics.expired_archives.inc();
    let text = format!("the backup {} of {} has expired and is gone", entry.backup, entry.time);
    let note = EventRecord::normal(Reason::BackupExpired, text);
    match (&facts.site, backup) {
        (Some(site), _) => ctx.record_event(site, &note).await,
        (None, Some(backup)) => ctx.record_event(backup, &note).await,
        (None, None) => tracing::info!("{}", note.note),
    }
    Ok(())
}

pub async fn take_left_over(store: &Store, location: &str) -> Result<()> {
    store.take_away(location).await.map_err(not_taken(location))?;
    tracing::info!(location, "took away the archive of an attempt that had failed");
    Ok(())
}

/// Takes away what was recorded of the Apps of a site of which no backup is left: with none, nothing can
/// bring it back.
pub async fn delete_newer_apps(ctx: &Context, store: &Store, folder: &str) -> Result<()> {
    let cannot = |error| Error::answer("look for what is recorded of lost Apps", error);
    let newer = store.newer_apps(folder).await.map_err(cannot)?;
    if newer.is_empty() || running(ctx).await?.is_some() {
        return Ok(());
    }
    for location in newer {
        store.take_away(&location).await.map_err(not_taken(&location))?;
    }
    Ok(())
}

fn not_taken(location: &str) -> impl Fn(StoreError) -> Error {
    move |error| Error::answer(format!("take {location} away"), error)
}

/// The one place from which Backups are deleted.
pub async fn delete(ctx: &Context, backup: &Backup) -> Result<()> {
    let backups: Api<Backup> = Api::all(ctx.client.clone());
    delete_if_unchanged(&backups, &ObjectVersion::of(backup)).await.map(drop)
}
