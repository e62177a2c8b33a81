//! The watchdog process, which cleans up a sandbox after its owner exits. It is needed because no
//! destructor runs after SIGKILL, an out-of-memory kill or Ctrl-C.
//!
//! The owner keeps the watchdog's stdin open. When the owner exits, the kernel closes the pipe. The
//! watchdog then kills the sandbox's processes and removes its directory. If it reads a byte
//! instead, it exits without cleaning up.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};

use super::kill_marked;
use crate::sandbox::node::ids;

/// The file that identifies a sandbox directory. A directory without it is never removed.
const MARKER: &str = ".reprieve-sandbox";

/// Creates the marker file.
pub(in crate::sandbox) fn mark(dir: &Path) -> Result<()> {
    let path = dir.join(MARKER);
    // Fail if it exists, so that two sandboxes cannot start in one directory.
    let text = b"Removed by `reprieve sandbox down`, or when the owning process exits.\n";
    fs::File::create_new(&path)
        .and_then(|mut file| file.write_all(text))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// The owner's handle of the watchdog.
#[derive(Debug)]
pub(in crate::sandbox) struct Watchdog {
    child: Child,
    pipe: Option<ChildStdin>,
}

impl Watchdog {
    /// Starts a watchdog for the sandbox in this directory, using the `reprieve` binary.
    pub fn start(reprieve: &Path, dir: &Path) -> Result<Self> {
        let mut child = Command::new(reprieve)
            .args(["sandbox", "watchdog", "--dir"])
            .arg(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            // Keep Ctrl-C and terminal hangups away from the watchdog.
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start the watchdog {}", reprieve.display()))?;
        // Wait for its ready byte, so that a broken watchdog is noticed before a crash.
        let mut ready = [0];
        let mut stdout = child.stdout.take().context("the watchdog's stdout is not piped")?;
        if stdout.read(&mut ready).unwrap_or(0) == 0 {
            let _ = child.kill();
            let _ = child.wait();
            bail!("{} does not support `sandbox watchdog`", reprieve.display());
        }
        let pipe = child.stdin.take();
        Ok(Self { child, pipe })
    }

    /// Stops the watchdog and leaves the sandbox in place.
    pub fn dismiss(mut self) -> Result<()> {
        if let Some(mut pipe) = self.pipe.take() {
            pipe.write_all(b".").context("the watchdog has already exited")?;
        }
        self.child.wait().context("cannot wait for the watchdog")?;
        Ok(())
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        drop(self.pipe.take());
        // The watchdog exits when the cleanup is complete.
        let _ = self.child.wait();
    }
}

/// Runs `reprieve sandbox watchdog`.
pub(in crate::sandbox) fn main(dir: &Path) -> Result<()> {
    let dir = PathBuf::from(dir);
    if !dir.join(MARKER).is_file() {
        bail!("{} is not a sandbox directory", dir.display());
    }
    let mut out = std::io::stdout();
    out.write_all(b".").and_then(|()| out.flush()).context("cannot write the ready byte")?;
    let mut byte = [0];
    loop {
        match std::io::stdin().read(&mut byte) {
            Ok(0) => return clean_up(&dir),
            Ok(_) => return Ok(()),
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(_) => return clean_up(&dir),
        }
    }
}

/// Kills the sandbox's processes and removes its directory, provided that it has the marker file.
pub(in crate::sandbox) fn clean_up(dir: &Path) -> Result<()> {
    kill_marked(dir);
    if !dir.join(MARKER).is_file() {
        return Ok(());
    }

    // Retry briefly, because a killed process may still complete a write.
    let deadline = Instant::now() + Duration::from_secs(5);
    loop {
        match remove(dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                if Instant::now() > deadline {
                    let context = format!("cannot remove {}", dir.display());
                    return Err(error).context(context);
                }
                std::thread::sleep(Duration::from_millis(50));
            }
            _ => return Ok(()),
        }
    }
}

/// Removes the marker last, so that an interrupted removal can be repeated.
fn remove(dir: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name() == MARKER {
            continue;
        }
        if entry.file_type()?.is_dir() {
            ids::remove_dir(&entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    fs::remove_file(dir.join(MARKER))?;
    fs::remove_dir(dir)
}
