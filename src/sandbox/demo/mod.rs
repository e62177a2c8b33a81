//! The `reprieve demo` command (`cargo demo` in a checkout), which runs the deletion workflow in a
//! sandbox.
//!
//! - `show` prints the narration, waits, and counts the checks.
//! - `fleet` creates the tenants and takes snapshots of their objects.
//! - `stage` holds the users and their actions.
//! - `acts`, `ending` and `script` are the default scenario.
//! - `worst_day` is the fleet restore scenario, and `board` shows its progress.
//! - `files` ends it on a real node, which `real_cluster` starts.
//! - `with_data` recovers PostgreSQL tenants there.
//!
//! Each statement is checked against the API server just before it is printed. The demo does not
//! rely on the operator's status alone.

mod acts;
mod board;
mod ending;
mod files;
mod fleet;
mod logs;
mod real_cluster;
mod rollout;
mod script;
mod show;
mod stage;
mod with_data;
mod worst_day;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::signal::unix::{SignalKind, signal};

use self::fleet::{Snapshot, Tenant};
use self::logs::keep_logs;
use self::real_cluster::Cluster;
use self::show::{FailedCheck, Narrator, seconds};
use self::stage::{Scenario, Users};
use super::cli::{command, program, sandbox_dir};
use super::node::parts;
use super::{Operator, Options, Progress, RealNode, Sandbox};
use crate::cluster::objects::discovery::discover;

/// The number of sites that are deleted and restored.
const DELETED_SITES: usize = 5;
/// The default number of tenants, without and with `--worst-day`.
const SITES: [u16; 2] = [40, 400];
/// The number of tenants with `--quick`.
const QUICK: usize = 8;
/// The name of the sandbox with `--keep`.
const NAME: &str = "demo";
/// The exit code after a signal.
const INTERRUPTED: u8 = 130;

/// Arguments of `reprieve demo`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The number of tenants. Five of them are deleted and restored, or all with --worst-day.
    /// Defaults to 40, or 400 with --worst-day.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(6..=1000))]
    sites: Option<u16>,
    /// Use only 8 tenants and no real files, which is faster.
    #[arg(long, conflicts_with = "sites")]
    quick: bool,
    /// Run the disaster scenario: remove the guard, delete every Site, and recover all of them with
    /// one Restore.
    #[arg(long)]
    worst_day: bool,
    /// Write the progress of the --worst-day restore to this file, as Markdown.
    #[arg(long, value_name = "FILE", requires = "worst_day")]
    record: Option<PathBuf>,
    /// Keep the cluster running afterwards as the sandbox `demo`, so that you can explore it. This leaves
    /// out the real files.
    #[arg(long)]
    keep: bool,
    /// Run PostgreSQL tenants on a real node, destroy their cluster and disks, and recover them from
    /// the backup store. Then undo the deletion of a PVC. The first run prepares that node.
    #[arg(long, conflicts_with_all = ["sites", "quick", "worst_day", "keep"])]
    with_data: bool,
}

/// Runs `reprieve demo`. Exits with 0 if all checks pass, and with 1 if one fails.
pub fn main(args: &Args) -> Result<ExitCode> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;
    let result = runtime.block_on(async {
        tokio::select! {
            result = run(args) => result,
            // Cancelling the demo drops the sandbox, which stops all its processes.
            signal = interrupted() => signal.map(|()| None),
        }
    });
    // Do not wait for a control plane build that is still running.
    runtime.shutdown_timeout(Duration::from_millis(500));
    Ok(match result? {
        Some(true) => ExitCode::SUCCESS,
        Some(false) => ExitCode::FAILURE,
        None => {
            eprintln!("interrupted; the sandbox has been removed");
            ExitCode::from(INTERRUPTED)
        }
    })
}

/// Waits for SIGINT, SIGTERM or SIGHUP.
async fn interrupted() -> Result<()> {
    let mut int = signal(SignalKind::interrupt()).context("cannot wait for SIGINT")?;
    let mut term = signal(SignalKind::terminate()).context("cannot wait for SIGTERM")?;
    let mut hup = signal(SignalKind::hangup()).context("cannot wait for SIGHUP")?;
    tokio::select! {
        _ = int.recv() => {}
        _ = term.recv() => {}
        _ = hup.recv() => {}
    }
    Ok(())
}

/// Runs the demo and returns whether all checks passed.
async fn run(args: &Args) -> Result<Option<bool>> {
    let mut show = Narrator::new();
    if args.with_data {
        return with_data::run(&mut show).await.map(Some);
    }
    let dir = if args.keep { Some(unused_dir()?) } else { None };
    let sites = args.sites.unwrap_or(SITES[usize::from(args.worst_day)]);
    let total = if args.quick { QUICK } else { usize::from(sites) };
    let title = if args.worst_day { "Disaster recovery demo" } else { "Deletion and restore demo" };
    show.title(&format!("{title}: {total} sites on a real Kubernetes control plane"));
    let options = Options {
        dir,
        name: if args.keep { format!("sandbox-{NAME}") } else { NAME.to_owned() },
        progress: Progress::Visible,
        ..Options::new(std::env::current_exe().context("cannot find the path of this binary")?)
    };
    let sandbox = Sandbox::start_any_version(options).await?;
    let mut operator = None;
    let result = match set_up(&sandbox).await {
        Ok(ready) => run_scenario(&sandbox, operator.insert(ready), &mut show, total, args).await,
        Err(error) => Err(error),
    };
    match result {
        Ok(summary) => {
            let kept = end(sandbox, operator, args.keep)?;
            let mut left_out = None;
            if !args.worst_day && !args.quick && !args.keep {
                match start_real_cluster().await {
                    Ok(cluster) => match files::recover(&mut show, &cluster, 8).await {
                        Ok(()) => cluster.stop()?,
                        Err(error) => return cluster.report(&show, error).map(Some),
                    },
                    Err(reason) => left_out = Some(reason),
                }
            }

            show.summary(&format!(
                "All {} checks passed in {}.",
                show.claims(),
                seconds(show.elapsed())
            ));
            show.line(summary);
            print_next_steps(&show, kept.as_deref());
            left_out.into_iter().for_each(|reason| show.line(reason));
            Ok(Some(true))
        }
        Err(error) => {
            // Do not keep a sandbox whose operator never started.
            let keep = args.keep && operator.is_some();
            let logs = keep_logs(&sandbox, keep);
            let kept = end(sandbox, operator, keep)?;
            match error.downcast_ref::<FailedCheck>() {
                Some(broken) => {
                    show.print_failure(broken);
                    if kept.is_some() {
                        print_next_steps(&show, kept.as_deref());
                    }
                    eprintln!("error: a check failed; the logs are in {}", logs?);
                    Ok(Some(false))
                }
                None => Err(error.context(format!("the demo failed; the logs are in {}", logs?))),
            }
        }
    }
}

