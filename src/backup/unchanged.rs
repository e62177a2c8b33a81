//! The last backup of a site, where an archive that is made now would hold the same: it is read to its end, as if it
//! had just been written, and the site is asked what has changed since.

use super::batch::View;
use super::decide::may_serve_again;
use super::decision::Job;
use super::loss::Tally;
use super::retention::verify;
use crate::api::ReadVersions;
use crate::cluster::Context;
use crate::cluster::objects::site_objects::Archived;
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
    pub tally: Tally,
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
            if let Err(error) = verify::site(ctx, store, &site.id).await {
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
    let (mut objects, mut tally) = (Archived::default(), Tally::default());
    while let Some(entry) = reader.next_raw().await? {
        if !entry.derived {
            tally.add(&entry.key, entry.state, entry.live.as_ref(), || entry.object());
        }
        objects.add(&entry.key, entry.live.as_ref());
    }
    Ok((ReadBack { header, manifest: reader.into_manifest()?, tally }, objects))
}
