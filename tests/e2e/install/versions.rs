//! Tests the oldest supported Kubernetes version and one intermediate version.

use std::os::unix::fs::symlink;
use std::process::Command;

use reprieve::sandbox::Progress;
use reprieve::sandbox::binaries::{Program, locate};

use crate::tools;

/// The control plane components that must have the same version.
const VERSIONED_COMPONENTS: [Program; 3] =
    [Program::ApiServer, Program::ControllerManager, Program::Scheduler];

#[test]
#[ignore = "cargo test-all kubernetes-1.33"]
fn demo_passes_on_the_oldest_kubernetes() {
    run_demo("kubernetes-1.33");
}

#[test]
#[ignore = "cargo test-all kubernetes-1.35"]
fn demo_passes_on_an_intermediate_kubernetes() {
    run_demo("kubernetes-1.35");
}

/// Builds the control plane of a module in `tools/`. The demo covers the whole deletion lifecycle and
/// verifies each step.
fn run_demo(module: &str) {
    let binaries = locate(Progress::Quiet).expect("a control plane");
    let dir = tempfile::tempdir().expect("a directory");
    for program in Program::ALL {
        // A newer controller manager or scheduler needs kinds that an older API server lacks.
        let from = if VERSIONED_COMPONENTS.contains(&program) {
            let package = format!("k8s.io/kubernetes/cmd/{}", program.name());
            let built = tools::go_program(module, &package, "");
            built.unwrap_or_else(|why| panic!("{module}: {why}"))
        } else {
            binaries.path(program)
        };
        symlink(from, dir.path().join(program.name())).expect("a link");
    }
    let output = Command::new(super::REPRIEVE)
        .args(["demo", "--quick"])
        .env("REPRIEVE_ASSETS", dir.path())
        .output()
        .expect("the command starts");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    assert!(output.status.success(), "{module}: {text}");
    println!("{module}:\n{text}");
}
