//! Runs the restore drill of a new installation, which would otherwise wait up to a month.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use kube::ResourceExt as _;

use crate::cli::permissions::is_allowed;
use crate::kinds::check::{Outcome, Report};
use crate::kinds::{DrillOutcome, RestoreDrill, Site};
use crate::kubectl::drill;
use crate::kubectl::output::say;
use crate::kubectl::session::Session;

/// A drill with more volume data than this would outlast the check.
const MAX_BYTES: i64 = 256 << 20;

fn has_few_files(sites: &[Site]) -> bool {
    let statuses = || sites.iter().flat_map(|site| &site.status);
    let bytes: i64 = statuses().flat_map(|it| &it.stored_volumes).map(|it| it.bytes).sum();
    bytes <= MAX_BYTES && statuses().any(|it| it.last_backup.is_some())
}

/// Returns `None` if a drill has succeeded before, or if none can run now.
pub async fn run(session: &Session, sites: &[Site], timeout: Duration) -> Option<Report> {
    let drills: Vec<RestoreDrill> = session.list(|_| true).await.ok()?;
    if drills.iter().flat_map(|it| &it.status).any(|status| status.last_success_time.is_some()) {
        return None;
    }

    // A drill with volume data can take hours.
    let name = drill::find(session).await.ok()??;
    let is_quick = drills.iter().any(|it| {
        it.name_any() == name && (!it.spec.data || has_few_files(sites)) && !it.spec.suspend
    });
    if !is_quick || !is_allowed::<RestoreDrill>(&session.client, "patch", &name).await {
        say!(
            "No restore drill has succeeded yet. Run `kubectl reprieve drill` with the role reprieve-restorer."
        );
        return None;
    }

    let started = Instant::now();
    let report = match run_to_end(session, &name, timeout).await {
        Ok(message) => Report { result: Some(Outcome::Passed), message, ..Report::default() },
        Err(error) => Report {
            result: Some(Outcome::Failed),
            message: error.to_string(),
            fix: Some(format!("Run `kubectl reprieve explain drill/{name}`")),
            ..Report::default()
        },
    };
    let completion_time = Some(session.reader.refreshed().now);
    Some(Report { seconds: started.elapsed().as_secs(), completion_time, ..report })
}

async fn run_to_end(session: &Session, name: &str, timeout: Duration) -> Result<String> {
    let (_, token) = drill::start(session, Some(name.to_owned())).await?;
    let live = session.wait_until(name, timeout, |it| drill::has_finished(it, &token)).await?;
    let status = live.status.as_ref().filter(|_| drill::has_finished(&live, &token));
    let Some(run) = status.and_then(|it| it.runs.first()) else {
        bail!("the drill is still running after the {} s of --timeout", timeout.as_secs())
    };

    let summary = format!(
        "the backups of {} of {} Sites were restored and verified",
        run.verified, run.sites
    );
    drill::print_untested_files(run);
    match run.failures.first() {
        _ if run.outcome == Some(DrillOutcome::Succeeded) => Ok(summary),
        Some(failure) => bail!("{summary}; {}: {}", failure.site, failure.message),
        None => bail!(summary),
    }
}
