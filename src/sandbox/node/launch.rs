//! The hidden commands that run a node. The first stays on the machine's network, creates the
//! namespaces, and passes the node's connections on to the API server.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, Result, bail};
use tokio::net::{TcpStream, UnixListener};

use super::cgroups;
use super::options::{API_SOCKET, Inputs};
use crate::sandbox::process::flag;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Run a real node.
    #[command(hide = true)]
    Node(Inputs),
    /// Run PID 1 of a real node.
    #[command(hide = true)]
    NodeInit {
        #[command(flatten)]
        inputs: Inputs,
        #[arg(long)]
        memory_cgroup: PathBuf,
    },
    /// Run the kubelets of a real node.
    #[command(hide = true)]
    NodeKubelet { zones: u8 },
}

pub fn main(command: &Command) -> Result<()> {
    match command {
        Command::Node(inputs) => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(launch(inputs))
        }
        #[cfg(target_os = "linux")]
        Command::NodeInit { inputs, memory_cgroup } => super::init::main(inputs, memory_cgroup),
        #[cfg(target_os = "linux")]
        Command::NodeKubelet { zones } => super::init::kubelets(*zones),
        #[cfg(not(target_os = "linux"))]
        _ => bail!("the real node needs Linux"),
    }
}

/// Returns the arguments of `reprieve` for this subcommand.
pub(super) fn arguments(subcommand: &str, inputs: &Inputs) -> Vec<OsString> {
    vec![
        "sandbox".into(),
        subcommand.into(),
        flag("sandbox", &inputs.sandbox),
        flag("parts", &inputs.parts),
        flag("config", &inputs.config),
        flag("storage", &inputs.storage),
        flag("api-port", inputs.api_port.to_string()),
        flag("zones", inputs.zones.to_string()),
    ]
}

async fn launch(inputs: &Inputs) -> Result<()> {
    let memory = cgroups::memberships()?.into_iter().find(cgroups::Membership::has_memory);
    let memory = memory.context("the memory cgroup is not mounted")?.directory();
    cgroups::enter(&inputs.sandbox)?;
    // The working directory is the sandbox's. A socket's path is limited to 107 bytes.
    let _ = std::fs::remove_file(API_SOCKET);
    let listener = UnixListener::bind(API_SOCKET).context("cannot listen for the node")?;
    let mut node = tokio::process::Command::new("unshare")
        .args(["--mount", "--pid", "--net", "--uts", "--ipc", "--cgroup"])
        .args(["--fork", "--kill-child", "--mount-proc", "--propagation", "private"])
        .arg(std::env::current_exe()?)
        .args(arguments("node-init", inputs))
        .arg(flag("memory-cgroup", memory))
        .stdin(Stdio::piped())
        .spawn()
        .context("cannot run unshare")?;
    // The node exits when this pipe closes, even if this process is killed.
    let _lifeline = node.stdin.take();
    let api_server = (Ipv4Addr::LOCALHOST, inputs.api_port);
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
