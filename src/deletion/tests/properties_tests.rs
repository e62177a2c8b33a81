//! Property tests over requests, policies and times (QuickCheck, Claessen and Hughes 2000). Each
//! case has arbitrary values within the schema bounds and is compared with an independent statement
//! of the gate rules. Failing cases are shrunk before they are shown.

use std::collections::BTreeSet;

use proptest::option;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::RngSeed;

use super::fixtures::*;
use crate::deletion::decide::decide;
use crate::deletion::gates::GATES;
use crate::deletion::gates::token::permit;
use crate::kinds::{
    Approval, Conditions, DeletionPolicySpec, Override, Reason, RequestState, RetentionWindow,
    names,
};

/// Possible approvers: people, the requester, and identities that are not people.
const USERS: [&str; 7] =
    ["ann", "bob", "eve", "rita", "system:serviceaccount:ci:robot", "system:admin", ""];
/// Possible requesters. An empty name stands for a request that bypassed the guard.
const REQUESTERS: [&str; 4] = ["rita", "ann", "system:serviceaccount:ci:robot", ""];
const STATES: [RequestState; 9] = [
    RequestState::Planning,
    RequestState::AwaitingApproval,
    RequestState::Approved,
    RequestState::Held,
    RequestState::Purging,
    RequestState::Completed,
    RequestState::Refused,
    RequestState::Expired,
    RequestState::Cancelled,
];

prop_compose! {
    /// Generates policies whose limits are close to the generated requests.
    fn policies()(
        retention in [10..300_i64, 0..300_i64, 0..300_i64],
        soft in 1..8_i64,
        hard in 0..6_i64,
        quorum in 1..4_i64,
        overridden in 0..3_i64,
        keep_days in 30..70_i64,
        approvers in option::weighted(0.3, select(&["ann|bob|eve", "ann|eve|rita", ".+"][..])),
    ) -> DeletionPolicySpec {
        let mut spec = development();
        spec.retention.minimum_seconds = retention[0];
        spec.retention.default_seconds = retention[0] + retention[1];
        spec.retention.maximum_seconds = retention[0] + retention[1] + retention[2];
        spec.blast_radius.max_entities = soft;
        spec.blast_radius.hard_max_entities = soft + hard;
        spec.quorum.approvals = quorum;
        spec.quorum.override_approvals = quorum + overridden;
        spec.quorum.approver_pattern = approvers.map(str::to_owned);
        spec.backup.keep_seconds = keep_days * 86_400;
        spec
    }
}

prop_compose! {
    /// Generates a purging request whose Sites are backed up and held.
    fn requests()(
        sites in 1..9_usize,
        planned in policies(),
        now_in_force in option::weighted(0.9, policies()),
        requester in select(&REQUESTERS[..]),
        with_override in any::<bool>(),
        max_entities in option::of(1..10_i64),
        retention in 5..700_i64,
        votes in proptest::collection::vec((select(&USERS[..]), prop::bool::weighted(0.9)), 0..8),
        window in option::weighted(0.95, 50..150_i64),
        after_end in -100..200_i64,
        skew in -80..80_i64,
        // Usually satisfy all but one or two rules, so that each rule is often the deciding one.
        kept in [prop::bool::weighted(0.8), prop::bool::weighted(0.8), prop::bool::weighted(0.8)],
        guard in prop::bool::weighted(0.95),
        same_guard in prop::bool::weighted(0.95),
    ) -> Gated {
        let all: Vec<String> = (0..sites).map(|n| format!("s{n}")).collect();
        let mut gated = Gated::new(&all);
        let annotations = gated.facts.request.metadata.annotations.get_or_insert_default();
        annotations.insert(names::ANNOTATION_REQUESTED_BY.to_owned(), requester.to_owned());
        let [within, window_fits, all_vote] = kept;
        let (mut planned, mut now_in_force) = (planned, now_in_force);
        if within {
            for policy in now_in_force.iter_mut().chain([&mut planned]) {
                policy.blast_radius.max_entities = 9;
                policy.blast_radius.hard_max_entities = 9;
            }
        }
        let bounds = planned.retention.minimum_seconds..=planned.retention.maximum_seconds;
        let retention =
            if window_fits { retention.clamp(*bounds.start(), *bounds.end()) } else { retention };
        let max_entities = max_entities.filter(|_| !within);
        let with_override = with_override && !all_vote;
        let spec = &mut gated.facts.request.spec;
        spec.r#override = with_override.then(|| Override { justification: "x".to_owned() });
        spec.max_entities = max_entities;
        let by = (!requester.is_empty()).then(|| requester.to_owned());
        let status = gated.facts.request.status.as_mut().and_then(|s| s.plan.as_mut()?.head.as_mut());
        status.expect("a plan").requested_by = by.clone();
        gated.head.requested_by = by;
        gated.head.retention_seconds = retention;
        gated.head.policy = planned;
        match now_in_force {
            Some(spec) => *policy(&mut gated.facts) = spec,
            None => gated.facts.policies.clear(),
        }
        gated.retention = window.map(|start| RetentionWindow {
            start_time: at(start),
            end_time: at(start + retention),
        });
        let now = window.unwrap_or(100) + retention + after_end;
        (gated.now, gated.facts.api_time) = (at(now), at(now + skew));
        if !guard {
            gated.facts.guard.problems.push("gone".to_owned());
        }
        if !same_guard {
            gated.facts.guard.fingerprint = "another".to_owned();
        }
        gated.approved_by(&[]);
        let digest = gated.plan.digest.clone().unwrap_or_default();
        let vote = |(user, right): (&str, bool)| Approval {
            user: user.to_owned(),
            digest: if right { digest.clone() } else { "sha256:other".to_owned() },
            time: at(1),
        };
        let all = ["ann", "bob", "eve"].map(|user| (user, true)).into_iter().filter(|_| all_vote);
        gated.approvals = votes.into_iter().chain(all).map(vote).collect();
        gated
    }
}

