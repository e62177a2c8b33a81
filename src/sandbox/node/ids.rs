//! Runs a program as root of a new user namespace with 65,536 IDs, which is all that a real node needs.
//!
//! The ID 0 stands for the caller. The others stand for the caller's range in `/etc/subuid` and `/etc/subgid`,
//! or for themselves if the caller is root.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fs, io};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, getegid, geteuid, kill_process, waitid};

use crate::sandbox::process::output;

/// The number of IDs besides 0.
pub(super) const COUNT: u32 = 65_535;
pub(super) const USERS: &str = "/etc/subuid";
pub(super) const GROUPS: &str = "/etc/subgid";

/// The user that runs this process.
pub(super) struct Caller {
    pub id: u32,
    pub name: String,
}

impl Caller {
    pub fn read() -> Self {
        let id = geteuid().as_raw();
        let name = output(Command::new("id").arg("-un")).unwrap_or_else(|_| id.to_string());
        Self { id, name: name.trim().to_owned() }
    }

    /// Returns the start of the caller's first range that is large enough. `list` is the text of `/etc/subuid`.
    pub fn first_id(&self, list: &str) -> Option<u32> {
        if self.id == 0 {
            return Some(1);
        }

        let is_own =
            |range: &Range<'_>| range.owner == self.name || range.owner.parse() == Ok(self.id);
        ranges(list).find(|range| is_own(range) && range.count >= COUNT).map(|range| range.first)
    }
}

/// A line of `/etc/subuid`.
pub(super) struct Range<'a> {
    owner: &'a str,
    pub first: u32,
    pub count: u32,
}

pub(super) fn ranges(list: &str) -> impl Iterator<Item = Range<'_>> {
    list.lines().filter_map(|line| {
        let (owner, numbers) = line.trim().split_once(':')?;
        let (first, count) = numbers.split_once(':')?;
        Some(Range { owner, first: first.parse().ok()?, count: count.parse().ok()? })
    })
}

/// Returns a command whose process waits in its new namespace until you pass its PID to [`release`].
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("unshare");
    // A program gets root's capabilities only if it is executed after the IDs were mapped.
    command.args(["--user", "sh", "-c", r#"kill -STOP $$ && exec "$@""#, "sh"]).arg(program);
    command
}

/// Maps the IDs for the process of a [`command`], and lets it start its program.
///
/// # Errors
/// Fails, and kills the process, if the IDs cannot be mapped.
pub fn release(process: u32) -> Result<()> {
    let pid = Pid::from_raw(process.cast_signed()).context("the process has no PID")?;
    let changes = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    let state = rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), changes))?;
    ensure!(state.is_some_and(|it| it.stopped()), "cannot create a user namespace");

    let caller = Caller::read();
    let mapped = map(process, "uid", caller.id, USERS, &caller)
        .and_then(|()| map(process, "gid", getegid().as_raw(), GROUPS, &caller));

    kill_process(pid, if mapped.is_ok() { Signal::CONT } else { Signal::KILL })?;
    mapped
}

fn map(process: u32, kind: &str, own: u32, list: &str, caller: &Caller) -> Result<()> {
    let first = caller.first_id(&fs::read_to_string(list).unwrap_or_default());
    let first = first.with_context(|| format!("{list} has no range for {}", caller.name))?;
    // Root needs two lines too, because its own IDs may be those of such a namespace.
    let lines = format!("0 {own} 1\n1 {first} {COUNT}\n");

    if caller.id == 0 {
        let file = format!("/proc/{process}/{kind}_map");
        return fs::write(&file, lines).with_context(|| format!("cannot write {file}"));
    }
    let mut helper = Command::new(format!("new{kind}map"));
    output(helper.arg(process.to_string()).args(lines.split_whitespace())).map(drop)
}

/// Runs a [`command`] to its end. The error includes its stderr.
pub(super) fn run(command: &mut Command) -> Result<()> {
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let child = command.spawn().context("cannot run unshare")?;

    let released = release(child.id());
    let ended = child.wait_with_output()?;

    let stderr = String::from_utf8_lossy(&ended.stderr);
    ensure!(ended.status.success() || stderr.is_empty(), "{}", stderr.trim());
    released?;
    ensure!(ended.status.success(), "it has ended with {}", ended.status);
    Ok(())
}

/// Removes a directory, which may have files of a node's containers.
pub(in crate::sandbox) fn remove_dir(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            run(command("rm").args(["-rf", "--"]).arg(dir)).map_err(io::Error::other)
        }
        removed => removed,
    }
}
