//! PID 1 of the node. It starts the node's processes. When it exits, the kernel kills all of them,
//! including the containers.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{WaitOptions, wait};
use serde::Deserialize;
use tokio::net::{TcpListener, UnixStream};

use super::mounts::{self, HOME, Shared};
use super::options::{ADDRESS, API_SOCKET, Inputs, kubelet_name, node_name};
use crate::sandbox::components::egress::{self, Reach};
use crate::sandbox::process::{log_tail, output};
use crate::sandbox::wait::WAIT_TIMEOUT;

/// Marks that the kubelet's mount namespace has the memory cgroup.
const KUBELET_WAITS: &str = "/run/kubelet-waits";
/// Marks that all other processes have started and the images are imported.
const KUBELET_MAY_START: &str = "/run/kubelet-may-start";
const KUBELET_STARTS: u32 = 3;
/// The port of a further kubelet is this plus the index of its zone.
const KUBELET_PORTS: u16 = 10300;

/// An entry of `services.yaml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Service {
    name: String,
    command: Vec<String>,
    creates: Option<PathBuf>,
    #[serde(default)]
    once: bool,
}

/// Runs the node until one of its processes exits, or until stdin is closed.
pub fn main(inputs: &Inputs, memory: &Path) -> Result<()> {
    ensure!(std::process::id() == 1, "this command runs only as PID 1 of a new node");
    std::thread::spawn(|| {
        let _ = std::io::stdin().read(&mut [0]);
        std::process::exit(0);
    });
    let share = |name, source, writable| Shared { name, source, writable };
    let reprieve = std::env::current_exe()?;
    let shared = [
        share("sandbox", &inputs.sandbox, true),
        share("storage", &inputs.storage, true),
        share("parts", &inputs.parts, false),
        share("config", &inputs.config, false),
        share("reprieve", &reprieve, false),
    ];
    mounts::isolate(&shared, memory)?;
    std::env::set_current_dir(format!("{HOME}/sandbox"))?;
    rustix::system::sethostname(node_name(0).as_bytes())?;
    output(Command::new("ip").arg("-batch").arg(format!("{HOME}/config/network.ip")))?;
    fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
    fs::create_dir_all("/var/lib/kubelet/plugins_registry")?;

    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    // The same port as outside, so that every kubeconfig works on both sides.
    let api = runtime.block_on(TcpListener::bind(("0.0.0.0", inputs.api_port)))?;
    runtime.spawn(forward_to_api_server(api));
    runtime.spawn(egress::serve_socket(Path::new(egress::SOCKET), Reach::Node));

    let kubelet = format!(
        "unshare --mount --propagation unchanged {HOME}/reprieve sandbox node-kubelet {}",
        inputs.zones
    );
    let kubelet: Vec<String> = kubelet.split(' ').map(str::to_owned).collect();
    let mut running =
        HashMap::from([(start("kubelet", &kubelet, None)?.id(), "kubelet".to_owned())]);
    wait_for(Path::new(KUBELET_WAITS))?;
    mounts::hide_memory_cgroup()?;
    for (zone, Service { name, command, creates, once }) in services(inputs.zones)? {
        let mut child = start(&name, &command, (inputs.zones > 1).then_some(zone))?;
        if once {
            ensure!(child.wait()?.success(), "{name} failed. Last lines of {}", last_lines(&name));
        } else {
            running.insert(child.id(), name);
        }
        creates.as_deref().map_or(Ok(()), wait_for)?;
    }
    fs::write(KUBELET_MAY_START, "")?;
    // This also reaps orphans, as PID 1 must.
    loop {
        let exited = wait(WaitOptions::empty())?.map(|(pid, _)| pid.as_raw_pid().unsigned_abs());
        if let Some(name) = exited.and_then(|pid| running.get(&pid)) {
            bail!("{name} exited. Last lines of {}", last_lines(name));
        }
    }
}

