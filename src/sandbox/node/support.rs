//! Checks whether this machine can run a real node.

use std::fs;
use std::path::Path;

use crate::sandbox::binaries::installed::in_path;

/// The commands that the node needs, and where each comes from.
const COMMANDS: [(&str, &str); 4] = [
    ("unshare", "the package util-linux"),
    ("ip", "the package iproute2"),
    ("micromamba", "micromamba"),
    ("go", "Go"),
];

/// Returns the first prerequisite that is missing.
pub fn missing(checkout: &Path) -> Option<String> {
    let contains =
        |file: &str, text: &str| fs::read_to_string(file).is_ok_and(|it| it.contains(text));
    let need = if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
        "Linux on x86-64".to_owned()
    } else if !rustix::process::geteuid().is_root() {
        "root, to create namespaces and run containers".to_owned()
    } else if !contains("/proc/self/cgroup", ":memory:") {
        "cgroup v1, because containers would leave your memory cgroup under cgroup v2".to_owned()
    } else if !contains("/etc/os-release", "VERSION_CODENAME=bookworm") {
        "Debian 12, whose containerd and nftables packages it uses".to_owned()
    } else if !checkout.join("tools/node").is_dir() {
        format!("a checkout of Reprieve, but {} has no tools/node", checkout.display())
    } else {
        let (command, source) = COMMANDS.iter().find(|(name, _)| in_path(name).next().is_none())?;
        format!("`{command}` in PATH; install {source}")
    };
    Some(format!("the real node needs {need}"))
}
