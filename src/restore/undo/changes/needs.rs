//! Finds the deleted objects without which an earlier version cannot work.

use std::collections::BTreeSet;

use super::facts::Facts;
use super::neighbours::Workloads;
use crate::cluster::Result;
use crate::cluster::objects::disks::volumes::is_created_by;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::routine::Lifetime;
use crate::journal::facts::{Origin, Version};

/// Some of the results may exist again.
pub async fn find(
    workloads: &mut Workloads<'_>,
    facts: &Facts<'_>,
    target: &Version,
) -> Result<BTreeSet<ObjectKey>> {
    let key = &target.key;
    let is_custom = key.group.contains('.');
    if target.uses.is_empty() && target.claim_templates.is_empty() && !is_custom {
        return Ok(BTreeSet::new());
    }

    let versions = workloads.deleted;
    let deleted = || {
        versions
            .iter()
            .filter(|it| it.origin != Origin::Backup && it.key.namespace == key.namespace)
    };
    let used = deleted().filter(|it| target.uses.contains(&it.key));
    let mut needs: BTreeSet<_> = used.map(|it| it.key.clone()).collect();

    // The replicas of an autoscaled workload stay as they are.
    if facts.live.as_ref().is_some_and(|it| it.is_autoscaled) {
        return Ok(needs);
    }
    needs.extend(deleted().filter(|it| has_replica(target, &it.key)).map(|it| it.key.clone()));

    // Only its operator knows how many replicas a custom resource has, so it gets all that it had.
    let scaled_in: Vec<_> =
        deleted().filter(|it| it.lifetime == Lifetime::OfPod && facts.existed(it)).collect();
    if is_custom && !scaled_in.is_empty() {
        for owned in workloads.beside(key).await?.iter().filter(|it| it.owners.contains(key)) {
            needs.extend(
                scaled_in.iter().filter(|it| owned.has_claim(&it.key)).map(|it| it.key.clone()),
            );
        }
    }
    Ok(needs)
}

/// Whether this version of a StatefulSet runs a Pod on the PVC.
fn has_replica(set: &Version, claim: &ObjectKey) -> bool {
    let ordinal = claim.name.rsplit('-').next().and_then(|it| it.parse().ok());
    claim.is_pvc()
        && set.claim_templates.iter().any(|it| is_created_by(&claim.name, it, &set.key.name))
        && ordinal.is_some_and(|it| set.ordinals.contains(&it))
}
