//! Starts a cluster without Reprieve.

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context as _, Result, bail};
use k8s_openapi::api::core::v1::{Node, ServiceAccount};
use k8s_openapi::api::rbac::v1::ClusterRoleBinding;
use kube::api::{Api, PostParams};
use serde_json::json;

use super::binaries::{self, Binaries, Program};
use super::certs::Authority;
use super::cluster::{Options, Sandbox};
use super::components::{self, KWOK_USER, Ports, egress};
use super::kubeconfig::{self, Endpoint};
use super::layout::Layout;
use super::manifests;
use super::node::options::RealNode;
use super::node::setup;
use super::process::Process;
use super::process::watchdog::{self, Watchdog};
use super::progress::Progress;
use super::wait::{
    install_tls_provider, is_ready, nodes_are_ready, port_was_taken, wait_for_process, wait_until,
};

/// The number of start attempts if another process takes a port.
const ATTEMPTS: u32 = 5;

async fn start(
    options: Options,
    real_node: Option<RealNode>,
    binaries: impl FnOnce(Progress) -> Result<Binaries> + Send + 'static,
) -> Result<Sandbox> {
    binaries::system::check()?;
    install_tls_provider();
    let Options { dir, reprieve, nodes, name, static_manifests, progress } = options;
    let locate = move || {
        let real_node =
            real_node.map(|node| anyhow::Ok((setup::locate(&node)?, node))).transpose()?;
        anyhow::Ok((binaries(progress)?, real_node))
    };
    let (binaries, real_node) = tokio::task::spawn_blocking(locate)
        .await
        .context("the task that locates the control plane panicked")??;
    let nodes = real_node.as_ref().map_or(nodes, |(_, node)| node.count.into());

    let layout = Layout { root: create_dir(dir)? };
    // Start the watchdog first, so that it cleans up after any later failure.
    watchdog::mark(&layout.root)?;
    let watchdog = match Watchdog::start(&reprieve, &layout.root) {
        Ok(watchdog) => watchdog,
        Err(error) => {
            let _ = watchdog::clean_up(&layout.root);
            return Err(error);
        }
    };

    layout.create()?;
    let authority = components::write_pki(&layout)?;
    if let Some(folder) = static_manifests {
        manifests::write(&layout, &folder)?;
    }

    let step = progress.step("starting etcd and kube-apiserver");
    egress::configure(&layout)?;
    let real_node = real_node
        .map(|(parts, node)| setup::prepare(&node, parts, &layout, &reprieve))
        .transpose()?;
    let extra_flags = real_node.as_ref().map(|_| components::for_real_node()).unwrap_or_default();
    let (processes, endpoint, admin) =
        start_api_server(&binaries, &layout, &authority, &name, &extra_flags).await?;
    let egress = match &real_node {
        Some(dirs) => {
            setup::write_kubeconfigs(&layout, &authority, &endpoint, dirs.count)?;
            setup::start(dirs, &layout, &reprieve, &admin, &endpoint).await?
        }
        None => egress::start(&reprieve, &layout)?,
    };
    let mut sandbox = Sandbox {
        layout,
        binaries,
        reprieve,
        progress,
        authority,
        endpoint,
        admin,
        nodes,
        real_node,
        egress,
        processes,
        watchdog: Some(watchdog),
    };
    step.done("kube-apiserver is ready");

    let step = progress.step("starting controllers, scheduler and nodes");
    start_rest(&mut sandbox).await?;
    step.done(&if nodes == 1 {
        "the node is ready".to_owned()
    } else {
        format!("{nodes} nodes are ready")
    });
    Ok(sandbox)
}

