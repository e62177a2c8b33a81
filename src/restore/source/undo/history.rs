//! Reads earlier states: those of replicated databases for restores and rollbacks, and the deletions
//! from before the period of an undo.

use std::collections::HashSet;

use super::archives::Archives;
use super::facts::{Origin, Version};
use crate::cluster::Context;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::rules_of;
use crate::kinds::Time;
use crate::store::{CatalogueEntry, Expected, Identity, Store, StoreError, bin, layout};

fn is_wanted(key: &ObjectKey) -> bool {
    key.is_pvc() || rules_of(key).replication.is_some()
}

/// Returns the deleted databases and PVCs in the journal, oldest first. An invalid file is skipped,
/// which leaves the caller without the evidence that it needs.
pub async fn deleted_since(
    ctx: &Context,
    store: &Store,
    site: &Identity,
    since: Time,
) -> Result<Vec<Version>, StoreError> {
    ctx.journal.settled().await;
    let files = store.bin_files(&layout::site_directory(&site.id)).await?;

    let mut archives = Archives::default();
    for file in files.into_iter().filter(|it| it.content == bin::JOURNAL && it.time >= since) {
        let expected =
            Expected { site: Identity { uid: file.site_uid, ..site.clone() }, digest: None };
        match archives.read(store, &file.location, expected, Origin::Deletion, is_wanted).await {
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => tracing::warn!(%error, "skipping a file of the journal"),
            Ok(()) => {}
        }
    }
    Ok(archives.versions)
}

/// Returns the databases and PVCs in a backup.
pub async fn in_backup(store: &Store, backup: &CatalogueEntry) -> Result<Vec<Version>, StoreError> {
    let expected = Expected { site: backup.site.clone(), digest: Some(backup.digest.clone()) };
    let mut archives = Archives::default();
    archives.read(store, &backup.location, expected, Origin::Backup, is_wanted).await?;
    Ok(archives.versions)
}

/// Returns the deletions of the backups' objects between those backups and `since`, and the errors
/// of the files that are invalid.
pub(super) async fn deleted_before(
    store: &Store,
    site: &Identity,
    files: &[bin::BinFile],
    versions: &[Version],
    since: Time,
) -> Result<(Vec<Version>, Vec<StoreError>), StoreError> {
    let saved = || versions.iter().filter(|it| it.origin == Origin::Backup);
    let keys: HashSet<&ObjectKey> = saved().map(|it| &it.key).collect();
    let period = saved().map(|it| it.seen).min().unwrap_or(since)..since;

    let mut archives = Archives::default();
    let mut invalid = vec![];
    for file in files {
        if !period.contains(&file.time) {
            continue;
        }
        let expected = Expected { site: site.clone(), digest: None };
        let is_saved = |key: &ObjectKey| keys.contains(key);
        match archives.read(store, &file.location, expected, Origin::Deletion, is_saved).await {
            Err(error) if error.is_transient() => return Err(error),
            read => invalid.extend(read.err()),
        }
    }

    // The time in a file's name is not signed.
    archives.versions.retain(|it| it.seen < since);
    Ok((archives.versions, invalid))
}
