//! Tests the guard on a real API server. Each rule gets allowed and denied requests from
//! `system:masters`, the operator, users and the cluster's controllers.
//!
//! The operator's ServiceAccount and one user have cluster-admin here, so only the guard can deny
//! their requests. The cases share one cluster, because it takes seconds to start.

mod entities;
mod fixtures;
mod keys;
mod namespaces;
mod requests;
mod restart;
mod retained;
mod rows;
mod service_accounts;
mod static_policies;
mod table;
mod uninstall;
mod user_roles;
mod watch;

use std::future::Future;
use std::time::{Duration, Instant};

use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding};
use kube::api::{Api, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::GroupVersionKind;
use kube::discovery::ApiResource;
use kube::{Client, Resource};
use reprieve::guard::{self, ProbeRequest};
use reprieve::kinds::names;
use reprieve::sandbox::Sandbox;
use serde_json::{Value, json};

use crate::support::user::{self, WAIT_TIMEOUT};

/// The sandbox and a client for each identity.
struct Cluster {
    sandbox: Sandbox,
    /// A member of `system:masters`.
    admin: Client,
    /// A user who is bound to cluster-admin.
    root: Client,
    /// The operator's ServiceAccount, bound to cluster-admin.
    operator: Client,
    /// A requester who also has the approver role.
    alice: Client,
    /// An approver.
    bob: Client,
    /// An approver whose user name contains a space.
    carol: Client,
    /// A user who can patch DeletionRequests but lacks the verb `approve`.
    dave: Client,
    /// A ServiceAccount with the approver role.
    bot: Client,
}

impl Cluster {
    /// Creates the identities in a sandbox where Reprieve is installed.
    async fn new(sandbox: Sandbox) -> anyhow::Result<Cluster> {
        let admin = sandbox.admin();
        let user = async |name: &str| sandbox.client_for(&sandbox.user(name, &[])?).await;
        let operator = sandbox.client_for(&sandbox.operator_kubeconfig()).await?;
        let bot = sandbox.service_account_kubeconfig("default", "default").await?;
        let bot = sandbox.client_for(&bot).await?;
        let (root, alice) = (user("root").await?, user("alice").await?);
        let (bob, carol, dave) =
            (user("bob").await?, user("carol smith").await?, user("dave").await?);

        let patcher: ClusterRole = object(json!({
            "metadata": {"name": "patcher"},
            "rules": [{"apiGroups": [names::GROUP], "resources": ["*"], "verbs": ["get", "patch"]}],
        }));
        Api::all(admin.clone()).create(&PostParams::default(), &patcher).await?;
        for (i, (role, kind, name)) in [
            ("cluster-admin", "User", names::OPERATOR_USER),
            ("cluster-admin", "User", "root"),
            ("reprieve-requester", "User", "alice"),
            ("reprieve-approver", "User", "alice"),
            ("reprieve-approver", "User", "bob"),
            ("reprieve-approver", "User", "carol smith"),
            ("reprieve-approver", "User", "system:serviceaccount:default:default"),
            ("patcher", "User", "dave"),
        ]
        .into_iter()
        .enumerate()
        {
            let binding: ClusterRoleBinding = object(json!({
                "metadata": {"name": format!("guard-test-{i}")},
                "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
                "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": name}],
            }));
            Api::all(admin.clone()).create(&PostParams::default(), &binding).await?;
        }
        // Wait until the authorizer has seen the last binding.
        let sites: Api<reprieve::kinds::DeletionRequest> = Api::all(dave.clone());
        eventually(
            "RBAC",
            async || matches!(sites.get("none").await, Err(kube::Error::Api(s)) if s.code == 404),
        )
        .await;
        Ok(Cluster { admin, root, operator, alice, bob, carol, dave, bot, sandbox })
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all tools"]
async fn enforces_every_rule_on_a_real_api_server() {
    let Some(sandbox) = new_sandbox().await else { return };
    // Install these CRDs first, so that the policies are type-checked against their schemas.
    for crd in [fixtures::CONTENTS_CRD, fixtures::SNAPSHOTS_CRD] {
        user::User::admin(&sandbox).apply(crd).expect_ok();
    }
    install(&sandbox).await;
    let mut c = Cluster::new(sandbox).await.expect("the identities are created");
    live_objects_match_without_warnings(&c).await;
    entities::finalizers(&c).await;
    entities::owner_references(&c).await;
    entities::restore_annotation(&c).await;
    entities::status(&c).await;
    entities::crds(&c).await;
    entities::delete(&c).await;
    namespaces::protected_metadata(&c).await;
    namespaces::finalize(&c).await;
    namespaces::delete(&c).await;
    requests::requested_by(&c).await;
    requests::approvals(&c).await;
    requests::approver_pattern(&c).await;
    requests::drafts(&c).await;
    requests::rejections(&c).await;
    user_roles::roles(&c).await;
    entities::status_without_subresource(&c).await;
    let table = rows::all(&c).await;
    println!("{table}");
    service_accounts::kubelets(&c).await;
    service_accounts::impersonation(&c).await;
    let editor = c.sandbox.user("erin", &[]).expect("a user");
    let editor = c.sandbox.client_for(&editor).await.expect("a client");
    service_accounts::unknown_policy_fields(&c, &editor).await;
    bulk_deletes_are_denied(&c);
    keys::cannot_be_deleted(&c);
    restart::delete_across_a_restart(&mut c).await;
    probes_are_denied(&c).await;
    probe_is_allowed_without_a_binding(&c).await;
    c.sandbox.stop().expect("the sandbox stops");
}

/// Attempts bulk deletions with kubectl, as a user would.
fn bulk_deletes_are_denied(c: &Cluster) {
    let admin = user::User::admin(&c.sandbox);
    for what in ["sites --all", "apps --all -A", "backups --all", "crd --all", "namespace t-site"] {
        admin
            .kubectl(&format!("delete {what} --wait=false"))
            .expect_denied(&["denied request", "kubectl"]);
    }
}

/// The API server must not add defaults to the guard's objects, because the operator compares them
/// with the generated ones.
async fn live_objects_match_without_warnings(c: &Cluster) {
    for expected in guard::objects() {
        let kind = expected.kind;
        let live =
            guard_api(c, kind).get(&expected.name).await.expect("the object is installed").data;
        assert_eq!(guard::difference(&expected.spec, &live["spec"]), None, "{}", expected.name);
        let warnings = &live["status"]["typeChecking"]["expressionWarnings"];
        assert!(warnings.is_null(), "{}: {warnings}", expected.name);
    }
}

async fn probes_are_denied(c: &Cluster) {
    entities::site(c, "probed").await;
    namespaces::create_for_site(c, "probed").await;
    requests::request(c, "probed").await;
    for probe in guard::probes() {
        denied(probe.policy, send(c, &probe.request).await);
    }
}

/// A probe detects a policy that exists but has no binding.
async fn probe_is_allowed_without_a_binding(c: &Cluster) {
    let name = guard::policy::DELETE_ENTITIES;
    let bindings = guard_api(c, guard::GuardKind::ValidatingAdmissionPolicyBinding);
    let probe = guard::probes().into_iter().find(|probe| probe.policy == name).expect("a probe");
    bindings
        .delete(name, &Default::default())
        .await
        .expect("an administrator can delete a binding");
    eventually("the probe is allowed", async || send(c, &probe.request).await.is_ok()).await;
}

async fn send(c: &Cluster, request: &ProbeRequest) -> kube::Result<()> {
    let sites: Api<reprieve::kinds::Site> = Api::all(c.operator.clone());
    let requests: Api<reprieve::kinds::DeletionRequest> = Api::all(c.operator.clone());
    let namespaces: Api<k8s_openapi::api::core::v1::Namespace> = Api::all(c.operator.clone());
    let delete = kube::api::DeleteParams::default().dry_run();
    let dry = PatchParams { dry_run: true, ..PatchParams::default() };
    match request {
        ProbeRequest::DeleteSite => sites.delete("probed", &delete).await.map(drop),
        ProbeRequest::DeleteNamespace => namespaces.delete("probed", &delete).await.map(drop),
        ProbeRequest::PatchSite(patch) => {
            sites.patch("probed", &dry, &Patch::Merge(patch)).await.map(drop)
        }
        ProbeRequest::PatchDeletionRequest(patch) => {
            requests.patch("probed", &dry, &Patch::Merge(patch)).await.map(drop)
        }
    }
}

fn guard_api(c: &Cluster, kind: guard::GuardKind) -> Api<DynamicObject> {
    let gvk = GroupVersionKind::gvk("admissionregistration.k8s.io", "v1", kind.as_str());
    Api::all_with(c.admin.clone(), &ApiResource::from_gvk_with_plural(&gvk, kind.plural()))
}

/// Asserts that this policy denied the request with 403, and returns the message.
#[track_caller]
fn denied<T>(policy: &str, result: kube::Result<T>) -> String {
    match result {
        Ok(_) => panic!("{policy} allowed the request"),
        Err(kube::Error::Api(status)) => {
            assert_eq!((status.code, &*status.reason), (403, "Forbidden"), "{}", status.message);
            assert!(guard::is_denied_by(&status.message, policy), "{policy}: {}", status.message);
            assert!(!status.message.contains("failed expression"), "{}", status.message);
            status.message
        }
        Err(error) => panic!("{policy}: {error}"),
    }
}

/// Deserializes an object from JSON.
fn object<K: serde::de::DeserializeOwned>(json: Value) -> K {
    serde_json::from_value(json).expect("an object")
}

async fn merge<K>(api: &Api<K>, name: &str, patch: Value) -> kube::Result<K>
where
    K: Resource + Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await
}

async fn merge_status<K>(api: &Api<K>, name: &str, patch: Value) -> kube::Result<K>
where
    K: Resource + Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    api.patch_status(name, &PatchParams::default(), &Patch::Merge(patch)).await
}

async fn json_patch<K>(api: &Api<K>, name: &str, patch: Value) -> kube::Result<K>
where
    K: Resource + Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    let patch = Patch::<()>::Json(serde_json::from_value(patch).expect("a patch"));
    api.patch(name, &PatchParams::default(), &patch).await
}

/// Polls the condition for up to 20 s.
async fn eventually<F: Future<Output = bool>>(what: &str, mut condition: impl FnMut() -> F) {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < WAIT_TIMEOUT, "timed out waiting until: {what}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
