//! The kinds on the way from a request to a running Pod. Pure.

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
