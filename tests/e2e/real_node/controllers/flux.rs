//! Runs Flux's kustomize-controller. A loopback server stands in for Git and source-controller.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::process::Child;
use std::sync::Arc;

use flate2::Compression;
use flate2::write::GzEncoder;
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::net::TcpListener;

use crate::real_node::stage::Stage;
use crate::support::user::{User, condition, grant};
use crate::tools::{go_program, go_source};

const MODULE: &str = "github.com/fluxcd/kustomize-controller";
const SOURCES: [(&str, &str); 4] = [
    ("Bucket", "buckets"),
    ("ExternalArtifact", "externalartifacts"),
    ("GitRepository", "gitrepositories"),
    ("OCIRepository", "ocirepositories"),
];
/// The interval is shorter than any Pod takes to stop, so that syncs hit every swap.
const KUSTOMIZATION: &str = "
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: tenants, namespace: default}
spec: {sourceRef: {kind: GitRepository, name: tenants}, interval: 4s, timeout: 1m, prune: true}
";

pub const USER: &str = "system:serviceaccount:flux-system:kustomize-controller";

/// The content of a repository, by path.
pub type Files = BTreeMap<String, String>;

pub struct Flux {
    admin: User,
    controller: Child,
    server: SocketAddr,
    artifacts: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
}

impl Flux {
    /// Starts Flux with the Kustomization that [`Self::commit`] feeds.
    pub async fn start(stage: &Stage) -> Self {
        let flux = Self::bare(stage).await;
        stage.admin.apply(KUSTOMIZATION).expect_ok();
        flux
    }

    pub async fn bare(stage: &Stage) -> Self {
        let program = go_program("kustomize-controller", MODULE, "").expect("build Flux");
        let admin = stage.admin.clone();
        let crds = go_source("kustomize-controller", MODULE).join("config/crd/bases");
        admin.run(&["apply", "--server-side", "-f", &crds.to_string_lossy()], "").expect_ok();
        for (kind, plural) in SOURCES {
            admin.create(&source_crd(kind, plural)).expect_ok();
        }
        admin.kubectl("wait --for=condition=Established crd --all").expect_ok();

        let artifacts: Arc<Mutex<BTreeMap<String, Vec<u8>>>> = Arc::default();
        let served = artifacts.clone();
        let routes = axum::Router::new().fallback(move |uri: axum::http::Uri| {
            std::future::ready(served.lock().get(&uri.path()[1..]).cloned().unwrap_or_default())
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen");
        let server = listener.local_addr().expect("an address");
        tokio::spawn(axum::serve(listener, routes).into_future());

        admin.kubectl("create namespace flux-system").expect_ok();
        admin.kubectl("create serviceaccount kustomize-controller -n flux-system").expect_ok();
        grant(&stage.sandbox, USER, "cluster-admin");
        let kubeconfig =
            stage.sandbox.service_account_kubeconfig("flux-system", "kustomize-controller");
        let kubeconfig = kubeconfig.await.expect("a kubeconfig");
        let log = File::create(stage.sandbox.dir().join("logs/flux.log")).expect("create the log");
        let mut command = stage.sandbox.command(program, &kubeconfig);
        command.args(["--metrics-addr=0", "--health-addr=0", "--no-remote-bases"]).stderr(log);
        command.arg("--requeue-dependency=2s");
        Self { admin, controller: command.spawn().expect("start Flux"), server, artifacts }
    }

    /// Replaces the content of the repository, and returns once Flux has applied it.
    pub fn commit(&self, manifests: &str) {
        let files = [("tenants.yaml".to_owned(), manifests.to_owned())].into();
        let revision = self.publish("default", "tenants", &files);
        self.admin.wait_until("kustomization tenants", "the commit", |live| {
            live["status"]["lastAppliedRevision"] == revision
                && condition(live, "Ready").starts_with("True")
        });
    }

    /// Replaces the content of a GitRepository, and returns its revision.
    pub fn publish(&self, namespace: &str, name: &str, files: &Files) -> String {
        let archive = pack(files);
        let hex: String =
            Sha256::digest(&archive).iter().map(|byte| format!("{byte:02x}")).collect();
        let digest = format!("sha256:{hex}");
        let revision = format!("main@{digest}");
        let url = format!("http://{}/{hex}", self.server);
        self.artifacts.lock().insert(hex, archive);

        let repository = json!({
            "apiVersion": "source.toolkit.fluxcd.io/v1", "kind": "GitRepository",
            "metadata": {"name": name, "namespace": namespace},
            "spec": {"url": url, "interval": "1h"},
            "status": {"artifact": {"url": url, "revision": revision, "digest": digest}},
        });
        self.admin.apply(&repository.to_string()).expect_ok();
        revision
    }
}

impl Drop for Flux {
    fn drop(&mut self) {
        _ = self.controller.kill();
        _ = self.controller.wait();
    }
}

fn pack(files: &Files) -> Vec<u8> {
    let mut archive = tar::Builder::new(GzEncoder::new(vec![], Compression::fast()));
    for (path, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(text.len() as u64);
        archive.append_data(&mut header, path, text.as_bytes()).expect("add the file");
    }
    archive.into_inner().and_then(GzEncoder::finish).expect("finish the archive")
}

fn source_crd(kind: &str, plural: &str) -> Value {
    let group = "source.toolkit.fluxcd.io";
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [
                {"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}},
            ],
        },
    })
}
