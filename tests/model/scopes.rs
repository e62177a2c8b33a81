//! Defines the scopes and the tests that explore them. Each scope is small enough to check every
//! order of events within its bounds.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::actions::Fault;
use crate::checker::{Exploration, explore, format_trace};
use crate::invariants::{I1, I2, I3, I4, I5, I6, I7, I8, I12, I13, names_of};
use crate::mutants::Mutant;
use crate::objects::{AlertState, Policy};
use crate::state::Scope;
use crate::world::Model;

const LIMIT: Duration = Duration::from_secs(1200);

/// User actions on a request.
pub const REQUEST_FAULTS: &[Fault] = &[
    Fault::Cancel,
    Fault::Delete,
    Fault::Reject,
    Fault::Wipe,
    Fault::OwnVote,
    Fault::Forge,
    Fault::Requester,
];
/// Faults of the guard, the policy, Alertmanager and the store.
pub const ENVIRONMENT_FAULTS: &[Fault] = &[
    Fault::GuardOff,
    Fault::GuardOn,
    Fault::Alert(AlertState::Fires),
    Fault::Alert(AlertState::Down),
    Fault::Alert(AlertState::Stale),
    Fault::Store(false),
    Fault::Policy(Policy::Stricter),
    Fault::Policy(Policy::Weaker),
    Fault::Policy(Policy::Deleted),
];
/// An operator's clock is off by 45 seconds or by ten years.
pub const CLOCKS: &[Fault] =
    &[Fault::Clock(45), Fault::Clock(-45), Fault::Clock(315_360_000), Fault::Clock(-315_360_000)];
/// The API server's clock is wrong, while the operators' clocks are correct.
pub const API_CLOCK: &[Fault] = &[Fault::ApiClock(45), Fault::ApiClock(315_360_000)];
/// Changes to a Site while its request is open.
pub const SITE_FAULTS: &[Fault] =
    &[Fault::Recreate, Fault::Write, Fault::App, Fault::Scale, Fault::Reclaim];

/// One request, one Site and two operators. The only faults are crashes and refused writes.
pub fn one_site() -> Scope {
    Scope {
        name: "one Site",
        requests: vec![vec![0]],
        apps: false,
        operators: 2,
        torn: false,
        voters: &[0, 1],
        late: false,
        ticks: 4,
        faults: 0,
        kinds: &[],
        policy: json!({}),
        initial: (true, AlertState::Clear),
        ends: true,
        mutant: None,
    }
}

/// One request, one Site, one operator, and one of these faults on each path.
fn faulty(name: &'static str, kinds: &'static [Fault]) -> Scope {
    let faults = faults();
    Scope { name, operators: 1, ticks: 2, kinds, faults, ..one_site() }
}

/// Two held requests with one Site each, under a rolling limit that allows one purge.
pub fn two_requests() -> Scope {
    let policy = json!({ "blastRadius": { "rolling": { "maxEntities": 1 } } });
    let requests = vec![vec![0], vec![1]];
    Scope { name: "two requests", requests, late: true, ticks: 1, policy, ..one_site() }
}

/// Explores a scope, and panics with a shortest trace if an invariant is violated.
fn check(scope: Scope) -> Exploration {
    let name = scope.name;
    let bounds = format!(
        "{} operators, {} ticks, {} faults of {}",
        scope.operators,
        scope.ticks,
        scope.faults,
        scope.kinds.len()
    );
    let model = Model::new(scope);
    let started = Instant::now();
    let found = explore(&model, u16::MAX, LIMIT);
    println!(
        "{name} ({bounds}): {} states, {} steps, depth {}, {} decisions; {} with DELETEs, {:.1?}",
        found.states,
        found.steps,
        found.depth,
        found.decisions,
        found.purged,
        started.elapsed()
    );
    if let Some((broken, trace)) = found.broken {
        panic!("{name}: {:?} violated after\n{}", names_of(broken), format_trace(&model, &trace));
    }
    found
}

