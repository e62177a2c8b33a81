//! Checks, without a mover, that the data of a catalogue entry is still in the store. It finds missing
//! keys and files. Only a mover's check finds a changed byte, and then marks the generation.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use object_store::path::Path;

use super::generation::{Generation, Mark, Repository};
use crate::cluster::objects::digest::digest_of;
use crate::store::backend::Store;
use crate::store::catalogue::data::{CataloguedData, RepositorySize};
use crate::store::catalogue::entry::CatalogueEntry;
use crate::store::error::StoreError;

/// The directory of the file lists in a repository. restic ignores it.
const LISTS: &str = "lists";

/// The size of each file of a repository, by relative path.
type Files = BTreeMap<String, u64>;

fn line((name, size): (&String, &u64)) -> String {
    format!("{name} {size}\n")
}

fn hash(list: &[u8]) -> String {
    digest_of(list).trim_start_matches("sha256:").to_owned()
}

fn list_path(repository: &Repository, hash: &str) -> Path {
    Path::from(format!("{}/{LISTS}/{hash}", repository.directory()))
}

impl Store {
    async fn files_of(&self, repository: &Repository) -> Result<Files, StoreError> {
        let directory = format!("{}/", repository.directory());
        let files = self.objects.list(Some(&Path::from(directory.as_str()))).map_ok(|file| {
            (file.location.as_ref().trim_start_matches(&directory).to_owned(), file.size)
        });
        let mut files: Files = files.try_collect().await.map_err(|error| self.unreadable(error))?;
        files.retain(|name, _| !name.starts_with(LISTS));
        Ok(files)
    }

    /// Records which files a repository has now. Totals alone would let later uploads hide a missing one.
    pub async fn record_files(
        &self,
        repository: &Repository,
    ) -> Result<RepositorySize, StoreError> {
        let files = self.files_of(repository).await?;
        let list: String = files.iter().map(line).collect();
        let name = hash(list.as_bytes());
        self.create(&list_path(repository, &name), list.into()).await?;
        Ok(RepositorySize {
            files: files.len() as u64,
            bytes: files.values().sum(),
            list: Some(name),
        })
    }

    /// Whether a repository still has all files that it had. Without a valid list, it compares totals.
    async fn has_files(
        &self,
        repository: &Repository,
        now: &Files,
        before: &RepositorySize,
    ) -> Result<bool, StoreError> {
        if (now.len() as u64) < before.files || now.values().sum::<u64>() < before.bytes {
            return Ok(false);
        }
        let Some(name) = &before.list else { return Ok(true) };
        let list = self.get(&list_path(repository, name)).await?.filter(|it| hash(it) == *name);
        let list = String::from_utf8_lossy(list.as_deref().unwrap_or_default());
        let now: BTreeSet<String> = now.iter().map(line).collect();
        Ok(list.split_inclusive('\n').all(|file| now.contains(file)))
    }

    pub fn file_check(&self) -> FileCheck<'_> {
        FileCheck { store: self, listed: None, complete: 0 }
    }

    /// Returns why some of this data cannot be restored.
    pub async fn data_damage(
        &self,
        site_id: &str,
        data: &[CataloguedData],
    ) -> Result<Option<String>, StoreError> {
        if data.is_empty() {
            return Ok(None);
        }
        let damage = match marked_damage(&self.generations(Some(site_id)).await?, data) {
            None => self.file_check().missing_data(site_id, data).await?,
            marked => marked,
        };
        Ok(damage.map(|why| format!("{why}; take a new backup")))
    }
}

fn describe(stored: &CataloguedData, why: &str) -> String {
    format!("{} {}: {why}", if stored.volume.is_some() { "PVC" } else { "dump" }, stored.name)
}

/// Returns the damage that a mover has found in the `generations` of a Site, if this data may have it.
pub fn marked_damage(generations: &[Generation], data: &[CataloguedData]) -> Option<String> {
    generations.iter().filter(|it| it.marks.contains(&Mark::Damaged)).find_map(|damaged| {
        let stored = data.iter().find(|it| it.generation == damaged.repository.generation)?;
        Some(describe(
            stored,
            &format!("a check has found damage in {}", damaged.repository.directory()),
        ))
    })
}

