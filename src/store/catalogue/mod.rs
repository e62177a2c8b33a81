//! The catalogue: a small entry next to each archive, so that the backups of all sites can be
//! listed from the store alone.

pub(crate) mod data;
pub(super) mod entry;
pub(super) mod newest;
pub(super) mod retention;
mod sealed;
pub mod sets;
pub(super) mod site_archives;
pub(super) mod storage;
pub(super) mod tiers;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use serde_json::Value;

use self::entry::{CatalogueEntry, SUPPORTED_FORMATS};
pub use self::entry::{DATA_FORMAT, FORMAT, PARTIAL_FORMAT, REFERENCE_FORMAT, SNAPSHOT_FORMAT};
use crate::store::archive::format::Signature;
use crate::store::backend::Store;
use crate::store::error::{Damage, StoreError};
use crate::store::error_hints::is_archived;
use crate::store::layout;

const MAX_IN_FLIGHT: usize = 32;

#[derive(Debug, Default)]
pub struct Listing {
    /// The backups, oldest first.
    pub entries: Vec<CatalogueEntry>,
    pub refused: Vec<StoreError>,
}

impl Store {
    /// Adds an archive to the catalogue. Call it after the archive has been verified. Entries are
    /// never overwritten, so a different existing entry is an error.
    pub async fn add_to_catalogue(&self, entry: &CatalogueEntry) -> Result<(), StoreError> {
        let path = Path::from(layout::catalogue_entry(&entry.location));
        let entry = self.sealed(entry)?;
        let mut value = serde_json::to_value(&entry).expect("an entry is serializable");
        let statement = CatalogueEntry::statement(&value);
        self.keys.sign_into(&mut value, &statement);
        let text = Bytes::from(format!("{value:#}\n"));
        self.create(&path, text.clone()).await?;
        // The entry may already exist, from a request whose response was lost or from another
        // writer.
        if self.get(&path).await?.is_some_and(|stored| stored == text) {
            return Ok(());
        }
        Err(self.write_error(format!("a different catalogue entry already exists at {path}")))
    }

    /// Returns the backups of the site with this ID, oldest first. Unreadable entries are logged
    /// and skipped, and their archives stay in the store.
    pub async fn backups_of(&self, site_id: &str) -> Result<Vec<CatalogueEntry>, StoreError> {
        let found = self.listing(&layout::site_directory(site_id)).await?.log_rejected();
        Ok(found.into_iter().filter(|entry| entry.site.id == site_id).collect())
    }

    /// Returns the entries of the site with this ID, and an error for each rejected entry.
    pub async fn listing_of(&self, site_id: &str) -> Result<Listing, StoreError> {
        let mut found = self.listing(&layout::site_directory(site_id)).await?;
        found.entries.retain(|entry| entry.site.id == site_id);
        Ok(found)
    }

    /// Returns the backups of all sites, oldest first. Unreadable entries are logged and skipped.
    pub async fn all_backups(&self) -> Result<Vec<CatalogueEntry>, StoreError> {
        Ok(self.listing(layout::SITES).await?.log_rejected())
    }

    /// Returns the entries that match `wanted`, and an error for each rejected entry. It filters
    /// while reading, because a fleet of 10,000 sites has hundreds of thousands of entries.
    pub async fn catalogue_of(
        &self,
        wanted: impl Fn(&CatalogueEntry) -> bool + Send + Sync,
    ) -> Result<Listing, StoreError> {
        let mut entries = vec![];
        let mut take = |entry| {
            if wanted(&entry) {
                entries.push(entry);
            }
        };
        let refused = self.each_entry(layout::SITES, &mut take).await?;
        Ok(Listing::of(entries, refused))
    }

    pub async fn listing(&self, directory: &str) -> Result<Listing, StoreError> {
        let mut entries = vec![];
        let refused = self.each_entry(directory, &mut |entry| entries.push(entry)).await?;
        Ok(Listing::of(entries, refused))
    }

