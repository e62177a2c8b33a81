//! The `drill` command.

use anyhow::{Result, bail};
use chrono::Utc;
use kube::ResourceExt as _;
use serde_json::json;

use super::Exit;
use super::backup::COMPLETION_TIMEOUT;
use super::output::{print, say};
use super::session::{Session, with_advice};
use crate::cluster::list_where;
use crate::kinds::{DrillOutcome, DrillRun, RestoreDrill, Time, names};

/// The drill that the command creates. The name differs from that of the chart's drill.
const ON_DEMAND: &str = "on-demand";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of the RestoreDrill. Optional if there is only one, or only one with a schedule. If there
    /// is none, one without a schedule is created.
    #[arg(value_parser = super::kinds::name::<RestoreDrill>)]
    name: Option<String>,
    /// Do not wait for the drill to finish.
    #[arg(long)]
    no_wait: bool,
}

/// Returns the drill to run, or `None` if there is none.
pub async fn find(session: &Session) -> Result<Option<String>> {
    let api = session.all::<RestoreDrill>();
    let all = with_advice(list_where(&api, "list the RestoreDrills", |_| true).await)?;
    let scheduled: Vec<_> = all.iter().filter(|drill| drill.spec.schedule.is_some()).collect();
    match (&all[..], &scheduled[..]) {
        ([], _) => Ok(None),
        ([only], _) | (_, &[only]) => Ok(Some(only.name_any())),
        _ => {
            let names: Vec<String> = all.iter().map(|drill| drill.name_any()).collect();
            bail!("several RestoreDrills exist. Specify one of: {}", names.join(", "))
        }
    }
}

pub async fn drill(session: &Session, args: &Args) -> Result<Exit> {
    let existing = match &args.name {
        Some(name) => Some(name.clone()),
        None => find(session).await?,
    };
    let (name, now) = start(session, existing).await?;
    let name = &name;
    if args.no_wait {
        print(&[session.wait_until(name, COMPLETION_TIMEOUT, |_: &RestoreDrill| true).await?])?;
        return Ok(Exit::Success);
    }
    let is_finished = |drill: &RestoreDrill| has_finished(drill, &now);
    let live = session.wait_until(name, COMPLETION_TIMEOUT, is_finished).await?;
    print(std::slice::from_ref(&live))?;
    let status = live.status.unwrap_or_default();
    let Some(run) = status.runs.first() else {
        bail!(
            "restoredrill/{name} has not reported a result. Check `kubectl reprieve explain \
             drill/{name}`"
        )
    };
    let DrillRun { verified, sites, objects, .. } = run;
    say!("Restored and verified {verified} of {sites} Sites ({objects} objects).");
    print_untested_files(run);
    for failure in &run.failures {
        say!("{}: {}", failure.site, failure.message);
    }
    Ok(if run.outcome == Some(DrillOutcome::Succeeded) {
        Exit::Success
    } else {
        Exit::Unsuccessful
    })
}

pub fn print_untested_files(run: &DrillRun) {
    if let Some(files) = crate::drill::outcome::untested_files(run) {
        say!("The drill {files}. See docs/backups.md#restore-drills");
    }
}

/// Starts a run, and creates a drill if there is none. Returns the drill's name and the run's token.
pub async fn start(session: &Session, existing: Option<String>) -> Result<(String, String)> {
    let now = Time::from(Utc::now()).to_string();
    let mut change = json!({ "metadata": { "annotations": { names::ANNOTATION_RUN_NOW: now } } });
    let name = existing.as_deref().unwrap_or(ON_DEMAND);
    if existing.is_some() {
        session.patch::<RestoreDrill>(name, &change, "run the RestoreDrill").await?;
        say!("restoredrill/{name} run requested");
    } else {
        (change["metadata"]["name"], change["spec"]) = (json!(name), json!({}));
        session
            .create(&serde_json::from_value::<RestoreDrill>(change)?, "create a RestoreDrill")
            .await?;
        say!(
            "restoredrill/{name} created. It has no schedule; to add one, see docs/backups.md#restore-drills"
        );
    }
    Ok((name.to_owned(), now))
}

pub fn has_finished(drill: &RestoreDrill, token: &str) -> bool {
    let status = drill.status.as_ref();
    status.is_some_and(|it| it.run.is_none() && it.last_run_now.as_deref() == Some(token))
}
