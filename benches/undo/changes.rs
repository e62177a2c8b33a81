//! Rolls a new password and a new image out to every Site, with and without `recycleBin.changes`.

use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use kube::Client;
use reprieve::sandbox::Sandbox;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::common::fleet::{OBJECTS, name};
use super::common::{REPRIEVE, api_server_cpu, get, median, patch};
use super::{SCRIPTS, journal_delays, restore, start, undo_from_now};

/// The operator applies a changed policy, or stores a change, within this time.
const SETTLE: Duration = Duration::from_secs(3);
const SECRETS: &str = "/api/v1/secrets?fieldSelector=metadata.name%3Dsecret-0";
const DEPLOYMENTS: &str = "/apis/apps/v1/deployments?fieldSelector=metadata.name%3Dweb-0";

pub async fn rollouts(binary: &Path, sites: usize, rounds: usize) -> Result<()> {
    let (sandbox, operator) = &start(binary, sites, OBJECTS).await?;
    let client = &sandbox.admin();

    let mut ratios = vec![];
    let mut delays = vec![];
    let mut last = None;
    for round in 0..rounds {
        set_recording(client, false).await?;
        let (without, _) = roll_out(sandbox, sites, &format!("{round}-off")).await?;

        set_recording(client, true).await?;
        last = Some((undo_from_now(), state(client).await?));
        let (with, sent) = roll_out(sandbox, sites, &format!("{round}-on")).await?;
        for (site, sent) in sent.into_iter().enumerate() {
            delays.extend(journal_delays(sandbox, site, sent)?);
        }
        println!(
            "{sites} Sites: the API server used {with:.1?} of CPU, and {without:.1?} without recording"
        );
        ratios.push(with.div_duration_f64(without));
    }
    let Some((mut undo, before)) = last else { return Ok(()) };
    delays.sort();
    let p99 = delays[delays.len() * 99 / 100];
    println!("median ratio {:.2}; a change is stored within {p99:.2?} at p99", median(ratios));

    undo["source"]["recycleBin"]["changes"] = json!(true);
    let seconds = restore(client, "changes", undo).await?;
    ensure!(state(client).await? == before, "the undo has not reversed the rollout");
    println!("undone in {seconds:.0} s: peak of {} MiB", operator.process().peak_memory() >> 20);
    Ok(())
}

async fn set_recording(client: &Client, is_on: bool) -> Result<()> {
    let spec = json!({"spec": {"recycleBin": {"changes": is_on}}});
    patch(client, format!("{REPRIEVE}/deletionpolicies/default"), spec).await?;
    sleep(SETTLE).await;
    Ok(())
}

/// Returns the API server's CPU time, and when the requests for each Site were sent.
async fn roll_out(
    sandbox: &Sandbox,
    sites: usize,
    version: &str,
) -> Result<(Duration, Vec<[SystemTime; 2]>)> {
    let client = &sandbox.admin();
    let container = json!({"name": "main", "image": format!("example.invalid/shop:{version}")});
    let change = async |site| {
        let first = SystemTime::now();
        let secret =
            format!("/api/v1/namespaces/{}/secrets/secret-0?fieldManager=helm", name(site));
        patch(client, secret, json!({"stringData": {"password": version}})).await?;

        let second = SystemTime::now();
        let deployment =
            format!("/apis/apps/v1/namespaces/{}/deployments/web-0?fieldManager=helm", name(site));
        patch(
            client,
            deployment,
            json!({"spec": {"template": {"spec": {"containers": [container]}}}}),
        )
        .await?;
        anyhow::Ok([first, second])
    };

    let before = api_server_cpu(sandbox);
    let sent = stream::iter(0..sites).map(change).buffered(SCRIPTS).try_collect().await?;
    let is_done = |it: &Value| it["status"]["observedGeneration"] == it["metadata"]["generation"];
    loop {
        sleep(SETTLE).await;
        if items(client, DEPLOYMENTS).await?.iter().all(is_done) {
            return Ok((api_server_cpu(sandbox) - before, sent));
        }
    }
}

async fn items(client: &Client, path: &str) -> Result<Vec<Value>> {
    Ok(serde_json::from_value(get(client, path).await?["items"].take())?)
}

async fn state(client: &Client) -> Result<Vec<Value>> {
    let all = [items(client, SECRETS).await?, items(client, DEPLOYMENTS).await?].concat();
    Ok(all.iter().map(|it| json!([it["data"], it["spec"]])).collect())
}
