//! Table tests for the states before the quorum, for approvals, and for ending a request.

use serde_json::json;

use super::*;
use crate::deletion::tests::fixtures::*;

fn awaiting(sites: &[&str]) -> Facts {
    let mut facts = facts(sites);
    let decision = step(&mut facts, at(0));
    assert_eq!(state(&decision), RequestState::AwaitingApproval);
    assert_eq!(decision.effects, []);
    facts
}

#[track_caller]
fn assert_in_order(message: &str, parts: &[&str]) {
    let mut rest = message;
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else {
            panic!("{part:?} is missing or out of order in: {message}");
        };
        rest = after;
    }
}

fn users(decision: &Decision) -> Vec<&str> {
    decision.status.approvals.iter().map(|a| a.user.as_str()).collect()
}

/// Returns a request that awaits approval, one that is held and one that is purging. Approvals must
/// behave the same in all three.
fn at_each_state() -> Vec<Facts> {
    let mut all = vec![awaiting(&["a"])];
    for state in [RequestState::Held, RequestState::Purging] {
        let mut gated = Gated::new(&["a"]);
        gated.state = state;
        gated.approvals.clear();
        all.push(gated.into_facts());
    }
    all
}

#[test]
fn adds_the_finalizer_before_any_other_effect() {
    let mut facts = facts(&["a"]);
    facts.request.metadata.finalizers = None;
    assert_eq!(decide(&facts, at(0)).effects, [Effect::AddFinalizer]);
    // A removed finalizer is added again before any other effect.
    let mut facts = Gated::new(&["a"]).into_facts();
    facts.request.metadata.finalizers = None;
    let decision = decide(&facts, at(1000));
    assert_eq!(decision.effects, [Effect::AddFinalizer]);
    assert_eq!(
        Some(crate::kinds::DeletionRequestStatus { overview: None, ..decision.status }),
        facts.request.status
    );
}

#[test]
fn a_dry_run_reports_the_plan_without_effects() {
    let mut facts = facts(&["a", "b"]);
    let decision = step(&mut facts, at(0));
    assert_eq!(decision.effects, []);
    let status = &decision.status;
    assert_eq!(status.plan.as_ref().unwrap().entities.len(), 2);
    assert_eq!(status.approvals_required, Some(2));
    assert_eq!(reason(status, ConditionType::Approved), "AwaitingApprovals");
    assert_eq!(decision.events[0].reason, Reason::Planned);
    assert_in_order(&decision.events[0].note, &["2 Sites", "2 namespaces", "2 Apps"]);
    assert!(step(&mut facts, at(10)).events.is_empty(), "events are emitted once");
}

/// An ID may belong to the wrong tenant, and readers copy the command without reading to the end.
#[test]
fn messages_name_tenants_and_retention_before_the_digest() {
    let names: Vec<String> = (0..7).map(|i| format!("s{i}")).collect();
    let mut facts = facts(&names);
    facts.request.spec.retention_seconds = Some(90);
    let tenant = &mut facts.site_mut("s1").site.spec.tenant.name;
    "Evil\n\u{202e}: kubectl delete site s2".clone_into(tenant);
    let decision = step(&mut facts, at(0));
    let digest = plan_digest(&facts);
    let tenants = concat!(
        r#"Tenant s0 (s0), "Evil\n\u{202e}: kubectl delete site s2" (s1), Tenant s2 (s2), "#,
        "Tenant s3 (s3), Tenant s4 (s4)",
    );
    let retention = "1 minute 30 seconds";
    let planned = &decision.events[0].note;
    assert_in_order(planned, &["7 Sites", "7 namespaces", "7 Apps", tenants, retention, &digest]);
    assert!(!planned.contains("0 objects"), "uncounted is not zero: {planned}");
    let approved = &decision.status.conditions.get(ConditionType::Approved).unwrap().message;
    assert_in_order(approved, &[tenants, retention, "0 of 2", "kubectl annotate", &digest]);
    let summary = decision.status.message.as_ref().unwrap();
    assert_in_order(summary, &[tenants, retention, "0 of 2"]);
    assert!(!summary.contains("kubectl annotate"), "{summary}");
    for message in [approved, summary] {
        assert!(message.starts_with(tenants) && !message.contains("Tenant s5"), "{message}");
    }
}

