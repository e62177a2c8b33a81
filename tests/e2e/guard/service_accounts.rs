//! Tests operator tokens for kubelets, the optional policy against impersonation, and
//! DeletionPolicy fields that the guard does not know.

use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Client;
use kube::api::{Api, PostParams};
use reprieve::guard::{self, policy};
use reprieve::kinds::{DeletionPolicy, DeletionPolicySpec, Site, names};
use serde_json::json;

use super::table::{impersonate, impersonate_with_forged_id};
use super::{Cluster, denied, eventually, guard_api, json_patch, merge, merge_status, object};

/// A kubelet is recognized only if both its user name and its group match.
pub async fn kubelets(c: &Cluster) {
    let token = async |client: &Client| {
        let accounts: Api<ServiceAccount> =
            Api::namespaced(client.clone(), names::OPERATOR_NAMESPACE);
        let request = TokenRequest::default();
        accounts
            .create_token_request(names::OPERATOR_ACCOUNT, &PostParams::default(), &request)
            .await
    };
    let masters = "system:masters";
    let kubelet = impersonate(c, "system:node:node-0", &["system:nodes", masters]).await;
    token(&kubelet).await.expect("a kubelet gets a token");
    for (name, groups) in [
        ("system:node:node-0", vec![masters]),
        ("mallory", vec!["system:nodes", masters]),
        ("mallory", vec![masters]),
    ] {
        let client = impersonate(c, name, &groups).await;
        denied(policy::OPERATOR_TOKENS, token(&client).await);
    }
}

/// The optional policy denies impersonation of the operator, because such a request has no
/// credential ID.
pub async fn impersonation(c: &Cluster) {
    super::entities::site(c, "acted").await;
    let write = async |client: &Client| {
        let sites: Api<Site> = Api::all(client.clone());
        merge_status(&sites, "acted", json!({"status": {"state": "Active"}})).await
    };
    let actor = impersonate(c, names::OPERATOR_USER, &["system:masters"]).await;
    write(&actor)
        .await
        .expect("without the policy, admission treats the request as the operator's");
    let mut installed = vec![];
    for guard::GuardPolicy { policy, binding, .. } in guard::optional_policies() {
        for part in [policy, binding] {
            let api = guard_api(c, part.kind);
            let manifest = object(part.object);
            api.create(&PostParams::default(), &manifest).await.expect("the policy is created");
            installed.push((part.kind, part.name));
        }
    }
    eventually("the optional policy is enforced", async || write(&actor).await.is_err()).await;
    denied(policy::OPERATOR_CREDENTIAL, write(&actor).await);
    let sites: Api<Site> = Api::all(actor.clone());
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    denied(policy::OPERATOR_CREDENTIAL, merge(&sites, "acted", label).await);
    write(&c.operator).await.expect("the operator has a credential ID");
    // A user who can also impersonate extra fields can forge the ID. See docs/reference/threat-model.md.
    let forger = impersonate_with_forged_id(c, names::OPERATOR_USER).await;
    write(&forger).await.expect("the policy does not stop system:masters");
    for (kind, name) in installed {
        guard_api(c, kind).delete(&name, &Default::default()).await.expect("the policy is deleted");
    }
    eventually("the optional policy is no longer enforced", async || write(&actor).await.is_ok())
        .await;
}

/// Any change to a field from a later release is treated as weakening the DeletionPolicy.
pub async fn unknown_policy_fields(c: &Cluster, editor: &Client) {
    let crds: Api<CustomResourceDefinition> = Api::all(c.admin.clone());
    let name = "deletionpolicies.reprieve.dev";
    let spec = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties";
    let any = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let flag = json!({"type": "boolean"});
    let add = json!([
        {"op": "add", "path": format!("{spec}/later"), "value": any},
        {"op": "add", "path": format!("{spec}/backup/properties/triedBeforePurge"), "value": flag},
    ]);
    json_patch(&crds, name, add).await.expect("an administrator can change the CRD");
    let mut future_policy: DeletionPolicy =
        DeletionPolicy::new("tomorrow", DeletionPolicySpec::built_in());
    future_policy.metadata.labels = None;
    let all: Api<DeletionPolicy> = Api::all(c.admin.clone());
    all.create(&PostParams::default(), &future_policy).await.expect("a policy");
    let dynamic: Api<kube::api::DynamicObject> =
        Api::all_with(c.admin.clone(), &kube::api::ApiResource::erase::<DeletionPolicy>(&()));
    let new_fields =
        json!({"spec": {"later": {"a": {"b": "c"}}, "backup": {"triedBeforePurge": true}}});
    eventually("the new fields are served", async || {
        let live = merge(&dynamic, "tomorrow", new_fields.clone())
            .await
            .expect("an administrator is allowed");
        live.data["spec"]["later"]["a"]["b"] == "c"
    })
    .await;
    let editor_api: Api<kube::api::DynamicObject> =
        Api::all_with(editor.clone(), &kube::api::ApiResource::erase::<DeletionPolicy>(&()));
    for (patch, field) in [
        (json!({"spec": {"later": {"a": {"b": "d"}}}}), "(later)"),
        (json!({"spec": {"later": null}}), "(later)"),
        (json!({"spec": {"backup": {"triedBeforePurge": false}}}), "(backup.triedBeforePurge)"),
        (json!({"spec": {"backup": {"triedBeforePurge": null}}}), "(backup.triedBeforePurge)"),
    ] {
        let message = denied(policy::WEAKEN, merge(&editor_api, "tomorrow", patch).await);
        assert!(message.contains(field), "{message}");
    }
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    merge(&editor_api, "tomorrow", label).await.expect("a label does not weaken the policy");
    let remove = json!([
        {"op": "remove", "path": format!("{spec}/later")},
        {"op": "remove", "path": format!("{spec}/backup/properties/triedBeforePurge")},
    ]);
    json_patch(&crds, name, remove).await.expect("the CRD is reverted");
}
