//! Decides the next step for a Site or App whose deletion bypassed the guard. Pure functions.
//!
//! Each reconcile derives one idempotent step from live state, so a crash only causes a delay.
//!
//! A `deletionTimestamp` cannot be removed, so the finalizer keeps the object while users decide
//! through a DeletionRequest. Unless the request ends in a purge, the object is recorded in the
//! store and on its namespaces, released, recreated, and given its status back.

use std::time::Duration;

use kube::ResourceExt;
use serde_json::Value;

use super::facts::{CrdState, Facts, Live, NamespaceFacts, OwningSite, RequestFacts};
use crate::cluster::ObjectVersion;
use crate::cluster::objects::unapproved_delete::request_name;
use crate::kinds::{NamespaceRef, ObjectRef, Reason, TargetKind, Time, UnexpectedDelete, names};
use crate::store::Record;
use crate::store::records::FORMAT;

/// Poll interval for state that is not watched.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Poll interval for state that is also watched.
const WATCHED_POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum size of a record in a namespace annotation. All annotations together are limited to 256
/// KiB.
const MAX_ANNOTATION_BYTES: usize = 160 * 1024;

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Create a DeletionRequest with this name, so that users can decide on the deletion.
    OpenRequest(String),
    /// Report the delete with an event and the metric, then in the object's status.
    Report(UnexpectedDelete),
    /// Write the record from which the object is recreated to the store.
    Record(Box<Record>),
    /// Copy the record to these namespaces.
    Annotate(Vec<ObjectVersion>, Box<Record>),
    /// Remove Reprieve's finalizer if the object is unchanged since it was recorded. The listed
    /// finalizers remain.
    Release(ObjectVersion, Vec<String>, Box<Record>),
    Create(Box<Record>),
    RestoreStatus(ObjectVersion, Value),
    ClearNamespaces(Vec<ObjectVersion>),
    /// Close the record, because the object exists again or cannot be recreated.
    Close(Box<Record>, Closing),
    Unmark(ObjectVersion),
    Wait(Duration),
    /// Stop tracking the object.
    Forget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closing {
    Recreated,
    /// Another client created an object with this name, or the original was never removed.
    Exists,
    /// The App's namespace does not exist. A Restore recovers both.
    NamespaceGone,
}

pub fn decide(facts: &Facts, now: Time) -> Step {
    match (&facts.live, &facts.record) {
        (None, None) => Step::Forget,
        (None, Some(record)) => create(facts, record),
        (Some(live), Some(record)) if record.uid != live.uid => finish(facts, live, record),
        // The object is not terminating although it has a record, so etcd was rolled back.
        (Some(live), Some(record)) if live.terminating.is_none() => close(facts, live, record),
        (Some(live), _) => match (&live.previous_uid, live.terminating) {
            // Without a record, the recreate annotation has no purpose, regardless of who set it.
            (Some(_), _) => Step::Unmark(live.precondition.clone()),
            (None, Some(_)) => hold(facts, live, now),
            (None, None) => Step::Forget,
        },
    }
}

fn hold(facts: &Facts, live: &Live, now: Time) -> Step {
    if live.in_deletion {
        // A request is holding or purging the object. It releases the hold before it finishes.
        return Step::Wait(WATCHED_POLL_INTERVAL);
    }
    let name = request_name(facts.key.kind, &facts.key.name, &live.uid);
    if live.reported.is_none() {
        let can_request = live.has_finalizer && facts.site == OwningSite::Steady;
        let report = |request: Option<String>| {
            let request_ref = request.map(|name| ObjectRef { name });
            Step::Report(UnexpectedDelete { request_ref, observed_time: now })
        };
        return match facts.request {
            _ if !can_request => report(None),
            RequestFacts::Unavailable => report(None),
            RequestFacts::Absent => Step::OpenRequest(name),
            RequestFacts::Open | RequestFacts::Completed | RequestFacts::Kept => report(Some(name)),
        };
    }
    if facts.site == OwningSite::Busy {
        // The App's Site is being deleted too, and its outcome decides.
        return Step::Wait(POLL_INTERVAL);
    }
    match facts.request {
        RequestFacts::Open => return Step::Wait(WATCHED_POLL_INTERVAL),
        // The object was purged but still exists, briefly or because of another finalizer.
        RequestFacts::Completed => return Step::Wait(WATCHED_POLL_INTERVAL),
        // The request ended without a purge, was deleted (which cancels it), or never existed.
        RequestFacts::Kept | RequestFacts::Absent | RequestFacts::Unavailable => {}
    }
    let newest = facts.record.as_ref();
    let number = newest.map_or(1, |r| r.number.saturating_add(1));
    let wanted = record(facts, live, number, now);
    let Some(record) = newest.filter(|newest| newest.has_same_content(&wanted)) else {
        return Step::Record(Box::new(wanted));
    };
    let sealed = record.seal();
    let lacks =
        |n: &&NamespaceFacts| !n.terminating && n.record.as_deref() != Some(sealed.as_str());
    let lacking: Vec<ObjectVersion> =
        facts.namespaces.iter().filter(lacks).map(|n| n.precondition.clone()).collect();
    let fits = facts.key.kind == TargetKind::Site && sealed.len() <= MAX_ANNOTATION_BYTES;
    if fits && !lacking.is_empty() {
        return Step::Annotate(lacking, Box::new(record.clone()));
    }
    if !live.has_finalizer {
        return Step::Wait(POLL_INTERVAL);
    }
    let remaining = live.finalizers.iter().filter(|f| *f != names::FINALIZER).cloned().collect();
    Step::Release(live.precondition.clone(), remaining, Box::new(record.clone()))
}

