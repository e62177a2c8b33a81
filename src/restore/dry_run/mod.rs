//! Runs a Restore with `spec.dryRun`, which only writes a report to its own status.

mod catalogue;
mod diff;
mod groups;
mod preview;
mod sites;
mod tally;

use http::{Method, Request};
use kube::client::Body;
use kube::runtime::controller::Action;
use kube::{Api, Client};
use tower::BoxError;

use self::groups::Groups;
use self::tally::Tally;
use super::job::{SitePhase, failure};
use super::site::attempt::Interrupted;
use super::site::context::RestoreContext;
use super::site::policies::stored::State;
use super::source::selection::SourceError;
use super::source::{self, Facts};
use super::timeline;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::{Result, write_status};
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DryRunReport, ObjectOutcome, Reason, ReportType,
    Restore, RestoreFailure, RestoreStatus, UndoSource, names,
};
use crate::restore::action::rules::{Differing, Sites};
use crate::restore::new_claim;
use crate::restore::site::creation::nothing_to_revert;

const MAX_ENTRIES: usize = 100;

/// Ends in one reconcile. Whatever a real Restore would wait for is reported as a failure.
pub async fn reconcile(mut context: RestoreContext, facts: Facts) -> Result<Action> {
    let restore = &facts.restore;
    if restore.has_ended() {
        return Ok(Action::await_change());
    }
    let api: Api<Restore> = Api::all(context.cluster.client.clone());
    store_nothing(&mut context);
    let start_time = Some(context.cluster.now());
    let mut tally = Tally::new(context.is_partial());
    let is_fleet = context.rules.sites == Sites::Lost && restore.spec.report.is_none();
    tally.groups = (!context.rules.has_backup() || is_fleet).then(Groups::default);
    let unreadable =
        if is_fleet { context.read_policies().await.unwrap_or_default() } else { vec![] };
    let (mut failures, mut notices) = match &restore.spec.source.recycle_bin {
        Some(source) if source.timeline.is_some() => {
            list_entries(&context, source, &mut tally).await
        }
        _ => (run(&context, &facts, &mut tally).await, source::notices(&facts)),
    };

    for (name, _) in context.policies.lock().await.iter().filter(|(_, it)| it.1 == State::Created) {
        tally.add(
            &ObjectKey::new(names::GROUP, "DeletionPolicy", None, name),
            ObjectOutcome::Create,
            "",
        );
    }
    notices.extend([unreadable, context.policy_notices().await].concat());

    let (now, generation) = (context.cluster.now(), restore.metadata.generation);
    let refused = tally.count(ObjectOutcome::Refuse);
    let (outcome, reason, message) = match failures.first() {
        Some(first) => (ConditionStatus::False, Reason::DryRunFailed, first.message.clone()),
        None if refused > 0 => (ConditionStatus::False, Reason::DryRunFailed, tally.summary()),
        None => (ConditionStatus::True, Reason::DryRun, tally.summary()),
    };
    notices.truncate(MAX_ENTRIES);
    failures.truncate(MAX_ENTRIES);
    let mut status = RestoreStatus {
        observed_generation: generation,
        start_time,
        completion_time: Some(now),
        failures,
        notices,
        volumes: super::decide::limited(&tally.volumes),
        undo: tally.groups.take().map(Groups::finish),
        report: Some(DryRunReport {
            digest: restore.spec.report.is_none().then(|| tally.digest()),
            ..tally.finish()
        }),
        ..RestoreStatus::default()
    };
    status.conditions.set(ConditionType::Succeeded, outcome, reason, message, generation, now);
    write_status(&api, restore, restore.status.as_ref(), &status, false).await?;
    Ok(Action::await_change())
}

/// Returns why a Restore must not start, if its plan is no longer the confirmed one.
pub async fn check_consent(mut context: RestoreContext, facts: &Facts) -> Option<SourceError> {
    let confirmed = facts.restore.spec.confirm_plan.as_ref()?;
    source::scope(facts).ok()?;

    store_nothing(&mut context);
    let mut tally = Tally::default();
    run(&context, facts, &mut tally).await;

    let why = "it would now overwrite, swap or remove other objects than in the confirmed plan, so nothing was changed. Review the plan again";
    (tally.digest() != *confirmed)
        .then(|| SourceError::Refused(Reason::NothingToRestore, why.to_owned()))
}

