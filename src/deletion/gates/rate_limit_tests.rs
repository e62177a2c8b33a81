//! Tests the rolling limit: which entries count, for how long, and the effect of a lost ledger.

use serde_json::json;

use super::*;
use crate::deletion::decide::decide;
use crate::deletion::decide::decision::Effect;
use crate::deletion::facts::purge_ledger::{RollingFacts, read, trace};
use crate::deletion::gates::input::Verdict;
use crate::deletion::gates::token::permit;
use crate::deletion::tests::fixtures::*;
use crate::kinds::{ConditionType, DeletionRequest, TargetKind};

const DAY: i64 = 86_400;

fn entry(n: usize, time: i64) -> Entry {
    Entry {
        time: at(time),
        kind: TargetKind::Site,
        entity_uid: format!("e{n}"),
        request_uid: format!("r{}", n / 10),
        request: format!("request-{}", n / 10),
    }
}

/// A request for the Site `a` that only lacks its ledger entry. The ledger has these entries.
fn gated(entries: Vec<Entry>, most: i64, percent: i64, fleet: i64) -> Gated {
    let mut gated = Gated::new(&["a"]);
    let rolling = Rolling { window_seconds: DAY, max_entities: most, max_percent: percent };
    gated.head.policy.blast_radius.rolling = rolling.clone();
    policy(&mut gated.facts).blast_radius.rolling = rolling;
    gated.approved_by(&["ann", "bob"]);
    // `fleet` is the size before these purges.
    let gone = entries.iter().filter(|e| e.kind == TargetKind::Site).count() as i64;
    let fleet = fleet - gone;
    gated.facts.rolling = RollingFacts { ledger: Ledger::Read(ledger(1), entries), fleet };
    gated
}

fn gate(gated: &Gated) -> Verdict {
    gated.gate(ConditionType::WithinBlastRadius)
}

fn reserved_entries(gated: &Gated) -> Option<Vec<Entry>> {
    let input = gated.input();
    let reserved = reserve(&input, &gated.plan.entities[0])?;
    Some(read(&reserved.text).expect("the ledger parses"))
}

#[test]
fn enforces_the_absolute_and_percentage_limits() {
    let full = |n: usize| (0..n).map(|i| entry(i, 500)).collect::<Vec<_>>();
    for (entries, most, percent, fleet, open) in [
        (0, 1, 100, 100, true),
        (1, 1, 100, 100, false),
        (49, 50, 100, 1000, true),
        (50, 50, 100, 1000, false),
        // The percentage is rounded up.
        (4, 50, 5, 100, true),
        (5, 50, 5, 100, false),
        (5, 50, 5, 101, true),
        (6, 50, 5, 101, false),
        (0, 50, 5, 1, true),
        (1, 50, 5, 1, false),
        (0, 50, 5, 0, false),
        // 100% allows the whole fleet.
        (3, 50, 100, 4, true),
        (3, 50, 75, 4, false),
    ] {
        let what = format!("{entries} of {most}, {percent} % of {fleet}");
        let gated = gated(full(entries), most, percent, fleet);
        assert_eq!(gate(&gated).is_open(), open, "{what}: {}", gate(&gated).message);
        assert_eq!(
            reserved_entries(&gated).map(|e| e.len()),
            open.then_some(entries + 1),
            "{what}"
        );
    }
}

#[test]
fn reports_usage_requests_and_the_next_free_slot() {
    let gated = gated((0..50).map(|n| entry(n, 100 + n as i64)).collect(), 50, 100, 1000);
    let verdict = gate(&gated);
    assert_eq!(verdict.reason, Reason::RollingLimitReached);
    for expected in [
        "50 of 50 Sites",
        "request-0, request-1, request-2, request-3, request-4",
        "86400 s",
        &at(100 + DAY + FRESH_SECONDS).to_string(),
    ] {
        assert!(verdict.message.contains(expected), "{expected:?}: {}", verdict.message);
    }
    let gated = self::gated(vec![entry(0, 900)], 50, 100, 1000);
    assert!(gate(&gated).message.contains("1 of 50 Sites"), "{}", gate(&gated).message);
}

/// An entry counts for the window plus the maximum delay of its DELETE.
#[test]
fn entries_expire_after_the_window() {
    for (age, open) in [(0, false), (DAY, false), (DAY + 119, false), (DAY + 120, true)] {
        let mut gated = gated(vec![entry(0, 1000 - age)], 1, 100, 100);
        gated.facts.api_time = at(1000);
        assert_eq!(gate(&gated).is_open(), open, "{age}");
    }
    // An entry from the future, after a clock was set back, still counts.
    assert!(!gate(&gated(vec![entry(0, 99_999)], 1, 100, 100)).is_open());
}

#[test]
fn other_kinds_do_not_count() {
    let app = Entry { kind: TargetKind::App, ..entry(0, 900) };
    assert!(gate(&gated(vec![app], 1, 100, 100)).is_open());
}

