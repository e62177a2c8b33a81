//! Runs a Restore with `spec.dryRun`, which only writes a report to its own status.

mod catalogue;
mod diff;
mod files;
mod groups;
mod rehearsal;
mod report;
pub mod review;
mod rollback;
mod site;
mod sites;
mod tally;

use std::time::Duration;

use futures::{StreamExt, stream};
use http::{Method, Request};
use kube::client::Body;
use kube::runtime::controller::Action;
use kube::{Api, Client};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tower::BoxError;

use self::report::{Listed, Report, Row};

use self::tally::Tally;
use super::consent::{Remembered, Writes};
use super::job::{Job, JobScope, SitePhase, failure};
use super::missing::Moment;
use super::new_claim;
use super::plan::wording::nothing_to_revert;
use super::registry::Timeline;
use super::site::attempt::Interrupted;
use super::site::context::RestoreContext;
use super::site::policies::stored::State;
use super::site::prepare::ExistingSites;
use super::source::selection::SourceError;
use super::source::{self, Facts, RestoreScope};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::{Result, write_status};
use crate::data::cleanup;
use crate::kinds::format::counted;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DryRunReport, ObjectOutcome, Reason, ReportOptions,
    ReportType, Restore, RestoreFailure, RestoreStatus, names,
};
use crate::restore::action::rules::Sites;
use crate::snapshots::objects::Owner;

const MAX_ENTRIES: usize = 100;
/// The number of Sites that are planned at once. Most of that time is spent waiting for the store.
const MAX_PLANNING: usize = 32;
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);

/// Ends in one reconcile, unless it is a search. Whatever a real Restore would wait for is reported as a failure.
pub async fn reconcile(
    mut context: RestoreContext,
    facts: Facts,
    remembered: &Mutex<Remembered>,
    timeline: Timeline,
) -> Result<Action> {
    let restore = &facts.restore;
    if restore.has_ended() {
        return Ok(Action::await_change());
    }
    let api: Api<Restore> = Api::all(context.cluster.client.clone());
    let searched = match Box::pin(search(&context, restore)).await {
        Some(Err(SourceError::Waiting(Reason::Progressing, why))) => {
            let status = RestoreStatus { waiting_for: Some(why), ..RestoreStatus::default() };
            write_status(&api, restore, restore.status.as_ref(), &status, false).await?;
            return Ok(Action::requeue(SEARCH_INTERVAL));
        }
        searched => searched,
    };
    let writer = context.cluster.clone();
    store_nothing(&mut context);
    let start_time = Some(context.cluster.now());

    let listed = restore.spec.source.recycle_bin.as_ref().filter(|it| it.timeline.is_some());
    let mut status = match (searched, listed, &restore.spec.report) {
        (Some(result), ..) => RestoreStatus {
            report: Some(DryRunReport { files: result.clone().ok(), ..DryRunReport::default() }),
            failures: Vec::from_iter(result.err().map(|error| source_failure("", error))),
            ..RestoreStatus::default()
        },
        (None, Some(source), _) => timeline(&context.cluster, &context.store, source).await,
        (None, None, Some(options)) => Box::pin(report(&context, restore, options)).await,
        (None, None, None) => {
            let (status, writes) = Box::pin(plan(&context, &facts)).await;
            remembered.lock().add(writes);
            status
        }
    };

    let report = status.report.get_or_insert_default();
    let is_refused = report.counts.iter().any(|it| it.outcome == ObjectOutcome::Refuse);
    let summary = summary(report, status.undo.is_some());
    let (outcome, reason, message) = match status.failures.first() {
        Some(first) => (ConditionStatus::False, Reason::DryRunFailed, first.in_words()),
        None if is_refused => (ConditionStatus::False, Reason::DryRunFailed, summary),
        None => (ConditionStatus::True, Reason::DryRun, summary),
    };

    let now = context.cluster.now();
    let generation = restore.metadata.generation;
    status.notices.truncate(MAX_ENTRIES);
    status.failures.truncate(MAX_ENTRIES);
    status = RestoreStatus {
        observed_generation: generation,
        start_time,
        completion_time: Some(now),
        ..status
    };
    status.conditions.set(ConditionType::Succeeded, outcome, reason, message, generation, now);
    write_status(&api, restore, restore.status.as_ref(), &status, false).await?;

    let is_search = restore.spec.report.iter().any(|it| it.files.is_some());
    if let (true, Some(movers)) = (is_search, &context.movers) {
        movers.queue.lock().leave_all(&context.uid);
        cleanup::after(&writer, &Owner::restore(&context.restore, &context.uid)).await;
    }
    Ok(Action::await_change())
}

