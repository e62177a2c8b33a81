//! Measures the accuracy of restore estimates. Repeatedly deletes and restores a fleet with Sites
//! of very different sizes. The first estimate of each run, and those at 10%, 50% and 90% of the
//! objects, are compared with the actual completion time.
//!
//! The first rounds only provide timings for later estimates.
//!
//! `cargo bench --bench estimates -- --sites 120 --rounds 16`

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use chrono::{DateTime, Utc};
use clap::Parser;
use kube::Client;
use kube::api::{Api, PostParams};
use reprieve::api::{ConditionType, Conditions as _, Restore, RestoreStatus};
use reprieve::sandbox::{Options, Sandbox};
use serde_json::{Value, json};

mod common;
use common::fleet::{NO_BACKUPS, back_up, create_sites, delete_fleet, name, until_ready};
use common::{STEP_TIMEOUT, in_parallel, post};

/// Percentages of restored objects at which the estimate is sampled.
const SAMPLE_PERCENTAGES: [i64; 4] = [0, 10, 50, 90];

/// Samples with fewer seconds left are ignored, because a running Restore always estimates at least
/// 5 s and status times have a resolution of one second.
const MIN_REMAINING_SECONDS: f64 = 6.0;

/// Measure the accuracy of restore estimates.
#[derive(Debug, Parser)]
struct Args {
    /// Number of Sites. Each has 3 to 300 objects, and most are small.
    #[arg(long, default_value_t = 120)]
    sites: usize,
    /// Number of times to delete and restore the fleet.
    #[arg(long, default_value_t = 16)]
    rounds: usize,
    /// Number of initial rounds to exclude, because the first round has no earlier timings.
    #[arg(long, default_value_t = 1)]
    teach: usize,
    /// Delete the timings before each round, so that each is the first restore ever.
    #[arg(long)]
    forget: bool,
    /// `spec.parallelism` of the Restores.
    #[arg(long, default_value_t = 4)]
    parallelism: i32,
    /// Operator binary, to measure another build.
    #[arg(long, default_value = env!("CARGO_BIN_EXE_reprieve"))]
    operator: std::path::PathBuf,
    /// Passed by `cargo bench`; ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

/// An estimate and the actual remaining time, in seconds from when it was sampled.
struct Sample {
    at: i64,
    expected: f64,
    no_later: f64,
    actual: f64,
}

#[tokio::main]
async fn main() -> Result<()> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let args = Args::parse();
    let sandbox = Sandbox::start(Options::new(&args.operator)).await?;
    sandbox.install().await?;
    let client = sandbox.admin();
    let objects = create_uneven_fleet(&client, args.sites).await?;
    let operator = sandbox.start_operator(&[]).await?;
    until_ready(&client, args.sites).await?;
    back_up(&client, args.sites).await?;
    drop(operator);
    println!("{} Sites, {objects} objects, parallelism {}", args.sites, args.parallelism);
    let mut all = vec![];
    for round in 0..args.rounds {
        delete_fleet(&client).await?;
        if args.forget && round > 0 {
            std::fs::remove_dir_all(sandbox.dir().join("store/timings"))
                .context("delete the timings")?;
        }
        sandbox.install().await?;
        let operator = sandbox.start_operator(&[]).await?;
        let (took, samples) = restore(&client, &args, round).await?;
        // The operator writes the timings after the status.
        let (timings, ended) = (sandbox.store_dir().join("timings"), Instant::now());
        let count = if args.forget { 1 } else { round + 1 };
        while std::fs::read_dir(&timings).map_or(0, Iterator::count) < count {
            ensure!(ended.elapsed() < Duration::from_secs(30), "the operator wrote no timings");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        drop(operator);
        println!("round {round}: {took:.1} s");
        for Sample { at, expected, no_later, actual } in &samples {
            let met = if actual <= no_later { "met" } else { "MISSED" };
            println!(
                "    at {at:>2}%: {actual:>6.1} s left; expected {expected:>6.1} s, latest \
                 {no_later:>6.1} s: {met}"
            );
        }
        if round >= args.teach || args.forget {
            all.extend(
                samples.into_iter().filter(|samples| samples.actual >= MIN_REMAINING_SECONDS),
            );
        }
    }
    sandbox.stop()?;
    let met = |subset: &[&Sample]| {
        let met = subset.iter().filter(|samples| samples.actual <= samples.no_later).count();
        100.0 * met as f64 / subset.len().max(1) as f64
    };
    println!();
    for at in SAMPLE_PERCENTAGES {
        let subset: Vec<&Sample> = all.iter().filter(|samples| samples.at == at).collect();
        let mut errors: Vec<f64> = subset
            .iter()
            .map(|samples| 100.0 * (samples.expected / samples.actual - 1.0))
            .collect();
        errors.sort_by(f64::total_cmp);
        let (Some(min), Some(max)) = (errors.first(), errors.last()) else { continue };
        let median = errors[errors.len() / 2];
        println!(
            "at {at:>2}%: {} rounds, {:.0}% finished before the latest time; error {median:+.0}% \
             (median), from {min:+.0}% to {max:+.0}%",
            subset.len(),
            met(&subset),
        );
    }
    let subset: Vec<&Sample> = all.iter().collect();
    println!(
        "total: {} estimates, {:.0}% finished before the latest time (aim: at least 85%)",
        subset.len(),
        met(&subset)
    );
    Ok(())
}

/// Spreads the sizes from 3 to 300 objects on a logarithmic scale.
fn size(site: usize, sites: usize) -> usize {
    let part = site as f64 / sites.saturating_sub(1).max(1) as f64;
    (3.0 * 100_f64.powf(part)).round() as usize
}

async fn create_uneven_fleet(client: &Client, sites: usize) -> Result<usize> {
    create_sites(client, sites, NO_BACKUPS).await?;
    let all: Vec<(String, Value)> =
        (0..sites).flat_map(|site| (0..size(site, sites)).map(move |n| object(site, n))).collect();
    let number = all.len();
    in_parallel(all.into_iter().map(|(path, object)| post(client, path, object))).await?;
    Ok(number)
}

/// Returns a ConfigMap or, for every tenth object, a Deployment with a Pod to wait for.
fn object(site: usize, n: usize) -> (String, Value) {
    let namespace = name(site);
    if n.is_multiple_of(10) {
        let labels = json!({ "app": format!("web-{n}") });
        let container = json!({ "name": "main", "image": "example.invalid/shop:1" });
        return (
            format!("/apis/apps/v1/namespaces/{namespace}/deployments"),
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": format!("web-{n}")},
                "spec": {"replicas": 1, "selector": {"matchLabels": labels},
                    "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}}}}),
        );
    }
    let text = "configuration of a shop ".repeat(1 + (n * n) % 200);
    (
        format!("/api/v1/namespaces/{namespace}/configmaps"),
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("config-{n}")},
            "data": {"text": text}}),
    )
}