#[test]
fn an_ended_request_does_not_prompt_for_approval() {
    type Change = fn(&mut Facts);
    let table: [(Change, &str); 3] = [
        (|f| f.request.spec.retention_seconds = Some(5), "refused"),
        (|f| f.api_time = at(100_000), "expired"),
        (|f| f.request.spec.cancel = true, "cancelled"),
    ];
    for (change, state) in table {
        let mut facts = facts(&["a"]);
        if state != "refused" {
            step(&mut facts, at(0));
        }
        change(&mut facts);
        let now = facts.api_time;
        let status = step(&mut facts, now).status;
        assert!(status.has_ended(), "{state}");
        let approved = status.conditions.get(ConditionType::Approved).unwrap();
        let message = &approved.message;
        assert!(message.contains(state) && !message.contains("kubectl"), "{message}");
        assert_eq!(approved.status, ConditionStatus::False);
    }
}

#[test]
fn a_quorum_leads_to_the_hold() {
    let mut facts = awaiting(&["a"]);
    let digest = plan_digest(&facts);
    approve(&mut facts, "ann", &digest);
    let decision = step(&mut facts, at(10));
    assert_eq!(state(&decision), RequestState::AwaitingApproval);
    approve(&mut facts, "bob", &digest);
    let decision = step(&mut facts, at(20));
    assert_eq!(state(&decision), RequestState::Held);
    assert_eq!(users(&decision), ["ann", "bob"]);
    assert_eq!(decision.effects, []);
}

/// A hold is an outage, so it must not start if the purge never could.
#[test]
fn does_not_hold_without_a_usable_alerts_configuration() {
    let mut facts = awaiting(&["a"]);
    policy(&mut facts).environment = crate::kinds::Environment::Production;
    policy(&mut facts).alerts = None;
    let approved = |facts: &mut Facts, now| {
        step(facts, now);
        let digest = plan_digest(facts);
        approve(facts, "ann", &digest);
        approve(facts, "bob", &digest);
        step(facts, now)
    };
    let decision = approved(&mut facts, at(10));
    // Approvers are not prompted again.
    assert_eq!(state(&decision), RequestState::Approved);
    let message = decision.status.message.unwrap();
    assert!(message.contains("spec.alerts"), "{message}");
    assert!(!message.contains("recreate"), "{message}");
    let late = step(&mut facts.clone(), at(10_000_000));
    assert_eq!(state(&late), RequestState::Expired);
    assert!(late.status.message.unwrap().contains("spec.alerts"));
    policy(&mut facts).alerts = Some(alerts(json!({"matchers": ["team=~\"a(\""]})));
    let decision = approved(&mut facts, at(15));
    assert_eq!(state(&decision), RequestState::Approved);
    let message = decision.status.message.unwrap();
    assert!(message.contains("spec.alerts.matchers"), "{message}");
    policy(&mut facts).alerts = Some(alerts(json!({})));
    assert_eq!(state(&approved(&mut facts, at(20))), RequestState::Held);
}

#[test]
fn recorded_approvals_survive_the_removal_of_their_annotations() {
    let mut facts = awaiting(&["a"]);
    let digest = plan_digest(&facts);
    for user in ["ann", "bob"] {
        approve(&mut facts, user, &digest);
        step(&mut facts, at(10));
        let approval = |key: &String| key.starts_with(names::APPROVAL_PREFIX);
        facts.request.annotations_mut().retain(|key, _| !approval(key));
    }
    assert_eq!(state(&step(&mut facts, at(20))), RequestState::Held);
}

