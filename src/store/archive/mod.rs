//! Archives: what lies in the store of each backup, written and read as a stream.

pub(super) mod format;
pub(super) mod reader;
pub(super) mod writer;

#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod tests;

use object_store::PutMode;

use self::format::{Archive, Header, Manifest};
pub use self::format::{FORMAT, REFERENCE_FORMAT};
use self::reader::{ArchiveReader, Expected};
use self::writer::ArchiveWriter;
use crate::store::backend::Store;
use crate::store::error::{Damage, StoreError};

impl Store {
    /// Begins an archive at this place. Nothing is seen there until it is finished, and what is
    /// there by then is not written over: that is an error.
    pub fn write(&self, location: &str, header: &Header) -> Result<ArchiveWriter, StoreError> {
        ArchiveWriter::new(self, location, header, PutMode::Create)
    }

    /// As [`Store::write`], in the place of what is there.
    pub fn rewrite(&self, location: &str, header: &Header) -> Result<ArchiveWriter, StoreError> {
        ArchiveWriter::new(self, location, header, PutMode::Overwrite)
    }

    /// Begins to read an archive. Its header is checked at once, every object as it is read, and
    /// counts and root digest at the end: nothing of it may be trusted before that.
    pub async fn read(
        &self,
        location: &str,
        expected: Expected,
    ) -> Result<ArchiveReader, StoreError> {
        ArchiveReader::open(self, location, expected).await
    }

    /// Begins to read the archive of this Backup, as [`Store::read`] does. An older one that was put in
    /// its place is told, though it may hold the same.
    pub async fn read_backup(
        &self,
        location: &str,
        expected: Expected,
        backup: &str,
    ) -> Result<ArchiveReader, StoreError> {
        let reader = self.read(location, expected).await?;
        let found = &reader.header().backup;
        if found != backup {
            let damage = Damage::OtherBackup { expected: backup.to_owned(), found: found.clone() };
            return Err(StoreError::Archive { location: location.to_owned(), damage });
        }
        Ok(reader)
    }

    /// Reads an archive to its end and keeps nothing: proves that it is whole and what it says.
    pub async fn verify(&self, location: &str, expected: Expected) -> Result<Manifest, StoreError> {
        let mut reader = self.read(location, expected).await?;
        while reader.next().await?.is_some() {}
        reader.into_manifest()
    }

    /// Reads a whole archive into memory, verified to its end.
    pub async fn load(&self, location: &str, expected: Expected) -> Result<Archive, StoreError> {
        let mut reader = self.read(location, expected).await?;
        let mut entries = vec![];
        while let Some(entry) = reader.next().await? {
            entries.push(entry);
        }
        let header = reader.header().clone();
        Ok(Archive { header, entries, manifest: reader.into_manifest()? })
    }
}
