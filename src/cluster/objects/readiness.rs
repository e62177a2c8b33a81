//! Computes the readiness of an object from its spec and status, following kstatus. Pure.

use k8s_openapi::api::core::v1::Namespace;
use serde_json::Value;

use crate::cluster::objects::key::group_of;
use crate::kinds::Time;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    Ready,
    /// Not ready, with a description of what the object is waiting for.
    NotReady(String),
}

impl Readiness {
    pub fn is_ready(&self) -> bool {
        *self == Self::Ready
    }

    pub fn waiting_for(&self) -> Option<&str> {
        match self {
            Self::Ready => None,
            Self::NotReady(why) => Some(why),
        }
    }
}

/// `Ok` if the object is ready, or a description of what it is waiting for.
type Check = Result<(), String>;

pub fn readiness(object: &Value) -> Readiness {
    check(object).map_or_else(Readiness::NotReady, |()| Readiness::Ready)
}

fn check(object: &Value) -> Check {
    if !object["metadata"]["deletionTimestamp"].is_null() {
        return Err("is being deleted".to_owned());
    }
    if is_outdated(object) {
        return Err("its controller has not observed the latest generation yet".to_owned());
    }
    match (group_of(object), object["kind"].as_str().unwrap_or_default()) {
        ("apps", "Deployment") => deployment(object),
        ("apps", "StatefulSet") => stateful_set(object),
        ("apps", "DaemonSet") => daemon_set(object),
        ("apps", "ReplicaSet") => replica_set(object),
        ("batch", "Job") => job(object),
        ("", "Pod") => pod(object),
        ("", "PersistentVolumeClaim") => claim(object),
        ("apiextensions.k8s.io", "CustomResourceDefinition") => definition(object),
        _ => generic(object),
    }
}

/// Whether the status describes an older generation. Some controllers say so only in their conditions.
pub(crate) fn is_outdated(object: &Value) -> bool {
    let status = &object["status"];
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let of_conditions = conditions.filter_map(|it| it["observedGeneration"].as_i64()).max();
    let observed = status["observedGeneration"].as_i64().or(of_conditions);
    observed
        .zip(object["metadata"]["generation"].as_i64())
        .is_some_and(|(observed, current)| observed < current)
}

/// Returns when the status of an object last changed.
pub(crate) fn status_changed(object: &Value) -> Option<Time> {
    let managers = object["metadata"]["managedFields"].as_array()?.iter();
    let of_status = managers.filter(|it| it["subresource"] == "status");
    of_status.filter_map(|it| serde_json::from_value(it["time"].clone()).ok()).max()
}

/// Returns the namespace controller's explanation of why a namespace is still terminating.
pub(crate) fn termination_blockers(namespace: &Namespace) -> String {
    let conditions = namespace.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let messages: Vec<&str> =
        conditions.filter(|c| c.status == "True").filter_map(|c| c.message.as_deref()).collect();
    if messages.is_empty() {
        "its objects are being deleted".to_owned()
    } else {
        messages.join("; ")
    }
}

/// Whether the object is a Job or Pod that has succeeded or failed. Recreating it would run it
/// again.
pub(crate) fn is_finished(object: &Value) -> bool {
    match (group_of(object), object["kind"].as_str().unwrap_or_default()) {
        ("batch", "Job") => is_true(object, "Complete") || is_true(object, "Failed"),
        ("", "Pod") => {
            matches!(object["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
        }
        _ => false,
    }
}

/// The state of an object when it was listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ObjectState {
    Ready,
    NotReady,
    /// A Job or Pod that has finished and must not run again.
    Finished,
}

impl ObjectState {
    pub fn of(live: &Value) -> Self {
        // A terminating PVC keeps its volume while a Pod uses it.
        let bound = live["kind"] == "PersistentVolumeClaim" && live["status"]["phase"] == "Bound";
        if is_finished(live) {
            Self::Finished
        } else if bound || readiness(live).is_ready() {
            Self::Ready
        } else {
            Self::NotReady
        }
    }
}

fn condition<'a>(object: &'a Value, type_: &str) -> Option<&'a Value> {
    object["status"]["conditions"].as_array()?.iter().find(|c| c["type"] == type_)
}

/// Formats the reason and message of a condition.
fn condition_text(condition: &Value) -> String {
    let reason = condition["reason"].as_str().unwrap_or_default();
    let message = condition["message"].as_str().unwrap_or_default();
    match (reason.is_empty(), message.is_empty()) {
        (false, false) => format!("{reason}: {message}"),
        (false, true) => reason.to_owned(),
        (true, false) => message.to_owned(),
        (true, true) => "no reason given".to_owned(),
    }
}

/// Fails with the condition's reason and message if it has this status.
fn fail_on_condition(object: &Value, type_: &str, status: &str) -> Check {
    match condition(object, type_) {
        Some(found) if found["status"] == status => Err(condition_text(found)),
        _ => Ok(()),
    }
}

fn is_true(object: &Value, type_: &str) -> bool {
    condition(object, type_).is_some_and(|c| c["status"] == "True")
}

fn count(value: &Value) -> i64 {
    value.as_i64().unwrap_or(0)
}

fn desired(object: &Value) -> i64 {
    object["spec"]["replicas"].as_i64().unwrap_or(1)
}

/// Fails for the first replica count that is below its target.
fn check_counts(counts: &[(&str, i64, i64)]) -> Check {
    match counts.iter().find(|(_, have, want)| have < want) {
        Some((state, have, want)) => Err(format!("{have} of {want} replicas {state}")),
        None => Ok(()),
    }
}

