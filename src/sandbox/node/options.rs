//! The options of a real node, and its fixed names and addresses.

use std::path::PathBuf;

/// The name of the node's process, and of its log.
pub const PROCESS: &str = "node";
/// The first node's address. Pods reach the API server, DNS and S3 there.
pub const ADDRESS: &str = "10.99.0.1";
/// The Service CIDR, and the address of the `kubernetes` Service.
pub const SERVICES: &str = "10.96.0.0/16";
pub const FIRST_SERVICE: &str = "10.96.0.1";
/// The socket in the sandbox's directory that leads to the API server.
pub const API_SOCKET: &str = "api.sock";

/// The flags of `unshare` for the namespaces that each node has for itself.
pub const NAMESPACES: [&str; 7] =
    ["--mount", "--pid", "--uts", "--ipc", "--fork", "--kill-child", "--mount-proc"];
/// The most nodes of one sandbox. Each keeps its images in memory.
pub const MAX_NODES: u8 = 8;

pub fn node_name(index: u8) -> String {
    format!("node-{index}")
}

/// The directories of a node on the machine.
#[derive(Clone, Debug)]
pub struct Directories {
    pub checkout: PathBuf,
    pub parts: PathBuf,
    pub storage: PathBuf,
    pub count: u8,
}

impl Directories {
    pub fn config(&self) -> PathBuf {
        self.checkout.join("tools/node")
    }
}

/// The directories that the nodes are made of.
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
    #[command(flatten)]
    pub cluster: Cluster,
}

/// The values that every node of a sandbox needs.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Cluster {
    /// The API server's port on the machine's loopback.
    #[arg(long)]
    pub api_port: u16,
    /// The number of nodes.
    #[arg(long)]
    pub count: u8,
}

impl Cluster {
    pub fn flags(self) -> [String; 2] {
        [format!("--api-port={}", self.api_port), format!("--count={}", self.count)]
    }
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
    /// The number of nodes, from 1 to 8. With several, each is a zone, and a volume can be mounted only
    /// in its own. Defaults to 1.
    pub count: u16,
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
            count: 1,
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
}
