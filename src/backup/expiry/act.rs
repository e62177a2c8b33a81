//! Deletes expired archives from the backup store, and their Backups from the cluster.

use kube::Api;

use super::generations;
use super::observe::Facts;
use crate::backup::lists::running_restore;
use crate::backup::snapshots::lifetime;
use crate::cluster::objects::breaker::is_frozen;
use crate::cluster::{Context, Error, EventRecord, ObjectVersion, Result, delete_if_unchanged};
use crate::kinds::{Backup, Reason};
use crate::store::bin::BinFile;
use crate::store::{CatalogueEntry, Store, StoreError};

pub async fn expire(
    ctx: &Context,
    store: &Store,
    facts: &Facts,
    entry: &CatalogueEntry,
    remaining: &[&CatalogueEntry],
) -> Result<()> {
    let matches_entry = |backup: &&Backup| {
        backup.status.as_ref().is_some_and(|s| s.location.as_ref() == Some(&entry.location))
    };
    let backup = facts.backups.iter().find(matches_entry);
    let (location, failed) = (&entry.location, delete_error(&entry.location));
    // Write the expiry marker first. It proves the expiry after the Backup is deleted.
    store.mark_expired(location).await.map_err(&failed)?;
    // Delete the Backup before the catalogue entry, because expiry finds Backups through their
    // entries.
    if let Some(backup) = backup
        && let Err(error) = delete(ctx, backup).await
    {
        // A user may have just extended `keepUntilTime`.
        store.unmark_expired(location).await.map_err(&failed)?;
        return Err(error);
    }
    // Only the entry knows the snapshots and generations, so mark them while it exists.
    lifetime::expire(ctx, store, entry, remaining).await?;
    generations::retire(store, entry, remaining).await?;
    store.delete_marked_archive(location).await.map_err(&failed)?;
    ctx.metrics.expired_archives.inc();
    let text = format!("deleted expired backup {} from {}", entry.backup, entry.time);
    let event = EventRecord::normal(Reason::BackupExpired, text);
    match (&facts.site, backup) {
        (Some(site), _) => ctx.record_event(site, &event).await,
        (None, Some(backup)) => ctx.record_event(backup, &event).await,
        (None, None) => tracing::info!("{}", event.note),
    }
    Ok(())
}

pub async fn delete_leftover(store: &Store, location: &str) -> Result<()> {
    store.delete_archive(location).await.map_err(delete_error(location))?;
    tracing::info!(location, "deleted the archive of a failed backup attempt");
    Ok(())
}

/// Deletes the App records of a Site that has no backup left. They are useless without a backup.
pub async fn delete_newer_apps(
    ctx: &Context,
    store: &Store,
    directory: &str,
    is_own: impl Fn(&str) -> bool,
) -> Result<()> {
    let failed = |error| Error::other("list the records of lost Apps", error);
    let newer = store.newer_apps(directory).await.map_err(failed)?;
    if newer.is_empty() || running_restore(ctx).await?.is_some() {
        return Ok(());
    }
    for location in newer.into_iter().filter(|it| is_own(it)) {
        store.delete_archive(&location).await.map_err(delete_error(&location))?;
    }
    Ok(())
}

/// Deletes the archives of a Site's deleted objects that are due, except during a legal hold, a freeze or a Restore.
pub async fn delete_bin_files(
    ctx: &Context,
    store: &Store,
    directory: &str,
    is_due: impl Fn(&BinFile) -> bool,
) -> Result<()> {
    let failed = |error| Error::other("expire the recycle bin", error);
    let mut files = store.bin_files(directory).await.map_err(failed)?;
    files.retain(is_due);
    if files.is_empty()
        || is_frozen(&ctx.client).await?
        || store.is_under_legal_hold(directory).await.map_err(failed)?
        || running_restore(ctx).await?.is_some()
    {
        return Ok(());
    }
    for file in files {
        store.delete_bin_file(&file).await.map_err(delete_error(&file.location))?;
    }
    Ok(())
}

fn delete_error(location: &str) -> impl Fn(StoreError) -> Error {
    move |error| Error::other(format!("delete {location}"), error)
}

/// Deletes a Backup. No other code deletes Backups.
pub async fn delete(ctx: &Context, backup: &Backup) -> Result<()> {
    let backups: Api<Backup> = Api::all(ctx.client.clone());
    delete_if_unchanged(&backups, &ObjectVersion::of(backup)).await.map(drop)
}
