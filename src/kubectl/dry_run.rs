//! Gets a report from the operator: creates a Restore with `spec.dryRun`, reads it and deletes it. The
//! reports are `diff`, the preview of a restore, and the list of backups.

use std::time::Duration;

use anyhow::{Result, bail};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Preconditions};
use serde_json::{Value, json};

use super::output::{is_for_programs, is_wide, print_value, say, show};
use super::restore_object::{create, selectors};
use super::session::Session;
use super::view::{recovery_plan, report};
use super::{Exit, Interrupted, kinds};
use crate::cli::terminal::{Interrupt, confirm, prompt};
use crate::cli::text::printable;
use crate::cli::times;
use crate::kinds::format::counted;
use crate::kinds::{
    Backup, ConditionType, Conditions as _, DryRunReport, ObjectOutcome, Restore, RestoreStatus,
    Time, names,
};

/// How often a wait checks that the operator is running.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A preview of a whole fleet reads every archive twice.
const MAX_CHECKS: u32 = 720;

#[derive(Debug, clap::Args)]
pub struct DiffArgs {
    /// ID or name of the Site.
    #[arg(value_name = "SITE")]
    site: String,
    /// Start from the newest backup at or before this time: `2026-11-20 07:00`, `2026-11-20` or `24h` ago.
    /// Default: the newest backup.
    #[arg(long, value_name = "TIME", value_parser = times::at)]
    at: Option<Time>,
    /// Start from this backup, as named by `backup ls`.
    #[arg(long, value_name = "NAME", conflicts_with = "at", value_parser = kinds::name::<Backup>)]
    backup: Option<String>,
    /// Compare with this backup, by name or time. Default: the Site as it is now.
    #[arg(long, value_name = "NAME|TIME")]
    to: Option<String>,
    /// Compare only these objects: KIND, KIND/NAME or KIND/NAMESPACE/NAME. Can be repeated.
    #[arg(long, value_name = "OBJECT")]
    object: Vec<String>,
}

pub async fn diff(session: &Session, args: &DiffArgs) -> Result<Exit> {
    let id = kinds::site_id(session, &args.site).await?;
    let to_time = args.to.as_deref().and_then(|to| times::at(to).ok());
    let to_backup =
        args.to.as_deref().filter(|_| to_time.is_none()).map(kinds::name::<Backup>).transpose()?;
    let spec = json!({
        "source": { "sites": { "ids": [id], "atTime": args.at } },
        "include": Some(selectors(&args.object)?).filter(|all| !all.is_empty()),
        "report": { "type": "Diff", "fromBackup": args.backup, "toBackup": to_backup, "toTime": to_time },
    });
    let report = report(session, spec).await?;
    if !print_value(&report)? {
        show!("{}", report::diff(&report, &session.reader));
    }
    Ok(Exit::Success)
}

/// Shows what the restore would do. Unless that is all, asks whether to continue.
pub async fn preview(session: &Session, spec: Value, is_all: bool) -> Result<Exit> {
    conclude(&plan(session, spec, is_all).await?, is_all).await
}

/// The part of [`preview`] that follows the plan.
pub async fn conclude(status: &RestoreStatus, is_all: bool) -> Result<Exit> {
    let count = consent_count(status);
    let go_on = match is_all {
        true => status.conditions.is_true(ConditionType::Succeeded),
        false if count > 0 => {
            let question = "To change the tenants that show no symptom, type their number:";
            say!("{} without a symptom would be changed.", counted(count, "tenant"));
            tokio::task::spawn_blocking(|| prompt(question)).await?? == count.to_string()
        }
        false => tokio::task::spawn_blocking(|| confirm("Restore now?")).await??,
    };
    if is_all || !go_on {
        say!("Nothing was changed.");
    }
    Ok(if go_on { Exit::Success } else { Exit::Unsuccessful })
}

