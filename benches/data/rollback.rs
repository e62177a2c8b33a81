//! Rolls a fleet back on the real node, and compares that with a restore, a single rollback and Velero.

use std::collections::HashMap;
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use futures::TryStreamExt as _;
use k8s_openapi::api::apps::v1::Deployment;
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};

use crate::common::{REPRIEVE, median, patch, post, status_when};
use crate::fleet::Fleet;
use crate::{Args, meter, velero};

/// Plans a rollback to the last backups, confirms it, and waits for its success.
pub async fn roll_back(client: &Client, name: &str, ids: &[String]) -> Result<()> {
    let at = chrono::Utc::now().format("%FT%TZ").to_string();
    let spec = json!({"source": {"sites": {"ids": ids, "atTime": at}}, "rollback": {}});
    let restore = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": name}, "spec": spec});
    post(client, format!("{REPRIEVE}/restores"), restore).await?;

    let path = format!("{REPRIEVE}/restores/{name}");
    let plan = if ids.len() == 1 { "rollback" } else { "report" };
    let has_ended = |status: &Value| status["completionTime"].is_string();
    let planned = status_when(client, &path, |it| it[plan].is_object() || has_ended(it)).await?;
    patch(
        client,
        path.clone(),
        json!({"spec": {"rollback": {"confirm": planned[plan]["digest"]}}}),
    )
    .await?;

    let status = status_when(client, &path, has_ended).await?;
    let is_whole = status["sites"]["verified"] == ids.len() && status["volumes"][0].is_object();
    ensure!(is_whole, "not all Sites were rolled back: {}", status["conditions"]);
    Ok(())
}

/// Records how long each tenant has had no ready Pod. It returns only with an error.
async fn watch_outages(client: Client, seconds: &mut Vec<f64>) -> Result<()> {
    let config = watcher::Config::default().fields("metadata.name=files");
    let mut all = pin!(watcher(Api::<Deployment>::all(client), config).applied_objects());
    let mut down = HashMap::new();

    while let Some(it) = all.try_next().await? {
        let serves = json!(it.spec)["replicas"] == 1 && json!(it.status)["readyReplicas"] == 1;
        if serves {
            seconds
                .extend(down.remove(&it.namespace()).map(|it: Instant| it.elapsed().as_secs_f64()));
        } else {
            down.entry(it.namespace()).or_insert_with(Instant::now);
        }
    }
    Err(anyhow!("the watch of the Deployments has ended"))
}

/// Damages the files of all Sites, and rolls some back. Returns the seconds of that, and those of each outage.
async fn measure(
    fleet: &Fleet,
    name: &str,
    count: usize,
    saved: &[String],
) -> Result<(f64, Vec<f64>)> {
    fleet.change_files(count as u64).await?;
    // The time of the rollback must be later than the creation of every PVC.
    tokio::time::sleep(Duration::from_secs(2)).await;

    let (client, mut outages) = (fleet.sandbox.admin(), vec![]);
    let job = roll_back(&client, name, &fleet.namespaces[..count]);
    let label = format!("Rollback of {count}");
    let seconds = tokio::select! {
        seconds = meter::measure(&label, None, job) => seconds?,
        result = watch_outages(client.clone(), &mut outages) => return result.map(|()| Default::default()),
    };
    ensure!(fleet.digests().await?[..count] == saved[..count], "the files differ");
    ensure!(outages.len() == count, "{} outages for {count} Sites", outages.len());
    Ok((seconds, outages))
}

pub async fn compare(args: &Args) -> Result<()> {
    let programs = (!args.alone).then(velero::build).transpose()?;
    println!("{} Sites of 100 MiB:", args.sites);
    let fleet = Fleet::start(args, args.sites, None).await?;
    fleet.write_new_files(100).await?;
    fleet.back_up(&fleet.namespaces, "nightly").await?;
    let saved = fleet.digests().await?;

    let restore = fleet.lose_and_restore("Reprieve", fleet.restore()).await?;
    fleet.until_backups_end().await?;
    let (_, single) = measure(&fleet, "single", 1, &saved).await?;
    fleet.until_backups_end().await?;
    let (own, outages) = measure(&fleet, "several", args.sites, &saved).await?;
    fleet.sandbox.stop()?;

    let longest = outages.iter().copied().fold(0.0, f64::max);
    println!("  The rollback takes {:.2} times as long as the restore", own / restore);
    println!(
        "  Outage: {:.1} s alone, {:.1} s in the median, {longest:.1} s at most",
        single[0],
        median(outages)
    );

    if let Some(programs) = programs {
        let fleet = Fleet::start(args, args.sites, None).await?;
        fleet.kubectl("scale deployment reprieve reprieve-gateway -n reprieve-system --replicas=0");
        let other = velero::roll_back(&fleet, &programs).await?;
        println!("  The rollback is {:.2} times as fast as Velero", other / own);
        fleet.sandbox.stop()?;
    }
    Ok(())
}
