//! Detects that a Site is unchanged since its last backup, so that the archive can be reused.
//!
//! The archive is verified in full, like a new one, and then compared with the live objects.

use super::batch::View;
use super::decide::may_reuse_archive;
use super::decision::Job;
use super::loss::Tally;
use super::retention::verify;
use crate::cluster::Context;
use crate::cluster::objects::site_objects::Archived;
use crate::kinds::ReadVersions;
use crate::store::{CatalogueEntry, Damage, Expected, Header, Manifest, Store, StoreError};

pub struct Unchanged {
    /// The catalogue entry of the last backup.
    pub entry: CatalogueEntry,
    pub archive: ReadBack,
    pub versions: ReadVersions,
}

/// The archive that contains the objects.
pub struct ReadBack {
    pub header: Header,
    pub manifest: Manifest,
    pub tally: Tally,
}

/// Returns the last backup if the Site is unchanged. Returns `None` after a change or an error. The
/// full backup that follows runs into the same error and reports it.
pub async fn find(ctx: &Context, store: &Store, job: &Job, view: &View) -> Option<Unchanged> {
    let (last, site) = (job.last.as_ref()?, &job.header.site);
    let entry = store.entry_of(&last.location).await.ok()??;
    // Do not reuse an archive that was written with other keys or without encryption.
    if entry.site != *site || entry.keys_digest != Some(store.keys_digest()) {
        return None;
    }
    let location = entry.objects_archive();
    let expected = Expected { site: site.clone(), digest: Some(last.digest.clone()) };
    let (archive, objects) = match read_back(store, location, expected).await {
        Ok(read) => read,
        Err(error) if error.is_transient() => return None,
        // A newer release wrote the archive.
        Err(StoreError::Archive { damage: Damage::Format(_), .. }) => return None,
        Err(damage) => {
            if let Err(error) = verify::site(ctx, store, &site.id).await {
                tracing::error!("{damage}; cannot report this on the affected Backups: {error}");
            }
            return None;
        }
    };
    if !may_reuse_archive(&entry, archive.header.time, last.keep_seconds, job.header.time) {
        return None;
    }
    let View { lists, survey, kinds } = view;
    let comparison =
        objects.matches_live(lists, survey.as_deref(), kinds, &job.site_object, &job.namespaces);
    Some(Unchanged { versions: comparison.await.ok()??, entry, archive })
}

async fn read_back(
    store: &Store,
    location: &str,
    expected: Expected,
) -> Result<(ReadBack, Archived), StoreError> {
    let mut reader = store.read(location, expected).await?;
    let header = reader.header().clone();
    let (mut objects, mut tally) = (Archived::default(), Tally::default());
    while let Some(entry) = reader.next_raw().await? {
        tally.mounts.add(&entry.key, entry.object.get());
        if !entry.derived {
            tally.add(&entry.key, entry.state, entry.live.as_ref(), || entry.object());
        }
        objects.add(&entry.key, entry.live.as_ref());
    }
    Ok((ReadBack { header, manifest: reader.into_manifest()?, tally }, objects))
}
