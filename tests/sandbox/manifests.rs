//! Tests static admission policies, which the API server loads from disk.

use std::fs;
use std::path::Path;

use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicy;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use reprieve::sandbox::{Options, Sandbox};
use serde_json::json;

use crate::REPRIEVE;

/// Writes a policy that denies ConfigMaps with this label, a policy that adds a label, and their
/// bindings.
fn policies(dir: &Path, forbidden: &str) {
    let rules = r#"
  failurePolicy: Fail
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [configmaps]}]"#;
    let text = format!(
        r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {{name: no-label.static.k8s.io}}
spec:{rules}
  validations:
  - expression: "!('{forbidden}' in object.metadata.?labels.orValue({{}}))"
    reason: Forbidden
    message: label {forbidden} is forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {{name: no-label.static.k8s.io}}
spec: {{policyName: no-label.static.k8s.io, validationActions: [Deny]}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {{name: set-label.static.k8s.io}}
spec:{rules}
  reinvocationPolicy: Never
  mutations:
  - patchType: ApplyConfiguration
    applyConfiguration: {{expression: "Object{{metadata: Object.metadata{{labels: {{'seen': 'true'}}}}}}"}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {{name: set-label.static.k8s.io}}
spec: {{policyName: set-label.static.k8s.io}}
"#
    );
    fs::write(dir.join("policies.yaml"), text).expect("write succeeds");
}

/// Creates a ConfigMap with this label in dry-run mode.
async fn try_label(sandbox: &Sandbox, label: &str) -> Result<ConfigMap, kube::Error> {
    let maps: Api<ConfigMap> = Api::default_namespaced(sandbox.admin());
    let map = json!({ "metadata": { "name": "labelled", "labels": { label: "" } } });
    let map: ConfigMap = serde_json::from_value(map).expect("a ConfigMap");
    maps.create(&PostParams { dry_run: true, ..Default::default() }, &map).await
}

#[track_caller]
fn refused<T: std::fmt::Debug>(response: Result<T, kube::Error>, code: u16, expected: &str) {
    match response {
        Err(kube::Error::Api(status))
            if status.code == code && status.message.contains(expected) => {}
        other => panic!("expected {code} with {expected:?}, got {other:?}"),
    }
}

#[tokio::test]
#[ignore = "cargo test-all tools"]
async fn static_policies_apply_to_admins_and_are_hidden_from_the_api() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    policies(dir.path(), "first");
    let options = Options {
        nodes: 1,
        static_manifests: Some(dir.path().to_owned()),
        ..Options::new(REPRIEVE)
    };
    let Some(mut sandbox) = Sandbox::for_test_with(options).await else { return };

    // The policy applies even to the admin, who is in system:masters.
    refused(try_label(&sandbox, "first").await, 403, "label first is forbidden");
    let map = try_label(&sandbox, "second").await.expect("this label is allowed");
    assert_eq!(map.metadata.labels.expect("labels")["seen"], "true");

    let live: Api<ValidatingAdmissionPolicy> = Api::all(sandbox.admin());
    let all = live.list(&ListParams::default()).await.expect("list succeeds").items;
    assert!(!all.iter().any(|p| p.metadata.name.as_deref() == Some("no-label.static.k8s.io")));
    let gone = live.delete("no-label.static.k8s.io", &DeleteParams::default()).await;
    refused(gone, 404, "not found");
    // A policy with the same name cannot be created through the API.
    let twin = json!({
        "metadata": { "name": "no-label.static.k8s.io" },
        "spec": { "matchConstraints": {}, "validations": [{ "expression": "true" }] },
    });
    let twin = serde_json::from_value(twin).expect("a policy");
    refused(live.create(&PostParams::default(), &twin).await, 422, "reserved for static");

    // A change is enforced when the call returns.
    policies(dir.path(), "second");
    sandbox.set_static_manifests(dir.path()).await.expect("the policies are loaded");
    refused(try_label(&sandbox, "second").await, 403, "label second is forbidden");
    try_label(&sandbox, "first").await.expect("this label is allowed after the change");

    // Invalid files leave the previous policies in effect.
    let file = dir.path().join("policies.yaml");
    fs::write(&file, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: stray}\n").expect("a file");
    let error =
        sandbox.set_static_manifests(dir.path()).await.expect_err("a ConfigMap is not a policy");
    let error = format!("{error:#}");
    assert!(error.contains("policies.yaml") && error.contains("ConfigMap stray"), "{error}");
    refused(try_label(&sandbox, "second").await, 403, "label second is forbidden");
    sandbox.stop().expect("the sandbox is removed");
}

/// Adds static policies to an API server that was started without any.
pub async fn can_be_added_later(sandbox: &mut Sandbox) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    policies(dir.path(), "late");
    try_label(sandbox, "late").await.expect("this label is allowed");
    sandbox.set_static_manifests(dir.path()).await.expect("the policies are loaded");
    refused(try_label(sandbox, "late").await, 403, "label late is forbidden");
}
