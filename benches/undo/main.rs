//! Compares an undo with a restore of the same objects, and measures the journal's delay and memory.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use kube::Client;
use reprieve::sandbox::{Operator, Options, Sandbox};
use serde_json::{Value, json};

mod breaker;
mod changes;
#[path = "../common/mod.rs"]
mod common;
#[path = "../../tests/e2e/support/s3/mod.rs"]
mod s3;
mod timeline;
#[path = "../../tests/tools/mod.rs"]
mod tools;
mod typed;
use common::fleet::{
    NO_BACKUPS, back_up, create_fleet, create_secret, name, until_ready, until_settled,
};
use common::{REPRIEVE, get, in_parallel, median, patch, post, status_when};

/// The API prefix and the name of each kind that the script deletes.
const DELETED: [(&str, &str); 3] =
    [("/api/v1", "PersistentVolumeClaim"), ("/api/v1", "Secret"), ("/apis/apps/v1", "Deployment")];
const SCRIPTS: usize = 4;

#[derive(Debug, Parser)]
struct Args {
    #[arg(long, default_value_t = 400)]
    sites: usize,
    /// Number of pairs of an undo and a restore.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Total size of the Secrets for the memory measurement, in MB. 0 skips it.
    #[arg(long, default_value_t = 1000)]
    megabytes: usize,
    /// Instead, measure how soon the circuit breaker stops scripts.
    #[arg(long)]
    breaker: bool,
    /// Instead, measure what the circuit breaker and the journal cost the API server.
    #[arg(long, conflicts_with = "breaker")]
    overhead: bool,
    /// Instead, measure what the recording of a rollout costs, and undo it.
    #[arg(long, conflicts_with_all = ["breaker", "overhead"])]
    changes: bool,
    /// Instead, time the commands that a person types, with a delay for the store and the API server.
    #[arg(long, conflicts_with_all = ["breaker", "overhead", "changes"])]
    typed: bool,
    /// The milliseconds that each answer of the store takes.
    #[arg(long, default_value_t = 100, requires = "typed")]
    store_delay: u64,
    /// The milliseconds that each answer of the API server to the operator takes.
    #[arg(long, default_value_t = 0, requires = "typed")]
    api_delay: u64,
    /// Operator binary, to measure another build.
    #[arg(long, default_value = env!("CARGO_BIN_EXE_reprieve"))]
    operator: PathBuf,
    /// Passed by `cargo bench`; ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = Args::parse();
    if args.breaker {
        return breaker::stop_scripts(&args.operator, args.sites, args.rounds).await;
    }
    if args.changes {
        return changes::rollouts(&args.operator, args.sites, args.rounds).await;
    }
    if args.typed {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let [store, api] = [args.store_delay, args.api_delay].map(Duration::from_millis);
        return typed::measure(&args.operator, args.sites, typed::Delays { store, api }).await;
    }
    if args.overhead {
        return breaker::overhead(&args.operator).await;
    }
    if args.rounds > 0 {
        speed(&args.operator, args.sites, args.rounds).await?;
    }
    if args.megabytes > 0 {
        memory(&args.operator, args.megabytes).await?;
    }
    Ok(())
}

async fn start(binary: &Path, sites: usize, objects: usize) -> Result<(Sandbox, Operator)> {
    let sandbox = prepare(binary, sites, objects).await?;
    let operator = sandbox.start_operator(&[]).await?;
    until_ready(&sandbox.admin(), sites).await?;
    Ok((sandbox, operator))
}

async fn prepare(binary: &Path, sites: usize, objects: usize) -> Result<Sandbox> {
    let sandbox = Sandbox::start(Options::new(binary)).await?;
    sandbox.install().await?;
    sandbox.keep_backups_for_a_year().await?;
    // The scripts must reach every Site, unless a benchmark asks for the freeze.
    let alert = json!({"spec": {"breaker": {"mode": "Alert"}}});
    patch(&sandbox.admin(), format!("{REPRIEVE}/deletionpolicies/default"), alert).await?;
    create_fleet(&sandbox.admin(), sites, objects, NO_BACKUPS).await?;
    until_settled(&sandbox.admin(), sites).await?;
    Ok(sandbox)
}

async fn speed(binary: &Path, sites: usize, rounds: usize) -> Result<()> {
    let (sandbox, operator) = start(binary, sites, common::fleet::OBJECTS).await?;
    let client = &sandbox.admin();
    in_parallel(
        (0..sites).map(|site| post(client, "/api/v1/persistentvolumes".to_owned(), volume(site))),
    )
    .await?;
    until_volumes_are(client, "Bound").await?;
    timeline::add_earlier_days(&sandbox, sites).await?;
    back_up(client, sites).await?;
    let ids = Vec::from_iter((0..sites).map(|site| format!("site-{site}")));
    let from_backup = json!({"source": {"sites": {"ids": ids}}, "include": DELETED.map(|(_, kind)| json!({"kind": kind}))});
    let (before, mut ratios, mut delays) = (counts(client).await?, vec![], vec![]);
    let mut undos = vec![];
    for round in 0..rounds {
        let mut seconds = [0.0; 2];
        for turn in [round % 2, 1 - round % 2] {
            timeline::forget_accidents(&sandbox, sites)?;
            let spec = [undo_from_now(), from_backup.clone()][turn].take();
            let sent: Vec<_> = stream::iter(0..sites)
                .map(|site| script(client, site))
                .buffered(SCRIPTS)
                .try_collect()
                .await?;
            until_volumes_are(client, "Released").await?;
            for (site, sent) in sent.into_iter().enumerate() {
                delays.extend(journal_delays(&sandbox, site, sent)?);
            }
            let spec = if turn == 0 { timeline::by_id(client, &spec).await? } else { spec };
            seconds[turn] = restore(client, &format!("round-{round}-{turn}"), spec).await?;
            until_volumes_are(client, "Bound").await?;
            let after = counts(client).await?;
            ensure!(
                after == before,
                "round-{round}-{turn} has left {after:?} of {before:?} objects"
            );
            until_backups_end(client).await?;
        }
        println!("{sites} Sites: undo {:.1} s, restore {:.1} s", seconds[0], seconds[1]);
        undos.push(seconds[0]);
        ratios.push(seconds[0] / seconds[1]);
    }
    delays.sort();
    println!(
        "median ratio {:.2}; a deletion is stored within {:.2?} at p99",
        median(ratios),
        delays[delays.len() * 99 / 100]
    );

    timeline::measure_last_day(client, sites, median(undos)).await?;
    println!("peak of {} MiB", operator.process().peak_memory() >> 20);
    Ok(())
}

