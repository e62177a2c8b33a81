//! Tests that the sandbox runs a real control plane, stays on loopback, and cleans up after itself.
#![cfg(feature = "sandbox")]

mod admission;
mod audit;
mod build;
mod command;
mod egress;
mod faults;
mod manifests;
mod proxy;
mod servers;
mod users;

use std::collections::HashSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use reprieve::kinds::DeletionPolicy;
use reprieve::sandbox::{Options, Sandbox, WAIT_TIMEOUT, binaries, process};
use serde_json::json;

const REPRIEVE: &str = env!("CARGO_BIN_EXE_reprieve");
/// The environment variable that passes the directory to `hold_a_sandbox`.
const HOLD: &str = "REPRIEVE_TEST_HOLD";

#[tokio::test]
#[ignore = "cargo test-all operations"]
async fn a_bare_cluster_works_and_cleans_up() {
    let Some(mut sandbox) = Sandbox::for_test(REPRIEVE).await else { return };
    let client = sandbox.admin();

    // Ready Pods show that the Deployment controller, the scheduler and kwok work.
    deploy(&client, "web").await;
    wait_available(&client, "web").await;

    // kubectl accepts the sandbox's kubeconfig.
    let mut kubectl = sandbox.command(sandbox.kubectl(), &sandbox.admin_kubeconfig());
    let output = kubectl.args(["get", "nodes", "-o", "name"]).output().expect("kubectl runs");
    let nodes = String::from_utf8_lossy(&output.stdout).lines().count();
    assert_eq!(nodes, 5, "{}", String::from_utf8_lossy(&output.stderr));

    users::authenticate_as_expected(&sandbox).await;
    mutating_policies_are_served(&client).await;
    listens_on_loopback_only(sandbox.dir());
    controllers_use_separate_service_accounts(&sandbox);

    audit::records_users_and_outcomes(&sandbox).await;
    servers::share_one_etcd(&sandbox).await;
    faults::each_component(&mut sandbox).await;
    manifests::can_be_added_later(&mut sandbox).await;
    // Run this last, because it leaves an unavailable aggregated API behind.
    egress::reaches_loopback_only(&sandbox).await;

    let dir = sandbox.dir().to_owned();
    assert!(process::marked(&dir).len() >= 5);
    sandbox.stop().expect("the sandbox is removed");
    assert_eq!(process::marked(&dir), Vec::<u32>::new());
    assert!(!dir.exists());
}

#[tokio::test]
async fn install_sets_up_the_policy_guard_and_service_account() {
    let Some(sandbox) = Sandbox::shared(REPRIEVE).await else { return };
    let client = sandbox.client_for(&sandbox.admin_kubeconfig()).await.expect("a kubeconfig");

    let policies: Api<DeletionPolicy> = Api::all(client.clone());
    let policy = policies.get("default").await.expect("the default policy exists");
    assert_eq!(policy.spec.retention.minimum_seconds, 10);
    assert_eq!(policy.spec.retention.default_seconds, 20);
    assert_eq!((policy.spec.quorum.approvals, policy.spec.quorum.override_approvals), (2, 3));

    // The guard is enforced when `install` returns, even for the admin.
    let crds: Api<CustomResourceDefinition> = Api::all(client);
    let denied = crds.delete("sites.reprieve.dev", &DeleteParams::default()).await;
    assert!(matches!(denied, Err(kube::Error::Api(_))), "a Reprieve CRD could be deleted");

    let operator = sandbox.client_for(&sandbox.operator_kubeconfig()).await.expect("a kubeconfig");
    let (user, _) = users::who_am_i(operator).await;
    assert_eq!(user, "system:serviceaccount:reprieve-system:reprieve");

    sandbox.install().await.expect("install is idempotent");
}

#[tokio::test]
async fn tests_of_one_binary_share_a_cluster() {
    let Some(sandbox) = Sandbox::shared(REPRIEVE).await else { return };
    let again = Sandbox::shared(REPRIEVE).await.expect("it exists");
    assert!(std::ptr::eq(sandbox, again));
    // Use the sandbox from a runtime other than the one that started it.
    let client = sandbox.client_for(&sandbox.admin_kubeconfig()).await.expect("a kubeconfig");
    let policies: Api<DeletionPolicy> = Api::all(client);
    policies.get("default").await.expect("everything is installed");
    let (user, _) = users::who_am_i(sandbox.admin()).await;
    assert_eq!(user, "admin");
}

#[test]
fn a_killed_holder_leaves_nothing() {
    if binaries::for_test().is_none() {
        return;
    }
    let temp = tempfile::tempdir().expect("a temporary directory");
    let dir = temp.path().canonicalize().expect("it exists").join("sandbox");
    let mut holder = Command::new(std::env::current_exe().expect("the path of the test binary"))
        .args(["--exact", "hold_a_sandbox", "--ignored", "--nocapture"])
        .env(HOLD, &dir)
        .stdout(Stdio::null())
        .spawn()
        .expect("the test binary starts");
    wait_for("the child to start a sandbox", || dir.join("held").exists());
    assert!(process::marked(&dir).len() >= 5);

    // SIGKILL skips all destructors.
    holder.kill().expect("kill succeeds");
    holder.wait().expect("the process exits");
    wait_for("the cleanup", || process::marked(&dir).is_empty() && !dir.exists());
}

