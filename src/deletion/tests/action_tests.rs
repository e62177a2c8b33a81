//! Requests with a date, and with the actions `Release` and `Erase`.

use serde_json::json;

use super::fixtures::{
    add, approve, at, facts, plan_digest, policy, request_for, site, state, step,
};
use crate::cluster::ObjectVersion;
use crate::deletion::decide::decision::Effect;
use crate::deletion::facts::Facts;
use crate::deletion::facts::purge_ledger::{Ledger, read};
use crate::kinds::{LegalHold, RequestAction, RequestState, TargetKind};
use crate::store::erasure::PurgedSite;
use crate::store::fixtures::purge;

const DAY: i64 = 86_400;

/// Plans the request at time 0, and returns its state after these users have approved it.
fn approved_by(facts: &mut Facts, users: &[&str]) -> RequestState {
    step(facts, at(0));
    let digest = plan_digest(facts);
    users.iter().for_each(|user| approve(facts, user, &digest));
    state(&step(facts, at(1)))
}

#[test]
fn the_digest_covers_the_date_and_the_action_only_if_they_are_set() {
    let digest = |action, date: Option<i64>| {
        let mut facts = facts(&["a"]);
        (facts.request.spec.action, facts.request.spec.not_before_time) = (action, date.map(at));
        let head = json!(step(&mut facts, at(0)).status.plan.unwrap().head);
        (plan_digest(&facts), head.get("action").is_some() || head.get("notBeforeTime").is_some())
    };
    let plain = digest(None, None);
    assert!(!plain.1);
    assert_eq!(digest(Some(RequestAction::Delete), None), plain);
    assert_ne!(digest(None, Some(DAY)).0, plain.0);
    assert_ne!(digest(None, Some(DAY)).0, digest(None, Some(DAY + 1)).0);
    assert_ne!(digest(Some(RequestAction::Release), None).0, plain.0);
}

#[test]
fn only_an_approved_request_waits_for_its_date() {
    for (users, waiting) in
        [(&["ann", "bob"][..], RequestState::Approved), (&["ann"], RequestState::Expired)]
    {
        let mut facts = facts(&["a"]);
        facts.request.spec.not_before_time = Some(at(90 * DAY));
        approved_by(&mut facts, users);
        let decision = step(&mut facts, at(90 * DAY - 61));
        assert_eq!((state(&decision), decision.effects), (waiting, vec![]));
        assert_eq!(
            state(&step(&mut facts, at(90 * DAY - 60))) == RequestState::Held,
            users.len() == 2
        );
    }
}

#[test]
fn a_release_needs_the_guard_and_stops_for_a_cancel_or_a_legal_hold() {
    type Change = fn(&mut Facts);
    let hold: Change =
        |it| it.site_mut("a").site.spec.legal_hold = Some(LegalHold { reason: "case".into() });
    let changes: [(Change, RequestState, bool); 4] = [
        (|_| {}, RequestState::Held, true),
        (|it| it.guard.problems.push("missing".into()), RequestState::Held, false),
        (|it| it.request.spec.cancel = true, RequestState::Cancelled, false),
        (hold, RequestState::Cancelled, false),
    ];
    for (change, expected, acts) in changes {
        let mut facts = facts(&["a"]);
        facts.request.spec.action = Some(RequestAction::Release);
        assert_eq!(approved_by(&mut facts, &["ann", "bob"]), RequestState::Held);
        change(&mut facts);
        assert_eq!(step(&mut facts, at(2)).effects, [], "the start is recorded first");
        let decision = step(&mut facts, at(3));
        assert_eq!(
            (state(&decision), decision.effects.iter().any(Effect::deletes)),
            (expected, acts)
        );
        hold(&mut facts);
        assert!(!step(&mut facts, at(4)).effects.iter().any(Effect::deletes));
    }
}

#[test]
fn an_erasure_is_ordered_only_while_the_site_stays_purged() {
    type Change = fn(&mut Facts);
    fn purged(facts: &mut Facts) -> &mut PurgedSite {
        facts.purged.get_mut("site-a").unwrap()
    }
    fn write_ledger(facts: &mut Facts, text: &str) {
        facts.rolling.ledger = Ledger::Read(ObjectVersion::of(&facts.request), read(text).unwrap());
    }
    fn use_up_limit(facts: &mut Facts, uid: &str, time: i64) {
        policy(facts).blast_radius.rolling.max_entities = 1;
        write_ledger(facts, &format!("{} Site {uid} other other", at(time)));
    }
    let changes: [(Change, bool); 11] = [
        (|it| use_up_limit(it, "erase:x", 0), false),
        (|it| use_up_limit(it, "erase:x", -2 * DAY), true),
        (|it| use_up_limit(it, "purged", 0), true),
        (|it| it.rolling.ledger = Ledger::Unreadable("damaged".into()), false),
        (|_| {}, true),
        (|it| it.request.spec.cancel = true, false),
        (|it| policy(it).retention.minimum_seconds = 1000, false),
        (|it| add(it, site("a")), false),
        (|it| purged(it).doubt = Some("restored".into()), false),
        (|it| purged(it).legal_hold = Some("case".into()), false),
        (|it| purged(it).purge.uid = "purged-again".into(), false),
    ];
    for (index, (change, orders)) in changes.into_iter().enumerate() {
        let mut facts =
            request_for(TargetKind::Site, &["site-a"], json!({"spec": {"action": "Erase"}}));
        let purge = crate::store::Purge { id: "site-a".into(), ..purge("u", "leaving") };
        let (doubt, legal_hold, tenant) = (None, None, "Acme".to_owned());
        let site = PurgedSite {
            purge,
            doubt,
            legal_hold,
            tenant,
            backups: 2,
            earlier: Default::default(),
            files: 4,
            order: None,
            erasure: None,
        };
        facts.purged.insert("site-a".into(), site);
        assert_eq!(approved_by(&mut facts, &["ann", "bob"]), RequestState::AwaitingApproval);
        assert_eq!(approved_by(&mut facts, &["eve"]), RequestState::Held);
        for time in [2, 3, 61] {
            assert_eq!(step(&mut facts, at(time)).effects, [], "the window has not passed");
        }
        write_ledger(&mut facts, "");
        change(&mut facts);
        let mut effects = vec![];
        for time in 62..65 {
            effects.extend(step(&mut facts, at(time)).effects);
            if let Some(Effect::Reserve { text, .. }) = effects.last() {
                write_ledger(&mut facts, text);
            }
        }
        assert_eq!(
            effects.iter().any(|it| matches!(it, Effect::OrderErasure(..))),
            orders,
            "{index}"
        );
        assert_eq!(facts.request.status.unwrap().approvals.len(), 3, "{index}");
    }
}
