//! Measures how much a long history of backups slows `restore all`. Each restore runs in an empty cluster.
//!
//! `cargo bench --bench history -- --sites 400 --backups 64`

mod common;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use clap::Parser;
use reprieve::sandbox::{Options, Sandbox};
use reprieve::store::layout::{self, Stamp};
use reprieve::store::{CatalogueEntry, Store};

use common::fleet::{NO_BACKUPS, back_up, create_fleet, restore_all, until_ready};
use common::median;

/// Small Sites restore quickly, so the catalogue has its largest share.
const OBJECTS: usize = 4;

/// Compare `restore all` with one backup for each Site and with many.
#[derive(Debug, Parser)]
struct Args {
    /// Number of Sites.
    #[arg(long, default_value_t = 400)]
    sites: usize,
    /// Number of backups for each Site in the long history.
    #[arg(long, default_value_t = 64)]
    backups: i64,
    /// Number of rounds. The median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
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
    let stores = tempfile::tempdir()?;
    let [short, long] = ["short", "long"].map(|name| stores.path().join(name));

    let sandbox = cluster(&args).await?;
    let client = sandbox.admin();
    create_fleet(&client, args.sites, OBJECTS, NO_BACKUPS).await?;
    let operator = sandbox.start_operator(&[]).await?;
    until_ready(&client, args.sites).await?;
    back_up(&client, args.sites).await?;
    drop(operator);

    // Without an owner, no restore waits for a takeover.
    fs::remove_dir_all(sandbox.store_dir().join("owner"))?;
    copy(&sandbox.store_dir(), &short)?;
    add_history(&sandbox, args.backups).await?;
    copy(&sandbox.store_dir(), &long)?;
    sandbox.stop()?;

    let mut ratios = vec![];
    for _ in 0..args.rounds {
        let one = restore(&args, &short).await?;
        let many = restore(&args, &long).await?;
        println!("one backup: {one:.1} s; {} backups: {many:.1} s", args.backups);
        ratios.push(many / one);
    }
    println!("ratio {:.2} (aim: at most 1.2)", median(ratios));
    Ok(())
}

async fn cluster(args: &Args) -> Result<Sandbox> {
    let sandbox = Sandbox::start(Options::new(&args.operator)).await?;
    sandbox.install().await?;
    sandbox.keep_backups_for_a_year().await?;
    Ok(sandbox)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let copied = Command::new("cp").arg("-rT").args([from, to]).status()?;
    ensure!(copied.success(), "cannot copy the store to {}", to.display());
    rustix::fs::sync();
    Ok(())
}

/// Adds a copy of each backup for each earlier hour.
async fn add_history(sandbox: &Sandbox, backups: i64) -> Result<()> {
    let store = Store::open(&sandbox.store_url()).await?;
    let root = sandbox.store_dir();
    for newest in store.all_backups().await? {
        for hours in 1..backups {
            let time = newest.time.plus_seconds(-3600 * hours);
            let attempt = Stamp::attempt(&newest.site.name, time, "0");
            let location =
                layout::archive(&newest.site.id, &newest.backup, &hours.to_string(), &attempt);

            fs::copy(root.join(&newest.location), root.join(&location))?;
            store.add_to_catalogue(&CatalogueEntry { time, location, ..newest.clone() }).await?;
        }
    }
    Ok(())
}

async fn restore(args: &Args, store: &Path) -> Result<f64> {
    let sandbox = cluster(args).await?;
    copy(store, &sandbox.store_dir())?;
    let operator = sandbox.start_operator(&[]).await?;

    let started = Instant::now();
    restore_all(&sandbox.admin(), args.sites).await?;
    let took = started.elapsed().as_secs_f64();

    drop(operator);
    sandbox.stop()?;
    Ok(took)
}