/// The child process that `a_killed_holder_leaves_nothing` kills. It is not a test.
#[tokio::test]
#[ignore = "run by a_killed_holder_leaves_nothing"]
async fn hold_a_sandbox() {
    let Some(dir) = std::env::var_os(HOLD) else { return };
    let options = Options { dir: Some(dir.into()), nodes: 1, ..Options::new(REPRIEVE) };
    let sandbox = Sandbox::for_test_with(options).await.expect("a control plane");
    fs::write(sandbox.dir().join("held"), "").expect("write succeeds");
    tokio::time::sleep(Duration::from_secs(600)).await;
}

#[test]
fn lists_missing_binaries() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    fs::write(empty.path().join("etcd"), "").expect("write succeeds");
    let output = Command::new(REPRIEVE)
        .args(["sandbox", "up", "--bare", "--name", "never"])
        .env("XDG_CACHE_HOME", empty.path())
        .env("REPRIEVE_ASSETS", empty.path())
        .output()
        .expect("reprieve runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(error.contains("kube-apiserver") && error.contains("kwok"), "{error}");
    assert!(!error.contains("etcd,"), "etcd exists and must not be listed: {error}");
}

#[test]
fn explains_the_fix_if_go_is_missing() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    let output = Command::new(REPRIEVE)
        .args(["sandbox", "up", "--bare", "--name", "never"])
        .env("XDG_CACHE_HOME", empty.path())
        .env("PATH", empty.path())
        .env_remove("REPRIEVE_ASSETS")
        .env_remove("KUBEBUILDER_ASSETS")
        .output()
        .expect("reprieve runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(error.contains("Go") && error.contains("REPRIEVE_ASSETS"), "{error}");
    assert!(!empty.path().join("reprieve/sandboxes/never").exists());
}

/// A skip would let `cargo test` pass without having tested a cluster.
#[test]
fn a_missing_control_plane_fails_a_test_unless_nothing_asks_for_one() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    let mut test = Command::new(std::env::current_exe().expect("the path of the test binary"));
    test.args(["--exact", "tests_of_one_binary_share_a_cluster", "--nocapture"]);
    test.env("XDG_CACHE_HOME", empty.path()).env("PATH", empty.path());
    test.env_remove("REPRIEVE_ASSETS").env_remove("KUBEBUILDER_ASSETS");

    let failed = test.output().expect("the test binary runs");
    let error = String::from_utf8_lossy(&failed.stderr);
    assert!(!failed.status.success() && error.contains("needs Go 1."), "{error}");

    // Other projects' tests rely on the skip.
    let skipped = test.env_remove("REPRIEVE_TEST_CONTROL_PLANE").output().expect("it runs");
    assert!(skipped.status.success(), "{skipped:?}");
}

async fn mutating_policies_are_served(client: &kube::Client) {
    use k8s_openapi::api::admissionregistration::v1::MutatingAdmissionPolicy;
    let policies: Api<MutatingAdmissionPolicy> = Api::all(client.clone());
    policies.list(&ListParams::default()).await.expect("v1 is served");
}

/// Returns the inodes of the sockets of the sandbox's processes.
fn sockets(dir: &Path) -> HashSet<String> {
    let mut inodes = HashSet::new();
    for pid in process::marked(dir) {
        for fd in fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
            let link = fs::read_link(fd.path()).unwrap_or_default();
            let socket = link.to_str().and_then(|link| link.strip_prefix("socket:["));
            inodes.extend(socket.map(|inode| inode.trim_end_matches(']').to_owned()));
        }
    }
    inodes
}

/// Asserts that all listening sockets of the sandbox have a loopback address.
fn listens_on_loopback_only(dir: &Path) {
    let inodes = sockets(dir);
    let mut listening = 0;
    for (table, loopback) in [("tcp", "0100007F"), ("tcp6", "00000000000000000000000001000000")] {
        for line in fs::read_to_string(format!("/proc/net/{table}")).unwrap_or_default().lines() {
            let fields: Vec<&str> = line.split_whitespace().collect();
            // Local address, state (0A is LISTEN), inode.
            let [_, local, _, "0A", _, _, _, _, _, inode, ..] = fields[..] else { continue };
            if inodes.contains(inode) {
                assert!(local.starts_with(loopback), "listens on {local} of {table}");
                listening += 1;
            }
        }
    }
    assert!(listening >= 3, "expected sockets of etcd and the API server, found {listening}");
}

fn controllers_use_separate_service_accounts(sandbox: &Sandbox) {
    let log = sandbox.audit().read().expect("the audit log is readable");
    for controller in ["deployment-controller", "replicaset-controller", "node-controller"] {
        let name = format!("system:serviceaccount:kube-system:{controller}");
        assert!(log.iter().any(|record| record.user.name == name), "no request from {controller}");
    }
}

async fn deploy(client: &kube::Client, name: &str) {
    let deployment: Deployment = serde_json::from_value(json!({
        "metadata": { "name": name },
        "spec": {
            "replicas": 2,
            "selector": { "matchLabels": { "app": name } },
            "template": {
                "metadata": { "labels": { "app": name } },
                "spec": { "containers": [{ "name": "c", "image": "none" }] },
            },
        },
    }))
    .expect("a Deployment");
    let deployments: Api<Deployment> = Api::default_namespaced(client.clone());
    deployments.create(&PostParams::default(), &deployment).await.expect("create succeeds");
}

async fn wait_available(client: &kube::Client, name: &str) {
    let deployments: Api<Deployment> = Api::default_namespaced(client.clone());
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let status = deployments.get(name).await.expect("it exists").status.unwrap_or_default();
        if status.available_replicas == Some(2) {
            return;
        }
        assert!(Instant::now() < deadline, "{name} is not available: {status:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn wait_for(what: &str, done: impl Fn() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !done() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
