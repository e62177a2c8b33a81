//! The `reprieve sandbox` command (`cargo sandbox` in a checkout), which manages clusters that keep
//! running in the background. Progress goes to stderr and results go to stdout.

mod control;
mod hint;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use clap::{Args as ClapArgs, Subcommand};

use self::control::{Fault, Target};
pub(super) use self::hint::{command, program};
use super::certs::Authority;
use super::components::{AUTHORITY, egress, operator};
use super::kubeconfig::{Endpoint, write_user};
use super::layout::Layout;
use super::node::{launch, setup};
use super::process::watchdog;
use super::state::State;
use super::wait::is_ready;
use super::{Options, Program, Progress, RealNode, Sandbox, binaries, lifecycle, process};

const SIMULATED_NODES: u16 = 5;
/// The timeout of the operator's readiness check.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `reprieve sandbox`.
#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a disposable local cluster with Reprieve installed.
    ///
    /// Runs etcd, kube-apiserver, kube-controller-manager, kube-scheduler and kwok as local
    /// processes that listen only on loopback. kwok simulates nodes, so Pods become Ready without
    /// running. Installs the CRDs, the guard and a default policy with a 20-second retention
    /// window, and starts the operator in the background. The backup store and audit log are in the
    /// sandbox's directory.
    ///
    /// The binaries come from the directory in REPRIEVE_ASSETS or KUBEBUILDER_ASSETS. Otherwise,
    /// the first start takes Kubernetes from PATH or, with micromamba, mamba or conda, from
    /// conda-forge. It builds the rest with Go and caches everything.
    Up(Up),
    /// Build and download the pinned programs that the tests use, without starting a cluster.
    ///
    /// Includes the parts of the real node, if this machine can run one.
    Prepare,
    /// Stop the cluster and delete all its data.
    Down {
        #[command(flatten)]
        name: Name,
    },
    /// Show the state of each component and the sandbox's paths.
    ///
    /// Prints the state (running, paused or stopped), PID, memory, age and address of each
    /// component. Exits with 0 if all are running, 3 if one is stopped or paused, 4 if the sandbox
    /// does not exist, and 1 on any other error.
    Status {
        #[command(flatten)]
        name: Name,
    },
    /// Print the logs of the components.
    ///
    /// Without a component, prints all logs and prefixes each line with the component's name.
    /// `audit` selects the API server's audit log, which has one JSON object per line.
    Logs(Logs),
    /// Stop components gracefully (SIGTERM) and keep their data.
    ///
    /// Use the component names from `status`. The `kube-` prefix is optional. `start` restarts them
    /// with the same data, even after a reboot.
    Stop(Components),
    /// Kill components (SIGKILL) and keep their data.
    Kill(Components),
    /// Pause components (SIGSTOP) to simulate a hang.
    ///
    /// A paused component keeps its connections, ports and leases but does not respond.
    Pause(Components),
    /// Resume paused components (SIGCONT).
    Resume(Components),
    /// Restart stopped components with the same data and ports.
    ///
    /// Also resumes paused components. Running components are not affected.
    Start(Components),
    /// Print the path of the admin kubeconfig.
    ///
    /// export KUBECONFIG=$(reprieve sandbox kubeconfig)
    Kubeconfig(Kubeconfig),
    /// Remove the sandbox in a directory when stdin closes.
    #[command(hide = true)]
    Watchdog {
        #[arg(long)]
        dir: PathBuf,
    },
    /// Run the proxy that restricts the API server's connections to loopback.
    #[command(hide = true)]
    Egress {
        #[arg(long)]
        socket: PathBuf,
    },
    #[command(flatten)]
    Node(launch::Command),
}

#[derive(Debug, ClapArgs)]
struct Name {
    /// The sandbox name, for running several side by side. Use 1 to 40 lowercase letters, digits
    /// and inner hyphens.
    #[arg(long, default_value = "default", value_parser = name)]
    name: String,
}

#[derive(Debug, ClapArgs)]
struct Up {
    #[command(flatten)]
    name: Name,
    /// Start only the cluster, without the CRDs, guard and operator.
    #[arg(long)]
    bare: bool,
    /// The number of nodes. Defaults to 5, or to 1 with --real-node, which allows at most 8.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1000))]
    nodes: Option<u16>,
    /// Run real nodes, whose Pods run and whose volumes hold data, and install the Helm chart on
    /// them. Requires Linux on x86-64, user namespaces and micromamba.
    #[arg(long)]
    real_node: bool,
    /// Keep the real node's volumes, snapshots, backups and keys in this directory, which `down` does
    /// not remove. Another sandbox with the same directory is a new cluster on the same storage.
    #[arg(long, value_name = "DIR", requires = "real_node")]
    storage: Option<PathBuf>,
}