/// Prints only the generated values, because the full state would fill pages.
impl std::fmt::Debug for Gated {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gated")
            .field("sites", &self.plan.entities.len())
            .field("spec", &self.facts.request.spec)
            .field("annotations", &self.facts.request.metadata.annotations)
            .field("retention_seconds", &self.head.retention_seconds)
            .field("planned", &self.head.policy)
            .field("now_in_force", &self.facts.policies.get("default").map(|p| &p.spec))
            .field("guard", &(&self.facts.guard, &self.head.guard))
            .field("approvals", &self.approvals)
            .field("window", &self.retention)
            .field("clocks", &(self.now, self.facts.api_time))
            .finish_non_exhaustive()
    }
}

/// Returns the planned policy and the current one, or the built-in one if the current one was
/// deleted.
fn applicable_policies(gated: &Gated) -> [DeletionPolicySpec; 2] {
    let now = gated.facts.policies.get("default").map(|p| p.spec.clone());
    [gated.head.policy.clone(), now.unwrap_or_else(DeletionPolicySpec::built_in)]
}

/// An independent statement of the rules that permit a purge.
fn purge_allowed(gated: &Gated) -> bool {
    let spec = &gated.facts.request.spec;
    let policies = applicable_policies(gated);
    let count = gated.plan.entities.len() as i64;
    let all = |rule: &dyn Fn(&DeletionPolicySpec) -> bool| policies.iter().all(rule);
    let within = all(&|p| count <= p.blast_radius.hard_max_entities)
        && all(&|p| count <= p.blast_radius.max_entities || spec.r#override.is_some())
        && spec
            .max_entities
            .map_or_else(|| all(&|p| count <= p.blast_radius.max_entities), |own| count <= own);
    let retention = gated.head.retention_seconds;
    let bounds = &gated.head.policy.retention;
    let retention_in_bounds =
        bounds.minimum_seconds <= retention && retention <= bounds.maximum_seconds;
    let guarded =
        gated.facts.guard.problems.is_empty() && gated.facts.guard.fingerprint == gated.head.guard;
    let requester = gated
        .facts
        .request
        .metadata
        .annotations
        .as_ref()
        .map_or("", |annotations| annotations[names::ANNOTATION_REQUESTED_BY].as_str());
    let people: BTreeSet<&str> = gated
        .approvals
        .iter()
        .filter(|vote| Some(&vote.digest) == gated.plan.digest.as_ref())
        .map(|vote| vote.user.as_str())
        .filter(|user| ["ann", "bob", "eve", "rita"].contains(user) && *user != requester)
        .filter(|user| {
            all(&|p| {
                let pattern = p.quorum.approver_pattern.as_deref();
                pattern.is_none_or(|all| all == ".+" || all.split('|').any(|name| name == *user))
            })
        })
        .collect();
    let no_person = requester.is_empty() || requester.starts_with("system:serviceaccount:");
    let have = people.len() as i64 - i64::from(no_person);
    let quorum = all(&|p| match spec.r#override {
        Some(_) => have >= p.quorum.override_approvals,
        None => have >= p.quorum.approvals,
    });
    // The fixture backups are kept for sixty days.
    let kept = all(&|p| gated.now.seconds_since(at(0)) + p.backup.keep_seconds <= 60 * 86_400);
    let clocks = gated.now.seconds_since(gated.facts.api_time).abs() <= 60;
    let over = gated.retention.as_ref().is_some_and(|window| {
        [gated.now, gated.facts.api_time].into_iter().all(|clock| {
            clock >= window.end_time
                && all(&|p| clock.seconds_since(window.start_time) >= p.retention.minimum_seconds)
        })
    });
    // The built-in policy is for Production and has no Alertmanager, so it blocks every purge.
    let alerts = gated.facts.policies.contains_key("default");
    within && retention_in_bounds && guarded && quorum && kept && clocks && over && alerts
}

