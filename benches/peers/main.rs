//! Compares Reprieve and Velero on one cluster with one S3 server. Each tool backs up the fleet and
//! restores it after deletion. Velero restores without the guard, which would reject the namespace
//! labels.
//!
//! `cargo bench --bench peers -- --sites 100`

#[path = "../common/mod.rs"]
mod common;
mod compare;
#[path = "../../tests/e2e/support/s3/mod.rs"]
mod s3;
#[path = "../../tests/tools/mod.rs"]
mod tools;
mod velero;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use reprieve::sandbox::process::Spec;
use reprieve::sandbox::{Options, Process, Sandbox, free_address};
use serde::Serialize;
use serde_json::json;

use common::STOP_TIMEOUT;
use common::fleet::{
    NO_BACKUPS, OBJECTS, UNCACHED_AFTER_DELETION, back_up, create_fleet, delete_fleet, restore_all,
    until_ready,
};
use compare::Objects;
use s3::S3;
use velero::{SETTINGS, Velero};

const KEYS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/keys");
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for startup work to finish, and for controllers to settle after a restore.
const SETTLE: Duration = Duration::from_secs(3);

/// Compare backups and restores with Velero.
#[derive(Debug, Parser)]
struct Args {
    /// Number of Sites. Each has 20 objects.
    #[arg(long, default_value_t = 100)]
    sites: usize,
    /// Write the results to this JSON file, including the name of each object that differs.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Operator binary, to measure another build.
    #[arg(long, default_value = env!("CARGO_BIN_EXE_reprieve"))]
    operator: PathBuf,
    /// Set when the benchmark has started itself in its network namespace.
    #[arg(long, hide = true)]
    isolated: bool,
    /// Passed by `cargo bench`; ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Serialize)]
struct Peer {
    name: String,
    backup: Run,
    restore: Run,
    objects: BTreeMap<String, Vec<String>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Run {
    seconds: f64,
    /// For Velero, this covers only the server. Its plugins are separate processes.
    peak_mebibytes: u64,
}

#[tokio::main]
async fn main() -> Result<()> {
    let Args { sites, json, operator: binary, isolated, .. } = Args::parse();
    let velero = Velero::build()?;
    if !isolated {
        s3::binary().context("cannot build the S3 server")?;
        tools::run_checked(
            Command::new(env!("CARGO_BIN_EXE_reprieve")).args(["sandbox", "prepare"]),
        );
        return Err(isolate());
    }

    let s3 = S3::start().context("cannot start the S3 server")?;
    let sandbox = Sandbox::start(Options::new(&binary)).await?;
    sandbox.install().await?;
    velero.install(&sandbox, &s3).await?;
    let client = sandbox.admin();
    create_fleet(&client, sites, OBJECTS, NO_BACKUPS).await?;
    let first = operator(&binary, &sandbox, &s3)?;
    until_ready(&client, sites).await?;
    let before = Objects::collect(&client).await?;

    let reprieve_run = run(first, back_up(&client, sites)).await?;
    let mut backups = vec![];
    for settings in &SETTINGS {
        let server = velero.start(&sandbox, &s3, settings).await?;
        backups.push(run(server, velero::back_up(&client, settings, sites)).await?);
    }
    let compared = async |name, backup, restore| {
        tokio::time::sleep(SETTLE).await;
        anyhow::Ok(Peer {
            name,
            backup,
            restore,
            objects: before.diff(&Objects::collect(&client).await?),
        })
    };
    delete_fleet(&client).await?;
    sandbox.install().await?;
    let second = operator(&binary, &sandbox, &s3)?;
    tokio::time::sleep(UNCACHED_AFTER_DELETION).await;
    let restore = run(second, restore_all(&client, sites)).await?;
    let mut peers = vec![compared("Reprieve".to_owned(), reprieve_run, restore).await?];
    for (settings, backup) in SETTINGS.iter().zip(backups) {
        delete_fleet(&client).await?;
        let server = velero.start(&sandbox, &s3, settings).await?;
        tokio::time::sleep(UNCACHED_AFTER_DELETION).await;
        let restore = run(server, velero::restore(&client, settings)).await?;
        peers.push(compared(format!("Velero, {}", settings.name), backup, restore).await?);
    }
    print(&peers);
    if let Some(file) = json {
        fs::write(&file, format!("{:#}\n", json!(peers)))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    sandbox.stop()
}

/// Starts this benchmark again with only a loopback interface, because Velero serves metrics on port 8080 of every
/// address. Returns only if that fails.
fn isolate() -> anyhow::Error {
    let error = Command::new("unshare")
        .args(["--map-root-user", "--net", "sh", "-c", r#"ip link set lo up && exec "$@""#, "sh"])
        .args(std::env::args_os())
        .arg("--isolated")
        .exec();
    anyhow::Error::new(error).context("cannot run unshare")
}

fn print(peers: &[Peer]) {
    let format_run = |run: &Run, reprieve_run: &Run| {
        format!(
            "{:6.1} s {:5.1} x {:4} MiB",
            run.seconds,
            run.seconds / reprieve_run.seconds,
            run.peak_mebibytes
        )
    };
    for Peer { name, backup, restore, objects } in peers {
        let (backup, restore) =
            (format_run(backup, &peers[0].backup), format_run(restore, &peers[0].restore));
        println!("{name:17} backup {backup}   restore {restore}");
        for (outcome, keys) in objects {
            println!("{:8} {outcome}", keys.len());
        }
    }
}

/// Measures one job, then stops the process.
async fn run(mut process: Process, job: impl Future<Output = Result<()>>) -> Result<Run> {
    tokio::time::sleep(SETTLE).await;
    ensure!(process.is_running(), "the process exited early: {}", process.log_tail(10));
    let start_time = Instant::now();
    job.await.with_context(|| format!("log tail of {}", process.log_tail(10)))?;
    let run = Run {
        seconds: start_time.elapsed().as_secs_f64(),
        peak_mebibytes: process.peak_memory() >> 20,
    };
    eprintln!("{}: {:.1} s", process.name(), run.seconds);
    process.stop(STOP_TIMEOUT)?;
    Ok(run)
}

fn operator(binary: &Path, sandbox: &Sandbox, s3: &S3) -> Result<Process> {
    let keys = sandbox.dir().join("bench-keys");
    fs::create_dir_all(&keys)?;
    fs::copy(format!("{KEYS}/test-age-identity.txt"), keys.join("identity.txt"))?;
    fs::copy(format!("{KEYS}/test-signing-key.pem"), keys.join("signing.pem"))?;

    let command = vec![
        binary.display().to_string(),
        "run".to_owned(),
        format!("--keys-dir={}", keys.display()),
        format!("--kubeconfig={}", sandbox.operator_kubeconfig().display()),
        format!("--listen={}", free_address()?),
        "--store-url=s3://backups/reprieve".to_owned(),
    ];
    start(sandbox, s3, "reprieve", command)
}

/// Starts a command with the S3 server's credentials and with cloud credential lookup disabled.
/// Uses Go's default memory settings instead of the control plane's.
fn start(sandbox: &Sandbox, s3: &S3, name: &str, command: Vec<String>) -> Result<Process> {
    let defaults = ["GOGC=100", "AWS_EC2_METADATA_DISABLED=true"].map(str::to_owned);
    let store = s3::settings(s3.address()).into_iter().map(|(key, value)| format!("{key}={value}"));
    let args = store.chain(defaults).chain(command).map(Into::into).collect();
    Spec { name: name.to_owned(), program: "env".into(), args }.start(sandbox.dir())
}
