//! Random walks that check that a Site stays stopped once another cluster may have started it.

use fastrand::Rng;
use kube::ResourceExt as _;

use super::fixtures::annotate;
use super::random_tests::disturb;
use super::simulator::{Crash, Simulator};
use crate::deletion::facts::backup::backup_of;
use crate::kinds::{ConditionType, Conditions as _, RequestState, Time, names};

fn handed_over() -> Simulator {
    let mut sim = Simulator::new(&["a"]);
    sim.facts.request.spec.r#move = true;
    sim.facts.site_mut("a").claims.clear();

    for _ in 0..50 {
        if sim.facts.request.has_handed_over() {
            return sim;
        }
        if sim.state() == RequestState::AwaitingApproval {
            ["ann", "bob"].iter().for_each(|user| sim.vote(user));
        }
        sim.advance(Crash::Never, 1);
    }
    panic!("no handover: {:?}", sim.facts.request.status);
}

#[test]
fn no_sequence_of_events_takes_a_handover_back() {
    for seed in 0..u64::from(proptest::test_runner::Config::default().cases / 4) {
        let (mut random, mut sim, mut generation) = (Rng::with_seed(seed), handed_over(), 1);

        for _ in 0..100 {
            if random.u64(..2) == 0 {
                disturb(&mut sim, &mut random, &mut generation);
            }
            let crash = if random.u64(..10) == 0 { Crash::BeforeStatus } else { Crash::Never };
            sim.advance(crash, random.i64(0..5));

            let original = sim
                .facts
                .sites
                .get("a")
                .filter(|it| it.site.metadata.uid.as_deref() != Some("later"));
            let Some(original) = original.filter(|_| sim.deletes.is_empty()) else { break };
            let is_stopped = original.deletion().is_some() && sim.facts.request.has_handed_over();
            assert!(is_stopped, "seed {seed}: {:?}", sim.facts.request.status);
        }
    }
}

#[test]
fn a_cancellation_starts_the_tenant_only_with_the_annotation() {
    let mut sim = handed_over();
    sim.cancel();
    assert_eq!(sim.run(100), RequestState::Held);
    assert!(sim.deletes.is_empty());

    annotate(&mut sim.facts, names::ANNOTATION_NOT_MOVED, "true");
    assert_eq!(sim.run(100), RequestState::Cancelled);
    assert!(sim.is_untouched("a"));
}

#[test]
fn the_handover_has_a_backup_from_after_the_stop() {
    let sim = handed_over();
    let status = sim.facts.request.status.as_ref().unwrap();
    let stopped = status.conditions.get(ConditionType::Quarantined).unwrap().last_transition_time;

    let last = backup_of(&sim.facts.sites["a"]).unwrap();
    assert!(last.is_verified() && Time::from(&last.creation_timestamp().unwrap()) > stopped);
}

#[test]
fn a_stalled_handover_stops_a_workload_again() {
    let mut sim = handed_over();
    sim.cancel();
    sim.scale("a", 3);
    sim.run(10);
    assert_eq!(sim.facts.sites["a"].held[0].value["spec"]["replicas"], 0);
}
