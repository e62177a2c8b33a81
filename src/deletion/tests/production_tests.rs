//! Runs a full Production retention window on a simulated clock, with clock skew, policy changes
//! and alerts during the window.

use std::sync::Arc;

use serde_json::json;

use super::fixtures::*;
use super::simulator::{Crash, Simulator};
use crate::alerts::facts::{Alert, AlertResponse};
use crate::kinds::{ConditionType, DeletionPolicySpec, RequestState, Time};

const HOUR: i64 = 3600;

/// An approved request for two Sites under the Production defaults, with an Alertmanager.
fn held() -> Simulator {
    let mut sim = Simulator::new(&["a", "b"]);
    let spec = sim.policy();
    *spec = DeletionPolicySpec { alerts: Some(alerts(json!({}))), ..production() };
    reconcile(&mut sim, None);
    reconcile(&mut sim, None);
    sim.vote("ann");
    sim.vote("bob");
    for _ in 0..6 {
        reconcile(&mut sim, None);
    }
    assert_eq!(sim.state(), RequestState::Held);
    assert!(sim.facts.request.status.as_ref().unwrap().retention.is_some());
    sim
}

fn reconcile(sim: &mut Simulator, name: Option<&str>) {
    let updated = at(sim.time);
    let alert = |labels| Alert {
        labels: serde_json::from_value(labels).unwrap(),
        started: updated,
        updated,
        inhibited: false,
    };
    let mut all = vec![alert(json!({"alertname": "Watchdog"}))];
    all.extend(name.map(|name| alert(json!({"alertname": name, "namespace": "b"}))));
    let response = AlertResponse::Alerts {
        all,
        queried: sim.now(),
        responded: Some(updated),
        started: Ok(at(-1000)),
    };
    sim.facts.alerts = vec![(alerts(json!({})).alertmanager, Arc::new(response))];
    sim.step(Crash::Never);
    sim.run_other_controllers();
}

fn reason_of(sim: &Simulator, type_: ConditionType) -> String {
    reason(sim.facts.request.status.as_ref().unwrap(), type_).to_owned()
}

/// Reconciles every half hour until this many hours into the hold. Asserts that nothing is deleted.
fn wait_until(sim: &mut Simulator, hours: i64) {
    while sim.time - sim.all_held.unwrap() < hours * HOUR {
        reconcile(sim, None);
        assert!(sim.deletes.is_empty(), "{:?} at {} s", sim.deletes, sim.time);
        sim.time += HOUR / 2;
    }
}

fn end(sim: &mut Simulator) -> RequestState {
    for _ in 0..100 {
        reconcile(sim, None);
        sim.time += 5;
    }
    sim.state()
}

/// Approvals expire after one day and the window lasts three, but expiry only applies before the
/// quorum.
#[test]
fn approvals_do_not_expire_in_the_window() {
    let mut sim = held();
    let head = sim.facts.request.status.as_ref().unwrap().plan.clone().unwrap().head.unwrap();
    assert!(head.policy.quorum.expires_after_seconds < head.retention_seconds);
    wait_until(&mut sim, 72);
    assert_eq!(end(&mut sim), RequestState::Completed);
    assert!(!sim.deletes.is_empty());
}

#[test]
fn retention_can_be_extended_but_not_shortened_after_approval() {
    let retention = |sim: &mut Simulator, seconds: i64| {
        let spec = &mut sim.policy().retention;
        (spec.minimum_seconds, spec.default_seconds) = (seconds, seconds);
    };
    let mut shorter = held();
    retention(&mut shorter, 10);
    wait_until(&mut shorter, 72);
    assert_eq!(end(&mut shorter), RequestState::Completed);
    let mut longer = held();
    wait_until(&mut longer, 71);
    retention(&mut longer, 120 * HOUR);
    wait_until(&mut longer, 120);
    assert_eq!(end(&mut longer), RequestState::Completed);
    // The requested retention is part of the digest and immutable, so a later value in the spec is
    // ignored.
    let mut spec = held();
    spec.facts.request.spec.retention_seconds = Some(10);
    wait_until(&mut spec, 72);
}

/// The operator's clock is off by ten years or by 90 seconds, in either direction.
#[test]
fn clock_skew_blocks_the_purge() {
    for skew in [10 * 365 * 86_400, -10 * 365 * 86_400, 90, -90] {
        let mut sim = held();
        sim.skew = skew;
        wait_until(&mut sim, 100);
        assert_eq!(reason_of(&sim, ConditionType::RetentionElapsed), "ClocksDisagree", "{skew}");
        assert_eq!(sim.state(), RequestState::Held, "{skew}");
        sim.skew = 0;
        assert_eq!(end(&mut sim), RequestState::Completed, "{skew}");
    }
}

/// Invariants I4 and I7.
#[test]
fn an_alert_during_the_window_cancels_and_reverts_the_hold() {
    for hours in [0, 1, 50, 71] {
        let mut sim = held();
        wait_until(&mut sim, hours);
        let alert_time: Time = sim.now();
        for _ in 0..4 {
            reconcile(&mut sim, Some("SiteDown"));
            sim.time += 5;
        }
        assert_eq!(sim.state(), RequestState::Cancelled, "after {hours} h");
        assert!(sim.now().seconds_since(alert_time) <= 30);
        assert_eq!(reason_of(&sim, ConditionType::Succeeded), "CancelledByAlert");
        assert!(sim.deletes.is_empty() && sim.is_untouched("a") && sim.is_untouched("b"));
    }
}
