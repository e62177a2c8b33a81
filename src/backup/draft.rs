//! An archive that waits for its snapshots and copies. After a restart, it is read back from the store,
//! because a new one would have later objects than the snapshots have files.

use std::time::Duration;

use super::claim::Claim;
use super::contents::Inventory;
use super::decision::Job;
use super::facts::Facts;
use super::loss::Tally;
use crate::cluster::objects::discovery::Kinds;
use crate::cluster::objects::site_objects::SiteContent;
use crate::cluster::{Context, Error, Result};
use crate::kinds::{BackupStatus, ChangedObjects, ReadVersions};
use crate::store::{
    CatalogueEntry, Contents, Expected, Store, StoreError, Written, catalogue, layout,
};

pub const KINDS_MAX_AGE: Duration = Duration::from_secs(60);

/// An archive that is written, but not yet verified or in the catalogue.
pub struct Draft {
    pub job: Job,
    pub entry: CatalogueEntry,
    pub written: Written,
    pub read: CollectedSite,
    pub same_as: Option<String>,
    /// Whether an earlier attempt has added it to the catalogue just before a crash.
    pub is_published: bool,
}

pub struct CollectedSite {
    pub tally: Tally,
    pub versions: ReadVersions,
    pub changed: ChangedObjects,
    pub contents: Option<Contents>,
    pub content_digest: Option<String>,
}

impl Draft {
    /// Deletes the archive of a Backup that has failed. It would otherwise outlive the Site's backups.
    pub async fn discard(self, store: &Store) {
        if !self.is_published
            && let Err(error) = store.delete_archive(&self.written.location).await
        {
            tracing::warn!("cannot delete the archive of a failed Backup: {error}");
        }
    }

    pub fn claims(&self) -> &[Claim] {
        &self.read.tally.claims
    }

    /// Adds to a Backup's status what [`Draft::resume`] cannot read from the archive.
    pub fn record(&self, status: &mut BackupStatus) {
        status.resource_versions = Some(self.read.versions.clone());
        status.changed_objects = Some(self.read.changed.clone()).filter(|it| it.count > 0);
    }

    /// Returns the archive that belongs to the Backup's snapshots and copies, unless it is missing or damaged.
    pub async fn resume(
        ctx: &Context,
        store: &Store,
        facts: &Facts,
        job: &Job,
    ) -> Result<Option<Self>> {
        let status = facts.backup.status.clone().unwrap_or_default();
        // Copies are always planned after the archive.
        let has_copies = status.data.iter().any(|data| !data.copies.is_empty());
        if !has_copies && (status.snapshots.is_empty() || status.resource_versions.is_none()) {
            return Ok(None);
        }

        let kinds = ctx.kinds(KINDS_MAX_AGE).await?;
        match read_back(store, job.clone(), status, &kinds).await {
            Ok(draft) => Ok(draft),
            Err(error) if error.is_transient() => {
                Err(Error::other("read the archive of a running Backup", error))
            }
            Err(error) => {
                tracing::warn!("cannot continue with the archive of a running Backup: {error}");
                Ok(None)
            }
        }
    }
}

async fn read_back(
    store: &Store,
    mut job: Job,
    status: BackupStatus,
    kinds: &Kinds,
) -> Result<Option<Draft>, StoreError> {
    let site = job.header.site.clone();
    let sizes = store.file_sizes(&layout::site_directory(&site.id)).await?;
    let newest = sizes.keys().rfind(|it| layout::are_of_one_backup(it, &job.entry.location));
    let Some(location) = newest.cloned() else { return Ok(None) };

    let mut reader = store.read(&location, Expected { site, digest: None }).await?;
    let requested = status
        .snapshots
        .iter()
        .filter(|it| it.handle.is_some())
        .filter_map(|it| it.start_time)
        .max();
    // An attempt from before a retake may have left its archive.
    if requested.is_some_and(|time| reader.header().time < time) {
        return Ok(None);
    }

    let mut referred = None;
    let mut tally = Tally::default();
    let mut inventory = Inventory::default();
    let mut content = SiteContent::default();
    while let Some(entry) = reader.next().await? {
        referred = referred.or_else(|| reader.referred_backup());
        let Some(live) = &entry.live else { return Ok(None) };
        tally.mounts.add(&entry.key, live.get());
        if !entry.derived {
            inventory.add(&entry.key, &entry.object, kinds);
            content.add(&entry.key, &live.read().unwrap_or_default());
            tally.add(&entry.key, entry.state, Some(live), || entry.object.clone());
        }
    }

    job.header.time = reader.header().time;
    job.entry.time = job.header.time;
    job.entry.location.clone_from(&location);
    let (objects_location, same_as) = referred.unzip();
    let size =
        sizes.get(objects_location.as_ref().unwrap_or(&location)).copied().unwrap_or_default();
    let format = if same_as.is_some() { catalogue::REFERENCE_FORMAT } else { catalogue::FORMAT };
    // The keys may have changed with the restart. Without their digest, no later backup refers to this archive.
    let entry = CatalogueEntry {
        format: format.to_owned(),
        bytes: size,
        objects_location,
        ..job.entry.clone()
    };

    let read = CollectedSite {
        tally,
        versions: status.resource_versions.unwrap_or_default(),
        changed: status.changed_objects.unwrap_or_default(),
        contents: Some(inventory.finish()),
        content_digest: job.saves_changes.then(|| content.finish().to_string()),
    };
    let is_published = store.entry_of(&location).await?.is_some();
    let written = Written { location, size, manifest: reader.into_manifest()? };
    Ok(Some(Draft { job, entry, written, read, same_as, is_published }))
}
