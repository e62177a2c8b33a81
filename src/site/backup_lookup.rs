//! Looks up a Site's ID in the backup store. This is needed for a new Site, and for a Site that has
//! lost a namespace and has no Backup in the cluster.

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt;
use tokio::sync::Semaphore;

use super::awaiting_restore::is_new;
use super::facts::{Facts, StoreLookup};
use super::history;
use crate::kinds::{ConditionType, Conditions as _, Reason, Site};
use crate::store::{CatalogueEntry, Store, StoreError};

/// Timeout of one lookup. A waiting Site occupies a reconcile slot.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent lookups, so that a slow store does not block the other Sites.
const MAX_CONCURRENT_LOOKUPS: usize = 4;

#[derive(Clone)]
pub struct BackupLookup {
    store: Store,
    permits: Arc<Semaphore>,
}

impl BackupLookup {
    pub fn new(store: Store) -> Self {
        Self { store, permits: Arc::new(Semaphore::new(MAX_CONCURRENT_LOOKUPS)) }
    }

    /// Adds the lookup result to the facts if one is needed. Returns false if too many lookups are
    /// running.
    pub async fn fill_facts(&self, facts: &mut Facts) -> bool {
        self.fill_history(facts).await;

        let lost = facts.loss.as_ref().is_some_and(|loss| loss.backup.is_none());
        if !lost && !is_new(&facts.site, &facts.namespaces) {
            return true;
        }
        let Ok(_permit) = self.permits.try_acquire() else { return false };
        let result = tokio::time::timeout(LOOKUP_TIMEOUT, self.query(&facts.site, lost)).await;
        let result =
            result.map(|it| it.unwrap_or_else(|error| StoreLookup::Unavailable(error.to_string())));
        let known = result.unwrap_or_else(|_| {
            let seconds = LOOKUP_TIMEOUT.as_secs();
            StoreLookup::Unavailable(format!("the backup store did not respond within {seconds} s"))
        });
        match &mut facts.loss {
            Some(loss) if lost => loss.store = known,
            _ => facts.store_lookup = known,
        }
        true
    }

    /// A Site works without the store, so a failure only causes a retry.
    async fn fill_history(&self, facts: &mut Facts) {
        if !history::is_due(facts) {
            return;
        }
        let Ok(_permit) = self.permits.try_acquire() else { return };

        let synchronized = history::synchronize(&self.store, &facts.site);
        match tokio::time::timeout(LOOKUP_TIMEOUT, synchronized).await {
            Ok(Ok(history)) => facts.history = Some(history),
            Ok(Err(error)) => tracing::warn!(%error, "cannot update the history of the Site"),
            Err(error) => tracing::warn!(%error, "cannot update the history of the Site"),
        }
    }

    /// A Site that waits beside the backups of a purge does not become a new tenant when they expire.
    async fn after_expiry(&self, site: &Site) -> Result<StoreLookup, StoreError> {
        let ready = site.status.as_ref().and_then(|it| it.conditions.get(ConditionType::Ready));
        if ready.is_none_or(|it| it.reason != Reason::AwaitingRestore.as_str()) {
            return Ok(StoreLookup::NoBackups);
        }

        let lineage = self.store.lineage(&site.spec.id, Some(site)).await?;
        let last = lineage.purges.iter().max_by_key(|it| it.time).filter(|it| !it.details.released);
        Ok(last.map_or(StoreLookup::NoBackups, |it| StoreLookup::Ended {
            request: Some(it.request.clone()),
        }))
    }

    async fn query(&self, site: &Site, lost: bool) -> Result<StoreLookup, StoreError> {
        let id = &site.spec.id;
        let mut catalogue = self.store.site_catalogue(id).await?;

        // The Site's own backups matter only if it has lost a namespace.
        let uid = site.uid().unwrap_or_default();
        let matters = |entry: &CatalogueEntry| lost || entry.site.uid != uid;
        let Some(newest) = catalogue.newest(matters).await? else {
            return Ok(match catalogue.refused().first() {
                Some(error) => StoreLookup::Unreadable(error.to_string()),
                None if lost => StoreLookup::NoBackups,
                None => self.after_expiry(site).await?,
            });
        };

        let lineage = self.store.lineage(id, Some(site)).await?;
        let history = lineage.current();
        if let Some(own) = catalogue.newest(|it| matters(it) && history.owns(it.time)).await? {
            let CatalogueEntry { site, backup, time, objects, .. } = own;
            return Ok(StoreLookup::Backups { name: site.name, backup, time, objects });
        }

        Ok(match lineage.purge_of(newest.time) {
            // A released Site has lost nothing, so it can be adopted again.
            Some(purge) if purge.details.released => StoreLookup::NoBackups,
            purge => StoreLookup::Ended { request: purge.map(|it| it.request.clone()) },
        })
    }
}