/// Returns the number of tenants that `--yes` does not cover.
pub fn consent_count(plan: &RestoreStatus) -> i64 {
    plan.report.as_ref().map_or(0, |it| it.consent_count)
}

/// Returns the value for `spec.confirmPlan`.
pub fn digest(plan: &RestoreStatus) -> Value {
    json!(plan.report.as_ref().map(|it| &it.digest))
}

pub enum Consent {
    NotNeeded,
    Given,
    Refused,
}

/// Shows the plan of `restore all`, and asks only if it replaces something.
pub async fn review_fleet(session: &Session, spec: Value) -> Result<Consent> {
    let counts = plan(session, spec, false).await?.report.unwrap_or_default().counts;
    if counts.iter().all(|it| it.outcome != ObjectOutcome::Revert) {
        return Ok(Consent::NotNeeded);
    }

    say!("Your answer also applies to the tenants that are deployed while the restore runs.");
    if tokio::task::spawn_blocking(|| confirm("Restore with these replacements?")).await?? {
        return Ok(Consent::Given);
    }
    say!("Nothing was changed.");
    Ok(Consent::Refused)
}

pub async fn plan(session: &Session, spec: Value, is_all: bool) -> Result<RestoreStatus> {
    let status = match run(session, spec).await {
        Err(error) if !is_all && !error.is::<Interrupted>() => {
            return Err(error
                .context("cannot preview the restore (to restore without a preview, add --yes)"));
        }
        status => status?,
    };
    if !print_value(&status)? {
        show!("{}", recovery_plan::render(&status, is_wide(), &session.reader));
    }
    Ok(status)
}

/// Returns the report for a spec with `report`, or its failure as an error.
pub async fn report(session: &Session, spec: Value) -> Result<DryRunReport> {
    let status = run(session, spec).await?;
    match status.failures.first() {
        Some(failure) => bail!("{}", failure.in_words()),
        None => Ok(status.report.unwrap_or_default()),
    }
}

/// Runs a Restore with this spec as a dry run, and returns its status.
pub async fn run(session: &Session, spec: Value) -> Result<RestoreStatus> {
    run_within(session, spec, None).await
}

/// With a number of [`CHECK_INTERVAL`]s, it waits only that long, and silently.
pub async fn run_within(
    session: &Session,
    mut spec: Value,
    checks: Option<u32>,
) -> Result<RestoreStatus> {
    spec["dryRun"] = json!(true);
    let interrupt = Interrupt::catch();
    let metadata = json!({ "generateName": "dry-run-" });
    let manifest = json!({ "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": metadata, "spec": spec });
    let created = create(session, manifest).await?;
    let name = created.name_any();
    let status = tokio::select! {
        biased;
        () = interrupt.wait() => Err(Interrupted.into()),
        status = wait(session, &name, checks) => status,
    };
    let preconditions = Some(Preconditions { uid: created.uid(), resource_version: None });
    let params = DeleteParams { preconditions, ..DeleteParams::default() };
    if let Err(error) = session.all::<Restore>().delete(&name, &params).await {
        eprintln!("warning: cannot delete restore/{name}: {error}");
    }
    status
}

async fn wait(session: &Session, name: &str, checks: Option<u32>) -> Result<RestoreStatus> {
    let mut shown = String::new();
    for _ in 0..checks.unwrap_or(MAX_CHECKS) {
        let live = session.wait_until(name, CHECK_INTERVAL, Restore::has_ended).await?;
        if live.has_ended() {
            return Ok(live.status.unwrap_or_default());
        }
        if let Some(down) = session.operator_down().await {
            bail!("{down}");
        }
        let cause = live.status.and_then(|it| it.waiting_for);
        let cause = cause.unwrap_or("the operator to read the backup store and the cluster".into());
        if cause != shown && checks.is_none() && !is_for_programs() {
            eprintln!("Waiting for {}.", printable(&cause));
            shown = cause;
        }
    }
    bail!("timed out waiting for the operator. Check `kubectl reprieve doctor`")
}
