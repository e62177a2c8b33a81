//! Follows a Restore, and reports its result.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Result;
use kube::ResourceExt as _;

use super::Exit;
use super::output::{is_for_programs, is_wide, print, say, show};
use super::session::Session;
use super::view::overview::progress;
use super::view::recovery::{self, Recovered};
use super::view::report;
use super::view::undo::reversal;
use crate::cluster::by_name;
use crate::kinds::{ConditionType, Conditions as _, Restore, RestoreStatus, Site};

/// The shortest time between two lines of progress, unless the output is wide.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// Waits for a Restore that was just created or confirmed, unless `no_wait` is set. A program gets the object as it then is.
pub async fn conclude(session: &Session, name: &str, no_wait: bool) -> Result<Exit> {
    let exit = if no_wait { Exit::Success } else { follow(session, name).await? };
    if is_for_programs() {
        print(&[session.wait_until(name, Duration::ZERO, |_: &Restore| true).await?])?;
    }
    Ok(exit)
}

/// Prints the progress until the Restore ends. An interrupt does not stop the Restore.
pub async fn follow(session: &Session, name: &str) -> Result<Exit> {
    let mut printed = String::new();
    let mut last_line: Option<Instant> = None;
    let mut was_down = false;
    loop {
        let is_due = is_wide() || last_line.is_none_or(|it| it.elapsed() >= PROGRESS_INTERVAL);
        let update = session.wait_until(name, Duration::from_secs(5), |live: &Restore| {
            live.has_ended() || is_due && progress(live, &session.reader) != printed
        });
        let live = update.await?;
        let reader = session.reader.refreshed();

        let line = progress(&live, &reader);
        if is_due && line != printed && (is_wide() || !live.has_ended()) {
            say!("{}  {line}", reader.clock());
            (printed, last_line) = (line, Some(Instant::now()));
        } else if !live.has_ended() {
            let down = session.operator_down().await;
            if let Some(down) = down.as_ref().filter(|_| !was_down) {
                say!("{}  waiting for the operator. {down}", reader.clock());
            }
            was_down = down.is_some();
        }
        if live.has_ended() {
            return report_result(session, &live).await;
        }
    }
}

pub async fn report_result(session: &Session, restore: &Restore) -> Result<Exit> {
    let status = restore.status.clone().unwrap_or_default();
    let recovered = recovered(session, restore, &status).await?;

    let reader = &session.reader.refreshed();
    show!("{}", recovery::manifests(&status, is_wide()));
    if is_wide() {
        show!("{}", recovery::rows(&status, &recovered, reader));
        show!("{}{}", report::volumes(&status.volumes, reader), describe_result(&status));
    } else {
        show!("{}", recovery::result(restore, &recovered, reader));
    }
    show!("{}", reversal(restore).unwrap_or_default());

    let has_succeeded = status.conditions.is_true(ConditionType::Succeeded);
    Ok(if has_succeeded { Exit::Success } else { Exit::Unsuccessful })
}

/// Finds the tenants of a Restore with their verdicts. The result is still shown if they cannot be read.
async fn recovered(
    session: &Session,
    restore: &Restore,
    status: &RestoreStatus,
) -> Result<Vec<Recovered>> {
    let verified = status.verified_sites.iter().map(|it| &it.name);
    let failed = status.failures.iter().map(|it| &it.site).filter(|it| !it.is_empty());
    let mut names: BTreeSet<_> =
        verified.chain(failed).chain(status.rollback.iter().map(|it| &it.site)).cloned().collect();

    // A lost Site records the result itself.
    let sites = if status.sites.iter().any(|it| it.total > names.len() as i64) {
        let is_its = |site: &Site| {
            let last = site.status.as_ref().and_then(|it| it.last_restore.as_ref());
            names.contains(&site.name_any())
                || last.is_some_and(|it| Some(&it.restore_uid) == restore.metadata.uid.as_ref())
        };
        session.list(is_its).await.ok()
    } else {
        // The name of an App has its namespace.
        let of_sites = names.iter().filter(|it| !it.contains('/')).cloned().collect();
        by_name(&session.all::<Site>(), &of_sites, "Sites").await.ok()
    };
    let sites = sites.unwrap_or_default();

    let mut sites = BTreeMap::from_iter(sites.into_iter().map(|it| (it.name_any(), it)));
    names.extend(sites.keys().cloned());
    let describe = |name: String| {
        let site = sites.remove(&name);
        let verdict = site.as_ref().map(Site::health);
        Recovered { name, site, verdict }
    };
    Ok(names.into_iter().map(describe).collect())
}

/// Lists the failures and notices, followed by the summary.
pub fn describe_result(status: &RestoreStatus) -> String {
    let summary = status.conditions.get(ConditionType::Succeeded);
    let mut text = String::new();
    for entry in status.failures.iter().chain(&status.notices) {
        let subject = [Some(&entry.site), entry.object.as_ref()].into_iter().flatten();
        let subject: Vec<&str> = subject.map(String::as_str).filter(|s| !s.is_empty()).collect();
        text += format!("{}: {}\n", subject.join(" "), entry.in_words()).trim_start_matches(": ");
    }
    // The summary of a Restore with failures quotes the first one.
    let counts =
        status.sites.as_ref().filter(|_| !status.failures.is_empty() && status.rollback.is_none());
    if let Some((summary, counts)) = summary.zip(counts) {
        text += &format!(
            "{}: {} of {} sites verified, {} failed\n",
            summary.reason, counts.verified, counts.total, counts.failed
        );
    } else if let Some(summary) = summary {
        text += &format!("{}: {}\n", summary.reason, summary.message);
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn prints_a_single_failure_once() {
        let cause = "purged; set includePurged: true";
        let status = serde_json::from_value(json!({
            "failures": [{"site": "acme", "reason": "PurgedOnPurpose", "message": cause}],
            "sites": {"total": 1, "queued": 0, "restoring": 0, "verified": 0, "failed": 1},
            "notices": [{"site": "globex", "reason": "Reassigned", "message": "10.0.0.7"}],
            "conditions": [{
                "type": "Succeeded", "status": "False", "reason": "PartiallyFailed",
                "message": format!("acme: {cause}"), "lastTransitionTime": "2026-12-21T09:00:00Z",
            }],
        }));
        let text = describe_result(&status.unwrap());
        assert_eq!(text.matches("includePurged").count(), 1, "{text}");
        assert!(text.contains("globex: 10.0.0.7"), "{text}");
    }
}
