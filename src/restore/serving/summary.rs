//! Sums up what the objects of one tenant show. Pure.

use super::decide::{problems, workloads_of};
use super::facts::{Expected, Facts, Service, Survey};
use super::path;

/// A Service whose name ends with such a word stands beside the main one, and is often empty.
const SIDE_SERVICES: [&str; 9] =
    ["blue", "canary", "green", "preview", "repl", "replica", "replicas", "ro", "standby"];

pub fn survey_of(expected: &Expected, facts: &Facts) -> Survey {
    let mut found = path::problems(expected, facts);
    found.extend(problems(expected, facts));
    found.retain(|it| facts.service(&it.key).is_none_or(|service| !is_optional(facts, service)));
    let idle = facts
        .services
        .iter()
        .filter(|it| !it.has_served && !it.is_alias && workloads_of(facts, it).is_empty());

    let needed = facts.services.iter().filter(|it| !is_optional(facts, it));
    let has_ready_pod =
        !facts.endpoints.is_empty() || facts.workloads.iter().any(|it| it.has_ready_pod);
    let workloads = || facts.workloads.iter();
    let is_idle = !has_ready_pod && workloads().all(|it| it.is_scaled_down);
    let is_resting = is_idle && workloads().any(|it| it.may_rest && !it.is_held);
    let stopped = workloads().find(|it| is_idle && !is_resting && !it.may_rest);
    Survey {
        problems: found,
        has_ready_pod,
        reach: path::reach(facts),
        idle_services: idle.map(|it| it.key.clone()).collect(),
        answers: needed
            .map(|it| (it.key.clone(), facts.endpoints.iter().any(|of| of.0 == it.key)))
            .collect(),
        is_resting,
        stopped: stopped.map(|it| it.key.clone()),
        has_held_workload: workloads().any(|it| it.is_held),
        ..Survey::default()
    }
}

fn is_optional(facts: &Facts, service: &Service) -> bool {
    let last_word = service.key.name.rsplit('-').next().unwrap_or_default();
    SIDE_SERVICES.contains(&last_word)
        && !service.is_public
        && !facts.is_routed(&service.key)
        && !facts.endpoints.is_empty()
}
