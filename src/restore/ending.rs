//! Decides the result of a Site's recovery. The word "verified", the condition `Succeeded` and the exit code
//! all follow from it. Pure.

use crate::kinds::{HealthState, Reason, Restore, RestoreFailure, Serving};
use crate::restore::job::failure;

/// How long a result waits for a verdict, and for an alert to end.
const PATIENCE_SECONDS: i64 = 300;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    Verified,
    Waiting(String),
    Failed(Vec<RestoreFailure>),
}

/// What the Site says about its tenant.
#[derive(Clone, Copy)]
pub struct Tenant<'a> {
    pub serving: Option<&'a Serving>,
    /// Whether the verdict is from after the last write.
    pub is_current: bool,
    /// How long ago that write was.
    pub seconds: i64,
}

/// Whether a Restore promises that its tenants serve. One of named objects, of named PVCs of one Site, of an App or into a new PVC
/// promises only those.
pub fn answers_for_tenant(restore: &Restore) -> bool {
    let spec = &restore.spec;
    restore.metadata.owner_references.as_ref().is_none_or(Vec::is_empty)
        && spec.include.is_none()
        && (spec.rollback.as_ref().is_none_or(|it| it.claims.is_empty())
            || restore.leads_rollbacks())
        && spec.volume.is_none()
        && spec.source.apps.is_none()
        && spec.source.drill.is_none()
}

/// `remainder` is what is left to do in the Site. `tenant` is unset unless the recovery answers for it.
pub fn ending(site: &str, remainder: &[RestoreFailure], tenant: Option<Tenant<'_>>) -> Ending {
    if !remainder.is_empty() {
        return Ending::Failed(remainder.to_vec());
    }
    let Some(Tenant { serving, is_current, seconds }) = tenant else { return Ending::Verified };

    let may_wait = seconds < PATIENCE_SECONDS;
    if !is_current && may_wait {
        return Ending::Waiting("waiting for the verdict on the tenant".to_owned());
    }
    let Some(down) = serving.filter(|it| it.state == HealthState::Down) else {
        return Ending::Verified;
    };
    if let Some(alert) = down.alert.as_ref().filter(|_| may_wait) {
        return Ending::Waiting(format!("waiting for the alert {} to end", alert.name));
    }

    let step = down.next_step.as_ref();
    let advice = step.map(|it| format!("; {}, run", it.purpose)).unwrap_or_default();
    let why = format!("the tenant is still down: {}{advice}", down.cause);
    Ending::Failed(vec![
        failure(site, None, Reason::TenantDown, why).with_command(step.map(|it| &it.command)),
    ])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn serving(state: &str, alert: bool) -> Serving {
        let time = "2027-01-06T10:00:00Z";
        let alert = alert.then(|| json!({"name": "SiteDown", "startTime": time}));
        let step = json!({"purpose": "to undo that", "command": "kubectl reprieve undo 7f3a9c2k"});
        serde_json::from_value(
            json!({"state": state, "since": time, "alert": alert, "nextStep": step}),
        )
        .unwrap()
    }

    #[test]
    fn success_needs_no_remainder_and_a_tenant_that_is_not_down() {
        let word = |remainder: &[RestoreFailure], tenant: Option<Tenant<'_>>| match ending(
            "acme", remainder, tenant,
        ) {
            Ending::Verified => "verified",
            Ending::Waiting(_) => "waiting",
            Ending::Failed(_) => "failed",
        };

        for (state, alert, is_current, seconds, expected) in [
            ("Serving", false, true, 0, "verified"),
            ("AtRisk", false, true, 0, "verified"),
            ("Asleep", false, true, 0, "verified"),
            ("Down", false, true, 0, "failed"),
            ("Down", true, true, 299, "waiting"),
            ("Down", true, true, 300, "failed"),
            ("Serving", false, false, 0, "waiting"),
            ("Down", false, false, 0, "waiting"),
            ("Down", false, false, 300, "failed"),
        ] {
            let serving = serving(state, alert);
            let tenant = Some(Tenant { serving: Some(&serving), is_current, seconds });
            assert_eq!(word(&[], tenant), expected, "{state} {alert} {is_current} {seconds}");
            assert_eq!(word(&[failure("acme", None, Reason::Conflict, "")], tenant), "failed");
        }
        assert_eq!(word(&[], None), "verified");
    }
}
