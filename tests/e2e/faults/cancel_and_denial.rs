//! Tests a cancellation during a slow reconcile, and a DELETE that a third-party policy denies.
//!
//! A cancellation that the API server accepts before the first DELETE must take effect (I7). The
//! request must report what blocks its purge.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicyBinding;
use kube::api::{Api, DeleteParams};
use reprieve::kinds::{DeletionRequest, names};
use reprieve::sandbox::proxy::{Call, Fault, Rule, Verb};
use serde_json::{Value, json};

use super::cluster::{FaultCluster, WAIT_TIMEOUT, notes, site};
use crate::support::user::condition;

const ADMISSION_API: &str = "admissionregistration.k8s.io/v1";
const DENIAL: &str = "ask the platform team";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn honours_a_late_cancellation_and_reports_a_denied_delete() {
    let Some(cluster) = FaultCluster::start().await else { return };
    for name in ["slow", "kept"] {
        cluster.create(site(name)).await;
        cluster.wait_until_active(name).await;
        cluster.create(notes(name)).await;
    }
    cancel_during_a_slow_reconcile(&cluster).await;
    delete_denied_by_another_policy(&cluster).await;
    assert_eq!(crate::support::audit::expect_invariants(&cluster.sandbox), 1, "purged");
    cluster.sandbox.stop().expect("stop the sandbox");
}

/// The cancellation arrives after the reconcile that would send the first DELETE has read the
/// request, but before that reconcile ends.
async fn cancel_during_a_slow_reconcile(cluster: &FaultCluster) {
    let before = cluster.snapshot("slow").await;
    let annotated = Arc::new(AtomicBool::new(false));
    let last_read = move |call: &Call| {
        let annotates = call.verb == Verb::Patch && call.resource == "namespaces" && !call.dry_run;
        annotated.fetch_or(annotates && call.name == "slow", Ordering::SeqCst)
            && call.verb == Verb::Get
            && call.resource == "configmaps"
            && call.namespace == names::OPERATOR_NAMESPACE
    };
    cluster.proxy.add(Rule::new(Fault::Hold).when(last_read).times(1));
    cluster.request_site_deletion("slow", "slow").await;
    cluster.approve("slow").await;
    cluster.proxy.until_held(WAIT_TIMEOUT).await.expect("the operator reads the ledger");
    cluster.cancel("slow").await;
    cluster.proxy.release();
    cluster.wait_until_ended("slow", "Cancelled").await;
    cluster.wait_until_active("slow").await;
    assert_eq!(cluster.deleted().len(), 0, "the request was cancelled before any DELETE");
    before.expect_untouched(&cluster.snapshot("slow").await, "slow");
}

/// The platform team protects a namespace with its own admission policy. The request reports the
/// denial, and resumes when the policy binding is removed.
async fn delete_denied_by_another_policy(cluster: &FaultCluster) {
    // Deny only once the namespace has the purge annotation. Until then, the operator uses it to
    // test the guard.
    let not_annotated = format!(
        "!('{}' in oldObject.metadata.?annotations.orValue({{}}))",
        names::ANNOTATION_PURGE
    );
    cluster
        .create(json!({
            "apiVersion": ADMISSION_API, "kind": "ValidatingAdmissionPolicy", "metadata": {"name": "keep"},
            "spec": {
                "matchConstraints": {"resourceRules": [{
                    "apiGroups": [""], "apiVersions": ["v1"], "operations": ["DELETE"],
                    "resources": ["namespaces"], "resourceNames": ["kept"],
                }]},
                "validations": [{"expression": not_annotated, "message": DENIAL}],
            },
        }))
        .await;
    cluster.create(json!({
        "apiVersion": ADMISSION_API, "kind": "ValidatingAdmissionPolicyBinding", "metadata": {"name": "keep"},
        "spec": {"policyName": "keep", "validationActions": ["Deny"]},
    }))
    .await;
    cluster.request_site_deletion("kept", "kept").await;
    cluster.approve("kept").await;
    let reports_denial = |live: &Value| {
        let stalled = condition(live, "Stalled");
        stalled.starts_with("True WriteRefused") && stalled.contains(DENIAL)
    };
    let live = cluster
        .wait_until::<DeletionRequest>(
            "",
            "kept",
            "the denial in the Stalled condition",
            reports_denial,
        )
        .await;
    let message = live["status"]["message"].as_str().unwrap_or_default();
    assert!(message.contains(DENIAL), "{message}");
    let bindings: Api<ValidatingAdmissionPolicyBinding> = Api::all(cluster.admin.clone());
    bindings.delete("keep", &DeleteParams::default()).await.expect("delete the binding");
    cluster.wait_until_ended("kept", "Completed").await;
    let live = cluster.get::<DeletionRequest>("", "kept").await.expect("the request exists");
    assert_eq!(condition(&live, "Stalled"), "absent");
    cluster.expect_deleted_only(&["kept"]);
}
