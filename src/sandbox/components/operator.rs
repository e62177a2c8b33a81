//! Runs the operator as a sandbox process.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::sandbox::cluster::Sandbox;
use crate::sandbox::ports::free_address;
use crate::sandbox::process::{Process, Spec, flag};
use crate::sandbox::wait::WAIT_TIMEOUT;

/// A short lease, so that tests do not wait long after killing the operator.
const LEASE: [&str; 3] = [
    "--leader-elect-lease-duration=8s",
    "--leader-elect-renew-deadline=6s",
    "--leader-elect-retry-period=1s",
];
/// The number of start attempts if another process takes the port.
const ATTEMPTS: u32 = 5;

/// A running operator. Dropping it kills the process.
#[derive(Debug)]
pub struct Operator {
    process: Process,
    listen: SocketAddr,
}

impl Operator {
    /// Returns the address of `/livez`, `/readyz` and `/metrics`.
    pub fn listen(&self) -> SocketAddr {
        self.listen
    }

    /// Returns the process.
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// Returns the process to kill, pause or restart. Afterwards, call
    /// [`Operator::wait_until_ready`].
    pub fn process_mut(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Waits until `/readyz` returns 200.
    ///
    /// # Errors
    /// Fails if the operator exits or is not ready in time. The error includes the end of its
    /// log.
    pub async fn wait_until_ready(&mut self) -> Result<()> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            if !self.process.is_running() {
                bail!("the operator exited. Last lines of {}", self.process.log_tail(15));
            }
            let response = get(self.listen, "/readyz");
            if let Ok(Ok(response)) = tokio::time::timeout(Duration::from_secs(2), response).await
                && is_ok(&response)
            {
                return Ok(());
            }
            if Instant::now() > deadline {
                let seconds = WAIT_TIMEOUT.as_secs();
                let tail = self.process.log_tail(15);
                bail!("the operator is not ready after {seconds} s. Last lines of {tail}");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    pub(in crate::sandbox) fn into_process(self) -> Process {
        self.process
    }
}

async fn start(sandbox: &Sandbox, kubeconfig: &Path, args: &[&str]) -> Result<Operator> {
    if !kubeconfig.is_file() {
        bail!("the operator's kubeconfig does not exist; call Sandbox::install first");
    }
    let mut attempt = 1;
    loop {
        let listen = free_address().context("no free port on loopback")?;
        let mut command: Vec<OsString> = vec![
            "run".into(),
            flag("kubeconfig", kubeconfig),
            flag("store-url", sandbox.store_url()),
            flag("listen", listen.to_string()),
            // A caller that wants keys names them in `args`.
            "--allow-unencrypted".into(),
            // A caller may have damaged the guard on purpose.
            "--ready-without-guard".into(),
        ];
        if !args.iter().any(|arg| arg.starts_with("--leader-elect")) {
            command.extend(LEASE.map(OsString::from));
        }
        command.extend(args.iter().map(OsString::from));
        let name = sandbox.layout.free_name("operator");
        let spec = Spec { name, program: sandbox.reprieve.clone(), args: command };
        let process = spec.start(&sandbox.layout.root)?;
        let mut operator = Operator { process, listen };
        match operator.wait_until_ready().await {
            Ok(()) => return Ok(operator),
            Err(_)
                if attempt < ATTEMPTS
                    && operator.process.log_tail(50).contains("Address already in use") =>
            {
                attempt += 1;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Returns whether a raw HTTP response has status 200.
pub(in crate::sandbox) fn is_ok(response: &str) -> bool {
    response.split_whitespace().nth(1) == Some("200")
}

/// Sends a GET request and returns the raw response, including the headers.
pub(in crate::sandbox) async fn get(address: SocketAddr, path: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

impl Sandbox {
    /// Starts an operator with its ServiceAccount token, a free port and the sandbox's backup
    /// store, and waits until it is ready. Each call starts another instance.
    ///
    /// # Errors
    /// Fails if [`Sandbox::install`] has not run, or if the operator exits or is not ready in
    /// time. The error includes the end of its log.
    pub async fn start_operator(&self, args: &[&str]) -> Result<Operator> {
        start(self, &self.operator_kubeconfig(), args).await
    }

    /// Like [`Sandbox::start_operator`], with the kubeconfig of another user or another API server
    /// ([`crate::sandbox::ApiServer::kubeconfig`]).
    pub async fn start_operator_as(&self, kubeconfig: &Path, args: &[&str]) -> Result<Operator> {
        start(self, kubeconfig, args).await
    }
}
