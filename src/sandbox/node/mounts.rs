//! Sets up the node's mount namespace, so that nothing in it can change the machine.
//!
//! The root file system, `/sys` and the machine-wide sysctls are read-only. The directories that the
//! node writes to are in memory, and disappear with it.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind, mount_change,
    mount_remount, unmount,
};

use super::cgroups::{self, Membership};

/// The directory in which the node sees its files. `tools/node` refers to these paths.
pub const HOME: &str = "/run/node";
/// A read-only view of the memory cgroup, which exists only until the kubelet has taken it over.
const MEMORY: &str = "/run/memory";
/// The values that the kubelet requires. It sees these instead of the machine's.
const KUBELET_SYSCTLS: [(&str, &str); 6] = [
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    ("kernel/keys/root_maxkeys", "1000000"),
    ("kernel/keys/root_maxbytes", "25000000"),
    ("vm/overcommit_memory", "1"),
    ("vm/panic_on_oom", "0"),
];

/// A file or directory of the machine that appears below [`HOME`].
pub struct Shared<'a> {
    pub name: &'a str,
    pub source: &'a Path,
    pub writable: bool,
}

/// Replaces the mounts. `memory` is the directory of the memory cgroup that the node started in.
pub fn isolate(shared: &[Shared<'_>], memory: &Path) -> Result<()> {
    // Open everything first, because the new mounts may hide it.
    let open =
        |path: &Path| File::open(path).with_context(|| format!("cannot open {}", path.display()));
    let sources = shared.iter().map(|it| open(it.source)).collect::<Result<Vec<_>>>()?;
    let hierarchies = cgroups::memberships()?;
    new_mount("tmpfs", "/run", None)?;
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
    fs::create_dir(MEMORY)?;
    bind(memory, MEMORY, false)?;
    for dir in ["/tmp", "/var/lib", "/var/log"] {
        new_mount("tmpfs", dir, None)?;
    }
    // conda packages contain their own path, which one of the new mounts may have hidden.
    for it in shared.iter().filter(|it| it.name == "parts" && !it.source.exists()) {
        fs::create_dir_all(it.source)?;
        bind(format!("{HOME}/{}", it.name), &it.source.to_string_lossy(), false)?;
    }
    replace_sys(&hierarchies)?;
    protect_sysctls()?;
    read_only("/")?;
    // The volumes that the kubelet mounts must be visible to containerd.
    let shared = MountPropagationFlags::SHARED | MountPropagationFlags::REC;
    mount_change("/", shared).context("cannot share the node's mounts")
}

/// Mounts a `/sys` for the node's network, and every cgroup hierarchy except memory. runc creates
/// cgroups in each hierarchy that it sees.
fn replace_sys(hierarchies: &[Membership]) -> Result<()> {
    unmount(cgroups::ROOT, UnmountFlags::DETACH).context("cannot unmount the machine's cgroups")?;
    new_mount("sysfs", "/sys", None)?;
    read_only("/sys")?;
    new_mount("tmpfs", cgroups::ROOT, None)?;
    fs::create_dir(Path::new(cgroups::ROOT).join("memory"))?;
    for Membership { controllers, .. } in hierarchies.iter().filter(|it| !it.has_memory()) {
        let target = format!("{}/{controllers}", cgroups::ROOT);
        fs::create_dir(&target)?;
        new_mount("cgroup", &target, Some(controllers))?;
        for alias in controllers.split(',').filter(|alias| alias != controllers) {
            std::os::unix::fs::symlink(controllers, Path::new(cgroups::ROOT).join(alias))?;
        }
    }
    Ok(())
}

/// Makes all sysctls read-only, except those of the node's network namespace.
fn protect_sysctls() -> Result<()> {
    for entry in fs::read_dir("/proc/sys")? {
        let dir = entry?.path();
        if !dir.ends_with("net") {
            bind(&dir, &dir.to_string_lossy(), false)?;
        }
    }
    for (name, value) in KUBELET_SYSCTLS {
        let (file, sysctl) =
            (format!("/run/{}", name.replace('/', ".")), format!("/proc/sys/{name}"));
        if Path::new(&sysctl).exists() {
            fs::write(&file, value)?;
            bind(&file, &sysctl, false)?;
        }
    }
    Ok(())
}

/// Shows the memory cgroup, read-only, to the current mount namespace alone. The kubelet does not
/// start without it.
pub fn show_memory_cgroup() -> Result<()> {
    mount_change(cgroups::ROOT, MountPropagationFlags::PRIVATE)?;
    bind(MEMORY, &format!("{}/memory", cgroups::ROOT), false)
}

/// Removes the last view of the memory cgroup from the node's main mount namespace.
pub fn hide_memory_cgroup() -> Result<()> {
    unmount(MEMORY, UnmountFlags::empty()).context("cannot unmount the memory cgroup")
}

fn new_mount(kind: &str, target: &str, options: Option<&str>) -> Result<()> {
    let options = options.map(std::ffi::CString::new).transpose()?;
    mount(kind, target, kind, MountFlags::empty(), options.as_deref())
        .with_context(|| format!("cannot mount {kind} on {target}"))
}

fn bind(source: impl AsRef<Path>, target: &str, writable: bool) -> Result<()> {
    mount_bind(source.as_ref(), target).with_context(|| format!("cannot mount {target}"))?;
    if writable { Ok(()) } else { read_only(target) }
}

/// `BIND` limits the change to this mount. The file system stays writable for the machine.
fn read_only(target: &str) -> Result<()> {
    mount_remount(target, MountFlags::BIND | MountFlags::RDONLY, "")
        .with_context(|| format!("cannot make {target} read-only"))
}
