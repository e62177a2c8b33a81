//! Carries out removals in the backup store, the storage system and the cluster.

use kube::Api;

use super::decide::{Removal, Target};
use super::observe::Facts;
use crate::backup::snapshots::lifetime;
use crate::cluster::{Context, Error, EventRecord, ObjectVersion, Result, delete_if_unchanged};
use crate::data::metrics::DataMetrics;
use crate::kinds::{Backup, Reason};
use crate::snapshots::cleanup;
use crate::store::{CatalogueEntry, CataloguedSnapshot, Mark, Repository, Store, StoreError};

pub async fn remove(ctx: &Context, store: &Store, facts: &Facts, removal: &Removal) -> Result<()> {
    match removal.target() {
        Target::Backup { entry, snapshots, generations } => {
            expire(ctx, store, facts, entry, snapshots, generations).await?
        }
        Target::Archive(location) | Target::NewerApps(location) => {
            store.delete_archive(location).await.map_err(delete_error(location))?;
            tracing::info!(location, "deleted an archive that belongs to no backup");
        }
        Target::BinFile(file) => {
            store.delete_bin_file(file).await.map_err(delete_error(&file.location))?
        }
        Target::Retire(repository) => retire(store, repository).await?,
        Target::Repository(repository) => {
            store
                .delete_generation(repository)
                .await
                .map_err(delete_error(&repository.directory()))?;
            ctx.metrics.of::<DataMetrics>().expired.inc();
            tracing::info!(repository = repository.directory(), "deleted expired volume data");
        }
        Target::Snapshot(content) => cleanup::delete_from_storage(ctx, content).await?,
    }
    Ok(())
}

async fn retire(store: &Store, repository: &Repository) -> Result<()> {
    store
        .mark_generation(repository, Mark::Retired)
        .await
        .map_err(delete_error(&repository.directory()))
}

async fn expire(
    ctx: &Context,
    store: &Store,
    facts: &Facts,
    entry: &CatalogueEntry,
    snapshots: &[CataloguedSnapshot],
    generations: &[Repository],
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
    lifetime::expire(ctx, store, entry, snapshots).await?;
    for repository in generations {
        retire(store, repository).await?;
    }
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

fn delete_error(location: &str) -> impl Fn(StoreError) -> Error {
    move |error| Error::other(format!("delete {location}"), error)
}

/// Deletes a Backup. No other code deletes the Backups of tenants.
pub async fn delete(ctx: &Context, backup: &Backup) -> Result<()> {
    let backups: Api<Backup> = Api::all(ctx.client.clone());
    delete_if_unchanged(&backups, &ObjectVersion::of(backup)).await.map(drop)
}
