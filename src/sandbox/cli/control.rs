//! The `reprieve sandbox` subcommands that inspect a detached sandbox and inject faults: `status`,
//! `logs`, `stop`, `kill`, `pause`, `resume` and `start`.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};

use super::hint;
use crate::sandbox::binaries::Program;
use crate::sandbox::layout::Layout;
use crate::sandbox::lifecycle::{self, STOP_TIMEOUT};
use crate::sandbox::process::{self, Condition, Process};
use crate::sandbox::state::{Entry, State};
use crate::sandbox::{kubeconfig, wait};

/// The exit code of `status` if a component is stopped or paused.
const EXIT_DEGRADED: u8 = 3;
/// The exit code of `status` if the sandbox does not exist.
const EXIT_NO_SANDBOX: u8 = 4;
/// The component name that selects the audit log.
const AUDIT: &str = "audit";

/// A detached sandbox.
pub(super) struct Target<'a> {
    pub name: &'a str,
    pub dir: PathBuf,
}

impl Target<'_> {
    /// Returns the full command line of a subcommand for this sandbox.
    fn command(&self, command: &str) -> String {
        hint::command(command, self.name)
    }

    fn state(&self) -> Result<State> {
        let Self { name, dir } = self;
        match State::read(dir)? {
            Some(state) => Ok(state),
            None if dir.exists() => bail!(
                "sandbox {name:?} is still starting or is incomplete; wait for it, or remove it \
                 with `{}`",
                self.command("down")
            ),
            None => {
                bail!("sandbox {name:?} does not exist; create it with `{}`", self.command("up"))
            }
        }
    }

    /// Returns the named components, or all of them if `names` is empty.
    fn components<'s>(&self, state: &'s State, names: &[String]) -> Result<Vec<&'s Entry>> {
        if names.is_empty() {
            return Ok(state.processes.iter().collect());
        }
        let found = |name: &String| {
            let full = format!("kube-{name}");
            let entry = state.processes.iter().find(|e| e.name == *name || e.name == full);
            entry.with_context(|| {
                let all: Vec<&str> = state.processes.iter().map(|e| e.name.as_str()).collect();
                format!(
                    "sandbox {:?} has no component {name:?}; choose from {}",
                    self.name,
                    all.join(", ")
                )
            })
        };
        names.iter().map(found).collect()
    }
}

/// Prints the state of each component.
pub(super) fn status(target: &Target<'_>) -> Result<ExitCode> {
    if !target.dir.exists() {
        println!(
            "Sandbox {:?} does not exist. To create it: {}",
            target.name,
            target.command("up")
        );
        return Ok(ExitCode::from(EXIT_NO_SANDBOX));
    }
    let state = target.state()?;
    let layout = Layout { root: target.dir.clone() };
    let mut down = Vec::new();
    println!(
        "{:<24} {:<8} {:>8} {:>10} {:>7}  ADDRESS",
        "COMPONENT", "STATE", "PID", "MEMORY", "AGE"
    );
    for entry in &state.processes {
        let mut process = entry.process(&target.dir);
        let condition = process.condition();
        if condition != Condition::Running {
            down.push(entry.name.as_str());
        }
        println!("{}", line(entry, &process, condition, &address(entry, &state)));
    }
    println!("\nkubeconfig    {}", layout.admin().display());
    println!("logs          {}", layout.logs().display());
    println!("audit log     {}", layout.audit_log().display());
    match state.storage() {
        Some(storage) => println!("storage       {storage}"),
        None => println!("backup store  {}", layout.store().display()),
    }
    if down.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    println!("\nNot running: {}. To start them: {}", down.join(", "), target.command("start"));
    Ok(ExitCode::from(EXIT_DEGRADED))
}

fn line(entry: &Entry, process: &Process, condition: Condition, address: &str) -> String {
    let state = match condition {
        Condition::Running => "running",
        Condition::Paused => "paused",
        Condition::Stopped => {
            return format!(
                "{:<24} {:<8} {:>8} {:>10} {:>7}  {address}",
                entry.name, "stopped", "-", "-", "-"
            );
        }
    };
    let memory = format!("{} MiB", process.memory() >> 20);
    let age = process.age().map_or_else(|| "-".to_owned(), age);
    format!("{:<24} {state:<8} {:>8} {memory:>10} {age:>7}  {address}", entry.name, entry.pid)
}

/// Returns the address on which a component listens.
fn address(entry: &Entry, state: &State) -> String {
    let given = entry.args.iter().find_map(|arg| arg.strip_prefix("--listen-client-urls="));
    match entry.name.as_str() {
        "kube-apiserver" => state.server.clone(),
        "operator" => state.operator.map_or_else(String::new, |listen| format!("http://{listen}")),
        _ => given.unwrap_or("-").to_owned(),
    }
}

/// Formats an age like kubectl.
fn age(age: Duration) -> String {
    match age.as_secs() {
        s @ 0..120 => format!("{s}s"),
        s @ 120..7200 => format!("{}m", s / 60),
        s @ 7200..172_800 => format!("{}h", s / 3600),
        s => format!("{}d", s / 86_400),
    }
}

/// A signal to send to a component.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// SIGTERM.
    Stop,
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Pause,
    /// SIGCONT.
    Resume,
}

