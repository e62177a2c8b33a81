//! Whether the guard is in force: what is live compared with what was generated, and probes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, DeleteParams, DynamicObject, Patch, PatchParams, Preconditions};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Client, Resource};
use serde_json::Value;

use crate::api::{DeletionRequest, Site};
use crate::cluster::client::error::{During, Error, Result, is_not_found};
use crate::cluster::client::object_version::ObjectVersion;
use crate::cluster::client::request;
use crate::cluster::objects::digest::digest_of;
use crate::cluster::runtime::context::Context;
use crate::cluster::runtime::guard_state::GuardState;
use crate::cluster::runtime::metrics::Policy;
use crate::guard::{self, GuardKind, GuardObject, Probe, ProbeRequest, difference, is_denied_by};

/// The guard as it was generated: the same for as long as the process runs.
static GUARD: LazyLock<Vec<GuardObject>> = LazyLock::new(guard::objects);

/// Objects on which probes may be tried, as dry runs.
#[derive(Clone, Debug, Default)]
pub struct ProbeTargets {
    /// The request at hand.
    pub request: Option<ObjectVersion>,
    /// A Site that is not being purged.
    pub site: Option<ObjectVersion>,
    /// A namespace of a site, not being purged.
    pub namespace: Option<ObjectVersion>,
}

enum Probed {
    /// It was refused as it must be.
    Bounced,
    /// There is nothing that it could be tried on.
    NoTarget,
    /// It was not, or by something else; in words.
    Problem(String),
}

/// Reads the guard live, and tries it. A probe that bounced within the last seconds, of the very
/// same guard, is not sent again. A guard that is not in force is no error but a fact.
pub async fn observe_guard(ctx: &Context, targets: &ProbeTargets) -> Result<GuardState> {
    let mut state = compare(&ctx.client).await?;
    // Probes need a guard that is there; without one they would only say so again.
    if state.problems.is_empty() {
        for probe in guard::probes() {
            if ctx.guard.bounced_lately(probe.policy, &state.fingerprint) {
                continue;
            }
            match try_probe(&ctx.client, &probe, targets).await? {
                Probed::Bounced => {
                    ctx.guard.has_bounced(probe.policy, &state.fingerprint);
                    let label = Policy { policy: probe.policy };
                    ctx.metrics.guard_probes.get_or_create(&label).inc();
                }
                Probed::NoTarget => {}
                Probed::Problem(problem) => state.problems.push(problem),
            }
        }
    }
    Ok(state)
}

/// What is live, compared with what was generated.
async fn compare(client: &Client) -> Result<GuardState> {
    let mut state = GuardState::default();
    let mut lists: BTreeMap<GuardKind, Option<Vec<Value>>> = BTreeMap::new();
    let mut seen = String::new();
    for object in GUARD.iter() {
        let live = match lists.entry(object.kind) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(list_kind(client, object.kind).await?),
        };
        let Some(live) = live else {
            // A kind that this release of Kubernetes does not serve.
            if object.kind.required() {
                state.problems.push(format!("the cluster does not serve {}", object.kind));
            }
            continue;
        };
        let Some(live) = live.iter().find(|o| o["metadata"]["name"] == *object.name) else {
            // A cluster begins to serve the others when it is upgraded: that must not stop a purge.
            if object.kind.required() {
                state.problems.push(format!("{} {} is not installed", object.kind, object.name));
            }
            continue;
        };
        let metadata = &live["metadata"];
        if !metadata["deletionTimestamp"].is_null() {
            state.problems.push(format!("{} {} is being deleted", object.kind, object.name));
        }
        if let Some(what) = difference(&object.spec, &live["spec"]) {
            state.problems.push(format!("{} {}: {what}", object.kind, object.name));
        }
        if object.kind.required() {
            let uid = metadata["uid"].as_str().unwrap_or_default();
            let generation = metadata["generation"].as_i64().unwrap_or_default();
            seen.push_str(&format!("{} {} {uid} {generation}\n", object.kind, object.name));
        }
    }
    state.fingerprint = digest_of(seen.as_bytes());
    Ok(state)
}

/// How objects of the guard are reached.
pub(super) fn resource_of(kind: GuardKind) -> ApiResource {
    let gvk = GroupVersionKind::gvk("admissionregistration.k8s.io", "v1", kind.as_str());
    ApiResource::from_gvk_with_plural(&gvk, kind.plural())
}

/// What is live of a kind; none where the cluster does not serve it.
pub(super) async fn list_kind(client: &Client, kind: GuardKind) -> Result<Option<Vec<Value>>> {
    match request::read_value(client, &DynamicObject::url_path(&resource_of(kind), None)).await {
        Ok(mut list) => {
            let items = list.get_mut("items").and_then(Value::as_array_mut);
            Ok(Some(items.map(std::mem::take).unwrap_or_default()))
        }
        Err(error) if is_not_found(&error) => Ok(None),
        Err(error) => Err(error).during(format!("list every {kind}")),
    }
}

/// Sends a dry run that must bounce. Answers what is wrong if it does not.
async fn try_probe(client: &Client, probe: &Probe, targets: &ProbeTargets) -> Result<Probed> {
    let target = match &probe.request {
        ProbeRequest::DeleteSite | ProbeRequest::PatchSite(_) => &targets.site,
        ProbeRequest::DeleteNamespace => &targets.namespace,
        ProbeRequest::PatchDeletionRequest(_) => &targets.request,
    };
    let Some(target) = target else { return Ok(Probed::NoTarget) };
    let sites: Api<Site> = Api::all(client.clone());
    let result = match &probe.request {
        ProbeRequest::DeleteSite => delete(&sites, target).await,
        ProbeRequest::DeleteNamespace => {
            delete(&Api::<Namespace>::all(client.clone()), target).await
        }
        ProbeRequest::PatchSite(body) => patch(&sites, target, body).await,
        ProbeRequest::PatchDeletionRequest(body) => {
            patch(&Api::<DeletionRequest>::all(client.clone()), target, body).await
        }
    };
    match result {
        Ok(()) => Ok(Probed::Problem(format!("{} lets a forbidden request pass", probe.policy))),
        Err(kube::Error::Api(status)) if is_denied_by(&status.message, probe.policy) => {
            Ok(Probed::Bounced)
        }
        // What it was tried on has gone, or was made anew: that says nothing of the policy.
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {
            Err(Error::answer(format!("probe {}", probe.policy), status.message))
        }
        Err(kube::Error::Api(status)) if status.code < 500 && status.code != 429 => {
            Ok(Probed::Problem(format!(
                "{} did not refuse a forbidden request; instead: {}",
                probe.policy, status.message
            )))
        }
        Err(error) => Err(error).during(format!("probe {}", probe.policy)),
    }
}

async fn patch<K>(api: &Api<K>, target: &ObjectVersion, body: &Value) -> kube::Result<()>
where
    K: Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    let params = PatchParams { dry_run: true, ..Default::default() };
    api.patch(&target.name, &params, &Patch::Merge(body)).await.map(drop)
}

/// A DELETE as a dry run, bound to the UID, so that not even a mistake here can do harm.
async fn delete<K>(api: &Api<K>, target: &ObjectVersion) -> kube::Result<()>
where
    K: Resource + Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    let params = DeleteParams {
        dry_run: true,
        preconditions: Some(Preconditions {
            uid: Some(target.uid.clone()),
            resource_version: None,
        }),
        ..Default::default()
    };
    api.delete(&target.name, &params).await.map(drop)
}
