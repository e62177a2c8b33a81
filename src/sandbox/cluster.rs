//! The handle of a running sandbox, with its paths, users and clients.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use super::audit::AuditLog;
use super::binaries::{Binaries, Program};
use super::certs::Authority;
use super::kubeconfig::{self, Endpoint, write_user};
use super::layout::Layout;
use super::node::options::Directories;
use super::process::watchdog::Watchdog;
use super::process::{self, Process};
use super::progress::Progress;

/// Options for starting a [`Sandbox`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The directory for all data. It must be empty or not exist, and is removed at the end.
    /// Defaults to a new temporary directory.
    pub dir: Option<PathBuf>,
    /// The `reprieve` binary, which runs the watchdog and the operator. In an integration test, use
    /// `env!("CARGO_BIN_EXE_reprieve")`.
    pub reprieve: PathBuf,
    /// The number of simulated nodes. Defaults to 5.
    pub nodes: usize,
    /// The cluster and context name in kubeconfigs. Defaults to `sandbox`.
    pub name: String,
    /// A directory of YAML or JSON admission policies and bindings that the API server loads from
    /// disk. They apply from the first request, and cannot be read or deleted through the API. See
    /// [`super::manifests`]. Defaults to none.
    pub static_manifests: Option<PathBuf>,
    /// Whether to show progress. Defaults to quiet.
    pub progress: Progress,
}

impl Options {
    /// Returns the default options for this `reprieve` binary.
    pub fn new(reprieve: impl Into<PathBuf>) -> Self {
        Self {
            dir: None,
            reprieve: reprieve.into(),
            nodes: 5,
            name: "sandbox".to_owned(),
            static_manifests: None,
            progress: Progress::Quiet,
        }
    }
}

/// A running cluster. Dropping it removes the cluster. To keep it, use [`Sandbox::detach`].
pub struct Sandbox {
    pub(super) layout: Layout,
    pub(super) binaries: Binaries,
    pub(super) reprieve: PathBuf,
    pub(super) progress: Progress,
    pub(super) authority: Authority,
    pub(super) endpoint: Endpoint,
    pub(super) admin: kube::Client,
    pub(super) nodes: usize,
    pub(super) real_node: Option<Directories>,
    /// The egress proxy, or the real node, which contains one.
    pub(super) egress: Process,
    /// In start order.
    pub(super) processes: Vec<(Program, Process)>,
    /// Must be the last field, because dropping it waits for the remaining cleanup.
    pub(super) watchdog: Option<Watchdog>,
}

impl Sandbox {
    /// Returns the directory that contains all data.
    pub fn dir(&self) -> &Path {
        &self.layout.root
    }

    /// Returns the kubeconfig of the admin user, who is in `system:masters`.
    pub fn admin_kubeconfig(&self) -> PathBuf {
        self.layout.admin()
    }

    /// Returns an admin client. It belongs to the tokio runtime that started the sandbox. On
    /// another runtime, use [`Sandbox::client_for`].
    pub fn admin(&self) -> kube::Client {
        self.admin.clone()
    }

    /// Writes a kubeconfig with a client certificate for this user and these groups. It replaces an
    /// earlier kubeconfig of the same user.
    pub fn user(&self, name: &str, groups: &[&str]) -> Result<PathBuf> {
        write_user(&self.layout, &self.authority, &self.endpoint, name, groups)
    }

    /// Writes a kubeconfig for a kubelet: `system:node:NAME` in the group `system:nodes`. It can
    /// request tokens for the ServiceAccounts of Pods on that node.
    pub fn node(&self, name: &str) -> Result<PathBuf> {
        self.user(&format!("system:node:{name}"), &["system:nodes"])
    }

    /// Returns a client for a kubeconfig of this sandbox.
    pub async fn client_for(&self, kubeconfig: &Path) -> Result<kube::Client> {
        kubeconfig::client(kubeconfig).await
    }

    /// Returns the path of a kubectl that is compatible with the cluster.
    pub fn kubectl(&self) -> PathBuf {
        self.binaries.path(Program::Kubectl)
    }

    /// Returns a command that has `KUBECONFIG` set and is killed with the sandbox.
    pub fn command(&self, program: impl AsRef<Path>, kubeconfig: &Path) -> Command {
        let mut command = Command::new(program.as_ref());
        command
            .env("KUBECONFIG", kubeconfig)
            .env(process::MARK, &self.layout.root)
            // Keep kubectl's cache out of the user's home directory.
            .env("HOME", &self.layout.root);
        command
    }

    /// Returns the path of the audit log, which all API servers share.
    ///
    /// It has one JSON object per line, written before the response is sent. It omits probes and
    /// the leases and events of the components. It includes bodies for deletions and for writes to
    /// Reprieve's kinds, but never the content of a Secret.
    pub fn audit_log(&self) -> PathBuf {
        self.layout.audit_log()
    }

    /// Opens the audit log at its beginning.
    pub fn audit(&self) -> AuditLog {
        AuditLog::open(&self.layout.audit_log())
    }

    /// Opens the audit log at its current end.
    pub fn audit_from_now(&self) -> Result<AuditLog> {
        AuditLog::open_at_end(&self.layout.audit_log())
    }

    /// Returns the directory of the backup store.
    pub fn store_dir(&self) -> PathBuf {
        self.layout.store()
    }

    /// Returns the URL of the backup store, for `--store-url`.
    pub fn store_url(&self) -> String {
        url::Url::from_directory_path(self.layout.store())
            .map_or_else(|()| format!("file://{}/", self.layout.store().display()), String::from)
    }

    /// Returns the control plane binaries.
    pub fn binaries(&self) -> &Binaries {
        &self.binaries
    }

    /// Returns the kubeconfig of the operator's ServiceAccount, which [`Sandbox::install`] writes.
    pub fn operator_kubeconfig(&self) -> PathBuf {
        self.layout.operator()
    }

    /// Returns a control plane process to kill, pause or restart. Returns `None` for kubectl.
    pub fn process(&mut self, program: Program) -> Option<&mut Process> {
        self.processes.iter_mut().find(|(p, _)| *p == program).map(|(_, process)| process)
    }

    pub(super) fn first(&self, program: Program) -> Result<&Process> {
        let found = self.processes.iter().find(|(p, _)| *p == program);
        found
            .map(|(_, process)| process)
            .with_context(|| format!("the sandbox has no {} process", program.name()))
    }

    /// Returns all control plane processes in start order.
    pub fn processes(&self) -> impl Iterator<Item = &Process> {
        self.processes.iter().map(|(_, process)| process)
    }
}

impl std::fmt::Debug for Sandbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sandbox").field("dir", &self.dir()).finish_non_exhaustive()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // Kill all processes together, including operators whose handles are held elsewhere.
        if let Some(watchdog) = self.watchdog.take() {
            process::kill_marked(&self.layout.root);
            for (_, process) in &mut self.processes {
                let _ = process.kill();
            }
            drop(watchdog);
        }
    }
}
