//! Starts additional API servers on the same etcd, as in a highly available control plane. Each
//! sees the others' writes, possibly after a short delay.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::sandbox::binaries::Program;
use crate::sandbox::cluster::Sandbox;
use crate::sandbox::kubeconfig::{self, Endpoint};
use crate::sandbox::layout::Layout;
use crate::sandbox::ports::free_address;
use crate::sandbox::process::{Process, flag};
use crate::sandbox::wait;

/// The number of start attempts if another process takes the port.
const ATTEMPTS: u32 = 5;

/// An additional API server with the certificates and flags of the first, on its own port. Dropping
/// it kills the process.
pub struct ApiServer {
    layout: Layout,
    endpoint: Endpoint,
    admin: kube::Client,
    /// An array, because [`wait::wait_until`] takes a slice.
    process: [(Program, Process); 1],
}

impl ApiServer {
    /// Returns the server's URL.
    pub fn server(&self) -> &str {
        &self.endpoint.server
    }

    /// Copies a kubeconfig and points the copy at this server.
    pub fn kubeconfig(&self, of: &Path) -> Result<PathBuf> {
        let stem =
            of.file_stem().and_then(|stem| stem.to_str()).context("invalid kubeconfig path")?;
        let path = self.layout.kubeconfig(&format!("{stem}-{}", self.process().name()));
        kubeconfig::copy(of, &path, &self.endpoint.server)?;
        Ok(path)
    }

    /// Returns a client for this server with the credentials of a kubeconfig.
    pub async fn client_for(&self, kubeconfig: &Path) -> Result<kube::Client> {
        kubeconfig::client(&self.kubeconfig(kubeconfig)?).await
    }

    /// Returns the process.
    pub fn process(&self) -> &Process {
        &self.process[0].1
    }

    /// Returns the process to kill, pause or restart. Afterwards, call
    /// [`ApiServer::wait_until_ready`].
    pub fn process_mut(&mut self) -> &mut Process {
        &mut self.process[0].1
    }

    /// Waits until the server is ready.
    ///
    /// # Errors
    /// Fails if it exits or is not ready in time. The error includes the end of its log.
    pub async fn wait_until_ready(&mut self) -> Result<()> {
        let admin = self.admin.clone();
        let name = self.process().name().to_owned();
        wait::wait_until(&name, &mut self.process, || wait::is_ready(&admin)).await
    }
}

impl std::fmt::Debug for ApiServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApiServer").field("server", &self.server()).finish_non_exhaustive()
    }
}

async fn start(sandbox: &Sandbox, args: &[&str]) -> Result<ApiServer> {
    let mut spec = sandbox.first(Program::ApiServer)?.spec().clone();
    spec.name = sandbox.layout.free_name(Program::ApiServer.name());
    spec.args.retain(|arg| !arg.to_string_lossy().starts_with("--secure-port="));
    spec.args.extend(args.iter().map(Into::into));
    let mut attempt = 1;
    loop {
        let port = free_address().context("no free port")?.port();
        let mut spec = spec.clone();
        spec.args.push(flag("secure-port", port.to_string()));
        let endpoint =
            Endpoint { server: format!("https://127.0.0.1:{port}"), ..sandbox.endpoint.clone() };
        let kubeconfig = sandbox.layout.kubeconfig(&format!("admin-{}", spec.name));
        kubeconfig::copy(&sandbox.layout.admin(), &kubeconfig, &endpoint.server)?;
        let mut server = ApiServer {
            layout: sandbox.layout.clone(),
            endpoint,
            admin: kubeconfig::client(&kubeconfig).await?,
            process: [(Program::ApiServer, spec.start(&sandbox.layout.root)?)],
        };
        match server.wait_until_ready().await {
            Ok(()) => return Ok(server),
            Err(_) if attempt < ATTEMPTS && wait::port_was_taken(&server.process) => attempt += 1,
            Err(error) => return Err(error),
        }
    }
}

impl Sandbox {
    /// Starts another API server on the same etcd, with the same flags plus `args`.
    ///
    /// # Errors
    /// Fails if it exits or is not ready in time. The error includes the end of its log.
    pub async fn start_api_server(&self, args: &[&str]) -> Result<ApiServer> {
        start(self, args).await
    }
}