/// Reads the processes to start, each with the index of its zone.
fn services(zones: u8) -> Result<Vec<(u8, Service)>> {
    let mut all = vec![];
    for zone in 0..zones {
        let file = if zone == 0 { "services.yaml" } else { "zone.yaml" };
        let text = fs::read_to_string(format!("{HOME}/config/{file}"))?;
        let parsed: Vec<Service> =
            serde_saphyr::from_str(&text.replace("INDEX", &zone.to_string()))
                .with_context(|| format!("invalid {file}"))?;
        all.extend(parsed.into_iter().map(|service| (zone, service)));
    }
    Ok(all)
}

/// Runs the kubelets until one has failed, in a mount namespace of their own.
pub fn kubelets(zones: u8) -> Result<()> {
    ensure!(Path::new(HOME).is_dir(), "this command runs only inside a node");
    mounts::show_memory_cgroup()?;
    fs::write(KUBELET_WAITS, "")?;
    wait_for(Path::new(KUBELET_MAY_START))?;

    let (ended, first) = std::sync::mpsc::channel();
    for zone in 0..zones {
        let ended = ended.clone();
        std::thread::spawn(move || ended.send(kubelet(zone)));
    }
    first.recv()?
}

fn kubelet(zone: u8) -> Result<()> {
    let name = kubelet_name(zone);
    let mut config = fs::read_to_string(format!("{HOME}/config/kubelet.yaml"))?;
    if zone > 0 {
        let port = KUBELET_PORTS + u16::from(zone);
        config = config.replace("/run/containerd/", &format!("/run/containerd-{zone}/"));
        config += &format!("port: {port}\nhealthzPort: 0\npodLogsDir: /var/log/pods-{zone}\n");
    }
    fs::write(format!("/run/{name}.yaml"), config)?;

    let mut kubelet = Command::new("kubelet");
    kubelet.args([
        format!("--config=/run/{name}.yaml"),
        format!("--kubeconfig={HOME}/sandbox/kubeconfigs/{name}.kubeconfig"),
        format!("--root-dir=/var/lib/{name}"),
        format!("--cert-dir=/var/lib/{name}/pki"),
        format!("--hostname-override={}", node_name(zone)),
        format!("--node-ip={ADDRESS}"),
    ]);

    // A kubelet can crash while it starts, and expects a service manager to restart it.
    for _ in 0..KUBELET_STARTS {
        let status = kubelet.status().context("cannot run the kubelet")?;
        eprintln!("the kubelet has ended with {status}");
    }
    bail!("the kubelet has ended {KUBELET_STARTS} times")
}

fn log_of(name: &str) -> PathBuf {
    format!("logs/{name}.log").into()
}

fn last_lines(name: &str) -> String {
    log_tail(&log_of(name), 8)
}

fn start(name: &str, command: &[String], zone: Option<u8>) -> Result<Child> {
    let (program, args) =
        command.split_first().with_context(|| format!("{name} has no command"))?;
    let log = File::options().create(true).append(true).open(log_of(name))?;
    let parts = |dirs: &[&str]| -> String {
        dirs.iter().map(|dir| format!("{HOME}/parts/{dir}")).collect::<Vec<_>>().join(":")
    };
    let programs = parts(&["bin", "conda/bin", "debian/usr/bin", "debian/usr/sbin"]);
    Command::new(program)
        .args(args)
        .env("PATH", format!("{programs}:/usr/sbin:/usr/bin:/sbin:/bin"))
        .env(
            "LD_LIBRARY_PATH",
            parts(&["debian/usr/lib/x86_64-linux-gnu", "debian/lib/x86_64-linux-gnu"]),
        )
        .env("HOME", "/tmp")
        .env("ZONE", zone.map(|index| format!("zone-{index}")).unwrap_or_default())
        .env_remove("TMPDIR")
        .env_remove("XDG_RUNTIME_DIR")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .with_context(|| format!("cannot start {name}"))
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