#[test]
fn ignores_invalid_and_duplicate_approvals() {
    for facts in at_each_state() {
        let digest = plan_digest(&facts);
        let good = format!("{digest} ann");
        let table = [
            (good.as_str(), vec!["ann"]),
            (&format!("{digest} rita"), vec![]),
            (&format!("{digest} system:serviceaccount:a:b"), vec![]),
            (&format!("{digest} "), vec![]),
            (&digest, vec![]),
            ("sha256:0123 ann", vec![]),
            ("ann", vec![]),
            ("", vec![]),
            (&format!(" {digest} ann"), vec![]),
            (&format!("{digest}x ann"), vec![]),
        ];
        for (value, expected) in table {
            let mut facts = facts.clone();
            annotate(&mut facts, "approval.reprieve.dev/x", value);
            assert_eq!(users(&decide(&facts, facts.api_time)), expected, "{value:?}");
        }
        let mut twice = facts.clone();
        annotate(&mut twice, "approval.reprieve.dev/x", &good);
        annotate(&mut twice, "approval.reprieve.dev/y", &good);
        assert_eq!(users(&decide(&twice, twice.api_time)), ["ann"]);
    }
}

/// Before and after the quorum, the status names the ignored approver and the required pattern.
#[test]
fn reports_an_approver_who_does_not_match_the_pattern() {
    for mut facts in at_each_state() {
        policy(&mut facts).quorum.approver_pattern = Some("ann|b.*".to_owned());
        // Plan again, because the policy is part of the digest until the quorum.
        let now = facts.api_time;
        step(&mut facts, now);
        let digest = plan_digest(&facts);
        approve(&mut facts, "eve", &digest);
        let decision = step(&mut facts, now);
        assert_eq!(users(&decision), [""; 0]);
        let message = &decision.status.conditions.get(ConditionType::Approved).unwrap().message;
        let ignored = decision.events.iter().find(|n| n.reason == Reason::ApprovalIgnored).unwrap();
        assert_in_order(&ignored.note, &["\"eve\"", "quorum.approverPattern", "ann|b.*"]);
        assert_in_order(message, &["ann|b.*", "kubectl annotate", &ignored.note]);
    }
}

#[test]
fn ignores_approvals_of_another_request() {
    let mut facts = awaiting(&["a"]);
    let mut other = facts.clone();
    other.request.metadata.uid = Some("other".into());
    other.request.status = None;
    step(&mut other, at(0));
    assert_ne!(plan_digest(&other), plan_digest(&facts), "the digest must depend on the request");
    for user in ["ann", "bob"] {
        approve(&mut facts, user, &plan_digest(&other));
    }
    let decision = step(&mut facts, at(1));
    assert_eq!(users(&decision), [""; 0]);
    assert!(decision.events.iter().any(|n| n.reason == Reason::ApprovalIgnored));
}

#[test]
fn ignores_new_approvals_while_the_guard_is_not_enforced() {
    for mut facts in at_each_state() {
        let digest = plan_digest(&facts);
        facts.guard.problems.push("reprieve-approvals is not installed".into());
        approve(&mut facts, "ann", &digest);
        approve(&mut facts, "bob", &digest);
        let decision = decide(&facts, facts.api_time);
        assert_eq!(users(&decision), [""; 0]);
        assert_ne!(state(&decision), RequestState::Planning);
    }
}

#[test]
fn a_broken_guard_prevents_the_hold() {
    let mut facts = awaiting(&["a"]);
    let digest = plan_digest(&facts);
    approve(&mut facts, "ann", &digest);
    step(&mut facts, at(1));
    approve(&mut facts, "bob", &digest);
    facts.guard.problems.push("gone".into());
    let decision = step(&mut facts, at(2));
    assert_eq!(state(&decision), RequestState::AwaitingApproval);
    assert_eq!(reason(&decision.status, ConditionType::GuardInPlace), "GuardMissing");
}