#[test]
fn an_entity_has_one_entry_and_it_must_be_fresh() {
    let own = |time| Entry {
        entity_uid: "su-a".into(),
        request_uid: "ru".into(),
        request: "r".into(),
        ..entry(0, time)
    };
    for (entries, permitted, writes) in [
        (vec![], false, Some(1)),
        (vec![own(990)], true, None),
        // The only entry is the entity's own, so it is rewritten instead of counted twice.
        (vec![own(800)], false, Some(1)),
        (vec![own(1000 - 3 * DAY)], false, Some(1)),
        (vec![Entry { request_uid: "other".into(), ..own(990) }], false, None),
        (vec![Entry { entity_uid: "other".into(), ..own(990) }], false, None),
    ] {
        let gated = gated(entries.clone(), 1, 100, 100);
        let token = permit(&gated.input(), &gated.plan.entities[0]);
        assert_eq!(token.is_some(), permitted, "{entries:?}");
        let place = reserved_entries(&gated);
        assert_eq!(place.as_ref().map(Vec::len), writes, "{entries:?}");
        if let Some(written) = place {
            assert_eq!(written, [own(1000)]);
        }
    }
}

/// Only stricter policy changes take effect.
#[test]
fn the_stricter_of_planned_and_current_policy_applies() {
    let used = || vec![entry(0, 500), entry(1, 1000 - 2 * DAY)];
    type Change = fn(&mut Rolling);
    let stricter: [Change; 3] =
        [|r| r.max_entities = 1, |r| r.max_percent = 1, |r| r.window_seconds = 3 * DAY];
    for change in stricter {
        let open = gated(used(), 2, 100, 100);
        assert!(gate(&open).is_open(), "{}", gate(&open).message);
        let mut now = open.clone();
        change(&mut policy(&mut now.facts).blast_radius.rolling);
        assert_eq!(gate(&now).reason, Reason::RollingLimitReached);
        let mut then = open;
        change(&mut then.head.policy.blast_radius.rolling);
        then.approved_by(&["ann", "bob"]);
        assert_eq!(gate(&then).reason, Reason::RollingLimitReached);
    }
}

#[test]
fn creates_the_first_ledger_but_blocks_on_a_lost_one() {
    let first = {
        let mut gated = gated(vec![], 5, 100, 100);
        gated.facts.rolling.ledger = Ledger::Missing(None);
        gated
    };
    assert!(gate(&first).is_open());
    assert!(permit(&first.input(), &first.plan.entities[0]).is_none());
    match reserve(&first.input(), &first.plan.entities[0]) {
        Some(Reservation { ledger: None, text }) => assert_eq!(read(&text).unwrap().len(), 1),
        other => panic!("{other:?}"),
    }
    let trace = |time| Trace { request: "before".into(), entity: "b".into(), time };
    let gone = |time| Ledger::Missing(Some(trace(time)));
    for (ledger, expected) in [
        (gone(Some(at(5))), "DeletionRequest before"),
        (gone(None), "604800 s"),
        (Ledger::Unreadable("line 3 is not a valid entry".into()), "line 3"),
        (Ledger::NotRead, "not read"),
    ] {
        let mut gated = first.clone();
        gated.facts.rolling.ledger = ledger;
        let verdict = gate(&gated);
        assert_eq!(verdict.reason, Reason::LedgerUnavailable);
        assert!(verdict.message.contains(expected), "{}", verdict.message);
        let decision = decide(&gated.into_facts(), at(1000));
        // Edits that maintain the hold are allowed.
        let acts = |e: &Effect| !matches!(e, Effect::KeepLonger { .. } | Effect::Edit(_));
        assert!(!decision.effects.iter().any(acts), "{:?}", decision.effects);
    }
}

#[test]
fn finds_the_latest_purge_recorded_in_requests() {
    let request = |name: &str, phase: &str, time: Option<i64>| -> DeletionRequest {
        let entity = json!({
            "kind": "Site", "id": "i", "name": format!("{name}-site"), "uid": "u", "tenant": "t",
            "phase": phase, "purgedTime": time.map(at),
        });
        serde_json::from_value(json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest",
            "metadata": {"name": name},
            "spec": {"target": {"kind": "Site", "ids": ["i"]}, "reason": "r"},
            "status": {"plan": {"entities": [entity]}},
        }))
        .unwrap()
    };
    let now = at(KEPT_SECONDS);
    let all = [
        request("held", "Held", None),
        request("old", "Purged", Some(0)),
        request("early", "Purged", Some(5)),
        request("late", "Purged", Some(9)),
        request("released", "Released", None),
    ];
    assert_eq!(trace(all[..2].iter(), now), None);
    assert_eq!(trace(all.iter(), now).unwrap().request, "late");
    let going = [&all[..], &[request("going", "Purging", None)]].concat();
    assert_eq!(trace(going.iter(), now).unwrap().request, "going");
}

