//! The `undo` command: reverses the deletions inside Sites.

use anyhow::{Result, bail};
use serde_json::json;

use super::output::is_for_programs;
use super::restore_object::selectors;
use super::session::Session;
use super::{Exit, dry_run, kinds, restore};
use crate::cli::terminal::is_interactive;
use crate::cli::times;
use crate::kinds::{Time, names};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Undo the deletions from this time on: `30m` ago, `2026-11-20 07:00` in your local time zone, or
    /// `2026-11-20T06:00:00Z`.
    #[arg(long, value_name = "TIME", value_parser = times::since)]
    since: Time,
    /// ID or name of a Site. Can be repeated. Default: every Site that has lost something.
    #[arg(long, value_name = "SITE")]
    site: Vec<String>,
    /// Restore only this object: KIND/NAME, KIND/NAMESPACE/NAME or KIND. Can be repeated.
    #[arg(long, value_name = "OBJECT")]
    object: Vec<String>,
    /// Leave this object deleted. Can be repeated.
    #[arg(long, value_name = "OBJECT")]
    exclude: Vec<String>,
    /// Overwrite the Secrets that were recreated with other values. The Site is backed up first.
    #[arg(long)]
    revert: bool,
    /// Restart the workloads whose Pods hold a reverted value, or the token of a deleted ServiceAccount.
    #[arg(long)]
    restart: bool,
    /// Create a PVC empty if neither the recycle bin nor a backup has its data.
    #[arg(long)]
    accept_data_loss: bool,
    /// Give a volume to a custom resource from an older backup without saving the volume first.
    #[arg(long)]
    skip_safety_backup: bool,
    /// Show the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not show the plan and ask.
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
    /// Name of the Restore. Default: a generated name that starts with `undo-`.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Do not wait for the undo to finish. With -o, the command never waits.
    #[arg(long)]
    no_wait: bool,
}

pub async fn undo(session: &Session, args: &Args) -> Result<Exit> {
    let mut ids = std::collections::BTreeSet::new();
    for site in &args.site {
        ids.insert(kinds::site_id(session, site).await?);
    }
    let spec = json!({
        "source": { "recycleBin": { "sinceTime": args.since, "ids": Some(ids).filter(|it| !it.is_empty()) } },
        "include": Some(selectors(&args.object)?).filter(|it| !it.is_empty()),
        "exclude": Some(selectors(&args.exclude)?).filter(|it| !it.is_empty()),
        "revert": args.revert,
        "restart": args.restart.then_some(true),
        "acceptDataLoss": args.accept_data_loss,
        "data": args.skip_safety_backup.then(|| json!({ "skipSafetyBackup": true })),
    });
    if !args.yes {
        let asks = !args.dry_run && is_interactive() && !is_for_programs();
        let exit = dry_run::preview(session, spec.clone(), !asks).await?;
        if args.dry_run || exit == Exit::Unsuccessful {
            return Ok(exit);
        }
        if !asks {
            bail!("cannot ask for confirmation. To carry out this plan, add --yes");
        }
    }
    let metadata = json!({ "name": args.name, "generateName": "undo-" });
    let manifest = json!({ "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": metadata, "spec": spec });
    restore::start(session, manifest, args.no_wait).await
}
