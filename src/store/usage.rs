//! The bytes that each Site takes in the store, from the listings that other work needs anyway.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::catalogue::site_archives::SiteArchives;
use super::journal::BinFile;
use super::layout::site_directory;
use super::{Store, StoreError};
use crate::cluster::runtime::metric_set::{ControllerMetrics, metrics};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    name: String,
    id: String,
}

metrics! {
    pub struct Usage {
        /// The size of a Site's archives, recycle bin and volume copies in the store, measured every six hours. It
        /// includes purged Sites
        stored: Family<Labels, Gauge> = "site_stored_bytes",
    }
    {
        by_directory: Mutex<BTreeMap<String, Labels>>,
    }
}

impl ControllerMetrics for Usage {
    fn clear(&self) {
        self.retain(&BTreeSet::new());
    }
}

impl Usage {
    /// Replaces the figure of a Site's directory. One without a backup has none.
    pub fn measure(&self, directory: &str, archives: &SiteArchives, bin: &[BinFile]) {
        let mut known = self.by_directory.lock();
        if let Some(labels) = known.remove(directory) {
            self.stored.remove(&labels);
        }
        let Some(newest) = archives.listing.entries.last() else { return };

        // The copies of a generation share one repository, which never shrinks.
        let mut repositories = BTreeMap::new();
        for copy in archives.listing.entries.iter().flat_map(|it| &it.data) {
            let size = repositories.entry(&copy.generation).or_default();
            *size = copy.repository.bytes.max(*size);
        }
        let bytes = archives.bytes
            + bin.iter().map(|it| it.size).chain(repositories.into_values()).sum::<u64>();

        let labels = Labels { name: newest.site.name.clone(), id: newest.site.id.clone() };
        self.stored.get_or_create(&labels).set(bytes.cast_signed());
        known.insert(directory.to_owned(), labels);
    }

    /// Like [`Self::measure`], for a caller that has not listed the bin.
    pub async fn read(
        &self,
        store: &Store,
        directory: &str,
        archives: &SiteArchives,
    ) -> Result<(), StoreError> {
        self.measure(directory, archives, &store.bin_files(directory).await?);
        Ok(())
    }

    pub fn of(&self, site_id: &str) -> Option<i64> {
        let known = self.by_directory.lock();
        Some(self.stored.get(known.get(&site_directory(site_id))?)?.get())
    }

    pub fn retain(&self, directories: &BTreeSet<String>) {
        for (_, labels) in
            self.by_directory.lock().extract_if(.., |it, _| !directories.contains(it))
        {
            self.stored.remove(&labels);
        }
    }
}
