//! Finds the entries of the timeline that explain a loss. Unlike a restore, their undo brings nothing else back. Pure.

use crate::cluster::objects::routine::Lifetime;
use crate::journal::facts::Entries;
use crate::journal::timeline::event::event_hash;
use crate::journal::timeline::parts::DELETION_SECONDS;
use crate::kinds::{Command, EntryId, UndoFlags};
use crate::store::Summary;

const MAX_CLAIMS: usize = 20;

/// Returns the undo of the lost PVCs, or else of the kind that has lost most. It needs a deletion for each lost object.
pub fn undo(id: &str, before: &Summary, now: &Summary, deleted: &Entries) -> Option<String> {
    let of_kind = |kind: &String| {
        let all = deleted.versions.iter().filter(|it| it.key.qualified_kind() == *kind);
        Vec::from_iter(all.filter(|it| {
            !it.is_by_reprieve() && (it.key.is_pvc() || it.lifetime == Lifetime::Lasting)
        }))
    };
    let lost = before.lost_in(now);
    if lost.iter().any(|(count, kind)| (of_kind(kind).len() as u64) < *count) {
        return None;
    }

    let mut causes = vec![];
    for claim in before.volumes.keys().filter(|it| !now.volumes.contains_key(*it)).take(MAX_CLAIMS)
    {
        causes.push(
            deleted.versions.iter().find(|it| it.key.is_pvc() && it.key.claim_name() == *claim)?,
        );
    }
    if causes.is_empty() {
        // One ID must cover them all, and must not be that of later work.
        let mut all = of_kind(lost.first()?.1);
        all.sort_by_key(|it| it.seen);
        if all.windows(2).any(|it| it[1].seen.seconds_since(it[0].seen) > DELETION_SECONDS) {
            return None;
        }
        causes.push(all.first()?);
    }

    // The hash of any event leads to its entry.
    let ids = causes.iter().map(|it| EntryId::new(event_hash(it), it.seen).to_string()).collect();
    Some(Command::UndoEntries { ids, site_ids: &[id], flags: UndoFlags::default() }.to_string())
}