async fn memory(binary: &Path, megabytes: usize) -> Result<()> {
    const SITES: usize = 16;
    let (sandbox, operator) = start(binary, SITES, 2).await?;
    let (client, peak) = (&sandbox.admin(), || operator.process().peak_memory() >> 20);
    let secrets = (0..megabytes * 2).map(|n| create_secret(client, name(n % SITES), n, 500_000));
    stream::iter(secrets).buffer_unordered(SCRIPTS).try_collect::<()>().await?;
    let (before, undo) = (counts(client).await?, undo_from_now());
    stream::iter(0..SITES)
        .map(|site| script(client, site))
        .buffered(SCRIPTS)
        .try_collect::<Vec<_>>()
        .await?;
    println!("{megabytes} MB of Secrets deleted: peak of {} MiB", peak());
    let seconds = restore(client, "secrets", undo).await?;
    println!(
        "undone in {seconds:.0} s: peak of {} MiB; {} of {} Secrets are back",
        peak(),
        counts(client).await?[1],
        before[1]
    );
    Ok(())
}

/// Neither operation reads a volume, so it needs no disk.
fn volume(site: usize) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name(site)}, "spec": {
        "capacity": {"storage": "1Ti"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "none", "persistentVolumeReclaimPolicy": "Delete",
        "claimRef": {"namespace": name(site), "name": "data"}, "csi": {"driver": "disks.example.com", "volumeHandle": name(site)},
    }})
}

/// The backups after an undo would slow down the next measurement.
async fn until_backups_end(client: &Client) -> Result<()> {
    let is_done = |it: &Value| it["status"]["completionTime"].is_string();
    while !get(client, &format!("{REPRIEVE}/backups")).await?["items"]
        .as_array()
        .context("no list")?
        .iter()
        .all(is_done)
    {
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
    Ok(())
}

async fn until_volumes_are(client: &Client, phase: &str) -> Result<()> {
    let is_done = |it: &Value| {
        it["status"]["phase"] == phase && it["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
    };
    for _ in 0..1200 {
        tokio::time::sleep(Duration::from_secs(3)).await;
        if get(client, "/api/v1/persistentvolumes").await?["items"]
            .as_array()
            .is_some_and(|all| all.iter().all(is_done))
        {
            return Ok(());
        }
    }
    anyhow::bail!("not every volume is {phase}")
}

/// Returns when the first and the last request were sent.
async fn script(client: &Client, site: usize) -> Result<[SystemTime; 2]> {
    let mut sent = [SystemTime::now(); 2];
    for (api, kind) in DELETED {
        sent[1] = SystemTime::now();
        let path = format!("{api}/namespaces/{}/{}s", name(site), kind.to_lowercase());
        client.request_text(http::Request::delete(path).body(vec![])?).await?;
    }
    Ok(sent)
}

/// Returns the time from the first request to the first new file, and from the last request to the last file.
fn journal_delays(sandbox: &Sandbox, site: usize, sent: [SystemTime; 2]) -> Result<[Duration; 2]> {
    let files = std::fs::read_dir(sandbox.store_dir().join(format!("sites/site-{site}/bin")))?;
    let times: Vec<_> = files
        .flatten()
        .filter(|it| !it.file_name().to_string_lossy().contains(".creations."))
        .filter_map(|it| it.metadata().ok()?.modified().ok())
        .filter(|it| *it >= sent[0])
        .collect();
    let (first, last) =
        times.iter().min().zip(times.iter().max()).context("a deletion is not in the store")?;
    Ok([first.duration_since(sent[0])?, last.duration_since(sent[1])?])
}

async fn counts(client: &Client) -> Result<Vec<u64>> {
    let mut all = vec![];
    for (api, kind) in DELETED {
        let page = get(client, &format!("{api}/{}s?limit=1", kind.to_lowercase())).await?;
        all.push(
            page["metadata"]["remainingItemCount"].as_u64().unwrap_or(0)
                + u64::from(page["items"][0].is_object()),
        );
    }
    Ok(all)
}

fn undo_from_now() -> Value {
    json!({"source": {"recycleBin": {"sinceTime": chrono::Utc::now().format("%FT%TZ").to_string()}}})
}

/// Returns the seconds from the creation of a Restore to its success.
async fn restore(client: &Client, name: &str, spec: Value) -> Result<f64> {
    let (started, path) = (Instant::now(), format!("{REPRIEVE}/restores"));
    post(client, path.clone(), json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": name}, "spec": spec})).await?;
    let status =
        status_when(client, &format!("{path}/{name}"), |it| it["completionTime"].is_string())
            .await?;
    ensure!(status["sites"]["failed"] == 0, "{}", status["conditions"]);
    let gaps = status["notices"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|it| it["reason"] == "JournalGap");
    gaps.for_each(|it| println!("{}", it["message"]));
    Ok(started.elapsed().as_secs_f64())
}