/// Asserts that all invariants hold in a scope, and that some path reaches a purge.
fn assert_holds(scope: Scope) {
    assert!(check(scope).purged > 0, "no path reaches a purge, so the scope proves nothing");
}

/// Number of faults on each path: `MODEL_FAULTS`, or 1 if unset.
fn faults() -> u8 {
    std::env::var("MODEL_FAULTS").ok().and_then(|n| n.parse().ok()).unwrap_or(1)
}

#[test]
fn two_operators_converge_despite_crashes() {
    assert_holds(Scope { ticks: 2, ..one_site() });
}

/// Two operators, just before the purge starts.
fn two_operators(kinds: &'static [Fault]) -> Scope {
    let late = Scope { late: true, ticks: 1, faults: faults(), ..one_site() };
    Scope { name: "two operators", kinds, ..late }
}

#[test]
#[ignore = "cargo test-all workflows"]
fn two_operators_are_safe_with_a_fault() {
    const KINDS: &[Fault] =
        &[Fault::Cancel, Fault::Alert(AlertState::Fires), Fault::Recreate, Fault::GuardOff];
    assert_holds(two_operators(KINDS));
    // One operator reverts an entity to held while the other deletes it. It must end up either held
    // or completely purged.
    assert_holds(two_operators(&[Fault::GuardOff]));
}

/// Cancels at thousands of different points around the first DELETE.
#[test]
fn cancellation_is_safe_at_every_point_of_a_purge() {
    for apps in [false, true] {
        let found = check(Scope { apps, ..two_operators(&[Fault::Cancel]) });
        println!("cancelled at {} points of a purge", found.cancels);
        assert!(found.purged > 0 && found.cancels > 1000, "{} cancellations", found.cancels);
    }
}

#[test]
#[ignore = "cargo test-all model"]
fn tolerates_request_faults() {
    assert_holds(faulty("people", REQUEST_FAULTS));
}

#[test]
#[ignore = "cargo test-all model"]
fn tolerates_environment_faults() {
    assert_holds(Scope { ticks: 3, ..faulty("around", ENVIRONMENT_FAULTS) });
}

#[test]
#[ignore = "cargo test-all workflows"]
fn tolerates_clock_skew() {
    assert_holds(faulty("clocks", CLOCKS));
    assert_holds(faulty("the API server's clock", API_CLOCK));
}

#[test]
#[ignore = "cargo test-all model"]
fn tolerates_site_changes() {
    assert_holds(faulty("site", SITE_FAULTS));
}

#[test]
#[ignore = "cargo test-all model"]
fn torn_reads_are_safe() {
    const KINDS: &[Fault] = &[
        Fault::Cancel,
        Fault::Alert(AlertState::Fires),
        Fault::Recreate,
        Fault::Write,
        Fault::Clock(315_360_000),
    ];
    assert_holds(Scope { torn: true, ..faulty("torn reads", KINDS) });
}

#[test]
#[ignore = "cargo test-all workflows"]
fn a_request_for_two_sites_is_safe() {
    const KINDS: &[Fault] = &[Fault::Cancel, Fault::Alert(AlertState::Fires)];
    let requests = vec![vec![0, 1]];
    assert_holds(Scope { requests, late: true, ..faulty("two Sites", KINDS) });
}

fn for_apps(scope: Scope) -> Scope {
    Scope { apps: true, ..scope }
}

#[test]
#[ignore = "cargo test-all workflows"]
fn two_operators_delete_an_app_safely() {
    assert_holds(for_apps(Scope { name: "one App", ticks: 2, ..one_site() }));
    const KINDS: &[Fault] = &[Fault::Cancel, Fault::Recreate, Fault::GuardOff];
    assert_holds(for_apps(Scope { name: "an App, two operators", ..two_operators(KINDS) }));
}

