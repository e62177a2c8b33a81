//! Reads earlier states: those of replicated databases for restores and rollbacks, and the deletions
//! from before the period of an undo.

use std::collections::HashSet;

use super::archives::Archives;
use super::facts::{Origin, Version};
use crate::cluster::Context;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::rules_of;
use crate::kinds::Time;
use crate::store::{CatalogueEntry, Expected, Identity, Store, StoreError, journal, layout};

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

    let (versions, invalid) =
        read(store, site, &files, |file| file.time >= since, is_wanted).await?;
    for error in invalid {
        tracing::warn!(%error, "skipping a file of the journal");
    }
    Ok(versions)
}

/// Returns the deletions in some files of the journal, and the errors of those that are invalid.
pub async fn read(
    store: &Store,
    site: &Identity,
    files: &[journal::BinFile],
    wants_file: impl Fn(&journal::BinFile) -> bool,
    wants_object: impl Fn(&ObjectKey) -> bool,
) -> Result<(Vec<Version>, Vec<StoreError>), StoreError> {
    let mut archives = Archives::default();
    let mut invalid = vec![];
    for file in files {
        if file.content != journal::JOURNAL || !wants_file(file) {
            continue;
        }
        let site = Identity { uid: file.site_uid.clone(), ..site.clone() };
        let expected = Expected { site, digest: None };
        match archives.read(store, &file.location, expected, Origin::Deletion, &wants_object).await
        {
            Err(error) if error.is_transient() => return Err(error),
            read => invalid.extend(read.err()),
        }
    }
    Ok((archives.versions, invalid))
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
pub async fn deleted_before(
    store: &Store,
    site: &Identity,
    files: &[journal::BinFile],
    versions: &[Version],
    since: Time,
) -> Result<(Vec<Version>, Vec<StoreError>), StoreError> {
    let saved = || versions.iter().filter(|it| it.origin == Origin::Backup);
    let keys: HashSet<&ObjectKey> = saved().map(|it| &it.key).collect();
    let period = saved().map(|it| it.seen).min().unwrap_or(since)..since;

    let is_in_period = |file: &journal::BinFile| period.contains(&file.time);
    let (mut deleted, invalid) =
        read(store, site, files, is_in_period, |key| keys.contains(key)).await?;
    // The time in a file's name is not signed.
    deleted.retain(|it| it.seen < since);
    Ok((deleted, invalid))
}

/// Removes the backups' versions of the objects whose deletion is in `files`. Returns the errors of
/// the files that are invalid.
pub async fn remove_outdated(
    store: &Store,
    site: &Identity,
    files: &[journal::BinFile],
    versions: &mut Vec<Version>,
) -> Result<Vec<StoreError>, StoreError> {
    let saved = versions.iter().filter(|it| it.origin == Origin::Backup);
    let keys: HashSet<&ObjectKey> = saved.map(|it| &it.key).collect();
    let (deleted, invalid) =
        read(store, site, files, |_| !keys.is_empty(), |key| keys.contains(key)).await?;

    let uids: HashSet<&String> = deleted.iter().map(|it| &it.instance.uid).collect();
    versions.retain(|it| it.origin != Origin::Backup || !uids.contains(&it.instance.uid));
    Ok(invalid)
}
