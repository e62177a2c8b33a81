//! Prepares the files and the cluster objects of a real node, and starts it.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::api::storage::v1::CSINode;
use kube::{Api, Client};

use super::options::{Cluster, Directories, Inputs, MAX_NODES, PROCESS, RealNode, node_name};
use super::{image, launch, parts};
use crate::sandbox::apply::Applier;
use crate::sandbox::certs::Authority;
use crate::sandbox::kubeconfig::{Credential, Endpoint};
use crate::sandbox::layout::Layout;
use crate::sandbox::manifests::documents;
use crate::sandbox::process::{Process, Spec};
use crate::sandbox::wait::nodes_are_ready;

/// Checks the machine and returns the directory of the node's programs. The first call blocks for
/// minutes.
pub fn locate(node: &RealNode) -> Result<PathBuf> {
    ensure!(
        (1..=MAX_NODES.into()).contains(&node.count),
        "a sandbox has 1 to {MAX_NODES} real nodes, not {}",
        node.count
    );
    if let Some(reason) = node.unavailable() {
        bail!(reason);
    }
    parts::locate(&node.checkout)
}

/// Creates the storage directories and the operator's image.
pub fn prepare(
    node: &RealNode,
    parts: PathBuf,
    layout: &Layout,
    reprieve: &Path,
) -> Result<Directories> {
    let storage = node.storage.clone().unwrap_or_else(|| layout.root.join("storage"));
    for dir in ["disks", "keys"].map(|dir| storage.join(dir)) {
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    }
    image::operator(
        node.operator.as_deref().unwrap_or(reprieve),
        &layout.root.join("reprieve.tar"),
    )?;
    for (name, root) in &node.roots {
        image::root(name, root, &layout.root)?;
    }
    for added in &node.images {
        image::program(added, &layout.root)?;
    }
    Ok(Directories {
        checkout: node.checkout.canonicalize()?,
        parts,
        storage: storage.canonicalize()?,
        count: node.count.try_into()?,
    })
}

/// Writes the kubeconfigs of the node's processes. The kubelet has the identity of a real one.
pub fn write_kubeconfigs(
    layout: &Layout,
    authority: &Authority,
    endpoint: &Endpoint,
    count: u8,
) -> Result<()> {
    let write = |file: &str, user: &str, groups: &[&str]| {
        let identity = authority.client(user, groups)?;
        endpoint.write(&layout.kubeconfig(file), user, &Credential::Certificate(&identity))
    };

    write("kube-proxy", "system:kube-proxy", &[])?;
    write("coredns", "coredns", &["system:masters"])?;
    write("csi", "csi", &["system:masters"])?;
    write("policies", "policies", &["system:masters"])?;
    for index in 0..count {
        write(
            &format!("kubelet-{index}"),
            &format!("system:node:{}", node_name(index)),
            &["system:nodes"],
        )?;
    }
    Ok(())
}

/// Creates the snapshot CRDs and the storage classes, and starts the node.
pub async fn start(
    dirs: &Directories,
    layout: &Layout,
    reprieve: &Path,
    admin: &Client,
    endpoint: &Endpoint,
) -> Result<Process> {
    let crds = fs::read_dir(dirs.config().join("snapshot-crds"))?.map(|entry| Ok(entry?.path()));
    let mut files = crds.collect::<Result<Vec<_>>>()?;
    files.push(dirs.config().join("storage.yaml"));
    let mut applier = Applier::new(admin.clone());
    for file in files {
        let applied = async { applier.apply_all(documents(&fs::read_to_string(&file)?)?).await };
        applied.await.with_context(|| format!("cannot apply {}", file.display()))?;
    }
    let api_port =
        url::Url::parse(&endpoint.server)?.port().context("the API server has no port")?;
    let inputs = Inputs {
        sandbox: layout.root.clone(),
        parts: dirs.parts.clone(),
        config: dirs.config(),
        storage: dirs.storage.clone(),
        cluster: Cluster { api_port, count: dirs.count },
    };
    let args = launch::arguments(PROCESS, &inputs);
    Spec { name: PROCESS.to_owned(), program: reprieve.to_owned(), args }.start(&layout.root)
}

/// Whether every node accepts Pods with volumes.
pub async fn is_ready(admin: &Client, count: u8) -> bool {
    for index in 0..count {
        let drivers = Api::<CSINode>::all(admin.clone()).get(&node_name(index)).await;
        if !drivers.is_ok_and(|node| serde_json::json!(node)["spec"]["drivers"][0].is_object()) {
            return false;
        }
    }
    nodes_are_ready(admin, count.into()).await
}
