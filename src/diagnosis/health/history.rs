//! Gives a verdict its start, and carries on what the Site remembers. Pure.

use super::facts::Facts;
use crate::kinds::{HealthState, Outage, Serving, Time};
use crate::restore::serving::facts::Symptom;

const MAX_OUTAGES: usize = 10;

/// Returns when a state began. `evidence` has the times that objects and events give for it.
pub fn since(facts: &Facts<'_>, state: HealthState, evidence: Option<Time>) -> Time {
    let Some(last) = facts.site.serving() else {
        return evidence.map_or(facts.now, |it| it.min(facts.now));
    };
    match last.open_outage() {
        Some(outage) if state == HealthState::Down => outage.start_time,
        _ if last.state == state => last.since,
        // Damage that outlasts an outage does not shorten it.
        Some(_) => facts.first_seen.unwrap_or(facts.now),
        None => {
            let seen = facts.first_seen.unwrap_or(facts.now);
            // Older evidence has not hurt the tenant then. One that was starting may have been failing all the time.
            let is_news = |time: &Time| last.state == HealthState::Unknown || *time > last.since;
            evidence.filter(is_news).map_or(seen, |it| it.min(seen))
        }
    }
}

/// Returns when the tenant's last declared sleep has ended.
pub fn wake_time(facts: &Facts<'_>, is_awake: bool) -> Option<Time> {
    let last = facts.site.serving()?;
    // A tenant keeps its reach while an autoscaler lets it sleep.
    let was_declared = last.state == HealthState::Asleep && last.reach.is_none();
    if was_declared && is_awake { Some(facts.now) } else { last.wake_time }
}

pub fn record(facts: &Facts<'_>, state: HealthState, since: Time, cause: String) -> Serving {
    let last = facts.site.serving();
    let survey = facts.survey;

    let mut outages = last.map(|it| it.outages.clone()).unwrap_or_default();
    match (outages.last_mut().filter(|it| it.end_time.is_none()), state) {
        (None, HealthState::Down) => {
            outages.push(Outage { start_time: since, end_time: None, cause: cause.clone() })
        }
        (None, _) | (Some(_), HealthState::Down | HealthState::Unknown) => {}
        (Some(open), _) => open.end_time = Some(since.max(open.start_time)),
    }
    outages.drain(..outages.len().saturating_sub(MAX_OUTAGES));

    let had = facts.site.known_reach().max(survey.had);
    // An approved request may take a part of the tenant away.
    let is_held = state == HealthState::Held || survey.has_held_workload;
    let reach = if facts.site.spec.asleep || is_held {
        None
    } else if survey.has_ready_pod && survey.outages().next().is_none() {
        had.max(survey.reach)
    } else {
        had
    };

    let alert = survey.problems.iter().find_map(|it| match &it.symptom {
        Symptom::Alert(alert) if state == HealthState::Down => Some(alert.clone()),
        _ => None,
    });
    Serving {
        state,
        since,
        cause,
        entries: vec![],
        next_step: None,
        alert,
        outages,
        reach,
        unused_links: survey.unused_links.clone(),
        wake_time: wake_time(facts, state != HealthState::Asleep),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::Site;
    use crate::restore::database_fixtures::at;

    #[test]
    fn an_outage_lasts_from_its_evidence_until_the_tenant_is_seen_to_answer() {
        use HealthState::{AtRisk, Down, Serving, Unknown};

        let site =
            json!({"metadata": {}, "spec": {"id": "a", "tenant": {"name": "A"}}, "status": {}});
        let mut site: Site = serde_json::from_value(site).unwrap();
        for (second, state, evidence, expected) in [
            (0, Serving, None, 0),
            (20, Down, Some(15), 15),
            (30, Unknown, None, 30),
            (40, Down, Some(38), 15),
            (60, AtRisk, Some(15), 60),
            (90, Down, Some(15), 90),
        ] {
            let facts = Facts {
                site: &site,
                survey: &Default::default(),
                is_unread: false,
                parts: &[],
                tenant: &Default::default(),
                backups: &[],
                refusals: &Default::default(),
                first_seen: None,
                now: at(second),
            };
            let start = since(&facts, state, evidence.map(at));
            assert_eq!(start, at(expected), "{second}");
            let verdict = record(&facts, state, start, String::new());
            site.status.as_mut().unwrap().serving = Some(verdict);
        }

        let outages = &site.serving().unwrap().outages;
        let periods = Vec::from_iter(outages.iter().map(|it| (it.start_time, it.end_time)));
        assert_eq!(periods, [(at(15), Some(at(60))), (at(90), None)]);
    }
}
