//! Waits until the API server enforces the admission policies that it has stored.
//!
//! The API server compiles new policies in the background and has no status for that. Its watches
//! deliver changes in order, so a marker policy that is enforced proves all earlier changes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Api, DeleteParams, DynamicObject, PostParams};
use serde_json::{Value, json};

use super::apply::Applier;
use super::cluster::Sandbox;
use super::components::ADMIN;
use super::wait::WAIT_TIMEOUT;
use crate::cluster::guard_resource;
use crate::guard::{GuardKind, is_denied_by};
use crate::kinds::DeletionRequest;
use crate::kinds::names::ANNOTATION_REQUESTED_BY;

const API_VERSION: &str = "admissionregistration.k8s.io/v1";

impl Sandbox {
    /// Waits until the first API server has loaded every change to the admission policies so far,
    /// and accepts Reprieve's kinds. Call it after you have used Helm or kubectl.
    ///
    /// # Errors
    /// Fails if Reprieve's CRDs are not installed.
    pub async fn wait_for_admission(&self) -> Result<()> {
        // The connections of a shared client may belong to the runtime of a test that is about to end.
        wait_for_admission(&self.client_for(&self.admin_kubeconfig()).await?).await
    }
}

pub(super) async fn wait_for_admission(admin: &Client) -> Result<()> {
    wait_for_policies(admin).await?;
    wait_for_requests(admin).await
}

/// Returns whether the cluster has mutating policies, which need Kubernetes 1.36.
pub(super) async fn serves_mutating_policies(client: &Client) -> Result<bool> {
    let served = client.list_api_group_resources(API_VERSION).await?;
    let plural = GuardKind::MutatingAdmissionPolicy.plural();
    Ok(served.resources.iter().any(|resource| resource.name == plural))
}

/// Creates the markers, waits until they deny a dry run, and deletes them.
async fn wait_for_policies(client: &Client) -> Result<()> {
    // The name is new each time, because a deleted marker is enforced until the next reload.
    let name = format!("sandbox-marker-{:016x}", fastrand::u64(..));
    let markers = markers(&name, serves_mutating_policies(client).await?);
    let mut applier = Applier::new(client.clone());
    for (kind, spec) in &markers {
        let marker = json!({
            "apiVersion": API_VERSION, "kind": kind.as_str(),
            "metadata": { "name": name }, "spec": spec,
        });
        applier.apply(marker).await?;
    }

    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "default");
    let probe: ConfigMap = serde_json::from_value(json!({ "metadata": { "name": name } }))?;
    let dry = PostParams { dry_run: true, ..Default::default() };
    let expect_denial = || async {
        match maps.create(&dry, &probe).await {
            Err(kube::Error::Api(status)) if is_denied_by(&status.message, &name) => Ok(()),
            Err(error) => Err(error.into()),
            Ok(_) => bail!("the policy {name} has allowed a dry run that it must deny"),
        }
    };
    retry(expect_denial).await.context("the API server has not loaded its admission policies")?;

    for (kind, _) in &markers {
        let api: Api<DynamicObject> = Api::all_with(client.clone(), &guard_resource(*kind));
        let deleted = api.delete(&name, &DeleteParams::default()).await;
        deleted.with_context(|| format!("cannot delete {kind} {name}"))?;
    }
    Ok(())
}

/// Returns the kinds and specs of policies that deny the ConfigMap `name` once all of them are
/// loaded. Mutating policies are loaded separately, so the denial depends on a mutation.
fn markers(name: &str, with_mutation: bool) -> Vec<(GuardKind, Value)> {
    let matches = json!({ "resourceRules": [{
        "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
        "resources": ["configmaps"], "resourceNames": [name],
    }] });
    let allowed = if with_mutation { "!has(object.data)" } else { "false" };
    let mut markers = vec![
        (
            GuardKind::ValidatingAdmissionPolicy,
            json!({ "matchConstraints": matches, "validations": [{ "expression": allowed }] }),
        ),
        (
            GuardKind::ValidatingAdmissionPolicyBinding,
            json!({ "policyName": name, "validationActions": ["Deny"] }),
        ),
    ];

    if with_mutation {
        let patch = "[JSONPatch{op: 'add', path: '/data', value: {'mutated': 'true'}}]";
        let policy = json!({
            "matchConstraints": matches, "reinvocationPolicy": "Never",
            "mutations": [{ "patchType": "JSONPatch", "jsonPatch": { "expression": patch } }],
        });
        markers.push((GuardKind::MutatingAdmissionPolicy, policy));
        markers.push((GuardKind::MutatingAdmissionPolicyBinding, json!({ "policyName": name })));
    }
    markers
}

/// Waits until a DeletionRequest can be created. The mutating policy needs the kind's schema, which
/// the API server publishes a few seconds after the CRD is established.
async fn wait_for_requests(client: &Client) -> Result<()> {
    let requests: Api<DeletionRequest> = Api::all(client.clone());
    let probe: DeletionRequest = serde_json::from_value(json!({
        // Before Kubernetes 1.36, no admission policy fills in the requester.
        "metadata": {
            "name": "sandbox-probe", "annotations": { (ANNOTATION_REQUESTED_BY): ADMIN },
        },
        "spec": { "target": { "kind": "Site", "ids": ["sandbox-probe"] }, "reason": "a dry run" },
    }))?;
    let dry = PostParams { dry_run: true, ..Default::default() };
    let create = || async { Ok(requests.create(&dry, &probe).await.map(drop)?) };
    retry(create).await.context("cannot create a DeletionRequest")
}

/// Repeats an attempt until it succeeds. Returns its last error after the deadline.
async fn retry<F: Future<Output = Result<()>>>(attempt: impl Fn() -> F) -> Result<()> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let result = attempt().await;
        if result.is_ok() || Instant::now() > deadline {
            return result;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
