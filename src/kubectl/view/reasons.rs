//! Renders the unhealthy conditions of an object, each with the fix for its reason.

use serde_json::Value;

use super::reader::Reader;
use crate::kinds::{Condition, ConditionStatus, Reason, RestoreFailure};

/// The conditions that report a problem or pending work when they are `True`.
const ABNORMAL: [&str; 6] =
    ["Reconciling", "Retiring", "Stalled", "LossDetected", "VolumesInBin", "Tripped"];

pub fn is_healthy(condition: &Condition) -> bool {
    (condition.status == ConditionStatus::True) != ABNORMAL.contains(&condition.type_.as_str())
}

pub fn reasons(kind: &str, name: &str, object: &Value, is_hurt: bool, reader: &Reader) -> String {
    let status = &object["status"];
    let state = status["state"].as_str().map_or_else(String::new, |state| format!(": {state}"));
    let mut text = format!("{kind} {name}{state}\n");
    let conditions: Vec<Condition> =
        serde_json::from_value(status["conditions"].clone()).unwrap_or_default();
    if conditions.is_empty() {
        return text
            + "The operator has not processed this object yet. Check that it is running: kubectl \
             get pods -n reprieve-system\n";
    }
    let mut shown: Vec<&str> = vec![];
    // The gates of an ended request keep their last values, which no longer call for any action.
    let ended = kind == "DeletionRequest" && !status["completionTime"].is_null();
    for condition in &conditions {
        // Skip gates that only wait for an earlier gate, and repeated messages.
        if is_healthy(condition)
            // The verdict follows with its command.
            || condition.type_ == "Serving"
            || ended && condition.type_ != "Succeeded"
            || condition.reason == "WaitingForEarlierGate"
            || shown.contains(&&*condition.message)
        {
            continue;
        }
        shown.push(&condition.message);
        let Condition { type_, status, reason, message, .. } = condition;
        let since = reader.time(condition.last_transition_time);
        text += &format!("\n{type_} is {status:?} since {since}: {reason}\n{message}\n");
        let known = Reason::ALL.iter().find(|known| known.as_str() == reason);
        if let Some(remedy) = known.and_then(|reason| reason.remedy()) {
            text += &format!("What to do: {}\n", remedy);
        }
    }
    let mut has_entries = false;
    for (title, field) in [("Failure", "failures"), ("Notice", "notices")] {
        let all: Vec<RestoreFailure> =
            serde_json::from_value(status[field].clone()).unwrap_or_default();
        for entry in &all {
            let subject = entry.object.as_ref().unwrap_or(&entry.site);
            text += &format!("\n{title} for {subject}: {}\n{}\n", entry.reason, entry.in_words());
            has_entries = true;
        }
    }
    if shown.is_empty() && !has_entries && !is_hurt {
        text += "No problems found.\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn shows_each_problem_once_with_its_fix() {
        let condition = |type_: &str, status: &str, reason: &str, message: &str| json!({"type": type_, "status": status, "reason": reason, "message": message, "lastTransitionTime": "2026-12-21T09:00:00Z"});
        let object = json!({"status": {"state": "Degraded", "conditions": [
            condition("Ready", "False", "NamespaceLost", "namespace acme was deleted"),
            condition("Stalled", "True", "NamespaceLost", "namespace acme was deleted"),
            condition("BackupScheduled", "True", "Ready", "@daily"),
        ]}});
        let reader = Reader::for_test("2026-12-21T12:00:00Z", None);
        let text = reasons("Site", "acme", &object, false, &reader);
        let fix = Reason::NamespaceLost.remedy().unwrap();
        for fact in ["acme: Degraded", "09:00 UTC", "NamespaceLost", "namespace acme", fix] {
            assert_eq!(text.matches(fact).count(), 1, "{fact}: {text}");
        }
        assert!(!text.contains("BackupScheduled"), "{text}");
        let healthy = json!({"status": {"conditions": [condition("Ready", "True", "Ready", "")]}});
        let text = reasons("Site", "acme", &healthy, false, &reader);
        assert!(text.lines().count() == 2 && !text.contains("Ready"), "{text}");
    }

    #[test]
    fn shows_notices_and_only_the_outcome_of_an_ended_request() {
        let time = "2026-12-21T09:00:00Z";
        let condition = |type_: &str, status: &str, reason: &str| json!({"type": type_, "status": status, "reason": reason, "message": reason, "lastTransitionTime": time});
        let reader = Reader::for_test("2026-12-21T12:00:00Z", None);
        let request = json!({"status": {"completionTime": time, "conditions": [
            condition("RetentionElapsed", "False", "WindowRunning"),
            condition("Succeeded", "False", "CancelledByUser"),
        ]}});
        let text = reasons("DeletionRequest", "one", &request, false, &reader);
        assert!(text.contains("CancelledByUser") && !text.contains("WindowRunning"), "{text}");
        let restore = json!({"status": {
            "conditions": [condition("Succeeded", "True", "Verified")],
            "notices": [{"site": "acme", "reason": "PolicyNotRestored", "message": "weaker"}],
        }});
        let text = reasons("Restore", "fleet", &restore, false, &reader);
        assert!(text.contains("acme: PolicyNotRestored") && text.ends_with("weaker\n"), "{text}");
    }
}
