//! Looks up a Site's ID in the backup store. This is needed for a new Site, and for a Site that has
//! lost a namespace and has no Backup in the cluster.

use std::sync::Arc;
use std::time::Duration;

use kube::{Api, ResourceExt};
use tokio::sync::Semaphore;

use super::awaiting_restore::is_new;
use super::facts::{Facts, PurgeFacts, StoreLookup};
use crate::cluster::Context;
use crate::kinds::{DeletionRequest, EntityPhase, Site};
use crate::store::{Purge, Store};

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
    pub async fn fill_facts(&self, ctx: &Context, facts: &mut Facts) -> bool {
        let lost = facts.loss.as_ref().is_some_and(|loss| loss.backup.is_none());
        if !lost && !is_new(&facts.site, &facts.namespaces) {
            return true;
        }
        let Ok(_permit) = self.permits.try_acquire() else { return false };
        let result = tokio::time::timeout(LOOKUP_TIMEOUT, self.query(ctx, &facts.site, lost)).await;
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

    async fn query(&self, ctx: &Context, site: &Site, lost: bool) -> StoreLookup {
        let id = &site.spec.id;
        let mut catalogue = match self.store.site_catalogue(id).await {
            Ok(catalogue) => catalogue,
            Err(error) => return StoreLookup::Unavailable(error.to_string()),
        };
        // The Site's own backups matter only if it has lost a namespace.
        let uid = site.uid().unwrap_or_default();
        let newest = match catalogue.newest(|entry| lost || entry.site.uid != uid).await {
            Ok(newest) => newest,
            Err(error) => return StoreLookup::Unavailable(error.to_string()),
        };
        let Some(newest) = newest else {
            return match catalogue.refused().first() {
                Some(error) => StoreLookup::Unreadable(error.to_string()),
                None => StoreLookup::NoBackups,
            };
        };
        let purges = self.store.purges_of(id).await;
        let purges = purges.map(|found| found.good).unwrap_or_default();
        let purge = match purges.iter().find(|purge| purge.uid == newest.site.uid) {
            // A released Site has lost nothing, so it can be adopted again.
            Some(purge) if purge.details.released && !lost => return StoreLookup::NoBackups,
            Some(purge) => Some(PurgeFacts {
                request: purge.request.clone(),
                is_sole_purge: is_sole_purge(ctx, purge).await,
            }),
            None => None,
        };
        StoreLookup::Backups {
            name: newest.site.name.clone(),
            backup: newest.backup.clone(),
            time: newest.time,
            objects: newest.objects,
            purge,
        }
    }
}

/// Returns whether the request of a purge still exists and purged nothing else. A Restore from a
/// request restores everything that the request purged.
async fn is_sole_purge(ctx: &Context, purge: &Purge) -> bool {
    let requests: Api<DeletionRequest> = Api::all(ctx.client.clone());
    let Ok(Some(request)) = requests.get_opt(&purge.request).await else { return false };
    let plan = request.status.as_ref().and_then(|status| status.plan.as_ref());
    let purged = plan.into_iter().flat_map(|plan| &plan.entities);
    let purged = purged.filter(|entity| entity.phase == EntityPhase::Purged).count();
    request.uid().as_ref() == Some(&purge.request_uid) && purged == 1
}
