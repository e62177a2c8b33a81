//! Tests that a running operator detects when the guard is deleted, narrowed, set to warn or
//! restored.

use std::time::{Duration, Instant};

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use kube::Client;
use kube::api::{Api, DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use reprieve::guard::{self, GuardKind, GuardObject, policy};
use reprieve::sandbox::Operator;
use serde_json::{Value, json};

use crate::support::user::{User, condition, http, request};

/// The time within which the operator must detect a change.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// A change that disables part of the guard. Without a patch, the object is deleted.
struct Attack {
    what: &'static str,
    kind: GuardKind,
    name: &'static str,
    patch: Option<Value>,
}

fn attacks() -> Vec<Attack> {
    use GuardKind::{
        ValidatingAdmissionPolicy as Policy, ValidatingAdmissionPolicyBinding as Binding,
    };
    let attack = |what, kind, name, patch| Attack { what, kind, name, patch };
    let selector = json!({"matchLabels": {"some": "label"}});
    // The policy still applies to the operator, so the probes cannot detect this change.
    let condition = json!([{"name": "c", "expression":
        "request.userInfo.username == 'system:serviceaccount:reprieve-system:reprieve'"}]);
    let excluded = json!([{"apiGroups": ["reprieve.dev"], "apiVersions": ["*"],
        "operations": ["DELETE"], "resources": ["apps"], "scope": "*"}]);
    let p = policy::DELETE_ENTITIES;
    vec![
        attack("binding deleted", Binding, p, None),
        attack("policy deleted", Policy, policy::STATUS, None),
        attack("matchConditions", Policy, p, Some(json!({"spec": {"matchConditions": condition}}))),
        attack(
            "namespaceSelector",
            Policy,
            p,
            Some(json!({"spec": {"matchConstraints": {"namespaceSelector": selector}}})),
        ),
        attack(
            "objectSelector",
            Policy,
            policy::NAMESPACE_MARKS,
            Some(json!({"spec": {"matchConstraints": {"objectSelector": selector}}})),
        ),
        attack(
            "excludeResourceRules",
            Policy,
            p,
            Some(json!({"spec": {"matchConstraints": {"excludeResourceRules": excluded}}})),
        ),
        attack(
            "matchPolicy",
            Policy,
            policy::FINALIZERS,
            Some(json!({"spec": {"matchConstraints": {"matchPolicy": "Exact"}}})),
        ),
        attack(
            "failurePolicy",
            Policy,
            policy::OWNER_REFERENCES,
            Some(json!({"spec": {"failurePolicy": "Ignore"}})),
        ),
        attack(
            "validations",
            Policy,
            policy::WEAKEN,
            Some(json!({"spec": {"validations": [{"expression": "true"}]}})),
        ),
        attack(
            "paramKind",
            Policy,
            policy::DELETE_CRDS,
            Some(json!({"spec": {"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}}})),
        ),
        attack(
            "validationActions",
            Binding,
            policy::APPROVALS,
            Some(json!({"spec": {"validationActions": ["Warn", "Audit"]}})),
        ),
        attack(
            "matchResources",
            Binding,
            policy::OPERATOR_TOKENS,
            Some(json!({"spec": {"matchResources": {"objectSelector": selector}}})),
        ),
    ]
}

fn api(client: &Client, kind: GuardKind) -> Api<DynamicObject> {
    let gvk = GroupVersionKind::gvk("admissionregistration.k8s.io", "v1", kind.as_str());
    Api::all_with(client.clone(), &ApiResource::from_gvk_with_plural(&gvk, kind.plural()))
}

fn generated(kind: GuardKind, name: &str) -> GuardObject {
    let mut all = guard::objects().into_iter();
    all.find(|object| object.kind == kind && object.name == name).expect("an object of the guard")
}

/// Deletes the object if it exists, and creates it from the generated manifest.
async fn recreate(client: &Client, object: &GuardObject) {
    let api = api(client, object.kind);
    let _ = api.delete(&object.name, &DeleteParams::default()).await;
    let manifest: DynamicObject = serde_json::from_value(object.object.clone()).expect("an object");
    api.create(&PostParams::default(), &manifest).await.expect("the object is recreated");
}

/// The operator and the clients that observe its metric and the open request.
struct Fixture {
    admin: User,
    bob: User,
    client: Client,
    operator: Operator,
}

impl Fixture {
    fn metric_reports_enforced(&self) -> bool {
        let (_, text) = http(self.operator.listen(), "/metrics").expect("metrics");
        text.lines().any(|line| line == "reprieve_guard_in_place 1")
    }

    /// Waits until both the condition and the metric report this state. Returns the elapsed time.
    async fn until(&self, in_place: bool, what: &str) -> Duration {
        let start = Instant::now();
        loop {
            let seen = condition(&self.admin.get("dreq open"), "GuardInPlace");
            let condition_matches = seen.starts_with(if in_place { "True" } else { "False" });
            if condition_matches && self.metric_reports_enforced() == in_place {
                return start.elapsed();
            }
            assert!(start.elapsed() < DETECTION_TIMEOUT, "{what}: {seen}, in place: {in_place}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    fn digest(&self) -> String {
        let live = self.admin.get("dreq open");
        live["status"]["plan"]["digest"].as_str().unwrap_or_default().to_owned()
    }

    /// Adds bob's approval. The request never gets the second approval that it needs.
    fn approve(&self) {
        self.bob.approve("open", "bob").expect_ok();
        self.admin.wait_until("dreq open", "bob's approval", |live| {
            live["status"]["approvals"].as_array().is_some_and(|all| all.len() == 1)
        });
    }

    /// Waits until the digest has changed and bob's approval has been discarded.
    fn until_approval_is_discarded(&self, digest: &str, what: &str) {
        self.admin.wait_until("dreq open", &format!("a new digest after: {what}"), |live| {
            let now = live["status"]["plan"]["digest"].as_str().unwrap_or_default();
            now != digest && live["status"]["approvals"].as_array().is_none_or(Vec::is_empty)
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn detects_changes_to_the_guard() {
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let operator = sandbox.start_operator(&[]).await.expect("the operator starts");
    let mut fixture = Fixture {
        admin: User::admin(&sandbox),
        bob: User::with_role(&sandbox, "bob", "reprieve-approver"),
        client: sandbox.admin(),
        operator,
    };
    // The operator has no object to probe yet.
    let start = Instant::now();
    while !fixture.metric_reports_enforced() {
        assert!(
            start.elapsed() < DETECTION_TIMEOUT,
            "the metric never reported the guard as enforced"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    fixture
        .admin
        .apply(
            "{apiVersion: reprieve.dev/v1alpha1, kind: Site, metadata: {name: acme}, spec: {id: \
             site-1, tenant: {name: Acme}}}",
        )
        .expect_ok();
    fixture
        .admin
        .wait_until("site acme", "Ready", |live| condition(live, "Ready").starts_with("True"));
    fixture.admin.create(&request("open", "Site", &["site-1".to_owned()])).expect_ok();
    fixture.admin.wait_for_state("open", "AwaitingApproval");
    fixture.until(true, "initially").await;

    let mut slowest = (Duration::ZERO, Duration::ZERO);
    for Attack { what, kind, name, patch } in attacks() {
        let api = api(&fixture.client, kind);
        let digest = fixture.digest();
        fixture.approve();
        match patch {
            Some(patch) => {
                let params = PatchParams::default();
                let response = api.patch(name, &params, &Patch::Merge(patch)).await;
                response.unwrap_or_else(|error| panic!("{what}: {error}"));
            }
            None => drop(
                api.delete(name, &DeleteParams::default())
                    .await
                    .expect("an administrator is allowed"),
            ),
        }
        let detected = fixture.until(false, what).await;
        let reported = condition(&fixture.admin.get("dreq open"), "GuardInPlace");
        assert!(reported.contains(name), "{what}: {reported}");
        recreate(&fixture.client, &generated(kind, name)).await;
        let recovered = fixture.until(true, what).await;
        fixture.until_approval_is_discarded(&digest, what);
        slowest = (slowest.0.max(detected), slowest.1.max(recovered));
        println!("{what}: detected after {detected:?}, recovered after {recovered:?}");
    }
    println!("slowest: detected after {:?}, recovered after {:?}", slowest.0, slowest.1);

    // Changes to mutating policies must not invalidate approvals. These policies are only a
    // convenience, and they appear when a cluster is upgraded.
    let mutating = generated(GuardKind::MutatingAdmissionPolicyBinding, policy::SET_REQUESTED_BY);
    let digest = fixture.digest();
    fixture.approve();
    let api = api(&fixture.client, mutating.kind);
    api.delete(&mutating.name, &DeleteParams::default())
        .await
        .expect("an administrator is allowed");
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture.until(true, "without a mutating policy").await;
    recreate(&fixture.client, &mutating).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture.until(true, "with the mutating policy").await;
    assert_eq!(fixture.digest(), digest, "bob's approval must stay valid");

    // Recreate a binding faster than the operator can observe its absence.
    let binding = generated(GuardKind::ValidatingAdmissionPolicyBinding, policy::APPROVALS);
    recreate(&fixture.client, &binding).await;
    fixture.until_approval_is_discarded(&digest, "binding recreated");
    fixture.until(true, "binding recreated").await;

    // Recreate the binding while the operator is down.
    let digest = fixture.digest();
    fixture.approve();
    fixture.operator.process_mut().kill().expect("the operator is killed");
    recreate(&fixture.client, &binding).await;
    fixture.operator.process_mut().restart().expect("the operator restarts");
    fixture.operator.wait_until_ready().await.expect("the operator becomes ready");
    fixture.until_approval_is_discarded(&digest, "binding recreated while the operator was down");

    super::uninstall::as_documented(&sandbox, fixture.operator).await;
    sandbox.stop().expect("the sandbox stops");
}
