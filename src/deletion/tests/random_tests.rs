//! Random walks that check that only authorized deletions happen, in any order of events. This file
//! generates the events. The simulator checks invariants I1, I2, I3, I6 and I7 at each destructive
//! step.

use fastrand::Rng;
use kube::ResourceExt;

use super::fixtures::{app, claim, namespace, reclaim, site};
use super::simulator::{Crash, Simulator};
use crate::kinds::{EntityPhase, RequestState};

const USERS: [&str; 3] = ["ann", "bob", "eve"];

pub(super) fn disturb(sim: &mut Simulator, random: &mut Rng, generation: &mut u64) {
    let person = USERS[random.usize(..3)];
    let target = ["a", "b", "c"][random.usize(..3)];
    match random.u64(..23) {
        22 => sim.facts.guard.frozen ^= true,
        // Disable the guard, forge approvals and restore the guard, with or without a reconcile in
        // between. Also forge approvals for the digest that is predicted after the guard returns.
        0 => {
            *generation += 1;
            sim.set_guard(false, *generation);
            for user in USERS {
                let digest = sim.digest().unwrap_or_default();
                sim.forge(user, &digest);
            }
            if let Some(mut plan) = sim.facts.request.status.as_ref().and_then(|s| s.plan.clone())
                && let Some(head) = plan.head.as_mut()
            {
                head.guard = format!("g{}", *generation + 1);
                for round in [None, Some(1)] {
                    head.round = round;
                    let predicted = crate::deletion::plan::digest::digest(head, &plan.entities);
                    sim.forge("dan", &predicted);
                    sim.forge("fay", &predicted);
                }
            }
            if random.u64(..2) == 0 {
                sim.step(Crash::Never);
            }
            *generation += 1;
            sim.set_guard(true, *generation);
        }
        1 => {
            *generation += 1;
            sim.set_guard(true, *generation);
        }
        2 => sim.forge("rita", &sim.digest().unwrap_or_default()),
        3 => sim.forge("system:serviceaccount:a:b", &sim.digest().unwrap_or_default()),
        4 => sim.forge(person, "sha256:other"),
        5 => sim.skew = random.u64(..400_000) as i64 - 200_000,
        6 | 7 => sim.skew = random.u64(..80) as i64 - 40,
        8 => sim.skew = 0,
        9 => sim.time += random.u64(..100) as i64,
        10 => {
            let spec = sim.policy();
            spec.quorum.approvals = 1 + random.u64(..3) as i64;
            spec.retention.minimum_seconds = 10 + random.u64(..90) as i64;
            spec.backup.keep_seconds = 2_592_000 + random.u64(..200_000) as i64;
        }
        11 if random.u64(..6) == 0 => sim.cancel(),
        12 if random.u64(..6) == 0 => sim.reject(),
        13 => sim.facts.request.annotations_mut().retain(|k, _| k == "reprieve.dev/requested-by"),
        14 => drop(sim.content.insert(target.into(), format!("c{}", random.u64(..3)))),
        15 => sim.store_works = random.u64(..2) == 0,
        16 => {
            if let Some(live) = sim.facts.sites.get_mut(target) {
                // Revert the reclaim policy by bypassing the guard.
                reclaim(live, "Delete");
            }
            // Never scale to zero, because that is indistinguishable from the hold.
            sim.scale(target, 1 + random.u64(..4) as i64);
        }
        17 if random.u64(..8) == 0 => {
            if let Some(live) = sim.facts.sites.get_mut(target) {
                live.namespaces.push(namespace(target, "appeared"));
            }
        }
        18 if random.u64(..8) == 0 => {
            if let Some(live) = sim.facts.sites.get_mut(target) {
                live.apps.push(app(target, "appeared"));
            }
        }
        19 if random.u64(..8) == 0 => {
            if let Some(live) = sim.facts.sites.get_mut(target) {
                let mut later = site(target);
                later.site.metadata.uid = Some("later".into());
                later.claims = vec![claim(target, "data", "Delete")];
                *live = later;
                sim.replicas.remove(target);
            }
        }
        _ => sim.vote(person),
    }
    sim.version += 1;
}

fn walk(seed: u64) -> (RequestState, usize) {
    let mut random = Rng::with_seed(seed);
    let mut sim = Simulator::new(&["a", "b", "c"]);
    let mut generation = 1;
    for _ in 0..250 {
        if random.u64(..5) == 0 {
            disturb(&mut sim, &mut random, &mut generation);
        } else if random.u64(..2) == 0 {
            sim.vote(USERS[random.usize(..3)]);
        }
        let crash = match random.u64(..10) {
            0 => Crash::BeforeStatus,
            1 => Crash::BeforeEffect(random.usize(..3)),
            _ => Crash::Never,
        };
        let before = sim.state();
        sim.step(crash);
        sim.run_other_controllers();
        sim.time += random.u64(..10) as i64;
        let after = sim.state();
        assert!(!before.is_final() || before == after, "a final state must not change");
        // Invariant I2: the status contains only real approvals.
        let status = sim.facts.request.status.clone().unwrap_or_default();
        for approval in &status.approvals {
            let vote = (approval.user.clone(), approval.digest.clone());
            assert!(sim.votes.contains(&vote), "forged: {approval:?}");
        }
        if after.is_final() {
            break;
        }
    }
    // Cancel a request that is still open, and remove the objects that could block a started purge.
    if !sim.state().is_final() {
        sim.skew = 0;
        sim.cancel();
        for site in sim.facts.sites.values_mut() {
            site.claims.clear();
            site.apps.retain(|a| a.metadata.name.as_deref() != Some("appeared"));
            site.namespaces.retain(|n| n.metadata.name.as_deref() != Some("appeared"));
        }
        sim.run(100);
        assert!(sim.state().is_final(), "stuck: {:?}", sim.facts.request.status);
    }
    sim.check_record();
    let ended = sim.state();
    let mut purged = 0;
    for name in ["a", "b", "c"] {
        let began = sim.deletes.iter().any(|(of, _)| of == name);
        if began {
            purged += 1;
        } else {
            // Invariant I7: a Site whose purge never started is unchanged.
            assert!(sim.is_untouched(name), "{name} after {ended:?}");
        }
    }
    if ended == RequestState::Completed {
        let plan = sim.facts.request.status.unwrap().plan.unwrap();
        assert!(plan.entities.iter().all(|e| e.phase == EntityPhase::Purged));
    }
    (ended, purged)
}

#[test]
fn random_event_sequences_delete_only_what_was_authorized() {
    let mut completed = 0;
    let mut ended_early = 0;
    let mut partly = 0;
    let walks = u64::from(proptest::test_runner::Config::default().cases / 4);
    for seed in 0..walks {
        let result = std::panic::catch_unwind(|| walk(seed));
        let (state, purged) = result.unwrap_or_else(|_| panic!("seed {seed}"));
        match state {
            RequestState::Completed => completed += 1,
            _ if purged > 0 => partly += 1,
            _ => ended_early += 1,
        }
    }
    // Require each outcome often enough, or the walks would prove nothing.
    println!("{completed} completed, {partly} partly, {ended_early} ended early");
    assert!(
        15 * completed.min(ended_early) > walks && 150 * partly > walks,
        "{completed} {partly} {ended_early}"
    );
}