#[test]
#[ignore = "cargo test-all model"]
fn tolerates_faults_while_deleting_an_app() {
    const KINDS: &[Fault] = &[
        Fault::Cancel,
        Fault::Delete,
        Fault::Alert(AlertState::Fires),
        Fault::Store(false),
        Fault::Recreate,
        Fault::Write,
        Fault::App,
        Fault::Scale,
        Fault::Reclaim,
    ];
    assert_holds(for_apps(faulty("an App", KINDS)));
}

#[test]
fn an_app_needs_its_gates() {
    let late = Scope { late: true, faults: 2, ..quick(&[Fault::GuardOff, Fault::Recreate]) };
    assert_violates(Mutant::NoPreconditions, I1, for_apps(late));
    assert_violates(Mutant::Uncompared, I6, for_apps(quick(&[Fault::Write])));
    assert_violates(Mutant::DiskBelieved, I6, for_apps(quick(&[])));
    assert_violates(Mutant::CancelUnseen, I7, for_apps(quick(&[Fault::Cancel])));
}

#[test]
fn two_requests_respect_the_rolling_limit() {
    assert_holds(two_requests());
}

#[test]
fn replacing_the_requester_does_not_allow_self_approval() {
    // Ann and Rita are not a quorum, even if the annotation names another requester.
    let scope = Scope { voters: &[0, 3], ..faulty("requester", &[Fault::Requester]) };
    assert_eq!(check(scope).purged, 0);
}

#[test]
#[ignore = "cargo test-all workflows"]
fn nothing_is_purged_without_a_store_or_alertmanager() {
    const FEW: &[Fault] = &[Fault::Cancel, Fault::GuardOn];
    let nothing = |scope: Scope| assert_eq!(check(scope).purged, 0);
    nothing(Scope { initial: (false, AlertState::Clear), ..faulty("no store", FEW) });
    nothing(Scope { initial: (true, AlertState::Down), ..faulty("Alertmanager down", FEW) });
    let policy = json!({ "alerts": null });
    nothing(Scope { policy, ..faulty("no Alertmanager", FEW) });
}

#[test]
fn a_store_outage_before_the_purge_is_safe() {
    const KINDS: &[Fault] = &[Fault::Store(false), Fault::Store(true)];
    assert_holds(Scope { late: true, faults: 2, ..faulty("store", KINDS) });
}

#[test]
fn a_lost_archive_blocks_the_purge() {
    for apps in [false, true] {
        let scope =
            Scope { apps, late: true, ticks: 1, ..faulty("lost archive", &[Fault::ArchiveLost]) };
        assert_holds(scope.clone());
        assert_violates(Mutant::ArchiveUnread, I6, Scope { ends: false, ..scope });
    }
}

#[test]
#[ignore = "cargo test-all workflows"]
fn a_legal_hold_stops_a_request_at_every_point() {
    for apps in [false, true] {
        let scope = Scope { apps, ..faulty("legal hold", &[Fault::LegalHold]) };
        assert_holds(scope.clone());
        for mutant in [Mutant::LegalHoldUnseen, Mutant::LegalHoldTooLate] {
            assert_violates(mutant, I13, Scope { ends: false, ..scope.clone() });
        }
    }
    assert_holds(two_operators(&[Fault::LegalHold]));
}

#[test]
#[ignore = "cargo test-all workflows"]
fn a_request_under_a_legal_hold_can_be_cancelled_at_every_point() {
    assert_holds(Scope {
        faults: 2,
        ..faulty("legal hold and cancel", &[Fault::LegalHold, Fault::Cancel])
    });
}

