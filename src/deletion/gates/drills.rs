//! The optional drill checks of gate 5: a drill of the Backup itself, and any recent drill. Pure.

use kube::ResourceExt;

use super::input::{GateInput, Verdict, effective_policies, pending_entities};
use crate::deletion::facts::advice::Advice;
use crate::deletion::facts::backup::{backup_of, is_verified};
use crate::kinds::{
    Backup, ConditionStatus, ConditionType, Conditions, DeletionPolicySpec, Reason, RestoreDrill,
    names,
};

pub fn required_before_purge<'a>(
    mut policies: impl Iterator<Item = &'a DeletionPolicySpec>,
) -> bool {
    policies.any(|policy| policy.backup.drill_before_purge)
}

/// Closes the gate if a drill that the planned or the current policy requires is missing.
pub(super) fn missing(input: &GateInput<'_>) -> Option<Verdict> {
    let policies = effective_policies(input);
    if let Some(within) = policies.iter().filter_map(|p| p.backup.drilled_within_seconds).min()
        && input.facts.last_drill.is_none_or(|last| input.now.seconds_since(last) > within)
    {
        let last = input.facts.last_drill.map_or("none has succeeded yet".to_owned(), |t| {
            format!("the last success was at {t}")
        });
        let message = Advice::new(
            format!(
                "the policy requires a successful RestoreDrill within the last {within} s ({last}); list the drills"
            ),
            format!("kubectl get drill; start a run: {}", RestoreDrill::how_to_run("<name>")),
        );
        return Some(Verdict::closed(Reason::DrillOverdue, message));
    }
    if !required_before_purge(policies.iter()) {
        return None;
    }
    pending_entities(input).find_map(|(_, live)| evaluate_backup(backup_of(live?.site())?))
}

fn evaluate_backup(backup: &Backup) -> Option<Verdict> {
    if !is_verified(backup) {
        return None;
    }
    let name = backup.name_any();
    let drill = RestoreDrill::name_of_backup(&name);
    let conditions = &backup.status.as_ref()?.conditions;
    match conditions.get(ConditionType::Drilled) {
        Some(drilled) if drilled.status == ConditionStatus::True => None,
        Some(drilled) if drilled.status == ConditionStatus::False => Some(Verdict::closed(
            Reason::DrillFailed,
            Advice::new(
                format!("Backup {name}: {}; retry the drill", drilled.message),
                RestoreDrill::how_to_run(&drill),
            ),
        )),
        _ if backup.labels().contains_key(names::LABEL_DRILL_ASKED) => Some(Verdict::closed(
            Reason::DrillPending,
            Advice::new(
                format!(
                    "the drill of Backup {name} is in progress (see kubectl get drill {drill}); if \
                     its last run was stopped or timed out, restart it"
                ),
                RestoreDrill::how_to_run(&drill),
            ),
        )),
        // The policy started to require drills after this Backup was created.
        _ => Some(Verdict::closed(
            Reason::DrillPending,
            Advice::new(
                format!("Backup {name} has not been drilled; request a drill"),
                format!("kubectl label bkp {name} {}=true", names::LABEL_DRILL_ASKED),
            ),
        )),
    }
}