/// Returns the seconds until all Sites were verified, and the sampled estimates.
async fn restore(client: &Client, args: &Args, round: usize) -> Result<(f64, Vec<Sample>)> {
    let refs: Vec<Value> = (0..args.sites).map(|site| json!({ "name": name(site) })).collect();
    let restore = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore",
        "metadata": {"name": format!("round-{round}")},
        "spec": {"source": {"backupRefs": refs}, "parallelism": args.parallelism},
    });
    let api: Api<Restore> = Api::all(client.clone());
    let restore = api.create(&PostParams::default(), &serde_json::from_value(restore)?).await?;
    let name = restore.metadata.name.context("the Restore has no name")?;
    let start_time = Instant::now();
    let mut snapshots: Vec<(i64, Instant, DateTime<Utc>, RestoreStatus)> = vec![];
    loop {
        let status = api.get(&name).await?.status.unwrap_or_default();
        if let Some(failure) = status.failures.first() {
            bail!("a Site was not restored: {failure:?}");
        }
        if status.conditions.is_true(ConditionType::Succeeded) {
            break;
        }
        let percent = status.objects.as_ref().map_or(0, |o| 100 * o.done / o.total.max(1));
        // The first estimate counts as the one at 0%, whenever it appears.
        let percent = if snapshots.is_empty() { 0 } else { percent };
        if let Some(at) = SAMPLE_PERCENTAGES.iter().filter(|at| **at <= percent).max()
            && snapshots.last().is_none_or(|(last, ..)| last < at)
            && status.estimated_completion_time.is_some()
        {
            snapshots.push((*at, Instant::now(), Utc::now(), status.clone()));
        }
        if start_time.elapsed() > STEP_TIMEOUT {
            bail!("timed out waiting for the Restore: {status:?}");
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    let end = Instant::now();
    let samples = snapshots.into_iter().filter_map(|(at, then, clock, status)| {
        let left = |time: reprieve::api::Time| (time.utc() - clock).num_milliseconds() as f64 / 1e3;
        Some(Sample {
            at,
            expected: left(status.estimated_completion_time?),
            no_later: left(status.no_later_than_time?),
            actual: (end - then).as_secs_f64(),
        })
    });
    Ok(((end - start_time).as_secs_f64(), samples.collect()))
}
