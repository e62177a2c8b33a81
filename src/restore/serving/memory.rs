//! Compares what a tenant's objects show with what its Site remembers, and adds its alert. Pure.

use std::collections::BTreeSet;

use super::facts::{Problem, Survey, Symptom};
use crate::cluster::objects::key::ObjectKey;
use crate::kinds::{Reach, Site, TenantAlert, Time, names};

const MAX_UNUSED_LINKS: usize = 20;
/// At the first verdict, a link that has led nowhere for this long is not in use.
const UNUSED_SECONDS: i64 = 86_400;

fn link_name(problem: &Problem) -> Option<String> {
    match &problem.symptom {
        Symptom::BrokenLink { service } => Some(format!("{} {}", problem.key, service.name)),
        Symptom::NoPods => Some(problem.key.to_string()),
        _ => None,
    }
}

/// Takes the links that are not in use out of the problems. After a restart, an idle Service can look as if it had served.
fn set_aside_unused(site: &Site, survey: &mut Survey, now: Time) {
    let created = site.metadata.creation_timestamp.as_ref().map(Time::from);
    let long_ago = created.max(Some(now.plus_seconds(-UNUSED_SECONDS)));
    let known = site.serving().map(|it| &it.unused_links);
    let is_unused = |problem: &Problem, name: &String| match known {
        Some(all) => all.contains(name),
        None => problem.since.is_some() && problem.since < long_ago,
    };

    let mut unused = BTreeSet::from_iter(survey.idle_services.iter().map(ToString::to_string));
    survey.problems.retain(|problem| {
        let name = link_name(problem).filter(|it| is_unused(problem, it));
        let counts = name.is_none();
        unused.extend(name);
        counts
    });

    // Only ready Pods show whether a port works by now.
    if !survey.has_ready_pod || !survey.problems.is_empty() {
        unused.extend(known.into_iter().flatten().cloned());
    }
    survey.unused_links = unused.into_iter().take(MAX_UNUSED_LINKS).collect();
}

/// `had` is how requests have reached the tenant.
pub fn recall(
    site: &Site,
    mut survey: Survey,
    had: Option<Reach>,
    alert: Option<&TenantAlert>,
    now: Time,
) -> Survey {
    set_aside_unused(site, &mut survey, now);
    if site.spec.asleep {
        survey.problems.clear();
        return survey;
    }

    let name = site.metadata.name.as_deref().unwrap_or_default();
    let own = ObjectKey::new(names::GROUP, "Site", None, name);
    let had = had.filter(|_| !survey.has_held_workload);
    survey.had = had;
    let is_named = survey.harms().any(|it| matches!(it.symptom, Symptom::Stopped(_)));
    if let Some(workload) = survey.stopped.as_ref().filter(|_| had.is_some() && !is_named) {
        let symptom = Symptom::Stopped(workload.clone());
        survey.problems.push(Problem::outage(workload, symptom, "is scaled to zero".to_owned()));
    }
    if survey.reach < had {
        let (lost, why) = match survey.reach {
            None => (Reach::Workload, "it has lost all its workloads"),
            Some(Reach::Workload) => (Reach::Service, "it has lost all its Services"),
            Some(_) => (Reach::Route, "no route leads to it any more"),
        };
        survey.problems.push(Problem::outage(&own, Symptom::Lost(lost), why.to_owned()));
    }

    if let Some(alert) = alert.filter(|_| survey.outages().next().is_none()) {
        let why = format!("the alert {} fires", alert.name);
        let problem = Problem::outage(&own, Symptom::Alert(alert.clone()), why);
        survey.problems.push(Problem { since: Some(alert.start_time), ..problem });
    }
    survey
}
