//! Tests cancellation at every point of a deletion. This includes a stale decision that is applied
//! after the cancel, in full or interrupted by a crash. The simulator checks each destructive step.

use std::collections::BTreeSet;

use serde_json::json;

use super::fixtures::{Gated, app_facts, at, edited};
use super::simulator::{Crash, Simulator};
use crate::cluster::objects::holder::Holder;
use crate::deletion::decide::decide;
use crate::deletion::decide::decision::{Decision, Effect};
use crate::deletion::facts::Facts;
use crate::kinds::{EntityPhase, RequestState};

const SITES: [&str; 3] = ["a", "b", "c"];

fn decide_now(sim: &Simulator) -> (Facts, Decision) {
    let facts = sim.observe();
    let decision = decide(&facts, sim.now());
    (facts, decision)
}

fn partly_deleted_sites(sim: &Simulator) -> BTreeSet<String> {
    sim.deletes.iter().map(|(site, _)| site.clone()).collect()
}

/// Approves the request and reconciles once per second until `done` is true.
fn advance_until(sim: &mut Simulator, done: impl Fn(&Simulator) -> bool) {
    while !done(sim) {
        assert!(sim.time < 1000, "the condition was never reached");
        sim.step(Crash::Never);
        sim.run_other_controllers();
        sim.vote("ann");
        sim.vote("bob");
        sim.time += 1;
    }
}

/// A purge that cannot finish must not block the release of the other entities.
#[test]
fn cancel_releases_other_sites_before_finishing_a_started_purge() {
    let mut sim = Simulator::new(&SITES);
    let mut both = 0;
    for _ in 0..500 {
        let (_, decision) = decide_now(&sim);
        let finish = decision.effects.iter().position(Effect::deletes);
        if sim.facts.request.spec.cancel
            && let Some(first) = finish
        {
            let (before, after) = decision.effects.split_at(first);
            assert!(after.iter().all(|effect| matches!(effect, Effect::Purge(..))));
            both += usize::from(!before.is_empty());
        }
        // Cancel right after the first DELETE, and freeze the other controllers from then on.
        if sim.deletes.len() == 1 && !sim.facts.request.spec.cancel {
            sim.cancel();
        }
        sim.step(Crash::Never);
        if !sim.facts.request.spec.cancel {
            sim.run_other_controllers();
        }
        for person in ["ann", "bob"] {
            sim.vote(person);
        }
        sim.time += 4;
    }
    assert!(both > 0, "no decision both released and purged");
    assert_eq!(sim.phase("b"), EntityPhase::Released);
}

/// A held Site is deleted by bypassing the guard and removing its finalizer. Its stopped workloads
/// must restart before the request ends.
#[test]
fn restarts_the_workloads_of_a_force_deleted_site() {
    let mut sim = Simulator::new(&["a", "b"]);
    advance_until(&mut sim, |w| w.facts.sites["a"].held[0].value["spec"]["replicas"] == 0);
    let gone = sim.facts.sites.remove("a").unwrap();
    sim.facts.left_behind.insert("a".to_owned(), gone.held.clone());
    let edit = loop {
        let decision = sim.step(Crash::Never);
        assert!(
            !decision.status.state.unwrap().is_final(),
            "the request ended with a stopped workload"
        );
        let mut edits = decision.effects.into_iter().filter_map(|effect| match effect {
            Effect::Edit(edit) => Some(edit),
            _ => None,
        });
        if let Some(edit) = edits.find(|edit| edit.precondition == gone.held[0].precondition) {
            break edit;
        }
    };
    assert_eq!(edit.patch["spec"]["replicas"], 2);
    assert!(edit.removes_record, "the hold record must be removed");
    sim.facts.left_behind.clear();
    assert_eq!(sim.run(50), RequestState::Cancelled);
    assert!(sim.is_untouched("b"));
}

