//! Repeats the verdict on a tenant as the condition `Serving`, which leaves `Ready` alone. Pure.

use crate::kinds::{ConditionStatus, ConditionType, Conditions, HealthState, Reason, SiteStatus};

pub fn set_condition(status: &mut SiteStatus, generation: Option<i64>) {
    let Some(serving) = &status.serving else {
        return status.conditions.unset(ConditionType::Serving);
    };
    let (value, reason) = match serving.state {
        HealthState::Serving => (ConditionStatus::True, Reason::TenantServing),
        HealthState::AtRisk => (ConditionStatus::True, Reason::TenantAtRisk),
        HealthState::Down => (ConditionStatus::False, Reason::TenantDown),
        HealthState::Held => (ConditionStatus::False, Reason::PendingDeletion),
        HealthState::Asleep => (ConditionStatus::False, Reason::TenantAsleep),
        HealthState::Unknown => (ConditionStatus::Unknown, Reason::TenantUnknown),
    };

    let message = serving.in_words();
    status.conditions.set(
        ConditionType::Serving,
        value,
        reason,
        message,
        generation,
        serving.since,
    );
}
