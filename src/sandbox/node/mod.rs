//! Real nodes for the sandbox: a kubelet, containerd, Services, NetworkPolicies, DNS, an S3 server,
//! a CSI driver with snapshots, and local-path-provisioner.
//!
//! The control plane runs on the machine as in any sandbox. The nodes share a user namespace, and
//! create no cgroup. Each has its own mount, PID, network, UTS and IPC namespaces, and none has a route
//! out. Two Unix sockets connect the sides: one to the API server, and one from it. The configuration is
//! in `tools/node`.

mod chart;
pub mod ids;
mod image;
#[cfg(target_os = "linux")]
mod init;
pub(super) mod launch;
#[cfg(target_os = "linux")]
mod mounts;
pub(super) mod options;
pub(super) mod parts;
pub(super) mod setup;
mod support;
