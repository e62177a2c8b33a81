//! Reads the results of the rollbacks that a Restore has created. Pure.

use std::collections::BTreeSet;

use kube::ResourceExt;

use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{ConditionType, Conditions, Restore, RollbackStatus};

/// Whether one of these rollbacks has given a PVC another volume, and has started its Pods.
pub fn has_swapped(swaps: &[Restore], claim: &ObjectKey) -> bool {
    plans(swaps).flat_map(|it| &it.volumes).any(|it| it.claim == claim.claim_name())
}

/// Returns the plans of those that have succeeded.
pub fn plans(swaps: &[Restore]) -> impl Iterator<Item = &RollbackStatus> {
    swaps
        .iter()
        .filter(|swap| outcome(swap).0)
        .flat_map(|swap| &swap.status)
        .flat_map(|it| &it.rollback)
}

/// Returns the names of those that have succeeded.
pub fn succeeded(swaps: &[Restore]) -> Vec<String> {
    swaps.iter().filter(|swap| outcome(swap).0).map(Restore::name_any).collect()
}

/// Returns the workloads that these rollbacks have stopped and started, as `Kind/namespace/name`.
pub fn restarted(swaps: &[Restore]) -> BTreeSet<String> {
    plans(swaps).flat_map(|plan| plan.workloads.clone()).collect()
}

pub fn outcome(rollback: &Restore) -> (bool, String) {
    let conditions = rollback.status.as_ref().map(|it| &it.conditions);
    let message = conditions
        .and_then(|it| it.get(ConditionType::Succeeded))
        .map_or("starting", |it| &it.message);
    (
        conditions.is_some_and(|it| it.is_true(ConditionType::Succeeded)),
        format!("Restore {}: {message}", rollback.name_any()),
    )
}
