//! Simulates Flux with its ServiceAccount and its libraries, which `tools/flux` wraps.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use reprieve::sandbox::Sandbox;
use serde_json::Value;

use super::{account, file, run_tool};

pub struct Flux {
    program: PathBuf,
    kubeconfig: PathBuf,
    dir: PathBuf,
}

impl Flux {
    pub async fn new(sandbox: &Sandbox, program: PathBuf) -> Self {
        let role = "cluster-admin";
        let kubeconfig = account(sandbox, "flux-system", "kustomize-controller", role).await;
        Self { program, kubeconfig, dir: sandbox.dir().to_owned() }
    }

    pub fn evaluate(&self, objects: &[Value]) -> Vec<Value> {
        let kustomization = file("examples/gitops/flux/sync.yaml");
        run_tool(Command::new(&self.program).arg("health").arg(kustomization), objects)
    }

    /// Applies an object in a tight loop until the returned handle is stopped.
    pub fn sync(&self, manifest: &Value) -> SyncLoop {
        let name = manifest["metadata"]["name"].as_str().expect("a name");
        let path = self.dir.join(format!("{name}.json"));
        std::fs::write(&path, manifest.to_string()).expect("the file is written");
        let mut command = Command::new(&self.program);
        command.arg("apply").arg(path).env("KUBECONFIG", &self.kubeconfig);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        SyncLoop(command.spawn().expect("the command starts"))
    }
}

/// A running sync loop. It exits when its stdin closes, so it cannot outlive the test.
pub struct SyncLoop(Child);

impl SyncLoop {
    /// Stops the loop and returns the number of syncs for each outcome.
    pub fn stop(mut self) -> Value {
        drop(self.0.stdin.take());
        let output = self.0.wait_with_output().expect("the command exits");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{stderr}");
        serde_json::from_slice(&output.stdout).expect("JSON")
    }
}
