//! Measures the operator's peak memory while it counts and backs up Sites with large Secrets.
//!
//! `cargo bench --bench memory -- --megabytes 200,1000 --kilobytes 400,1000`

use anyhow::{Result, ensure};
use clap::Parser;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use reprieve::api::Backup;
use reprieve::sandbox::{Options, Sandbox};

mod common;
use common::Count;
use common::fleet::{
    create_backups, create_secret, create_sites, name, until_ready, until_settled,
};

const MIB: u64 = 1024 * 1024;
const LIMIT_MIB: u64 = 256;
/// Number of Secrets to create concurrently.
const MAX_IN_FLIGHT: usize = 4;

/// Measure the operator's peak memory for each combination of sizes.
#[derive(Debug, Parser)]
struct Args {
    /// Total size of the Secrets, in MB.
    #[arg(long, value_delimiter = ',', default_value = "200,1000")]
    megabytes: Vec<usize>,
    /// Size of one Secret, in kB.
    #[arg(long, value_delimiter = ',', default_value = "400,1000")]
    kilobytes: Vec<usize>,
    /// Number of Sites. The Secrets are spread over them, and all are backed up at the same time.
    #[arg(long, default_value_t = 16)]
    sites: usize,
    /// Put the Secrets into a namespace that belongs to no Site.
    #[arg(long)]
    outside: bool,
    /// Passed by `cargo bench`; ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = Args::parse();
    ensure!(
        args.sites > 0 && !args.kilobytes.contains(&0),
        "--sites and --kilobytes must be positive"
    );
    let mut highest = 0;
    for &megabytes in &args.megabytes {
        for &kilobytes in &args.kilobytes {
            let [count, first, second] = measure(&args, megabytes, kilobytes).await?;
            println!(
                "{megabytes} MB in Secrets of {kilobytes} kB: peak of {count} MiB after the \
                 count, {first} MiB after the first backups, {second} MiB after the second backups"
            );
            highest = highest.max(second);
        }
    }
    ensure!(highest < LIMIT_MIB, "the peak of {highest} MiB is not below {LIMIT_MIB} MiB");
    Ok(())
}

/// Returns the peak in MiB after each step. The second backups compare unchanged Sites with their
/// archives.
async fn measure(args: &Args, megabytes: usize, kilobytes: usize) -> Result<[u64; 3]> {
    let sandbox = Sandbox::start(Options::new(env!("CARGO_BIN_EXE_reprieve"))).await?;
    sandbox.install().await?;
    let (client, sites) = (sandbox.admin(), args.sites);
    create_sites(&client, sites, None).await?;
    until_settled(&client, sites).await?;
    let secrets = (0..megabytes * 1000 / kilobytes).map(|n| {
        let namespace = if args.outside { "default".to_owned() } else { name(n % sites) };
        create_secret(&client, namespace, n, kilobytes * 1000)
    });
    stream::iter(secrets).buffer_unordered(MAX_IN_FLIGHT).try_collect::<()>().await?;

    let operator = sandbox.start_operator(&[]).await?;
    let peak = || operator.process().peak_memory() / MIB;
    until_ready(&client, sites).await?;
    let mut peaks = [peak(), 0, 0];
    let verified = Count::start(&client, Backup::is_verified);
    for (round, after) in peaks.iter_mut().enumerate().skip(1) {
        create_backups(&client, sites, &format!("-{round}"), None).await?;
        verified.reaches(round * sites).await?;
        *after = peak();
    }
    drop(operator);
    sandbox.stop()?;
    Ok(peaks)
}
