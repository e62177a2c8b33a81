//! The terms of a DeletionRequest: everything besides its targets that a requester confirms and an
//! approver agrees to.

use crate::kinds::format::{duration, quoted};
use crate::kinds::{DeletionRequest, RequestAction};

/// Enough for the longest field with every character escaped, so nothing is cut off.
const MAX_TEXT: usize = 16_384;

/// Renders one line for each term. Returns an empty string if the request has no plan.
pub fn terms(request: &DeletionRequest) -> String {
    let Some(status) = &request.status else { return String::new() };
    let Some(plan) = &status.plan else { return String::new() };
    let Some(head) = &plan.head else { return String::new() };
    let spec = &request.spec;
    let text = |text: &str| quoted(text, MAX_TEXT);
    let optional = |value: Option<&str>| value.map_or_else(|| "none".to_owned(), text);
    let list = |all: Vec<String>| if all.is_empty() { "none".to_owned() } else { all.join(", ") };

    let mut window = duration(head.retention_seconds);
    let default = head.policy.retention.default_seconds;
    if default != head.retention_seconds {
        window += &format!(" (the policy's default is {})", duration(default));
    }
    let mut alerts = list(spec.expected_alerts.iter().map(|name| text(name)).collect());
    if !spec.expected_alerts.is_empty() {
        alerts += " (will not cancel the deletion)";
    }
    let mut lines = vec![
        ("Override", optional(spec.r#override.as_ref().map(|o| o.justification.as_str()))),
        ("Retention window", window),
        ("Expected alerts", alerts),
        ("Ticket", optional(spec.ticket.as_deref())),
        ("Message to tenants", optional(spec.tenant_message.as_deref())),
    ];
    // The plan says what the operator will do.
    match head.action.unwrap_or_default() {
        RequestAction::Delete if spec.r#move => {
            lines.retain(|(label, _)| *label != "Message to tenants");
            let action =
                "move to another cluster; once the Site has stopped, no alert starts it here again";
            lines.insert(0, ("Action", action.to_owned()));
        }
        RequestAction::Delete => {}
        RequestAction::Release => {
            lines.retain(|(label, _)| *label == "Ticket" || *label == "Override");
            lines.insert(
                0,
                (
                    "Action",
                    "release from Reprieve; the namespaces and their objects stay".to_owned(),
                ),
            );
        }
        RequestAction::Erase => {
            lines.retain(|(label, _)| *label != "Message to tenants");
            lines.insert(
                0,
                ("Action", "erase all backups; these Sites can never be restored".to_owned()),
            );
        }
    }
    lines.extend(head.not_before_time.map(|date| ("Not before", date.to_string())));
    let delay = |time| format!("not before {time}, because of the policy's blastRadius.rolling");
    lines.extend(plan.last_purge_time.map(|time| ("Last purge", delay(time))));
    let limit = head.policy.blast_radius.max_entities;
    if head.max_entities > limit {
        let raised = format!("{} (the policy's default is {limit})", head.max_entities);
        lines.insert(1, ("Entity limit", raised));
    }
    if let Some(required) = status.approvals_required {
        let current = status.approvals.iter().filter(|a| plan.digest.as_ref() == Some(&a.digest));
        let users: Vec<String> = current.map(|approval| text(&approval.user)).collect();
        let by = if users.is_empty() { String::new() } else { format!(": {}", users.join(", ")) };
        lines.push(("Approvals", format!("{} of {required}{by}", users.len())));
    }
    let line = |(label, value): &(&str, String)| format!("{:20}{value}\n", format!("{label}:"));
    lines.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::DeletionPolicySpec;
    use serde_json::{Value, json};

    fn request(mut spec: Value, retention: i64, limit: i64) -> DeletionRequest {
        spec["target"] = json!({"kind": "Site", "ids": ["site-1"]});
        spec["reason"] = json!("contract ended");
        let approval = |user: &str, digest: &str| json!({"user": user, "digest": digest, "time": "2026-12-21T09:00:00Z"});
        let head = json!({
            "requestUid": "r", "retentionSeconds": retention, "maxEntities": limit,
            "policyName": "default", "guard": "g", "policy": DeletionPolicySpec::built_in(),
        });
        serde_json::from_value(json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest", "metadata": {"name": "one"},
            "spec": spec,
            "status": {
                "plan": {"digest": "new", "head": head}, "approvalsRequired": 3,
                "approvals": [approval("dave", "old"), approval("bob", "new")],
            },
        }))
        .expect("a request")
    }

    #[test]
    fn shows_every_deviation_from_the_policy() {
        let spec = json!({
            "override": {"justification": "region closes"}, "expectedAlerts": ["SiteDown"],
            "ticket": "OPS-99", "tenantMessage": "Goodbye\n\u{1b}[2J",
        });
        let text = terms(&request(spec, 10, 11));
        let expected: [&[&str]; 7] = [
            &["region closes"],
            &["11", "10"],
            &["10 seconds", "3 days"],
            &["SiteDown"],
            &["OPS-99"],
            &[r#""Goodbye\n\u{1b}[2J""#],
            &["1 of 3", "bob"],
        ];
        assert_eq!(text.lines().count(), expected.len(), "{text}");
        for (line, facts) in text.lines().zip(expected) {
            assert!(facts.iter().all(|fact| line.contains(fact)), "{facts:?}: {line}");
        }
        assert!(!text.contains("dave"), "{text}");
    }

    #[test]
    fn does_not_flag_defaults_or_truncate_text() {
        let long = "x".repeat(1024);
        let text = terms(&request(json!({"override": {"justification": long}}), 259_200, 10));
        assert!(text.contains(&long) && !text.contains("default"), "{text}");
    }
}