/// Asserts that the mutant violates the invariant in this scope.
fn assert_violates(mutant: Mutant, invariant: u16, scope: Scope) {
    let model = Model::new(Scope { mutant: Some(mutant), ..scope });
    let started = Instant::now();
    let found = explore(&model, invariant, LIMIT);
    let name = names_of(invariant).concat();
    let Some((_, trace)) = found.broken else {
        panic!("{name} still holds under the mutant {mutant:?}: {} states", found.states);
    };
    let (steps, took) = (trace.len(), started.elapsed());
    println!(
        "{name}, {mutant:?}: {} states, violated after {steps} steps, {took:.1?}",
        found.states
    );
    if std::env::var_os("MODEL_WAYS").is_some() {
        println!("{}", format_trace(&model, &trace));
    }
}

/// A scope for a mutant. It skips the final states, because the violation shows up along the trace.
fn quick(kinds: &'static [Fault]) -> Scope {
    let faults = u8::from(!kinds.is_empty());
    Scope { operators: 1, ticks: 2, kinds, faults, ends: false, ..one_site() }
}

#[test]
fn i1_needs_its_gates() {
    let late = Scope { late: true, faults: 2, ..quick(&[Fault::GuardOff, Fault::Recreate]) };
    assert_violates(Mutant::NoPreconditions, I1, late);
    assert_violates(Mutant::KnownByName, I1, quick(&[Fault::Recreate]));
}

#[test]
fn i2_needs_its_gates() {
    assert_violates(Mutant::ApprovalsMadeUp, I2, quick(&[]));
    assert_violates(Mutant::ApprovalsForgotten, I2, Scope { ends: true, ..quick(&[]) });
    assert_violates(Mutant::GuardUnwatched, I2, quick(&[Fault::Forge]));
}

#[test]
fn i3_needs_its_gates() {
    assert_violates(Mutant::WindowSkipped, I3, quick(&[]));
    assert_violates(Mutant::OneClock, I3, quick(&[Fault::Clock(315_360_000)]));
}

#[test]
fn i4_needs_its_gates() {
    assert_violates(Mutant::AlertsUnheard, I4, quick(&[Fault::Alert(AlertState::Fires)]));
    assert_violates(Mutant::SourceBelieved, I4, quick(&[Fault::Alert(AlertState::Down)]));
}

#[test]
#[ignore = "cargo test-all workflows"]
fn i5_needs_its_gates() {
    let ends = false;
    let two = Scope { ends, ..two_requests() };
    assert_violates(Mutant::LedgerOwnOnly, I5, Scope { operators: 1, ..two.clone() });
    assert_violates(Mutant::LedgerOverwritten, I5, two);
    let policy = json!({ "blastRadius": { "maxEntities": 1 } });
    let requests = vec![vec![0, 1]];
    assert_violates(Mutant::LimitUnseen, I5, Scope { policy, requests, ..quick(&[]) });
}

#[test]
#[ignore = "cargo test-all workflows"]
fn i6_needs_its_gates() {
    assert_violates(Mutant::BackupBelieved, I6, quick(&[]));
    assert_violates(Mutant::Uncompared, I6, quick(&[Fault::Write]));
    assert_violates(Mutant::DiskBelieved, I6, quick(&[]));
    let stricter = Scope { ticks: 3, ..quick(&[Fault::Policy(Policy::Stricter)]) };
    assert_violates(Mutant::KeptForEver, I6, stricter);
}

#[test]
fn i7_needs_its_gates() {
    assert_violates(Mutant::CancelUnseen, I7, quick(&[Fault::Cancel]));
    assert_violates(Mutant::RecordLost, I7, Scope { ends: true, ..quick(&[Fault::Cancel]) });
}

#[test]
fn i8_needs_its_gates() {
    let two = Scope { operators: 2, ..quick(&[Fault::Cancel]) };
    assert_violates(Mutant::StatusOverwritten, I8, two);
}

#[test]
fn i12_needs_its_gates() {
    assert_violates(
        Mutant::StoreBelieved,
        I12,
        Scope { initial: (false, AlertState::Clear), ..quick(&[]) },
    );
    assert_violates(
        Mutant::Development,
        I12,
        Scope { policy: json!({ "alerts": null }), ..quick(&[]) },
    );
}
