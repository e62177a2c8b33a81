//! Measures how fast a deleted fleet is restored. The baseline is a loop that creates the same
//! objects on the same cluster under the same admission policies. Also reports the latency of an
//! unrelated client and the operator's resource usage.
//!
//! Each fleet size and round uses a new cluster:
//!
//! 1. The baseline creates the fleet (measured).
//! 2. The operator adopts it and backs it up.
//! 3. An administrator removes the guard, deletes the fleet and reinstalls the guard.
//! 4. The operator restores the fleet (measured).
//!
//! `cargo bench --bench restore -- --sites 50,100,400`

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use chrono::{DateTime, Utc};
use clap::Parser;
use kube::Client;
use kube::api::{Api, ListParams, PostParams};
use kube::client::Body;
use reprieve::api::names::OPERATOR_USER;
use reprieve::api::{ConditionType, Conditions as _, Restore};
use reprieve::sandbox::audit::AuditRecord;
use reprieve::sandbox::{Operator, Options, Sandbox};
use serde_json::{Value, json};

mod common;
use common::fleet::{NO_BACKUPS, OBJECTS, back_up, create_fleet, delete_fleet, name, until_ready};
use common::unrelated_client::UnrelatedClient;
use common::{MAX_IN_FLIGHT, REPRIEVE, STEP_TIMEOUT, STOP_TIMEOUT, median, post};

/// Maximum number of Backups in one Restore.
const MAX_BACKUP_REFS: usize = 1000;
/// The default of a Restore's `spec.parallelism`.
const PARALLELISM: i32 = 16;

/// Measure the duration, memory and requests of a fleet restore.
#[derive(Debug, Parser)]
struct Args {
    /// Fleet sizes. Each runs in a separate cluster.
    #[arg(long, value_delimiter = ',', default_value = "50,100,400")]
    sites: Vec<usize>,
    /// Number of rounds per size. The median is reported.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// `spec.parallelism`, summed over all Restores. Defaults to the API default.
    #[arg(long)]
    parallelism: Option<i32>,
    /// Seconds between starting the operator and creating the Restore. For 30 s after a namespace
    /// is deleted, the API server reads it from etcd for each object created in it. The baseline
    /// never pays that cost.
    #[arg(long, default_value_t = common::fleet::UNCACHED_AFTER_DELETION.as_secs())]
    pause: u64,
    /// Write the requests of the last restore to this file, one per line.
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Write a `go tool pprof` profile of the last restore to this file. It profiles a second API
    /// server that serves only the operator.
    #[arg(long)]
    profile: Option<PathBuf>,
    /// Operator binaries to compare. They take turns in each round.
    #[arg(long, value_delimiter = ',', default_value = env!("CARGO_BIN_EXE_reprieve"))]
    operator: Vec<PathBuf>,
    /// Passed by `cargo bench`; ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

/// The results of one round.
struct Measured {
    baseline: f64,
    written: f64,
    verified: f64,
    p99: Duration,
    peak: u64,
}

#[tokio::main]
async fn main() -> Result<()> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let args = Args::parse();
    let mut all: BTreeMap<_, Vec<Measured>> = BTreeMap::new();
    for _ in 0..args.rounds {
        for &sites in &args.sites {
            for binary in &args.operator {
                let measured = measure(sites, binary, &args).await;
                let measured = measured.with_context(|| format!("{sites} Sites"))?;
                all.entry((sites, binary)).or_default().push(measured);
            }
        }
    }
    println!(
        "\n sites    baseline   restore  ratio: written  verified    min   max      p99   memory"
    );
    for ((sites, binary), rounds) in &all {
        println!("{sites:6}  {}  {}", row(rounds), binary.display());
    }
    println!("targets: verified ratio of 0.9, client p99 below 1000 ms, memory below 128 MiB");
    Ok(())
}

/// Formats the medians. Ratios are computed per round, so that the baseline and the restore ran
/// under the same conditions.
fn row(rounds: &[Measured]) -> String {
    let median_of = |value: fn(&Measured) -> f64| median(rounds.iter().map(value));
    let ratios = || rounds.iter().map(|m| m.baseline / m.verified);
    format!(
        "{:8.1} s {:7.1} s {:15.2} {:9.2} {:6.2} {:5.2} {:5.0} ms {:4.0} MiB",
        median_of(|m| m.baseline),
        median_of(|m| m.verified),
        median_of(|m| m.baseline / m.written),
        median(ratios()),
        ratios().fold(f64::INFINITY, f64::min),
        ratios().fold(0.0, f64::max),
        median_of(|m| m.p99.as_millis() as f64),
        median_of(|m| m.peak as f64),
    )
}

/// CPU time of the control plane. On a busy machine, it is more reliable than elapsed time.
struct Cpu(BTreeMap<String, Duration>);

impl Cpu {
    fn snapshot(sandbox: &Sandbox) -> Self {
        Self(sandbox.processes().map(|p| (p.name().to_owned(), p.cpu())).collect())
    }

