//! Tests that a draft is planned but has no effect until the requester confirms it.

use crate::deletion::facts::{Facts, OpenRequest};
use crate::deletion::plan::scope;
use crate::deletion::tests::fixtures::{
    approve, at, facts, other, plan_digest, policy, reason, state, step,
};
use crate::kinds::{ConditionType, Reason, RequestState, TargetKind};

fn planned_draft() -> Facts {
    let mut facts = facts(&["a"]);
    facts.request.spec.draft = true;
    let decision = step(&mut facts, at(0));
    assert_eq!(state(&decision), RequestState::AwaitingApproval);
    assert_eq!(reason(&decision.status, ConditionType::Approved), "NotConfirmed");
    facts
}

fn approve_all(facts: &mut Facts) {
    let digest = plan_digest(facts);
    approve(facts, "ann", &digest);
    approve(facts, "bob", &digest);
}

#[test]
fn a_confirmed_draft_keeps_its_digest_and_can_be_approved() {
    let mut facts = planned_draft();
    let shown = plan_digest(&facts);
    facts.request.spec.draft = false;
    let decision = step(&mut facts, at(5));
    assert_eq!(reason(&decision.status, ConditionType::Approved), "AwaitingApprovals");
    assert_eq!(plan_digest(&facts), shown);
    approve_all(&mut facts);
    assert_eq!(state(&step(&mut facts, at(6))), RequestState::Held);
}

#[test]
fn approvals_of_a_draft_never_count() {
    let mut facts = planned_draft();
    approve_all(&mut facts);
    for (draft, time) in [(true, 1), (true, 2), (false, 3), (false, 4)] {
        facts.request.spec.draft = draft;
        let decision = step(&mut facts, at(time));
        assert_eq!(state(&decision), RequestState::AwaitingApproval);
        assert!(decision.status.approvals.is_empty());
    }
}

#[test]
fn only_an_unconfirmed_draft_expires_early() {
    for (expiry, limit) in [(86_400, 900), (120, 120)] {
        let mut facts = planned_draft();
        policy(&mut facts).quorum.expires_after_seconds = expiry;
        // The plan changes here, which must not extend the time.
        facts.site_mut("a").site.spec.tenant.name = "Renamed".into();
        assert_eq!(state(&step(&mut facts, at(limit - 1))), RequestState::AwaitingApproval);

        let mut confirmed = facts.clone();
        confirmed.request.spec.draft = false;
        for time in [limit + 60, limit + 60 + expiry - 1] {
            assert_eq!(state(&step(&mut confirmed, at(time))), RequestState::AwaitingApproval);
        }
        let decision = step(&mut facts, at(limit));
        assert_eq!(state(&decision), RequestState::Expired);
        assert!(decision.events.iter().all(|note| !note.warning));
    }
}

#[test]
fn an_old_draft_does_not_displace_a_confirmed_request() {
    let request = |created, just_confirmed: bool| OpenRequest {
        has_plan: !just_confirmed,
        ..other("o", at(created), TargetKind::Site, &["site-a"])
    };
    let draft = planned_draft();
    let mut confirmed = draft.clone();
    confirmed.request.spec.draft = false;
    let mut ordinary = facts(&["a"]);
    step(&mut ordinary, at(0));
    for (own, rival, refused) in [
        (&draft, request(1, false), true),
        (&confirmed, request(1, false), true),
        (&ordinary, request(-1, true), false),
        // Of two drafts that are confirmed at the same time, exactly one remains.
        (&confirmed, request(-1, true), true),
        (&confirmed, request(1, true), false),
    ] {
        let facts = Facts { others: vec![rival.clone()], ..own.clone() };
        let reason = scope(&facts).err().map(|refusal| refusal.reason);
        let expected = if rival.has_plan { Reason::InOtherRequest } else { Reason::Progressing };
        assert_eq!(reason, refused.then_some(expected), "{rival:?}");
    }
}
