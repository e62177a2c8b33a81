//! Tests the oldest supported Kubernetes version and one intermediate version.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use reprieve::sandbox::binaries::{Program, locate};
use reprieve::sandbox::{Options, Progress, Sandbox};
use serde_json::json;

use crate::plugin::PluginUser;
use crate::restore::new_cluster::{back_up, ended, ready, restore, start};
use crate::support::user::{APP, SITE, User, copy_dir, expect_condition, sample};
use crate::tools;

/// The control plane components that must have the same version.
const VERSIONED_COMPONENTS: [Program; 3] =
    [Program::ApiServer, Program::ControllerManager, Program::Scheduler];

#[test]
#[ignore = "cargo test-all kubernetes-1.33"]
fn demo_passes_on_the_oldest_kubernetes() {
    run_demo(oldest);
}

#[test]
#[ignore = "cargo test-all kubernetes-1.35"]
fn demo_passes_on_an_intermediate_kubernetes() {
    run_demo(intermediate);
}

/// The fields of these workloads have defaults that depend on the version.
const WORKLOADS: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: queue, namespace: acme}
spec:
  selector: {matchLabels: {app: queue}}
  template: {metadata: {labels: {app: queue}}, spec: {containers: [{name: main, image: example.invalid/queue}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: import, namespace: acme}
spec:
  suspend: true
  template: {spec: {restartPolicy: Never, containers: [{name: main, image: example.invalid/import}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report, namespace: acme}
spec:
  schedule: '0 0 1 1 *'
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: example.invalid/report}]}}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent, namespace: acme}
spec:
  selector: {matchLabels: {app: agent}}
  template: {metadata: {labels: {app: agent}}, spec: {containers: [{name: main, image: example.invalid/agent}]}}
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all kubernetes-1.33"]
async fn a_site_moves_from_the_oldest_kubernetes_to_the_newest_and_back() {
    let oldest = tokio::task::block_in_place(|| control_plane(oldest));
    let start_oldest = async || {
        let started =
            Sandbox::start_with_binaries(Options::new(super::REPRIEVE), oldest.path().to_owned());
        started.await.expect("the oldest version starts")
    };
    let mut old = start_oldest().await;
    let mut operator = start(&old).await;
    let admin = User::admin(&old);
    admin.set_up(&sample(SITE, "acme", 1));
    ready(&admin, "site/acme");
    admin.set_up(&sample(APP, "acme", 1));
    admin.set_up(WORKLOADS);
    ready(&admin, "app/shop -n acme");
    admin.kubectl("create secret generic key -n acme --from-literal=a=b").expect_ok();
    back_up(&admin, "first", "acme");
    for direction in ["forward", "back"] {
        drop(operator);
        let new = match direction {
            "forward" => Sandbox::start(Options::new(super::REPRIEVE))
                .await
                .expect("the newest version starts"),
            _ => start_oldest().await,
        };
        copy_dir(&old.store_dir(), &new.store_dir());
        // Otherwise the new cluster would wait two minutes before it takes over the store.
        std::fs::remove_dir_all(new.store_dir().join("owner")).expect("remove the claims");
        old.stop().expect("the old cluster stops");
        operator = start(&new).await;
        let admin = User::admin(&new);
        PluginUser(new.admin_kubeconfig()).expect_line("restore all --dry-run", 0, &["Create"]);
        admin.create(&restore("all", &json!({"store": "All"}))).expect_ok();
        expect_condition(&ended(&admin, "all"), "Verified", &["True"]);
        assert_eq!(admin.get("secret key -n acme")["data"]["a"], "Yg==", "{direction}");
        assert_eq!(
            admin.get("statefulset queue -n acme")["status"]["readyReplicas"],
            1,
            "{direction}"
        );
        ready(&admin, "site/acme");
        back_up(&admin, direction, "acme");
        old = new;
    }
}

/// Returns the path of a server in one version of Kubernetes.
type Version = fn(Program) -> Result<PathBuf, String>;

fn oldest(server: Program) -> Result<PathBuf, String> {
    tools::conda_program("kubernetes-server=1.33.4", server.name())
}

fn intermediate(server: Program) -> Result<PathBuf, String> {
    tools::go_program("kubernetes-1.35", &format!("k8s.io/kubernetes/cmd/{}", server.name()), "")
}

/// Returns a directory with links to the control plane of a version.
fn control_plane(version: Version) -> tempfile::TempDir {
    let binaries = locate(Progress::Quiet).expect("a control plane");
    let dir = tempfile::tempdir().expect("a directory");
    for program in Program::ALL {
        // A newer controller manager or scheduler needs kinds that an older API server lacks.
        let from = if VERSIONED_COMPONENTS.contains(&program) {
            version(program).unwrap_or_else(|why| panic!("{}: {why}", program.name()))
        } else {
            binaries.path(program)
        };
        symlink(from, dir.path().join(program.name())).expect("a link");
    }
    dir
}

/// The demo covers the whole deletion lifecycle and verifies each step.
fn run_demo(version: Version) {
    let dir = control_plane(version);
    let output = Command::new(super::REPRIEVE)
        .args(["demo", "--quick"])
        .env("REPRIEVE_ASSETS", dir.path())
        .output()
        .expect("the command starts");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    assert!(output.status.success(), "{text}");
    println!("{text}");
}
