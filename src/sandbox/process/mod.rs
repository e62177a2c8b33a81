//! Starts, signals and finds the processes of a sandbox.

pub(super) mod watchdog;

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::cli::install::workload::{MMAP_THRESHOLD, MMAP_THRESHOLD_VARIABLE};

/// The environment variable that tags a process as part of a sandbox. Its value is the sandbox
/// directory.
///
/// Children inherit it. Searching command lines instead would miss processes, and would match an
/// editor that has a log open.
pub const MARK: &str = "REPRIEVE_SANDBOX";

/// The command line of a process, kept for restarts.
#[derive(Clone, Debug)]
pub struct Spec {
    /// The name of the process and of its log file.
    pub name: String,
    /// The binary.
    pub program: PathBuf,
    /// The arguments.
    pub args: Vec<OsString>,
}

impl Spec {
    /// Starts the process as part of the sandbox in this directory. It logs to `logs/NAME.log`.
    pub fn start(&self, sandbox: &Path) -> Result<Process> {
        let log = sandbox.join("logs").join(format!("{}.log", self.name));
        let output = File::options().create(true).append(true).open(&log);
        let output = output.with_context(|| format!("cannot open {}", log.display()))?;
        let mut command = Command::new(&self.program);
        // An HTTP proxy would receive loopback traffic, and would let other traffic leave the
        // machine.
        for variable in ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"] {
            command.env_remove(variable).env_remove(variable.to_lowercase());
        }
        let child = command
            .args(&self.args)
            .env(MARK, sandbox)
            // The user's ~/.kwok and ~/.kube must not affect the sandbox.
            .env("HOME", sandbox)
            .env_remove("KUBECONFIG")
            // Make the Go components trade memory for CPU, which the operator needs. Only fleets of
            // thousands of sites approach the limit.
            .env("GOGC", "400")
            .env("GOMEMLIMIT", std::env::var_os("GOMEMLIMIT").unwrap_or("4GiB".into()))
            // The operator then needs the same memory as in its Deployment.
            .env(MMAP_THRESHOLD_VARIABLE, MMAP_THRESHOLD)
            .current_dir(sandbox)
            .stdin(Stdio::null())
            .stdout(output.try_clone().context("cannot duplicate the log file handle")?)
            .stderr(output)
            // Use a separate process group, so that Ctrl-C reaches only the owner, which then
            // cleans up.
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot run {}", self.program.display()))?;
        let (pid, child) = (child.id(), Some(child));
        Ok(Process { spec: self.clone(), sandbox: sandbox.to_owned(), log, pid, child })
    }
}

/// The state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The process is running.
    Running,
    /// The process was paused by [`Process::pause`].
    Paused,
    /// The process has exited or was never started.
    Stopped,
}

/// A sandbox process. Dropping it kills the process, unless it was detached.
#[derive(Debug)]
pub struct Process {
    spec: Spec,
    sandbox: PathBuf,
    log: PathBuf,
    pid: u32,
    /// `None` if the process was detached or started by another process.
    child: Option<Child>,
}

impl Process {
    /// Wraps a process that was started elsewhere and may have exited. Dropping it has no effect.
    pub(super) fn adopt(spec: Spec, pid: u32, sandbox: &Path) -> Self {
        let log = sandbox.join("logs").join(format!("{}.log", spec.name));
        Self { spec, sandbox: sandbox.to_owned(), log, pid, child: None }
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.spec.name
    }

    /// Returns the command line. Modify and start a copy to get a second instance.
    pub fn spec(&self) -> &Spec {
        &self.spec
    }

    /// Returns the PID.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Returns the path of the log file.
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Returns whether the process is running or paused.
    pub fn is_running(&mut self) -> bool {
        match self.child.as_mut() {
            Some(child) => matches!(child.try_wait(), Ok(None)),
            None => is_marked(self.pid, &self.sandbox),
        }
    }

    /// Returns the current state.
    pub fn condition(&mut self) -> Condition {
        if !self.is_running() {
            return Condition::Stopped;
        }
        match stat(self.pid).first().map(String::as_str) {
            Some("T") => Condition::Paused,
            _ => Condition::Running,
        }
    }

    /// Returns the resident set size in bytes, or 0 if the process has exited.
    pub fn memory(&self) -> u64 {
        self.memory_by("VmRSS:")
    }

