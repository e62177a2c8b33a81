//! Creates and removes the node's cgroups (v1). They are children of the caller's cgroups, so the
//! caller's limits apply. The memory controller is left out: every process stays in the memory
//! cgroup that it started in.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use crate::cluster::objects::digest::digest_of;

pub const ROOT: &str = "/sys/fs/cgroup";
/// The file in the sandbox's directory that lists the cgroups to remove.
const RECORD: &str = "cgroups";
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// A hierarchy that the current process belongs to.
#[derive(Debug, PartialEq, Eq)]
pub struct Membership {
    /// The controllers, such as `cpu,cpuacct`. This is also the name of the mount point.
    pub controllers: String,
    /// The path of the process's cgroup, relative to the mount point.
    pub path: String,
}

impl Membership {
    pub fn has_memory(&self) -> bool {
        self.controllers.split(',').any(|controller| controller == "memory")
    }

    pub fn directory(&self) -> PathBuf {
        Path::new(ROOT).join(&self.controllers).join(&self.path)
    }
}

/// Returns the mounted hierarchies that have controllers.
pub fn memberships() -> Result<Vec<Membership>> {
    let text = fs::read_to_string("/proc/self/cgroup").context("cannot read /proc/self/cgroup")?;
    Ok(parse(&text).filter(|it| Path::new(ROOT).join(&it.controllers).is_dir()).collect())
}

fn parse(text: &str) -> impl Iterator<Item = Membership> {
    text.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        (!controllers.is_empty() && !controllers.starts_with("name=")).then(|| Membership {
            controllers: controllers.to_owned(),
            path: path.trim_start_matches('/').to_owned(),
        })
    })
}

/// Moves the current process into new cgroups for this sandbox.
pub fn enter(sandbox: &Path) -> Result<()> {
    // A node that was stopped has left its cgroups.
    remove(sandbox)?;
    let digest = digest_of(sandbox.as_os_str().as_encoded_bytes());
    let name = format!("reprieve-{}", &digest["sha256:".len()..][..12]);
    let parents = memberships()?.into_iter().filter(|it| !it.has_memory());
    let groups: Vec<PathBuf> = parents.map(|it| it.directory().join(&name)).collect();
    // Record them first, so that they are removed even if this process is killed.
    let record: String = groups.iter().map(|group| format!("{}\n", group.display())).collect();
    fs::write(sandbox.join(RECORD), record)?;
    for group in &groups {
        join(group).with_context(|| format!("cannot create the cgroup {}", group.display()))?;
    }
    Ok(())
}

fn join(group: &Path) -> io::Result<()> {
    fs::create_dir_all(group)?;
    // A new cpuset accepts no process until it has CPUs and memory nodes.
    for file in ["cpuset.cpus", "cpuset.mems"] {
        if let Ok(inherited) = fs::read(group.join("..").join(file)) {
            fs::write(group.join(file), inherited)?;
        }
    }
    fs::write(group.join("cgroup.procs"), std::process::id().to_string())
}

/// Removes the cgroups of a node that was killed, once its last process has exited.
pub fn remove(sandbox: &Path) -> Result<()> {
    let Ok(record) = fs::read_to_string(sandbox.join(RECORD)) else { return Ok(()) };
    let deadline = Instant::now() + REMOVAL_TIMEOUT;
    loop {
        let groups = record.lines().map(Path::new).filter(|group| group.starts_with(ROOT));
        let failed: Vec<_> = groups.filter_map(|it| Some((it, remove_tree(it).err()?))).collect();
        let Some((group, error)) = failed.into_iter().next() else { return Ok(()) };
        if Instant::now() > deadline {
            return Err(error).context(format!("cannot remove the cgroup {}", group.display()));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn remove_tree(group: &Path) -> io::Result<()> {
    let Ok(entries) = fs::read_dir(group) else { return Ok(()) };
    // A frozen process does not act on SIGKILL.
    let freezer = group.join("freezer.state");
    if freezer.exists() {
        fs::write(freezer, "THAWED")?;
    }
    let children = entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir());
    let results: Vec<_> = children.map(|child| remove_tree(&child)).collect();
    results.into_iter().collect::<io::Result<()>>()?;
    fs::remove_dir(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_hierarchies_with_controllers() {
        let text = "9:name=systemd:/a\n4:memory:/jobs/b:c\n2:cpu,cpuacct:/\n0::/d\n";
        let found: Vec<_> = parse(text).map(|it| (it.has_memory(), it.directory())).collect();
        let expected = [
            (true, "/sys/fs/cgroup/memory/jobs/b:c".into()),
            (false, "/sys/fs/cgroup/cpu,cpuacct/".into()),
        ];
        assert_eq!(found, expected);
    }
}
