//! Restores a large fleet on simulated nodes, to show how the number of nodes limits it.
//!
//! The operator, the chart's roles, the scheduler and the controllers are real. No byte is moved, because a
//! mover's Pod succeeds after a fixed time, and this program stands in for the provisioner.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::pin::pin;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use futures::TryStreamExt as _;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, ResourceExt as _};
use reprieve::data::NewRepository;
use reprieve::sandbox::{Options, Sandbox};
use reprieve::store::{DataKey, Repository, Store, catalogue, layout};
use serde_json::json;

use crate::common::{Count, fleet, in_parallel, post};
use crate::rollback;
use crate::tools::{helm, run_checked};

const DRIVER: &str = "simulated.example.com";
const VOLUME_BYTES: i64 = 20 << 30;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Args {
    /// Number of Sites in `simulated`. Each has one volume.
    #[arg(long, default_value_t = 775)]
    tenants: usize,
    /// The numbers of nodes that `simulated` compares.
    #[arg(long, value_delimiter = ',', default_value = "50,10")]
    nodes: Vec<usize>,
    /// The time that each simulated mover takes.
    #[arg(long, default_value_t = 40)]
    mover_seconds: u32,
    /// Roll the Sites of `simulated` back after their restore.
    #[arg(long)]
    and_rollback: bool,
}

pub async fn compare(args: &Args, operator: &Path) -> Result<()> {
    let store = tempfile::tempdir()?;
    back_up(args, operator, store.path()).await?;
    invent_copies(store.path()).await?;

    println!("{} Sites, with simulated movers of {} s:", args.tenants, args.mover_seconds);
    let mut times = vec![];
    for nodes in &args.nodes {
        times.push(restore(args, operator, store.path(), *nodes).await?);
    }
    if let [first, .., last] = times[..] {
        println!("  {} nodes are {:.2} times as fast", args.nodes[0], last / first);
    }
    Ok(())
}

/// Starts a cluster with the chart's gateways and roles, and a class with this binding mode.
async fn cluster(operator: &Path, nodes: usize, mode: &str) -> Result<Sandbox> {
    let sandbox = Sandbox::start(Options { nodes, ..Options::new(operator) }).await?;
    sandbox.install().await?;

    let mut helm = Command::new(helm().context("Helm is missing")?);
    helm.args(["template", "reprieve", concat!(env!("CARGO_MANIFEST_DIR"), "/charts/reprieve")]);
    helm.args(["-n=reprieve-system", "--set=store.url=s3://unused,data.enabled=true"]);
    helm.args(["-s=templates/gateway.yaml", "-s=templates/movers.yaml"]);
    let manifests = sandbox.dir().join("movers.yaml");
    std::fs::write(&manifests, run_checked(&mut helm))?;
    let mut kubectl = sandbox.command(sandbox.kubectl(), &sandbox.admin_kubeconfig());
    run_checked(kubectl.args(["apply", "-f"]).arg(manifests));

    let class =
        json!({"metadata": {"name": "cloud"}, "provisioner": DRIVER, "volumeBindingMode": mode});
    post(&sandbox.admin(), "/apis/storage.k8s.io/v1/storageclasses".to_owned(), class).await?;
    Ok(sandbox)
}

/// Creates a volume for each PVC that Kubernetes hands to the driver. It returns only with an error.
async fn provision(client: Client) -> Result<()> {
    let api = Api::<PersistentVolumeClaim>::all(client.clone());
    let mut claims = pin!(watcher(api, watcher::Config::default()).applied_objects());
    let mut done = HashSet::new();

    while let Some(claim) = claims.try_next().await? {
        let spec = json!(claim.spec);
        let name = format!("pvc-{}", claim.uid().unwrap_or_default());
        let is_due = claim.annotations().contains_key("volume.kubernetes.io/storage-provisioner");
        if is_due && spec["volumeName"].is_null() && done.insert(name.clone()) {
            let volume = json!({
                "metadata": {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": DRIVER}},
                "spec": {
                    "capacity": spec["resources"]["requests"], "accessModes": spec["accessModes"],
                    "storageClassName": "cloud", "persistentVolumeReclaimPolicy": "Delete",
                    "csi": {"driver": DRIVER, "volumeHandle": name, "fsType": "ext4"},
                    "claimRef": {"namespace": claim.namespace(), "name": claim.name_any(), "uid": claim.uid()},
                },
            });
            post(&client, "/api/v1/persistentvolumes".to_owned(), volume).await?;
        }
    }
    Err(anyhow!("the watch of the PVCs has ended"))
}

/// Backs up Sites with one bound PVC each, and copies the store to `target`.
async fn back_up(args: &Args, operator: &Path, target: &Path) -> Result<()> {
    let sandbox = cluster(operator, 1, "Immediate").await?;
    let client = sandbox.admin();
    fleet::create_sites(&client, args.tenants, fleet::NO_BACKUPS).await?;

    let spec = json!({"storageClassName": "cloud", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "30Gi"}}});
    in_parallel((0..args.tenants).map(|site| {
        let path = format!("/api/v1/namespaces/{}/persistentvolumeclaims", fleet::name(site));
        post(&client, path, json!({"metadata": {"name": fleet::name(site)}, "spec": spec}))
    }))
    .await?;
    let bound =
        Count::start(&client, |it: &PersistentVolumeClaim| json!(it.status)["phase"] == "Bound");
    tokio::select! {
        result = bound.reaches(args.tenants) => result?,
        result = provision(client.clone()) => result?,
    }

    let running = sandbox.start_operator(&[]).await?;
    fleet::until_ready(&client, args.tenants).await?;
    fleet::back_up(&client, args.tenants).await?;
    drop(running);
    copy_backups(&sandbox.store_dir(), target);
    sandbox.stop()
}

