//! Why an object is in its state, and what to do: its conditions with the remedies of their reasons.

use serde_json::Value;

use super::reader::Reader;
use crate::api::{Condition, ConditionStatus, Reason};

/// Conditions that say something when they are `True`.
const ABNORMAL: [&str; 3] = ["Reconciling", "Stalled", "LossDetected"];

pub fn reasons(kind: &str, name: &str, object: &Value, reader: &Reader) -> String {
    let status = &object["status"];
    let state = status["state"].as_str().map_or_else(String::new, |state| format!(": {state}"));
    let mut text = format!("{kind} {name}{state}\n");
    let conditions: Vec<Condition> =
        serde_json::from_value(status["conditions"].clone()).unwrap_or_default();
    if conditions.is_empty() {
        return text + "The operator has not seen it yet: kubectl get pods -n reprieve-system\n";
    }
    let mut said: Vec<&str> = vec![];
    for condition in &conditions {
        let abnormal = ABNORMAL.contains(&condition.type_.as_str());
        let fine = (condition.status == ConditionStatus::True) != abnormal;
        // A gate behind a closed one, and the same told again.
        if fine
            || condition.reason == "WaitingForEarlierGate"
            || said.contains(&&*condition.message)
        {
            continue;
        }
        said.push(&condition.message);
        let Condition { type_, status, reason, message, .. } = condition;
        let since = reader.time(condition.last_transition_time);
        text += &format!("\n{type_} is {status:?} since {since}: {reason}\n{message}\n");
        let known = Reason::ALL.iter().find(|known| known.as_str() == reason);
        if let Some(remedy) = known.and_then(|reason| reason.remedy()) {
            text += &format!("What to do: {remedy}\n");
        }
    }
    if said.is_empty() {
        text += "Everything is as it should be.\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_is_wrong_comes_with_a_remedy_and_is_said_once() {
        let condition = |type_: &str, status: &str, reason: &str, message: &str| json!({"type": type_, "status": status, "reason": reason, "message": message, "lastTransitionTime": "2026-12-21T09:00:00Z"});
        let object = json!({"status": {"state": "Degraded", "conditions": [
            condition("Ready", "False", "NamespaceLost", "namespace acme is gone"),
            condition("Stalled", "True", "NamespaceLost", "namespace acme is gone"),
            condition("BackupScheduled", "True", "Ready", "@daily"),
        ]}});
        let reader = Reader::of_test("2026-12-21T12:00:00Z", None);
        let expected = "\
Site acme: Degraded

Ready is False since 10:00 (09:00 UTC): NamespaceLost
namespace acme is gone
What to do: Run the command in the message: it restores the site.
";
        assert_eq!(reasons("Site", "acme", &object, &reader), expected);
        let fine = json!({"status": {"conditions": [condition("Ready", "True", "Ready", "")]}});
        assert!(reasons("Site", "acme", &fine, &reader).ends_with("as it should be.\n"));
    }
}
