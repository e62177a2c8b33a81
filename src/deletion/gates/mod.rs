//! The gates. Each is a small pure function with constant reasons, and each is reported as a
//! condition. A purge requires a token, which can only be created while all gates are open.

pub(crate) mod alerts;
pub(crate) mod approvals;
pub(crate) mod backups;
mod blast_radius;
pub(crate) mod drills;
mod guard;
pub(crate) mod input;
pub(crate) mod rate_limit;
mod retention;
pub(crate) mod scope;
pub(crate) mod stored_data;
pub(crate) mod token;

use self::alerts::alerts_clear;
use self::approvals::approved;
use self::backups::backed_up;
use self::blast_radius::within_blast_radius;
use self::guard::guard_in_place;
use self::input::{GateInput, Verdict};
use self::retention::retention_elapsed;
use self::scope::scope_valid;
use crate::kinds::{ConditionType, RequestAction};

pub type Gate = (ConditionType, fn(&GateInput<'_>) -> Verdict);

pub const GATES: [Gate; 7] = [
    (ConditionType::ScopeValid, scope_valid),
    (ConditionType::WithinBlastRadius, within_blast_radius),
    (ConditionType::GuardInPlace, guard_in_place),
    (ConditionType::Approved, approved),
    (ConditionType::BackedUp, backed_up),
    (ConditionType::RetentionElapsed, retention_elapsed),
    (ConditionType::AlertsClear, alerts_clear),
];

/// Returns the gates of an action. A release deletes no data, and an erasure cannot have a backup.
pub(crate) fn gates_of(action: RequestAction) -> impl Iterator<Item = Gate> {
    use ConditionType::{AlertsClear, BackedUp, RetentionElapsed};
    GATES.into_iter().filter(move |(type_, _)| match action {
        RequestAction::Delete => true,
        RequestAction::Release => !matches!(type_, BackedUp | RetentionElapsed | AlertsClear),
        RequestAction::Erase => *type_ != BackedUp,
    })
}

#[cfg(test)]
mod tests;
