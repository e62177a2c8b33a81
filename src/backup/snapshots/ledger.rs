//! Records the snapshots of a Backup in the [disk ledger](crate::store::disks).

use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::cluster::{Context, Result};
use crate::kinds::{Backup, SnapshotStatus, Time};
use crate::snapshots::objects::taken;
use crate::store::disks::{Disk, DiskEntry, DiskFile};
use crate::store::layout::segment;
use crate::store::{Store, StoreError};

/// Notes that a volume gets snapshots. Only the first Backup of a volume writes that. Returns why it has failed.
pub async fn announce(
    ctx: &Context,
    store: &Store,
    backup: &Backup,
    snapshot: &SnapshotStatus,
) -> Result<Option<String>> {
    let request = Disk::Requested { volume_handle: snapshot.volume_handle.clone() };
    let recorded = record(store, &ctx.cluster_id().await?, backup, request).await;
    Ok(recorded.err().map(|error| error.to_string()))
}

/// Records a snapshot that has just got its handle. A failure must not delay the hooks that unlock a database.
pub async fn record_taken(
    ctx: &Context,
    store: &Store,
    backup: &Backup,
    claim: &str,
    content: &Value,
) -> Result<()> {
    let Some(snapshot) = taken(claim, content) else { return Ok(()) };
    let recorded =
        record(store, &ctx.cluster_id().await?, backup, Disk::Snapshot(snapshot.into())).await;
    if let Err(error) = recorded {
        tracing::warn!(claim, "the disk ledger names a snapshot only by its volume: {error}");
    }
    Ok(())
}

async fn record(
    store: &Store,
    cluster: &str,
    backup: &Backup,
    disk: Disk,
) -> Result<(), StoreError> {
    let id = backup.status.as_ref().and_then(|it| it.site.as_ref()?.id.as_deref());
    let Some((id, created)) = id.zip(backup.creation_timestamp()) else { return Ok(()) };

    let file = DiskFile::of_event(&segment(id), cluster, &json!([store.url_digest(), disk]));
    if store.has_disk_file(&file).await? {
        return Ok(());
    }
    let entry = DiskEntry::new(cluster, &store.url_digest(), Time::from(&created), vec![disk]);
    store.record_disks(&file, &entry).await
}