/// Creates the directory, or checks that it is empty, and returns its absolute path. A new
/// directory is private, because it will contain keys.
fn create_dir(dir: Option<PathBuf>) -> Result<PathBuf> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let dir = dir.unwrap_or_else(|| {
        let (process, n) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        std::env::temp_dir().join(format!("reprieve-sandbox-{process}-{n}"))
    });
    let context = || format!("cannot use {} for a sandbox", dir.display());
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent).with_context(context)?;
    }
    match DirBuilder::new().mode(0o700).create(&dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            if fs::read_dir(&dir).with_context(context)?.next().is_some() {
                bail!("{} is not empty; a sandbox needs an empty directory", dir.display());
            }
        }
        created => created.with_context(context)?,
    }
    dir.canonicalize().with_context(context)
}

type Started = (Vec<(Program, Process)>, Endpoint, kube::Client);

/// Starts etcd and the API server, and retries with new ports if one is taken.
async fn start_api_server(
    binaries: &Binaries,
    layout: &Layout,
    authority: &Authority,
    name: &str,
    extra_flags: &[OsString],
) -> Result<Started> {
    for attempt in 1.. {
        let ports = Ports::free().context("no free ports on loopback")?;
        let endpoint = Endpoint {
            server: format!("https://127.0.0.1:{}", ports.api_server),
            authority: authority.certificate().to_owned(),
            cluster: name.to_owned(),
        };
        components::write_kubeconfigs(layout, authority, &endpoint)?;
        let mut processes = Vec::new();
        // The API server retries until etcd is up.
        for program in [Program::Etcd, Program::ApiServer] {
            let mut spec = components::spec(program, binaries, layout, ports);
            if program == Program::ApiServer {
                spec.args.extend_from_slice(extra_flags);
            }
            processes.push((program, spec.start(&layout.root)?));
        }
        let admin = kubeconfig::client(&layout.admin()).await?;
        match wait_until("kube-apiserver", &mut processes, || is_ready(&admin)).await {
            Ok(()) => return Ok((processes, endpoint, admin)),
            Err(error) if attempt < ATTEMPTS && port_was_taken(&processes) => {
                tracing::debug!(%error, "a port was taken; retrying with new ports");
                for (_, process) in processes {
                    let _ = fs::remove_file(process.log());
                }
                let _ = fs::remove_dir_all(layout.root.join("etcd"));
            }
            Err(error) => return Err(error),
        }
    }
    unreachable!("the last attempt returns")
}

/// Starts the components that need the API server, and creates the nodes.
async fn start_rest(sandbox: &mut Sandbox) -> Result<()> {
    start_component(sandbox, Program::ControllerManager)?;
    start_component(sandbox, Program::Scheduler)?;
    let admin = sandbox.admin();
    if let Some(dirs) = &sandbox.real_node {
        let node = &mut sandbox.egress;
        wait_for_process("the node", node, || setup::is_ready(&admin, dirs.count)).await?;
    } else {
        simulate_nodes(sandbox).await?;
    }
    let all = &mut sandbox.processes;
    // The API server rejects Pods until kube-controller-manager has created this ServiceAccount.
    let accounts: Api<ServiceAccount> = Api::namespaced(admin.clone(), "default");
    wait_until("the default ServiceAccount", all, || async {
        matches!(accounts.get_opt("default").await, Ok(Some(_)))
    })
    .await
}

fn start_component(sandbox: &mut Sandbox, program: Program) -> Result<()> {
    // These components get the API server's port from their kubeconfigs.
    let ports = Ports { etcd: 0, etcd_http: 0, etcd_peer: 0, api_server: 0 };
    let spec = components::spec(program, &sandbox.binaries, &sandbox.layout, ports);
    sandbox.processes.push((program, spec.start(&sandbox.layout.root)?));
    Ok(())
}

async fn simulate_nodes(sandbox: &mut Sandbox) -> Result<()> {
    let (admin, nodes) = (sandbox.admin(), sandbox.nodes);
    bind_kwok(&admin).await?;
    start_component(sandbox, Program::Kwok)?;
    for i in 0..nodes {
        Api::<Node>::all(admin.clone())
            .create(&PostParams::default(), &node(i)?)
            .await
            .context("cannot create a node")?;
    }
    wait_until("the nodes", &mut sandbox.processes, || nodes_are_ready(&admin, nodes)).await
}

