//! Checks that the guard is enforced, by comparing its live objects with the generated ones and by
//! sending probes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Client, Resource};
use serde_json::Value;

use crate::cluster::client::error::{During, Error, Result, is_not_found};
use crate::cluster::client::impersonate::request_as;
use crate::cluster::client::object_version::ObjectVersion;
use crate::cluster::client::request;
use crate::cluster::objects::breaker::is_frozen;
use crate::cluster::objects::digest::digest_of;
use crate::cluster::runtime::context::Context;
use crate::cluster::runtime::guard_state::GuardState;
use crate::cluster::runtime::metrics::{Metrics, Policy};
use crate::guard::{
    self, GuardKind, GuardObject, Mode, Probe, ProbeRequest, difference, is_denied_by,
};
use crate::kinds::names::APP_ACCOUNT;
use crate::kinds::{DeletionRequest, Site};

/// The generated guard objects.
static GUARD: LazyLock<Vec<GuardObject>> = LazyLock::new(guard::objects);
static WARNING_GUARD: LazyLock<Vec<GuardObject>> = LazyLock::new(|| guard::objects_in(Mode::Warn));

/// The objects that the dry-run probes are sent to.
#[derive(Clone, Debug, Default)]
pub struct ProbeTargets {
    /// The DeletionRequest that is being reconciled.
    pub request: Option<ObjectVersion>,
    /// A Site that is not being purged.
    pub site: Option<ObjectVersion>,
    /// A site namespace that is not being purged.
    pub namespace: Option<ObjectVersion>,
}

enum ProbeResult {
    /// The policy denied the request, as expected.
    Denied,
    /// There is no object to probe.
    NoTarget,
    /// The request was allowed, or denied for another reason.
    Problem(String),
}

/// Reads the live guard and probes it. A probe is skipped if it succeeded in the last few seconds
/// and the guard is unchanged. A guard that is not enforced is reported in the result, not as an
/// error.
pub async fn observe_guard(ctx: &Context, targets: &ProbeTargets) -> Result<GuardState> {
    let mut state = compare(&ctx.client, ctx.guard_mode).await?;
    state.frozen = is_frozen(&ctx.client).await?;
    // Probing a broken guard would only repeat the same problems.
    if state.problems.is_empty() {
        for probe in guard::probes() {
            if ctx.guard.denied_recently(probe.policy, &state.fingerprint) {
                continue;
            }
            match try_probe(&ctx.client, &probe, targets).await? {
                ProbeResult::Denied => {
                    ctx.guard.record_denial(probe.policy, &state.fingerprint);
                    let label = Policy { policy: probe.policy };
                    ctx.metrics.guard_probes.get_or_create(&label).inc();
                }
                ProbeResult::NoTarget => {}
                ProbeResult::Problem(problem) => state.problems.push(problem),
            }
        }
    }
    Ok(state)
}

/// Returns why the guard is not enforced yet. Its probe needs no existing object, unlike those of [`observe_guard`].
pub async fn unenforced(client: &Client, mode: Mode, metrics: &Metrics) -> Result<Option<String>> {
    if let Some(problem) = compare(client, mode).await?.problems.into_iter().next() {
        return Ok(Some(problem));
    }

    let policy = guard::policy::OWNER_REFERENCES;
    let resource = ApiResource::erase::<Site>(&());
    let site =
        serde_json::from_value(guard::forbidden_site()).map_err(|it| Error::other(policy, it))?;
    let params = PostParams { dry_run: true, ..Default::default() };
    match Api::<DynamicObject>::all_with(client.clone(), &resource).create(&params, &site).await {
        Err(kube::Error::Api(status)) if is_denied_by(&status.message, policy) => {
            metrics.guard_probes.get_or_create(&Policy { policy }).inc();
            Ok(None)
        }
        Ok(_) => Ok(Some(format!("policy {policy} allowed a forbidden dry-run request"))),
        Err(error) => Err(error).during(format!("probe {policy}")),
    }
}