/// Looks for the files of several backups. It is fastest if it gets the newest one first.
pub struct FileCheck<'a> {
    store: &'a Store,
    listed: Option<(Repository, Files)>,
    /// The number of files in the largest state of that repository which is complete. A repository
    /// never shrinks, so each earlier state is complete too.
    complete: u64,
}

impl FileCheck<'_> {
    /// Returns what the store lacks of a backup.
    pub async fn missing(
        &mut self,
        entry: &CatalogueEntry,
        with_data: bool,
    ) -> Result<Option<String>, StoreError> {
        for archive in [&entry.location].into_iter().chain(&entry.objects_location) {
            match self.store.objects.head(&Path::from(archive.as_str())).await {
                Ok(_) => {}
                Err(object_store::Error::NotFound { .. }) => {
                    return Ok(Some("its archive is missing".to_owned()));
                }
                Err(error) => return Err(self.store.unreadable(error)),
            }
        }
        self.missing_data(&entry.site.id, if with_data { &entry.data } else { &[] }).await
    }

    async fn missing_data(
        &mut self,
        site_id: &str,
        data: &[CataloguedData],
    ) -> Result<Option<String>, StoreError> {
        for stored in data {
            if let Some(why) =
                self.missing_copy(Repository::new(site_id, &stored.generation), stored).await?
            {
                return Ok(Some(describe(stored, &why)));
            }
        }
        Ok(None)
    }

    async fn missing_copy(
        &mut self,
        repository: Repository,
        stored: &CataloguedData,
    ) -> Result<Option<String>, StoreError> {
        if self.listed.as_ref().is_none_or(|(listed, _)| *listed != repository) {
            match self.store.data_key(&repository).await {
                Ok(Some(_)) => {}
                Ok(None) => {
                    return Ok(Some(format!("its key {} is missing", repository.key_location())));
                }
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => return Ok(Some(error.to_string())),
            }
            self.listed = Some((repository.clone(), self.store.files_of(&repository).await?));
            self.complete = 0;
        }

        let (_, files) = self.listed.as_ref().expect("it was just listed");
        let is_complete = files.contains_key(&format!("snapshots/{}", stored.content.id))
            && (stored.repository.files <= self.complete
                || self.store.has_files(&repository, files, &stored.repository).await?);
        if !is_complete {
            return Ok(Some(format!("files are missing from {}", repository.directory())));
        }
        self.complete = self.complete.max(stored.repository.files);
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt as _;
    use object_store::path::Path;

    use crate::store::fixtures::{memory, site, stored_data};

    #[tokio::test]
    async fn a_later_upload_does_not_hide_a_missing_pack() {
        let store = memory();
        let data = [stored_data(&store).await];
        let later = Path::from("data/site-1/g1/data/later");
        store.objects.put(&later, vec![0; 4096].into()).await.unwrap();
        assert_eq!(store.data_damage(&site().id, &data).await.unwrap(), None);
        store.objects.delete(&Path::from("data/site-1/g1/data/pack")).await.unwrap();
        assert!(store.data_damage(&site().id, &data).await.unwrap().is_some());
    }

    #[tokio::test]
    async fn finds_each_missing_file_and_a_mark() {
        for (file, content, fact) in [
            ("keys/site-1/g1.json", None, "g1.json is missing"),
            ("keys/site-1/g1.json", Some("{}"), "g1.json"),
            ("keys/site-1/g1.damaged", Some("{}"), "has found damage"),
            ("data/site-1/g1/data/pack", None, "files are missing"),
            ("data/site-1/g1/data/pack", Some("cut"), "files are missing"),
            ("data/site-1/g1/snapshots/s1", None, "files are missing"),
        ] {
            let store = memory();
            let (data, path) = ([stored_data(&store).await], Path::from(file));
            assert_eq!(store.data_damage(&site().id, &data).await.unwrap(), None);
            match content {
                Some(text) => drop(store.objects.put(&path, text.into()).await.unwrap()),
                None => store.objects.delete(&path).await.unwrap(),
            }
            let found = store.data_damage(&site().id, &data).await.unwrap().unwrap_or_default();
            assert!(found.contains("PVC acme/data") && found.contains(fact), "{file}: {found}");
        }
    }
}