/// Returns `None` for any other dry run.
async fn search(
    context: &RestoreContext,
    restore: &Restore,
) -> Option<Result<String, SourceError>> {
    let query = restore.spec.report.as_ref()?.files.as_ref()?;
    Some(files::search(context, restore.spec.source.sites.as_ref()?, query).await)
}

fn summary(report: &DryRunReport, has_groups: bool) -> String {
    let parts = match report.totals() {
        totals if !totals.is_empty() => format!("{totals}; "),
        _ if has_groups || report.files.is_some() => String::new(),
        _ => format!("{}; ", counted(report.backups.len(), "backup")),
    };
    format!("{parts}nothing was changed; see status.{}", if has_groups { "undo" } else { "report" })
}

/// Plans a Restore whose dry run this operator does not remember, and returns its writes.
pub async fn writes(mut context: RestoreContext, facts: &Facts) -> Result<Writes, SourceError> {
    source::scope(facts)?;
    store_nothing(&mut context);
    Ok(Box::pin(plan(&context, facts)).await.1)
}

fn store_nothing(context: &mut RestoreContext) {
    context.is_dry_run = true;
    context.cluster.client = without_writes(&context.cluster.client);
    context.cluster.once = context.cluster.client.clone();
    context.cluster.bulk = context.cluster.client.clone();
}

async fn report(
    context: &RestoreContext,
    restore: &Restore,
    options: &ReportOptions,
) -> RestoreStatus {
    let mut tally = Tally::new(context.is_partial());
    let sites = restore.spec.source.sites.as_ref();
    let id = sites.and_then(|it| it.ids.first()).map_or("", String::as_str);

    let done = match (sites, options.type_) {
        (None, _) => catalogue::list_sites(&context.cluster, &context.store, &mut tally).await,
        (Some(sites), ReportType::Backups | ReportType::Files) => {
            catalogue::list(&context.cluster, &context.store, id, sites.at_time, &mut tally).await
        }
        (Some(sites), ReportType::Diff) => {
            diff::compare(context, id, sites.at_time, options, &mut tally).await
        }
    };
    let failures = Vec::from_iter(done.err().map(|error| source_failure(id, error)));
    RestoreStatus { report: Some(tally.finish()), failures, ..RestoreStatus::default() }
}

async fn plan(context: &RestoreContext, facts: &Facts) -> (RestoreStatus, Writes) {
    let mut report = Report::default();
    let mut notices = source::notices(facts);
    if context.rules.sites == Sites::Lost {
        notices.extend(context.read_policies().await.unwrap_or_default());
    }

    let mut missing = None;
    let mut failures = match (&facts.restore.spec.volume, source::scope(facts)) {
        (Some(volume), _) => {
            let key = new_claim::key(volume);
            match new_claim::preview(context, facts).await {
                Ok(result) => {
                    let rows = vec![Row::new(&key, ObjectOutcome::Create, &result.message)];
                    let site = key.namespace.as_deref().unwrap_or_default();
                    report.add_site(
                        site,
                        Listed { rows, volumes: vec![result], ..Listed::default() },
                    );
                    vec![]
                }
                Err((reason, why)) => {
                    vec![failure("", Some(key.to_string()), reason, why).about(&key)]
                }
            }
        }
        (None, Ok(scope)) => {
            missing = super::look_for_missing(context, &scope, Moment::Before).await;
            missing.take_if(|it| it.objects.is_empty());
            notices.splice(..0, missing.iter().map(|it| super::missing::notice(it, None)));
            plan_sites(context, scope, &mut report).await
        }
        (None, Err(error)) => vec![source_failure("", error)],
    };

    for (name, _) in context.policies.lock().await.iter().filter(|(_, it)| it.1 == State::Created) {
        let key = ObjectKey::new(names::GROUP, "DeletionPolicy", None, name);
        report.add(Row::new(&key, ObjectOutcome::Create, ""));
    }
    notices.append(&mut report.notices);
    notices.extend(context.policy_notices().await);
    report.groups.report.confirm = facts.choice.iter().flatten().find_map(|it| it.confirm.clone());

    if facts.restore.leads_rollbacks()
        && let Some(running) = rollback::running_already(context, &facts.restore).await
    {
        failures = vec![running];
    }
    let mut summary = report.summary();
    if facts.restore.leads_rollbacks() && !failures.is_empty() {
        summary.digest = None;
        let others = rollback::for_the_others(facts, &failures);
        failures.splice(1..1, others);
    }

    let status = RestoreStatus {
        failures,
        notices,
        missing,
        volumes: super::decide::limited(&report.volumes),
        report: Some(summary),
        undo: Some(report.groups.finish()),
        ..RestoreStatus::default()
    };
    (status, report.writes)
}

