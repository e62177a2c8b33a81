//! Computes the steps that purge one Site, in the order that the Kubernetes controllers require.
//! Each reconcile derives the next steps from live state, so a purge resumes after any crash. Pure.

use kube::{Resource, ResourceExt};

use super::step::{Next, Step, finalizers_of, mark, without_ours};
use crate::cluster::ObjectVersion;
use crate::cluster::objects::readiness::termination_blockers;
use crate::deletion::facts::entity::{LiveEntity, deletion_of, is_marked_for_purge};
use crate::deletion::facts::{AppFacts, SiteFacts};
use crate::kinds::format::counted;
use crate::kinds::{Deletion, DeletionPhase, PlanEntity, names};

/// Returns the next steps. For a Site, the operator first deletes each App itself, because the
/// namespace controller may not delete Apps and would leave the namespace `Terminating` forever. It
/// then checks the volumes again, deletes the namespaces, and deletes the Site.
pub fn next(entity: &PlanEntity, live: LiveEntity<'_>, request: &str, request_uid: &str) -> Next {
    if let LiveEntity::App(AppFacts { read_error: Some(why), .. }, _) = live {
        return Next::Stalled(why.clone());
    }
    // Check before every step, because a PVC can appear at any time.
    let unretained = live.unretained();
    match live {
        LiveEntity::Site(site) => next_for_site(entity, site, unretained, request, request_uid),
        LiveEntity::App(app, _) => {
            super::app_steps::next(live, app, unretained, request, request_uid)
        }
    }
}

fn next_for_site(
    entity: &PlanEntity,
    live: &SiteFacts,
    unretained: Option<String>,
    request: &str,
    request_uid: &str,
) -> Next {
    let purging = mark(request, request_uid, DeletionPhase::Purging);
    let is_purging = |d: Option<&Deletion>| {
        d.is_some_and(|d| d.phase == DeletionPhase::Purging && d.request_uid == request_uid)
    };
    if !is_purging(live.deletion()) {
        return Next::Steps(vec![Step::MarkSite(ObjectVersion::of(&live.site), purging)]);
    }
    for app in &live.apps {
        if !entity.apps.iter().any(|a| Some(&a.uid) == app.uid().as_ref()) {
            return Next::Stalled(format!("App {} is not in the plan", app.name_any()));
        }
    }
    for namespace in &live.namespaces {
        if !entity.namespaces.iter().any(|n| Some(&n.uid) == namespace.uid().as_ref()) {
            return Next::Stalled(format!("namespace {} is not in the plan", namespace.name_any()));
        }
        if namespace.labels().get(names::LABEL_SITE) != Some(&entity.name) {
            return Next::Stalled(format!(
                "namespace {} does not belong to the Site",
                namespace.name_any()
            ));
        }
    }
    if let Some(why) = unretained {
        return Next::Stalled(why);
    }
    let mut steps = vec![];
    for app in &live.apps {
        let (namespace, precondition) =
            (app.namespace().unwrap_or_default(), ObjectVersion::of(app));
        let marked = is_purging(deletion_of(app));
        if app.meta().deletion_timestamp.is_some() {
            if let Some(remaining) = without_ours(app.finalizers()) {
                steps.push(Step::FinishApp(namespace, precondition, remaining));
            }
        } else if marked {
            steps.push(Step::DeleteApp(namespace, precondition));
        } else {
            steps.push(Step::MarkApp(namespace, precondition, purging.clone()));
        }
    }
    if !steps.is_empty() {
        return Next::Steps(steps);
    }
    if let Some(app) = live.apps.first() {
        return finalizers_of(app);
    }
    for namespace in &live.namespaces {
        let precondition = ObjectVersion::of(namespace);
        if namespace.meta().deletion_timestamp.is_some() {
            continue;
        } else if is_marked_for_purge(namespace, request_uid) {
            steps.push(Step::DeleteNamespace(precondition));
        } else {
            steps.push(Step::MarkNamespace(precondition, request_uid.to_owned()));
        }
    }
    if !steps.is_empty() {
        return Next::Steps(steps);
    }
    if let [first, more @ ..] = &live.with_finalizers[..] {
        let count = match more.len() {
            0 => String::new(),
            more => format!("{} have third-party finalizers; ", counted(more + 1, "object")),
        };
        let mut advice = first.removal_advice_with(more);
        advice.text.insert_str(0, &count);
        return Next::Finalizer(advice);
    }
    if let Some(namespace) = live.namespaces.first() {
        return Next::Wait(format!(
            "namespace {} is terminating: {}",
            namespace.name_any(),
            termination_blockers(namespace)
        ));
    }
    let precondition = ObjectVersion::of(&live.site);
    if live.site.meta().deletion_timestamp.is_none() {
        return Next::Steps(vec![Step::DeleteSite(precondition)]);
    }
    match without_ours(live.site.finalizers()) {
        Some(remaining) => Next::Steps(vec![Step::FinishSite(precondition, remaining)]),
        None => finalizers_of(&live.site),
    }
}

#[cfg(test)]
#[path = "site_steps_tests.rs"]
mod tests;