/// Leaves the record of the store's owner behind, so that each new cluster owns its copy.
fn copy_backups(from: &Path, to: &Path) {
    let directories = ["sites", "keys", "data"].map(|name| from.join(name));
    run_checked(
        Command::new("cp").arg("-r").args(directories.iter().filter(|it| it.exists())).arg(to),
    );
}

/// Gives each backup a repository, and an entry that claims a copy of its PVC.
async fn invent_copies(directory: &Path) -> Result<()> {
    let store = Store::open(&format!("file://{}", directory.display())).await?;
    let now = chrono::Utc::now().into();
    let NewRepository { password, files } =
        NewRepository::generate(now).map_err(|_| anyhow!("no random numbers"))?;
    let key = DataKey::new(&store, password, now, None);
    let id = "0".repeat(64);

    for mut entry in store.all_backups().await? {
        let repository = Repository::new(&entry.site.id, "simulated");
        store.create_generation(&repository, &key, files.clone()).await?;
        let snapshots = directory.join(repository.directory()).join("snapshots");
        std::fs::create_dir_all(&snapshots)?;
        std::fs::write(snapshots.join(&id), "simulated")?;

        let (claim, volume) =
            entry.summary.as_ref().and_then(|it| it.volumes.first_key_value()).context("no PVC")?;
        let copy = json!({
            "name": claim, "volume": volume, "generation": repository.generation, "time": entry.time, "sequence": 0,
            "id": id, "bytes": VOLUME_BYTES, "files": 1, "uploadedBytes": 0, "consistency": "Snapshot",
            "repository": store.record_files(&repository).await?,
        });
        entry.data = vec![serde_json::from_value(copy)?];
        entry.format = catalogue::DATA_FORMAT.to_owned();
        std::fs::remove_file(directory.join(layout::catalogue_entry(&entry.location)))?;
        store.add_to_catalogue(&entry).await?;
    }
    Ok(())
}

/// The most movers that have run at once.
#[derive(Default)]
struct Peaks {
    in_cluster: usize,
    on_one_node: usize,
}

async fn count_movers(client: Client, peaks: &mut Peaks) -> Result<()> {
    let api = Api::<Pod>::namespaced(client, "reprieve-data");
    let mut pods = pin!(watcher(api, watcher::Config::default()).touched_objects());
    let mut running = HashMap::new();

    while let Some(pod) = pods.try_next().await? {
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
        match pod.status.as_ref().and_then(|status| status.phase.as_deref()) {
            Some("Running") => running.insert(pod.name_any(), node.clone()),
            _ => running.remove(&pod.name_any()),
        };
        peaks.in_cluster = peaks.in_cluster.max(running.len());
        peaks.on_one_node =
            peaks.on_one_node.max(running.values().filter(|it| **it == node).count());
    }
    Err(anyhow!("the watch of the movers has ended"))
}

async fn restore(args: &Args, operator: &Path, store: &Path, nodes: usize) -> Result<f64> {
    let sandbox = cluster(operator, nodes, "WaitForFirstConsumer").await?;
    let client = sandbox.admin();
    std::fs::create_dir_all(sandbox.store_dir())?;
    copy_backups(store, &sandbox.store_dir());
    let annotations = json!({"sandbox.reprieve.dev/run-time": format!("{}s", args.mover_seconds)});
    let settings = json!({"image": "simulated", "podAnnotations": annotations});
    let running = sandbox.start_operator(&[&format!("--mover-settings={settings}")]).await?;

    let started = Instant::now();
    let mut peaks = Peaks::default();
    tokio::select! {
        result = fleet::restore_all(&client, args.tenants) => result?,
        result = provision(client.clone()) => result?,
        result = count_movers(client.clone(), &mut peaks) => result?,
    }
    let seconds = started.elapsed().as_secs_f64();

    let Peaks { in_cluster, on_one_node } = peaks;
    println!(
        "  {nodes} nodes: {seconds:.0} s, with up to {in_cluster} movers, and {on_one_node} on one node"
    );
    if args.and_rollback {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let ids = Vec::from_iter((0..args.tenants).map(|it| format!("site-{it}")));
        let started = Instant::now();
        let mut peaks = Peaks::default();
        tokio::select! {
            result = rollback::roll_back(&client, "back", &ids) => result?,
            result = provision(client.clone()) => result?,
            result = count_movers(client.clone(), &mut peaks) => result?,
        }
        println!(
            "  Their rollback: {:.0} s, with up to {} movers",
            started.elapsed().as_secs_f64(),
            peaks.in_cluster
        );
    }
    drop(running);
    sandbox.stop().map(|()| seconds)
}
