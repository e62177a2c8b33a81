//! Reads the running Pods of Sites and follows their controllers up to the top owner.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::{Value, json};

use super::cache::Cache;
use super::workloads::{CONCURRENCY, KINDS_MAX_AGE, Sites, owners};
use crate::cluster::Context;
use crate::cluster::client::request;
use crate::cluster::objects::discovery::object_path;
use crate::cluster::objects::disks::users::{ClaimUser, uses};
use crate::cluster::objects::owners;
use crate::cluster::objects::pages::in_namespaces;
use crate::cluster::objects::untyped::api_kind;
use crate::deletion::facts::SiteFacts;
use crate::deletion::facts::pods::PodGroup;
use crate::kinds::names;

/// The maximum length of a chain of owners. It also ends a cycle.
const MAX_OWNERS: usize = 6;
/// How long the controller of an owner is cached.
const MAX_AGE: Duration = Duration::from_secs(300);

type Controllers = Cache<Option<OwnerReference>>;

/// Adds its running Pods to each Site. Stopping them is best effort, so a failed read blocks nothing.
pub(super) async fn read(
    ctx: &Context,
    cache: &Controllers,
    sites: &mut Sites,
    with_terminating: bool,
) {
    let sites_by_namespace = owners(sites);
    let namespaces = sites_by_namespace.keys().cloned().collect();
    let kind = api_kind("v1", "Pod", "pods", true);
    let parse = |pod: Value| Some((first_owner(&pod, with_terminating)?, uses(&pod)));
    let pods = match in_namespaces(&ctx.client, &kind, &namespaces, parse).await {
        Ok(pods) => pods,
        Err(error) => return tracing::warn!(%error, "cannot list the Pods that a hold affects"),
    };
    let mut distinct = BTreeMap::new();
    for ((namespace, owner), users) in pods.into_iter().flatten() {
        distinct.entry((namespace, owner.uid.clone())).or_insert((owner, vec![])).1.extend(users);
    }
    let mut reads = vec![];
    for ((namespace, _), (owner, users)) in &distinct {
        for name in sites_by_namespace.get(namespace).into_iter().flatten() {
            let site = &sites[name];
            reads.push(async move {
                (name, group(ctx, cache, site, namespace, owner, users.clone()).await)
            });
        }
    }
    let groups: Vec<_> = stream::iter(reads).buffered(CONCURRENCY).collect().await;
    sites.values_mut().for_each(|site| site.pods = Some(vec![]));
    for (name, group) in groups {
        sites.entry(name.clone()).and_modify(|site| site.pods.get_or_insert_default().push(group));
    }
}

/// Returns the namespace and the controller of a running Pod, or the Pod itself if it has no controller.
fn first_owner(pod: &Value, with_terminating: bool) -> Option<(String, OwnerReference)> {
    let metadata = &pod["metadata"];
    let has_ended = matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    let is_hook = !metadata["labels"][names::LABEL_HOOK].is_null();
    if has_ended || is_hook || !with_terminating && !metadata["deletionTimestamp"].is_null() {
        return None;
    }
    let itself = json!({ "apiVersion": "v1", "kind": "Pod", "name": metadata["name"], "uid": metadata["uid"] });
    let owner = controller(pod).or_else(|| serde_json::from_value(itself).ok())?;
    Some((metadata["namespace"].as_str()?.to_owned(), owner))
}

fn controller(object: &Value) -> Option<OwnerReference> {
    serde_json::from_value(owners::controller(object)?.clone()).ok()
}

async fn group(
    ctx: &Context,
    cache: &Controllers,
    site: &SiteFacts,
    namespace: &str,
    first: &OwnerReference,
    users: Vec<(String, ClaimUser)>,
) -> PodGroup {
    // Most Pods belong to a workload that was already read.
    let direct = (first.kind.clone(), first.name.clone());
    if let Some(workload) = site.held.iter().find(|held| held.runs(namespace, &direct)) {
        return PodGroup {
            top_owner: workload.path(),
            owners: vec![workload.precondition.uid.clone()],
            users,
        };
    }
    let (mut top, mut owners) = (first.clone(), vec![first.uid.clone()]);
    while owners.len() < MAX_OWNERS
        && let Some(next) = controller_of(ctx, cache, namespace, &top).await
    {
        owners.push(next.uid.clone());
        top = next;
    }
    PodGroup { top_owner: format!("{}/{namespace}/{}", top.kind, top.name), owners, users }
}

/// Returns the controller of an owner. `None` if it has none or cannot be read.
async fn controller_of(
    ctx: &Context,
    cache: &Controllers,
    namespace: &str,
    owner: &OwnerReference,
) -> Option<OwnerReference> {
    if let Some(known) = cache.get(&owner.uid, MAX_AGE) {
        return known;
    }
    let kinds = ctx.available_kinds(KINDS_MAX_AGE).await.ok()?;
    let kind =
        kinds.find_in_any_version(&owner.api_version, &owner.kind).filter(|it| it.namespaced)?;
    let path = object_path(&kind.path(Some(namespace)), &owner.name);
    let live: Option<Value> = request::get(&ctx.client, &path).await.ok()?;
    // An App controls the objects that it applies, but its name does not say what is running.
    let found =
        live.as_ref().and_then(controller).filter(|it| it.api_version != names::API_VERSION);
    cache.put(&owner.uid, found.clone());
    found
}
