//! The `undo` command: reverses entries of the timeline, or the events of a period.

use anyhow::{Result, bail};
use serde_json::json;

use super::output::{is_for_programs, say};
use super::restore_object::selectors;
use super::session::Session;
use super::view::undo as view;
use super::{Exit, dry_run, kinds, restore};
use crate::cli::terminal::is_interactive;
use crate::cli::times;
use crate::kinds::{EntryId, Time, UndoSource, names};

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("events").args(["entries", "since"]).required(true))]
#[command(group = clap::ArgGroup::new("writes").args(["entries", "changes"]).multiple(true))]
pub struct Args {
    /// IDs of entries from `kubectl reprieve timeline`.
    #[arg(value_name = "ENTRY", conflicts_with_all = ["until", "repairs"])]
    entries: Vec<EntryId>,
    /// Save and delete the objects that were added. PVCs and anything else that can hold data stay.
    #[arg(long, requires = "writes")]
    remove_added: bool,
    /// Undo the deletions from this time on: `30m` ago, `07:00` or `2026-11-20 07:00` in your local time zone, or
    /// `2026-11-20T06:00:00Z`.
    #[arg(long, value_name = "TIME", value_parser = times::since)]
    since: Option<Time>,
    /// Leave what was deleted or changed after this time alone.
    #[arg(long, value_name = "TIME", value_parser = times::until)]
    until: Option<Time>,
    /// ID or name of a Site. Can be repeated. Default: every Site that has something to undo.
    #[arg(long, value_name = "SITE")]
    site: Vec<String>,
    /// Restore only this object: KIND/NAME, KIND/NAMESPACE/NAME or KIND. Can be repeated.
    #[arg(long, value_name = "OBJECT")]
    object: Vec<String>,
    /// Leave this object as it is. Can be repeated.
    #[arg(long, value_name = "OBJECT")]
    exclude: Vec<String>,
    /// Also return overwritten objects to their state at --since. Their current state is backed up
    /// first. Needs recycleBin.changes in the DeletionPolicy.
    #[arg(long)]
    changes: bool,
    /// Also reverse what earlier undos and reverts have overwritten in the period.
    #[arg(long, requires = "changes")]
    repairs: bool,
    /// Overwrite the deleted objects that were recreated with other values. The Site is backed up first.
    #[arg(long)]
    revert: bool,
    /// Create a PVC empty if neither the recycle bin nor a backup has its data.
    #[arg(long)]
    accept_data_loss: bool,
    /// Give a volume to a custom resource from an older backup without saving the volume first.
    #[arg(long)]
    skip_safety_backup: bool,
    /// Show the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not show the plan and ask. That is not enough for a tenant that shows no symptom and has later work.
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
    /// Carry out the plan with this digest from --dry-run, without asking.
    #[arg(long, value_name = "DIGEST", conflicts_with = "dry_run")]
    confirm: Option<String>,
    /// Name of the Restore. Default: a generated name that starts with `undo-`.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Do not wait for the undo to finish.
    #[arg(long)]
    no_wait: bool,
}

pub async fn undo(session: &Session, args: &Args) -> Result<Exit> {
    let mut ids = std::collections::BTreeSet::new();
    for site in &args.site {
        ids.insert(kinds::site_id(session, site).await?);
    }
    let entries =
        std::collections::BTreeSet::from_iter(args.entries.iter().map(EntryId::to_string));
    let has_entries = !entries.is_empty();
    let source = UndoSource {
        entries: has_entries.then(|| Vec::from_iter(entries)),
        since_time: args.since,
        until_time: args.until,
        ids: (!ids.is_empty()).then(|| Vec::from_iter(ids)),
        changes: args.changes,
        repairs: args.repairs,
        remove_added: args.remove_added,
        ..UndoSource::default()
    };
    if let Some(since) = args.since.filter(|_| !is_for_programs()) {
        say!("{}", view::period(&source, since, &session.reader));
    }

    let mut spec = json!({
        "source": { "recycleBin": source },
        "include": Some(selectors(&args.object)?).filter(|it| !it.is_empty()),
        "exclude": Some(selectors(&args.exclude)?).filter(|it| !it.is_empty()),
        "revert": args.revert,
        "confirmPlan": args.confirm,
        "acceptDataLoss": args.accept_data_loss,
        "data": args.skip_safety_backup.then(|| json!({ "skipSafetyBackup": true })),
    });
    if !args.yes && args.confirm.is_none() {
        let asks = !args.dry_run && is_interactive() && !is_for_programs();
        let plan = dry_run::plan(session, spec.clone(), !asks).await?;
        let confirm = plan.undo.as_ref().and_then(|it| it.confirm.as_ref());
        spec["source"]["recycleBin"]["confirm"] = json!(confirm);
        spec["confirmPlan"] = dry_run::digest(&plan);

        // Entries that were not found have no plan to confirm.
        let exit = dry_run::conclude(&plan, !asks || has_entries && confirm.is_none()).await?;
        let needs_digest = dry_run::consent_count(&plan) > 0;
        let flag = match spec["confirmPlan"].as_str().filter(|_| needs_digest) {
            Some(digest) => format!("--confirm {digest}"),
            None => "--yes".to_owned(),
        };
        if args.dry_run && needs_digest && !is_for_programs() {
            say!("To carry out this plan, replace --dry-run with {flag}");
        }
        if args.dry_run || exit == Exit::Unsuccessful {
            return Ok(exit);
        }
        if !asks {
            bail!("cannot ask for confirmation. To carry out this plan, add {flag}");
        }
    }
    let metadata = json!({ "name": args.name, "generateName": "undo-" });
    let manifest = json!({ "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": metadata, "spec": spec });
    restore::start(session, manifest, args.no_wait).await
}