/// The same for an App whose Site still exists.
#[test]
fn restarts_the_workloads_of_a_force_deleted_app() {
    let mut gated = Gated::new(&["a"]);
    gated.facts = app_facts("a", json!({}));
    let mut entity = gated.facts.app("a", "wiki").unwrap().planned();
    entity.phase = EntityPhase::Held;
    gated.plan.entities = vec![entity];
    gated.state = RequestState::Held;
    let web = &mut gated.facts.sites.get_mut("a").unwrap().held[0];
    let (stop, _) = web.stop(&Holder::request("ru")).unwrap();
    edited(web, &stop);
    gated.facts.apps.clear();
    let mut facts = gated.into_facts();
    for _ in 0..9 {
        let decision = decide(&facts, at(1000));
        let web = &mut facts.sites.get_mut("a").unwrap().held[0];
        for effect in &decision.effects {
            let Effect::Edit(edit) = effect else { panic!("{effect:?}") };
            edited(web, edit);
        }
        let stopped = web.value["spec"]["replicas"] == 0;
        let ended = decision.status.state.unwrap().is_final();
        facts.request.status = Some(decision.status);
        if ended {
            assert!(!stopped, "the request ended with a stopped workload");
            return;
        }
    }
    panic!("the request never ended");
}

/// The Site's finalizer is removed during the purge, before its namespaces are deleted.
#[test]
fn a_site_is_not_purged_while_its_namespaces_exist() {
    let mut sim = Simulator::new(&["a", "b"]);
    advance_until(&mut sim, |sim| !sim.deletes.is_empty());
    let first = sim.deletes[0].0.clone();
    assert_eq!(sim.phase(&first), EntityPhase::Purging);
    sim.facts.sites.remove(&first);
    sim.facts.left_behind.insert(first.clone(), vec![]);
    assert_eq!(sim.run(50), RequestState::Cancelled);
    assert_ne!(sim.phase(&first), EntityPhase::Purged);
}

/// Cancels the request and then applies a stale decision. Returns the number of deleted Sites.
fn race(
    mut sim: Simulator,
    (facts, decision): &(Facts, Decision),
    crash: Crash,
    what: &str,
) -> usize {
    let before = partly_deleted_sites(&sim);
    sim.cancel();
    sim.apply(facts, decision, crash);
    let state = sim.run(200);
    assert_eq!(state, RequestState::Cancelled, "{what}");
    let after = partly_deleted_sites(&sim);
    assert!(after.len() <= before.len() + 1, "{what}: {before:?}, then {after:?}");
    let plan = sim.facts.request.status.as_ref().and_then(|s| s.plan.clone());
    for site in SITES {
        let gone = after.contains(site);
        assert_eq!(gone, !sim.facts.sites.contains_key(site), "{what}: {site} is partly deleted");
        // Invariant I7.
        assert!(gone || sim.is_untouched(site), "{what}: {site}");
        let planned = plan.iter().flat_map(|p| &p.entities).find(|e| e.name == site);
        let recorded = planned.is_some_and(|e| e.phase == EntityPhase::Purged);
        assert_eq!(gone, recorded, "{what}: the deletion of {site} must be recorded");
    }
    after.len()
}

#[test]
fn cancel_leaves_each_site_intact_or_recorded_as_purged() {
    let mut ends = [0; SITES.len() + 1];
    let mut sim = Simulator::new(&SITES);
    let mut decisions = vec![];
    while !sim.state().is_final() {
        let reconciles = decisions.len();
        decisions.push(decide_now(&sim));
        // Apply the latest decision, or an older one from a process that was paused.
        for behind in [0, 3] {
            let Some(late) = decisions.iter().rev().nth(behind) else { continue };
            for crash in [Crash::Never, Crash::BeforeStatus, Crash::BeforeEffect(1)] {
                let what = format!("after {reconciles} reconciles, {behind} behind, {crash:?}");
                ends[race(sim.clone(), late, crash, &what)] += 1;
            }
        }
        let (facts, decision) = decisions.last().expect("a decision");
        sim.apply(facts, decision, Crash::Never);
        sim.run_other_controllers();
        for person in ["ann", "bob"] {
            sim.vote(person);
        }
        sim.time += 4;
        assert!(reconciles < 500, "the request never ended");
    }
    println!("races by number of deleted Sites: {ends:?}");
    assert!(ends.iter().sum::<i32>() > 200 && ends.iter().all(|n| *n > 10), "{ends:?}");
}
