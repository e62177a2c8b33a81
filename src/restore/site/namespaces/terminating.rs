//! Handles site namespaces that are being deleted without a DeletionRequest. Only their Apps block
//! the deletion, through Reprieve's finalizer and the guard. An App that matches the archive can be
//! released, because the restore recreates it once the namespace is gone. An App that was changed
//! or created after the backup is recorded first (see `newer_apps.rs`).

use kube::ResourceExt;

use super::{NamespaceState, NamespaceStates, belongs_to};
use crate::cluster::objects::canonical::{canonical_form, field_owners};
use crate::cluster::objects::digest::object_digest;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::pages::{Freshness, list};
use crate::cluster::objects::readiness::{ObjectState, termination_blockers};
use crate::kinds::{NamespaceRef, Reason, names};
use crate::restore::archive::{Plan, notice};
use crate::restore::job::Job;
use crate::restore::objects::ObjectWriter;
use crate::restore::site::attempt::Interrupted;
use crate::restore::site::context::RestoreContext;
use crate::store::Entry;

/// Releases the Apps that block terminating namespaces, and waits until those namespaces are gone.
/// Returns `Ok` if none is terminating.
///
/// This is the only place where the restore controller removes Reprieve's finalizer. It does so
/// only for an App in a terminating namespace of this site, and only if the verified archive or a
/// verified record has an identical copy. Only the namespace controller may then delete the App. A
/// user asked for this by creating the Restore.
pub async fn release(
    context: &RestoreContext,
    writer: &ObjectWriter<'_>,
    job: &Job,
    plan: &Plan,
    states: &NamespaceStates,
) -> Result<(), Interrupted> {
    let mut waiting = vec![];
    for (name, state) in states {
        let NamespaceState::Terminating(namespace) = state else { continue };
        let waits_for = termination_blockers(namespace);
        waiting.push(format!("namespace {name} is being deleted: {waits_for}"));
        // Only wait for a namespace of another owner.
        if !belongs_to(namespace, &job.name) {
            continue;
        }
        let namespace =
            NamespaceRef { name: name.clone(), uid: namespace.uid().unwrap_or_default() };
        release_apps(context, writer, job, plan, &namespace).await?;
    }
    if waiting.is_empty() {
        return Ok(());
    }
    Err(Interrupted::Waiting(Reason::StillTerminating, waiting.join("; ")))
}

async fn release_apps(
    context: &RestoreContext,
    writer: &ObjectWriter<'_>,
    job: &Job,
    plan: &Plan,
    namespace: &NamespaceRef,
) -> Result<(), Interrupted> {
    let Some(kind) = writer.kinds.find(names::API_VERSION, "App") else {
        return Err(Interrupted::waiting(Reason::Progressing, "this cluster does not serve Apps"));
    };
    let mut newer = vec![];
    let mut failures = vec![];
    for app in list(writer.client, kind, Some(&namespace.name), Freshness::Live).await? {
        let held = app["metadata"]["finalizers"]
            .as_array()
            .is_some_and(|all| all.iter().any(|f| f == names::FINALIZER));
        let Some(key) = ObjectKey::of(&app).filter(|_| held) else { continue };
        if plan.is_equal(&key, app.clone(), true) {
            writer.remove_finalizer(kind, &key, &app).await?;
        } else if plan.recorded(namespace) {
            let owners = field_owners(&app);
            let object = canonical_form(app);
            let digest = object_digest(&object);
            let state = ObjectState::NotReady;
            newer.push(Entry {
                key,
                digest,
                state,
                object,
                owners,
                live: None,
                derived: false,
                event: None,
            });
        } else {
            let why = "its namespace is being deleted, and the backup has no identical copy; the App \
                 was kept, because this is its only copy";
            failures.push(notice(&job.name, &key, names::API_VERSION, Reason::Conflict, why));
        }
    }
    if !failures.is_empty() {
        return Err(Interrupted::Failed(failures));
    }
    // The next attempt finds the recorded Apps in the plan, and releases them.
    if !newer.is_empty() {
        context.record_newer_apps(job, namespace, newer).await?;
    }
    Ok(())
}