/// Stops, kills, pauses or resumes the named components, or all of them.
pub(super) fn fault(target: &Target<'_>, fault: Fault, names: &[String]) -> Result<()> {
    let state = target.state()?;
    let start_command = |name: &str| target.command(&format!("start {name}"));
    // Use reverse start order, so that clients stop before their servers.
    for entry in target.components(&state, names)?.into_iter().rev() {
        let (name, mut process) = (&entry.name, entry.process(&target.dir));
        match fault {
            Fault::Stop => process.stop(STOP_TIMEOUT)?,
            Fault::Kill => process.kill()?,
            Fault::Pause | Fault::Resume if process.condition() == Condition::Stopped => {
                bail!("{name} is not running; start it with `{}`", start_command(name))
            }
            Fault::Pause => process.pause()?,
            Fault::Resume => process.resume()?,
        }
        match fault {
            Fault::Stop => println!("Stopped {name}. To restart it: {}", start_command(name)),
            Fault::Kill => println!("Killed {name}. To restart it: {}", start_command(name)),
            Fault::Pause => println!(
                "Paused {name}. To resume it: {}",
                target.command(&format!("resume {name}"))
            ),
            Fault::Resume => println!("Resumed {name}."),
        }
    }
    Ok(())
}

/// Restarts stopped components with the same data and ports, and resumes paused ones. If etcd and
/// the API server are running afterwards, waits until the API server is ready.
pub(super) fn restart(target: &Target<'_>, names: &[String]) -> Result<()> {
    let mut state = target.state()?;
    let which: Vec<String> =
        target.components(&state, names)?.into_iter().map(|entry| entry.name.clone()).collect();
    for entry in state.processes.iter().filter(|entry| which.contains(&entry.name)) {
        let mut process = entry.process(&target.dir);
        match process.condition() {
            Condition::Running => println!("{} is already running.", entry.name),
            Condition::Paused => {
                process.resume()?;
                println!("Resumed {}.", entry.name);
            }
            Condition::Stopped => println!("Starting {}.", entry.name),
        }
    }

    // The controller manager exits if it has to wait for the API server for more than ten seconds.
    let (last, first): (Vec<_>, Vec<_>) =
        which.into_iter().partition(|name| name == Program::ControllerManager.name());
    // An empty list would start every component.
    if !first.is_empty() {
        lifecycle::start_stopped(&target.dir, &mut state, &first)?;
    }

    let is_running = |name: &str| {
        let entry = state.processes.iter().find(|entry| entry.name == name);
        entry.is_some_and(|e| e.process(&target.dir).condition() == Condition::Running)
    };
    if is_running(Program::Etcd.name()) && is_running(Program::ApiServer.name()) {
        let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;
        runtime.block_on(wait_until_ready(&target.dir))?;
        println!("kube-apiserver is ready.");
    }

    if !last.is_empty() {
        lifecycle::start_stopped(&target.dir, &mut state, &last)?;
    }
    Ok(())
}

async fn wait_until_ready(dir: &Path) -> Result<()> {
    let layout = Layout { root: dir.to_owned() };
    let client = kubeconfig::client(&layout.admin()).await?;
    let deadline = Instant::now() + wait::WAIT_TIMEOUT;
    while !wait::is_ready(&client).await {
        if Instant::now() > deadline {
            let log = process::log_tail(&layout.logs().join("kube-apiserver.log"), 10);
            bail!(
                "kube-apiserver is not ready after {} s. Last lines of {log}",
                wait::WAIT_TIMEOUT.as_secs()
            );
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Prints the last lines of the logs. With `follow`, streams new lines until the sandbox is
/// removed.
pub(super) fn logs(
    target: &Target<'_>,
    component: Option<&str>,
    follow: bool,
    lines: usize,
) -> Result<()> {
    let layout = Layout { root: target.dir.clone() };
    let state = target.state()?;
    let mut logs: Vec<(String, PathBuf)> = Vec::new();
    if component == Some(AUDIT) {
        logs.push((AUDIT.to_owned(), layout.audit_log()));
    } else {
        let names: Vec<String> = component.map(str::to_owned).into_iter().collect();
        for entry in target.components(&state, &names)? {
            logs.push((entry.name.clone(), entry.process(&target.dir).log().to_owned()));
        }
    }
    // Prefix each line with its component if there are several.
    let several = logs.len() > 1;
    let mut out = std::io::stdout().lock();
    let mut print = |name: &str, text: &str| -> std::io::Result<()> {
        for line in text.lines() {
            match several {
                true => writeln!(out, "{name:<24} {line}")?,
                false => writeln!(out, "{line}")?,
            }
        }
        out.flush()
    };
    let mut at = Vec::new();
    for (name, path) in &logs {
        let (text, end) = read_from(path, 0)?;
        let all: Vec<&str> = text.lines().collect();
        let tail = all[all.len().saturating_sub(lines)..].join("\n");
        if is_stdout_closed(print(name, &tail))? {
            return Ok(());
        }
        at.push(end);
    }
    while follow && target.dir.exists() {
        std::thread::sleep(Duration::from_millis(200));
        for ((name, path), at) in logs.iter().zip(&mut at) {
            let Ok((text, end)) = read_from(path, *at) else { continue };
            *at = end;
            if is_stdout_closed(print(name, &text))? {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Returns whether stdout was closed, as in `logs | head`. That is not an error.
fn is_stdout_closed(printed: std::io::Result<()>) -> Result<bool> {
    match printed {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(true),
        other => other.map(|()| false).context("cannot write to stdout"),
    }
}

/// Returns the complete lines from this offset, and the offset after them.
fn read_from(path: &Path, at: u64) -> Result<(String, u64)> {
    let context = || format!("cannot read {}", path.display());
    let mut file = File::open(path).with_context(context)?;
    file.seek(SeekFrom::Start(at)).with_context(context)?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).with_context(context)?;
    bytes.truncate(bytes.iter().rposition(|&byte| byte == b'\n').map_or(0, |last| last + 1));
    let end = at + bytes.len() as u64;
    Ok((String::from_utf8_lossy(&bytes).into_owned(), end))
}
