//! Backs up and restores a fleet with its data on the real node, with Reprieve and then with Velero. Both use the
//! node's S3 server. The clock stops when every workload is ready, and the files are compared afterwards.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use reprieve::kinds::Backup;
use reprieve::kinds::names::OPERATOR_USER;
use reprieve::sandbox::{Options, RealNode, Sandbox};
use serde_json::{Value, json};

use crate::common::fleet::name;
use crate::common::{Count, REPRIEVE, STEP_TIMEOUT, get, patch, post, status_when};
use crate::tools::run_checked;
use crate::{Args, chart, files, meter, velero};

/// The jobs that each tool runs, in this order.
const JOBS: [&str; 3] = ["First copy", "Nightly copy", "Restore"];

/// The settings that `init` chooses for the node's S3 server.
fn values_of_init() -> Value {
    let checksum = json!({"name": "AWS_CHECKSUM_ALGORITHM", "value": "crc64nvme"});
    let unsigned = json!({"name": "AWS_UNSIGNED_PAYLOAD", "value": "true"});
    json!({"data": {"keepLastSnapshot": true}, "extraEnv": [checksum, unsigned]})
}

pub struct Fleet {
    pub sandbox: Sandbox,
    pub namespaces: Vec<String>,
    profiles: Option<PathBuf>,
    ended_backups: Count,
}

impl Fleet {
    /// Installs Reprieve on a real node, and creates Sites that each have a Pod with an empty volume.
    pub async fn start(args: &Args, sites: usize, previous: Option<&PathBuf>) -> Result<Self> {
        if let Some(reason) = RealNode::default().unavailable() {
            bail!("{reason}");
        }
        args.cpu.as_ref().map(fs::create_dir_all).transpose()?;

        // The node takes the pinned Kubernetes once that is built.
        reprieve::sandbox::binaries::locate(reprieve::sandbox::Progress::Visible)?;
        let mut node = RealNode::default();
        node.operator = Some(previous.unwrap_or(&args.operator).clone());
        let sandbox =
            Sandbox::start_with_real_node(Options::new(env!("CARGO_BIN_EXE_reprieve")), node)
                .await?;
        let more = args.set.as_ref().map(|values| format!(",{values}")).unwrap_or_default();
        let values = match previous {
            Some(_) => "--set=data.movers=16".to_owned(),
            None => format!("--set-json={}", values_of_init()),
        };
        sandbox.install_chart(&[&values, &format!("--set=data.enabled=true{more}")]).await?;
        // Each restore begins with the loss of all workloads and their disks.
        let off = json!({"spec": {"breaker": {"mode": "Off"}, "recycleBin": {"keepSeconds": 0}}});
        patch(&sandbox.admin(), format!("{REPRIEVE}/deletionpolicies/default"), off).await?;

        let ended_backups = Count::start(&sandbox.admin(), Backup::has_ended);
        let fleet = Self {
            sandbox,
            ended_backups,
            namespaces: (0..sites).map(name).collect(),
            profiles: args.cpu.clone(),
        };
        for site in &fleet.namespaces {
            let spec = json!({
                "id": site, "tenant": {"name": site}, "data": {"store": true},
                "backup": {"schedule": "none", "suspend": true},
            });
            fleet.create("Site", site, spec).await?;
            let path = format!("{REPRIEVE}/sites/{site}");
            status_when(&fleet.sandbox.admin(), &path, |it| it["state"] == "Active").await?;
        }
        fleet.deploy().await?;
        Ok(fleet)
    }

    /// Runs the [`JOBS`] with one tool, and returns their seconds. Every tool gets the same files.
    pub async fn run_jobs(
        &self,
        tool: &str,
        back_up: impl AsyncFn(&str) -> Result<()>,
        restore: Option<impl Future<Output = Result<()>>>,
    ) -> Result<Vec<f64>> {
        self.write_new_files(100).await?;
        let mut times = vec![self.measure(&format!("{tool} first copy"), back_up("first")).await?];

        self.change_files(1).await?;
        times.push(self.measure(&format!("{tool} nightly copy"), back_up("nightly")).await?);

        if let Some(restore) = restore {
            times.push(self.lose_and_restore(tool, restore).await?);
        }
        Ok(times)
    }

    /// Measures a job, once the clones of the previous one are deleted.
    async fn measure(&self, name: &str, job: impl Future<Output = Result<()>>) -> Result<f64> {
        self.until_volumes(self.namespaces.len()).await?;
        let mut audit = self.sandbox.audit_from_now()?;
        let seconds = meter::measure(name, self.profiles.as_deref(), job).await?;

        // The requests include the cleanup, but not the renewals of the Leases.
        self.until_volumes(self.namespaces.len()).await?;
        let mut own = audit.read()?;
        own.retain(|it| it.user.name == OPERATOR_USER && it.resource != "leases" && !it.dry_run);
        let writes = own.iter().filter(|it| it.is_write()).count();
        if writes > 0 {
            println!("    The operator's requests: {writes} writes, {} reads", own.len() - writes);
        }
        Ok(seconds)
    }

