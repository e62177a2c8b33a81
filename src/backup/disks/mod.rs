//! Keeps the [disk ledger](crate::store::disks) current, and takes over the disks of a lost cluster.
//!
//! A takeover deletes nothing itself. It gives each disk an object in this cluster, which then expires like any other.

mod act;
mod decide;
mod facts;
pub mod mirror;
mod observe;
pub mod successor;
mod vanished;

use futures::{StreamExt as _, stream};
use kube::Api;
use kube::api::{DynamicObject, PartialObjectMeta};

use self::observe::{Cluster, failed};
use crate::cluster::objects::disks::snapshot_lists::{content_kind, not_ours};
use crate::cluster::objects::hold_record::OriginalState;
use crate::cluster::runtime::own_lists::PAGE;
use crate::cluster::{Context, During, Pages, Result, is_not_found};
use crate::kinds::names::{ANNOTATION_KEEP_DISK, LABEL_KEPT, LABEL_SNAPSHOT_FOR};
use crate::snapshots::api;
use crate::snapshots::objects::catalogued;
use crate::store::Store;
use crate::store::disks::{Disk, DiskEntry, DiskFile, by_site};
use crate::store::layout::segment;

const SITES_IN_FLIGHT: usize = 8;

/// Forgets the disks that are gone, and takes over those of other clusters. A failure for one Site stops no other.
pub async fn sweep(ctx: &Context, store: &Store) -> Result<()> {
    let files = store.disk_files(None).await.map_err(failed)?;
    let recorded = record_retained_snapshots(ctx, store, &files).await;
    let kept = record_kept_snapshots(ctx, store).await;
    settle(ctx, store, files).await.and(recorded).and(kept)
}

/// Mirrors the annotation `keep-disk` of the operator's snapshots, which the next cluster would otherwise delete.
async fn record_kept_snapshots(ctx: &Context, store: &Store) -> Result<()> {
    let is_recorded = store.kept_snapshots().await.map_err(failed)?;
    let mut changed = vec![];
    let compare = |content: PartialObjectMeta<DynamicObject>| {
        let name = content.metadata.name.unwrap_or_default();
        let annotations = content.metadata.annotations.unwrap_or_default();
        let is_kept = annotations.contains_key(ANNOTATION_KEEP_DISK);
        if is_kept != is_recorded(&name) {
            changed.push((name, is_kept));
        }
    };

    let contents = Api::all_with(ctx.client.clone(), &content_kind().resource);
    match Pages::of(PAGE).labels(LABEL_SNAPSHOT_FOR).visit_metadata(&contents, compare).await {
        Err(error) if is_not_found(&error) => {}
        listed => listed.during("list VolumeSnapshotContents")?,
    }
    for (name, is_kept) in changed {
        store.set_snapshot_kept(&name, is_kept).await.map_err(failed)?;
    }
    Ok(())
}

/// Records the tenants' own snapshots that a hold has retained. No other cluster deletes them, so they name no store.
async fn record_retained_snapshots(ctx: &Context, store: &Store, known: &[DiskFile]) -> Result<()> {
    let cluster = ctx.cluster_id().await?;
    let labels = format!("{LABEL_KEPT},{}", not_ours());

    for content in api::list(&ctx.client, content_kind(), &labels).await?.iter().flatten() {
        let id = OriginalState::of(content).and_then(|it| it.site_id);
        let Some((id, snapshot)) = id.zip(catalogued("", content)) else { continue };

        let entry = DiskEntry::new(&cluster, "", ctx.now(), vec![Disk::Snapshot(snapshot.into())]);
        let file = DiskFile::of_entry(&segment(&id), &entry);
        if known.binary_search(&file).is_err() {
            store.record_disks(&file, &entry).await.map_err(failed)?;
        }
    }
    Ok(())
}

/// Takes over what it can of a purged Site, and describes each disk that is from another cluster.
pub async fn account_for(ctx: &Context, store: &Store, id: &str) -> Result<Vec<String>> {
    let cluster = ctx.cluster_id().await?;
    let foreign = async || {
        let files = store.disk_files(Some(id)).await?;
        let mut all = store.disk_entries(files).await?.complete()?;
        all.retain(|(_, entry)| entry.cluster != cluster || entry.is_taken_over);
        Ok(all)
    };

    let mut entries = foreign().await.map_err(failed)?;
    if !entries.is_empty() {
        settle(ctx, store, entries.into_iter().map(|(file, _)| file).collect()).await?;
        entries = foreign().await.map_err(failed)?;
    }
    Ok(decide::describe(entries.iter().map(|(_, entry)| entry)))
}

/// Forgets this cluster's snapshots and clones of an erased Site. Its record accounts for those that still exist.
pub async fn forget_erased(ctx: &Context, store: &Store, id: &str) -> Result<()> {
    let cluster = ctx.cluster_id().await?;
    let mut files = store.disk_files(Some(id)).await.map_err(failed)?;
    files.retain(|it| it.is_of(&cluster) && !it.is_state_in(&cluster));

    let entries = store.disk_entries(files).await.map_err(failed)?.good;
    let own = entries.into_iter().filter(|(_, entry)| !entry.is_taken_over).map(|(file, _)| file);
    store.forget_disks(&Vec::from_iter(own)).await.map_err(failed)
}

async fn settle(ctx: &Context, store: &Store, mut files: Vec<DiskFile>) -> Result<()> {
    let id = ctx.cluster_id().await?;
    files.retain(|it| !it.is_state_in(&id));
    if files.is_empty() {
        return Ok(());
    }

    // Read this after the list, so that it has the object of each listed disk that still exists.
    let cluster = &Cluster::read(ctx, store).await?;
    let settle_site = async |files| {
        let facts = observe::site(ctx, store, cluster, files).await?;
        act::apply(ctx, store, &facts, decide::decide(&facts)).await
    };
    let sites = Vec::from_iter(by_site(files).into_values().map(settle_site));
    let results: Vec<_> = stream::iter(sites).buffer_unordered(SITES_IN_FLIGHT).collect().await;

    let obsolete = Vec::from_iter(results.iter().flatten().flatten().cloned());
    store.forget_disks(&obsolete).await.map_err(failed)?;
    results.into_iter().try_for_each(|it| it.map(drop))
}