    /// Passes each entry below this directory to `take`, in any order. Returns the errors of the
    /// rejected entries.
    async fn each_entry(
        &self,
        directory: &str,
        take: &mut (dyn FnMut(CatalogueEntry) + Send),
    ) -> Result<Vec<StoreError>, StoreError> {
        let (mut refused, mut empty) = (vec![], true);
        let files = self.objects.list(Some(&Path::from(directory)));
        let mut entries = files
            .map_err(|error| self.unreadable(error))
            .map_ok(|file| self.entry_at(file.location))
            .try_buffer_unordered(MAX_IN_FLIGHT);
        while let Some(read) = entries.try_next().await? {
            empty &= read.is_none();
            match read {
                Some(Ok(entry)) => take(entry),
                Some(Err(error)) => refused.push(error),
                None => {}
            }
        }
        if empty {
            self.check_available().await?;
        }
        Ok(refused)
    }

    /// Reads the entry at this path. Returns `None` if the file is not an entry or was deleted
    /// after it was listed.
    async fn entry_at(
        &self,
        path: Path,
    ) -> Result<Option<Result<CatalogueEntry, StoreError>>, StoreError> {
        let location = path.as_ref();
        if !location.ends_with(".json") {
            return Ok(None);
        }
        let bad = |damage| StoreError::Entry { location: location.to_owned(), damage };
        let bytes = match self.get_raw(&path).await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(None),
            Err(error) if is_archived(&error) => return Ok(Some(Err(bad(Damage::Archived)))),
            Err(error) => return Err(self.unreadable(error)),
        };
        let parse = |store: &Self| store.entry(location, &bytes);
        Ok(Some(self.parse_signed(location, &bytes, parse).await?.map_err(bad)))
    }

    /// Reads the catalogue entry of this archive, if it exists.
    pub async fn entry_of(&self, archive: &str) -> Result<Option<CatalogueEntry>, StoreError> {
        let path = Path::from(layout::catalogue_entry(archive));
        self.entry_at(path).await?.transpose()
    }

    pub(in crate::store) fn entry(
        &self,
        location: &str,
        bytes: &[u8],
    ) -> Result<CatalogueEntry, Damage> {
        let corrupt = |error: serde_json::Error| Damage::Corrupt(error.to_string());
        let mut value: Value = serde_json::from_slice(bytes).map_err(corrupt)?;
        let format = value["format"].as_str().unwrap_or_default();
        if !SUPPORTED_FORMATS.contains(&format) {
            return Err(Damage::UnknownEntry(format.to_owned()));
        }
        let signature = value.as_object_mut().and_then(|fields| fields.remove("signature"));
        let signature: Option<Signature> =
            signature.map(serde_json::from_value).transpose().map_err(corrupt)?;
        self.keys.check(&CatalogueEntry::statement(&value), signature.as_ref())?;
        let entry: CatalogueEntry = serde_json::from_value(value).map_err(corrupt)?;
        // Reject a validly signed entry that was copied from another location.
        let directory = format!("{}/", layout::site_directory(&entry.site.id));
        let of = layout::catalogue_entry(&entry.location);
        if of != location || !entry.location.starts_with(&directory) {
            return Err(Damage::Misplaced(entry.location));
        }
        Ok(entry)
    }
}

impl Listing {
    fn of(mut entries: Vec<CatalogueEntry>, mut refused: Vec<StoreError>) -> Self {
        refused.sort_by_cached_key(ToString::to_string);
        entries.sort_by(|a, b| (a.time, &a.location).cmp(&(b.time, &b.location)));
        Self { entries, refused }
    }

    fn append(&mut self, other: Self) {
        self.entries.extend(other.entries);
        self.refused.extend(other.refused);
    }

    /// Logs the rejected entries and returns the valid ones.
    fn log_rejected(self) -> Vec<CatalogueEntry> {
        for error in &self.refused {
            tracing::warn!("skipping a catalogue entry: {error}");
        }
        self.entries
    }
}
