//! PID 1 of a node. It starts the node's processes. When it exits, the kernel kills all of them,
//! including the containers. Further nodes are processes of the first.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rustix::fs::Mode;
use rustix::process::{Signal, WaitOptions, wait};
use serde::Deserialize;
use tokio::net::{TcpListener, UnixStream};

use super::mounts::{self, HOME, OWN_CONFIG, Shared};
use super::options::{API_SOCKET, Cluster, Inputs, NAMESPACES, node_name};
use crate::sandbox::components::egress::{self, Reach};
use crate::sandbox::process::{log_tail, output};
use crate::sandbox::wait::WAIT_TIMEOUT;

/// An entry of `node.yaml` or `services.yaml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Service {
    name: String,
    command: Vec<String>,
    creates: Option<PathBuf>,
    #[serde(default)]
    once: bool,
}

/// Runs the first node until one of its processes exits, or until stdin is closed.
pub fn first(inputs: &Inputs) -> Result<()> {
    expect_new_node()?;
    std::thread::spawn(|| {
        let _ = std::io::stdin().read(&mut [0]);
        std::process::exit(0);
    });
    // With a stricter mask of the caller, only root could run anything in a container.
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    let share = |name, source, writable| Shared { name, source, writable };
    let reprieve = std::env::current_exe()?;
    let shared = [
        share("sandbox", &inputs.sandbox, true),
        share("storage", &inputs.storage, true),
        share("parts", &inputs.parts, false),
        share("config", &inputs.config, false),
        share("reprieve", &reprieve, false),
    ];
    mounts::isolate(&shared)?;

    let mut node = Node::create(0, inputs.cluster)?;
    output(Command::new("ip").arg("-batch").arg(format!("{OWN_CONFIG}/network.ip")))?;
    node.runtime.spawn(egress::serve_socket(Path::new(egress::SOCKET), Reach::Node));

    for index in 1..inputs.cluster.count {
        node.start_further(index)?;
    }
    node.start_all("node.yaml")?;
    node.start_all("services.yaml")?;
    node.supervise()
}

/// Runs a further node until one of its processes exits.
pub fn further(index: u8, cluster: Cluster) -> Result<()> {
    expect_new_node()?;
    ensure!(Path::new(HOME).is_dir(), "this command runs only inside the first node");

    let mut node = Node::create(index, cluster)?;
    node.start_all("node.yaml")?;
    node.supervise()
}

fn expect_new_node() -> Result<()> {
    ensure!(std::process::id() == 1, "this command runs only as PID 1 of a new node");
    Ok(())
}

struct Node {
    index: u8,
    cluster: Cluster,
    runtime: tokio::runtime::Runtime,
    /// The processes that must keep running, by PID.
    running: HashMap<u32, Running>,
}

struct Running {
    name: String,
    is_node: bool,
}

impl Node {
    /// Gives this process the mounts, the name and the configuration of a node, and its way to the API server.
    fn create(index: u8, cluster: Cluster) -> Result<Self> {
        mounts::add_own(index)?;
        std::env::set_current_dir(format!("{HOME}/sandbox"))?;
        rustix::system::sethostname(node_name(index).as_bytes())?;
        fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
        write_config(index)?;

        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        // The same port as outside, so that every kubeconfig works on both sides.
        let api = runtime.block_on(TcpListener::bind(("0.0.0.0", cluster.api_port)))?;
        runtime.spawn(forward_to_api_server(api));

        Ok(Self { index, cluster, runtime, running: HashMap::new() })
    }

    fn start_further(&mut self, index: u8) -> Result<()> {
        let name = node_name(index);
        output(Command::new("sh").arg(format!("{OWN_CONFIG}/link.sh")).arg(index.to_string()))?;

        let mut join = Command::new("nsenter");
        join.arg(format!("--net=/run/netns/{name}")).arg("unshare").args(NAMESPACES);
        // The first node mounts the volumes whose size is enforced.
        join.args(["--propagation", "slave"]);
        join.arg(format!("{HOME}/reprieve")).args(["sandbox", "node-join"]);
        join.arg(format!("--index={index}")).args(self.cluster.flags());

        let child = self.start(&name, &mut join)?;
        self.running.insert(child.id(), Running { name, is_node: true });
        Ok(())
    }

