//! Finds what keeps a tenant from serving. Pure.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::facts::{
    Expected, Facts, Labels, MissingPods, Need, Pod, PodTree, Problem, Service, Symptom, Workload,
    path_of,
};
use super::start::{Failure, START_SECONDS};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::third_party::rules_of;
use crate::kinds::Time;
use crate::restore::archive::derived::ancestors;

/// A controller creates the next Pod within this time.
const CREATION_SECONDS: i64 = 20;

/// Causes come before their effects.
pub fn problems(expected: &Expected, facts: &Facts) -> Vec<Problem> {
    let outdated = facts.outdated.iter().map(|key| {
        let why = "is not ready: its controller has not observed the latest generation yet";
        Problem { is_outage: false, ..outage(key, why.to_owned()) }
    });
    let needed = expected.workloads.iter().filter(|(_, need)| **need == Need::Ready);

    outdated
        .chain(
            needed.filter_map(|(path, _)| of_custom_resource(expected, facts, &path.parse().ok()?)),
        )
        .chain(facts.workloads.iter().filter_map(|it| of_workload(expected, facts, it)))
        .chain(facts.unserved().filter_map(|it| of_service(expected, facts, it)))
        .collect()
}

/// A backup knows how many Pods were ready below each resource, so any further Pod may stay unready.
/// Without a backup, [`of_custom_resource`] knows only a minimum, and waits for all of them.
pub fn missing_pods(
    wanted: &BTreeMap<ObjectKey, usize>,
    tree: &PodTree,
    other_owner: impl Fn(&ObjectKey) -> Option<ObjectKey>,
) -> Vec<MissingPods> {
    let owner = |key: &ObjectKey| tree.owners.get(key).cloned().unwrap_or_else(|| other_owner(key));
    let mut below: HashMap<_, Vec<_>> = HashMap::new();
    for pod in &tree.pods {
        // Owners can form a cycle.
        let distinct: HashSet<_> = ancestors(&pod.key, &owner).collect();
        distinct.into_iter().for_each(|key| below.entry(key).or_default().push(pod));
    }

    let missing = |(key, wanted): (&ObjectKey, &usize)| {
        let pods = below.remove(key).unwrap_or_default();
        let ready = pods.iter().filter(|it| it.waiting_for.is_none()).count();
        let cause =
            pods.iter().find_map(|it| Some(format!("{}: {}", it.key, it.waiting_for.as_ref()?)));
        let cause = cause.as_deref().unwrap_or("check that its operator is running");
        let why = format!("{ready} of {wanted} Pods are ready; {cause}");
        (ready < *wanted).then(|| MissingPods { key: key.clone(), why, has_pods: !pods.is_empty() })
    };
    wanted.iter().filter_map(missing).collect()
}

fn outage(key: &ObjectKey, why: String) -> Problem {
    Problem::outage(key, Symptom::Passing, why)
}

/// Only its Pods count, because a restore may have written its status.
fn of_custom_resource(expected: &Expected, facts: &Facts, key: &ObjectKey) -> Option<Problem> {
    let is_its = |owner: &Option<ObjectKey>| owner.as_ref() == Some(key);
    let pods: Vec<_> = facts
        .pods
        .iter()
        .filter(|it| is_its(&it.owner) && !it.is_finished && !it.is_deleting)
        .collect();

    let wanted = expected.pods.get(&path_of(key)).map_or(1, |count| *count as usize);
    let why = match facts.operated.iter().find(|it| it.key == *key) {
        Some(known) => known.waiting_for()?,
        // A known resource that is not listed is a part of another one.
        None if key.group.is_empty() || rules_of(key).pods.is_some() => return None,
        None if pods.len() < wanted => format!(
            "it has {} of {wanted} Pods; see its events and the log of its operator",
            pods.len()
        ),
        None => pods
            .iter()
            .find_map(|it| Some(format!("Pod {}: {}", it.key.name, it.waiting_for.as_ref()?)))?,
    };
    Some(outage(key, format!("is not ready: {why}")))
}

fn of_workload(expected: &Expected, facts: &Facts, workload: &Workload) -> Option<Problem> {
    let need = expected.workloads.get(&path_of(&workload.key));
    if need.is_some() && workload.is_paused_without_pods {
        let why = "has no Pods until you resume its rollout".to_owned();
        return Some(Problem { may_pass: false, ..outage(&workload.key, why) });
    }

    let is_disturbed = expected
        .disturbed_since
        .is_some_and(|since| workload.status_changed.is_none_or(|it| it >= since));
    let why = workload
        .waiting_for
        .as_ref()
        .filter(|_| need.map_or(is_disturbed, |it| *it == Need::Ready))?;
    let is_outage = !workload.has_ready_pod && !workload.is_scaled_down;
    let problem = Problem { is_outage, ..outage(&workload.key, format!("is not ready: {why}")) };
    let Some(now) = expected.surveyed else { return Some(problem) };

    Some(match failure_of(expected, facts, workload, now) {
        Some(Failure { symptom, why, since }) => Problem { symptom, why, since, ..problem },
        None => Problem { is_outage: false, ..problem },
    })
}

pub(super) fn is_new(expected: &Expected, workload: &Workload) -> bool {
    expected.surveyed.is_some_and(|now| workload.created > Some(now.plus_seconds(-START_SECONDS)))
}

fn pods_of<'a>(facts: &'a Facts, workload: &Workload) -> Vec<&'a Pod> {
    let selector = if workload.selector.is_empty() { &workload.labels } else { &workload.selector };
    let is_its = |pod: &&Pod| {
        pod.key.namespace == workload.key.namespace
            && !pod.is_finished
            && selector.iter().all(|(name, value)| pod.labels.get(name) == Some(value))
    };
    facts.pods.iter().filter(is_its).collect()
}