/// The error is the demo's last line, which says why it has no real files.
async fn start_real_cluster() -> Result<Cluster, String> {
    let left_out = |reason: String| {
        format!("This demo has left out the recovery of real files, because {reason}")
    };
    let node = RealNode::default();
    if let Some(reason) = node.unavailable() {
        return Err(left_out(reason));
    }
    if !parts::are_ready(&node.checkout) {
        return Err(format!(
            "Its disks were simulated. To see real files come back, after about 10 minutes of preparation: {} demo --with-data",
            program()
        ));
    }

    let started = Cluster::start(None).await;
    started.map_err(|error| left_out(format!("the real node has not started: {error:#}")))
}

/// Installs Reprieve and starts the operator.
async fn set_up(sandbox: &Sandbox) -> Result<Operator> {
    sandbox.install().await?;
    sandbox.keep_backups_for_a_year().await?;
    let step = Progress::Visible.step("starting the operator");
    let operator = sandbox.start_operator(&[]).await?;
    sandbox.wait_for_journal().await?;
    step.done("the operator is ready");
    Ok(operator)
}

/// Runs the selected scenario and returns a summary of its timings.
async fn run_scenario(
    sandbox: &Sandbox,
    operator: &mut Operator,
    show: &mut Narrator,
    total: usize,
    args: &Args,
) -> Result<String> {
    let admin = sandbox.admin();
    let tenants = fleet::tenants(total);
    let mut stage = Scenario {
        sandbox,
        people: Users::create(sandbox).await?,
        kinds: discover(&admin).await?,
        five: spread(&tenants),
        admin,
        show,
        tenants,
        before: Snapshot::default(),
        rollout: rollout::Serving::new(),
    };
    if args.worst_day {
        return worst_day::run(&mut stage, operator, args.record.as_deref()).await;
    }
    acts::fleet(&mut stage).await?;
    acts::wrong_ids(&mut stage).await?;
    acts::valid_request(&mut stage, "contracts-ended").await?;
    acts::cancel(&mut stage, "contracts-ended").await?;
    let purge = ending::purge(&mut stage, "contracts-ended-2").await?;
    let restore = ending::restore(&mut stage, "contracts-ended-2").await?;
    script::undo(&mut stage).await?;
    Ok(format!(
        "{DELETED_SITES} of {total} sites were purged in {}, then restored and verified in {}.",
        seconds(purge),
        seconds(restore)
    ))
}

/// Picks five sites that are spread evenly across the fleet.
fn spread(tenants: &[Tenant]) -> BTreeSet<String> {
    let step = tenants.len() / DELETED_SITES;
    tenants
        .iter()
        .skip(step / 2)
        .step_by(step)
        .take(DELETED_SITES)
        .map(|t| t.site.clone())
        .collect()
}

/// Returns the directory for `--keep`, or an error if it is in use.
fn unused_dir() -> Result<PathBuf> {
    let dir = sandbox_dir(NAME)?;
    if dir.exists() {
        bail!("sandbox {NAME:?} already exists; remove it with `{}`", command("down", NAME));
    }
    Ok(dir)
}

/// Removes the sandbox or, with `keep`, detaches it and returns the admin kubeconfig.
fn end(sandbox: Sandbox, operator: Option<Operator>, keep: bool) -> Result<Option<PathBuf>> {
    if keep {
        let kubeconfig = sandbox.admin_kubeconfig();
        sandbox.detach(operator)?;
        return Ok(Some(kubeconfig));
    }
    drop(operator);
    sandbox.stop()?;
    Ok(None)
}

fn print_next_steps(show: &Narrator, kept: Option<&Path>) {
    let Some(kubeconfig) = kept else {
        let up = command("up", "default");
        show.line(format!("The demo cluster has been removed. To start your own: {up}"));
        return;
    };
    show.line(format!(
        "\nThe cluster is still running. To explore it:\n  export KUBECONFIG={}",
        kubeconfig.display()
    ));
    show.line("  kubectl get sites,dreq,bkp,rst");
    show.line(format!("  export KUBECONFIG=$({} --user alice)", command("kubeconfig", NAME)));
    show.line(format!("To remove it: {}", command("down", NAME)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn picks_five_sites_for_any_fleet_size() {
        for total in [6, QUICK, 11, 40, 1000] {
            assert_eq!(spread(&fleet::tenants(total)).len(), DELETED_SITES, "{total}");
        }
    }
}