#[derive(Debug, ClapArgs)]
struct Kubeconfig {
    #[command(flatten)]
    name: Name,
    /// Create a kubeconfig with a certificate for this user, and print its path instead.
    #[arg(long)]
    user: Option<String>,
    /// A group of that user. Can be repeated.
    #[arg(long = "group", requires = "user")]
    groups: Vec<String>,
}

#[derive(Debug, ClapArgs)]
struct Logs {
    #[command(flatten)]
    name: Name,
    /// A component name from `status`, or `audit`. Defaults to all components.
    component: Option<String>,
    /// Stream new lines until the sandbox is removed.
    #[arg(short, long)]
    follow: bool,
    /// The number of lines to show from each log.
    #[arg(long, value_name = "N", default_value_t = 50)]
    tail: usize,
}

#[derive(Debug, ClapArgs)]
struct Components {
    #[command(flatten)]
    name: Name,
    /// One or more of egress, etcd, kube-apiserver, kube-controller-manager, kube-scheduler, kwok
    /// and operator. A real node is the component `node`. Defaults to all.
    #[arg(value_name = "COMPONENT")]
    components: Vec<String>,
}

fn name(text: &str) -> Result<String, String> {
    let label = text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    if label && (1..=40).contains(&text.len()) && !text.starts_with('-') && !text.ends_with('-') {
        Ok(text.to_owned())
    } else {
        Err("use 1 to 40 lowercase letters, digits and inner hyphens".to_owned())
    }
}