/// Returns the failures.
async fn plan_sites(
    context: &RestoreContext,
    scope: RestoreScope,
    report: &mut Report,
) -> Vec<RestoreFailure> {
    let refused = scope.failed.into_iter().flat_map(|site| match site.phase {
        SitePhase::Failed(failures) => failures,
        _ => vec![],
    });
    let mut failures = Vec::from_iter(refused);
    let jobs = &scope.jobs;
    let existing = match context.existing_sites(&Vec::from_iter(jobs)).await {
        Ok(existing) => existing,
        Err(error) => return vec![failure("", None, Reason::Progressing, error.to_string())],
    };

    let plans =
        stream::iter(0..jobs.len()).map(|at| Box::pin(plan_site(context, &jobs[at], &existing)));
    let mut plans = plans.buffered(MAX_PLANNING).enumerate();
    let mut is_pointless = true;
    while let Some((at, (listed, more))) = plans.next().await {
        is_pointless &= listed.is_pointless;
        if more.is_empty() || jobs[at].scope != JobScope::Rollback {
            report.add_site(&jobs[at].name, listed);
        }
        failures.extend(more);
    }

    if is_pointless && failures.is_empty() {
        failures.extend(jobs.iter().map(nothing_to_revert));
    }
    failures
}

async fn plan_site(
    context: &RestoreContext,
    job: &Job,
    existing: &ExistingSites,
) -> (Listed, Vec<RestoreFailure>) {
    let mut listed = Listed::default();
    let result = match job.scope {
        JobScope::Rollback => Box::pin(rollback::list(context, job, &mut listed)).await,
        _ => site::list(context, job, existing, &mut listed).await,
    };
    let failures = match result {
        Ok(()) => vec![],
        Err(Interrupted::Failed(failures)) => failures,
        Err(Interrupted::Waiting(reason, why)) => {
            vec![failure(&job.name, None, reason, format!("a restore would wait: {why}"))]
        }
    };
    (listed, failures)
}

fn source_failure(site: &str, error: SourceError) -> RestoreFailure {
    let (SourceError::Refused(reason, why) | SourceError::Waiting(reason, why)) = error;
    failure(site, None, reason, why)
}

/// Wraps a client so that the API server checks each write and stores nothing. A dry run can then use
/// the code of a real restore.
fn without_writes(inner: &Client) -> Client {
    let (inner, namespace) = (inner.clone(), inner.default_namespace().to_owned());
    let service = move |mut request: Request<Body>| {
        let inner = inner.clone();
        async move {
            if request.method() != Method::GET {
                let (path, query) =
                    (request.uri().path(), request.uri().query().unwrap_or_default());
                *request.uri_mut() = format!("{path}?dryRun=All&{query}").parse()?;
            }
            // Any other request has its options in its body, and ignores those in its URL.
            if ![Method::GET, Method::POST, Method::PUT, Method::PATCH].contains(request.method()) {
                let (head, body) = request.into_parts();
                let body = body.collect_bytes().await?;
                if serde_json::from_slice::<Value>(&body)?["dryRun"] != json!(["All"]) {
                    return Err(BoxError::from("a dry run deletes nothing"));
                }
                request = Request::from_parts(head, Body::from(body));
            }
            inner.send(request).await.map_err(BoxError::from)
        }
    };
    Client::new(tower::service_fn(service), namespace)
}
