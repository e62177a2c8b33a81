//! The last backup of a site, where an archive that is made now would hold the same: it is read to its end, as if it
//! had just been written, and the site is asked what has changed since.

use kube::{Api, ResourceExt};

use super::batch::View;
use super::claims::Claim;
use super::decide::{may_serve_again, revoked};
use super::decision::Job;
use super::lists::backups_of;
use crate::api::{Backup, ReadVersions};
use crate::cluster::objects::site_objects::Archived;
use crate::cluster::{Context, Error, Result, write_status};
use crate::store::{CatalogueEntry, Damage, Expected, Header, Manifest, Store, StoreError};

pub struct Unchanged {
    /// Of the last backup.
    pub entry: CatalogueEntry,
    pub archive: ReadBack,
    pub versions: ReadVersions,
}

/// The archive that has the objects.
pub struct ReadBack {
    pub header: Header,
    pub manifest: Manifest,
    pub claims: Vec<Claim>,
}

/// None: something has changed, or nobody can tell. What fails here is met again by whoever writes an archive, and
/// told then.
pub async fn find(ctx: &Context, store: &Store, job: &Job, view: &View) -> Option<Unchanged> {
    let (last, site) = (job.last.as_ref()?, &job.header.site);
    let entry = store.entry_of(&last.location).await.ok()??;
    // What lies readable, or under a key that was given up, must not pass for a backup under today's keys.
    if entry.site != *site || entry.keys_digest != Some(store.keys_digest()) {
        return None;
    }
    let location = entry.objects_lie_at();
    let expected = Expected { site: site.clone(), digest: Some(last.digest.clone()) };
    let (archive, objects) = match read_back(store, location, expected).await {
        Ok(read) => read,
        Err(error) if error.may_pass() => return None,
        // A newer release wrote it.
        Err(StoreError::Archive { damage: Damage::Format(_), .. }) => return None,
        Err(damage) => {
            if let Err(error) = revoke(ctx, store, &site.id, location, &damage).await {
                tracing::error!("{damage}, and its Backups cannot say so: {error}");
            }
            return None;
        }
    };
    if !may_serve_again(&entry, archive.header.time, last.keep_seconds, job.header.time) {
        return None;
    }
    let View { lists, survey, kinds } = view;
    let holds =
        objects.still_holds(lists, survey.as_deref(), kinds, &job.site_object, &job.namespaces);
    Some(Unchanged { versions: holds.await.ok()??, entry, archive })
}

async fn read_back(
    store: &Store,
    location: &str,
    expected: Expected,
) -> Result<(ReadBack, Archived), StoreError> {
    let mut reader = store.read(location, expected).await?;
    let header = reader.header().clone();
    let (mut objects, mut claims) = (Archived::default(), vec![]);
    while let Some(entry) = reader.next_raw().await? {
        if !entry.derived && Claim::is(&entry.key) {
            claims.push(Claim::of(&entry.key, &entry.object(), entry.state));
        }
        objects.add(&entry.key, entry.live.as_ref());
    }
    Ok((ReadBack { header, manifest: reader.into_manifest()?, claims }, objects))
}

/// Takes `Verified` back from every Backup whose objects lie in this archive.
async fn revoke(
    ctx: &Context,
    store: &Store,
    id: &str,
    location: &str,
    damage: &StoreError,
) -> Result<()> {
    let entries = store.backups_of(id).await;
    let mut entries = entries.map_err(|error| Error::answer("read the catalogue", error))?;
    entries.retain(|entry| entry.objects_lie_at() == location);
    let mut backups: Vec<Backup> =
        backups_of(ctx, id).await?.into_iter().filter_map(|b| b.0.ok()).collect();
    // The newest one last: by it the next attempt finds what a crash has left undone.
    backups.sort_by_key(|backup| (backup.creation_timestamp(), backup.name_any()));
    let api: Api<Backup> = Api::all(ctx.client.clone());
    for backup in backups.iter().filter(|backup| backup.is_verified()) {
        let Some(old) = &backup.status else { continue };
        if entries.iter().any(|entry| Some(&entry.location) == old.location.as_ref()) {
            let (status, note) = revoked(old, damage, ctx.now());
            write_status(&api, backup, Some(old), &status, false).await?;
            ctx.record_event(backup, &note).await;
        }
    }
    Ok(())
}
