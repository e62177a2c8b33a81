//! The `check` command: lets the operator test undo and restores on each StorageClass in use.

mod first_drill;
mod scratch;
mod targets;

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde::Serialize;

use super::output::{print_value, say, show};
use super::session::Session;
use super::view::health::Operator;
use super::{Exit, storage};
use crate::cli::permissions::require;
use crate::cli::text::printable;
use crate::cli::times;
use crate::kinds::check::{MAX_SECONDS, Outcome, Report, is_scratch};
use crate::kinds::format::quoted;
use crate::kinds::{Site, names};

/// The operator runs this many tests at once, with its default concurrency.
const MAX_TESTS: usize = 12;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Test only this StorageClass, even if no Site uses it. Can be repeated.
    #[arg(long, value_name = "NAME")]
    storage_class: Vec<String>,
    /// The size of each scratch PVC.
    #[arg(long, value_name = "SIZE", default_value = "1Gi")]
    size: String,
    /// The time limit for the tests of one StorageClass, at most 1h. The cleanup can add 30s.
    #[arg(long, value_name = "DURATION", default_value = "150s", value_parser = timeout)]
    timeout: Duration,
}

fn timeout(text: &str) -> Result<Duration> {
    let seconds = times::seconds(text)?.unsigned_abs();
    ensure!((1..=MAX_SECONDS).contains(&seconds), "expected 1s to 1h");
    Ok(Duration::from_secs(seconds))
}

/// One result. The drill has no class and no policy.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    storage_class: Option<String>,
    policy: Option<String>,
    test: String,
    #[serde(flatten)]
    report: Report,
}

pub async fn check(session: &Session, args: &Args) -> Result<Exit> {
    let sites: Vec<Site> = session.list(|site| !is_scratch(site)).await?;
    for verb in ["create", "patch"] {
        require::<Site>(&session.client, verb, "", "reprieve-site-admin").await?;
    }
    require_operator(session).await?;

    let storage = storage::read(session).await;
    ensure!(
        storage.has_volumes,
        "cannot list PersistentVolumes. You need the role reprieve-site-admin"
    );
    let is_known = |name: &&String| storage.classes.iter().any(|class| class.name == **name);
    if let Some(name) = args.storage_class.iter().find(|name| !is_known(name)) {
        bail!(
            "StorageClass {} does not exist. See `kubectl get storageclasses`",
            quoted(name, 253)
        );
    }

    let policies = session.list(|_| true).await?;
    let all = targets::choose(&sites, &policies, &storage, &args.storage_class);
    ensure!(
        !all.is_empty(),
        "no Site has a bound PVC. Adopt your namespaces first, or name a class with --storage-class"
    );

    let mut rows = vec![];
    for group in all.chunk_by(|a, b| a.class == b.class).flat_map(|it| it.chunks(MAX_TESTS)) {
        let reports = scratch::run(session, group, &args.size, args.timeout).await?;
        rows.extend(group.iter().zip(reports).map(|(target, report)| Row {
            storage_class: Some(target.class.clone()),
            policy: Some(target.policy.clone()),
            test: format!("{:?}", target.test),
            report,
        }));
    }

    // A check that could test nothing has proved nothing.
    let has_proof = rows.iter().any(|row| row.report.result == Some(Outcome::Passed));
    if args.storage_class.is_empty()
        && let Some(report) = first_drill::run(session, args.timeout).await
    {
        rows.push(Row { storage_class: None, policy: None, test: "Drill".to_owned(), report });
    }

    if !print_value(&rows)? {
        print_table(session, &rows);
    }
    let has_failed = rows.iter().any(|row| row.report.result == Some(Outcome::Failed));
    Ok(if has_proof && !has_failed { Exit::Success } else { Exit::Unsuccessful })
}

/// An earlier operator would keep a scratch Site forever. It is recognized because it reports no
/// failures on its Lease.
async fn require_operator(session: &Session) -> Result<()> {
    if let Some(down) = session.operator_down().await {
        bail!("{down}");
    }
    match session.lease(names::LEASE).await.as_ref().and_then(Operator::of) {
        Some(Operator { failures: Some(_), .. }) => Ok(()),
        Some(_) => bail!("the operator is too old for this command. Upgrade Reprieve"),
        None => bail!("no operator is running. Check `kubectl get pods -n reprieve-system`"),
    }
}

fn print_table(session: &Session, rows: &[Row]) {
    let name =
        |value: &Option<String>| value.clone().filter(|it| !it.is_empty()).unwrap_or("-".into());
    let cells = |row: &Row| {
        let result = format!("{:?}", row.report.result.unwrap_or(Outcome::Failed));
        let duration = format!("{}s", row.report.seconds);
        vec![name(&row.storage_class), name(&row.policy), row.test.clone(), result, duration]
    };
    let head = ["STORAGECLASS", "POLICY", "TEST", "RESULT", "DURATION"];
    show!("\n{}", session.reader.table(&head, rows.iter().map(cells).collect()));

    for Row { storage_class, test, report, .. } in rows {
        let Some(fix) = &report.fix else { continue };
        let class = storage_class.as_ref().map(|it| format!(" on StorageClass {it:?}"));
        say!("\n{test}{}: {}", class.unwrap_or_default(), printable(&report.message));
        say!("    {}", printable(fix));
    }
}
