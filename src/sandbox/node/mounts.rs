//! Sets up the mount namespaces of the nodes, so that nothing in them can change the machine.
//!
//! The root file system, `/sys`, the cgroups and the machine-wide sysctls are read-only. The directories
//! that a node writes to are in memory, and disappear with it.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::mount::{
    MountFlags, MountPropagationFlags, mount, mount_bind, mount_change, mount_remount,
};

use super::options::node_name;

/// The directory in which the nodes see their files. `tools/node` refers to these paths.
pub const HOME: &str = "/run/node";
/// The directory with the configuration of one node.
pub const OWN_CONFIG: &str = "/run/config";
/// The directories that each node has for itself.
const OWN: [&str; 7] = [
    OWN_CONFIG,
    "/run/containerd",
    "/run/netns",
    "/var/lib/cni",
    "/var/lib/containerd",
    "/var/lib/kubelet",
    "/var/log",
];
/// The directory of local-path-provisioner, as in `tools/node/storage.yaml`.
const LOCAL_DISKS: &str = "/var/lib/local-path";

/// A file or directory of the machine that appears below [`HOME`].
pub struct Shared<'a> {
    pub name: &'a str,
    pub source: &'a Path,
    pub writable: bool,
}

/// Replaces the machine's mounts with those that all nodes have in common.
pub fn isolate(shared: &[Shared<'_>]) -> Result<()> {
    // Open everything first, because the new mounts may hide it.
    let open =
        |path: &Path| File::open(path).with_context(|| format!("cannot open {}", path.display()));
    let sources = shared.iter().map(|it| open(it.source)).collect::<Result<Vec<_>>>()?;
    new_mount("tmpfs", "/run", MountFlags::empty())?;
    for (it, source) in shared.iter().zip(&sources) {
        let target = format!("{HOME}/{}", it.name);
        fs::create_dir_all(HOME)?;
        if source.metadata()?.is_dir() {
            fs::create_dir(&target)?
        } else {
            fs::write(&target, "")?
        }
        bind(format!("/proc/self/fd/{}", source.as_raw_fd()), &target, it.writable)?;
    }
    for dir in ["/tmp", "/var/lib"] {
        new_mount("tmpfs", dir, MountFlags::empty())?;
    }
    // conda packages contain their own path, which one of the new mounts may have hidden.
    for it in shared.iter().filter(|it| it.name == "parts" && !it.source.exists()) {
        fs::create_dir_all(it.source)?;
        bind(format!("{HOME}/{}", it.name), &it.source.to_string_lossy(), false)?;
    }
    read_only("/")
}

/// Adds the mounts of one node.
pub fn add_own(index: u8) -> Result<()> {
    for dir in OWN {
        fs::create_dir_all(dir)?;
        new_mount("tmpfs", dir, MountFlags::empty())?;
    }

    let disks = format!("{HOME}/storage/disks/local/{}", node_name(index));
    fs::create_dir_all(&disks)?;
    fs::create_dir_all(LOCAL_DISKS)?;
    bind(disks, LOCAL_DISKS, true)?;

    new_mount("sysfs", "/sys", MountFlags::RDONLY)?;
    // The kubelet does not start without this file system. Every kernel has it, even beside cgroup v1.
    new_mount("cgroup2", "/sys/fs/cgroup", MountFlags::RDONLY)?;
    protect_sysctls()?;

    // The volumes that the kubelet mounts must be visible to containerd.
    let shared = MountPropagationFlags::SHARED | MountPropagationFlags::REC;
    mount_change("/", shared).context("cannot share the node's mounts")
}

/// Makes all sysctls read-only, except those of the node's network namespace. The kernel lets the
/// machine's root write to them from any user namespace, and a kubelet tries that.
fn protect_sysctls() -> Result<()> {
    for entry in fs::read_dir("/proc/sys")? {
        let dir = entry?.path();
        if !dir.ends_with("net") {
            bind(&dir, &dir.to_string_lossy(), false)?;
        }
    }
    Ok(())
}

fn new_mount(kind: &str, target: &str, flags: MountFlags) -> Result<()> {
    mount(kind, target, kind, flags, None)
        .with_context(|| format!("cannot mount {kind} on {target}"))
}

fn bind(source: impl AsRef<Path>, target: &str, writable: bool) -> Result<()> {
    mount_bind(source.as_ref(), target).with_context(|| format!("cannot mount {target}"))?;
    if writable { Ok(()) } else { read_only(target) }
}

/// `BIND` limits the change to this mount. The file system stays writable for the machine.
fn read_only(target: &str) -> Result<()> {
    // A user namespace cannot drop these flags from a mount of the machine.
    let locked = [
        (StatVfsMountFlags::NOSUID, MountFlags::NOSUID),
        (StatVfsMountFlags::NODEV, MountFlags::NODEV),
        (StatVfsMountFlags::NOEXEC, MountFlags::NOEXEC),
    ];
    let current = statvfs(target)?.f_flag;
    let kept = MountFlags::from_iter(
        locked.into_iter().filter(|it| current.contains(it.0)).map(|it| it.1),
    );

    mount_remount(target, MountFlags::BIND | MountFlags::RDONLY | kept, "")
        .with_context(|| format!("cannot make {target} read-only"))
}
