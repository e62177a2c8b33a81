//! Keeps `status.history` of a Site and the ledger in step. The status serves those who cannot read
//! the backup store: the recycle bin, Apps and the plugin.

use std::time::Duration;

use kube::ResourceExt;

use super::awaiting_restore::starts_empty;
use super::facts::Facts;
use crate::cluster::objects::disks::volume::Volume;
use crate::kinds::{NamespaceRef, Site, SiteHistory, SiteStatus, Time};
use crate::store::lineage::Change;
use crate::store::{Store, StoreError};

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Starts a new history if `status` records the first namespace of a Site that has kept none. A Site
/// that accepts the loss of only some namespaces still has its tenant.
pub fn start_if_empty(facts: &Facts, status: &mut SiteStatus, now: Time) {
    let before = facts.site.status.as_ref().map_or(&[][..], |it| &it.namespaces);
    let exists = |recorded: &NamespaceRef| {
        let mut live = facts.namespaces.iter().filter_map(|it| it.live.as_ref());
        live.any(|it| it.uid == recorded.uid && !it.terminating)
    };
    let has_new = status.namespaces.iter().any(|it| !before.contains(it));

    if starts_empty(&facts.site) && has_new && !before.iter().any(exists) {
        status.history = Some(SiteHistory::starting_at(now));
        status.last_backup = None;
        status.stored_volumes.clear();
        status.saved_files = None;
    }
}

/// Whether a volume lost its PVC before the Site object existed.
fn is_older(volume: &Volume, site: &Site) -> bool {
    volume.released < site.metadata.creation_timestamp.as_ref().map(Time::from)
}

/// Returns the volumes in the recycle bin that are known to be the Site's own.
pub fn own_volumes(facts: &Facts, status: &SiteStatus) -> Vec<Volume> {
    let is_own = |volume: &&Volume| match &status.history {
        Some(history) => volume.is_of_history(history),
        None => !is_older(volume, &facts.site),
    };
    facts.binned.iter().filter(is_own).cloned().collect()
}

fn needs_ledger(facts: &Facts, status: &SiteStatus) -> bool {
    match &status.history {
        Some(history) => history.unrecorded_start_time.is_some(),
        None => facts.binned.iter().any(|it| is_older(it, &facts.site)),
    }
}

/// Whether the status and the ledger may differ in a way that matters.
pub fn is_due(facts: &Facts) -> bool {
    facts.site.status.as_ref().is_some_and(|status| needs_ledger(facts, status))
}

/// Returns when to reconcile again, if the new status still waits for the ledger.
pub fn retry(facts: &Facts, status: &SiteStatus) -> Option<Duration> {
    needs_ledger(facts, status).then_some(RETRY_DELAY)
}

/// Records an empty start, and returns the history that the ledger then has.
pub async fn synchronize(store: &Store, site: &Site) -> Result<SiteHistory, StoreError> {
    let id = &site.spec.id;
    if let Some(time) = site.history().unrecorded_start_time {
        let key = format!("{}-{}", site.uid().unwrap_or_default(), time.utc().timestamp());
        store.record_history(id, &key, time, Change::Start).await?;
    }

    Ok(store.lineage(id, Some(site)).await?.current())
}
