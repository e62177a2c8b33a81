//! Remembers the undone events that later ones hide. The undo of such a later event must not bring the
//! earlier damage back, although no write says that it was undone. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::{Deserialize, Serialize};

use crate::kinds::Time;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reversal {
    pub restore: String,
    /// No event of `hidden` is older.
    pub since: Time,
    pub hidden: Hidden,
    /// The Restores whose own writes were undone, so that their reversals no longer count.
    pub takes_back: BTreeSet<String>,
}

/// The hashes of undone events, each with the position of the last event that was hiding it.
pub type Hidden = BTreeMap<u64, u64>;

/// Returns the events that count as undone after these reversals, which are in the order of time.
pub fn hidden_by(all: &[Reversal]) -> Hidden {
    let mut hidden = Hidden::new();
    // For each Restore, the values that it has replaced.
    let mut replaced: HashMap<&String, BTreeMap<u64, Option<u64>>> = HashMap::new();

    // A restarted operator can store a reversal twice.
    for reversal in all.chunk_by(PartialEq::eq).map(|it| &it[0]) {
        let earlier = reversal.takes_back.iter().filter_map(|it| replaced.get(it)).flatten();
        let own = reversal.hidden.iter().map(|(event, last)| (*event, Some(*last)));

        let mut previous = BTreeMap::new();
        for (event, last) in earlier.map(|(event, last)| (*event, *last)).chain(own) {
            previous.entry(event).or_insert(hidden.remove(&event));
            hidden.extend(last.map(|it| (event, it)));
        }
        replaced.insert(&reversal.restore, previous);
    }
    hidden
}
