//! Runs Velero as a sandbox process, built from the modules pinned in `tools/velero`.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Error, Result, ensure};
use kube::Client;
use reprieve::sandbox::{Process, Sandbox, free_address};
use serde_json::{Value, json};

use crate::common::fleet::name;
use crate::common::{patch, post, status_when};
use crate::s3::S3;
use crate::{start, tools};

const API: &str = "/apis/velero.io/v1/namespaces/velero";

pub struct Settings {
    pub name: &'static str,
    flags: &'static [&'static str],
    excluded: &'static [&'static str],
}

pub const SETTINGS: [Settings; 2] = [
    Settings { name: "defaults", flags: &[], excluded: &[] },
    Settings {
        name: "tuned",
        flags: &crate::common::TUNED_VELERO,
        excluded: &[
            "events",
            "events.events.k8s.io",
            "endpoints",
            "endpointslices",
            "replicasets",
            "pods",
        ],
    },
];

pub struct Velero {
    program: PathBuf,
    plugin: PathBuf,
}

impl Velero {
    pub fn build() -> Result<Self> {
        eprintln!("Building Velero. This takes several minutes unless it is cached.");
        let build = |package| {
            tools::go_program("velero", &format!("github.com/vmware-tanzu/{package}"), "")
                .map_err(Error::msg)
        };
        Ok(Self {
            program: build("velero/cmd/velero")?,
            plugin: build("velero-plugin-for-aws/velero-plugin-for-aws")?,
        })
    }

    pub async fn install(&self, sandbox: &Sandbox, s3: &S3) -> Result<()> {
        let plugins = sandbox.dir().join("plugins");
        fs::create_dir(&plugins)?;
        fs::copy(&self.plugin, plugins.join("aws"))?;
        let mut install = sandbox.command(&self.program, &sandbox.admin_kubeconfig());
        tools::run_checked(install.args(["install", "--crds-only"]));
        // Velero's restores read their image name from this Deployment.
        for args in [
            "create namespace velero",
            "create deployment velero -n velero --replicas=0 --image=example.invalid/velero:1",
        ] {
            tools::run_checked(
                sandbox
                    .command(sandbox.kubectl(), &sandbox.admin_kubeconfig())
                    .args(args.split(' ')),
            );
        }
        let spec = json!({
            "provider": "aws", "default": true, "objectStorage": {"bucket": "backups", "prefix": "velero"},
            "config": {"region": "us-east-1", "s3ForcePathStyle": "true", "s3Url": format!("http://{}", s3.address())},
        });
        create(&sandbox.admin(), "BackupStorageLocation", "default", spec).await.map(drop)
    }

    /// Starts Velero and waits until its bucket is available.
    pub async fn start(&self, sandbox: &Sandbox, s3: &S3, settings: &Settings) -> Result<Process> {
        let mut command = vec![
            format!("KUBECONFIG={}", sandbox.admin_kubeconfig().display()),
            format!("TMPDIR={}", sandbox.dir().display()),
            "VELERO_NAMESPACE=velero".to_owned(),
            self.program.display().to_string(),
            "server".to_owned(),
            "--plugin-dir=plugins".to_owned(),
            format!("--metrics-address={}", free_address()?),
            format!("--profiler-address={}", free_address()?),
        ];
        command.extend(settings.flags.iter().map(ToString::to_string));
        let (client, location) = (sandbox.admin(), format!("{API}/backupstoragelocations/default"));
        patch(&client, location.clone(), json!({"status": null})).await?;
        let process = start(sandbox, s3, "velero", command)?;
        let found = status_when(&client, &location, |status| status["phase"] == "Available");
        let found = tokio::time::timeout(crate::START_TIMEOUT, found).await;
        found.with_context(|| {
            format!("Velero did not start; log tail of {}", process.log_tail(10))
        })??;
        Ok(process)
    }
}

/// Takes one Backup of all Sites, which is Velero's fastest mode.
pub async fn back_up(client: &Client, settings: &Settings, sites: usize) -> Result<()> {
    let namespaces: Vec<String> = (0..sites).map(name).collect();
    let spec = json!({"includedNamespaces": namespaces, "excludedResources": settings.excluded});
    complete(client, "Backup", settings.name, spec).await
}

pub async fn restore(client: &Client, settings: &Settings) -> Result<()> {
    complete(client, "Restore", settings.name, json!({"backupName": settings.name})).await
}

async fn complete(client: &Client, kind: &str, name: &str, spec: Value) -> Result<()> {
    let path = create(client, kind, name, spec).await?;
    let ends = ["Completed", "PartiallyFailed", "Failed", "FailedValidation"];
    let status =
        status_when(client, &path, |status| ends.iter().any(|end| status["phase"] == *end)).await?;
    ensure!(status["phase"] == "Completed", "Velero's {kind} {name}: {status}");
    Ok(())
}

/// Creates a Velero object and returns its API path.
async fn create(client: &Client, kind: &str, name: &str, spec: Value) -> Result<String> {
    let all = format!("{API}/{}s", kind.to_lowercase());
    let object = json!({"apiVersion": "velero.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    post(client, all.clone(), object).await?;
    Ok(format!("{all}/{name}"))
}
