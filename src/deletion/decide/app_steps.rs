//! Computes the steps that purge one App. Pure.
//!
//! The App's own DELETE comes first. Our finalizer keeps the App while its objects are deleted, and
//! its deletion timestamp marks the point of no return in a way that others cannot fake. Next, its
//! objects are deleted by the UIDs that it recorded when it applied them. Objects that only have
//! its label stay. The finalizer is removed last.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, ResourceExt};

use super::step::{Next, Step, finalizers_of, mark, without_ours};
use crate::cluster::ObjectVersion;
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::finalizers::{WithFinalizers, resource_at};
use crate::deletion::facts::{AppFacts, OwnObject};
use crate::kinds::{DeletionPhase, names};

pub(super) fn next(
    live: LiveEntity<'_>,
    app: &AppFacts,
    unretained: Option<String>,
    request: &str,
    request_uid: &str,
) -> Next {
    let namespace = app.app.namespace().unwrap_or_default();
    let precondition = ObjectVersion::of(&app.app);
    let deletion = live.deletion_by(request_uid);
    if !deletion.is_some_and(|d| d.phase == DeletionPhase::Purging) {
        let purging = mark(request, request_uid, DeletionPhase::Purging);
        return Next::Steps(vec![Step::MarkApp(namespace, precondition, purging)]);
    }
    if let Some(why) = unretained {
        return Next::Stalled(why);
    }
    if app.app.meta().deletion_timestamp.is_none() {
        // Without the finalizer, the DELETE would remove the App and its list of objects
        // immediately.
        if without_ours(app.app.finalizers()).is_none() {
            return Next::Stalled(format!(
                "App {namespace}/{} is missing the finalizer {}; cancel the request to have it \
                 added again",
                precondition.name,
                names::FINALIZER
            ));
        }
        return Next::Steps(vec![Step::DeleteApp(namespace, precondition)]);
    }
    // The garbage collector would delete the PVCs that a StatefulSet owns. With `Retain`, the
    // StatefulSet controller removes its owner reference only from the PVCs of existing Pods.
    let owned = |o: &&OwnObject| o.kind == "StatefulSet" && !o.deleting;
    let sets: Vec<&OwnObject> = app.objects.iter().filter(owned).collect();
    let is_set = |uid: &str| sets.iter().any(|o| o.precondition.uid == uid);
    let mut steps = vec![];
    for claim in live.claims().filter(|c| c.owners.iter().any(|o| is_set(&o.uid))) {
        let remaining = claim.owners.iter().filter(|o| !is_set(&o.uid)).cloned().collect();
        steps.push(Step::Disown(namespace.clone(), claim.precondition.clone(), remaining));
    }
    if !steps.is_empty() {
        return Next::Steps(steps);
    }
    let user = format!(
        "{}{namespace}:{}",
        names::SERVICE_ACCOUNT_PREFIX,
        app.app.spec.service_account_name
    );
    let remaining = app.objects.iter().filter(|o| !o.deleting);
    let steps: Vec<Step> = remaining.map(|o| Step::DeleteObject(o.clone(), user.clone())).collect();
    if !steps.is_empty() {
        return Next::Steps(steps);
    }
    let with_finalizers = |object: &OwnObject| {
        let meta = ObjectMeta {
            name: Some(object.precondition.name.clone()),
            namespace: Some(namespace.clone()),
            finalizers: Some(object.finalizers.clone()),
            ..ObjectMeta::default()
        };
        WithFinalizers::of(&object.kind, resource_at(&object.path), &meta)
    };
    if let Some(object) = app.objects.iter().find_map(with_finalizers) {
        return Next::Finalizer(object.removal_advice());
    }
    if let Some(object) = app.objects.first() {
        let finalizers = match object.finalizers.as_slice() {
            [] => String::new(),
            all => format!(" (finalizers {})", all.join(", ")),
        };
        return Next::Wait(format!(
            "{} {namespace}/{} is being deleted{finalizers}",
            object.kind, object.precondition.name
        ));
    }
    match without_ours(app.app.finalizers()) {
        Some(remaining) => Next::Steps(vec![Step::FinishApp(namespace, precondition, remaining)]),
        None => finalizers_of(&app.app),
    }
}

#[cfg(test)]
#[path = "app_steps_tests.rs"]
mod tests;
