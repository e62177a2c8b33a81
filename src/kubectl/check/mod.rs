//! The `check` command: lets the operator test undo and restores on each StorageClass in use.

mod alert;
mod fees;
mod first_drill;
mod scratch;
mod survival;
mod targets;

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{Api, ListParams};
use serde::Serialize;

use self::survival::Findings;
use self::targets::Cluster;
use super::output::{print_value, say, show};
use super::session::Session;
use super::view::health::Operator;
use super::view::store_owner::trial;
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
    let has_trial_store = trial(session.lease(names::STORE_LEASE).await.as_ref()).is_some();
    let mut cluster = Cluster { sites, policies, storage, has_movers: has_movers(session).await };
    let all = targets::choose(&cluster.volumes(&args.storage_class));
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

    let outcomes = rows.iter().map(|row| {
        row.report.result.filter(|_| !row.report.unfinished).unwrap_or(Outcome::Skipped)
    });
    let findings = Findings { results: all.into_iter().zip(outcomes).collect(), has_trial_store };
    // The first backups have measured the files by now.
    for site in session.list(|_: &Site| true).await? {
        if let Ok(at) =
            cluster.sites.binary_search_by_key(&&site.metadata.name, |it| &it.metadata.name)
        {
            cluster.sites[at].status = site.status;
        }
    }

    // A check that could test nothing has proved nothing.
    let has_proof = rows.iter().any(|row| row.report.result == Some(Outcome::Passed));
    if args.storage_class.is_empty()
        && let Some(report) = first_drill::run(session, &cluster.sites, args.timeout).await
    {
        rows.push(Row { storage_class: None, policy: None, test: "Drill".to_owned(), report });
    }

    if !print_value(&rows)? {
        print_table(session, &rows);
    }
    let volumes = cluster.volumes(&args.storage_class);
    say!("\n{}", alert::describe(session, &cluster.policy(names::DEFAULT_POLICY)).await?);
    if let Some(estimate) = survival::bucket_size(&cluster, &volumes) {
        say!("{estimate}");
    }
    for warning in fees::warnings(&volumes, &cluster.storage.snapshot_classes) {
        eprintln!("warning: {warning}");
    }
    show!("{}", findings.describe(&volumes, &session.reader));

    let has_failed = rows.iter().any(|row| row.report.result == Some(Outcome::Failed));
    Ok(if has_proof && !has_failed { Exit::Success } else { Exit::Unsuccessful })
}

/// Only the operator removes a scratch Site.
async fn require_operator(session: &Session) -> Result<()> {
    if let Some(down) = session.operator_down().await {
        bail!("{down}");
    }
    match session.lease(names::LEASE).await.as_ref().and_then(Operator::of) {
        Some(_) => Ok(()),
        None => bail!("no operator is running. Check `kubectl get pods -n reprieve-system`"),
    }
}

/// If the user may not list Deployments, the test of a copy finds the answer.
async fn has_movers(session: &Session) -> bool {
    let api = Api::<Deployment>::namespaced(session.client.clone(), names::OPERATOR_NAMESPACE);
    let gateway = ListParams::default().fields(&format!("metadata.name={}", names::GATEWAY));
    !api.list_metadata(&gateway).await.is_ok_and(|list| list.items.is_empty())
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