/// Returns nothing while the workload is starting or rolling out. Beside a ready Pod, only a certain failure counts.
fn failure_of(
    expected: &Expected,
    facts: &Facts,
    workload: &Workload,
    now: Time,
) -> Option<Failure> {
    let pods = pods_of(facts, workload);
    let starts = || pods.iter().filter(|it| !it.is_deleting).filter_map(|it| it.start.as_deref());

    let certain = starts().filter_map(|it| it.certain_failure()).max_by_key(|it| it.since);
    let certain = certain.or(workload.failure.as_ref());
    if workload.is_scaled_down || workload.has_ready_pod || certain.is_some() {
        return certain.filter(|_| !workload.is_scaled_down).cloned();
    }
    if !pods.is_empty() {
        let late: Option<Vec<_>> = starts().map(|it| it.failure_at(now)).collect();
        return late?.into_iter().max_by_key(|it| it.since).cloned();
    }

    let is_awaited = workload.status_changed > Some(now.plus_seconds(-CREATION_SECONDS));
    (!is_awaited && !is_new(expected, workload)).then(|| Failure {
        symptom: Symptom::Refused { by_limit: false },
        why: "has no Pod".to_owned(),
        since: workload.status_changed,
    })
}

/// Whether another Service has taken over from this one, as after a release beside the old one.
fn is_superseded(facts: &Facts, service: &Service, stopped: &Workload) -> bool {
    let mut serving = facts.services.iter().filter(|it| facts.has_endpoint(&it.key));
    !facts.is_routed(&service.key)
        && serving.any(|other| {
            let mut twins = workloads_of(facts, other).into_iter();
            twins.any(|it| it.key.kind == "Deployment" && it.image == stopped.image)
        })
}

pub(super) fn of_service(expected: &Expected, facts: &Facts, service: &Service) -> Option<Problem> {
    let why = "had a ready endpoint, but has none now".to_owned();
    let problem = Problem::outage(&service.key, Symptom::NoPods, why);

    let workloads = workloads_of(facts, service);
    if workloads.is_empty() {
        let pods = facts.pods.iter().filter(|it| it.key.namespace == service.key.namespace);
        // An operator's own Pods have no template that shows which of their labels can change.
        let pods = pods.filter(|it| it.owner.is_some() || fits(service, &it.labels));
        let pods: Vec<_> = pods.filter(|it| shared(service, &it.labels) > 0).collect();
        let is_missed =
            pods.is_empty() && (expected.covers_everything || service.selector.is_empty());
        let problem =
            Problem { may_pass: !(is_missed && expected.has_removed_workloads), ..problem };
        let problem = match expected.surveyed.filter(|_| !pods.is_empty()) {
            Some(now) => behind_pods(problem, &pods, now),
            None => problem,
        };
        return (is_missed || pods.iter().any(|it| !it.is_finished)).then_some(problem);
    }
    let running = Vec::from_iter(workloads.iter().filter(|it| !it.is_scaled_down));
    if !running.is_empty() {
        let Some(now) = expected.surveyed else { return Some(problem) };
        // The status of a workload still counts a Pod that is shutting down.
        if running.iter().flat_map(|it| pods_of(facts, it)).any(|it| it.waiting_for.is_none()) {
            return Some(problem);
        }
        // The workload has its own problem.
        let is_outage = running.iter().all(|it| failure_of(expected, facts, it, now).is_some());
        return Some(Problem { is_outage, symptom: Symptom::Passing, ..problem });
    }

    let is_written = |key: &ObjectKey| expected.workloads.contains_key(&path_of(key));
    let stopped = workloads
        .iter()
        .find(|it| expected.covers_everything && !it.may_rest && !is_written(&it.key))?;
    if expected.surveyed.is_some() && is_superseded(facts, service, stopped) {
        return None;
    }
    Some(Problem {
        symptom: Symptom::Stopped(stopped.key.clone()),
        why: format!("{}, because {} is scaled to zero", problem.why, path_of(&stopped.key)),
        may_pass: stopped.owner.iter().any(is_written),
        ..problem
    })
}

/// Judges a Service without an endpoint by the Pods that an operator runs for it.
fn behind_pods(problem: Problem, pods: &[&Pod], now: Time) -> Problem {
    let live = || pods.iter().filter(|it| !it.is_deleting && !it.is_finished);
    let starts = Vec::from_iter(live().filter_map(|it| it.start.as_deref()));
    match starts.iter().find_map(|it| it.failure_at(now)) {
        Some(failure) => Problem { symptom: Symptom::Failing, since: failure.since, ..problem },
        None if starts.is_empty() && live().next().is_some() => problem,
        None => Problem { is_outage: false, symptom: Symptom::Passing, ..problem },
    }
}

/// Returns the workloads whose Pods a Service selects. Software adds labels such as its role to
/// its own Pods, so a template may have only a part of the selector.
pub(super) fn workloads_of<'a>(facts: &'a Facts, service: &Service) -> Vec<&'a Workload> {
    let fitting = || {
        facts
            .workloads
            .iter()
            .filter(|it| it.key.namespace == service.key.namespace && fits(service, &it.labels))
    };

    let most = fitting().map(|it| shared(service, &it.labels)).max().filter(|count| *count > 0);
    fitting().filter(|it| Some(shared(service, &it.labels)) == most).collect()
}

fn fits(service: &Service, labels: &Labels) -> bool {
    service.selector.iter().all(|(name, value)| labels.get(name).is_none_or(|it| it == value))
}

fn shared(service: &Service, labels: &Labels) -> usize {
    service.selector.iter().filter(|(name, value)| labels.get(*name) == Some(value)).count()
}
