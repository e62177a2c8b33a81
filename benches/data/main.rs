//! Measures the transfer of volume data, as ratios to restic alone and to Velero in the same run.
//!
//! `cargo bench --bench data -- --parts mixed,small,tenfold,gateway,fleet,volumes`

mod chart;
#[path = "../common/mod.rs"]
mod common;
mod files;
mod fleet;
#[path = "../../tests/e2e/support/gateway.rs"]
mod gateway;
mod meter;
mod movers;
mod rollback;
#[path = "../../tests/e2e/support/s3/mod.rs"]
mod s3;
mod search;
mod simulated;
#[path = "../../tests/tools/mod.rs"]
mod tools;
mod velero;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Parser, ValueEnum};

/// Measure the transfer of volume data.
#[derive(Debug, Parser)]
struct Args {
    /// The parts to run.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "mixed,small,tenfold,gateway,fleet,volumes"
    )]
    parts: Vec<Part>,
    /// Number of rounds for `mixed`, `small` and `search`. The median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Number of Sites in the fleet. Each has 100 MiB.
    #[arg(long, default_value_t = 20)]
    sites: usize,
    /// The binary that runs as the fleet's operator, gateway and movers.
    #[arg(long, default_value = env!("CARGO_BIN_EXE_reprieve"))]
    operator: PathBuf,
    /// The binary of release 0.6.0. The fleet runs with it and its defaults first, for comparison.
    #[arg(long, value_name = "PATH")]
    previous: Option<PathBuf>,
    /// More chart values for the fleet, separated by commas.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Option<String>,
    /// Measure the fleet without Velero.
    #[arg(long)]
    alone: bool,
    /// Measure only the fleet's backups.
    #[arg(long)]
    no_restore: bool,
    /// Print the CPU seconds of each program in a fleet, and save the samples of `perf` in this directory. Needs sudo.
    #[arg(long, value_name = "DIRECTORY")]
    cpu: Option<PathBuf>,
    /// Draw the fleet's times beside Velero's in this SVG file.
    #[arg(long, value_name = "FILE", conflicts_with = "alone")]
    chart: Option<PathBuf>,
    #[command(flatten)]
    simulated: simulated::Args,
    /// Passed by `cargo bench`; ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// 1 GiB of mixed files.
    Mixed,
    /// 100,000 small files.
    Small,
    /// 10 GiB of mixed files, in one round. Needs 30 GiB of disk.
    Tenfold,
    /// A search of 30 backups with 100,000 files each.
    Search,
    /// The gateway's memory with 16 movers.
    Gateway,
    /// A fleet on the real node, compared with Velero. Needs root, which `unshare --map-root-user --map-auto` gives you.
    Fleet,
    /// The nightly copy of 100 volumes of 1 MiB on the real node, compared with that of 10. Needs root, which `unshare --map-root-user --map-auto` gives you.
    Volumes,
    /// The rollback of a fleet on the real node, compared with a restore and with Velero. Needs root, which `unshare --map-root-user --map-auto` gives you.
    Rollback,
    /// A mass restore on simulated nodes, whose movers take a fixed time. Needs Helm.
    Simulated,
}

#[tokio::main]
async fn main() -> Result<()> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let args = Args::parse();
    for part in &args.parts {
        match part {
            Part::Mixed => {
                movers::compare("1 GiB mixed", args.rounds, |to| files::mixed(to, 1024, 1))?
            }
            Part::Small => {
                movers::compare("100,000 small", args.rounds, |to| files::small(to, 100_000))?
            }
            Part::Tenfold => movers::compare("10 GiB mixed", 1, |to| files::mixed(to, 10_240, 1))?,
            Part::Search => search::compare(args.rounds)?,
            Part::Gateway => movers::gateway_memory()?,
            Part::Fleet => fleet::compare(&args).await?,
            Part::Rollback => rollback::compare(&args).await?,
            Part::Simulated => simulated::compare(&args.simulated, &args.operator).await?,
            Part::Volumes => fleet::many_volumes(&args).await?,
        }
    }
    Ok(())
}
