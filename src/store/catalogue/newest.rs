//! Finds the newest backups without reading the catalogue entries of older ones.

use std::collections::HashMap;

use futures::{StreamExt, TryStreamExt, future, stream};
use object_store::path::Path;

use super::entry::{CatalogueEntry, Safety};
use super::{Listing, MAX_IN_FLIGHT};
use crate::store::backend::Store;
use crate::store::error::StoreError;
use crate::store::layout::{self, Stamp};

/// The number of Site directories that are read concurrently.
const MAX_DIRECTORIES: usize = 16;

struct EntryFile {
    path: Path,
    stamp: Option<Stamp>,
}

/// The backups of one Site ID. It reads each entry at most once, and only if an answer depends on it.
pub struct SiteCatalogue {
    store: Store,
    /// Oldest first. The files without a stamp come last, because any of them may be the newest.
    unread: Vec<EntryFile>,
    read: Listing,
}

impl SiteCatalogue {
    fn new(store: &Store, mut unread: Vec<EntryFile>) -> Self {
        unread.sort_by_key(|file| (file.stamp.is_none(), file.stamp.as_ref().map(|it| it.time)));
        Self { store: store.clone(), unread, read: Listing::default() }
    }

    /// Returns the newest readable backup that is `wanted`.
    pub async fn newest(
        &mut self,
        wanted: impl Fn(&CatalogueEntry) -> bool,
    ) -> Result<Option<CatalogueEntry>, StoreError> {
        let mut best: Option<CatalogueEntry> = None;
        let mut compared = 0;
        loop {
            let found = self.read.entries[compared..].iter().filter(|entry| wanted(entry));
            best = best.iter().chain(found).max_by_key(|it| (it.time, &it.location)).cloned();
            compared = self.read.entries.len();
            let may_be_newer = |file: &&EntryFile| {
                file.stamp
                    .as_ref()
                    .zip(best.as_ref())
                    .is_none_or(|(stamp, best)| stamp.time >= best.time)
            };

            // The first entry is usually the answer. A longer search reads more of them at a time.
            let batch = (self.read.entries.len() + self.read.refused.len()).clamp(1, MAX_IN_FLIGHT);
            match self.unread.iter().rev().take(batch).take_while(may_be_newer).count() {
                0 => return Ok(best),
                count => self.read_next(count).await?,
            }
        }
    }

    /// Returns the backup that a restore without a time uses.
    pub async fn default_backup(&mut self) -> Result<Option<CatalogueEntry>, StoreError> {
        self.newest(|entry| entry.safety.is_none()).await?;
        self.read.entries.sort_by(|a, b| (a.time, &a.location).cmp(&(b.time, &b.location)));
        Ok(CatalogueEntry::newest(self.read.entries.iter(), None).cloned())
    }

    /// Returns the backups that a Site of another name has taken under this ID.
    pub async fn of_other_names(mut self, name: &str) -> Result<Vec<CatalogueEntry>, StoreError> {
        let own = Stamp::name_digest(name);
        self.unread.retain(|file| file.stamp.as_ref().is_none_or(|it| it.name_digest != own));
        self.newest(|_| false).await?;
        self.read.entries.retain(|entry| entry.site.name != name);
        Ok(self.read.entries)
    }

    /// Returns the backups that the searches have read, oldest first. They lack none that is newer than an answer.
    pub fn into_read(self) -> Vec<CatalogueEntry> {
        Listing::of(self.read.entries, self.read.refused).log_rejected()
    }

    /// Returns why the entries that were needed so far could not be read.
    pub fn refused(&self) -> &[StoreError] {
        &self.read.refused
    }

    async fn read_next(&mut self, count: usize) -> Result<(), StoreError> {
        let left = self.unread.len() - count;
        let reads = self.unread[left..].iter().map(|file| self.store.entry_at(file.path.clone()));
        for read in future::try_join_all(reads).await?.into_iter().flatten() {
            match read {
                Ok(entry) => self.read.entries.push(entry),
                Err(error) => self.read.refused.push(error),
            }
        }
        self.unread.truncate(left);
        Ok(())
    }
}

impl Store {
    /// Lists the backups of the Site with this ID, and reads none of them yet.
    pub async fn site_catalogue(&self, id: &str) -> Result<SiteCatalogue, StoreError> {
        let files = self.entry_files(&layout::site_directory(id)).await?;
        if files.is_empty() {
            self.check_available().await?;
        }
        Ok(SiteCatalogue::new(self, files))
    }

