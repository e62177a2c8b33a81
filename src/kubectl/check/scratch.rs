//! Creates the scratch Sites for one StorageClass, follows their reports, and waits for the cleanup.

use std::time::{Duration, Instant};

use anyhow::Result;
use futures::future::try_join_all;
use serde_json::json;

use super::targets::Target;
use crate::cli::terminal::Interrupt;
use crate::cli::text::printable;
use crate::cluster::objects::disks::index::visit_all;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::objects::disks::volumes::split_claim;
use crate::kinds::Site;
use crate::kinds::check::{self, ID_PREFIX, NAME_PREFIX, Order, Outcome, Report};
use crate::kubectl::Interrupted;
use crate::kubectl::output::say;
use crate::kubectl::session::Session;

/// The operator reports its own time limit within this margin.
const REPORT_MARGIN: Duration = Duration::from_secs(5);
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(25);
const POLL: Duration = Duration::from_millis(500);

/// Runs the tests at the same time, and returns their reports in order.
pub async fn run(
    session: &Session,
    targets: &[Target],
    size: &str,
    timeout: Duration,
) -> Result<Vec<Report>> {
    let names: Vec<String> =
        targets.iter().map(|_| format!("{NAME_PREFIX}{:012x}", fastrand::u64(..1 << 48))).collect();
    let tests = targets.iter().zip(&names).map(async |(target, name)| {
        session.create(&manifest(name, target, size, timeout)?, "create a scratch Site").await?;
        let report = follow(session, name, target, timeout + REPORT_MARGIN).await;
        request_cleanup(session, name).await;
        report
    });

    let interrupt = Interrupt::catch();
    let result = tokio::select! {
        reports = try_join_all(tests) => reports,
        () = interrupt.wait() => Err(Interrupted.into()),
    };

    for name in names.iter().filter(|_| result.is_err()) {
        request_cleanup(session, name).await;
    }
    wait_for_cleanup(session, &names).await;
    if interrupt.occurred() { Err(Interrupted.into()) } else { result }
}

fn manifest(name: &str, target: &Target, size: &str, timeout: Duration) -> Result<Site> {
    let order = Order {
        storage_class: target.class.clone(),
        test: target.test,
        size: size.to_owned(),
        timeout_seconds: timeout.as_secs(),
    };
    Ok(serde_json::from_value(json!({
        "metadata": {
            "name": name, "labels": { (check::KEY): "true" },
            "annotations": { (check::KEY): json!(order).to_string() },
        },
        "spec": {
            "id": name.replacen(NAME_PREFIX, ID_PREFIX, 1), "tenant": { "name": "Reprieve check" },
            "policyRef": { "name": target.policy }, "data": target.data(),
        },
    }))?)
}

async fn follow(
    session: &Session,
    name: &str,
    target: &Target,
    timeout: Duration,
) -> Result<Report> {
    let mut last = Report::default();
    let has_ended = |site: &Site| {
        if let Some(report) = Report::of(site).filter(|report| *report != last) {
            let result = report.result.map(|it| format!("{it:?}: ")).unwrap_or_default();
            say!("{} {:?}: {result}{}", target.class, target.test, printable(&report.message));
            last = report;
        }
        last.result.is_some()
    };
    session.wait_until(name, timeout, has_ended).await?;

    if last.result.is_some() {
        return Ok(last);
    }
    Ok(Report {
        result: Some(Outcome::Failed),
        message: "the operator has reported no result".to_owned(),
        fix: Some("Run `kubectl reprieve doctor`".to_owned()),
        seconds: timeout.as_secs(),
        completion_time: None,
        unfinished: true,
    })
}

/// An error only delays the cleanup, because the operator also removes a Site that has its result.
async fn request_cleanup(session: &Session, name: &str) {
    let done = json!({ "metadata": { "annotations": { (check::DONE): "true" } } });
    _ = session.patch::<Site>(name, &done, "end the test").await;
}

async fn wait_for_cleanup(session: &Session, names: &[String]) {
    say!("Removing the scratch Sites");
    let started = Instant::now();
    for name in names {
        while !matches!(session.all::<Site>().get_opt(name).await, Ok(None)) {
            if started.elapsed() > CLEANUP_TIMEOUT {
                say!(
                    "The operator continues the cleanup. See: kubectl get sites -l {}",
                    check::KEY
                );
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    let report_kept = |live: &serde_json::Value| {
        let volume = Volume::of(live);
        let namespace = volume.claim.as_deref().map(|claim| split_claim(claim).0.to_owned());
        if volume.is_retained && namespace.is_some_and(|it| names.contains(&it)) {
            say!(
                "The scratch volume {} is kept, because its storage may be shared. Delete it yourself.",
                volume.name
            );
        }
    };
    _ = visit_all(&session.client, report_kept).await;
}
