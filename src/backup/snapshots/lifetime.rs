//! Ties snapshots to their backup: they are checked with it, and deleted when it fails or expires.

use kube::ResourceExt;
use serde_json::{Value, json};

use super::{observe, owner};
use crate::cluster::objects::disks::snapshots::Content;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, Error, Result};
use crate::kinds::{Backup, names};
use crate::snapshots::objects::Owner;
use crate::snapshots::staging::{self, Availability};
use crate::snapshots::{api, cleanup};
use crate::store::disks::{Disk, DiskEntry, DiskFile};
use crate::store::layout::segment;
use crate::store::{CatalogueEntry, CataloguedSnapshot, Store};

/// Deletes the snapshots of a Backup that is failing.
pub async fn discard(ctx: &Context, store: &Store, backup: &Backup) -> Result<()> {
    let Some(status) = backup.status.as_ref().filter(|status| !status.snapshots.is_empty()) else {
        return Ok(());
    };
    // An earlier attempt may have reached the catalogue just before a crash.
    let mut catalogued = vec![];
    if let Some(id) = status.site.as_ref().and_then(|site| site.id.as_ref())
        && status.snapshots.iter().any(|it| it.handle.is_some())
    {
        let entries = store
            .backups_of(id)
            .await
            .map_err(|error| Error::other("list the Site's backups", error))?;
        catalogued.extend(
            entries.iter().flat_map(CatalogueEntry::own_snapshots).map(|it| it.content.clone()),
        );
    }
    let owner = owner(backup);
    for snapshot in &status.snapshots {
        // Repeat on a conflict, because the sidecar updates a content while it retries.
        while let Some(content) = observe::snapshot(ctx, &owner, snapshot).await?.content
            && !catalogued.contains(&Content::of(&content).precondition.name)
            && content["metadata"]["labels"][names::LABEL_EXPIRED].is_null()
        {
            match cleanup::mark_expired(ctx, &content, &owner.uid).await {
                Err(error) if error.is_conflict() => {}
                result => result.map(drop)?,
            }
        }
    }
    cleanup::after(ctx, &owner).await
}

/// Marks the snapshots of an expired backup for deletion.
pub async fn expire(
    ctx: &Context,
    store: &Store,
    entry: &CatalogueEntry,
    snapshots: &[CataloguedSnapshot],
) -> Result<()> {
    // An entry from before the disk ledger names the base snapshots that a lost cluster has left.
    let bases = match entry.storage.as_ref().filter(|it| !it.bases.is_empty()) {
        Some(storage) if storage.cluster != ctx.cluster_id().await? => &storage.bases[..],
        _ => &[],
    };

    for snapshot in snapshots.iter().chain(bases) {
        match api::content(&ctx.client, &snapshot.content).await? {
            Some(live) if Content::of(&live).handle.as_ref() == Some(&snapshot.handle) => {
                let marks = expired_marks(&entry.site.id, &owner_of(entry, snapshot));
                untyped::patch(&ctx.client, &live, json!({ "metadata": marks })).await?;
            }
            // Another cluster took the snapshot. In a copy of its store, it may still need it.
            None if is_original(store, entry) && has_driver(ctx, snapshot).await? => {
                let mut taken = ledger_entry(&ctx.cluster_id().await?, entry, snapshot);
                taken.is_taken_over = true;
                record(store, entry, &taken).await?;
                import_expired(ctx, store, &entry.site.id, &entry.backup, snapshot).await?;
            }
            _ => leave(store, entry, snapshot).await?,
        }
    }
    Ok(())
}

fn expired_marks(site_id: &str, owner: &Owner) -> Value {
    json!({
        "labels": { (names::LABEL_SNAPSHOT_FOR): owner.uid, (names::LABEL_EXPIRED): "true" },
        "annotations": { (names::ANNOTATION_EXPIRED_FOR): site_id },
    })
}

/// Creates a content for a snapshot of another cluster. The expiry deletes it unless a backup names it.
pub async fn import_expired(
    ctx: &Context,
    store: &Store,
    site_id: &str,
    backup: &str,
    snapshot: &CataloguedSnapshot,
) -> Result<()> {
    let owner = Owner::backup(backup, snapshot.backup_uid.as_deref().unwrap_or_default());
    import(ctx, store, &owner, snapshot, expired_marks(site_id, &owner)).await
}