    /// Formats the CPU time that each component has used since this snapshot.
    fn format_usage(&self, sandbox: &Sandbox) -> String {
        let now = Self::snapshot(sandbox).0.into_iter();
        let since = now.map(|(name, now)| {
            let before = self.0.get(&name).copied().unwrap_or_default();
            format!("{name} {:.1}", now.saturating_sub(before).as_secs_f64())
        });
        format!("CPU seconds: {}", since.collect::<Vec<_>>().join(", "))
    }
}

fn load() -> String {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    load.split_whitespace().take(2).collect::<Vec<_>>().join(" ")
}

async fn measure(sites: usize, binary: &Path, args: &Args) -> Result<Measured> {
    println!("\n{sites} Sites of {OBJECTS} objects; load average {}", load());
    let sandbox = Sandbox::start(Options::new(binary)).await?;
    sandbox.install().await?;
    let client = sandbox.admin();

    warm_up(&client).await?;
    let unrelated = UnrelatedClient::start(&sandbox, "beside-the-loop").await?;
    // The baseline runs on the emptier cluster, so the comparison does not favour the operator.
    let (start_time, cpu) = (Instant::now(), Cpu::snapshot(&sandbox));
    create_fleet(&client, sites, OBJECTS, NO_BACKUPS).await?;
    let baseline = start_time.elapsed().as_secs_f64();
    println!(
        "baseline, {MAX_IN_FLIGHT} in flight: {baseline:.1} s; {}",
        cpu.format_usage(&sandbox)
    );
    println!("baseline: client p99 {:.0?}", unrelated.p99().await?);

    let mut operator = sandbox.start_operator(&[]).await?;
    let start_time = Instant::now();
    until_ready(&client, sites).await?;
    println!("adopted by the operator: {:.1} s", start_time.elapsed().as_secs_f64());
    let start_time = Instant::now();
    back_up(&client, sites).await?;
    let stored = size(&sandbox.store_dir())?;
    println!(
        "backed up and verified: {:.1} s, {} KiB",
        start_time.elapsed().as_secs_f64(),
        stored / 1024
    );
    operator.process_mut().stop(STOP_TIMEOUT)?;

    let start_time = Instant::now();
    delete_fleet(&client).await?;
    sandbox.install().await?;
    println!("deleted without the guard: {:.1} s", start_time.elapsed().as_secs_f64());

    let (mut kubeconfig, mut profiled) = (sandbox.operator_kubeconfig(), None);
    if let Some(file) = &args.profile {
        let server = sandbox.start_api_server(&["--profiling=true"]).await?;
        warm_up(&server.client_for(&sandbox.admin_kubeconfig()).await?).await?;
        kubeconfig = server.kubeconfig(&kubeconfig)?;
        profiled = Some((server, file));
    }
    let operator = sandbox.start_operator_as(&kubeconfig, &[]).await?;
    tokio::time::sleep(Duration::from_secs(args.pause)).await;
    let started = operator.process().peak_memory() >> 20;
    let mut audit = sandbox.audit_from_now()?;
    let unrelated = UnrelatedClient::start(&sandbox, "beside-the-restore").await?;
    let start_time = Utc::now();
    println!("restore: load average {}", load());
    let (cpu, operator_cpu) = (Cpu::snapshot(&sandbox), operator.process().cpu());
    let profile = async {
        let Some((server, file)) = &profiled else { return Ok(()) };
        let admin = server.client_for(&sandbox.admin_kubeconfig()).await?;
        let path = format!("/debug/pprof/profile?seconds={}", (1.5 * baseline).ceil());
        let response = admin.send(http::Request::get(path).body(Body::empty())?).await?;
        Ok(fs::write(file, response.into_body().collect_bytes().await?)?)
    };
    tokio::try_join!(restore(&client, sites, args.parallelism), profile)?;
    let operator_cpu = (operator.process().cpu() - operator_cpu).as_secs_f64();
    println!("restore: {}, operator {operator_cpu:.1}", cpu.format_usage(&sandbox));
    let peak = operator.process().peak_memory() >> 20;
    let p99 = unrelated.p99().await?;
    let records = audit.read()?;
    let (written, verified) = times(&records, start_time)?;
    println!("restore: {written:.1} s until written, {verified:.1} s until verified");
    println!("operator: peak memory {peak} MiB ({started} MiB at start)");
    print_requests(&records);
    if let Some(file) = &args.trace {
        write_trace(&records, start_time, file)?;
    }
    print_metrics(&operator);
    drop(operator);
    sandbox.stop()?;
    Ok(Measured { baseline, written, verified, p99, peak })
}

/// Makes the API server parse the CRD schemas before the measurement. It does that on the first
/// Site, once for each request in flight.
async fn warm_up(client: &Client) -> Result<()> {
    let site = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": {"name": "first"},
        "spec": {"id": "first", "tenant": {"name": "First"}},
    });
    post(client, format!("{REPRIEVE}/sites?dryRun=All"), site).await
}

