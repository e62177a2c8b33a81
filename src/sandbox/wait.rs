//! Waits for components to become ready.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams};

use super::binaries::Program;
use super::process::Process;

/// The deadline of each wait in a sandbox, the demo and the tests. It only detects a hang, so it
/// allows for five clusters on two slow cores.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(400);

/// Installs the TLS provider, which tests cannot do in `main`. See the note on TLS in Cargo.toml.
pub(super) fn install_tls_provider() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

pub(super) fn port_was_taken(processes: &[(Program, Process)]) -> bool {
    processes.iter().any(|(_, p)| p.log_tail(50).contains("address already in use"))
}

pub(super) async fn is_ready(client: &kube::Client) -> bool {
    let request = http::Request::get("/readyz").body(Vec::new()).expect("the request is valid");
    let response = tokio::time::timeout(Duration::from_secs(5), client.request_text(request)).await;
    matches!(response, Ok(Ok(_)))
}

pub(super) async fn nodes_are_ready(admin: &kube::Client, nodes: usize) -> bool {
    let Ok(list) = Api::<Node>::all(admin.clone()).list(&ListParams::default()).await else {
        return false;
    };
    let ready = |node: &&Node| {
        let status = node.status.as_ref();
        let conditions = status.and_then(|status| status.conditions.as_deref()).unwrap_or(&[]);
        // The not-ready taint is removed after the node becomes Ready, and blocks scheduling until
        // then.
        let tainted = node.spec.as_ref().is_some_and(|spec| spec.taints.is_some());
        !tainted && conditions.iter().any(|c| c.type_ == "Ready" && c.status == "True")
    };
    list.items.iter().filter(ready).count() >= nodes
}

/// Polls `ready` until it returns true. Fails if one of the processes exits.
pub(super) async fn wait_until<F: Future<Output = bool>>(
    what: &str,
    processes: &mut [(Program, Process)],
    ready: impl Fn() -> F,
) -> Result<()> {
    wait_for_all(what, processes.iter_mut().map(|(_, process)| process).collect(), ready).await
}

/// Like [`wait_until`], for one process.
pub(super) async fn wait_for_process<F: Future<Output = bool>>(
    what: &str,
    process: &mut Process,
    ready: impl Fn() -> F,
) -> Result<()> {
    wait_for_all(what, vec![process], ready).await
}

async fn wait_for_all<F: Future<Output = bool>>(
    what: &str,
    mut processes: Vec<&mut Process>,
    ready: impl Fn() -> F,
) -> Result<()> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if ready().await {
            return Ok(());
        }
        for process in &mut processes {
            if !process.is_running() {
                bail!("{} exited. Last lines of {}", process.name(), process.log_tail(15));
            }
        }
        if Instant::now() > deadline {
            let logs: String = processes.iter().map(|process| process.log_tail(5)).collect();
            bail!(
                "timed out waiting for {what} after {} s. Last lines of the logs:\n{logs}",
                WAIT_TIMEOUT.as_secs()
            );
        }
        // Each probe of a starting API server runs and logs all its checks.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
