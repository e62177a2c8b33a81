//! Restores into a cluster that changed after the backup: a webhook and an aggregated API are
//! unavailable, a CRD lost a field, and a controller creates an object before the restore does.

use serde_json::{Value, json};

use crate::restore::lost_sites::{LOST, backup, restore};
use crate::support::cluster::TestCluster;
use crate::support::install::delete_crd;
use crate::support::user::{User, condition, expect, expect_condition};

/// Returns the Lamp CRD with these spec fields.
fn lamp_crd(fields: &[&str]) -> Value {
    let fields: serde_json::Map<String, Value> =
        fields.iter().map(|field| ((*field).to_owned(), json!({"type": "string"}))).collect();
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "lamps.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"kind": "Lamp", "plural": "lamps", "singular": "lamp"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {
                "type": "object", "properties": {"spec": {"type": "object", "properties": fields}},
            }}}],
        },
    })
}

fn config_map(name: &str, text: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "data": {"text": text},
        "metadata": {"name": name, "namespace": LOST, "labels": {"checked": name}},
    })
}

fn create_as_controller(admin: &User, object: &Value) -> bool {
    let args = ["create", "--field-manager=pilot-discovery", "-f", "-"];
    admin.run(&args, &object.to_string()).ok
}

fn create_objects(admin: &User) {
    admin.set_up(&lamp_crd(&["color", "watt"]).to_string());
    admin.kubectl("wait --for=condition=Established crd/lamps.example.com").expect_ok();
    let lamp = json!({
        "apiVersion": "example.com/v1", "kind": "Lamp",
        "metadata": {"name": "desk", "namespace": LOST}, "spec": {"color": "red", "watt": "40"},
    });
    admin.wait_until("lamps -A", "served", |_| true);
    admin.create(&lamp).expect_ok();
    admin.create(&config_map("checked", "a")).expect_ok();
    assert!(create_as_controller(admin, &config_map("mesh-ca", "old")));
    let later = format!("create deployment later --image=example.invalid/a --replicas=0 -n {LOST}");
    admin.kubectl(&later).expect_ok();
    admin.create(&backup("acme-odd", "acme")).expect_ok();
    admin.kubectl("wait --for=condition=Verified bkp/acme-odd").expect_ok();
}

const UNAVAILABLE_API: &str = "v1.down.example.org";

/// Runs `work` while an aggregated API is unavailable. A restore must not depend on unrelated APIs,
/// because their servers may be among the objects to restore.
pub fn with_unavailable_api<T>(admin: &User, work: impl FnOnce() -> T) -> T {
    let api = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
        "metadata": {"name": UNAVAILABLE_API},
        "spec": {"group": "down.example.org", "version": "v1", "groupPriorityMinimum": 100,
            "versionPriority": 10, "insecureSkipTLSVerify": true, "service": {"name": "nobody", "namespace": "default", "port": 443}},
    });
    admin.create(&api).expect_ok();
    let available = format!("wait --for=condition=Available=False apiservice/{UNAVAILABLE_API}");
    admin.kubectl(&available).expect_ok();
    let result = work();
    admin.kubectl(&format!("delete apiservice {UNAVAILABLE_API}")).expect_ok();
    result
}

/// Adds a webhook without a server, and removes a field from the CRD.
fn break_cluster(admin: &User) {
    let missing_service = json!({"name": "nobody", "namespace": "default", "port": 443});
    let webhook = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "checked"},
        "webhooks": [{
            "name": "checked.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "failurePolicy": "Fail", "clientConfig": {"service": missing_service},
            "objectSelector": {"matchLabels": {"checked": "checked"}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}],
        }],
    });
    admin.create(&webhook).expect_ok();
    admin.set_up(&lamp_crd(&["color"]).to_string());
}

pub async fn restores_as_much_as_possible(stage: &TestCluster) {
    let admin = &stage.admin;
    create_objects(admin);
    stage.delete_lost_namespace();
    break_cluster(admin);
    admin.create(&restore("odd", &["acme-odd"])).expect_ok();
    // Simulate a controller that adds a ConfigMap to every new namespace.
    let start_time = std::time::Instant::now();
    while !create_as_controller(admin, &config_map("mesh-ca", "new")) {
        assert!(
            start_time.elapsed() < crate::support::user::WAIT_TIMEOUT,
            "the namespace was not recreated"
        );
        // The restore won the race.
        if admin.kubectl(&format!("get configmap mesh-ca -n {LOST}")).ok {
            break;
        }
    }
    let live = admin.wait_until("rst odd", "a wait for the webhook", |live| {
        condition(live, "Succeeded").contains("webhook")
    });
    expect_condition(&live, "Succeeded", &["Unknown CreateFailed", "ConfigMap/acme-jobs/checked"]);
    // Later objects are created anyway, because they may include the webhook's server.
    admin.kubectl(&format!("get deployment later -n {LOST}")).expect_ok();
    admin.kubectl("delete validatingwebhookconfiguration checked").expect_ok();
    let live = stage.ended("odd");
    let failures = live["status"]["failures"].as_array().cloned().unwrap_or_default();
    assert_eq!(failures.len(), 1, "{failures:#?}");
    expect("reason", "Conflict", &failures[0]["reason"], &live);
    let message = failures[0]["message"].as_str().unwrap_or_default();
    assert!(message.contains("spec.watt") && message.contains("dropped"), "{message}");
    let ca = admin.get(&format!("configmap mesh-ca -n {LOST}"));
    expect("the ConfigMap that a controller created first", "old", &ca["data"]["text"], &ca);

    // Apply the fix that the message suggests.
    admin.set_up(&lamp_crd(&["color", "watt"]).to_string());
    admin.kubectl(&format!("delete lamp desk -n {LOST}")).expect_ok();
    admin.create(&restore("even", &["acme-odd"])).expect_ok();
    let live = stage.ended("even");
    expect_condition(&live, "Succeeded", &["True Verified"]);
    let lamp = admin.get(&format!("lamp desk -n {LOST}"));
    expect("the lamp", "40", &lamp["spec"]["watt"], &lamp);
    admin.kubectl(&format!("delete lamp desk -n {LOST}")).expect_ok();
    delete_crd(admin, "lamps.example.com");
}
