//! What the store knows about Sites and namespaces that the cluster no longer manages.

use std::collections::{HashMap, HashSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::backend::Store;
use super::error::StoreError;
use super::layout;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::kinds::Time;

const MAX_IN_FLIGHT: usize = 16;

#[derive(Clone, Debug, Default)]
pub struct FormerSites {
    /// The time of the last release, by namespace.
    pub released: HashMap<String, Time>,
    /// The IDs of Sites that have backups, and were neither purged nor released. The keys are their
    /// names and the namespaces of their PVCs, which a restore needs.
    pub lost: HashMap<String, String>,
}

impl Store {
    /// Whether a Site or an App with this ID has left a backup, a journal, a purge or a legal hold.
    pub async fn knows_id(&self, id: &str) -> Result<bool, StoreError> {
        self.check_available().await?;
        for directory in [layout::site_directory, layout::purges_of, layout::legal_holds_of] {
            if !self.list(&directory(id)).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the ledger, and one catalogue entry for each lost Site.
    pub async fn former_sites(&self, live_ids: Vec<String>) -> Result<FormerSites, StoreError> {
        self.check_available().await?;
        let mut accounted: HashSet<_> =
            live_ids.iter().map(|id| layout::site_directory(id)).collect();
        let mut released = self.all_released().await?;
        for purge in self.purges().await?.good {
            accounted.insert(layout::site_directory(&purge.id));
            if purge.details.released {
                released
                    .extend(purge.details.namespaces.into_iter().map(|name| (name, purge.time)));
            }
        }
        released.sort_by_key(|(_, time)| *time);

        let mut directories = self.list_directory(layout::SITES).await?.common_prefixes;
        directories.retain(|directory| !accounted.contains(directory.as_ref()));
        let lost = stream::iter(directories)
            .map(|directory| self.names_in(directory.to_string()))
            .buffer_unordered(MAX_IN_FLIGHT)
            .try_concat()
            .await?;
        Ok(FormerSites { released: released.into_iter().collect(), lost })
    }

    async fn names_in(&self, directory: String) -> Result<HashMap<String, String>, StoreError> {
        let Some((_, archive)) = self.newest_archive(&directory).await? else {
            return Ok(HashMap::new());
        };
        let entry = match self.entry_of(&archive).await {
            Ok(Some(entry)) => entry,
            Err(error) if error.is_transient() => return Err(error),
            // One damaged file must not leave every new tenant unprotected.
            Ok(None) | Err(_) => return Ok(HashMap::new()),
        };

        let claims = entry.summary.iter().flat_map(|summary| summary.volumes.keys());
        let names = claims.map(|claim| split_claim(claim).0).chain([entry.site.name.as_str()]);
        Ok(names.map(|name| (name.to_owned(), entry.site.id.clone())).collect())
    }
}
