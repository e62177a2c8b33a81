//! Check 1: no Site is in a transitional state without an open Restore or DeletionRequest.

use serde_json::Value;

use super::{Findings, has_ended, name, text, uid};

/// Checks these Sites against all Restores and requests. An operation applies only if the Site names it.
pub fn check(sites: &[Value], operations: &[Value]) -> Findings {
    let open: Vec<&Value> = operations.iter().filter(|one| !has_ended(one)).collect();
    let finding = |site: &Value| Some((format!("Site {}", name(site)), violation(site, &open)?));
    sites.iter().filter_map(finding).collect()
}

fn violation(site: &Value, open: &[&Value]) -> Option<String> {
    let is_open = |kind: &str, named: &Value| {
        open.iter().any(|one| one["kind"] == kind && *named == name(one))
    };
    let status = &site["status"];
    let annotation = &site["metadata"]["annotations"]["reprieve.dev/restore"];
    let (restore, deletion) = (&status["restore"], &status["deletion"]);
    // A partly restored Site keeps its annotation, so that it does not go into service.
    let stopped = restore["stage"] == "Stopped";
    let annotated = is_open("Restore", annotation);
    let recorded = is_open("Restore", &restore["restoreRef"]["name"]);
    // The scratch Site of a check is removed without a request.
    let is_scratch =
        name(site).starts_with("reprieve-check-") && deletion["requestUid"] == uid(site);
    let held = is_scratch || open.iter().any(|one| deletion["requestUid"] == uid(one));
    let reported = is_open("DeletionRequest", &status["unexpectedDelete"]["requestRef"]["name"]);
    if !(annotation.is_null() || stopped || annotated) {
        return Some(format!("it is annotated for the Restore {annotation}, which is not open"));
    }
    if !(restore.is_null() || stopped || recorded) {
        return Some(format!("status.restore names no open Restore: {restore}"));
    }
    if !(deletion.is_null() || held) {
        return Some(format!("status.deletion names no open request: {deletion}"));
    }
    let state = text(&status["state"]);
    let explained = match state {
        "Restoring" => annotated || recorded || reported,
        "PendingDeletion" | "Purging" => held || reported,
        _ => true,
    };
    (!explained).then(|| format!("its state is {state}, but it names no open operation"))
}
