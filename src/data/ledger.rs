//! Records the volume of a mover in the [disk ledger](crate::store::disks), before the mover may start.

use serde_json::{Value, json};

use super::job::{Direction, Transfer};
use crate::cluster::{Context, Error, Result};
use crate::store::Store;
use crate::store::disks::{Disk, DiskEntry, DiskFile, manifest_of};

/// Records a clone, or a volume that is about to be filled.
pub async fn record(ctx: &Context, store: &Store, transfer: &Transfer, live: &Value) -> Result<()> {
    let manifest = manifest_of(live.clone());
    let disks = if transfer.direction == Direction::Backup {
        vec![Disk::Copy(manifest)]
    } else if store.check_writable().is_ok() {
        vec![Disk::Volume { manifest, is_shared: false }]
    } else {
        // A restore must not wait until this cluster owns the store.
        return Ok(());
    };

    let cluster = ctx.cluster_id().await?;
    let file =
        DiskFile::of_event(&transfer.repository.site, &cluster, &json!(live["metadata"]["uid"]));
    let entry = DiskEntry::new(&cluster, &store.url_digest(), ctx.now(), disks);
    let recorded = store.record_disks(&file, &entry).await;
    match recorded.map_err(|error| Error::other("record a mover's volume", error)) {
        // A bucket that is full must not prevent a recovery. The volume is recorded once the tenant has it.
        Err(error) if transfer.direction != Direction::Backup => tracing::warn!("{error}"),
        recorded => recorded?,
    }
    Ok(())
}
