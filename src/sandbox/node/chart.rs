//! Installs Reprieve on the real node as `docs/install.md` describes: the Secrets, then the Helm
//! chart.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::options::{ADDRESS, Directories};
use crate::kinds::names::OPERATOR_NAMESPACE;
use crate::sandbox::apply::Applier;
use crate::sandbox::certs::write_private;
use crate::sandbox::cluster::Sandbox;
use crate::sandbox::install::finish;
use crate::sandbox::process::output;
use crate::store::generate;

impl Sandbox {
    /// Installs the Helm chart on the real node, with an image of this sandbox's `reprieve` binary
    /// and the sandbox's default policy. Backups are encrypted, signed and stored in the node's S3
    /// server. `helm_args` are added to `helm install`. Returns once the operator's Pod is ready.
    ///
    /// # Errors
    /// Fails if the sandbox has no real node, or if Helm fails.
    pub async fn install_chart(&self, helm_args: &[&str]) -> Result<()> {
        let dirs = self.node_directories()?;
        let step = self.progress.step("installing the Helm chart");
        let identity = key(&dirs.storage, "identity.txt", || Ok(generate::identity()))?;
        let signing = key(&dirs.storage, "signing.pem", || Ok(generate::signing_key()?))?;
        let store = json!({
            "AWS_ENDPOINT": format!("http://{ADDRESS}:8333"), "AWS_ALLOW_HTTP": "true",
            "AWS_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": "sandbox", "AWS_SECRET_ACCESS_KEY": "not-a-secret",
        });
        let objects = vec![
            json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": OPERATOR_NAMESPACE } }),
            secret("reprieve-store", &store),
            secret("reprieve-keys", &json!({ "identity.txt": identity, "signing.pem": signing })),
        ];
        Applier::new(self.admin()).apply_all(objects).await?;
        let mut helm = self.helm()?;
        helm.args(["install", "reprieve", "--namespace", OPERATOR_NAMESPACE, "--wait"]);
        helm.arg(dirs.checkout.join("charts/reprieve"));
        helm.arg("--values").arg(dirs.config().join("values.yaml"));
        helm.args(helm_args);
        tokio::task::spawn_blocking(move || output(&mut helm)).await??;
        finish(&self.admin()).await?;
        step.done("the operator is ready");
        Ok(())
    }

    /// Returns a Helm command for this cluster.
    ///
    /// # Errors
    /// Fails if the sandbox has no real node.
    pub fn helm(&self) -> Result<Command> {
        let helm = self.node_directories()?.parts.join("conda/bin/helm");
        Ok(self.command(helm, &self.admin_kubeconfig()))
    }

    /// Returns the real node's storage directory. See [`RealNode::storage`](crate::sandbox::RealNode::storage).
    pub fn storage_dir(&self) -> Option<PathBuf> {
        self.real_node.as_ref().map(|dirs| dirs.storage.clone())
    }

    fn node_directories(&self) -> Result<&Directories> {
        self.real_node.as_ref().context("this sandbox was not started with a real node")
    }
}

/// Reads a key from the storage directory, and creates it first if necessary. A second cluster on
/// the same storage can then read the backups.
fn key(storage: &Path, name: &str, create: impl FnOnce() -> Result<String>) -> Result<String> {
    let file = storage.join("keys").join(name);
    if !file.exists() {
        write_private(&file, &create()?)?;
    }
    fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
}

fn secret(name: &str, data: &Value) -> Value {
    let metadata = json!({ "name": name, "namespace": OPERATOR_NAMESPACE });
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data })
}
