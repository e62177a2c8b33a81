//! Says which backups have the data for a rollback of several Sites. Pure.

use std::collections::BTreeSet;

use crate::kinds::{DataSource, RestoreSpec, RollbackClaim};
use crate::store::{CatalogueEntry, Listing};

/// Whether a backup has some of the wanted PVCs, and has failed for none. Kept volumes need no data.
pub fn is_usable(entry: &CatalogueEntry, spec: &RestoreSpec) -> bool {
    let from = spec.data.as_ref().and_then(|it| it.from).unwrap_or_default();
    let Some(rollback) = spec.rollback.as_ref().filter(|it| it.undo.is_none()) else { return true };
    if from == DataSource::Volume || rollback.claims.iter().any(|it| it.volume.is_some()) {
        return true;
    }

    let has_data = |claim: &&String| match from {
        DataSource::Store => entry.copy_of(claim).is_some(),
        _ => entry.has_data_of(claim),
    };
    let claims = || entry.summary.iter().flat_map(|it| it.volumes.keys());
    let covers = |pattern: &RollbackClaim| {
        let mut failed = claims().filter(|it| entry.failed.contains(it) && pattern.matches(it));
        claims().filter(has_data).any(|it| pattern.matches(it)) && failed.all(|it| has_data(&it))
    };

    match &rollback.claims[..] {
        [] => covers(&RollbackClaim { claim: "*".to_owned(), volume: None }),
        patterns => patterns.iter().all(covers),
    }
}

/// Leaves each Site only its usable backups, if it has one that is early enough. The others keep theirs for the refusal.
pub fn keep_usable(listing: &mut Listing, spec: &RestoreSpec) {
    let at = spec.source.sites.as_ref().and_then(|it| it.at_time);
    let is_early = |it: &&CatalogueEntry| it.safety.is_none() && at.is_none_or(|at| it.time <= at);
    let mut found = BTreeSet::new();
    for entry in listing.entries.iter().rev().filter(is_early) {
        if !found.contains(&entry.site.id) && is_usable(entry, spec) {
            found.insert(entry.site.id.clone());
        }
    }
    listing.entries.retain(|it| !found.contains(&it.site.id) || is_usable(it, spec));
}