    async fn until_volumes(&self, at_most: usize) -> Result<()> {
        let started = Instant::now();
        while fs::read_dir(self.volumes()?)?.count() > at_most {
            ensure!(started.elapsed() < STEP_TIMEOUT, "the volumes were not deleted");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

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

    pub async fn write_new_files(&self, mebibytes: usize) -> Result<()> {
        for (namespace, seed) in self.namespaces.iter().zip(0..) {
            let volume = self.volume(namespace).await?;
            for old in fs::read_dir(&volume)? {
                let old = old?.path();
                if old.is_dir() { fs::remove_dir_all(old)? } else { fs::remove_file(old)? }
            }

            files::mixed(&volume, mebibytes, seed)?;
        }
        Ok(())
    }

    pub async fn change_files(&self, night: u64) -> Result<()> {
        for (namespace, seed) in self.namespaces.iter().zip(night << 32..) {
            files::change_one_percent(&self.volume(namespace).await?, seed)?;
        }
        Ok(())
    }

    /// Backs up Sites with Reprieve, and waits until all copies are verified.
    pub async fn back_up(&self, sites: &[String], round: &str) -> Result<()> {
        let ended = &self.ended_backups;
        let earlier = ended.now();
        for site in sites {
            let spec = json!({"siteRef": {"name": site}});
            self.create("Backup", &format!("{site}-{round}"), spec).await?;
        }
        // A watch costs the API server less than polling each Backup.
        ended.reaches(earlier + sites.len()).await?;
        for site in sites {
            self.expect(&format!("backups/{site}-{round}"), "DataStored").await?;
        }
        Ok(())
    }

    pub async fn restore(&self) -> Result<()> {
        let nightly = |site: &String| json!({"name": format!("{site}-nightly")});
        let refs: Vec<Value> = self.namespaces.iter().map(nightly).collect();
        self.create("Restore", "fleet", json!({"source": {"backupRefs": refs}})).await?;
        self.expect("restores/fleet", "Succeeded").await
    }

    pub async fn until_ready(&self) -> Result<()> {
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
    pub async fn lose_and_restore(
        &self,
        tool: &str,
        restore: impl Future<Output = Result<()>>,
    ) -> Result<f64> {
        let digests = self.digests().await?;
        for namespace in &self.namespaces {
            self.kubectl(&format!("delete deployment files -n {namespace}"));
        }
        for namespace in &self.namespaces {
            // The operator retains the volume of a PVC that is deleted while a Pod uses it.
            self.kubectl(&format!("delete pods --all -n {namespace}"));
            self.kubectl(&format!("delete pvc files -n {namespace} --wait=false"));
        }
        self.until_volumes(0).await?;

        let job = async {
            restore.await?;
            self.until_ready().await
        };
        let took = self.measure(&format!("{tool} restore"), job).await?;
        ensure!(self.digests().await? == digests, "the files differ");
        Ok(took)
    }

    pub async fn digests(&self) -> Result<Vec<String>> {
        let mut all = vec![];
        for namespace in &self.namespaces {
            all.push(format!("{:?}", files::digest(&self.volume(namespace).await?)?));
        }
        Ok(all)
    }

    /// Waits for the backups that follow a recovery.
    pub async fn until_backups_end(&self) -> Result<()> {
        let all = get(&self.sandbox.admin(), &format!("{REPRIEVE}/backups")).await?;
        self.ended_backups.reaches(all["items"].as_array().map_or(0, Vec::len)).await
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
    let programs = (!args.alone).then(velero::build).transpose()?;
    println!("{} Sites of 100 MiB:", args.sites);
    if let Some(previous) = &args.previous {
        let fleet = Fleet::start(args, args.sites, Some(previous)).await?;
        let back_up = async |round: &str| fleet.back_up(&fleet.namespaces, round).await;
        fleet.run_jobs("Previous", back_up, (!args.no_restore).then(|| fleet.restore())).await?;
        fleet.sandbox.stop()?;
    }

    let fleet = Fleet::start(args, args.sites, None).await?;
    let idle = fleet.operator_mebibytes()?;
    let back_up = async |round: &str| fleet.back_up(&fleet.namespaces, round).await;
    let own =
        fleet.run_jobs("Reprieve", back_up, (!args.no_restore).then(|| fleet.restore())).await?;
    let peak = fleet.operator_mebibytes()?;
    println!("  Operator memory: {idle} MiB before, {peak} MiB at most");

    if let Some(programs) = programs {
        fleet.kubectl("scale deployment reprieve reprieve-gateway -n reprieve-system --replicas=0");
        let other = velero::run_jobs(&fleet, &programs, !args.no_restore).await?;
        let rows: Vec<_> = (0..own.len()).map(|job| (JOBS[job], own[job], other[job])).collect();
        for (job, own, other) in &rows {
            println!("  {job}: {:.2} times as fast as Velero", other / own);
        }

        if let Some(file) = &args.chart {
            let title =
                format!("{} Sites with 100 MiB of files each (shorter is faster)", args.sites);
            fs::write(file, chart::draw(&title, &rows))?;
        }
    }
    fleet.sandbox.stop()
}

pub async fn many_volumes(args: &Args) -> Result<()> {
    let fleet = Fleet::start(args, 100, None).await?;
    println!("100 Sites of 1 MiB:");
    fleet.write_new_files(1).await?;
    // The node has room for 110 Pods, which the movers need.
    for namespace in &fleet.namespaces {
        let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments/files");
        patch(&fleet.sandbox.admin(), path, json!({"spec": {"replicas": 0}})).await?;
    }
    fleet.kubectl("delete pods --all-namespaces --selector=app=files --ignore-not-found");
    fleet.measure("First copy of 100", fleet.back_up(&fleet.namespaces, "first")).await?;

    let mut times = vec![];
    for count in [10, 100] {
        fleet.change_files(count as u64).await?;
        let round = format!("nightly-{count}");
        let job = fleet.back_up(&fleet.namespaces[..count], &round);
        times.push(fleet.measure(&format!("Nightly copy of {count}"), job).await?);
    }
    println!("  100 volumes take {:.1} times as long as 10", times[1] / times[0]);
    fleet.sandbox.stop()
}
