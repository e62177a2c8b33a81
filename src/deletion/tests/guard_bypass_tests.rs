//! Tests the request that the operator creates for a Site whose deletion bypassed the guard. Only
//! this request may pass the gates for a Site that has a deletionTimestamp.

use kube::{Resource, ResourceExt};

use super::fixtures::{Gated, annotate, at, facts, terminate};
use super::simulator::{Crash, Simulator};
use crate::deletion::decide::decide;
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::plan::scope;
use crate::kinds::{ConditionType, Conditions, EntityPhase, Reason, RequestState, names};

/// A Site and its App that were deleted by bypassing the guard, with the operator's request.
fn bypassed_site() -> Simulator {
    let mut sim = Simulator::new(&["a"]);
    annotate(&mut sim.facts, names::ANNOTATION_REQUESTED_BY, names::OPERATOR_USER);
    let site = sim.facts.sites.get_mut("a").unwrap();
    site.bypassed_guard = true;
    terminate(site.site.meta_mut());
    terminate(site.apps[0].meta_mut());
    sim
}

fn advance(sim: &mut Simulator, people: &[&str], crash: Crash) {
    if sim.state() == RequestState::AwaitingApproval {
        people.iter().for_each(|user| sim.vote(user));
    }
    sim.step(crash);
    sim.run_other_controllers();
    sim.time += 5;
}

const USERS: [&str; 3] = ["ann", "bob", "eve"];

#[test]
fn purges_in_order_and_requires_one_extra_approval() {
    let mut sim = bypassed_site();
    for _ in 0..50 {
        advance(&mut sim, &USERS[..2], Crash::Never);
    }
    assert_eq!(sim.state(), RequestState::AwaitingApproval);
    assert_eq!(sim.facts.request.status.as_ref().unwrap().approvals_required, Some(3));
    for _ in 0..100 {
        advance(&mut sim, &USERS, Crash::Never);
    }
    // The simulator has checked every invariant at each step.
    assert_eq!(sim.state(), RequestState::Completed);
    let order: Vec<&str> =
        sim.deletes.iter().map(|(_, step)| step.split('(').next().unwrap()).collect();
    assert_eq!(order, ["FinishApp", "DeleteNamespace", "FinishSite"]);
}

#[test]
fn completes_after_a_crash_at_any_point() {
    for crash in [Crash::BeforeEffect(0), Crash::BeforeEffect(1), Crash::BeforeStatus] {
        for at in 0..40 {
            let mut sim = bypassed_site();
            for reconcile in 0..150 {
                advance(&mut sim, &USERS, if reconcile == at { crash } else { Crash::Never });
            }
            assert_eq!(sim.state(), RequestState::Completed, "{crash:?} in reconcile {at}");
            assert!(sim.facts.sites.is_empty());
        }
    }
}

#[test]
fn cancel_before_the_first_delete_releases_everything() {
    for reconciles in 0..100 {
        let mut sim = bypassed_site();
        for _ in 0..reconciles {
            advance(&mut sim, &USERS, Crash::Never);
        }
        if !sim.deletes.is_empty() {
            assert!(reconciles > 10, "{reconciles}");
            return;
        }
        sim.cancel();
        assert_eq!(sim.run(50), RequestState::Cancelled, "after {reconciles} reconciles");
        assert_eq!(sim.deletes, [], "after {reconciles} reconciles");
        let site = &sim.facts.sites["a"];
        assert!(
            site.deletion().is_none() && site.namespaces.len() == 1,
            "after {reconciles} reconciles"
        );
        assert!(!site.namespaces[0].annotations().contains_key(names::ANNOTATION_PURGE));
    }
    panic!("nothing was ever deleted");
}

#[test]
fn a_site_held_by_its_finalizer_has_not_started_its_purge() {
    let entity = facts(&["a"]).sites["a"].planned();
    let site = || bypassed_site().facts.sites["a"].clone();
    assert!(!LiveEntity::Site(&site()).has_started(&entity));
    let mut other = site();
    other.bypassed_guard = false;
    assert!(LiveEntity::Site(&other).has_started(&entity), "counts as started for other requests");
    let mut without_app = site();
    without_app.apps.clear();
    assert!(LiveEntity::Site(&without_app).has_started(&entity));
    let mut terminating = site();
    terminate(terminating.namespaces[0].meta_mut());
    assert!(LiveEntity::Site(&terminating).has_started(&entity));
}

#[test]
fn only_the_operators_request_can_target_the_site() {
    let own = bypassed_site().observe();
    assert_eq!(scope(&own).unwrap().entities.len(), 1);
    let mut by_user = own.clone();
    annotate(&mut by_user, names::ANNOTATION_REQUESTED_BY, "rita");
    by_user.sites.get_mut("a").unwrap().bypassed_guard = false;
    assert_eq!(scope(&by_user).unwrap_err().reason, Reason::EntityNotActive);
    // The operator's request cannot target anything else, such as a later Site with the same ID.
    let mut later = facts(&["a"]);
    annotate(&mut later, names::ANNOTATION_REQUESTED_BY, names::OPERATOR_USER);
    assert_eq!(scope(&later).unwrap_err().reason, Reason::EntityNotActive);
    let mut recreating = facts(&["a"]);
    let site = &mut recreating.sites.get_mut("a").unwrap().site;
    site.annotations_mut().insert(names::ANNOTATION_RECREATE.into(), "u".into());
    assert_eq!(scope(&recreating).unwrap_err().reason, Reason::EntityNotActive);
}

/// The deletion of an approved Site bypasses the guard during the hold.
#[test]
fn bypassing_the_guard_ends_the_holding_request() {
    for state in [RequestState::Held, RequestState::Purging] {
        let mut gated = Gated::new(&["a"]);
        gated.state = state;
        terminate(gated.live("a").site.meta_mut());
        let mut facts = gated.into_facts();
        for entity in &mut facts.request.status.as_mut().unwrap().plan.as_mut().unwrap().entities {
            entity.phase = EntityPhase::Held;
        }
        let decision = decide(&facts, at(1000));
        let ended = decision.status.conditions.get(ConditionType::Succeeded).unwrap();
        assert_eq!(ended.reason, "EntityNotActive", "{state:?}: {}", ended.message);
    }
}