    /// Returns the newest backup for each combination of Site ID and name, and an error for each
    /// unreadable entry that may be newer. A safety backup is returned only if there is no other.
    pub async fn newest_backups(&self) -> Result<Listing, StoreError> {
        let directories = stream::iter(self.site_directories().await?);
        let mut sites = directories.map(|it| self.newest_in(it)).buffer_unordered(MAX_DIRECTORIES);
        let mut all = Listing::default();
        while let Some(site) = sites.try_next().await? {
            all.append(site);
        }

        if all.entries.is_empty() && all.refused.is_empty() {
            self.check_available().await?;
        }
        Ok(Listing::of(all.entries, all.refused))
    }

    /// Returns all backups of these Site IDs, and an error for each rejected entry.
    pub async fn listing_of_all(&self, ids: Vec<String>) -> Result<Listing, StoreError> {
        let reads = stream::iter(ids).map(|id| async move { self.listing_of(&id).await });
        let mut sites = reads.buffer_unordered(MAX_DIRECTORIES / 4);
        let mut all = Listing::default();
        while let Some(site) = sites.try_next().await? {
            all.append(site);
        }
        Ok(Listing::of(all.entries, all.refused))
    }

    async fn newest_in(&self, directory: String) -> Result<Listing, StoreError> {
        let mut by_name: HashMap<_, Vec<EntryFile>> = HashMap::new();
        for file in self.entry_files(&directory).await? {
            by_name.entry(file.stamp.clone().map(|it| it.name_digest)).or_default().push(file);
        }

        let mut found = Listing::default();
        for files in by_name.into_values() {
            let mut catalogue = SiteCatalogue::new(self, files);
            catalogue.default_backup().await?;
            found.append(catalogue.read);
        }

        found.entries.sort_by_cached_key(|it| {
            let kind = (it.safety.is_none(), it.safety != Some(Safety::Volumes));
            std::cmp::Reverse((it.site.name.clone(), kind, it.time, it.location.clone()))
        });
        found.entries.dedup_by(|a, b| a.site.name == b.site.name);
        Ok(found)
    }

    async fn entry_files(&self, directory: &str) -> Result<Vec<EntryFile>, StoreError> {
        let paths = self.list_directory(directory).await?.objects.into_iter().map(|it| it.location);
        let entries = paths.filter(|path| path.extension() == Some("json"));
        Ok(entries.map(|path| EntryFile { stamp: Stamp::of_entry(path.as_ref()), path }).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::Time;
    use crate::store::Identity;
    use crate::store::fixtures::{catalogued, memory};

    /// Mixes names, safety backups, equal times, backdated references and the locations of older releases.
    fn random_entry(random: &mut fastrand::Rng) -> CatalogueEntry {
        let name = ["acme", "former"][random.usize(..2)];
        let started = Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(random.i64(10..30));
        let token = format!("{:x}", random.u64(..));
        let attempt =
            if random.u8(..5) == 0 { token } else { Stamp::attempt(name, started, &token) };

        let site = Identity { name: name.into(), uid: "u".into(), id: "s".into() };
        let location = layout::archive("s", "b", "u", &attempt);
        let safety = [None, Some(Safety::Site), Some(Safety::Volumes)][random.usize(..3)];
        let time = started.plus_seconds(-random.i64(0..5));
        CatalogueEntry { safety, ..catalogued(site, "b", time, &location) }
    }

    #[tokio::test]
    async fn finds_the_same_backups_as_a_read_of_every_entry() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let store = memory();
            for _ in 0..random.usize(1..25) {
                store.add_to_catalogue(&random_entry(&mut random)).await.unwrap();
            }
            let all = store.backups_of("s").await.unwrap();
            let named = |name: &'static str| all.iter().filter(move |it| it.site.name == name);

            let mut catalogue = store.site_catalogue("s").await.unwrap();
            assert_eq!(catalogue.newest(|_| true).await.unwrap().as_ref(), all.last(), "{seed}");
            let default = catalogue.default_backup().await.unwrap();
            assert_eq!(default.as_ref(), CatalogueEntry::newest(all.iter(), None), "{seed}");
            let others = catalogue.of_other_names("acme").await.unwrap();
            assert_eq!(others.len(), named("former").count(), "{seed}");

            let newest = store.newest_backups().await.unwrap().entries;
            for name in ["acme", "former"] {
                let expected =
                    CatalogueEntry::newest(named(name), None).or(named(name).next_back());
                let found = Vec::from_iter(newest.iter().filter(|it| it.site.name == name));
                assert_eq!(found, Vec::from_iter(expected), "{seed}");
            }
        }
    }
}
