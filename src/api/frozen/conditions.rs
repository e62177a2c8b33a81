//! Reads and sets conditions with the released reasons.

use crate::kinds::released::{ConditionType, Reason};
use crate::kinds::{self, Condition, ConditionStatus, Time};

/// The conditions of an object, with at most one of each type.
pub trait Conditions {
    /// Returns the condition of this type.
    fn get(&self, type_: ConditionType) -> Option<&Condition>;

    /// Returns whether the condition of this type is present and `True`.
    fn is_true(&self, type_: ConditionType) -> bool {
        self.get(type_).is_some_and(|c| c.status == ConditionStatus::True)
    }

    /// Sets a condition. `lastTransitionTime` changes only when the status changes.
    fn set(
        &mut self,
        type_: ConditionType,
        status: ConditionStatus,
        reason: Reason,
        message: impl Into<String>,
        generation: Option<i64>,
        now: Time,
    );

    /// Removes the condition of this type. kstatus treats a missing `Reconciling` or `Stalled`
    /// condition as `False`.
    fn unset(&mut self, type_: ConditionType);

    /// Sets an abnormal-true condition to `True` with this reason and message, or removes it.
    fn set_abnormal(
        &mut self,
        type_: ConditionType,
        why: Option<(Reason, &str)>,
        generation: Option<i64>,
        now: Time,
    ) {
        match why {
            Some((reason, message)) => {
                self.set(type_, ConditionStatus::True, reason, message, generation, now);
            }
            None => self.unset(type_),
        }
    }
}

impl Conditions for Vec<Condition> {
    fn get(&self, type_: ConditionType) -> Option<&Condition> {
        kinds::Conditions::get(self, type_.into())
    }

    fn set(
        &mut self,
        type_: ConditionType,
        status: ConditionStatus,
        reason: Reason,
        message: impl Into<String>,
        generation: Option<i64>,
        now: Time,
    ) {
        kinds::Conditions::set(self, type_.into(), status, reason.into(), message, generation, now);
    }

    fn unset(&mut self, type_: ConditionType) {
        kinds::Conditions::unset(self, type_.into());
    }
}