/// Returns a policy that is at least as strict as both.
fn stricter_of(a: &DeletionPolicySpec, b: &DeletionPolicySpec) -> DeletionPolicySpec {
    let mut spec = a.clone();
    spec.retention.minimum_seconds = a.retention.minimum_seconds.max(b.retention.minimum_seconds);
    let (mine, other) = (&mut spec.blast_radius, &b.blast_radius);
    mine.max_entities = mine.max_entities.min(other.max_entities);
    mine.hard_max_entities = mine.hard_max_entities.min(other.hard_max_entities);
    let (mine, other) = (&mut spec.quorum, &b.quorum);
    mine.approvals = mine.approvals.max(other.approvals);
    mine.override_approvals = mine.override_approvals.max(other.override_approvals);
    mine.approver_pattern = mine.approver_pattern.take().or(other.approver_pattern.clone());
    spec.backup.keep_seconds = spec.backup.keep_seconds.max(b.backup.keep_seconds);
    spec
}

fn open(gated: &Gated) -> Vec<&'static str> {
    let input = gated.input();
    let open = GATES.into_iter().filter(|(_, gate)| gate(&input).is_open());
    open.map(|(type_, _)| type_.as_str()).collect()
}

/// Uses a fixed seed. `PROPTEST_CASES` sets the number of cases.
fn seeded() -> ProptestConfig {
    let rng_seed = RngSeed::Fixed(4711);
    ProptestConfig { rng_seed, failure_persistence: None, ..Default::default() }
}

proptest! {
    #![proptest_config(seeded())]

    /// A token is issued if and only if every rule allows the purge.
    #[test]
    fn issues_a_token_exactly_when_the_rules_allow_it(gated in requests()) {
        let token = permit(&gated.input(), &gated.plan.entities[0]);
        let closed: Vec<_> = GATES.into_iter().map(|(_, gate)| gate(&gated.input())).collect();
        prop_assert_eq!(token.is_some(), purge_allowed(&gated), "{:#?}", closed);
    }

    /// A stricter policy, fewer approvals or less elapsed time never open a gate.
    #[test]
    fn stricter_conditions_never_open_a_gate(
        gated in requests(),
        other in policies(),
        fewer in subsequence((0..8_usize).collect::<Vec<_>>(), 0..8),
        earlier in 0..900_i64,
    ) {
        let before = open(&gated);
        let mut strict = gated.clone();
        if let Some(policy) = strict.facts.policies.get_mut("default") {
            policy.spec = stricter_of(&policy.spec, &other);
        }
        let votes = std::mem::take(&mut strict.approvals);
        let kept = |(n, vote)| (!fewer.contains(&n)).then_some(vote);
        strict.approvals = votes.into_iter().enumerate().filter_map(kept).collect();
        for clock in [&mut strict.now, &mut strict.facts.api_time] {
            *clock = clock.plus_seconds(-earlier);
        }
        // An earlier purge needs a shorter backup expiry, so `BackedUp` may open.
        let opened: Vec<_> = open(&strict).into_iter().filter(|gate| {
            !before.contains(gate) && (*gate != "BackedUp" || earlier == 0)
        }).collect();
        prop_assert!(opened.is_empty(), "{:?} opened", opened);
    }

    /// From any state, `decide` returns, uses only known reasons, keeps final states, and skips no
    /// state.
    #[test]
    fn every_decision_makes_a_valid_state_transition(
        gated in requests(),
        state in select(&STATES[..]),
    ) {
        let mut gated = gated;
        gated.state = state;
        let now = gated.now;
        let facts = gated.into_facts();
        let decision = decide(&facts, now);
        for condition in &decision.status.conditions {
            let known = Reason::ALL.iter().any(|reason| reason.as_str() == condition.reason);
            prop_assert!(known, "{:?}", condition);
            prop_assert!(!condition.message.is_empty() && condition.message.len() <= 32_768);
        }
        let after = decision.status.state.unwrap_or(state);
        use RequestState as S;
        let next: &[S] = match state {
            S::Planning | S::AwaitingApproval | S::Approved => &[
                S::AwaitingApproval,
                S::Approved,
                S::Held,
                S::Refused,
                S::Expired,
                S::Cancelled,
            ],
            S::Held => &[S::Held, S::Purging, S::Refused, S::Cancelled],
            S::Purging => &[S::Purging, S::Completed, S::Refused, S::Cancelled],
            ended => &[ended],
        };
        prop_assert!(next.contains(&after), "{:?} to {:?}", state, after);
        if after == S::Held && state != S::Held {
            let approved = decision.status.conditions.is_true(crate::kinds::ConditionType::Approved);
            prop_assert!(approved, "held without approvals");
        }
    }
}
