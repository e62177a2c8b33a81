//! Reads the tenants and the Pods that the gate judges.

use std::collections::{BTreeSet, HashMap};

use kube::ResourceExt;
use serde_json::Value;

use super::facts::{Stuck, StuckPod, Tenant};
use crate::cluster::objects::disks::nodes::unready_nodes;
use crate::cluster::objects::disks::users::claims_in;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::Outline;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::readiness::is_finished;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, Error, Result};
use crate::kinds::{Site, Time};

const KINDS: [(&str, &str, &str); 8] = [
    ("apps/v1", "Deployment", "deployments"),
    ("apps/v1", "StatefulSet", "statefulsets"),
    ("apps/v1", "DaemonSet", "daemonsets"),
    ("autoscaling/v2", "HorizontalPodAutoscaler", "horizontalpodautoscalers"),
    ("networking.k8s.io/v1", "Ingress", "ingresses"),
    ("v1", "PersistentVolumeClaim", "persistentvolumeclaims"),
    ("v1", "Pod", "pods"),
    ("v1", "Service", "services"),
];
/// A kubelet has removed a Pod this long after its grace period.
const OVERDUE_SECONDS: i64 = 60;

/// Returns the tenants by the names of their Sites. It also lists the custom kinds of the `touched` objects.
pub async fn tenants(
    ctx: &Context,
    sites: &[&Site],
    touched: &[&ObjectKey],
) -> Result<HashMap<String, Tenant>> {
    let mut kinds =
        Vec::from_iter(KINDS.map(|(version, kind, plural)| api_kind(version, kind, plural, true)));
    let mut known = BTreeSet::new();
    let routes = ["HTTPRoute", "GRPCRoute"]
        .map(|it| ObjectKey::new("gateway.networking.k8s.io", it, None, ""));
    for key in touched.iter().copied().chain(&routes) {
        let is_custom =
            key.group.contains('.') && key.group != "networking.k8s.io" && !key.is_rbac();
        if is_custom && known.insert(key.qualified_kind()) {
            kinds.extend(ctx.kind_of(key).await?);
        }
    }

    let namespaces = sites.iter().flat_map(|it| it.namespace_names()).collect();
    let mut found: HashMap<String, Vec<Outline>> = HashMap::new();
    for kind in &kinds {
        let read = |live: Value| Outline::of(&ObjectKey::of(&live)?, &live);
        let listed = in_namespaces(&ctx.client, kind, &namespaces, read).await;
        for it in listed
            .map_err(|error| Error::other("check what a recovery would change", error))?
            .into_iter()
            .flatten()
        {
            found.entry(it.key.namespace.clone().unwrap_or_default()).or_default().push(it);
        }
    }

    let mut all = HashMap::new();
    for site in sites {
        let own = site.namespace_names().into_iter().filter_map(|it| found.remove(&it)).flatten();
        all.insert(site.name_any(), Tenant::of(own).without_scratch(&site.spec));
    }
    Ok(all)
}

pub async fn tenant(ctx: &Context, site: &Site, touched: &[&ObjectKey]) -> Result<Tenant> {
    Ok(Box::pin(tenants(ctx, &[site], touched)).await?.into_values().next().unwrap_or_default())
}

/// Returns the Pods with PVCs that no kubelet would remove.
pub async fn stuck_pods(ctx: &Context, namespaces: &BTreeSet<String>) -> Result<Vec<StuckPod>> {
    let read = |live: Value| {
        // The API server removes a finished Pod by itself.
        let key = ObjectKey::of(&live).filter(|_| !is_finished(&live))?;
        let claim =
            |name| ObjectKey::new("", "PersistentVolumeClaim", key.namespace.as_deref(), name);
        let claims = Vec::from_iter(claims_in(&live["spec"]).map(claim));
        let node = live["spec"]["nodeName"].as_str().filter(|_| !claims.is_empty())?.to_owned();
        let end = serde_json::from_value::<Time>(live["metadata"]["deletionTimestamp"].clone());
        Some((
            key.name,
            claims,
            node,
            end.is_ok_and(|it| ctx.now().seconds_since(it) > OVERDUE_SECONDS),
        ))
    };
    let pods =
        in_namespaces(&ctx.client, &api_kind("v1", "Pod", "pods", true), namespaces, read).await;
    let pods = Vec::from_iter(
        pods.map_err(|error| Error::other("list the Pods that use PVCs", error))?
            .into_iter()
            .flatten(),
    );

    let nodes = pods.iter().map(|it| it.2.clone()).collect();
    let unready = unready_nodes(&ctx.client, nodes).await?;
    let stuck = pods.into_iter().filter_map(|(name, claims, node, is_overdue)| {
        let cause = unready
            .contains(&node)
            .then_some(Stuck::OnNode(node))
            .or(is_overdue.then_some(Stuck::Overdue))?;
        Some(StuckPod { name, claims, cause })
    });
    Ok(stuck.collect())
}
