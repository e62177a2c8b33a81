//! Tests the size and timing of waves, and purges that stall.

use serde_json::json;

use crate::deletion::facts::finalizers::WithFinalizers;
use crate::deletion::tests::fixtures::policy;
use crate::deletion::tests::simulator::{Crash, Simulator};
use crate::kinds::{ConditionType, Conditions, EntityPhase, Reason, RequestState, Waves};

/// Runs a purge. Returns the time of each entity's first DELETE in seconds, with its wave.
fn walk(sites: usize, first: i64, percent: i64, pause: i64) -> Vec<(i64, i64)> {
    let names: Vec<String> = (0..sites).map(|n| format!("s{n:03}")).collect();
    let mut sim = Simulator::new(&names);
    sim.policy().waves = Waves { first, max_percent: percent, pause_seconds: pause };
    sim.policy().blast_radius.max_entities = 100;
    policy(&mut sim.facts).waves = sim.policies["default"].spec.waves.clone();
    let mut first_deletes: Vec<(i64, i64)> = vec![];
    for _ in 0..8000 {
        let (before, now) = (sim.deletes.len(), sim.time);
        sim.advance(Crash::Never, 1);
        let status = sim.facts.request.status.clone().unwrap_or_default();
        if let Some((site, _)) = sim.deletes.get(before)
            && sim.deletes[..before].iter().all(|(s, _)| s != site)
        {
            let entities = status.plan.unwrap().entities;
            let wave = entities.iter().find(|e| e.name == *site).unwrap().wave.unwrap();
            first_deletes.push((now, wave));
        }
        if sim.state() == RequestState::Completed {
            let entities = sim.facts.request.status.unwrap().plan.unwrap().entities;
            assert!(entities.iter().all(|e| e.phase == EntityPhase::Purged));
            return first_deletes;
        }
    }
    panic!("the purge never ended: {:?}", sim.facts.request.status.map(|s| s.message));
}

#[test]
fn waves_follow_the_configured_sizes_and_pause() {
    let sizes = |first_deletes: &[(i64, i64)]| {
        let waves = first_deletes.last().unwrap().1;
        (1..=waves)
            .map(|w| first_deletes.iter().filter(|(_, n)| *n == w).count())
            .collect::<Vec<_>>()
    };
    let first_deletes = walk(11, 1, 30, 60);
    assert_eq!(sizes(&first_deletes), [1, 3, 3, 3, 1]);
    for pair in first_deletes.windows(2) {
        let pause = pair[1].0 - pair[0].0;
        assert_eq!(pair[0].1 != pair[1].1, pause >= 60, "{pair:?}");
    }
    assert_eq!(sizes(&walk(3, 1, 10, 0)), [1, 1, 1], "at least one");
    assert_eq!(sizes(&walk(7, 2, 50, 5)), [2, 3, 2]);
    assert_eq!(sizes(&walk(3, 100, 100, 5)), [3]);
}

/// The clock is wrong when a wave ends and is then fixed. The pause must have its normal length.
#[test]
fn clock_skew_does_not_change_the_pause() {
    for skew in [10 * 365 * 86_400, -10 * 365 * 86_400] {
        let mut sim = Simulator::new(&["a", "b"]);
        sim.policy().waves = Waves { first: 1, max_percent: 50, pause_seconds: 60 };
        let wave_number = |sim: &Simulator| {
            let wave = sim.facts.request.status.as_ref().and_then(|s| s.wave.clone());
            wave.map_or(0, |wave| wave.number)
        };
        while wave_number(&sim) < 1 || sim.facts.sites.len() > 1 {
            sim.vote("ann");
            sim.vote("bob");
            sim.step(Crash::Never);
            sim.run_other_controllers();
            sim.time += 1;
            assert!(sim.time < 1000, "the first Site was never purged");
        }
        sim.skew = skew;
        sim.run(5);
        assert_eq!(wave_number(&sim), 1);
        sim.skew = 0;
        let fixed_at = sim.time;
        while wave_number(&sim) < 2 {
            sim.step(Crash::Never);
            sim.time += 1;
            assert!(sim.time < fixed_at + 300, "the second wave never started");
        }
        assert!(sim.time - fixed_at >= 60, "{skew}: after {} s", sim.time - fixed_at);
    }
}

/// An administrator notices during the hold that a Site belongs to a production tenant.
#[test]
fn moving_a_site_to_a_stricter_policy_extends_the_hold() {
    for stricter in [false, true] {
        let mut sim = Simulator::new(&["a", "b"]);
        let mut strict = sim.policies["default"].clone();
        strict.name = "strict".to_owned();
        strict.spec.retention.minimum_seconds = 100_000;
        sim.policies.insert("strict".to_owned(), strict);
        for _ in 0..800 {
            if stricter && sim.state() == RequestState::Held {
                let site = &mut sim.facts.sites.get_mut("b").unwrap().site;
                "strict".clone_into(&mut site.spec.policy_ref.name);
            }
            sim.advance(Crash::Never, 1);
        }
        assert_eq!(sim.deletes.is_empty(), stricter, "{:?}", sim.deletes);
    }
}

