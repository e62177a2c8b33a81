//! Reads the Services and workloads of a tenant, but only the kinds that the decision needs.

use std::collections::{BTreeSet, HashMap};

use k8s_openapi::api::discovery::v1::EndpointSlice;
use serde_json::Value;

use super::facts::{Expected, Facts, Need, Pod, PodTree, Service, Workload, path_of};
use crate::cluster::objects::autoscalers::Autoscaler;
use crate::cluster::objects::endpoints::{ready_endpoints, service_of};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::readiness::is_outdated;
use crate::cluster::objects::untyped::api_kind;
use crate::cluster::{Context, Error, Result};
use crate::hold::operated::list_operated;
use crate::restore::archive::derived::owner_of;

pub async fn observe(ctx: &Context, expected: &Expected) -> Result<Facts> {
    let mut facts = Facts { services: all_services(ctx, expected).await?, ..Facts::default() };
    let needed = expected.workloads.iter().filter(|(_, need)| **need == Need::Ready);
    let needed: Vec<ObjectKey> = needed.filter_map(|(path, _)| path.parse().ok()).collect();
    let has_custom = needed.iter().any(|key| !key.group.is_empty());

    let is_survey = expected.surveyed.is_some();
    let has_services = facts.services.iter().any(|it| it.has_served || is_survey);

    if has_services {
        facts.endpoints =
            list(ctx, expected, "discovery.k8s.io/v1", "EndpointSlice", endpoints).await?.concat();
    }
    if has_services || has_custom || is_survey {
        facts.pods = list(ctx, expected, "v1", "Pod", Pod::of).await?;
    }
    if has_custom {
        facts.operated = list_operated(ctx, &expected.namespaces).await?;
    }

    let unserved: BTreeSet<_> = facts.unserved().map(|it| it.key.namespace.clone()).collect();
    if !unserved.is_empty() || !expected.workloads.is_empty() || expected.disturbed_since.is_some()
    {
        let lists = ["Deployment", "StatefulSet", "DaemonSet"]
            .map(|kind| list(ctx, expected, "apps/v1", kind, Workload::of));
        facts.workloads =
            futures::future::try_join_all(lists).await?.into_iter().flatten().collect();
    }
    if needed.iter().any(|key| key.kind == "ReplicaSet") {
        let sets = list(ctx, expected, "apps/v1", "ReplicaSet", Workload::of).await?;
        facts.workloads.extend(
            sets.into_iter().filter(|it| expected.workloads.contains_key(&path_of(&it.key))),
        );
    }
    let stopped = facts.workloads.iter().filter(|it| it.is_scaled_down && !it.may_rest);
    let namespaces = stopped.filter(|it| is_survey || unserved.contains(&it.key.namespace));
    let namespaces = namespaces.filter_map(|it| it.key.namespace.clone()).collect();
    let resting = scaled_to_zero(ctx, namespaces).await?;
    for workload in facts.workloads.iter_mut().filter(|it| it.is_scaled_down) {
        workload.may_rest |= resting.iter().any(|it| it.scales(&workload.key, 0));
    }

    // Until its operator has acted on a written resource, the workloads show the earlier one.
    let owners =
        facts.workloads.iter().map(|it| &it.owner).chain(facts.pods.iter().map(|it| &it.owner));
    let written: BTreeSet<_> =
        owners.flatten().filter(|it| expected.workloads.contains_key(&path_of(it))).collect();
    for key in written {
        if ctx.read_object(key).await?.is_some_and(|(_, live)| is_outdated(&live)) {
            facts.outdated.push(key.clone());
        }
    }
    Ok(facts)
}

pub async fn pod_tree(ctx: &Context, namespaces: BTreeSet<String>) -> Result<PodTree> {
    fn with_owner(live: &Value) -> Option<(ObjectKey, Option<ObjectKey>)> {
        let key = ObjectKey::of(live)?;
        let owner = owner_of(&key, live);
        Some((key, owner))
    }
    let lasting = |live: &Value| {
        let pod = Pod::of(live).filter(|_| live["spec"]["restartPolicy"] == "Always");
        Some((pod.filter(|it| !it.is_deleting), with_owner(live)?))
    };

    let expected = Expected { namespaces, ..Expected::default() };
    let (pods, mut owners): (Vec<_>, HashMap<_, _>) =
        list(ctx, &expected, "v1", "Pod", lasting).await?.into_iter().unzip();
    for kind in ["ReplicaSet", "StatefulSet"] {
        owners.extend(list(ctx, &expected, "apps/v1", kind, with_owner).await?);
    }
    Ok(PodTree { pods: pods.into_iter().flatten().collect(), owners })
}

async fn scaled_to_zero(ctx: &Context, namespaces: BTreeSet<String>) -> Result<Vec<Autoscaler>> {
    let expected = Expected { namespaces, ..Expected::default() };
    let read = |live: &Value| Some(Autoscaler::of(live));
    list(ctx, &expected, "autoscaling/v2", "HorizontalPodAutoscaler", read).await
}

/// Returns the Services that need a ready endpoint.
pub async fn services(ctx: &Context, expected: &Expected) -> Result<Vec<Service>> {
    let mut all = all_services(ctx, expected).await?;
    all.retain(|it| it.has_served);
    Ok(all)
}

async fn all_services(ctx: &Context, expected: &Expected) -> Result<Vec<Service>> {
    if expected.served_since.is_none() && expected.archived_services.is_empty() {
        return Ok(vec![]);
    }
    let mut all = list(ctx, expected, "v1", "Service", Service::of).await?;
    for service in &mut all {
        service.has_served &= has_served(ctx, expected, service);
    }
    Ok(all)
}

fn has_served(ctx: &Context, expected: &Expected, Service { key, created, .. }: &Service) -> bool {
    let has_served_since = |since| {
        // An accident may have added a Service for Pods that its undo replaces.
        let is_added = expected.covers_everything
            && !expected.workloads.is_empty()
            && *created > Some(since)
            && !expected.restored_services.contains(key);
        !is_added && ctx.endpoints.lock().was_ready_since(key, since)
    };
    expected.archived_services.contains(key) || expected.served_since.is_some_and(has_served_since)
}

fn endpoints(live: &Value) -> Option<Vec<(ObjectKey, Option<String>)>> {
    let slice: EndpointSlice = serde_json::from_value(live.clone()).ok()?;
    let service = service_of(&slice)?;

    let pods = ready_endpoints(&slice).map(|endpoint| {
        let target = endpoint.target_ref.as_ref()?;
        target.uid.clone().filter(|_| {
            target.kind.as_deref() == Some("Pod") && target.namespace == service.namespace
        })
    });
    Some(pods.map(|pod| (service.clone(), pod)).collect())
}

async fn list<T>(
    ctx: &Context,
    expected: &Expected,
    version: &str,
    kind: &str,
    parse: fn(&Value) -> Option<T>,
) -> Result<Vec<T>> {
    let kind = api_kind(version, kind, &format!("{}s", kind.to_lowercase()), true);
    let all = in_namespaces(&ctx.client, &kind, &expected.namespaces, |live| parse(&live)).await;
    Ok(all
        .map_err(|error| Error::other("check whether the tenant serves", error))?
        .into_iter()
        .flatten()
        .collect())
}
