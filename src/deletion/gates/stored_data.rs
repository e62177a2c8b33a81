//! The checks for a move, and for a policy with `dataBeforePurge`. Pure.

use super::input::{GateInput, Verdict, effective_policies, pending_entities};
use crate::kinds::{DeletionPolicySpec, DeletionRequest, Reason};

/// The other cluster of a move has only the copies.
pub fn required_before_purge<'a>(
    request: &DeletionRequest,
    mut policies: impl Iterator<Item = &'a DeletionPolicySpec>,
) -> bool {
    request.spec.r#move || policies.any(|policy| policy.backup.data_before_purge)
}

fn is_required(input: &GateInput<'_>) -> bool {
    required_before_purge(&input.facts.request, effective_policies(input).iter())
}

/// Describes the first PVC that can be purged only with an override.
pub(super) fn first_uncopyable(input: &GateInput<'_>) -> Option<String> {
    pending_entities(input).filter(|_| is_required(input)).find_map(|(entity, live)| {
        let (claim, why) = live?.first_uncopyable()?;
        Some(format!(
            "{} requires the data of PVC {claim} of {entity} in the backup store, but {why}",
            if input.facts.request.spec.r#move { "a move" } else { "the policy" }
        ))
    })
}

/// Whether an override may turn out to be needed. Only the hold shows whether the Pods of a PVC stop.
pub(super) fn may_need_override(input: &GateInput<'_>) -> bool {
    let mut all = pending_entities(input).filter_map(|(_, live)| live);
    is_required(input) && all.any(|live| live.claims_with_data().next().is_some())
}

/// Closes gate 5 if a verified Backup lacks a safe copy of a PVC.
pub(super) fn missing(input: &GateInput<'_>) -> Option<Verdict> {
    let applies = is_required(input) && input.facts.request.spec.r#override.is_none();
    pending_entities(input).filter(|_| applies).find_map(|(entity, live)| {
        let (claim, why) = live?.first_not_stored()?;
        let message =
            format!("the data of PVC {claim} of {entity} is not safely in the backup store: {why}");
        Some(Verdict::closed(Reason::DataNotStored, message))
    })
}
