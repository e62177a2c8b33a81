//! Finds out whether the timeline explains a loss. Unlike a restore, an undo brings nothing else back. Pure.

use crate::cluster::objects::routine::Lifetime;
use crate::journal::facts::Entries;
use crate::store::Summary;

/// Whether the journal has a deletion for each lost object.
pub fn explain(before: &Summary, now: &Summary, deleted: &Entries) -> bool {
    let deletions = deleted
        .versions
        .iter()
        .filter(|it| !it.is_by_reprieve() && (it.key.is_pvc() || it.lifetime == Lifetime::Lasting));
    let count = |kind: &String| {
        deletions.clone().filter(|it| it.key.qualified_kind() == *kind).count() as u64
    };
    let has_claim = |claim: &String| {
        deletions.clone().any(|it| it.key.is_pvc() && it.key.claim_name() == *claim)
    };

    let lost = before.lost_in(now);
    let mut lost_claims = before.volumes.keys().filter(|it| !now.volumes.contains_key(*it));
    deletions.clone().next().is_some()
        && lost.iter().all(|(lost, kind)| count(kind) >= *lost)
        && lost_claims.all(has_claim)
}
