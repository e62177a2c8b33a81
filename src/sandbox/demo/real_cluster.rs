//! A cluster with a real node and the Helm chart, and the commands that the demo runs on it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde_json::json;

use super::logs::keep_logs;
use super::show::{FailedCheck, Narrator, Polled};
use crate::kinds::names;
use crate::sandbox::process::output;
use crate::sandbox::wait::WAIT_TIMEOUT;
use crate::sandbox::{Options, Progress, RealNode, Sandbox};

pub(super) struct Cluster(Sandbox);

impl Cluster {
    /// The user carol gets the role `reprieve-restorer`.
    pub async fn start(storage: Option<&Path>) -> Result<Self> {
        let program = std::env::current_exe().context("cannot find the path of this binary")?;
        let options = Options { progress: Progress::Visible, ..Options::new(program) };
        let node = RealNode { storage: storage.map(Path::to_owned), ..RealNode::default() };
        let sandbox = Sandbox::start_with_real_node(options, node).await?;
        // The tenants' clients write a file there.
        let ledger = sandbox.dir().join("ledger");
        fs::create_dir(&ledger)?;
        fs::set_permissions(&ledger, fs::Permissions::from_mode(0o777))?;
        sandbox.install_chart(&[]).await?;
        sandbox.keep_backups_for_a_year().await?;
        let cluster = Self(sandbox);
        cluster
            .kubectl(&[
                "create",
                "clusterrolebinding",
                "carol",
                "--clusterrole=reprieve-restorer",
                "--user=carol",
            ])
            .await?;
        Ok(cluster)
    }

    pub fn stop(self) -> Result<()> {
        self.0.stop()
    }

    /// Creates a Site, and waits until the journal records its deletions.
    pub async fn create_site(&self, tenant: &str) -> Result<()> {
        let spec = json!({ "id": format!("site-{tenant}"), "tenant": { "name": tenant }, "data": { "store": true } });
        let site = json!({ "apiVersion": names::API_VERSION, "kind": "Site", "metadata": { "name": tenant }, "spec": spec });
        self.apply(&site.to_string()).await?;
        self.0.wait_for_journal().await
    }

    /// Prints a failed check and returns false. Any other error is passed on.
    pub fn report(&self, show: &Narrator, error: anyhow::Error) -> Result<bool> {
        let logs = keep_logs(&self.0, false)?;
        let Some(broken) = error.downcast_ref::<FailedCheck>() else {
            return Err(error.context(format!("the demo failed; the logs are in {logs}")));
        };
        show.print_failure(broken);
        eprintln!("error: a check failed; the logs are in {logs}");
        Ok(false)
    }

    pub async fn kubectl(&self, args: &[&str]) -> Result<String> {
        finish(self.0.command(self.0.kubectl(), &self.0.admin_kubeconfig()), args).await
    }

    pub async fn apply(&self, manifest: &str) -> Result<String> {
        let file = self.0.dir().join("manifest.yaml");
        fs::write(&file, manifest)?;
        self.kubectl(&["apply", "-f", &file.to_string_lossy()]).await
    }

    /// Prints and runs `kubectl reprieve …` as this user.
    pub async fn plugin(&self, show: &Narrator, user: &str, args: &[&str]) -> Result<()> {
        show.command(user, &format!("kubectl reprieve {}", args.join(" ")));
        let kubeconfig =
            if user == "admin" { self.0.admin_kubeconfig() } else { self.0.user(user, &[])? };
        let mut plugin = self.0.command(&self.0.reprieve, &kubeconfig);
        // The binary acts as the plugin when it is invoked under the plugin's name.
        plugin.arg0("kubectl-reprieve");
        let _waiting = Progress::Visible.wait("waiting for the command");
        let result = tokio::time::timeout(WAIT_TIMEOUT, finish(plugin, args)).await;
        result.context("the command did not finish")?.map(drop)
    }
}

async fn finish(mut command: Command, args: &[&str]) -> Result<String> {
    command.args(args);
    tokio::task::spawn_blocking(move || output(&mut command)).await?
}

pub(super) async fn retry(
    show: &Narrator,
    what: &str,
    attempt: impl AsyncFn() -> Result<String>,
) -> Result<()> {
    let poll = async || {
        let Err(error) = attempt().await else { return Ok(Polled::Done(())) };
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok(Polled::Pending(0, 1, format!("{error:#}")))
    };
    show.wait(what, poll).await
}
