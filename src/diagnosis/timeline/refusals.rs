//! Asks the gate about the undo of each entry, so that the timeline advises none that it would refuse. Pure.

use super::describe::Refusals;
use super::proposal::{History, may_harm};
use crate::journal::timeline::entries::Entry;
use crate::journal::timeline::parts::Part;
use crate::restore::gate::decide::judge;
use crate::restore::gate::facts::Tenant;
use crate::restore::gate::harm::Harm;

pub fn of_site(name: &str, tenant: &Tenant, parts: &[(&Entry, &Part)]) -> Refusals {
    let history = History::of(parts.iter().map(|it| it.1));

    let mut refusals = Refusals::new();
    for (_, part) in parts.iter().filter(|it| it.1.events.iter().any(may_harm)) {
        let proposal = history.proposal(part, tenant);
        let Err(harm) = judge(tenant, &proposal) else { continue };

        // The undo goes on without a harmful object, and without a refused swap.
        let has_other_swaps = harm.claim().is_none() && !proposal.swaps.is_empty();
        if has_other_swaps || proposal.writes.keys().any(|key| Some(key) != harm.object()) {
            continue;
        }

        let is_partial = matches!(&*harm, Harm::MixesVolumes { newer, .. } if newer.iter().all(|it| history.has_open_deletion(it)));
        let hint = if is_partial {
            ". Those were deleted too, so give all their entries to one undo"
        } else {
            ""
        };

        refusals.insert(part.first().hash, harm.describe(name) + hint);
    }
    refusals
}
