//! Decides which plans need a wave, and whether a changed tenant still serves. Pure.

use std::time::Duration;

use crate::cluster::objects::hold_record::can_be_marked;
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::WatchedTenant;
use crate::restore::archive::Plan;
use crate::restore::plan::value::SitePlan;
use crate::restore::serving::facts::{Problem, Survey, Symptom};

/// Kubernetes has updated the endpoints after this time.
pub const WATCH_SECONDS: i64 = 2;
/// An operator may not report that it has seen a change, and a NetworkPolicy fails a probe only later.
const LONG_WATCH_SECONDS: i64 = 15;
/// A failure that names its cause is final after this time.
const PATIENCE: Duration = Duration::from_secs(10);
/// A Pod that is not ready may be slow, and a Service without endpoints may be in a failover.
const LONG_PATIENCE: Duration = Duration::from_secs(120);
/// A Pod counts as starting only for as long as its probes allow. This ends before the wait of a restore does.
const START_PATIENCE: Duration = Duration::from_secs(540);

/// Returns how long a serving tenant is watched after this plan, unless no write of it can hurt one.
pub fn watch_seconds(planned: &SitePlan, plan: &Plan) -> Option<i64> {
    let is_slow = |key: &ObjectKey| can_be_marked(&key.group) || key.kind == "NetworkPolicy";
    let changed = planned.changes().filter(|key| plan.is_in_running_part(key));

    // A second try replaces a tenant that has the wrong data.
    changed
        .filter(|_| !plan.is_second_try)
        .map(|key| if is_slow(key) { LONG_WATCH_SECONDS } else { WATCH_SECONDS })
        .max()
}

/// Why a tenant does not serve as it did.
#[derive(Debug, PartialEq, Eq)]
pub struct Trouble {
    pub cause: String,
    /// How long it may last before the recovery stops.
    pub patience: Duration,
}

/// `is_restored` says whether the recovery has created an object. `has_ended` is set once it waits for nothing else.
pub fn trouble(
    tenant: &WatchedTenant,
    survey: &Survey,
    is_restored: impl Fn(&ObjectKey) -> bool,
    has_ended: bool,
) -> Option<Trouble> {
    let counts = |problem: &&Problem| match tenant.at_risk {
        // What it had lost may be slow to come back, but it is no worse off for that.
        true => problem.is_outage && !is_restored(&problem.key),
        false => problem.is_outage || problem.symptom != Symptom::Passing,
    };
    let patience = |problem: &Problem| match problem.symptom {
        // The Pods of a tenant that was down may wait five minutes for their next start.
        _ if tenant.watch_seconds == 0 => START_PATIENCE,
        Symptom::NoPods if !problem.may_pass => PATIENCE,
        Symptom::Failing | Symptom::NoPods => LONG_PATIENCE,
        Symptom::Passing => START_PATIENCE,
        _ => PATIENCE,
    };

    let is_gone = |name: &&String| survey.answers.keys().all(|it| it.to_string() != **name);
    if let Some(service) = tenant.entrances.iter().find(is_gone) {
        let cause = format!("{service} is gone, and the tenant has no older Service for requests");
        return Some(Trouble { cause, patience: Duration::ZERO });
    }

    let harms = survey.problems.iter().filter(counts);
    let worst = harms.min_by_key(|it| patience(it));
    let unfinished = survey.problems.first().filter(|_| has_ended && !survey.has_ready_pod);
    let Some(problem) = worst.or(unfinished) else {
        // A workload that is scaled to zero has no problem of its own.
        let is_silent =
            |it: &(&ObjectKey, &bool)| !it.1 && tenant.services.contains(&it.0.to_string());
        let (service, _) = survey.answers.iter().find(is_silent).filter(|_| has_ended)?;
        let explained = survey.problems.iter().map(|it| patience(it).max(LONG_PATIENCE));
        let patience = explained.min().unwrap_or(PATIENCE);
        return Some(Trouble { cause: format!("{service} has no ready Pod any more"), patience });
    };

    let cause = match problem.symptom {
        Symptom::Alert(_) | Symptom::Lost(_) => problem.why.clone(),
        _ => problem.to_string(),
    };
    Some(Trouble { cause, patience: patience(problem) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::database_fixtures::at;

    fn problem(name: &str, symptom: Symptom, is_outage: bool) -> Problem {
        let key = ObjectKey::new("apps", "Deployment", Some("acme"), name);
        Problem { is_outage, ..Problem::outage(&key, symptom, "fails".to_owned()) }
    }

    fn patience(at_risk: bool, problems: &[Problem]) -> Option<Duration> {
        let tenant = WatchedTenant {
            start_time: at(0),
            watch_seconds: 2,
            at_risk,
            services: vec![],
            entrances: vec![],
            outage: None,
        };
        let survey =
            Survey { problems: problems.to_vec(), has_ready_pod: true, ..Survey::default() };
        trouble(&tenant, &survey, |key| key.name == "restored", false).map(|it| it.patience)
    }

    #[test]
    fn only_what_is_worse_than_before_counts() {
        let rollout = problem("web", Symptom::Passing, false);
        let stuck_rollout = problem("web", Symptom::NoImage, false);
        let unready = problem("web", Symptom::Failing, true);
        let restored = problem("restored", Symptom::NoImage, true);

        for (problems, of_healthy, of_damaged) in [
            (vec![rollout], None, None),
            (vec![stuck_rollout], Some(PATIENCE), None),
            (
                vec![problem("web", Symptom::Passing, true)],
                Some(START_PATIENCE),
                Some(START_PATIENCE),
            ),
            (vec![unready.clone()], Some(LONG_PATIENCE), Some(LONG_PATIENCE)),
            (vec![unready, restored], Some(PATIENCE), Some(LONG_PATIENCE)),
        ] {
            let found = [false, true].map(|at_risk| patience(at_risk, &problems));
            assert_eq!(found, [of_healthy, of_damaged], "{problems:?}");
        }
    }

    #[test]
    fn a_tenant_that_is_still_starting_has_not_passed() {
        let tenant = WatchedTenant {
            start_time: at(0),
            watch_seconds: 2,
            at_risk: false,
            services: vec![],
            entrances: vec![],
            outage: None,
        };
        let problems = vec![problem("web", Symptom::Passing, false)];
        let survey = Survey { problems, ..Survey::default() };

        let found = [false, true].map(|it| trouble(&tenant, &survey, |_| false, it).is_some());
        assert_eq!(found, [false, true]);
    }
}
