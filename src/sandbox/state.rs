//! The `state.json` file of a detached or closed sandbox.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use super::node::options::PROCESS;
use super::process::{Process, Spec};

/// A process and the command line that restarts it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub name: String,
    /// The PID. It may have been reused if the process has exited.
    pub pid: u32,
    pub program: PathBuf,
    pub args: Vec<String>,
}

impl Entry {
    pub fn of(process: &Process) -> Result<Self> {
        let Spec { name, program, args } = process.spec();
        let text = |arg: &OsString| arg.to_str().map(str::to_owned);
        let args: Option<Vec<String>> = args.iter().map(text).collect();
        Ok(Self {
            name: name.clone(),
            pid: process.pid(),
            program: program.clone(),
            args: args.with_context(|| format!("an argument of {name} is not valid UTF-8"))?,
        })
    }

    /// Returns a handle of this process in the given sandbox directory.
    pub fn process(&self, dir: &Path) -> Process {
        let args = self.args.iter().map(OsString::from).collect();
        let spec = Spec { name: self.name.clone(), program: self.program.clone(), args };
        Process::adopt(spec, self.pid, dir)
    }
}

/// Written when a sandbox is detached or closed, and when one of its processes is restarted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct State {
    pub server: String,
    pub cluster: String,
    #[serde(default)]
    pub nodes: usize,
    /// The operator's listen address, if it was started.
    pub operator: Option<SocketAddr>,
    /// All processes in start order.
    pub processes: Vec<Entry>,
}

fn file(dir: &Path) -> PathBuf {
    dir.join("state.json")
}

impl State {
    pub fn has_real_node(&self) -> bool {
        self.storage().is_some()
    }

    /// Returns the storage directory of the real node, if there is one.
    pub fn storage(&self) -> Option<&str> {
        let node = self.processes.iter().find(|entry| entry.name == PROCESS)?;
        node.args.iter().find_map(|arg| arg.strip_prefix("--storage="))
    }

    /// Reads the state, or returns `None` if the sandbox has not finished starting.
    pub fn read(dir: &Path) -> Result<Option<Self>> {
        let path = file(dir);
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map(Some)
                .with_context(|| format!("cannot parse {}", path.display())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Deletes the file once a process owns the sandbox again.
    pub fn remove(dir: &Path) -> Result<()> {
        let path = file(dir);
        fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))
    }

    pub fn write(&self, dir: &Path) -> Result<()> {
        let path = file(dir);
        let partial = path.with_extension("partial");
        fs::write(&partial, serde_json::to_vec_pretty(self)?)
            .and_then(|()| fs::rename(&partial, &path))
            .with_context(|| format!("cannot write {}", path.display()))
    }
}
