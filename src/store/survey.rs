//! Finds out what an earlier installation has left in a store, without reading the whole catalogue.

use std::sync::Arc;

use super::archive::reader::Expected;
use super::backend::Store;
use super::documents::policies::StoredPolicy;
use super::error::{Damage, StoreError};
use super::layout;
use crate::kinds::{Time, names};

/// The search for a recent backup ends after this many Sites with backups.
const SAMPLED_SITES: usize = 20;

#[derive(Debug, Default)]
pub struct Survey {
    /// The number of Site IDs that have backups or a journal.
    pub sites: usize,
    /// The result of reading a recent backup with the store's keys, if there is one.
    pub sample: Option<Sample>,
    /// The last version of the DeletionPolicy `default`.
    pub policy: Option<StoredPolicy>,
}

#[derive(Debug)]
pub enum Sample {
    Readable,
    /// It can be restored once it is signed.
    Unsigned,
    /// It was signed or encrypted with another key.
    OtherKeys(StoreError),
    Damaged(StoreError),
}

impl Store {
    pub async fn survey(&self) -> Result<Survey, StoreError> {
        let sites = self.list_directory(layout::SITES).await?.common_prefixes;

        let mut entries = vec![];
        for site in &sites {
            entries.extend(self.newest_archive(site.as_ref()).await?);
            if entries.len() == SAMPLED_SITES {
                break;
            }
        }

        let sample = match entries.iter().max() {
            Some((_, archive)) => Some(self.sample(archive).await?),
            None => None,
        };

        let policy = self.last_policy(names::DEFAULT_POLICY).await?;
        Ok(Survey { sites: sites.len(), sample, policy })
    }

    /// Returns the time and the archive of the catalogue entry that was written last.
    pub(super) async fn newest_archive(
        &self,
        directory: &str,
    ) -> Result<Option<(Time, String)>, StoreError> {
        let files = self.list_directory(directory).await?.objects;
        let entries = files.iter().filter_map(|file| {
            let stem = file.location.as_ref().strip_suffix(".json")?;
            Some((file.last_modified.into(), format!("{stem}{}", layout::ARCHIVE_SUFFIX)))
        });
        Ok(entries.max())
    }

    async fn sample(&self, archive: &str) -> Result<Sample, StoreError> {
        // A missing signature must not hide that the archive needs another identity.
        let lenient = Self { keys: Arc::new(self.keys.verifier(true)), ..self.clone() };
        let result = match lenient.read_whole(archive).await {
            Ok(()) => self.read_whole(archive).await,
            failed => failed,
        };

        let Err(error) = result else { return Ok(Sample::Readable) };
        let (StoreError::Entry { damage, .. } | StoreError::Archive { damage, .. }) = &error else {
            return Err(error);
        };
        Ok(match damage {
            Damage::Unsigned => Sample::Unsigned,
            Damage::UnknownKey(_) | Damage::NoIdentity(_) => Sample::OtherKeys(error),
            _ => Sample::Damaged(error),
        })
    }

    async fn read_whole(&self, archive: &str) -> Result<(), StoreError> {
        let missing = || StoreError::Entry { location: archive.into(), damage: Damage::Missing };
        let entry = self.entry_of(archive).await?.ok_or_else(missing)?;
        self.verify(archive, Expected { site: entry.site, digest: None }).await.map(drop)
    }
}
