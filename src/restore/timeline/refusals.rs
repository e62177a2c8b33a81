//! Asks the gate about the undo of each entry, so that the timeline advises none that it would refuse.

use std::collections::HashMap;

use kube::ResourceExt;

use super::describe::{Refusal, Refusals, is_destructive};
use super::proposal::{History, may_harm};
use crate::cluster::{Context, Result};
use crate::journal::timeline::entries::Entry;
use crate::kinds::Site;
use crate::restore::gate::decide::judge;
use crate::restore::gate::harm::Harm;
use crate::restore::gate::observe::tenants;

/// The workloads of this many Sites are in memory together.
const MAX_SITES: usize = 1000;

pub async fn find(ctx: &Context, sites: &[Site], entries: &[Entry]) -> Result<Refusals> {
    let mut by_site: HashMap<_, Vec<_>> = HashMap::new();
    for entry in entries {
        for part in &entry.parts {
            by_site.entry(part.site.name.clone()).or_default().push((entry, part));
        }
    }
    by_site.retain(|_, all| all.iter().flat_map(|it| &it.1.events).any(may_harm));
    let sites = Vec::from_iter(sites.iter().filter(|it| by_site.contains_key(&it.name_any())));
    let touched = Vec::from_iter(
        entries.iter().flat_map(Entry::events).filter(|it| may_harm(it)).map(|it| &it.key),
    );

    let mut refusals = Refusals::new();
    for chunk in sites.chunks(MAX_SITES) {
        for (name, tenant) in tenants(ctx, chunk, &touched).await? {
            let history = History::of(by_site[&name].iter().map(|it| it.1));
            for (entry, part) in by_site[&name].iter().filter(|it| it.1.events.iter().any(may_harm))
            {
                let mut proposal = history.proposal(part, &tenant);
                let Err(harm) = judge(&tenant, &proposal) else { continue };

                // The undo goes on without a refused swap.
                let is_swap = matches!(*harm, Harm::MixesVolumes { .. });
                if is_swap && !proposal.writes.is_empty() {
                    continue;
                }
                let is_partial = matches!(&*harm, Harm::MixesVolumes { newer, .. } if newer.iter().all(|it| history.has_open_deletion(it)));
                let hint = if is_partial {
                    ". Those were deleted too, so give all their entries to one undo"
                } else {
                    ""
                };

                proposal.removals.clear();
                let refusal = match is_destructive(entry) && judge(&tenant, &proposal).is_ok() {
                    true => Refusal::OfRemovals,
                    false => Refusal::Whole(harm.describe(&name) + hint),
                };
                refusals.insert(part.first().hash, refusal);
            }
        }
    }
    Ok(refusals)
}