    /// Returns the peak resident set size in bytes since the start or [`Process::forget_peak`], or
    /// 0 if the process has exited.
    pub fn peak_memory(&self) -> u64 {
        self.memory_by("VmHWM:")
    }

    /// Resets the peak memory to the current value.
    pub fn forget_peak(&self) -> Result<()> {
        fs::write(format!("/proc/{}/clear_refs", self.pid), "5")
            .with_context(|| format!("cannot reset the peak memory of {}", self.spec.name))
    }

    fn memory_by(&self, field: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid)).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix(field));
        let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
        kib.unwrap_or(0) * 1024
    }

    /// Returns the CPU time of all threads since the start.
    pub fn cpu(&self) -> Duration {
        // Fields 14 (user) and 15 (system) are in hundredths of a second. `stat` starts at field 3.
        let stat = stat(self.pid);
        let ticks = stat.get(11..13).into_iter().flatten().filter_map(|t| t.parse::<u64>().ok());
        Duration::from_millis(ticks.sum::<u64>() * 10)
    }

    /// Returns the time since the start, or `None` if the process has exited.
    pub fn age(&self) -> Option<Duration> {
        // Field 22 is in hundredths of a second since boot, regardless of the kernel's tick rate.
        // `stat` starts at field 3.
        let started: u64 = stat(self.pid).get(19)?.parse().ok()?;
        let uptime = fs::read_to_string("/proc/uptime").ok()?;
        let uptime: f64 = uptime.split_whitespace().next()?.parse().ok()?;
        Duration::try_from_secs_f64(uptime)
            .ok()?
            .checked_sub(Duration::from_millis(started.checked_mul(10)?))
    }

    /// Sends SIGKILL and waits for the exit. Does nothing if the process has already exited.
    pub fn kill(&mut self) -> Result<()> {
        let name = &self.spec.name;
        if let Some(child) = self.child.as_mut() {
            child.kill().with_context(|| format!("cannot kill {name}"))?;
            child.wait().with_context(|| format!("cannot wait for {name}"))?;
            return Ok(());
        }
        while is_marked(self.pid, &self.sandbox) {
            let pid = pid(self.pid).with_context(|| format!("{name} has no valid PID"))?;
            let _ = kill_process(pid, Signal::KILL);
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    /// Sends SIGTERM, even to a paused process, and SIGKILL after `patience`. Does nothing if the
    /// process has already exited.
    pub fn stop(&mut self, grace: Duration) -> Result<()> {
        if !self.is_running() {
            return Ok(());
        }
        self.terminate()?;
        // A paused process cannot handle SIGTERM.
        let _ = self.resume();
        let deadline = Instant::now() + grace;
        while self.is_running() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        self.kill()
    }

    /// Restarts the process with the same arguments and ports if it has exited.
    pub fn start(&mut self) -> Result<()> {
        if !self.is_running() {
            *self = self.spec.start(&self.sandbox)?;
        }
        Ok(())
    }

    /// Sends SIGTERM.
    pub fn terminate(&mut self) -> Result<()> {
        self.signal(Signal::TERM)
    }

    /// Sends SIGSTOP. The process keeps its connections and locks but does not respond.
    pub fn pause(&mut self) -> Result<()> {
        self.signal(Signal::STOP)?;
        // The signal is asynchronous, so the process could still respond for a moment.
        while self.condition() == Condition::Running {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// Waits for the process to exit.
    pub async fn wait(&mut self, timeout: Duration) -> Result<ExitStatus> {
        let deadline = Instant::now() + timeout;
        let child = self.child.as_mut().context("cannot wait for a process that is not a child")?;
        loop {
            if let Some(status) = child.try_wait()? {
                return Ok(status);
            }
            if Instant::now() > deadline {
                bail!("{} is still running after {timeout:?}", self.spec.name);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Kills the process if it is running, and starts it with the same arguments and ports.
    pub fn restart(&mut self) -> Result<()> {
        self.kill()?;
        self.start()
    }

    /// Like [`Process::restart`], but permanently adds these arguments.
    pub(super) fn restart_with(&mut self, args: impl IntoIterator<Item = OsString>) -> Result<()> {
        self.spec.args.extend(args);
        self.restart()
    }

    /// Returns the last lines of the log.
    pub fn log_tail(&self, lines: usize) -> String {
        log_tail(&self.log, lines)
    }

    /// Keeps the process running after this handle is dropped.
    pub(super) fn detach(&mut self) {
        drop(self.child.take());
    }

    fn signal(&mut self, signal: Signal) -> Result<()> {
        let name = self.spec.name.clone();
        // An exited child keeps its PID until it is reaped, so this cannot signal an unrelated
        // process.
        if !self.is_running() {
            bail!("{name} is not running");
        }
        let pid = pid(self.pid()).with_context(|| format!("{name} has no valid PID"))?;
        kill_process(pid, signal).with_context(|| format!("cannot signal {name}"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.child.is_some() {
            let _ = self.kill();
        }
    }
}

/// Returns the fields of `/proc/PID/stat` after the name, which may contain spaces. The first is
/// the state.
fn stat(pid: u32) -> Vec<String> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let fields = text.rsplit_once(')').map_or("", |(_, fields)| fields);
    fields.split_whitespace().map(str::to_owned).collect()
}

/// Returns the path and the indented last lines of a log file.
pub(super) fn log_tail(path: &Path, lines: usize) -> String {
    let text = fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let all: Vec<&str> = text.lines().collect();
    let tail = all[all.len().saturating_sub(lines)..].iter().map(|line| format!("  {line}\n"));
    format!("{}:\n{}", path.display(), tail.collect::<String>())
}

/// Returns the PIDs of the running processes that are tagged with this sandbox directory.
pub fn marked(sandbox: &Path) -> Vec<u32> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|e| e.file_name().to_str()?.parse().ok());
    pids.filter(|&pid| is_marked(pid, sandbox)).collect()
}

/// Returns whether the process is running and tagged with this sandbox directory.
pub(super) fn is_marked(pid: u32, sandbox: &Path) -> bool {
    let mark = [MARK.as_bytes(), b"=", sandbox.as_os_str().as_bytes()].concat();
    // The environment of a zombie or of another user's process is unreadable.
    let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    environment.split(|&byte| byte == 0).any(|variable| variable == mark)
}

/// Kills every process that is tagged with this sandbox directory, including any started meanwhile.
pub fn kill_marked(sandbox: &Path) {
    let mut empty_scans = 0;
    // A newly forked process briefly shows its parent's environment, so require two empty scans.
    while empty_scans < 2 {
        let pids = marked(sandbox);
        empty_scans = if pids.is_empty() { empty_scans + 1 } else { 0 };
        for pid in pids.into_iter().filter_map(pid) {
            let _ = kill_process(pid, Signal::KILL);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Stops these processes one at a time, with SIGKILL after the timeout. Skips processes that are
/// not tagged with this sandbox, because their PID may have been reused.
pub(super) fn stop_in_order(pids: &[u32], sandbox: &Path, timeout: Duration) {
    for &number in pids {
        let Some(pid) = pid(number).filter(|_| is_marked(number, sandbox)) else { continue };
        let _ = kill_process(pid, Signal::TERM);
        // A paused process cannot handle SIGTERM.
        let _ = kill_process(pid, Signal::CONT);
        let deadline = Instant::now() + timeout;
        while is_marked(number, sandbox) {
            if Instant::now() > deadline {
                let _ = kill_process(pid, Signal::KILL);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

fn pid(number: u32) -> Option<Pid> {
    i32::try_from(number).ok().and_then(Pid::from_raw)
}

/// Runs a command to its end and returns its stdout. The error includes the end of its stderr.
pub(super) fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let result =
        command.stdin(Stdio::null()).output().with_context(|| format!("cannot run {program}"))?;
    if !result.status.success() {
        let stderr = String::from_utf8_lossy(&result.stderr);
        let lines: Vec<&str> = stderr.lines().collect();
        bail!("{program} failed: {}", lines[lines.len().saturating_sub(10)..].join("\n  "));
    }
    Ok(String::from_utf8_lossy(&result.stdout).into_owned())
}

/// Builds `--NAME=VALUE` from a value that may not be UTF-8.
pub(super) fn flag(name: &str, value: impl AsRef<OsStr>) -> OsString {
    let value = value.as_ref().as_bytes();
    OsString::from_vec([b"--", name.as_bytes(), b"=", value].concat())
}
