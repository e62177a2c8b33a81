//! Recognizes objects that come and go in normal operation. A restore does not bring them back into a running Site,
//! and loss detection does not count them. Pure.

use serde_json::Value;

use super::key::ObjectKey;
use super::routine::Lifetime;
use super::routine::changes::is_always_routine;
use super::third_party::{End, rules_of};

/// Status fields in which run-once custom resources record their end time.
const ENDED_AT: [&str; 10] = [
    "completed",
    "completedAt",
    "completionTime",
    "completionTimestamp",
    "endTime",
    "finishTime",
    "finishedAt",
    "stopTimestamp",
    "stoppedAt",
    "terminationTime",
];

/// Whether this status shows that an object which runs once has ended.
pub fn is_finished_run(key: &ObjectKey, status: &Value) -> bool {
    let is_among = |value: &Value, all: &[&str]| all.iter().any(|wanted| value == wanted);
    match rules_of(key).end {
        Some(End::Field(field, values)) => is_among(&status[field], values),
        Some(End::Condition(types)) => {
            let mut conditions = status["conditions"].as_array().into_iter().flatten();
            conditions.any(|it| is_among(&it["type"], types) && it["status"] == "True")
                || !status["failureTime"].is_null()
        }
        None => ENDED_AT.iter().any(|field| status[*field].is_string()),
    }
}

/// Whether this kind asks another operator to restore one of its backups.
pub fn is_restore_kind(key: &ObjectKey) -> bool {
    let endings = ["Restore", "RestoreAction", "RestoreJob", "RestoreRequest", "RestoreSession"];
    endings.iter().any(|it| key.kind.ends_with(it))
}

/// Whether only Pods and ReplicaSets own an object, such as a network plugin's endpoint for a Pod.
pub fn follows_pods(owners: &[Value]) -> bool {
    let is = |owner: &Value, version: &str, kind: &str| {
        owner["apiVersion"] == version && owner["kind"] == kind
    };
    !owners.is_empty()
        && owners.iter().all(|it| is(it, "v1", "Pod") || is(it, "apps/v1", "ReplicaSet"))
}

/// Whether an undo brings back objects of this kind. Others are deleted all the time, or only by a DeletionRequest.
pub fn is_undoable_kind(group: &str, kind: &str) -> bool {
    match group {
        crate::kinds::names::GROUP => kind == "App",
        // The backups of earlier releases have views.
        _ if super::exclusions::is_view(group, kind) => false,
        _ => !matches!((group, kind), ("", "Pod") | ("batch", "Job")),
    }
}

pub fn is_undoable(key: &ObjectKey, live: &Value) -> bool {
    let is_movers = live["metadata"]["labels"][crate::kinds::names::LABEL_MOVER].is_string();
    // Only the last state of a PVC says that its volume is in the bin because of a scale-in.
    let is_recorded = Lifetime::of(live) == Lifetime::OfPod
        || !super::exclusions::is_derived(live) && !is_transient(key, live);
    let is_requested =
        key.group == crate::kinds::names::GROUP && live["status"]["deletion"].is_object();
    is_undoable_kind(&key.group, &key.kind) && !is_requested && !is_movers && is_recorded
}

/// Whether the journal and backups on change react to the changes of an object.
pub fn has_recorded_changes(key: &ObjectKey, live: &Value) -> bool {
    is_undoable(key, live) && !is_always_routine(Lifetime::of(live))
}

pub fn is_transient(key: &ObjectKey, live: &Value) -> bool {
    is_restore_kind(key)
        || is_finished_run(key, &live["status"])
        || live["metadata"]["ownerReferences"].as_array().is_some_and(|all| follows_pods(all))
}