#[test]
fn a_changed_guard_invalidates_approvals_but_keeps_the_hold() {
    for mut facts in at_each_state() {
        let before = plan_digest(&facts);
        let was = facts.request.status.as_ref().unwrap().state;
        approve(&mut facts, "ann", &before);
        let now = facts.api_time;
        assert_eq!(users(&step(&mut facts, now)), ["ann"]);
        facts.guard.fingerprint = "g2".into();
        let decision = step(&mut facts, now);
        let after = plan_digest(&facts);
        assert_ne!(before, after);
        assert_eq!(users(&decision), [""; 0], "{was:?}");
        assert_eq!(decision.status.state, was);
        assert!(decision.effects.iter().all(|e| !matches!(e, Effect::Release { .. })));
        assert!(!matches!(decision.effects[..], [Effect::Purge(..), ..]));
        approve(&mut facts, "ann", &after);
        assert_eq!(users(&step(&mut facts, now)), ["ann"], "approved again");
    }
}

/// An attacker who disables the guard can predict its next fingerprint, and therefore the digest.
#[test]
fn ignores_approvals_of_a_predicted_digest() {
    for mut facts in at_each_state() {
        let now = facts.api_time;
        let mut future = facts.clone();
        future.guard.fingerprint = "g3".into();
        step(&mut future, now);
        let predicted = plan_digest(&future);
        for user in ["ann", "bob", "eve"] {
            approve(&mut facts, user, &predicted);
        }
        facts.guard.fingerprint = "g3".into();
        for _ in 0..3 {
            let decision = step(&mut facts, now);
            assert_eq!(users(&decision), [""; 0]);
        }
        let digest = plan_digest(&facts);
        assert_ne!(digest, predicted);
        approve(&mut facts, "ann", &digest);
        assert_eq!(users(&step(&mut facts, now)), ["ann"], "a real approval is valid");
        assert_eq!(plan_digest(&facts), digest);
    }
}

#[test]
fn approvals_survive_only_while_the_plan_is_unchanged() {
    let mut facts = awaiting(&["a"]);
    let digest = plan_digest(&facts);
    approve(&mut facts, "ann", &digest);
    step(&mut facts, at(1));
    facts.sites.get_mut("a").unwrap().claims.clear();
    let decision = step(&mut facts, at(2));
    assert_eq!((plan_digest(&facts), users(&decision)), (digest.clone(), vec!["ann"]));
    facts.sites.get_mut("a").unwrap().apps.push(app("a", "mail"));
    let decision = step(&mut facts, at(3));
    assert_ne!(plan_digest(&facts), digest);
    assert_eq!(users(&decision), [""; 0]);
    assert_eq!(decision.events[0].reason, Reason::PlanChanged);
    // Reverting the change does not revive the earlier approval.
    facts.sites.get_mut("a").unwrap().apps.pop();
    assert_eq!(users(&step(&mut facts, at(4))), [""; 0]);
}

#[test]
fn a_policy_that_changes_before_the_quorum_gives_a_new_plan() {
    let mut facts = awaiting(&["a"]);
    let digest = plan_digest(&facts);
    policy(&mut facts).quorum.approvals = 3;
    let decision = step(&mut facts, at(1));
    assert_ne!(plan_digest(&facts), digest);
    assert_eq!(decision.status.approvals_required, Some(3));
}

#[test]
fn expiry_counts_from_the_plan_to_the_quorum() {
    let mut facts = awaiting(&["a"]);
    assert_eq!(state(&step(&mut facts, at(86_399))), RequestState::AwaitingApproval);
    facts.sites.get_mut("a").unwrap().apps.clear();
    step(&mut facts, at(86_399));
    assert_eq!(state(&step(&mut facts, at(86_400))), RequestState::AwaitingApproval);
    let decision = step(&mut facts, at(86_399 + 86_400));
    assert_eq!(state(&decision), RequestState::Expired);
    assert_eq!(reason(&decision.status, ConditionType::Succeeded), "Expired");
    assert!(decision.status.conditions.is_true(ConditionType::Stalled));
}

