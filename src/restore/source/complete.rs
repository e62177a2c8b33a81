//! Finds each Site's newest complete backup up to a time, for a restore of the whole store. The
//! replica of a bucket gets its files in any order, so it can have an entry before what that names.

use futures::{StreamExt, TryStreamExt, stream};

use super::selection::id_failure;
use crate::kinds::format::listed;
use crate::kinds::{DataSource, Reason, RestoreFailure, RestoreSpec, Time};
use crate::store::{CatalogueEntry, Listing, Store, StoreError};

const MAX_IN_FLIGHT: usize = 16;
const MAX_NAMED: usize = 5;

struct Search<'a> {
    store: &'a Store,
    at: Option<Time>,
    needs_copies: bool,
}

/// Replaces the newest backup of each Site in the listing. Returns a notice for each Site whose
/// newer backups are incomplete.
pub async fn choose(
    store: &Store,
    spec: &RestoreSpec,
    listing: &mut Listing,
) -> Result<Vec<RestoreFailure>, StoreError> {
    let from = spec.data.as_ref().and_then(|it| it.from).unwrap_or_default();
    let needs_copies = matches!(from, DataSource::Best | DataSource::Store);
    let search = &Search { store, at: spec.source.at_time, needs_copies };

    let newest = stream::iter(std::mem::take(&mut listing.entries));
    let mut found = newest.map(|entry| search.starting_at(entry)).buffered(MAX_IN_FLIGHT);
    let mut notices = vec![];
    while let Some((entry, passed)) = found.try_next().await? {
        if !passed.is_empty() {
            let why = format!(
                "this Restore uses backup {} from {}, because the store lacks a part of {}",
                entry.backup,
                entry.time,
                listed(&passed, MAX_NAMED)
            );
            notices.push(id_failure(
                &entry.site.name,
                &entry.site.id,
                Reason::BackupPassedOver,
                why,
            ));
        }
        listing.entries.push(entry);
    }
    Ok(notices)
}

impl Search<'_> {
    /// Returns the backup to use, and those that it passes over. Without a usable one, it returns
    /// one for which the restore reports the cause.
    async fn starting_at(
        &self,
        newest: CatalogueEntry,
    ) -> Result<(CatalogueEntry, Vec<String>), StoreError> {
        let mut files = self.store.file_check();
        let is_early = self.at.is_none_or(|at| newest.time <= at);
        if is_early && files.missing(&newest, self.needs_copies).await?.is_none() {
            return Ok((newest, vec![]));
        }

        let history = self.store.lineage(&newest.site.id, None).await?.of(newest.time);
        let mut own = self.store.listing_of(&newest.site.id).await?.entries;
        own.retain(|it| it.site.name == newest.site.name && history.owns(it.time));
        let fallback = CatalogueEntry::newest(own.iter(), self.at).or(own.first()).cloned();

        let has_files = |entry: &CatalogueEntry| entry.data.iter().any(|it| it.volume.is_some());
        let mut passed = vec![];
        while let Some(entry) = CatalogueEntry::newest(own.iter(), self.at).cloned() {
            // A backup from before the copies began would be complete only by having none.
            let has_copies = has_files(&entry) || !fallback.iter().any(has_files);
            match files.missing(&entry, self.needs_copies).await? {
                None if has_copies || !self.needs_copies => return Ok((entry, passed)),
                None => {}
                Some(why) => passed.push(format!("backup {} ({why})", entry.backup)),
            }
            own.retain(|it| it.location != entry.location);
        }
        Ok((fallback.unwrap_or(newest), vec![]))
    }
}
