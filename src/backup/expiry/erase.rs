//! Deletes the backups of purged Sites for which the store has an erase order.

use super::decide::{Needed, Owner};
use super::observe::{Facts, expiry_error};
use super::{act, generations};
use crate::backup::lists::{backups_of, running_restore};
use crate::cluster::{Context, Error, Result, find_by_id};
use crate::store::erasure::EraseOrder;
use crate::store::{Mark, Store, layout};

/// Carries out every open order. A failure for one Site does not stop the others.
pub async fn all(ctx: &Context, store: &Store) -> Result<()> {
    let orders = store.erase_orders().await.map_err(expiry_error)?;
    for order in &orders.good {
        if let Err(error) = erase(ctx, store, order).await {
            ctx.metrics.expiry_failures.inc();
            tracing::error!(id = order.id, "cannot erase the backups; retrying later: {error}");
        }
    }
    if orders.good.is_empty() { Ok(()) } else { generations::sweep(ctx, store).await }
}

async fn erase(ctx: &Context, store: &Store, order: &EraseOrder) -> Result<()> {
    let (id, directory) = (&order.id, layout::site_directory(&order.id));
    let failed = |error| Error::other(format!("erase the backups of {id}"), error);
    // List the files first, so that the checks below cover every file that is deleted.
    let archives = store.site_archives(&directory).await.map_err(failed)?;
    let generations = store.generations(Some(id)).await.map_err(failed)?;
    let Some(site) = store.purged_site(id).await.map_err(failed)? else { return Ok(()) };
    let applies = site.purge.uid == order.uid && site.doubt.is_none() && site.legal_hold.is_none();
    if !applies
        || site.files == 0
        || running_restore(ctx).await?.is_some()
        || !find_by_id(&ctx.client, id).await?.is_empty()
    {
        return Ok(());
    }
    let backups = backups_of(ctx, id).await?.into_iter().filter_map(|it| it.0.ok()).collect();
    let facts = Facts { owner: Owner::default(), needed: Needed::default(), site: None, backups };
    let mut entries: Vec<_> = archives.listing.entries.iter().collect();
    let is_own = |location: &str| !site.earlier.have(location);
    // Delete references before the archive that they refer to. The backups of earlier owners remain.
    entries.sort_by_key(|entry| (!is_own(&entry.location), entry.objects_location.is_none()));
    for (index, entry) in entries.iter().enumerate().filter(|(_, it)| is_own(&it.location)) {
        act::expire(ctx, store, &facts, entry, &entries[index + 1..]).await?;
    }
    let files = archives.files.iter().map(|file| &file.location).chain(&archives.expired);
    for location in
        files.filter(|at| is_own(at) && entries.iter().all(|entry| entry.location != **at))
    {
        act::delete_leftover(store, location).await?;
    }
    for generation in generations.iter().filter(|it| is_own(&it.repository.key_location())) {
        store.mark_generation(&generation.repository, Mark::Retired).await.map_err(failed)?;
    }
    act::delete_bin_files(ctx, store, &directory, |it| is_own(&it.location)).await?;
    act::delete_newer_apps(ctx, store, &directory, is_own).await
}