/// Makes kwok a cluster admin. It acts as every kubelet, and a sandbox does not need least
/// privilege.
async fn bind_kwok(admin: &kube::Client) -> Result<()> {
    let binding: ClusterRoleBinding = serde_json::from_value(json!({
        "metadata": { "name": "reprieve-sandbox-kwok" },
        "roleRef": {
            "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin",
        },
        "subjects": [{
            "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": KWOK_USER,
        }],
    }))?;
    Api::<ClusterRoleBinding>::all(admin.clone())
        .create(&PostParams::default(), &binding)
        .await
        .context("cannot bind cluster-admin to kwok")?;
    Ok(())
}

fn node(i: usize) -> Result<Node> {
    let name = format!("node-{i}");
    Ok(serde_json::from_value(json!({
        "metadata": {
            "name": name,
            "annotations": { "kwok.x-k8s.io/node": "fake", "node.alpha.kubernetes.io/ttl": "0" },
            "labels": {
                "kubernetes.io/arch": "amd64",
                "kubernetes.io/hostname": name,
                "kubernetes.io/os": "linux",
                "type": "kwok",
            },
        },
    }))?)
}

impl Sandbox {
    /// Starts etcd, the API server, the controller manager, the scheduler and kwok, without
    /// Reprieve. Returns once the nodes are ready and the `default` namespace accepts Pods.
    ///
    /// The first start builds the binaries, which takes minutes.
    ///
    /// # Errors
    /// Fails if [`binaries::locate`] fails, the directory is not empty, or a component does not
    /// start. The error includes the end of that component's log. A failed start leaves nothing
    /// behind.
    pub async fn start(options: Options) -> Result<Self> {
        start(options, None, binaries::locate).await
    }

    /// Like [`Sandbox::start`], with the binaries in this directory. They may be of another Kubernetes
    /// version.
    ///
    /// # Errors
    /// Fails like [`Sandbox::start`].
    pub async fn start_with_binaries(options: Options, directory: PathBuf) -> Result<Self> {
        start(options, None, |_| Ok(Binaries::in_directory(directory))).await
    }

    /// Like [`Sandbox::start`], with any supported Kubernetes version that saves a build.
    pub(super) async fn start_any_version(options: Options) -> Result<Self> {
        start(options, None, binaries::locate_any_version).await
    }

    /// Like [`Sandbox::start`], with real nodes instead of simulated ones, and with any supported Kubernetes
    /// version that saves a build. Pods run, and volumes hold data. [`Options::nodes`] is ignored.
    /// To run the operator on the node, call [`Sandbox::install_chart`].
    ///
    /// # Errors
    /// Also fails for the reason that [`RealNode::unavailable`] returns.
    pub async fn start_with_real_node(options: Options, node: RealNode) -> Result<Self> {
        start(options, Some(node), binaries::locate_any_version).await
    }

    /// Like [`Sandbox::start`], for tests. If neither the binaries nor Go are available, prints the
    /// reason to stderr and returns `None`, so that the test can be skipped. A
    /// [variable](binaries::for_test) makes that a failure instead.
    ///
    /// # Panics
    /// Panics if the prerequisites are met but the start fails.
    pub async fn for_test(reprieve: &str) -> Option<Self> {
        Self::for_test_with(Options::new(reprieve)).await
    }

    /// Like [`Sandbox::for_test`], with options.
    ///
    /// # Panics
    /// Panics if the prerequisites are met but the start fails.
    pub async fn for_test_with(options: Options) -> Option<Self> {
        let found = tokio::task::spawn_blocking(binaries::for_test).await;
        let binaries =
            found.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
        match start(options, None, |_| Ok(binaries)).await {
            Ok(sandbox) => Some(sandbox),
            Err(error) => panic!("cannot start the sandbox: {error:#}"),
        }
    }
}
