//! Runs the commands in docs/uninstall.md.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use reprieve::sandbox::{Operator, Sandbox, WAIT_TIMEOUT};

use crate::support::user::User;

/// Returns the page's shell blocks in order.
fn blocks() -> Vec<String> {
    let page = include_str!("../../../docs/uninstall.md");
    let parts = page.split("```sh\n").skip(1);
    parts.map(|part| part.split("```").next().expect("a closing fence").to_owned()).collect()
}

/// Expects an open request named `open` and a Site named `acme`, whose namespace must remain.
pub async fn as_documented(sandbox: &Sandbox, mut operator: Operator) {
    let admin = User::admin(sandbox);
    let uid = admin.get("namespace acme")["metadata"]["uid"].clone();
    admin.kubectl("create secret generic reprieve-keys -n reprieve-system").expect_ok();
    for block in blocks() {
        run(sandbox, &block.replace("contract-ended", "open")).await;
        if block.contains("patch dreq") {
            admin.wait_for_state("open", "Cancelled");
            operator.process_mut().terminate().expect("the operator receives SIGTERM");
            operator.process_mut().wait(WAIT_TIMEOUT).await.expect("the operator exits");
        }
    }
    let remaining = admin.kubectl("get crd -o name");
    assert!(!remaining.expect_ok().contains("reprieve.dev"), "CRDs remain: {remaining:?}");
    admin.kubectl("get namespace reprieve-system").expect_error(&["(NotFound)"]);
    let namespace = admin.get("namespace acme");
    assert_eq!(namespace["metadata"]["uid"], uid, "the tenant's namespace must remain");
    assert!(namespace["metadata"]["labels"]["reprieve.dev/site"].is_null());
    admin.kubectl("get rolebinding reprieve-app -n acme").expect_error(&["(NotFound)"]);
}

/// Runs a block and retries it every second, because a deleted policy is briefly still enforced.
async fn run(sandbox: &Sandbox, block: &str) {
    let kubectl = sandbox.kubectl();
    let bin_dir = kubectl.parent().expect("a directory").display().to_string();
    let path = format!("{bin_dir}:{}", std::env::var("PATH").unwrap_or_default());
    let start = Instant::now();
    loop {
        let mut command = sandbox.command("bash", &sandbox.admin_kubeconfig());
        command.args(["-euc", block]).env("PATH", &path).stdin(Stdio::null());
        let output =
            command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR"))).output().expect("bash runs");
        if output.status.success() {
            return;
        }
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(start.elapsed() < WAIT_TIMEOUT, "{block}\n{stderr}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