#[test]
fn the_ledger_round_trips_and_rejects_malformed_lines() {
    let entries = vec![entry(1, 5), Entry { kind: TargetKind::App, ..entry(11, 7) }];
    let text = write(&entries);
    assert_eq!(
        text,
        "2022-04-15T05:20:05Z Site e1 r0 request-0\n2022-04-15T05:20:07Z App e11 r1 request-1\n"
    );
    assert_eq!(read(&text), Ok(entries));
    assert_eq!(read(""), Ok(vec![]));
    for bad in [
        "x",
        "\n",
        "2022-04-15T05:20:05Z Site e1 r0",
        "2022-04-15T05:20:05Z Site e1 r0 request more",
        "2022-04-15T05:20:05Z Tenant e1 r0 request",
        "2022-04-15 Site e1 r0 request",
        "2022-04-15T05:20:05Z Site  r0 request",
    ] {
        let error = read(bad).expect_err(bad);
        assert!(error.starts_with("line 1 "), "{error}");
    }
}

#[test]
fn prunes_old_entries_and_keeps_counted_ones() {
    let old = (0..MAX_ENTRIES).map(|n| entry(n, 1000 - 2 * DAY)).collect::<Vec<_>>();
    let gated = gated([old, vec![entry(9999, 900)]].concat(), 50, 100, 100_000);
    let kept = reserved_entries(&gated).expect("a free slot");
    assert_eq!(kept.len(), MAX_ENTRIES);
    assert!(kept.iter().any(|e| e.entity_uid == "e9999"));
    assert!(write(&kept).len() < 1 << 20);
    let ancient = self::gated(vec![entry(0, 1000 - KEPT_SECONDS - 121)], 50, 100, 100);
    assert_eq!(
        reserved_entries(&ancient).expect("a free slot").len(),
        1,
        "entries older than every window are dropped"
    );
}

/// Many requests, each with two operators, read the ledger and write it later in any order. No
/// window may contain more purges than the limit.
#[test]
fn concurrent_requests_never_exceed_the_limit() {
    const REQUESTS: usize = 12;
    const LIMIT: usize = 5;
    const WINDOW: i64 = 1800;
    let mut random = fastrand::Rng::with_seed(7);
    let mut below = |n: usize| random.usize(..n);
    let gated: Vec<Gated> = (0..REQUESTS)
        .map(|n| {
            let mut gated = gated(vec![], i64::try_from(LIMIT).unwrap(), 100, 1000);
            gated.facts.request.metadata.uid = Some(format!("r{n}"));
            gated.head.policy.blast_radius.rolling.window_seconds = WINDOW;
            policy(&mut gated.facts).blast_radius.rolling.window_seconds = WINDOW;
            gated.approved_by(&["ann", "bob"]);
            gated
        })
        .collect();
    let (mut version, mut text) = (0, None::<String>);
    let (mut conflicts, mut max_seen) = (0, 0);
    let mut started: Vec<(usize, i64)> = vec![];
    let mut in_flight: Vec<(usize, i64, Option<Reservation>)> = vec![];
    let mut time = 1000;
    for _ in 0..4000 {
        time += i64::try_from(below(20)).unwrap();
        // One of two operators reconciles one of the requests.
        let n = below(REQUESTS);
        let mut view = gated[n].clone();
        (view.now, view.facts.api_time) = (at(time), at(time));
        view.facts.rolling.ledger = match &text {
            None => Ledger::Missing(None),
            Some(text) => Ledger::Read(ledger(version), read(text).unwrap()),
        };
        let input = view.input();
        let entity = &view.plan.entities[0];
        if is_reserved(&input, entity) {
            if !started.iter().any(|(of, at)| *of == n && time - at < WINDOW) {
                started.push((n, time));
            }
        } else {
            in_flight.push((n, time, reserve(&input, entity)));
        }
        // Apply one of the delayed writes.
        if in_flight.len() > below(4) {
            let (_, _, reserved) = in_flight.swap_remove(below(in_flight.len()));
            if let Some(Reservation { ledger: read, text: new }) = reserved {
                if read == text.as_ref().map(|_| ledger(version)) {
                    version += 1;
                    text = Some(new);
                } else {
                    conflicts += 1;
                }
            }
        }
        let in_window = started.iter().filter(|(_, at)| time - at < WINDOW).count();
        max_seen = max_seen.max(in_window);
        assert!(in_window <= LIMIT, "{in_window} in a window");
    }
    // A run that never hits the limit or a conflict proves nothing.
    println!("{} started, {conflicts} conflicts", started.len());
    assert!(started.len() > 20 && conflicts > 100 && max_seen == LIMIT, "{max_seen}");
}
