//! Follows a request from its route to a port of a Pod, and on to what that Pod needs. Pure.

use super::decide::{is_new, of_service, workloads_of};
use super::facts::{Expected, Facts, Problem, Service, Symptom, Workload};
use super::links::{Backend, Port, Route, ServicePort};
use crate::kinds::Reach;

pub fn problems(expected: &Expected, facts: &Facts) -> Vec<Problem> {
    let of_routes = facts.routes.iter().flat_map(|route| {
        route.backends.iter().filter_map(move |it| of_backend(expected, facts, route, it))
    });
    let of_services = facts.services.iter().filter_map(|it| of_ports(facts, it));
    let running = facts.workloads.iter().filter(|it| !it.is_scaled_down);
    let of_needs = running.filter_map(|it| of_needs(expected, facts, it));

    of_routes.chain(of_services).chain(of_needs).collect()
}

pub fn reach(facts: &Facts) -> Option<Reach> {
    if facts.workloads.is_empty() && facts.pods.iter().all(|it| it.is_finished || it.is_deleting) {
        return None;
    }

    let leads_somewhere = |route: &Route| {
        route.backends.is_empty()
            || route.backends.iter().any(|it| facts.service(&it.service).is_some())
    };
    if facts.routes.iter().any(leads_somewhere) || facts.services.iter().any(|it| it.is_public) {
        return Some(Reach::Route);
    }
    let has_service = facts.services.iter().any(|it| !it.is_alias);
    Some(if has_service { Reach::Service } else { Reach::Workload })
}

fn of_backend(
    expected: &Expected,
    facts: &Facts,
    route: &Route,
    backend: &Backend,
) -> Option<Problem> {
    let name = &backend.service.name;
    let broken = |why: String| {
        let symptom = Symptom::BrokenLink { service: backend.service.clone() };
        Problem { since: route.written, ..Problem::outage(&route.key, symptom, why) }
    };
    // A link that has led nowhere for long is not in use.
    let is_used = backend.has_served || route.written >= expected.served_since;

    let Some(service) = facts.service(&backend.service) else {
        return is_used.then(|| broken(format!("leads to Service {name}, which does not exist")));
    };
    if service.is_alias || !is_used {
        return None;
    }
    if let Some(port) = &backend.port
        && !service.ports.iter().any(|it| it.is(port))
    {
        let problem = broken(format!("leads to port {port}, which Service {name} lacks"));
        return Some(Problem { since: route.written.max(service.written), ..problem });
    }

    let has_never_served = !backend.has_served && !facts.has_endpoint(&service.key);
    let is_dead =
        has_never_served && of_service(expected, facts, service).is_some_and(|it| it.is_outage);
    is_dead.then(|| broken(format!("leads to Service {name}, which has no ready endpoint")))
}

/// A chart often has a port for something that is turned off. So a port counts only if a route uses it,
/// or if the Service has no other, and clients have no other Service.
fn of_ports(facts: &Facts, service: &Service) -> Option<Problem> {
    let pods = Vec::from_iter(facts.pods.iter().filter(|it| {
        it.waiting_for.is_none() && !it.is_finished && service.selects(&it.key, &it.labels)
    }));
    if pods.is_empty() || !service.has_selector {
        return None;
    }

    // A Pod can listen on a number that it does not declare, but rarely if it declares others.
    let workloads = workloads_of(facts, service);
    let declares = !workloads.is_empty() && workloads.iter().all(|it| it.declares_ports);
    let is_closed = |port: &&ServicePort| {
        (declares || matches!(port.target, Port::Name(_)))
            && pods.iter().all(|pod| !pod.ports.contains(&port.target))
    };
    let is_routed = |port: &ServicePort| {
        let mut backends = facts.routes.iter().flat_map(|it| &it.backends);
        backends.any(|it| it.service == service.key && it.port.iter().any(|of| port.is(of)))
    };

    let closed = Vec::from_iter(service.ports.iter().filter(is_closed));
    let mut others = facts.services.iter().filter(|it| it.key != service.key && !it.is_headless);
    let is_only_way = service.is_public
        || !service.is_headless && !others.any(|it| it.selects(&pods[0].key, &pods[0].labels));
    let are_all_closed = is_only_way && closed.len() == service.ports.len();
    let port = closed.into_iter().find(|it| are_all_closed || is_routed(it))?;
    let why = format!("sends requests to port {}, which its Pods do not declare", port.target);
    let symptom = Symptom::BrokenLink { service: service.key.clone() };
    Some(Problem { since: service.written, ..Problem::outage(&service.key, symptom, why) })
}

fn of_needs(expected: &Expected, facts: &Facts, workload: &Workload) -> Option<Problem> {
    // A controller may still have to create the Secret of a new workload.
    if !workload.has_ready_pod && is_new(expected, workload) {
        return None;
    }

    let need = workload.needs.iter().find(|it| facts.unmet.contains(it))?;
    let kind = if need.object.is_pvc() { "PVC" } else { &need.object.kind };
    let name = &need.object.name;
    let why = match &need.key {
        None => format!("needs {kind} {name}, which does not exist"),
        Some(key) => format!("needs the key {key}, which {kind} {name} lacks"),
    };
    let problem = Problem::outage(&workload.key, Symptom::Missing(need.clone()), why);
    Some(Problem { is_outage: !workload.has_ready_pod, ..problem })
}
