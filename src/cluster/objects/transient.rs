//! Recognizes objects that come and go in normal operation. A restore does not bring them back into a running Site,
//! and loss detection does not count them. Pure.

use serde_json::Value;

use super::key::ObjectKey;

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

/// Run-once kinds that report their end in a status field: group, kind, field and final values.
const ENDED_BY: [(&str, &str, &str, &[&str]); 8] = [
    ("acme.cert-manager.io", "Challenge", "state", &["valid", "invalid", "expired", "errored"]),
    ("acme.cert-manager.io", "Order", "state", &["valid", "invalid", "expired", "errored"]),
    ("argoproj.io", "AnalysisRun", "phase", &["Successful", "Failed", "Error", "Inconclusive"]),
    ("argoproj.io", "Experiment", "phase", &["Successful", "Failed", "Error", "Inconclusive"]),
    ("operators.coreos.com", "InstallPlan", "phase", &["Complete", "Failed"]),
    ("pgv2.percona.com", "PerconaPGBackup", "state", &["Succeeded", "Failed"]),
    ("psmdb.percona.com", "PerconaServerMongoDBBackup", "state", &["ready", "error"]),
    ("pxc.percona.com", "PerconaXtraDBClusterBackup", "state", &["Succeeded", "Failed"]),
];

/// Run-once kinds that report their end with a true condition: group, kind and condition types.
const ENDED_WHEN: [(&str, &str, &[&str]); 10] = [
    ("batch", "Job", &["Complete", "Failed"]),
    ("cert-manager.io", "CertificateRequest", &["Ready", "Denied", "InvalidRequest"]),
    ("k8s.mariadb.com", "Backup", &["Complete"]),
    ("k8s.mariadb.com", "SqlJob", &["Complete"]),
    ("k8up.io", "Archive", &["Completed"]),
    ("k8up.io", "Backup", &["Completed"]),
    ("k8up.io", "Check", &["Completed"]),
    ("k8up.io", "Prune", &["Completed"]),
    ("pgv2.percona.com", "PerconaPGUpgrade", &["Succeeded"]),
    ("postgres-operator.crunchydata.com", "PGUpgrade", &["Succeeded"]),
];

/// Whether this status shows that an object which runs once has ended.
pub fn is_finished_run(key: &ObjectKey, status: &Value) -> bool {
    let by = ENDED_BY.iter().find(|(group, kind, ..)| key.is(group, kind));
    if let Some((_, _, field, values)) = by {
        return status[*field].as_str().is_some_and(|value| values.contains(&value));
    }
    let when = ENDED_WHEN.iter().find(|(group, kind, _)| key.is(group, kind));
    if let Some((_, _, types)) = when {
        let conditions = status["conditions"].as_array().into_iter().flatten();
        let ends = |c: &Value| c["type"].as_str().is_some_and(|type_| types.contains(&type_));
        return conditions.into_iter().any(|c| ends(c) && c["status"] == "True")
            || !status["failureTime"].is_null();
    }
    ENDED_AT.iter().any(|field| status[*field].is_string())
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
    !matches!(
        (group, kind),
        ("", "Pod" | "Namespace") | ("batch", "Job") | (crate::kinds::names::GROUP, _)
    )
}

pub fn is_undoable(key: &ObjectKey, live: &Value) -> bool {
    let is_movers = live["metadata"]["labels"][crate::kinds::names::LABEL_MOVER].is_string();
    is_undoable_kind(&key.group, &key.kind)
        && !is_movers
        && !super::exclusions::is_derived(live)
        && !is_transient(key, live)
}

pub fn is_transient(key: &ObjectKey, live: &Value) -> bool {
    is_restore_kind(key)
        || is_finished_run(key, &live["status"])
        || live["metadata"]["ownerReferences"].as_array().is_some_and(|all| follows_pods(all))
}
