//! Keeps the disks in the ledger whose objects have vanished without being deleted, as after a rollback of etcd.
//!
//! Such a rollback ends the leader's term, so this runs once in each, before anything is forgotten.

use kube::ResourceExt as _;

use super::act::record;
use super::decide::vanished;
use super::observe::{failed, live};
use crate::cluster::runtime::own_lists::backups;
use crate::cluster::{Context, Result};
use crate::kinds::Time;
use crate::store::Store;
use crate::store::disks::DiskFile;

/// `files` are this cluster's, except for those of the volumes that it has.
pub async fn keep(ctx: &Context, store: &Store, files: Vec<DiskFile>, term: Time) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }

    let entries = store.disk_entries(files).await.map_err(failed)?.good;
    let created = backups(ctx, |it| Some(Time::from(&it.creation_timestamp()?))).await?;
    let newest_backup = created.into_iter().filter(|it| *it < term).max();

    for (site, entry) in vanished(&live(ctx, store).await?, &entries, newest_backup) {
        record(store, &site, &entry).await?;
    }
    Ok(())
}
