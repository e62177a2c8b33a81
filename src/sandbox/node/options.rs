//! The options of a real node, and its fixed names and addresses.

use std::path::PathBuf;

use super::support;

/// The name of the node's process, and of its log.
pub const PROCESS: &str = "node";
/// The node's address. Pods reach the API server, DNS and S3 there.
pub const ADDRESS: &str = "10.99.0.1";
/// The Service CIDR, and the address of the `kubernetes` Service.
pub const SERVICES: &str = "10.96.0.0/16";
pub const FIRST_SERVICE: &str = "10.96.0.1";
/// The socket in the sandbox's directory that leads to the API server.
pub const API_SOCKET: &str = "api.sock";

/// Returns the name of the Node in the zone with this index.
pub fn node_name(zone: u8) -> String {
    format!("node-{zone}")
}

/// Returns the name of the kubelet in the zone with this index, which its files have too.
pub fn kubelet_name(zone: u8) -> String {
    if zone == 0 { "kubelet".to_owned() } else { format!("kubelet-{zone}") }
}

/// The directories of a node on the machine.
#[derive(Clone, Debug)]
pub struct Directories {
    pub checkout: PathBuf,
    pub parts: PathBuf,
    pub storage: PathBuf,
    pub zones: u8,
}

impl Directories {
    pub fn config(&self) -> PathBuf {
        self.checkout.join("tools/node")
    }
}

/// The directories that a node is made of, and the API server's port on the machine's loopback.
#[derive(Clone, Debug, clap::Args)]
pub struct Inputs {
    #[arg(long)]
    pub sandbox: PathBuf,
    #[arg(long)]
    pub parts: PathBuf,
    #[arg(long)]
    pub config: PathBuf,
    #[arg(long)]
    pub storage: PathBuf,
    #[arg(long)]
    pub api_port: u16,
    #[arg(long, default_value_t = 1)]
    pub zones: u8,
}

/// Options for [`Sandbox::start_with_real_node`](crate::sandbox::Sandbox::start_with_real_node).
#[derive(Clone, Debug)]
pub struct RealNode {
    /// A checkout of Reprieve, for `tools/` and the Helm chart. Defaults to the directory that this
    /// library was built from.
    pub checkout: PathBuf,
    /// The directory for volumes, snapshots, the S3 bucket and the backup keys. It is not removed
    /// with the sandbox, and several sandboxes can share it. Defaults to a directory inside the
    /// sandbox.
    pub storage: Option<PathBuf>,
    /// The number of zones. Each has one Node with its own kubelet, and with several zones a volume
    /// can be mounted only in its own. Defaults to 1.
    pub zones: u8,
    /// The binary in Reprieve's image. Defaults to the binary of the sandbox.
    pub operator: Option<PathBuf>,
    pub(in crate::sandbox) images: Vec<ProgramImage>,
    /// The images that are whole directories, by name.
    pub(in crate::sandbox) roots: Vec<(String, PathBuf)>,
}

/// A container image with one program of this machine.
#[derive(Clone, Debug)]
pub struct ProgramImage {
    pub name: String,
    pub program: PathBuf,
    /// The paths of the program in the image, relative to its root.
    pub paths: Vec<String>,
}

impl Default for RealNode {
    fn default() -> Self {
        Self {
            checkout: env!("CARGO_MANIFEST_DIR").into(),
            storage: None,
            zones: 1,
            operator: None,
            images: vec![],
            roots: vec![],
        }
    }
}

impl RealNode {
    /// Gives the node the image `NAME:sandbox`. It has the program at each of these paths, which
    /// are relative to the image's root, and the libraries that the program needs.
    pub fn add_image(&mut self, name: &str, program: PathBuf, paths: &[&str]) {
        let paths = paths.iter().map(|path| (*path).to_owned()).collect();
        self.images.push(ProgramImage { name: name.to_owned(), program, paths });
    }

    /// Gives the node the image `NAME:sandbox` with the files of this directory. It runs as the user 999.
    pub fn add_root_image(&mut self, name: &str, root: PathBuf) {
        self.roots.push((name.to_owned(), root));
    }

    /// Returns the reason why this machine cannot run a real node, in one line.
    pub fn unavailable(&self) -> Option<String> {
        support::missing(&self.checkout)
    }
}