/// Fails if the controller has not written a status yet, even for a workload with zero replicas.
fn require_status(object: &Value) -> Check {
    match object["status"]["observedGeneration"].is_null() {
        true => Err("its controller has not reported a status yet".to_owned()),
        false => Ok(()),
    }
}

fn deployment(object: &Value) -> Check {
    require_status(object)?;
    fail_on_condition(object, "ReplicaFailure", "True")?;
    if let Some(progressing) = condition(object, "Progressing")
        && progressing["reason"] == "ProgressDeadlineExceeded"
    {
        return Err(condition_text(progressing));
    }
    let (status, want) = (&object["status"], desired(object));
    let updated = count(&status["updatedReplicas"]);
    check_counts(&[("updated", updated, want)])?;
    let old = count(&status["replicas"]) - updated;
    if old > 0 {
        return Err(format!("{old} old replicas still running"));
    }
    check_counts(&[
        ("available", count(&status["availableReplicas"]), want),
        ("ready", count(&status["readyReplicas"]), want),
    ])
}

fn stateful_set(object: &Value) -> Check {
    // With `OnDelete`, the user decides when Pods are updated.
    if object["spec"]["updateStrategy"]["type"] == "OnDelete" {
        return Ok(());
    }
    require_status(object)?;
    let (status, want) = (&object["status"], desired(object));
    check_counts(&[
        ("created", count(&status["replicas"]), want),
        ("ready", count(&status["readyReplicas"]), want),
    ])?;
    let extra = count(&status["replicas"]) - want;
    if extra > 0 {
        return Err(format!("{extra} surplus replicas still running"));
    }
    let partition = count(&object["spec"]["updateStrategy"]["rollingUpdate"]["partition"]);
    if partition > 0 {
        let updated = count(&status["updatedReplicas"]);
        return check_counts(&[("updated", updated, (want - partition).max(0))]);
    }
    match status["currentRevision"] == status["updateRevision"] {
        true => Ok(()),
        false => Err("an update is rolling out".to_owned()),
    }
}

fn daemon_set(object: &Value) -> Check {
    require_status(object)?;
    let status = &object["status"];
    let want = count(&status["desiredNumberScheduled"]);
    check_counts(&[
        ("scheduled", count(&status["currentNumberScheduled"]), want),
        ("updated", count(&status["updatedNumberScheduled"]), want),
        ("available", count(&status["numberAvailable"]), want),
        ("ready", count(&status["numberReady"]), want),
    ])
}

fn replica_set(object: &Value) -> Check {
    require_status(object)?;
    fail_on_condition(object, "ReplicaFailure", "True")?;
    let (status, want) = (&object["status"], desired(object));
    let extra = count(&status["replicas"]) - want;
    if extra > 0 {
        return Err(format!("{extra} surplus replicas still running"));
    }
    check_counts(&[
        ("created", count(&status["replicas"]), want),
        ("available", count(&status["availableReplicas"]), want),
        ("ready", count(&status["readyReplicas"]), want),
    ])
}

/// A Job is ready once it has started, however long it runs.
fn job(object: &Value) -> Check {
    fail_on_condition(object, "Failed", "True").map_err(|why| format!("failed: {why}"))?;
    let suspended = object["spec"]["suspend"] == true;
    if is_true(object, "Complete") || suspended || !object["status"]["startTime"].is_null() {
        return Ok(());
    }
    Err("has not started".to_owned())
}

fn pod(object: &Value) -> Check {
    match object["status"]["phase"].as_str() {
        Some("Succeeded") => return Ok(()),
        Some("Failed") => {
            let why = object["status"]["reason"].as_str().unwrap_or("its containers failed");
            return Err(format!("failed: {why}"));
        }
        _ => {}
    }
    if is_true(object, "Ready") {
        return Ok(());
    }
    // A container's waiting reason, such as CrashLoopBackOff or ImagePullBackOff, is the most
    // specific.
    let containers = object["status"]["containerStatuses"].as_array().into_iter().flatten();
    let mut waiting = containers.filter_map(|c| {
        let reason = c["state"]["waiting"]["reason"].as_str()?;
        Some(format!("container {} is waiting: {reason}", c["name"].as_str().unwrap_or_default()))
    });
    if let Some(why) = waiting.next() {
        return Err(why);
    }
    fail_on_condition(object, "PodScheduled", "False")?;
    Err("its containers are not ready".to_owned())
}

fn claim(object: &Value) -> Check {
    match object["status"]["phase"].as_str() {
        Some("Bound") => Ok(()),
        Some(phase) => Err(format!("is {phase}, not bound to a volume")),
        None => Err("is not bound to a volume".to_owned()),
    }
}

fn definition(object: &Value) -> Check {
    fail_on_condition(object, "NamesAccepted", "False")?;
    match is_true(object, "Established") {
        true => Ok(()),
        false => Err("is not established".to_owned()),
    }
}

/// Checks any other kind by the kstatus conditions. An object without them is ready.
fn generic(object: &Value) -> Check {
    fail_on_condition(object, "Stalled", "True")?;
    fail_on_condition(object, "Reconciling", "True")?;
    match condition(object, "Ready") {
        Some(ready) if ready["status"] != "True" => Err(condition_text(ready)),
        _ => Ok(()),
    }
}

#[cfg(test)]
#[path = "readiness_tests.rs"]
mod tests;
