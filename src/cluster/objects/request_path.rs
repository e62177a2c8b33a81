//! The kinds on the way from a request to a running Pod. Pure.

use std::collections::BTreeSet;

use serde_json::Value;

use super::key::ObjectKey;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    Route,
    Service,
    Workload,
    Autoscaler,
    /// An object without which a Pod cannot start.
    Need,
}

/// The group and the kind of each route. Only those of Kubernetes are followed to their Services.
pub const ROUTES: [(&str, &str); 7] = [
    ("networking.k8s.io", "Ingress"),
    ("gateway.networking.k8s.io", "HTTPRoute"),
    ("gateway.networking.k8s.io", "GRPCRoute"),
    ("networking.istio.io", "VirtualService"),
    ("projectcontour.io", "HTTPProxy"),
    ("route.openshift.io", "Route"),
    ("traefik.io", "IngressRoute"),
];

pub fn link_of(group: &str, kind: &str) -> Option<Link> {
    Some(match (group, kind) {
        ("", "Service") => Link::Service,
        ("apps", "Deployment" | "StatefulSet" | "DaemonSet") => Link::Workload,
        ("autoscaling", "HorizontalPodAutoscaler") => Link::Autoscaler,
        ("", "ConfigMap" | "PersistentVolumeClaim" | "Secret" | "ServiceAccount") => Link::Need,
        _ if ROUTES.contains(&(group, kind)) => Link::Route,
        _ => return None,
    })
}

/// Returns the hosts for which a route answers, each with a path. Tenants may share a host by its paths.
pub fn addresses_of(key: &ObjectKey, route: &Value) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    let mut add = |host: &Value, paths: Vec<&Value>| {
        let Some(host) = host.as_str() else { return };
        let paths = if paths.is_empty() { vec![&Value::Null] } else { paths };
        for path in paths.iter().map(|it| it.as_str().unwrap_or_default()) {
            all.insert(format!("{host}{}", path.trim_end_matches(['/', '*'])));
        }
    };

    let spec = &route["spec"];
    match (key.group.as_str(), key.kind.as_str()) {
        ("networking.k8s.io", "Ingress") => items(&spec["rules"]).for_each(|rule| {
            add(&rule["host"], items(&rule["http"]["paths"]).map(|it| &it["path"]).collect());
        }),
        // A route that only redirects, as from HTTP to HTTPS, shares its host with the one that serves it.
        ("gateway.networking.k8s.io", "HTTPRoute" | "GRPCRoute")
            if items(&spec["rules"]).any(|it| it["backendRefs"][0].is_object()) =>
        {
            let matches = || items(&spec["rules"]).flat_map(|it| items(&it["matches"]));
            items(&spec["hostnames"])
                .for_each(|host| add(host, matches().map(|it| &it["path"]["value"]).collect()));
        }
        ("projectcontour.io", "HTTPProxy") => add(&spec["virtualhost"]["fqdn"], vec![]),
        ("route.openshift.io", "Route") => add(&spec["host"], vec![&spec["path"]]),
        _ => {}
    }
    all
}

pub fn items(list: &Value) -> impl Iterator<Item = &Value> + Clone {
    list.as_array().into_iter().flatten()
}
