//! Lists a site's files in the store and deletes expired archives.

use object_store::path::Path;
use object_store::{ObjectStoreExt, PutMode};

use super::Listing;
use crate::kinds::Time;
use crate::store::backend::{Store, upload};
use crate::store::error::StoreError;
use crate::store::layout::{self, ARCHIVE_SUFFIX};

const EXPIRED: &str = ".expired";

#[derive(Debug, Default)]
pub struct SiteArchives {
    pub listing: Listing,
    pub files: Vec<ArchiveFile>,
    /// The locations of the archives that are marked for deletion.
    pub expired: Vec<String>,
    /// The size of all files in the directory itself.
    pub bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveFile {
    pub location: String,
    pub size: u64,
    /// The modification time, on the store's clock.
    pub modified: Time,
}

impl ArchiveFile {
    /// Returns the part of the location that all attempts of one Backup share: its name and UID.
    pub fn backup(&self) -> Option<&str> {
        layout::backup_of(&self.location)
    }
}

impl SiteArchives {
    /// Whether the site has no backup files, including incomplete ones.
    pub fn is_empty(&self) -> bool {
        let Self { listing, files, expired, .. } = self;
        files.is_empty()
            && expired.is_empty()
            && listing.entries.is_empty()
            && listing.refused.is_empty()
    }
}

fn expired_mark(archive: &str) -> Path {
    Path::from(format!("{archive}{EXPIRED}"))
}

impl Store {
    pub async fn site_directories(&self) -> Result<Vec<String>, StoreError> {
        let found = self.list_directory(layout::SITES).await?;
        Ok(found.common_prefixes.into_iter().map(|path| path.to_string()).collect())
    }

    pub async fn site_archives(&self, directory: &str) -> Result<SiteArchives, StoreError> {
        self.with_files(directory, self.listing(directory).await?).await
    }

    /// Adds the archives and marks of a directory to its entries.
    pub async fn with_files(
        &self,
        directory: &str,
        listing: Listing,
    ) -> Result<SiteArchives, StoreError> {
        let mut archives = SiteArchives { listing, ..SiteArchives::default() };
        for file in self.list_directory(directory).await?.objects {
            let location = file.location.to_string();
            archives.bytes += file.size;
            if let Some(archive) = location.strip_suffix(EXPIRED) {
                archives.expired.push(archive.to_owned());
            } else if location.ends_with(ARCHIVE_SUFFIX) {
                let modified = file.last_modified.into();
                archives.files.push(ArchiveFile { location, size: file.size, modified });
            }
        }
        Ok(archives)
    }

    /// The size of a file in bytes, if it exists and the store responds.
    pub async fn size_of(&self, location: &str) -> Option<u64> {
        self.objects.head(&Path::from(location)).await.ok().map(|file| file.size)
    }

    /// Lists the archives of Apps that changed after the last backup of a lost namespace of this
    /// site.
    pub async fn newer_apps(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let found = self.list_directory(&format!("{directory}/{}", layout::LATE)).await?;
        Ok(found.objects.into_iter().map(|file| file.location.to_string()).collect())
    }

    /// Deletes an archive permanently. A marker file lets the next scan finish the deletion after a
    /// crash.
    pub async fn delete_archive(&self, archive: &str) -> Result<(), StoreError> {
        self.mark_expired(archive).await?;
        self.delete_marked_archive(archive).await
    }

    /// Returns the size of each file in a directory, by location.
    pub async fn file_sizes(
        &self,
        directory: &str,
    ) -> Result<std::collections::BTreeMap<String, u64>, StoreError> {
        let files = self.list_directory(directory).await?.objects;
        Ok(files.into_iter().map(|it| (it.location.to_string(), it.size)).collect())
    }

    pub async fn mark_expired(&self, archive: &str) -> Result<(), StoreError> {
        self.check_writable()?;
        let mark = expired_mark(archive);
        let write = upload::put(&*self.objects, &mark, "{}\n".into(), PutMode::Overwrite);
        write.await.map(drop).map_err(|error| self.unwritable(error))
    }

    pub async fn unmark_expired(&self, archive: &str) -> Result<(), StoreError> {
        self.delete_if_exists(&expired_mark(archive)).await
    }

    /// Deletes a marked archive. The catalogue entry is deleted first, so that no entry ever lacks
    /// its archive.
    pub async fn delete_marked_archive(&self, archive: &str) -> Result<(), StoreError> {
        self.delete_if_exists(&Path::from(layout::catalogue_entry(archive))).await?;
        self.delete_if_exists(&Path::from(archive)).await?;
        self.delete_retention(archive).await?;
        self.unmark_expired(archive).await
    }
}