/// Runs `reprieve sandbox`.
pub fn main(args: &Args) -> Result<ExitCode> {
    match &args.command {
        Command::Up(args) => up(args)?,
        Command::Prepare => prepare()?,
        Command::Down { name } => down(&name.name)?,
        Command::Status { name } => return control::status(&target(&name.name)?),
        Command::Logs(Logs { name, component, follow, tail }) => {
            control::logs(&target(&name.name)?, component.as_deref(), *follow, *tail)?;
        }
        Command::Stop(args) => fault(Fault::Stop, args)?,
        Command::Kill(args) => fault(Fault::Kill, args)?,
        Command::Pause(args) => fault(Fault::Pause, args)?,
        Command::Resume(args) => fault(Fault::Resume, args)?,
        Command::Start(args) => control::restart(&target(&args.name.name)?, &args.components)?,
        Command::Kubeconfig(args) => println!("{}", print_kubeconfig(args)?.display()),
        Command::Watchdog { dir } => watchdog::main(dir)?,
        Command::Egress { socket } => egress::main(socket)?,
        Command::Node(command) => launch::main(command)?,
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn sandbox_dir(name: &str) -> Result<PathBuf> {
    let sandboxes = binaries::cache_folder()?.join("sandboxes");
    // Processes are tagged with the canonical path.
    Ok(sandboxes.canonicalize().unwrap_or(sandboxes).join(name))
}

fn target(name: &str) -> Result<Target<'_>> {
    Ok(Target { name, dir: sandbox_dir(name)? })
}

fn fault(fault: Fault, args: &Components) -> Result<()> {
    control::fault(&target(&args.name.name)?, fault, &args.components)
}

fn prepare() -> Result<()> {
    binaries::locate(Progress::Visible)?;
    binaries::restic()?;
    let node = RealNode::default();
    match node.unavailable() {
        Some(reason) => eprintln!("skipped: {reason}"),
        None => drop(setup::locate(&node)?),
    }
    Ok(())
}

fn up(Up { name: Name { name }, bare, nodes, real_node, storage }: &Up) -> Result<()> {
    let begin = Instant::now();
    let dir = sandbox_dir(name)?;
    let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;
    if dir.exists() {
        let state = runtime.block_on(check(&dir, name))?;
        if *real_node && !state.has_real_node() {
            bail!(
                "sandbox {name:?} is running without a real node; remove it with `{}`",
                command("down", name)
            );
        }
        println!("Sandbox {name:?} is already running.\n");
        print_summary(&dir, name, &state, &find_kubectl());
        return Ok(());
    }
    let options = Options {
        dir: Some(dir),
        nodes: nodes.unwrap_or(SIMULATED_NODES).into(),
        name: if name == "default" { "sandbox".into() } else { format!("sandbox-{name}") },
        progress: Progress::Visible,
        ..Options::new(std::env::current_exe().context("cannot find the path of this binary")?)
    };
    let (dir, kubectl) = runtime.block_on(async {
        // On an error, dropping the sandbox removes it.
        let sandbox = if *real_node {
            let node = RealNode {
                storage: storage.clone(),
                count: nodes.unwrap_or(1),
                ..RealNode::default()
            };
            Sandbox::start_with_real_node(options, node).await?
        } else {
            Sandbox::start_any_version(options).await?
        };
        let operator = if *bare {
            None
        } else if *real_node {
            sandbox.install_chart(&[]).await?;
            sandbox.keep_backups_for_a_year().await?;
            None
        } else {
            sandbox.install().await?;
            sandbox.keep_backups_for_a_year().await?;
            let step = Progress::Visible.step("starting the operator");
            let operator = sandbox.start_operator(&[]).await?;
            step.done("the operator is ready");
            Some(operator)
        };
        if !*bare {
            sandbox.wait_for_journal().await?;
        }
        let (dir, kubectl) = (sandbox.dir().to_owned(), sandbox.kubectl());
        sandbox.detach(operator)?;
        anyhow::Ok((dir, kubectl))
    })?;
    let state = State::read(&dir)?.context("the sandbox was removed during startup")?;
    println!("Started sandbox {name:?} in {:.1} s.\n", begin.elapsed().as_secs_f64());
    print_summary(&dir, name, &state, &Some(kubectl));
    Ok(())
}

/// Returns the state of an existing sandbox, or an error if it is not healthy.
async fn check(dir: &Path, name: &str) -> Result<State> {
    let down = format!("remove it with `{}`", command("down", name));
    let start = format!("start it with `{}`", command("start", name));
    let Some(state) = State::read(dir)? else {
        if process::marked(dir).is_empty() {
            bail!("sandbox {name:?} is incomplete; {down}");
        }
        bail!("sandbox {name:?} is being started by another process; wait for it, or {down}");
    };
    let stopped = state.processes.iter().filter(|p| !process::is_marked(p.pid, dir));
    let stopped: Vec<&str> = stopped.map(|process| process.name.as_str()).collect();
    if !stopped.is_empty() {
        bail!(
            "sandbox {name:?} has stopped components: {}; {start}, or {down}",
            stopped.join(", ")
        );
    }
    let client = super::kubeconfig::client(&Layout { root: dir.to_owned() }.admin()).await?;
    if !is_ready(&client).await {
        bail!("kube-apiserver in sandbox {name:?} is not ready; {down}");
    }
    if let Some(address) = state.operator {
        let response = operator::get(address, "/readyz");
        let response = tokio::time::timeout(READY_TIMEOUT, response).await;
        if !matches!(response, Ok(Ok(response)) if operator::is_ok(&response)) {
            bail!("the operator in sandbox {name:?} is not ready; {down}");
        }
    }
    Ok(state)
}

fn find_kubectl() -> Option<PathBuf> {
    binaries::existing().ok().flatten().map(|found| found.path(Program::Kubectl))
}

fn print_summary(dir: &Path, name: &str, state: &State, kubectl: &Option<PathBuf>) {
    let layout = Layout { root: dir.to_owned() };
    println!("  export KUBECONFIG={}\n", layout.admin().display());
    println!("  API server    {}", state.server);
    if let Some(address) = state.operator {
        println!("  operator      http://{address} (/livez, /readyz, /metrics)");
        println!("  backup store  {}", layout.store().display());
    }
    if let Some(storage) = state.storage() {
        println!("  storage       {storage} (volumes, snapshots and the S3 bucket)");
        println!("  images        busybox:sandbox, postgres:sandbox, reprieve:sandbox");
    }
    println!("  audit log     {}", layout.audit_log().display());
    println!("  logs          {}", layout.logs().display());
    if let Some(kubectl) = kubectl {
        println!("  kubectl       {}", kubectl.display());
    }
    println!("\nTo remove it: {}", command("down", name));
}

fn down(name: &str) -> Result<()> {
    let dir = sandbox_dir(name)?;
    // Processes may still be running if the directory was deleted manually.
    if !dir.exists() && process::marked(&dir).is_empty() {
        println!("Sandbox {name:?} does not exist.");
        return Ok(());
    }
    lifecycle::remove(&dir)?;
    // Remove a directory without the sandbox marker only if it is empty.
    match fs::remove_dir(&dir) {
        Err(error) if dir.exists() => {
            return Err(error)
                .with_context(|| format!("{} is not a sandbox directory", dir.display()));
        }
        _ => println!("Removed sandbox {name:?}."),
    }
    Ok(())
}

fn print_kubeconfig(args: &Kubeconfig) -> Result<PathBuf> {
    let name = &args.name.name;
    let dir = sandbox_dir(name)?;
    let Some(state) = State::read(&dir)? else {
        bail!("sandbox {name:?} does not exist; create it with `{}`", command("up", name));
    };
    let layout = Layout { root: dir };
    let Some(user) = &args.user else { return Ok(layout.admin()) };
    let authority = Authority::read(&layout.pki(), "ca", AUTHORITY)?;
    let certificate = authority.certificate().to_owned();
    let endpoint =
        Endpoint { server: state.server, authority: certificate, cluster: state.cluster };
    let groups: Vec<&str> = args.groups.iter().map(String::as_str).collect();
    write_user(&layout, &authority, &endpoint, user, &groups)
}
