//! The `restore-volume` command: creates a Restore with `spec.volume`, and shows its progress.

use anyhow::{Result, bail};
use serde_json::json;

use super::restore::DataArgs;
use super::rollback::{claim, source};
use super::session::Session;
use super::{Exit, dry_run, kinds, restore};
use crate::cli::times;
use crate::kinds::{Backup, Time, names};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// ID of the Site.
    #[arg(value_name = "ID")]
    id: String,
    /// The PVC in the backup.
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = claim)]
    claim: String,
    /// Name of the new PVC, in the same namespace.
    #[arg(long, value_name = "NAME", value_parser = name)]
    into: String,
    /// Restore only this file or directory, relative to the root of the volume. Can be repeated. Needs a copy
    /// in the backup store.
    #[arg(long, value_name = "PATH", value_parser = path)]
    path: Vec<String>,
    /// Use the newest backup taken at or before this time: `2026-11-20 07:00`, `2026-11-20` or `24h` ago.
    /// Default: the newest backup.
    #[arg(long, value_name = "TIME", value_parser = times::at)]
    at: Option<Time>,
    /// Use this Backup.
    #[arg(long, value_name = "NAME", conflicts_with = "at", value_parser = kinds::name::<Backup>)]
    backup: Option<String>,
    #[command(flatten)]
    data: DataArgs,
    /// If the copy in the backup store is damaged, restore its intact files.
    #[arg(long)]
    accept_data_loss: bool,
    /// Show where the data would come from, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not wait for the restore to finish.
    #[arg(long)]
    no_wait: bool,
}

fn name(text: &str) -> Result<String> {
    if text.contains('/') {
        bail!("expected a name without a namespace, such as uploads-monday");
    }
    Ok(text.to_owned())
}

fn path(text: &str) -> Result<String> {
    if text.split('/').all(|step| matches!(step, "" | "."))
        || text.split('/').any(|step| step == "..")
    {
        bail!("expected a file or directory below the root of the volume, such as uploads/2026");
    }
    Ok(text.to_owned())
}

pub async fn restore_volume(session: &Session, args: &Args) -> Result<Exit> {
    let spec = json!({
        "source": source(session, &args.id, args.backup.as_ref(), args.at).await?,
        "data": args.data.spec()?,
        "acceptDataLoss": args.accept_data_loss,
        "volume": { "claim": args.claim, "into": args.into, "paths": args.path },
    });
    if args.dry_run {
        return dry_run::preview(session, spec, true).await;
    }
    let metadata = json!({ "generateName": "restore-volume-" });
    let manifest = json!({ "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": metadata, "spec": spec });
    restore::start(session, manifest, args.no_wait).await
}
