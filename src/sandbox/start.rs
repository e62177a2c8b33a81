//! The start of a bare cluster.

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
use super::process::Process;
use super::process::watchdog::{self, Watchdog};
use super::progress::skipped;
use super::wait::{is_ready, nodes_are_ready, port_was_taken, tls, wait_until};

/// How often a start is tried when another program took a port meanwhile.
const ATTEMPTS: u32 = 5;

async fn start(options: Options) -> Result<Sandbox> {
    tls();
    let Options { dir, reprieve, nodes, name, static_manifests, progress } = options;
    let binaries = tokio::task::spawn_blocking(move || binaries::locate(progress))
        .await
        .context("the search for the control plane panicked")??;

    let layout = Layout { root: create_folder(dir)? };
    // First of all, so that whatever happens from here on leaves nothing.
    watchdog::mark(&layout.root)?;
    let watchdog = match Watchdog::start(&reprieve, &layout.root) {
        Ok(watchdog) => watchdog,
        Err(error) => {
            let _ = watchdog::end(&layout.root);
            return Err(error);
        }
    };

    layout.create()?;
    let authority = components::write_pki(&layout)?;
    if let Some(folder) = static_manifests {
        manifests::write(&layout, &folder)?;
    }

    let step = progress.step("starting etcd and kube-apiserver");
    let egress = egress::start(&reprieve, &layout)?;
    let (processes, endpoint, admin) =
        start_api_server(&binaries, &layout, &authority, &name).await?;
    let mut sandbox = Sandbox {
        layout,
        binaries,
        reprieve,
        progress,
        authority,
        endpoint,
        admin,
        nodes,
        egress,
        processes,
        watchdog: Some(watchdog),
    };
    step.done("kube-apiserver is ready");

    let step = progress.step("starting controllers, scheduler and nodes");
    start_rest(&mut sandbox, nodes).await?;
    step.done(&format!("{nodes} nodes are ready"));
    Ok(sandbox)
}

/// The folder, new or empty, absolute, and closed to others: it holds keys.
fn create_folder(dir: Option<PathBuf>) -> Result<PathBuf> {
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
                bail!("{} is not empty: a sandbox needs a folder of its own", dir.display());
            }
        }
        created => created.with_context(context)?,
    }
    dir.canonicalize().with_context(context)
}

type Started = (Vec<(Program, Process)>, Endpoint, kube::Client);

/// etcd and the API server, on ports that nobody took in between.
async fn start_api_server(
    binaries: &Binaries,
    layout: &Layout,
    authority: &Authority,
    name: &str,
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
        // The API server waits for etcd by itself.
        for program in [Program::Etcd, Program::ApiServer] {
            let spec = components::spec(program, binaries, layout, ports);
            processes.push((program, spec.start(&layout.root)?));
        }
        let admin = kubeconfig::client(&layout.admin()).await?;
        match wait_until("kube-apiserver", &mut processes, || is_ready(&admin)).await {
            Ok(()) => return Ok((processes, endpoint, admin)),
            Err(error) if attempt < ATTEMPTS && port_was_taken(&processes) => {
                tracing::debug!(%error, "a port was taken; once more with others");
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

/// The components that need an API server, and the nodes.
async fn start_rest(sandbox: &mut Sandbox, nodes: usize) -> Result<()> {
    let admin = sandbox.admin();
    bind_kwok(&admin).await?;
    // The ports are the API server's alone, which the kubeconfigs know by now.
    let ports = Ports { etcd: 0, etcd_http: 0, etcd_peer: 0, api_server: 0 };
    for program in [Program::ControllerManager, Program::Scheduler, Program::Kwok] {
        let spec = components::spec(program, &sandbox.binaries, &sandbox.layout, ports);
        sandbox.processes.push((program, spec.start(&sandbox.layout.root)?));
    }
    for i in 0..nodes {
        let node = node(i)?;
        Api::<Node>::all(admin.clone())
            .create(&PostParams::default(), &node)
            .await
            .context("cannot create a node")?;
    }
    let all = &mut sandbox.processes;
    wait_until("the nodes", all, || nodes_are_ready(&admin, nodes)).await?;
    // kube-controller-manager makes it; until then the API server takes no pods.
    let accounts: Api<ServiceAccount> = Api::namespaced(admin.clone(), "default");
    wait_until("the service account default", all, || async {
        matches!(accounts.get_opt("default").await, Ok(Some(_)))
    })
    .await
}

/// kwok acts as kubelets, drains and more; a sandbox need not weigh its rights.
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
        .context("cannot give kwok its rights")?;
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
    /// Starts a bare cluster: etcd, API server, controllers, scheduler, and kwok with its nodes.
    /// Ready when this returns: the nodes are, and the namespace `default` takes pods.
    ///
    /// Builds the programs first where they were never built, which takes minutes.
    ///
    /// # Errors
    /// See [`binaries::locate`]; the folder is not empty; a component does not start, with the
    /// last lines of its log. Nothing is left then.
    pub async fn start(options: Options) -> Result<Self> {
        start(options).await
    }

    /// As [`Sandbox::start`], for tests: where no sandbox can start (neither programs nor Go), says
    /// so on standard error, past the harness, and gives nothing: the test is skipped.
    ///
    /// # Panics
    /// It should start, and does not.
    pub async fn for_test(reprieve: &str) -> Option<Self> {
        Self::for_test_with(Options::new(reprieve)).await
    }

    /// As [`Sandbox::for_test`], with options.
    ///
    /// # Panics
    /// It should start, and does not.
    pub async fn for_test_with(options: Options) -> Option<Self> {
        if let Some(reason) = binaries::unavailable() {
            skipped(&reason);
            return None;
        }
        match Self::start(options).await {
            Ok(sandbox) => Some(sandbox),
            Err(error) => panic!("the sandbox does not start: {error:#}"),
        }
    }
}
