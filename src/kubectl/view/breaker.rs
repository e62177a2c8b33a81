//! The findings of `doctor` about the circuit breaker.

use kube::ResourceExt as _;

use super::finding::{Finding, Health};
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions as _, DeletionPolicy, Reason, names,
};

/// A breaker that is off is no failure, because only an explicit value turns it off.
pub fn findings(policies: &[DeletionPolicy]) -> Vec<Finding> {
    let policy = policies.iter().find(|it| it.name_any() == names::DEFAULT_POLICY);
    let condition = |type_| policy?.status.as_ref()?.conditions.get(type_);
    let finding = |health, summary: &str| Finding {
        health,
        summary: summary.to_owned(),
        remedy: (health != Health::Good)
            .then(|| "See docs/operating.md#circuit-breaker".to_owned()),
    };
    let state = match condition(ConditionType::Tripped) {
        None => finding(
            Health::Unknown,
            "the circuit breaker is off, so a script can delete in any number of Sites",
        ),
        Some(it) if it.status == ConditionStatus::True => finding(Health::Bad, &it.message),
        Some(it) if it.reason == Reason::Armed.as_str() => finding(Health::Good, &it.message),
        Some(it) => finding(Health::Unknown, &it.message),
    };
    let works = match condition(ConditionType::FreezeWorks) {
        Some(it) => Some(match it.status {
            ConditionStatus::True => finding(Health::Good, &it.message),
            ConditionStatus::False => finding(Health::Bad, &it.message),
            ConditionStatus::Unknown => finding(Health::Unknown, &it.message),
        }),
        None => policy
            .and_then(|it| it.spec.breaker())
            .filter(|it| it.freezes())
            .map(|_| finding(Health::Unknown, "the freeze is not tested yet")),
    };
    [state].into_iter().chain(works).collect()
}
