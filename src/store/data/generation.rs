//! The generations of a site: their keys, their marks and their deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use serde::{Deserialize, Serialize};

use crate::kinds::Time;
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout::{self, DATA, DATA_KEYS};

const KEY_FORMAT: &str = "reprieve.dev/data-key/v1";
const KEY_SUFFIX: &str = "json";
/// The file whose presence makes a directory a restic repository.
pub(super) const CONFIG: &str = "config";

/// Identifies one generation. Both parts are path segments.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Repository {
    pub site: String,
    pub generation: String,
}

impl Repository {
    pub fn new(site_id: &str, generation: &str) -> Self {
        Self { site: layout::segment(site_id), generation: layout::segment(generation) }
    }

    /// The directory of the site's catalogue entries.
    pub fn catalogue_directory(&self) -> String {
        format!("{}/{}", layout::SITES, self.site)
    }

    pub fn directory(&self) -> String {
        format!("{DATA}/{self}")
    }

    pub fn key_location(&self) -> String {
        self.beside_key(KEY_SUFFIX)
    }

    pub fn describe_missing_key(&self) -> String {
        format!("its key {} is missing from the backup store", self.key_location())
    }

    fn beside_key(&self, suffix: &str) -> String {
        format!("{DATA_KEYS}/{self}.{suffix}")
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.site, self.generation)
    }
}

/// The password of a generation. It is stored as a signed and encrypted document.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DataKey {
    format: String,
    pub password: String,
    pub time: Time,
    /// The digest of the keys that this document is signed and encrypted with.
    pub keys_digest: String,
    /// The UID of the only Backup or DeletionRequest that may add to the generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserved_for: Option<String>,
}

impl DataKey {
    pub fn new(store: &Store, password: String, time: Time, reserved_for: Option<String>) -> Self {
        let (format, keys_digest) = (KEY_FORMAT.to_owned(), store.keys_digest());
        Self { format, password, time, keys_digest, reserved_for }
    }
}

/// A generation that is damaged or retired takes no more backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    /// A check has found damage.
    Damaged,
    /// The generation may be deleted once no backup needs it. Without this mark it is kept, because
    /// its catalogue entries may only have been lost.
    Retired,
    /// No backup refers to the generation yet, because its first copy timed out. The next backup
    /// continues that copy.
    Interrupted,
}

impl Mark {
    const ALL: [Self; 3] = [Self::Damaged, Self::Interrupted, Self::Retired];

    fn suffix(self) -> &'static str {
        match self {
            Self::Damaged => "damaged",
            Self::Retired => "retired",
            Self::Interrupted => "interrupted",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Generation {
    pub repository: Repository,
    pub marks: BTreeSet<Mark>,
}

impl Store {
    /// Lists the generations of one site or of all. Those of a site are in the order of their age,
    /// oldest first.
    pub async fn generations(&self, site_id: Option<&str>) -> Result<Vec<Generation>, StoreError> {
        let site = site_id.map(|id| format!("{DATA_KEYS}/{}", layout::segment(id)));
        let mut all: BTreeMap<Repository, BTreeSet<Mark>> = BTreeMap::new();
        for file in self.list(site.as_deref().unwrap_or(DATA_KEYS)).await? {
            let parts: Vec<&str> = file.location.as_ref().split(['/', '.']).collect();
            let [_, site, generation, suffix] = parts[..] else { continue };
            let mark = Mark::ALL.into_iter().find(|mark| mark.suffix() == suffix);
            if mark.is_some() || suffix == KEY_SUFFIX {
                let (site, generation) = (site.to_owned(), generation.to_owned());
                all.entry(Repository { site, generation }).or_default().extend(mark);
            }
        }
        Ok(all.into_iter().map(|(repository, marks)| Generation { repository, marks }).collect())
    }

    /// Reads the key of a generation, if it exists.
    pub async fn data_key(&self, repository: &Repository) -> Result<Option<DataKey>, StoreError> {
        self.document(&repository.key_location()).await
    }

    /// Writes a new generation. `files` are those of an empty restic repository, by relative path.
    pub async fn create_generation(
        &self,
        repository: &Repository,
        key: &DataKey,
        mut files: Vec<(String, Bytes)>,
    ) -> Result<(), StoreError> {
        // The key comes first, so that every file can be found from it.
        self.put_once(&repository.key_location(), key).await?;
        files.sort_by_key(|(name, _)| name == CONFIG);
        for (name, bytes) in files {
            self.create(&Path::from(format!("{}/{name}", repository.directory())), bytes).await?;
        }
        Ok(())
    }

    /// Whether a generation was written completely.
    pub async fn is_initialized(&self, repository: &Repository) -> Result<bool, StoreError> {
        self.has_file(repository, CONFIG).await
    }

    async fn has_file(&self, repository: &Repository, name: &str) -> Result<bool, StoreError> {
        let path = Path::from(format!("{}/{name}", repository.directory()));
        Ok(self.get(&path).await?.is_some())
    }

    pub async fn mark_generation(
        &self,
        repository: &Repository,
        mark: Mark,
    ) -> Result<(), StoreError> {
        self.create(&Path::from(repository.beside_key(mark.suffix())), "{}\n".into()).await
    }

    /// Deletes a retired generation permanently. Its mark is deleted last, so that the next scan
    /// finishes the work after a crash, or after an object lock has ended.
    pub async fn delete_generation(&self, repository: &Repository) -> Result<(), StoreError> {
        self.delete_if_exists(&Path::from(repository.key_location())).await?;
        let files = self.objects.list(Some(&Path::from(repository.directory())));
        let mut deleted = self.objects.delete_stream(files.map_ok(|file| file.location).boxed());
        while let Some(result) = deleted.next().await {
            self.check_writable()?;
            result.map_err(|error| self.unwritable(error))?;
        }
        for mark in Mark::ALL {
            self.unmark_generation(repository, mark).await?;
        }
        Ok(())
    }

    pub async fn has_mark(&self, repository: &Repository, mark: Mark) -> Result<bool, StoreError> {
        Ok(self.get(&Path::from(repository.beside_key(mark.suffix()))).await?.is_some())
    }

    pub async fn unmark_generation(
        &self,
        repository: &Repository,
        mark: Mark,
    ) -> Result<(), StoreError> {
        if self.has_mark(repository, mark).await? {
            self.delete_if_exists(&Path::from(repository.beside_key(mark.suffix()))).await?;
        }
        Ok(())
    }
}
