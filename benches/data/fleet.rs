//! Backs up and restores a fleet with its data on the real node, with Reprieve and then with Velero. Both use the
//! node's S3 server. The clock stops when every workload is ready, and the files are compared afterwards.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use reprieve::sandbox::{Options, RealNode, Sandbox};
use serde_json::{Value, json};

use crate::common::fleet::name;
use crate::common::{REPRIEVE, STEP_TIMEOUT, get, post, status_when};
use crate::tools::run_checked;
use crate::{Args, files, velero};

/// Each tool takes two backups, and all files are new in both. Only the first creates the repositories.
pub const BACKUPS: [&str; 2] = ["first", "second"];

/// The seconds that Reprieve has needed.
pub struct Times {
    pub backups: Vec<f64>,
    pub restore: Option<f64>,
}

pub struct Fleet {
    pub sandbox: Sandbox,
    pub namespaces: Vec<String>,
    digests: Vec<Vec<u8>>,
    next_seed: u64,
}

impl Fleet {
    pub fn kubectl(&self, args: &str) -> String {
        let mut kubectl =
            self.sandbox.command(self.sandbox.kubectl(), &self.sandbox.admin_kubeconfig());
        run_checked(kubectl.args(args.split(' ')))
    }

    /// Creates a Deployment with a volume in each namespace.
    async fn deploy(&self) -> Result<()> {
        let (client, labels) = (self.sandbox.admin(), json!({"app": "files"}));
        for namespace in &self.namespaces {
            let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
            let claim = json!({"metadata": {"name": "files"}, "spec": spec});
            post(&client, format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims"), claim)
                .await?;
            let pod = json!({
                "terminationGracePeriodSeconds": 1,
                "volumes": [{"name": "files", "persistentVolumeClaim": {"claimName": "files"}}],
                "containers": [{
                    "name": "app", "image": "postgres:sandbox", "command": ["sleep", "1000000"],
                    "volumeMounts": [{"name": "files", "mountPath": "/files"}],
                }],
            });
            let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
            let deployment = json!({"metadata": {"name": "files"}, "spec": spec});
            post(&client, format!("/apis/apps/v1/namespaces/{namespace}/deployments"), deployment)
                .await?;
        }
        self.until_ready().await
    }

    /// Gives each volume 100 MiB of files that no backup has.
    pub async fn write_new_files(&mut self) -> Result<()> {
        self.digests.clear();
        for namespace in &self.namespaces {
            let volume = self.volume(namespace).await?;
            for old in fs::read_dir(&volume)? {
                let old = old?.path();
                if old.is_dir() { fs::remove_dir_all(old)? } else { fs::remove_file(old)? }
            }

            files::mixed(&volume, 100, self.next_seed)?;
            self.next_seed += 1;
            self.digests.push(files::digest(&volume)?);
        }
        rustix::fs::sync();
        Ok(())
    }

    /// Backs up every Site with Reprieve, and returns the seconds until all copies are verified.
    async fn back_up(&self, round: &str) -> Result<f64> {
        let started = Instant::now();
        for site in &self.namespaces {
            let spec = json!({"siteRef": {"name": site}});
            self.create("Backup", &format!("{site}-{round}"), spec).await?;
        }
        for site in &self.namespaces {
            self.expect(&format!("backups/{site}-{round}"), "DataStored").await?;
        }
        Ok(started.elapsed().as_secs_f64())
    }

    async fn restore(&self) -> Result<()> {
        let second = |site: &String| json!({"name": format!("{site}-second")});
        let refs: Vec<Value> = self.namespaces.iter().map(second).collect();
        self.create("Restore", "fleet", json!({"source": {"backupRefs": refs}})).await?;
        self.expect("restores/fleet", "Succeeded").await
    }

    async fn until_ready(&self) -> Result<()> {
        for namespace in &self.namespaces {
            let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments/files");
            status_when(&self.sandbox.admin(), &path, |status| status["readyReplicas"] == 1)
                .await?;
        }
        Ok(())
    }

    fn volumes(&self) -> Result<PathBuf> {
        Ok(self.sandbox.storage_dir().context("no real node")?.join("disks/volumes"))
    }

    async fn volume(&self, namespace: &str) -> Result<PathBuf> {
        let client = self.sandbox.admin();
        let claim =
            get(&client, &format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/files"))
                .await?;
        let name = claim["spec"]["volumeName"].as_str().context("the PVC is not bound")?;
        let volume = get(&client, &format!("/api/v1/persistentvolumes/{name}")).await?;
        let handle = volume["spec"]["csi"]["volumeHandle"].as_str().context("no handle")?;
        Ok(self.volumes()?.join(handle).join("data"))
    }

    /// Deletes the workloads and their volumes, runs a restore, and returns its seconds.
    pub async fn lose_and_restore(&self, restore: impl Future<Output = Result<()>>) -> Result<f64> {
        for namespace in &self.namespaces {
            self.kubectl(&format!("delete deployment files -n {namespace}"));
        }
        for namespace in &self.namespaces {
            // The operator retains the volume of a PVC that is deleted while a Pod uses it.
            self.kubectl(&format!("delete pods --all -n {namespace}"));
            self.kubectl(&format!("delete pvc files -n {namespace} --wait=false"));
        }
        let started = Instant::now();
        while fs::read_dir(self.volumes()?)?.count() > 0 {
            ensure!(started.elapsed() < STEP_TIMEOUT, "the volumes were not deleted");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        rustix::fs::sync();
        let started = Instant::now();
        restore.await?;
        self.until_ready().await?;
        let took = started.elapsed().as_secs_f64();
        for (namespace, digest) in self.namespaces.iter().zip(&self.digests) {
            ensure!(
                files::digest(&self.volume(namespace).await?)? == *digest,
                "the files of {namespace} differ"
            );
        }
        Ok(took)
    }

    async fn create(&self, kind: &str, name: &str, spec: Value) -> Result<()> {
        let object = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        post(&self.sandbox.admin(), format!("{REPRIEVE}/{}s", kind.to_lowercase()), object).await
    }

    async fn expect(&self, object: &str, condition: &str) -> Result<()> {
        let has_ended = |status: &Value| status["completionTime"].is_string();
        let status =
            status_when(&self.sandbox.admin(), &format!("{REPRIEVE}/{object}"), has_ended).await?;
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        ensure!(
            conditions.any(|it| it["type"] == condition && it["status"] == "True"),
            "{object}: {status}"
        );
        Ok(())
    }

    /// Returns the operator's peak memory in MiB. Its Pod is the only one with the argument `run`.
    fn operator_mebibytes(&self) -> Result<u64> {
        for process in fs::read_dir("/proc")?.flatten().map(|entry| entry.path()) {
            if fs::read(process.join("cmdline")).is_ok_and(|it| it.starts_with(b"/reprieve\0run\0"))
            {
                return crate::movers::peak_mebibytes(&process);
            }
        }
        bail!("the operator is not running")
    }
}

pub async fn compare(args: &Args) -> Result<()> {
    let sites = args.sites;
    if let Some(reason) = RealNode::default().unavailable() {
        bail!("{reason}");
    }
    let programs = (!args.alone).then(velero::build).transpose()?;
    let options = Options::new(&args.operator);
    let sandbox = Sandbox::start_with_real_node(options, RealNode::default()).await?;
    let more = args.set.as_ref().map(|values| format!(",{values}")).unwrap_or_default();
    sandbox.install_chart(&[&format!("--set=data.enabled=true{more}")]).await?;
    let client = sandbox.admin();
    let mut fleet = Fleet {
        sandbox,
        namespaces: (0..sites).map(name).collect(),
        digests: vec![],
        next_seed: 0,
    };
    for site in &fleet.namespaces {
        fleet
            .create(
                "Site",
                site,
                json!({"id": site, "tenant": {"name": site}, "data": {"store": true}}),
            )
            .await?;
        status_when(&client, &format!("{REPRIEVE}/sites/{site}"), |status| {
            status["state"] == "Active"
        })
        .await?;
    }
    fleet.deploy().await?;

    println!("{sites} Sites of 100 MiB:");
    let idle = fleet.operator_mebibytes()?;
    let mut own = Times { backups: vec![], restore: None };
    for round in BACKUPS {
        fleet.write_new_files().await?;
        let took = fleet.back_up(round).await?;
        println!("  Reprieve: {round} backup {took:.0} s");
        own.backups.push(took);
    }
    if !args.no_restore {
        let took = fleet.lose_and_restore(fleet.restore()).await?;
        println!("  Reprieve: restore {took:.0} s");
        own.restore = Some(took);
    }
    let peak = fleet.operator_mebibytes()?;
    println!("  Reprieve: operator memory {idle} MiB before, {peak} MiB at most");

    if let Some(programs) = programs {
        fleet.kubectl("scale deployment reprieve reprieve-gateway -n reprieve-system --replicas=0");
        velero::compare(&mut fleet, &programs, &own).await?;
    }
    fleet.sandbox.stop()
}
