//! Keeps the `Verified` condition consistent with the backup store. It becomes false if the archive
//! cannot be read with the current keys, or if a snapshot or stored data is missing. It becomes true
//! when that is repaired.

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};
use serde_json::json;

use crate::backup::decide::reverified;
use crate::backup::saved_files::saved_files;
use crate::backup::snapshots::lifetime as snapshots;
use crate::cluster::runtime::own_lists::{PAGE, backups_of};
use crate::cluster::{Context, During, Error, Pages, Result, patch_site_status, write_status};
use crate::kinds::{Backup, DataCopy, LastBackup, Reason, Site};
use crate::snapshots::staging::Availability;
use crate::store::{Damage, Expected, Identity, Store, StoreError};

const MAX_IN_FLIGHT: usize = 8;

/// Checks every completed Backup. Archives are read in full only if a quick check fails.
pub async fn all(ctx: &Context, store: &Store) -> Result<()> {
    let api: Api<DeserializeGuard<Backup>> = Api::all(ctx.client.clone());
    let (mut pages, mut doubtful) = (Pages::of(PAGE), BTreeSet::new());
    while let Some(page) = pages.read(&api).await.during("list Backups")? {
        let backups = page.into_iter().filter_map(|backup| backup.0.ok());
        let checks = backups.map(|backup| async move {
            let (location, expected) = archive_of(&backup)?;
            let id = expected.site.id.clone();
            let is_sound = backup.is_verified()
                && passes_quick_check(store, &location, expected).await
                && matches!(snapshots::check(ctx, store, &backup).await, Ok(Availability::Ready));
            (!is_sound).then_some(id)
        });
        let checks: Vec<_> = checks.collect();
        let found: Vec<_> = stream::iter(checks).buffer_unordered(MAX_IN_FLIGHT).collect().await;
        doubtful.extend(found.into_iter().flatten());
    }
    // A failure for one Site must not stop the others.
    let mut result = Ok(());
    for id in doubtful {
        result = result.and(site(ctx, store, &id).await);
    }
    result
}

/// Checks the entry's signature and the archive's key and size, without a full read.
async fn passes_quick_check(store: &Store, location: &str, expected: Expected) -> bool {
    let Ok(Some(entry)) = store.entry_of(location).await else { return false };
    store.read(location, expected).await.is_ok()
        && store.size_of(entry.objects_archive()).await == Some(entry.bytes)
        && matches!(store.data_damage(&entry.site.id, &entry.data).await, Ok(None))
}

/// Returns the archive of a Backup that is or once was verified.
fn archive_of(backup: &Backup) -> Option<(String, Expected)> {
    let status = backup.status.as_ref()?;
    if !backup.is_verified() && backup.damage().is_none() {
        return None;
    }
    let site = status.site.clone()?;
    let site = Identity { name: site.name, uid: site.uid?, id: site.id? };
    Some((status.location.clone()?, Expected { site, digest: status.digest.clone() }))
}

/// Reads the archives of all of a Site's Backups in full. Backups can share an archive, so damage
/// to one may affect the others.
pub async fn site(ctx: &Context, store: &Store, id: &str) -> Result<()> {
    let api: Api<Backup> = Api::all(ctx.client.clone());
    let mut backups: Vec<Backup> =
        backups_of(ctx, id).await?.into_iter().filter_map(|backup| backup.0.ok()).collect();
    // Go from oldest to newest. After a crash the newest Backup is still `Verified`, so the next
    // backup finds the damage again.
    backups.sort_by_key(|backup| {
        (backup.status.as_ref().and_then(|s| s.completion_time), backup.name_any())
    });
    for backup in &mut backups {
        let (Some((location, expected)), Some(old)) = (archive_of(backup), &backup.status) else {
            continue;
        };
        let read = async {
            let mut reader = store.read_backup(&location, expected, &backup.name_any()).await?;
            while reader.next_raw().await?.is_some() {}
            reader.into_manifest()?;
            match store.entry_of(&location).await? {
                Some(entry) => store.data_damage(id, &entry.data).await,
                None => Ok(None),
            }
        };
        let damage = match read.await {
            Err(error) if error.is_transient() => {
                return Err(Error::other(
                    format!("verify the backups of the Site with ID {id}"),
                    error,
                ));
            }
            // A newer release wrote the archive.
            Err(StoreError::Archive { damage: Damage::Format(_), .. }) => continue,
            Err(damage) => Some((Reason::ArchiveInvalid, damage.to_string())),
            Ok(Some(why)) => Some((Reason::DataDamaged, why)),
            Ok(None) => match snapshots::check(ctx, store, backup).await? {
                Availability::Ready => None,
                Availability::Missing(why) => Some((Reason::SnapshotMissing, why)),
                Availability::Unknown(why) => {
                    tracing::warn!(
                        "cannot check the snapshots of Backup {}: {why}",
                        backup.name_any()
                    );
                    continue;
                }
            },
        };
        if let Some((status, event)) = reverified(old, damage, ctx.now()) {
            write_status(&api, backup, Some(old), &status, false).await?;
            ctx.record_event(backup, &event).await;
            backup.status = Some(status);
        }
    }
    correct_last_backup(ctx, backups).await
}

/// Points the Site's `lastBackup` at the newest Backup that is still verified. `backups` must be
/// sorted by time.
async fn correct_last_backup(ctx: &Context, mut backups: Vec<Backup>) -> Result<()> {
    backups.retain(|backup| backup.safety_of().is_none());
    let Some(newest) = backups.last() else { return Ok(()) };
    let name = &newest.spec.site_ref.name.clone();
    let sites: Api<Site> = Api::all(ctx.client.clone());
    let site = sites.get_opt(name).await.during(format!("read Site {name}"))?;
    let id = archive_of(newest).map(|(_, expected)| expected.site.id);
    let Some(site) = site.filter(|site| id.is_none_or(|id| id == site.spec.id)) else {
        return Ok(());
    };
    backups.retain(|it| {
        it.status.iter().filter_map(|it| it.completion_time).all(|time| site.history().owns(time))
    });
    let current = site.status.as_ref().and_then(|status| status.last_backup.as_ref());
    // The last backup was taken just now, or exists only in the store.
    if current.is_some_and(|current| backups.iter().all(|it| it.name_any() != current.name)) {
        return Ok(());
    }
    let good = backups.iter().rfind(|backup| backup.is_verified()).and_then(|backup| {
        let status = backup.status.as_ref()?;
        let (verified_time, objects) = (status.completion_time?, status.objects?);
        Some(LastBackup { name: backup.name_any(), verified_time, objects })
    });
    if good.as_ref() == current {
        return Ok(());
    }
    let verified = backups.iter().rfind(|backup| backup.is_verified());
    let copies = verified
        .and_then(|it| it.status.as_ref()?.data.as_ref())
        .into_iter()
        .flat_map(|it| &it.copies);
    let stored: Vec<_> = copies.filter_map(DataCopy::stored_volume).collect();
    let files = verified.and_then(|it| saved_files(&site.spec, it.status.as_ref()?));
    let stored = Some(stored).filter(|all| !all.is_empty());
    let status = json!({ "lastBackup": good, "storedVolumes": stored, "savedFiles": files });
    patch_site_status(&ctx.client, name, &site.uid().unwrap_or_default(), status).await
}