    fn start_all(&mut self, file: &str) -> Result<()> {
        let text = fs::read_to_string(format!("{OWN_CONFIG}/{file}"))?;
        let services: Vec<Service> =
            serde_saphyr::from_str(&text).with_context(|| format!("invalid {file}"))?;

        for Service { name, command, creates, once } in services {
            let name = if self.index == 0 { name } else { format!("{name}-{}", self.index) };
            let (program, args) =
                command.split_first().with_context(|| format!("{name} has no command"))?;

            let mut child = self.start(&name, Command::new(program).args(args))?;
            if once {
                ensure!(
                    child.wait()?.success(),
                    "{name} failed. Last lines of {}",
                    last_lines(&name)
                );
            } else {
                self.running.insert(child.id(), Running { name, is_node: false });
            }
            creates.as_deref().map_or(Ok(()), wait_for)?;
        }
        Ok(())
    }

    fn start(&self, name: &str, command: &mut Command) -> Result<Child> {
        let log = File::options().create(true).append(true).open(log_of(name))?;
        let parts = |dirs: &[&str]| -> String {
            dirs.iter().map(|dir| format!("{HOME}/parts/{dir}")).collect::<Vec<_>>().join(":")
        };
        let programs = parts(&["bin", "conda/bin", "debian/usr/bin", "debian/usr/sbin"]);
        let zone =
            if self.cluster.count > 1 { format!("zone-{}", self.index) } else { String::new() };

        command
            .env("PATH", format!("{programs}:/usr/sbin:/usr/bin:/sbin:/bin"))
            .env(
                "LD_LIBRARY_PATH",
                parts(&["debian/usr/lib/x86_64-linux-gnu", "debian/lib/x86_64-linux-gnu"]),
            )
            .env("HOME", "/tmp")
            .env("ZONE", zone)
            .env_remove("TMPDIR")
            .env_remove("XDG_RUNTIME_DIR")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {name}"))
    }

    /// Returns once a process has failed. This also reaps orphans, as PID 1 must.
    fn supervise(mut self) -> Result<()> {
        loop {
            let Some((pid, status)) = wait(WaitOptions::empty())? else { continue };
            let Some(ended) = self.running.remove(&pid.as_raw_pid().unsigned_abs()) else {
                continue;
            };

            // SIGKILL is how a user simulates the loss of a further node.
            let is_lost_node =
                ended.is_node && status.terminating_signal() == Some(Signal::KILL.as_raw());
            ensure!(
                is_lost_node,
                "{} exited. Last lines of {}",
                ended.name,
                last_lines(&ended.name)
            );
        }
    }
}

/// Copies the files of `tools/node`, with the number of this node in them.
fn write_config(index: u8) -> Result<()> {
    for entry in fs::read_dir(format!("{HOME}/config"))? {
        let entry = entry?;
        if entry.path().is_file() {
            let text = fs::read_to_string(entry.path())?.replace("INDEX", &index.to_string());
            fs::write(Path::new(OWN_CONFIG).join(entry.file_name()), text)?;
        }
    }
    Ok(())
}

fn log_of(name: &str) -> PathBuf {
    format!("logs/{name}.log").into()
}

fn last_lines(name: &str) -> String {
    log_tail(&log_of(name), 8)
}

fn wait_for(path: &Path) -> Result<()> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !path.exists() {
        ensure!(Instant::now() < deadline, "timed out waiting for {}", path.display());
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

async fn forward_to_api_server(listener: TcpListener) -> std::io::Result<()> {
    loop {
        let (mut client, _) = listener.accept().await?;
        tokio::spawn(async move {
            client.set_nodelay(true)?;
            tokio::io::copy_bidirectional(&mut client, &mut UnixStream::connect(API_SOCKET).await?)
                .await
        });
    }
}