fn record(facts: &Facts, live: &Live, number: u32, now: Time) -> Record {
    let namespaces = facts.namespaces.iter().map(|n| NamespaceRef {
        name: n.precondition.name.clone(),
        uid: n.precondition.uid.clone(),
    });
    Record {
        format: FORMAT.to_owned(),
        kind: facts.key.kind,
        namespace: facts.key.namespace.clone(),
        name: facts.key.name.clone(),
        uid: live.uid.clone(),
        number,
        time: now,
        namespaces: namespaces.collect(),
        object: live.object.clone(),
        status: live.status.clone(),
        managed_fields: live.managed_fields.clone(),
    }
}

fn create(facts: &Facts, record: &Record) -> Step {
    if facts.key.kind == TargetKind::App {
        if facts.site != OwningSite::Steady {
            return Step::Wait(POLL_INTERVAL);
        }
        let own =
            |n: &&NamespaceFacts| record.namespaces.iter().any(|r| r.uid == n.precondition.uid);
        match facts.namespaces.iter().find(own) {
            // The App's objects were deleted with the namespace.
            None => return Step::Close(Box::new(record.clone()), Closing::NamespaceGone),
            Some(namespace) if namespace.terminating => return Step::Wait(POLL_INTERVAL),
            Some(_) => {}
        }
    }
    match facts.crd {
        CrdState::Served => Step::Create(Box::new(record.clone())),
        // A watch reports when the CRD is installed again.
        CrdState::Terminating | CrdState::Absent => Step::Wait(WATCHED_POLL_INTERVAL),
    }
}

/// Completes the work on an object with a new UID. The operator created it if it has the recreate
/// annotation.
fn finish(facts: &Facts, live: &Live, record: &Record) -> Step {
    if live.previous_uid.as_ref() != Some(&record.uid) {
        return close(facts, live, record);
    }
    let lacks = |(key, value): (&String, &Value)| {
        let is_set = live.status.get(key).is_some_and(|v| !v.is_null());
        !is_set && !value.is_null()
    };
    if record.status.as_object().into_iter().flatten().any(lacks) {
        return Step::RestoreStatus(live.precondition.clone(), record.status.clone());
    }
    close(facts, live, record)
}

/// Removes the record from the namespaces, then closes it. The recreate annotation is removed last,
/// because it prevents a request from holding a partly recreated object.
fn close(facts: &Facts, live: &Live, record: &Record) -> Step {
    let annotated: Vec<ObjectVersion> = facts
        .namespaces
        .iter()
        .filter(|n| n.record.is_some())
        .map(|n| n.precondition.clone())
        .collect();
    if facts.key.kind == TargetKind::Site && !annotated.is_empty() {
        return Step::ClearNamespaces(annotated);
    }
    let own = live.previous_uid.as_ref() == Some(&record.uid);
    let closing = if own { Closing::Recreated } else { Closing::Exists };
    Step::Close(Box::new(record.clone()), closing)
}

/// Returns why reconciling is paused for a Site or App whose deletion bypassed the guard.
pub fn unexpected_delete_pause(
    kind: TargetKind,
    object: &impl ResourceExt,
    reported: Option<&UnexpectedDelete>,
) -> Option<(Reason, String)> {
    if object.annotations().contains_key(names::ANNOTATION_RECREATE) {
        let message = "being recreated after a delete without a DeletionRequest; the tenant's objects were \
             not modified";
        return Some((Reason::Recreating, message.to_owned()));
    }
    let terminating = object.meta().deletion_timestamp.is_some();
    terminating.then(|| {
        (Reason::UnexpectedDelete, unexpected_delete_message(kind, &object.name_any(), reported))
    })
}

/// Explains the state of the terminating object, and how to keep it or complete the deletion.
pub fn unexpected_delete_message(
    kind: TargetKind,
    name: &str,
    reported: Option<&UnexpectedDelete>,
) -> String {
    let summary = format!(
        "{kind} {name} was deleted without a DeletionRequest, and the delete cannot be cancelled. \
         A finalizer keeps it terminating, and the tenant's objects are not modified"
    );
    let request = reported.and_then(|reported| reported.request_ref.as_ref()).map(|r| &r.name);
    match (request, reported.is_some(), kind) {
        (Some(request), ..) => format!(
            "{summary}. To keep it, run kubectl delete dreq {request}, and the operator recreates \
             it with its existing objects. To delete it, approve the request as usual: kubectl \
             get dreq {request}"
        ),
        (None, true, TargetKind::App) => {
            format!(
                "{summary}. The operator recreates it unless its Site is deleted; check the \
                 Site's status"
            )
        }
        (None, true, TargetKind::Site) => {
            format!("{summary}. No DeletionRequest could be created, so the operator recreates it")
        }
        (None, false, _) => format!("{summary}. The operator is creating a DeletionRequest for it"),
    }
}

pub fn reason(kind: TargetKind, name: &str, terminating: Time) -> String {
    let name: String = name.chars().take(253).collect();
    format!(
        "{kind} {name} was deleted at {terminating}, bypassing the guard. The API server's audit \
         log shows who deleted it. Approve this request only if the {kind} should be deleted. \
         Otherwise delete or reject the request, and the operator recreates the {kind} with its \
         existing objects"
    )
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