#[test]
fn clock_skew_neither_expires_nor_timestamps_a_plan() {
    const YEARS: i64 = 10 * 365 * 86_400;
    let planned =
        |facts: &Facts| facts.request.status.as_ref().unwrap().plan.as_ref().unwrap().planned_time;
    for (now, api) in [(YEARS, 0), (-YEARS, 0), (0, YEARS), (0, -YEARS)] {
        let mut facts = facts(&["a"]);
        facts.api_time = at(api);
        facts.request.status = Some(decide(&facts, at(now)).status);
        assert_eq!(planned(&facts), None, "{now} {api}");
        assert_eq!(state(&step(&mut facts, at(10))), RequestState::AwaitingApproval);
        assert_eq!(planned(&facts), Some(at(10)), "the clocks agree again");
        facts.api_time = at(api);
        let decision = decide(&facts, at(now));
        assert_eq!(state(&decision), RequestState::AwaitingApproval, "{now} {api}");
        assert_eq!(decision.status.plan.unwrap().planned_time, Some(at(10)));
    }
}

#[test]
fn an_exceeded_limit_refuses_immediately() {
    let names: Vec<String> = (0..11).map(|i| format!("s{i}")).collect();
    let mut facts = facts(&names);
    let decision = step(&mut facts, at(0));
    assert_eq!(state(&decision), RequestState::Refused);
    assert_eq!(reason(&decision.status, ConditionType::Succeeded), "OverrideRequired");
}

/// Covers cancellation, deletion and rejection in every state before the hold.
#[test]
fn cancel_delete_and_reject_end_a_request_before_the_hold() {
    type Change = fn(&mut Facts);
    let table: &[(Change, RequestState, &str)] = &[
        (|f| f.request.spec.cancel = true, RequestState::Cancelled, "CancelledByUser"),
        (|f| terminate(&mut f.request.metadata), RequestState::Cancelled, "RequestDeleted"),
        (
            |f| annotate(f, "rejection.reprieve.dev/eve", "sha256:any eve"),
            RequestState::Refused,
            "Rejected",
        ),
    ];
    for (change, expected, why) in table {
        for planned in [false, true] {
            let mut facts = facts(&["a"]);
            if planned {
                step(&mut facts, at(0));
                let digest = plan_digest(&facts);
                approve(&mut facts, "ann", &digest);
                approve(&mut facts, "bob", &digest);
            }
            change(&mut facts);
            annotate(&mut facts, names::ANNOTATION_REJECTION_REASON, "not this one");
            let decision = step(&mut facts, at(1));
            assert_eq!(state(&decision), *expected, "{why}");
            assert_eq!(reason(&decision.status, ConditionType::Succeeded), *why);
            assert_eq!(decision.effects, [], "{why}");
            assert_eq!(decision.status.completion_time, Some(at(1)));
            if *why == "Rejected" {
                let rejection = &decision.status.rejections[0];
                assert_eq!(rejection.user, "eve");
                assert_eq!(rejection.reason.as_deref(), Some("not this one"));
            }
            // The finalizer is removed once, and nothing else happens afterwards.
            assert_eq!(step(&mut facts, at(2)).effects, [Effect::RemoveFinalizer]);
            facts.request.metadata.finalizers = None;
            let end = step(&mut facts, at(3));
            assert_eq!((end.effects, end.requeue, end.events), (vec![], None, vec![]));
        }
    }
}

#[test]
fn an_ended_request_only_removes_its_finalizer() {
    for ended in [
        RequestState::Completed,
        RequestState::Refused,
        RequestState::Expired,
        RequestState::Cancelled,
    ] {
        let mut facts = Gated::new(&["a"]).into_facts();
        facts.request.status.as_mut().unwrap().state = Some(ended);
        facts.request.spec.cancel = true;
        let decision = decide(&facts, at(1000));
        assert_eq!(decision.effects, [Effect::RemoveFinalizer]);
        assert_eq!(state(&decision), ended);
    }
}