async fn restore(client: &Client, sites: usize, parallelism: Option<i32>) -> Result<()> {
    let all: Vec<usize> = (0..sites).collect();
    let api: Api<Restore> = Api::all(client.clone());
    let parts = all.chunks(MAX_BACKUP_REFS);
    let number = parts.len();
    for (part, sites) in parts.enumerate() {
        let refs: Vec<Value> = sites.iter().map(|site| json!({ "name": name(*site) })).collect();
        let mut spec = json!({ "source": { "backupRefs": refs } });
        // Split the parallelism, so that the total equals that of a single Restore.
        if parallelism.is_some() || number > 1 {
            let together = parallelism.unwrap_or(PARALLELISM) as usize;
            spec["parallelism"] = json!((together * refs.len() / all.len()).max(1));
        }
        let restore = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore",
            "metadata": {"name": format!("all-{part}")}, "spec": spec,
        });
        api.create(&PostParams::default(), &serde_json::from_value(restore)?).await?;
    }
    let deadline = Instant::now() + STEP_TIMEOUT;
    let mut last_report = Instant::now();
    loop {
        let all = api.list(&ListParams::default()).await?;
        let statuses: Vec<_> = all.into_iter().filter_map(|restore| restore.status).collect();
        let failed = statuses.iter().find(|s| s.sites.as_ref().is_some_and(|s| s.failed > 0));
        if let Some(failure) = failed.and_then(|s| s.failures.first()) {
            bail!("a Site was not restored: {failure:?}");
        }
        if statuses.iter().filter(|s| s.conditions.is_true(ConditionType::Succeeded)).count()
            == number
        {
            return Ok(());
        }
        if last_report.elapsed() > Duration::from_secs(10) {
            last_report = Instant::now();
            for status in &statuses {
                println!("  {:?} {:?}; load {}", status.sites, status.objects, load());
            }
        }
        if Instant::now() > deadline {
            bail!("timed out waiting for the Restores: {statuses:?}");
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Returns the seconds until the operator created the last object, and until it released the last
/// Site.
fn times(records: &[AuditRecord], start_time: DateTime<Utc>) -> Result<(f64, f64)> {
    let seconds = |time: DateTime<Utc>| (time - start_time).num_milliseconds() as f64 / 1000.0;
    let by_operator =
        || records.iter().filter(|r| r.user.name == OPERATOR_USER && r.is_carried_out());
    let written =
        by_operator().filter(|r| r.verb == "create" && r.resource != "events").map(|r| r.time);
    let released = by_operator().filter(|r| r.verb == "patch" && r.resource == "sites");
    let released = released.filter(|r| r.subresource.is_empty()).map(|r| r.time);
    let written = written.max().context("the operator created no objects")?;
    let released = released.max().context("the operator released no Sites")?;
    Ok((seconds(written), seconds(released)))
}

/// Prints the count and total latency of the operator's requests, by verb and resource.
fn print_requests(records: &[AuditRecord]) {
    let mut counts: BTreeMap<String, (usize, Duration)> = BTreeMap::new();
    for r in records.iter().filter(|r| r.user.name == OPERATOR_USER) {
        if r.stage == "ResponseComplete" && r.verb != "watch" {
            let sub = if r.subresource.is_empty() { "" } else { "/status" };
            let (n, took) = counts.entry(format!("{} {}{sub}", r.verb, r.resource)).or_default();
            *n += 1;
            *took += r.took;
        }
    }
    println!("operator: {} requests", counts.values().map(|(n, _)| n).sum::<usize>());
    let mut rows: Vec<_> = counts.into_iter().collect();
    rows.sort_by_key(|(_, (_, took))| std::cmp::Reverse(*took));
    for (request, (n, took)) in rows.into_iter().take(30) {
        println!("    {n:6} {:8.2} s {request}", took.as_secs_f64());
    }
}

/// Writes the arrival time, latency, user and content of every request to `file`.
fn write_trace(records: &[AuditRecord], start_time: DateTime<Utc>, file: &Path) -> Result<()> {
    let mut text = String::new();
    for r in records.iter().filter(|r| r.stage == "ResponseComplete") {
        let at = (r.time - start_time).as_seconds_f64();
        let took = r.took.as_secs_f64();
        let (user, code, verb) = (&r.user.name, r.code, &r.verb);
        text += &format!("{at:9.3} {took:6.3} {user} {code} {verb} {} {}\n", r.uri, r.request);
    }
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}

/// Prints the restore metrics, which include the concurrency limit.
fn print_metrics(operator: &Operator) {
    use std::io::{Read as _, Write as _};
    let Ok(mut stream) = std::net::TcpStream::connect(operator.listen()) else { return };
    let _ = stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    let mut text = String::new();
    let _ = stream.read_to_string(&mut text);
    let is_wanted = |line: &&str| line.starts_with("reprieve_restore") && !line.contains("_bucket");
    for line in text.lines().filter(is_wanted) {
        println!("    {line}");
    }
}

/// Returns the total size of a directory in bytes.
fn size(dir: &Path) -> Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let meta = entry.metadata()?;
        sum += if meta.is_dir() { size(&entry.path())? } else { meta.len() };
    }
    Ok(sum)
}
