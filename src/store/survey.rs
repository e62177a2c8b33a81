//! Finds out what an earlier installation has left in a store, without reading the whole catalogue.

use std::sync::Arc;

use super::archive::reader::Expected;
use super::backend::Store;
use super::documents::policies::StoredPolicy;
use super::error::{Damage, StoreError};
use super::layout;
use crate::kinds::names;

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
            let files = self.list_directory(site.as_ref()).await?.objects.into_iter();
            let files = files.filter(|file| file.location.extension() == Some("json"));
            entries.extend(files.max_by_key(|file| file.last_modified));
            if entries.len() == SAMPLED_SITES {
                break;
            }
        }

        let sample = match entries.iter().max_by_key(|file| file.last_modified) {
            Some(entry) => Some(self.sample(entry.location.as_ref()).await?),
            None => None,
        };

        let policies = self.policies().await?.good.into_iter();
        let policy =
            policies.filter(|it| it.name == names::DEFAULT_POLICY).max_by_key(|it| it.time);
        Ok(Survey { sites: sites.len(), sample, policy })
    }

    async fn sample(&self, entry: &str) -> Result<Sample, StoreError> {
        let archive = entry.trim_end_matches(".json").to_owned() + layout::ARCHIVE_SUFFIX;

        // A missing signature must not hide that the archive needs another identity.
        let lenient = Self { keys: Arc::new(self.keys.verifier(true)), ..self.clone() };
        let result = match lenient.read_whole(&archive).await {
            Ok(()) => self.read_whole(&archive).await,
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