/// Creates the content of a snapshot again, with the annotation `keep-disk` if it had that.
async fn import(
    ctx: &Context,
    store: &Store,
    owner: &Owner,
    snapshot: &CataloguedSnapshot,
    mut metadata: Value,
) -> Result<()> {
    let is_kept = store.is_snapshot_kept(&snapshot.content).await;
    if is_kept.map_err(|error| Error::other("check whether a snapshot must be kept", error))? {
        metadata["annotations"][names::ANNOTATION_KEEP_DISK] =
            json!("an earlier object for this snapshot had this annotation");
    }
    staging::import(&ctx.client, owner, &snapshot.content, snapshot, &metadata).await.map(drop)
}

fn ledger_entry(cluster: &str, entry: &CatalogueEntry, snapshot: &CataloguedSnapshot) -> DiskEntry {
    let origin = entry.storage.as_ref().map_or("", |it| &it.store);
    DiskEntry::new(cluster, origin, entry.time, vec![Disk::Snapshot(snapshot.clone().into())])
}

async fn record(store: &Store, entry: &CatalogueEntry, disks: &DiskEntry) -> Result<()> {
    let file = DiskFile::of_entry(&segment(&entry.site.id), disks);
    let recorded = store.record_disks(&file, disks).await;
    recorded.map_err(|error| Error::other("record a snapshot that may remain", error))
}

/// Passes a snapshot that this cluster cannot delete on to the disk ledger.
async fn leave(store: &Store, entry: &CatalogueEntry, snapshot: &CataloguedSnapshot) -> Result<()> {
    record(store, entry, &ledger_entry("", entry, snapshot)).await?;

    let CataloguedSnapshot { driver, handle, .. } = snapshot;
    tracing::warn!(
        "cannot delete the snapshot {handle} of the expired backup {} from this cluster; if it \
         still exists, delete it in the storage system of the driver {driver}",
        entry.backup,
    );
    Ok(())
}

fn owner_of(entry: &CatalogueEntry, snapshot: &CataloguedSnapshot) -> Owner {
    Owner::backup(&entry.backup, snapshot.backup_uid.as_deref().unwrap_or_default())
}

fn is_original(store: &Store, entry: &CatalogueEntry) -> bool {
    entry.storage.as_ref().is_some_and(|storage| storage.store == store.url_digest())
}

async fn has_driver(ctx: &Context, snapshot: &CataloguedSnapshot) -> Result<bool> {
    let classes = api::classes(&ctx.client).await?.unwrap_or_default();
    Ok(classes.iter().any(|class| class["driver"] == *snapshot.driver))
}

/// Asks the drivers whether they still have the snapshots of a completed Backup. Recreates a content
/// that was deleted while its snapshot still exists.
pub async fn check(ctx: &Context, store: &Store, backup: &Backup) -> Result<Availability> {
    let status = backup.status.as_ref().filter(|status| !status.snapshots.is_empty());
    let Some(location) = status.and_then(|status| status.location.as_ref()) else {
        return Ok(Availability::Ready);
    };
    let failed = |error| {
        Error::other(format!("read the catalogue entry of Backup {}", backup.name_any()), error)
    };
    let Some(entry) = store.entry_of(location).await.map_err(failed)? else {
        return Ok(Availability::Unknown("its catalogue entry does not exist".to_owned()));
    };
    let owner = owner(backup);
    let mut result = Availability::Ready;
    for snapshot in entry.own_snapshots() {
        let found = staging::look_up(&ctx.client, &owner, snapshot).await?;
        if found == Availability::Ready
            && api::content(&ctx.client, &snapshot.content).await?.is_none()
        {
            let labels = json!({ "labels": { (names::LABEL_KEPT): entry.site.name } });
            import(ctx, store, &owner_of(&entry, snapshot), snapshot, labels).await?;
        }
        result = match (result, found) {
            (missing @ Availability::Missing(_), _) => missing,
            (_, Availability::Missing(why)) => {
                Availability::Missing(format!("PVC {}: {why}; take a new backup", snapshot.claim))
            }
            (result, Availability::Ready) => result,
            (_, unknown) => unknown,
        };
    }
    cleanup::after(ctx, &owner).await?;
    Ok(result)
}
