//! Runs Velero on the real node, and lets it move the data of CSI snapshots to the node's S3 server.
//!
//! The node cannot pull Velero's image. Its Pods therefore mount the programs into another image. The
//! Pods that move data inherit those mounts from the node agent.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Error, Result, ensure};
use serde_json::{Value, json};

use crate::common::{TUNED_VELERO, post, status_when};
use crate::fleet::Fleet;
use crate::tools::{go_program, run_checked};

const API: &str = "/apis/velero.io/v1/namespaces/velero";

/// Returns the paths of Velero and its plugin for S3.
pub fn build() -> Result<[PathBuf; 2]> {
    eprintln!("Building Velero. This takes several minutes unless it is cached.");
    let build = |package| {
        go_program("velero", &format!("github.com/vmware-tanzu/{package}"), "").map_err(Error::msg)
    };
    Ok([build("velero/cmd/velero")?, build("velero-plugin-for-aws/velero-plugin-for-aws")?])
}

async fn install(fleet: &Fleet, [velero, plugin]: &[PathBuf; 2]) -> Result<()> {
    let (sandbox, dir) = (&fleet.sandbox, fleet.sandbox.dir());
    fs::create_dir(dir.join("plugins"))?;
    fs::copy(plugin, dir.join("plugins/aws"))?;
    fs::copy(velero, dir.join("velero"))?;
    let credentials = "[default]\naws_access_key_id=sandbox\naws_secret_access_key=not-a-secret\n";
    fs::write(dir.join("credentials"), credentials)?;
    let install = |more: &str| {
        let mut command = sandbox.command(velero, &sandbox.admin_kubeconfig());
        run_checked(command.current_dir(dir).arg("install").args(more.split_whitespace()))
    };
    install("--crds-only");
    fleet.kubectl("create namespace velero");
    // As many transfers as Reprieve has. Velero's default is one for each node.
    let config = json!({"loadConcurrency": {"globalConfig": 16}});
    fleet.kubectl(&format!("create configmap agent -n velero --from-literal=config.json={config}"));
    let mut all: Value = serde_json::from_str(&install(
        "--dry-run --output=json --image=postgres:sandbox --plugins=unused --provider=aws --features=EnableCSI \
         --use-node-agent --use-volume-snapshots=false --node-agent-configmap=agent --secret-file=credentials \
         --bucket=backups --prefix=velero \
         --backup-location-config=region=us-east-1,s3ForcePathStyle=true,s3Url=http://10.99.0.1:8333",
    ))?;
    let items = all["items"].as_array_mut().context("velero install printed no list")?;
    items.retain(|item| item["kind"] != "CustomResourceDefinition" && item["kind"] != "Namespace");
    for pod in items.iter_mut().filter_map(|item| item.pointer_mut("/spec/template/spec")) {
        (pod["initContainers"], pod["securityContext"]) = (Value::Null, json!({"runAsUser": 0}));
        // The node has too few cores for the requests.
        pod["containers"][0]["resources"] = Value::Null;
        if let Some(args) =
            pod["containers"][0]["args"].as_array_mut().filter(|it| it[0] == "server")
        {
            args.extend(TUNED_VELERO.map(Value::from));
        }
        for name in ["velero", "plugins"] {
            let mut replace = |list: &str, item: Value| {
                let list = pod.pointer_mut(list).and_then(Value::as_array_mut).expect("a list");
                list.retain(|it| it["name"] != name);
                list.push(item);
            };
            replace(
                "/volumes",
                json!({"name": name, "hostPath": {"path": format!("/run/node/sandbox/{name}")}}),
            );
            replace(
                "/containers/0/volumeMounts",
                json!({"name": name, "mountPath": format!("/{name}")}),
            );
        }
    }
    fs::write(dir.join("velero.json"), all.to_string())?;
    fleet.kubectl(&format!("create -f {}", dir.join("velero.json").display()));
    fleet.kubectl("label volumesnapshotclass standard velero.io/csi-volumesnapshot-class=true");
    let location = format!("{API}/backupstoragelocations/default");
    status_when(&sandbox.admin(), &location, |status| status["phase"] == "Available").await?;
    fleet.kubectl("rollout status daemonset/node-agent -n velero --timeout=5m");
    Ok(())
}

async fn complete(fleet: &Fleet, kind: &str, name: &str, spec: Value) -> Result<()> {
    let (client, all) = (fleet.sandbox.admin(), format!("{API}/{}s", kind.to_lowercase()));
    let object = json!({"apiVersion": "velero.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    post(&client, all.clone(), object).await?;
    let ends = ["Completed", "PartiallyFailed", "Failed", "FailedValidation"];
    let has_ended = |status: &Value| ends.iter().any(|end| status["phase"] == *end);
    let status = status_when(&client, &format!("{all}/{name}"), has_ended).await?;
    ensure!(status["phase"] == "Completed", "Velero's {kind} {name}: {status}");
    Ok(())
}

pub async fn run_jobs(fleet: &Fleet, programs: &[PathBuf; 2], restores: bool) -> Result<Vec<f64>> {
    install(fleet, programs).await?;
    let back_up = async |round: &str| back_up(fleet, round).await;
    let restore = complete(fleet, "Restore", "fleet", json!({"backupName": "nightly"}));
    fleet.run_jobs("Velero", back_up, restores.then_some(restore)).await
}

async fn back_up(fleet: &Fleet, name: &str) -> Result<()> {
    let kinds = ["deployments", "persistentvolumeclaims", "persistentvolumes"];
    let spec = json!({"includedNamespaces": fleet.namespaces, "includedResources": kinds, "snapshotMoveData": true});
    complete(fleet, "Backup", name, spec).await
}

/// Velero restores no PVC that exists, so the time includes the deletion of all workloads and PVCs at once.
pub async fn roll_back(fleet: &Fleet, programs: &[PathBuf; 2]) -> Result<f64> {
    install(fleet, programs).await?;
    fleet.write_new_files(100).await?;
    back_up(fleet, "nightly").await?;
    let saved = fleet.digests().await?;
    fleet.change_files(1).await?;

    let job = async {
        fleet.kubectl(
            "delete deployments,pvc --all-namespaces --field-selector=metadata.name=files",
        );
        complete(fleet, "Restore", "fleet", json!({"backupName": "nightly"})).await?;
        fleet.until_ready().await
    };
    let seconds = crate::meter::measure("Velero rollback", None, job).await?;
    ensure!(fleet.digests().await? == saved, "the files differ");
    Ok(seconds)
}