fn store_nothing(context: &mut RestoreContext) {
    context.is_dry_run = true;
    context.cluster.client = without_writes(&context.cluster.client);
    context.cluster.once = context.cluster.client.clone();
    context.cluster.bulk = context.cluster.client.clone();
}

/// Returns the failures and the notices.
async fn list_entries(
    context: &RestoreContext,
    source: &UndoSource,
    tally: &mut Tally,
) -> (Vec<RestoreFailure>, Vec<RestoreFailure>) {
    match Box::pin(timeline::report(&context.cluster, &context.store, source)).await {
        Ok((report, choice)) => {
            tally.groups.get_or_insert_default().report = report;
            (choice.failures, choice.notices)
        }
        Err(error) => (vec![source_failure("", error)], vec![]),
    }
}

async fn run(context: &RestoreContext, facts: &Facts, tally: &mut Tally) -> Vec<RestoreFailure> {
    let spec = &facts.restore.spec;
    if let (Some(options), Some(sites)) = (&spec.report, &spec.source.sites) {
        let id = sites.ids.first().map_or("", String::as_str);
        let done = match options.type_ {
            ReportType::Backups => {
                catalogue::list(&context.cluster, &context.store, id, sites.at_time, tally).await
            }
            ReportType::Diff => diff::compare(context, id, sites.at_time, options, tally).await,
        };
        return done.err().map(|error| source_failure(id, error)).into_iter().collect();
    }
    if spec.report.is_some() {
        let listed = catalogue::list_sites(&context.store, tally).await;
        return Vec::from_iter(listed.err().map(|error| source_failure("", error)));
    }
    if let Some(volume) = &spec.volume {
        let key = new_claim::key(volume);
        return match new_claim::preview(context, facts).await {
            Ok(result) => {
                tally.add(&key, ObjectOutcome::Create, &result.message);
                tally.volumes.push(result);
                vec![]
            }
            Err((reason, why)) => vec![failure("", Some(key.to_string()), reason, why)],
        };
    }
    tally.sites = Some(Default::default());
    let scope = match source::scope(facts) {
        Ok(scope) => scope,
        Err(error) => return vec![source_failure("", error)],
    };
    if let Some(groups) = &mut tally.groups {
        groups.report.sites = scope.jobs.len() as i64;
        groups.report.confirm = facts.choice.iter().flatten().find_map(|it| it.confirm.clone());
    }
    let refused = scope.failed.into_iter().flat_map(|site| match site.phase {
        SitePhase::Failed(failures) => failures,
        _ => vec![],
    });
    let mut failures: Vec<RestoreFailure> = refused.collect();
    let existing = match context.existing_sites(&scope.jobs.iter().collect::<Vec<_>>()).await {
        Ok(existing) => existing,
        Err(error) => return vec![failure("", None, Reason::Progressing, error.to_string())],
    };
    for job in &scope.jobs {
        let volumes = tally.volumes.len();
        let previewed = preview::site(context, job, &existing, tally).await;
        if let Some(sites) = &mut tally.sites {
            sites.end_site(&job.name, &tally.volumes[volumes..]);
        }

        match previewed {
            Ok(()) => {}
            Err(Interrupted::Failed(more)) => failures.extend(more),
            Err(Interrupted::Waiting(reason, why)) => {
                failures.push(failure(
                    &job.name,
                    None,
                    reason,
                    format!("a restore would wait: {why}"),
                ));
            }
        }
    }

    let has_work = [ObjectOutcome::Create, ObjectOutcome::Revert, ObjectOutcome::Refuse]
        .iter()
        .any(|it| tally.count(*it) > 0);
    if context.rules.differing == Differing::OverwriteNamed && !has_work && failures.is_empty() {
        failures.extend(scope.jobs.iter().map(nothing_to_revert));
    }
    failures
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
            // A DELETE with a body ignores the options in its URL.
            if ![Method::GET, Method::POST, Method::PUT, Method::PATCH].contains(request.method()) {
                return Err(BoxError::from("a dry run deletes nothing"));
            }
            if request.method() != Method::GET {
                let (path, query) =
                    (request.uri().path(), request.uri().query().unwrap_or_default());
                *request.uri_mut() = format!("{path}?dryRun=All&{query}").parse()?;
            }
            inner.send(request).await.map_err(BoxError::from)
        }
    };
    Client::new(tower::service_fn(service), namespace)
}