#[test]
fn a_stricter_policy_applies_to_later_waves() {
    let mut sim = Simulator::new(&["a", "b", "c"]);
    let mut waves = 0;
    for _ in 0..800 {
        if sim.deletes.len() == 1 {
            sim.policy().waves.pause_seconds = 1000;
        }
        sim.advance(Crash::Never, 1);
        let status = sim.facts.request.status.clone().unwrap_or_default();
        waves = status.wave.map_or(0, |w| w.number);
    }
    assert_eq!(waves, 1, "the longer pause applies");
}

/// The guard is reinstalled while the first Site is being purged, so the second needs new
/// approvals.
#[test]
fn keeps_the_approvals_of_purged_sites_when_the_guard_changes() {
    for sites in [&["a"][..], &["a", "b"]] {
        let mut sim = Simulator::new(sites);
        while sim.deletes.is_empty() {
            sim.advance(Crash::Never, 1);
        }
        let before = sim.digest();
        sim.set_guard(true, 2);
        for _ in 0..300 {
            sim.vote("eve");
            sim.vote("dan");
            sim.advance(Crash::Never, 1);
        }
        assert_eq!(sim.state(), RequestState::Completed);
        sim.check_record();
        let status = sim.facts.request.status.clone().unwrap();
        let by = |digest: Option<String>| {
            let all = status.approvals.iter().filter(|a| Some(&a.digest) == digest.as_ref());
            all.map(|a| a.user.as_str()).collect::<Vec<_>>()
        };
        assert_eq!(by(before.clone()), ["ann", "bob"]);
        let entities = &status.plan.as_ref().unwrap().entities;
        if let [first, _] = &entities[..] {
            assert_eq!(first.approved_digest, before);
            assert_eq!(by(sim.digest()), ["dan", "eve"]);
        } else {
            assert_eq!((sim.digest(), &entities[0].approved_digest), (before, &None));
        }
        for gate in [ConditionType::Approved, ConditionType::GuardInPlace] {
            assert!(status.conditions.is_true(gate), "{gate:?}: {:?}", status.conditions);
        }
    }
}

/// The controller that removes the finalizer ran in the Site and was stopped by the hold.
#[test]
fn reports_a_stuck_finalizer_once_with_the_removal_command() {
    let mut sim = Simulator::new(&["a"]);
    loop {
        sim.vote("ann");
        sim.vote("bob");
        sim.step(Crash::Never);
        if sim.facts.sites["a"].namespaces[0].metadata.deletion_timestamp.is_some() {
            break;
        }
        sim.run_other_controllers();
        sim.time += 1;
    }
    let meta = json!({ "name": "orders", "namespace": "a", "finalizers": ["x/y"] });
    let meta = serde_json::from_value(meta).unwrap();
    let found = WithFinalizers::of("KafkaTopic", "kafkatopics.x".into(), &meta);
    sim.facts.site_mut("a").with_finalizers = found.into_iter().collect();
    let (mut messages, mut since) = (vec![], None);
    for second in 0..60 {
        let decision = sim.step(Crash::Never);
        sim.time += 1;
        let events = decision.events.iter().filter(|n| n.reason == Reason::Stalled);
        messages.extend(events.map(|n| n.note.clone()));
        let stalled = decision.status.conditions.get(ConditionType::Stalled);
        if let Some(stalled) = stalled {
            since.get_or_insert(second);
            assert!(stalled.message.contains(": kubectl patch kafkatopics.x orders -n a "));
        }
        let message = decision.status.message.unwrap();
        assert!(
            message.contains("KafkaTopic a/orders") && !message.contains("kubectl"),
            "{message}"
        );
    }
    assert!(since.is_some_and(|second| (20..40).contains(&second)), "{since:?}");
    assert_eq!(messages.len(), 1, "{messages:?}");
}

/// Each backup is outdated immediately, and the backups must not fill the store.
#[test]
#[ignore = "cargo test-all workflows"]
fn backs_off_when_a_site_keeps_changing() {
    let mut sim = Simulator::new(&["a"]);
    let mut stalled = String::new();
    for second in 0..4000 {
        if sim.state() == RequestState::Purging && second < 3000 {
            sim.content.insert("a".to_owned(), format!("c{second}"));
        }
        let decision = sim.advance(Crash::Never, 1);
        if let Some(condition) = decision.status.conditions.get(ConditionType::Stalled) {
            stalled.clone_from(&condition.message);
        }
        if second == 2999 {
            assert_eq!(sim.deletes, []);
            let backups = sim.facts.sites["a"].backups.len();
            assert!((8..=15).contains(&backups), "{backups}");
            assert!(stalled.contains("ConfigMap/a/clock"), "{stalled}");
        }
    }
    assert_eq!(sim.state(), RequestState::Completed, "the purge completes after the changes stop");
}