/// Returns whether the guard refuses the dry run that is always frozen in the mode `Freeze`.
pub async fn probe_freeze(ctx: &Context, namespace: &str) -> Result<bool> {
    let (operation, policy) = ("test the freeze", guard::policy::FREEZE);
    let builder = request_as(namespace, APP_ACCOUNT)
        .ok_or_else(|| Error::other(operation, "invalid namespace"))?;
    let delete = builder
        .method(http::Method::DELETE)
        .uri(format!("/api/v1/namespaces/{namespace}/serviceaccounts/{APP_ACCOUNT}"));
    let options = r#"{"apiVersion": "v1", "kind": "DeleteOptions", "dryRun": ["All"]}"#;
    match request::send::<Value>(&ctx.client, delete, "application/json", options).await {
        Err(kube::Error::Api(status)) if is_denied_by(&status.message, policy) => {
            ctx.metrics.guard_probes.get_or_create(&Policy { policy }).inc();
            Ok(true)
        }
        result => result.map(|_| false).during(operation),
    }
}

/// Compares the live guard objects with the generated ones.
async fn compare(client: &Client, mode: Mode) -> Result<GuardState> {
    let expected = match mode {
        Mode::Enforce => &GUARD,
        Mode::Warn => &WARNING_GUARD,
    };
    let mut state = GuardState { mode, ..GuardState::default() };
    let mut lists: BTreeMap<GuardKind, Option<Vec<Value>>> = BTreeMap::new();
    let mut seen = String::new();
    for object in expected.iter() {
        let live = match lists.entry(object.kind) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(list_kind(client, object.kind).await?),
        };
        let Some(live) = live else {
            // This Kubernetes version does not serve the kind.
            if object.kind.required() {
                state.problems.push(format!("the cluster does not serve {}", object.kind));
            }
            continue;
        };
        let Some(live) = live.iter().find(|o| o["metadata"]["name"] == *object.name) else {
            // An upgraded cluster starts serving the optional kinds. Their absence must not block a
            // purge.
            if object.kind.required() {
                state.problems.push(format!("{} {} is not installed", object.kind, object.name));
            }
            continue;
        };
        let metadata = &live["metadata"];
        if !metadata["deletionTimestamp"].is_null() {
            state.problems.push(format!("{} {} is being deleted", object.kind, object.name));
        }
        if let Some(diff) = difference(&object.spec, &live["spec"]) {
            state.problems.push(format!("{} {}: {diff}", object.kind, object.name));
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

/// Returns the API resource for a guard kind.
pub fn resource_of(kind: GuardKind) -> ApiResource {
    let gvk = GroupVersionKind::gvk("admissionregistration.k8s.io", "v1", kind.as_str());
    ApiResource::from_gvk_with_plural(&gvk, kind.plural())
}

/// Lists the objects of a kind. Returns `None` if the cluster does not serve it.
pub(super) async fn list_kind(client: &Client, kind: GuardKind) -> Result<Option<Vec<Value>>> {
    match request::read_value(client, &DynamicObject::url_path(&resource_of(kind), None)).await {
        Ok(mut list) => {
            let items = list.get_mut("items").and_then(Value::as_array_mut);
            Ok(Some(items.map(std::mem::take).unwrap_or_default()))
        }
        Err(error) if is_not_found(&error) => Ok(None),
        Err(error) => Err(error).during(format!("list {kind} objects")),
    }
}

/// Sends a dry-run request that the guard must deny.
async fn try_probe(client: &Client, probe: &Probe, targets: &ProbeTargets) -> Result<ProbeResult> {
    let target = match &probe.request {
        ProbeRequest::DeleteSite | ProbeRequest::PatchSite(_) => &targets.site,
        ProbeRequest::DeleteNamespace => &targets.namespace,
        ProbeRequest::PatchDeletionRequest(_) => &targets.request,
    };
    let Some(target) = target else { return Ok(ProbeResult::NoTarget) };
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
        Ok(()) => Ok(ProbeResult::Problem(format!(
            "policy {} is not enforced: it allowed a forbidden dry-run request",
            probe.policy
        ))),
        Err(kube::Error::Api(status)) if is_denied_by(&status.message, probe.policy) => {
            Ok(ProbeResult::Denied)
        }
        // The target was deleted or recreated, which proves nothing about the policy.
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {
            Err(Error::other(format!("probe {}", probe.policy), status.message))
        }
        Err(kube::Error::Api(status)) if status.code < 500 && status.code != 429 => {
            Ok(ProbeResult::Problem(format!(
                "policy {} did not deny a forbidden dry-run request, which failed for another \
                 reason: {}",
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

/// Sends a dry-run DELETE with a UID precondition, which limits the damage of a bug here.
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
