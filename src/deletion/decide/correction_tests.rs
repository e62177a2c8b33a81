//! Tests the requests that a sync applies: corrected ones, several at once, and those of another cluster.

use kube::ResourceExt;

use crate::deletion::facts::{Facts, OpenRequest};
use crate::deletion::tests::fixtures::{
    approve, at, facts, other, plan_digest, reason, state, step,
};
use crate::kinds::{ConditionType, RequestState, TargetKind, names};

fn set_id(facts: &mut Facts, id: &str) {
    facts.request.spec.target.ids = vec![id.to_owned()];
    *facts.request.metadata.generation.get_or_insert(1) += 1;
}

#[test]
fn a_corrected_request_starts_anew_without_its_approvals() {
    let mut facts = facts(&["a"]);
    step(&mut facts, at(0));
    let first = plan_digest(&facts);
    approve(&mut facts, "ann", &first);
    set_id(&mut facts, "typo");
    for time in [1, 2] {
        assert_eq!(state(&step(&mut facts, at(time))), RequestState::Refused);
    }

    facts.request.metadata.finalizers = None;
    set_id(&mut facts, "site-a");
    assert_eq!(state(&step(&mut facts, at(3))), RequestState::Planning);
    let planned = step(&mut facts, at(4));

    assert_eq!(state(&planned), RequestState::AwaitingApproval);
    assert_eq!((planned.status.corrections, planned.status.completion_time), (Some(1), None));
    assert_eq!(reason(&planned.status, ConditionType::Stalled), "");
    assert!(planned.status.approvals.is_empty() && plan_digest(&facts) != first);
}

#[test]
fn a_rejected_request_stays_ended() {
    let mut facts = facts(&["a"]);
    let rejection = format!("{}ann", names::REJECTION_PREFIX);
    facts.request.annotations_mut().insert(rejection.clone(), "digest ann".to_owned());
    step(&mut facts, at(0));

    facts.request.annotations_mut().remove(&rejection);
    set_id(&mut facts, "site-a");
    assert_eq!(state(&step(&mut facts, at(1))), RequestState::Refused);
}

#[test]
fn only_a_request_that_stays_refuses_another() {
    for (has_plan, is_ending, expected) in [
        (true, false, RequestState::Refused),
        (false, false, RequestState::Planning),
        (true, true, RequestState::Planning),
    ] {
        let mut facts = facts(&["a"]);
        let older = other("older", at(-1), TargetKind::Site, &["site-a", "typo"]);
        facts.others = vec![OpenRequest { has_plan, is_ending, ..older }];
        assert_eq!(state(&step(&mut facts, at(0))), expected, "{has_plan} {is_ending}");

        facts.others.clear();
        let is_planned = state(&step(&mut facts, at(1))) == RequestState::AwaitingApproval;
        assert_eq!(is_planned, expected == RequestState::Planning);
    }
}

#[test]
fn a_request_of_another_cluster_does_nothing() {
    for (elsewhere, cancel, expected) in [
        (RequestState::Completed, false, "HandledElsewhere"),
        (RequestState::Cancelled, true, "HandledElsewhere"),
        (RequestState::Held, false, "HandledElsewhere"),
        (RequestState::Held, true, "CancelledByUser"),
    ] {
        let mut facts = Facts { state_elsewhere: Some(elsewhere), ..facts(&["a"]) };
        facts.request.spec.cancel = cancel;
        let decision = step(&mut facts, at(0));

        assert_eq!(reason(&decision.status, ConditionType::Succeeded), expected);
        assert_eq!(reason(&decision.status, ConditionType::Stalled), "");
        assert!(decision.effects.is_empty() && decision.status.plan.is_none());
    }
}
