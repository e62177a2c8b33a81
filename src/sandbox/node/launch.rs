//! The hidden commands that run a node. The first stays on the machine's network, creates the
//! namespaces, and passes the node's connections on to the API server.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::process::Stdio;

use anyhow::{Context as _, Result, bail};
use tokio::net::{TcpStream, UnixListener};

use super::ids;
use super::options::{API_SOCKET, Cluster, Inputs, NAMESPACES};
use crate::sandbox::process::flag;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Run a real node.
    #[command(hide = true)]
    Node(Inputs),
    /// Run PID 1 of the first real node.
    #[command(hide = true)]
    NodeInit(Inputs),
    /// Run PID 1 of a further real node.
    #[command(hide = true)]
    NodeJoin {
        #[arg(long)]
        index: u8,
        #[command(flatten)]
        cluster: Cluster,
    },
}

pub fn main(command: &Command) -> Result<()> {
    match command {
        Command::Node(inputs) => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(launch(inputs))
        }
        #[cfg(target_os = "linux")]
        Command::NodeInit(inputs) => super::init::first(inputs),
        #[cfg(target_os = "linux")]
        Command::NodeJoin { index, cluster } => super::init::further(*index, *cluster),
        #[cfg(not(target_os = "linux"))]
        _ => bail!("the real node needs Linux"),
    }
}

/// Returns the arguments of `reprieve` for this subcommand.
pub(super) fn arguments(subcommand: &str, inputs: &Inputs) -> Vec<OsString> {
    let directories = [
        "sandbox".into(),
        subcommand.into(),
        flag("sandbox", &inputs.sandbox),
        flag("parts", &inputs.parts),
        flag("config", &inputs.config),
        flag("storage", &inputs.storage),
    ];
    directories.into_iter().chain(inputs.cluster.flags().map(OsString::from)).collect()
}

async fn launch(inputs: &Inputs) -> Result<()> {
    // The working directory is the sandbox's. A socket's path is limited to 107 bytes.
    let _ = std::fs::remove_file(API_SOCKET);
    let listener = UnixListener::bind(API_SOCKET).context("cannot listen for the node")?;
    let mut node = tokio::process::Command::from(ids::command("unshare"))
        .args(NAMESPACES)
        .args(["--net", "--cgroup", "--propagation", "private"])
        .arg(std::env::current_exe()?)
        .args(arguments("node-init", inputs))
        .stdin(Stdio::piped())
        .spawn()
        .context("cannot run unshare")?;
    ids::release(node.id().context("unshare has no PID")?)?;
    // The node exits when this pipe closes, even if this process is killed.
    let _lifeline = node.stdin.take();
    let api_server = (Ipv4Addr::LOCALHOST, inputs.cluster.api_port);
    loop {
        tokio::select! {
            status = node.wait() => bail!("the node stopped with {}", status?),
            accepted = listener.accept() => {
                let (mut client, _) = accepted?;
                tokio::spawn(async move {
                    let mut server = TcpStream::connect(api_server).await?;
                    server.set_nodelay(true)?;
                    tokio::io::copy_bidirectional(&mut client, &mut server).await
                });
            }
        }
    }
}
