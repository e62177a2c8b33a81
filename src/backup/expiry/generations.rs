//! Deletes the restic repositories that no backup needs any more.

use super::observe::expiry_error;
use crate::backup::lists::{backups, running_restore};
use crate::cluster::{Context, Result};
use crate::data::generations::is_given_up;
use crate::data::metrics::DataMetrics;
use crate::kinds::Backup;
use crate::store::{CatalogueEntry, Mark, Repository, Store};

/// Retires the generations of an expired backup that no `remaining` backup has data in.
pub async fn retire(
    store: &Store,
    entry: &CatalogueEntry,
    remaining: &[&CatalogueEntry],
) -> Result<()> {
    for data in &entry.data {
        if !remaining.iter().any(|other| refers_to(other, &data.generation)) {
            let repository = Repository::new(&entry.site.id, &data.generation);
            store.mark_generation(&repository, Mark::Retired).await.map_err(expiry_error)?;
        }
    }
    Ok(())
}

fn refers_to(entry: &CatalogueEntry, generation: &str) -> bool {
    entry.data.iter().any(|data| data.generation == generation)
}

/// Deletes the retired generations. A failure for one does not stop the others.
pub async fn sweep(ctx: &Context, store: &Store) -> Result<()> {
    let mut retired = store.generations(None).await.map_err(expiry_error)?;
    retired.retain(|it| is_given_up(it, ctx.now()));
    if retired.is_empty() || running_restore(ctx).await?.is_some() {
        return Ok(());
    }
    // Read the Backups before the catalogue, because a Backup ends only after its entry is written.
    let in_use = |backup: Backup| backup.status.filter(|it| !it.has_ended())?.data?.generation;
    let in_use = backups(ctx, in_use).await?;
    for repository in retired.into_iter().map(|it| it.repository) {
        let delete = async {
            let listing = store.site_archives(&repository.catalogue_directory()).await?.listing;
            // An unreadable entry might refer to it.
            if listing.refused.is_empty()
                && !in_use.contains(&repository.generation)
                && !listing.entries.iter().any(|entry| refers_to(entry, &repository.generation))
            {
                store.delete_generation(&repository).await?;
                ctx.metrics.of::<DataMetrics>().expired.inc();
                tracing::info!(repository = repository.directory(), "deleted expired volume data");
            }
            Ok::<_, crate::store::StoreError>(())
        };
        if let Err(error) = delete.await {
            ctx.metrics.expiry_failures.inc();
            tracing::error!(
                repository = repository.directory(),
                "cannot delete expired volume data; retrying in the next sweep: {error}"
            );
        }
    }
    Ok(())
}
