//! Gives each Site a week of ten rollouts a day, and measures the timeline of the last day.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kube::Client;
use reprieve::sandbox::Sandbox;
use serde_json::{Value, json};

use super::common::fleet::name;
use super::common::{REPRIEVE, in_parallel, median, patch, post, status_when};

const DAY: i64 = 86_400;
const ROLLOUTS: i64 = 10;

/// Returns the entries, and the seconds that the operator has needed for them.
async fn timeline(client: &Client, mut source: Value) -> Result<(Vec<Value>, f64)> {
    source["timeline"] = json!("All");
    let name = format!("timeline-{}", chrono::Utc::now().timestamp_micros());
    let spec = json!({"dryRun": true, "source": {"recycleBin": source}});
    let restore = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": name}, "spec": spec});

    let started = Instant::now();
    post(client, format!("{REPRIEVE}/restores"), restore).await?;
    let mut status = status_when(client, &format!("{REPRIEVE}/restores/{name}"), |it| {
        it["completionTime"].is_string()
    })
    .await?;
    let seconds = started.elapsed().as_secs_f64();

    ensure!(status["failures"].is_null(), "{}", status["failures"]);
    Ok((serde_json::from_value(status["undo"]["timeline"]["entries"].take())?, seconds))
}

/// Turns the spec of an undo of a period into that of its entries.
pub async fn by_id(client: &Client, spec: &Value) -> Result<Value> {
    let (entries, _) = timeline(client, spec["source"]["recycleBin"].clone()).await?;
    let ids =
        Vec::from_iter(entries.iter().filter(|it| it["manager"].is_null()).map(|it| &it["id"]));
    Ok(json!({"source": {"recycleBin": {"entries": ids}}}))
}

async fn roll_out(client: &Client, sites: usize, version: i64) -> Result<()> {
    let containers = json!([{"name": "main", "image": format!("example.invalid/shop:v{version}")}]);
    let change = json!({"spec": {"template": {"spec": {"containers": containers}}}});
    let path = |site| {
        format!("/apis/apps/v1/namespaces/{}/deployments/web-0?fieldManager=helm", name(site))
    };
    in_parallel((0..sites).map(|site| patch(client, path(site), change.clone()))).await?;
    tokio::time::sleep(Duration::from_secs(4)).await;
    Ok(())
}

/// The first rollout is real. The six days before it are copies of its files, which are listed but not read.
pub async fn add_earlier_days(sandbox: &Sandbox, sites: usize) -> Result<()> {
    roll_out(&sandbox.admin(), sites, 0).await?;
    timeline(&sandbox.admin(), json!({})).await?;

    let now = chrono::Utc::now().timestamp();
    for site in 0..sites {
        let directory = sandbox.store_dir().join(format!("sites/site-{site}/bin"));
        let mut names =
            std::fs::read_dir(&directory)?.filter_map(|it| it.ok()?.file_name().into_string().ok());
        let file =
            names.find(|it| it.contains(".changes.")).context("a rollout is not recorded")?;
        let (_, rest) = file.split_once('.').context("a file has no time")?;
        for number in ROLLOUTS..7 * ROLLOUTS {
            let time = now - number * DAY / ROLLOUTS - 3600;
            std::fs::copy(directory.join(&file), directory.join(format!("{time}.{rest}")))?;
        }
    }
    Ok(())
}

/// Removes the earlier accidents and their recoveries, so that each round reads the same.
pub fn forget_accidents(sandbox: &Sandbox, sites: usize) -> Result<()> {
    for site in 0..sites {
        for file in std::fs::read_dir(sandbox.store_dir().join(format!("sites/site-{site}/bin")))? {
            let path = file?.path();
            if !path.to_string_lossy().contains(".changes.") {
                std::fs::remove_file(path)?;
            }
        }
    }
    Ok(())
}

/// The day also has the last accident and its recovery.
pub async fn measure_last_day(client: &Client, sites: usize, undo_seconds: f64) -> Result<()> {
    for version in 1..ROLLOUTS {
        roll_out(client, sites, version).await?;
    }

    let since = (chrono::Utc::now() - chrono::TimeDelta::days(1)).format("%FT%TZ").to_string();
    for (count, ids) in [(sites, Value::Null), (1, json!(["site-0"]))] {
        let mut times = vec![];
        for _ in 0..3 {
            let (entries, seconds) =
                timeline(client, json!({"sinceTime": since, "ids": ids})).await?;
            let listed: i64 = entries
                .iter()
                .filter(|it| it["manager"] == "helm")
                .filter_map(|it| it["siteCount"].as_i64())
                .sum();
            ensure!(listed == ROLLOUTS * count as i64, "only {listed} rollouts are listed");
            times.push(seconds);
        }
        let seconds = median(times);
        println!(
            "timeline of {count} of {sites} Sites: {seconds:.1} s, or {:.2} of an undo",
            seconds / undo_seconds
        );
    }
    Ok(())
}
