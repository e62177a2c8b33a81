//! A real node for the sandbox: a kubelet, containerd, Services, DNS, an S3 server and a CSI driver
//! with snapshots.
//!
//! The control plane runs on the machine as in any sandbox. The node runs in its own mount, PID,
//! network, UTS, IPC and cgroup namespaces, and has no route out. Two Unix sockets connect the
//! sides: one to the API server, and one from it. The configuration is in `tools/node`.

pub(super) mod cgroups;
mod chart;
mod image;
#[cfg(target_os = "linux")]
mod init;
pub(super) mod launch;
#[cfg(target_os = "linux")]
mod mounts;
pub(super) mod options;
mod parts;
pub(super) mod setup;
mod support;
