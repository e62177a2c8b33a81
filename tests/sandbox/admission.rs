//! Tests that `Sandbox::wait_for_admission` outlasts the API server's loading of new policies.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};
use reprieve::sandbox::Sandbox;
use serde_json::{Value, json};

use super::REPRIEVE;

const API_VERSION: &str = "admissionregistration.k8s.io/v1";

/// Returns policies with bindings, of which only the last denies the ConfigMap `name`. The others
/// give the API server about as much to compile as the guard does.
fn policies(name: &str) -> Vec<Value> {
    const COUNT: usize = 30;
    let matches = json!({ "resourceRules": [{
        "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"],
        "resources": ["configmaps"], "resourceNames": [name],
    }] });
    let object = |kind: &str, index: usize, spec: Value| {
        let metadata =
            json!({ "name": format!("{name}-{index}"), "labels": { "test": "loading" } });
        json!({ "apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "spec": spec })
    };

    let policies = (1..=COUNT).map(|index| {
        let validations = vec![json!({ "expression": format!("{index} < {COUNT}") }); 10];
        let spec = json!({ "matchConstraints": matches, "validations": validations });
        object("ValidatingAdmissionPolicy", index, spec)
    });
    // Helm also creates all bindings after all policies.
    let bindings = (1..=COUNT).map(|index| {
        let spec =
            json!({ "policyName": format!("{name}-{index}"), "validationActions": ["Deny"] });
        object("ValidatingAdmissionPolicyBinding", index, spec)
    });
    policies.chain(bindings).collect()
}

#[tokio::test]
#[ignore = "cargo test-all operations"]
async fn the_last_policy_is_enforced_after_the_wait_and_no_marker_stays() {
    let Some(sandbox) = Sandbox::for_test(REPRIEVE).await else { return };
    sandbox.install().await.expect("Reprieve is installed");
    let kubectl = |args: &[&str]| {
        let mut command = sandbox.command(sandbox.kubectl(), &sandbox.admin_kubeconfig());
        let output = command.args(args).output().expect("kubectl runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let maps: Api<ConfigMap> = Api::namespaced(sandbox.admin(), "default");
    let file = sandbox.dir().join("policies.json");

    for name in ["first", "second", "third"] {
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": policies(name) });
        std::fs::write(&file, list.to_string()).expect("the file is written");
        kubectl(&["create", "-f", &file.to_string_lossy()]);
        sandbox.wait_for_admission().await.expect("the policies are loaded");

        let map = serde_json::from_value(json!({ "metadata": { "name": name } })).expect("a map");
        let error = maps.create(&PostParams::default(), &map).await.expect_err("a denial");
        assert!(error.to_string().contains(&format!("'{name}-30'")), "{error}");
    }

    let kinds = "validatingadmissionpolicies,validatingadmissionpolicybindings,\
                 mutatingadmissionpolicies,mutatingadmissionpolicybindings,configmaps";
    let others = "test!=loading,app.kubernetes.io/part-of!=reprieve";
    let left = kubectl(&["get", kinds, "-n", "default", "-l", others, "-o", "name"]);
    assert!(left.lines().all(|it| it == "configmap/kube-root-ca.crt"), "{left}");
}
