//! Detaches, closes, reopens and removes a sandbox, and waits for it to recover from a fault.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};

use super::binaries::{self, Program};
use super::certs::Authority;
use super::cluster::{Options, Sandbox};
use super::components::operator::Operator;
use super::components::{AUTHORITY, egress};
use super::kubeconfig::{self, Endpoint};
use super::layout::Layout;
use super::node::options::RealNode;
use super::process::watchdog::{self, Watchdog};
use super::process::{self, Process};
use super::state::{Entry, State};
use super::wait;

/// The grace period between SIGTERM and SIGKILL.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(5);

impl Sandbox {
    /// Leaves the cluster and the given operator running, and saves the state that `reprieve
    /// sandbox down` needs.
    pub fn detach(mut self, operator: Option<Operator>) -> Result<()> {
        self.state(operator.as_ref())?.write(&self.layout.root)?;
        let watchdog = self.watchdog.take().context("the sandbox has no watchdog")?;
        watchdog.dismiss()?;
        self.egress.detach();
        if let Some(operator) = operator {
            operator.into_process().detach();
        }
        for (_, process) in &mut self.processes {
            process.detach();
        }
        Ok(())
    }

    /// Stops all processes, including operators and additional API servers, and keeps the directory
    /// for [`Sandbox::reopen`].
    ///
    /// # Errors
    /// Fails if the state cannot be written. The sandbox and its directory are then removed.
    pub fn close(mut self) -> Result<()> {
        self.state(None)?.write(&self.layout.root)?;
        // Stop clients before their servers.
        let own: Vec<u32> = self.processes().map(Process::pid).collect();
        let dir = self.layout.root.clone();
        let others = process::marked(&dir).into_iter().filter(|pid| !own.contains(pid));
        // The watchdog is not tagged, so it keeps running.
        process::stop_in_order(&others.collect::<Vec<_>>(), &dir, STOP_TIMEOUT);
        for (_, process) in self.processes.iter_mut().rev() {
            process.stop(STOP_TIMEOUT)?;
        }
        self.watchdog.take().context("the sandbox has no watchdog")?.dismiss()
    }

    /// Restarts a closed sandbox with the same data, ports, certificates and kubeconfigs. Its
    /// directory is removed at the end unless it is closed again. Only the options `dir`,
    /// `reprieve` and `progress` apply.
    ///
    /// # Errors
    /// Fails if the directory has no closed sandbox, if the sandbox is still running, or if a
    /// component cannot start, for example because its port is taken. The directory is kept.
    pub async fn reopen(options: Options) -> Result<Self> {
        let Options { dir, reprieve, progress, .. } = options;
        let dir = dir.context("Options::dir is required to reopen a sandbox")?;
        let dir = dir.canonicalize().with_context(|| format!("cannot open {}", dir.display()))?;
        let state = State::read(&dir)?;
        let state = state
            .with_context(|| format!("{} does not contain a closed sandbox", dir.display()))?;
        ensure!(
            process::marked(&dir).is_empty(),
            "the sandbox in {} is still running",
            dir.display()
        );
        ensure!(
            !state.has_real_node(),
            "a sandbox with a real node cannot be reopened; start a new one with the same storage"
        );
        wait::install_tls_provider();
        let binaries = tokio::task::spawn_blocking(move || binaries::locate_any_version(progress))
            .await
            .context("the task that locates the control plane panicked")??;

        let layout = Layout { root: dir.clone() };
        let authority = Authority::read(&layout.pki(), "ca", AUTHORITY)?;
        let endpoint = Endpoint {
            server: state.server.clone(),
            authority: authority.certificate().to_owned(),
            cluster: state.cluster.clone(),
        };
        let admin = kubeconfig::client(&layout.admin()).await?;
        let mut sandbox = Self {
            real_node: None,
            egress: egress::start(&reprieve, &layout)?,
            // Start this after the fallible steps, because dropping it removes the directory.
            watchdog: Some(Watchdog::start(&reprieve, &dir)?),
            layout,
            binaries,
            reprieve,
            progress,
            authority,
            endpoint,
            admin,
            nodes: state.nodes,
            processes: Vec::new(),
        };
        match sandbox.restart_processes(&state).await {
            Ok(()) => {
                State::remove(&dir)?;
                Ok(sandbox)
            }
            Err(error) => {
                process::kill_marked(&dir);
                if let Some(watchdog) = sandbox.watchdog.take() {
                    watchdog.dismiss()?;
                }
                Err(error)
            }
        }
    }

