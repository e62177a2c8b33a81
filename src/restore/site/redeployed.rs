//! Finds the history that does not fit a tenant which was deployed again before its restore.

use std::collections::HashMap;

use super::attempt::{Interrupted, Seen};
use crate::cluster::Context;
use crate::cluster::objects::key::ObjectKey;
use crate::restore::archive::Plan;
use crate::restore::undo::observe::reinstalled_at;

fn release_of(key: &ObjectKey) -> Option<(&str, &str)> {
    let name = key.name.strip_prefix("sh.helm.release.v1.").filter(|_| key.is("", "Secret"))?;
    Some((key.namespace.as_deref()?, name.rsplit_once(".v")?.0))
}

/// Returns the revisions of the Helm releases and the workloads that have started anew.
pub async fn outdated_history(
    ctx: &Context,
    plan: &Plan,
    seen: &HashMap<ObjectKey, Seen>,
) -> Result<Vec<ObjectKey>, Interrupted> {
    let keys: Vec<_> =
        plan.items().map(|(key, _)| key).filter(|key| plan.is_redeployed(key)).collect();
    let mut releases: HashMap<_, _> =
        keys.iter().filter_map(|key| Some((release_of(key)?, false))).collect();
    for ((namespace, name), is_new) in &mut releases {
        *is_new = reinstalled_at(ctx, namespace, name).await?.is_some();
    }

    let is_outdated = |key: &&ObjectKey| match release_of(key) {
        Some(release) => releases[&release],
        None => {
            let owner = plan.index.owner_of(key).and_then(|owner| seen.get(&owner));
            plan.index.is_revision(key) && owner.is_some_and(|it| !it.is_ours)
        }
    };
    Ok(keys.iter().copied().filter(is_outdated).cloned().collect())
}