    async fn restart_processes(&mut self, state: &State) -> Result<()> {
        for entry in &state.processes {
            // The caller restarts operators.
            let program = Program::ALL.into_iter().find(|p| p.name() == entry.name);
            let Some(program) = program else { continue };
            let mut process = entry.process(&self.layout.root);
            process.start()?;
            self.processes.push((program, process));
        }
        self.wait_until_ready().await?;
        let (admin, nodes) = (self.admin(), self.nodes);
        let ready = || wait::nodes_are_ready(&admin, nodes);
        wait::wait_until("the nodes", &mut self.processes, ready).await
    }

    /// Waits until the API server is ready, for example after restarting or resuming it or etcd.
    ///
    /// # Errors
    /// Fails if either has exited, or if the API server is not ready in time. The error
    /// includes the end of the logs.
    pub async fn wait_until_ready(&mut self) -> Result<()> {
        let admin = self.admin();
        let ready = || wait::is_ready(&admin);
        // Check only etcd and the API server. A test may have killed the others on purpose.
        let two = self.processes.len().min(2);
        wait::wait_until("kube-apiserver", &mut self.processes[..two], ready).await
    }

    /// Removes the cluster, as dropping it does, but reports a directory that could not be removed.
    pub fn stop(self) -> Result<()> {
        let dir = self.layout.root.clone();
        drop(self);
        ensure!(!dir.exists(), "cannot remove {}", dir.display());
        Ok(())
    }

    fn state(&self, operator: Option<&Operator>) -> Result<State> {
        let own = std::iter::once(&self.egress).chain(self.processes());
        let own = own.chain(operator.map(Operator::process));
        Ok(State {
            server: self.endpoint.server.clone(),
            cluster: self.endpoint.cluster.clone(),
            nodes: self.nodes,
            operator: operator.map(Operator::listen),
            processes: own.map(Entry::of).collect::<Result<_>>()?,
        })
    }
}

/// Stops the processes of a detached sandbox and keeps its data.
pub(super) fn halt(dir: &Path, state: &State) -> Result<()> {
    // Stop clients before their servers.
    for entry in state.processes.iter().rev() {
        entry.process(dir).stop(STOP_TIMEOUT)?;
    }
    Ok(())
}

/// Starts the stopped processes of a detached sandbox in order, and saves their new PIDs.
///
/// # Errors
/// Fails if a process cannot start or exits immediately, for example because its port is taken.
pub(super) fn start_stopped(dir: &Path, state: &mut State, which: &[String]) -> Result<()> {
    for i in 0..state.processes.len() {
        let entry = &state.processes[i];
        if !which.is_empty() && !which.contains(&entry.name) {
            continue;
        }
        let mut process = entry.process(dir);
        process.start()?;
        state.processes[i].pid = process.pid();
        state.write(dir)?;
        std::thread::sleep(Duration::from_millis(200));
        if !process.is_running() {
            bail!("{} exited immediately. Last lines of {}", process.name(), process.log_tail(15));
        }
        process.detach();
    }
    Ok(())
}

/// Stops all remaining processes of a sandbox and removes its directory.
pub(super) fn remove(dir: &Path) -> Result<()> {
    // An unreadable state file must not prevent the removal.
    if let Ok(Some(state)) = State::read(dir) {
        halt(dir, &state)?;
    }
    let has_volumes = dir.join("storage").exists();
    // The files of containers need the node's IDs, which a reboot can have taken away.
    watchdog::clean_up(dir).map_err(|error| match RealNode::default().unavailable() {
        Some(reason) if has_volumes => error.context(reason),
        _ => error,
    })
}
