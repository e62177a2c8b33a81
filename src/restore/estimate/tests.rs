//! Tests estimates against runs with known durations.

use super::*;

fn secs(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds)
}

fn sample(objects: u64, create: f64, ready: f64, verify: f64) -> Sample {
    Sample {
        objects,
        create: secs(create),
        ready: Some(secs(ready)),
        verify: secs(verify),
        hooks: None,
    }
}

fn queued(objects: u64) -> Pending {
    at(objects, Stage::Queued)
}

fn at(objects: u64, stage: Stage) -> Pending {
    Pending { objects, stage, stuck: Duration::ZERO, hooks: false, volumes: vec![] }
}

fn known(this_run: Vec<Sample>) -> Measurements {
    Measurements { this_run, ready_timeout: Some(secs(600.0)), ..Measurements::default() }
}

fn end(known: &Measurements, pending: &[Pending], slots: usize) -> End {
    estimate(known, pending, slots).unwrap().end.unwrap()
}

/// Returns the time until all sites finish.
fn all(known: &Measurements, pending: &[Pending], slots: usize) -> Remaining {
    end(known, pending, slots).all.unwrap()
}

#[test]
fn gives_no_estimate_without_samples() {
    assert_eq!(estimate(&Measurements::default(), &[queued(10)], 4), None);
    let one = known(vec![sample(10, 1.0, 0.0, 1.0)]);
    assert_eq!(estimate(&one, &[], 4), None);
    let estimated = estimate(&one, &[queued(10)], 4).unwrap();
    assert_eq!((estimated.this_run, estimated.earlier), (1, 0));
    // Drills do not measure how long workloads take.
    let drilled = Sample { ready: None, ..sample(10, 30.0, 0.0, 10.0) };
    let mut drills = Measurements { earlier: vec![drilled], ..known(vec![]) };
    let estimated = estimate(&drills, &[queued(10)], 4).unwrap();
    assert_eq!(estimated.end, None);
    assert!((estimated.create.unwrap().p50.as_secs_f64() - 30.0).abs() < 1.0, "{estimated:?}");
    // A drill does not wait for workloads, so earlier drills are enough for it.
    drills.ready_timeout = None;
    assert!((all(&drills, &[queued(10)], 4).p50.as_secs_f64() - 40.0).abs() < 1.0);
}

/// With identical sites, only the number of slots matters.
#[test]
fn more_slots_shorten_the_queue() {
    let known = known(vec![sample(10, 8.0, 0.0, 2.0)]);
    let sites = vec![queued(10); 12];
    for (slots, expected) in [(1, 120.0), (4, 30.0), (12, 10.0), (100, 10.0)] {
        let end = end(&known, &sites, slots);
        let all = end.all.unwrap();
        let p50 = all.p50.as_secs_f64();
        assert!((p50 - expected).abs() < expected * 0.03, "{slots}: {p50}");
        assert!(all.p90 > all.p50);
        // Sites finish in queue order.
        assert!(end.sites.is_sorted_by_key(|left| left.unwrap().p50), "{end:?}");
    }
}

#[test]
fn lists_the_remaining_stages_of_each_site() {
    let known = known(vec![sample(10, 8.0, 30.0, 2.0)]);
    let at = |stage| Pending { stage, ..queued(10) };
    let waits = Stage::WaitingForReady(Duration::from_secs(29));
    let sites = [at(Stage::Verifying), at(waits), at(Stage::Creating(5)), queued(10), queued(10)];
    let estimated = estimate(&known, &sites, 3).unwrap();
    let names =
        |n: usize| estimated.stages[n].iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>();
    assert_eq!(names(0), ["Verify"]);
    assert_eq!(names(1), ["WaitForReady", "Verify"]);
    assert_eq!(names(2), ["Create", "WaitForReady", "Verify"]);
    assert_eq!(names(4), ["Queue", "Create", "WaitForReady", "Verify"]);
    for stages in &estimated.stages {
        assert!(stages.is_sorted_by_key(|(_, left)| left.p50), "{stages:?}");
    }
    let sites = estimated.end.unwrap().sites;
    assert_eq!(Some(estimated.stages[4][3].1), sites[4]);
    // Without a measured wait for workloads, only the first two stages have an estimate.
    let drills = vec![Sample { ready: None, ..sample(10, 8.0, 0.0, 2.0) }];
    let drills = Measurements {
        this_run: drills,
        ready_timeout: Some(Duration::from_secs(600)),
        ..Measurements::default()
    };
    let estimated = estimate(&drills, &[queued(10)], 3).unwrap();
    assert_eq!(
        estimated.stages[0].iter().map(|s| s.0.as_str()).collect::<Vec<_>>(),
        ["Queue", "Create"]
    );
}

#[test]
fn omits_stages_that_all_sites_have_passed() {
    let known = known(vec![sample(10, 8.0, 30.0, 2.0)]);
    let waits = Stage::WaitingForReady(Duration::from_secs(9));
    for (stage, left) in [
        (Stage::Queued, [true, true, true]),
        (Stage::Creating(5), [false, true, true]),
        (waits, [false, false, true]),
        (Stage::Verifying, [false, false, false]),
    ] {
        let sites = [Stage::Verifying, stage].map(|stage| Pending { stage, ..queued(10) });
        let estimated = estimate(&known, &sites, 3).unwrap();
        let end = estimated.end.unwrap();
        let estimated_stages =
            [estimated.queue, estimated.create, end.ready].map(|left| left.is_some());
        assert_eq!((estimated_stages, end.all.is_some()), (left, true), "{stage:?}");
    }
}

#[test]
fn stages_end_in_order() {
    let known = known(vec![sample(10, 8.0, 30.0, 2.0)]);
    let estimate = estimate(&known, &vec![queued(10); 8], 2).unwrap();
    let end = estimate.end.unwrap();
    let p50 = [estimate.queue, estimate.create, end.ready, end.all]
        .map(Option::unwrap)
        .map(|left| left.p50.as_secs());
    for (p50, expected) in p50.into_iter().zip([30, 38, 68, 70]) {
        assert!(p50.abs_diff(expected) <= 2, "{p50} {expected}");
    }
}

#[test]
fn remaining_time_depends_on_the_stage() {
    let known = known(vec![sample(100, 50.0, 20.0, 10.0)]);
    let basis = Basis::of(&known).unwrap();
    let rows = [
        (100, Stage::Queued, 80.0),
        (200, Stage::Queued, 140.0),
        (100, Stage::Creating(50), 55.0),
        (100, Stage::Creating(500), 30.0),
        (100, Stage::WaitingForReady(secs(5.0)), 25.0),
        (100, Stage::WaitingForReady(secs(60.0)), 70.0),
        // The wait times out after ten minutes.
        (100, Stage::WaitingForReady(secs(590.0)), 20.0),
        (100, Stage::Verifying, 10.0),
    ];
    for (objects, stage, expected) in rows {
        let SecondsLeft { create, waiting, verify, hooks } =
            basis.draw(&at(objects, stage), &mut Rng::with_seed(1));
        let left = create + waiting + verify + hooks;
        assert!((left - expected).abs() < 1e-6, "{stage:?}: {left}");
    }
    let stuck = Pending { stuck: secs(40.0), ..at(100, Stage::Creating(50)) };
    assert_eq!(basis.draw(&stuck, &mut Rng::with_seed(1)).waiting, 60.0);
}

/// A site that has waited longer than most is compared with the even longer waits.
#[test]
fn a_long_wait_is_drawn_from_long_waits() {
    let waits = [1.0, 1.0, 1.0, 1.0, 1.0, 100.0];
    let known = known(waits.map(|ready| sample(10, 1.0, ready, 1.0)).to_vec());
    let all = all(&known, &[at(10, Stage::WaitingForReady(secs(10.0)))], 1);
    assert!((all.p50.as_secs_f64() - 91.0).abs() < 3.0, "{all:?}");
}

/// Each site has a fixed cost, so a large site is faster than many small ones.
#[test]
fn separates_fixed_and_per_object_cost() {
    let took = |n: u64| sample(n, 2.0 + n as f64 * 0.01, 0.0, 0.0);
    let known = known(vec![took(10), took(20), took(40)]);
    let p50 = all(&known, &[queued(1000)], 1).p50.as_secs_f64();
    assert!((p50 - 12.0).abs() < 1.0, "{p50}");
}

#[test]
fn an_unfinished_site_always_has_time_left() {
    let known = known(vec![sample(10, 0.0, 0.0, 0.0)]);
    let all = all(&known, &[at(10, Stage::Verifying)], 4);
    assert_eq!(all, Remaining { p50: MIN_REMAINING, p90: MIN_REMAINING });
    // An ETA that has passed is replaced.
    let now: Time = serde_json::from_str("\"2026-11-23T07:00:00Z\"").unwrap();
    let published = Eta::of(all, None, now);
    assert_eq!(published.expected, now.plus_seconds(5));
    let late = published.expected;
    assert_eq!(Eta::of(all, Some(published), late).expected, late.plus_seconds(5));
}

/// Sites that wait for workloads do not delay the queue.
#[test]
fn waiting_takes_no_slot() {
    let known = known(vec![sample(10, 1.0, 100.0, 0.0)]);
    let end = end(&known, &[queued(10), queued(10), queued(10)], 1);
    assert!(end.sites[2].unwrap().p50 < secs(110.0), "{end:?}");
}

/// Hooks run last, occupy no slot, and do not affect sites without hooks.
#[test]
fn adds_hook_time_only_to_sites_with_hooks() {
    let plain = sample(10, 8.0, 0.0, 2.0);
    let hooked = Sample { hooks: Some(secs(60.0)), ..plain };
    let with = |site: Pending| Pending { hooks: true, ..site };
    let known = known(vec![plain, hooked]);
    for (site, expected) in [
        (queued(10), 10.0),
        (with(queued(10)), 70.0),
        (with(at(10, Stage::Verifying)), 62.0),
        (with(at(10, Stage::RunningHooks(secs(20.0)))), 40.0),
        // A hook that exceeds all samples is expected to run as long again.
        (with(at(10, Stage::RunningHooks(secs(90.0)))), 90.0),
    ] {
        let p50 = all(&known, std::slice::from_ref(&site), 1).p50.as_secs_f64();
        assert!((p50 - expected).abs() < expected * 0.03, "{site:?}: {p50}");
    }
    let end = end(&known, &[with(queued(10)), queued(10)], 1);
    assert!(end.sites[1].unwrap().p50 < secs(21.0), "{end:?}");
    // Running hooks always have some time left.
    let late = all(&known, &[with(at(10, Stage::RunningHooks(secs(59.9))))], 1);
    assert!(late.p50 >= MIN_REMAINING, "{late:?}");
}

#[test]
fn volumes_take_time_by_their_bytes_and_files_and_share_the_movers() {
    let fill = |bytes, files, elapsed| PendingFill { work: work_of(bytes, files), elapsed };
    let with = |volumes: Vec<PendingFill>| Pending { volumes, ..queued(10) };
    let mut known = Measurements { movers: 2, ..known(vec![sample(10, 0.0, 0.0, 0.0)]) };
    let (gib, sites) = (1 << 30, |count| vec![with(vec![fill(1 << 30, 1, None)]); count]);
    assert_eq!(estimate(&known, &sites(1), 4), None, "no volume was measured");
    known.earlier_fills = vec![FillSample { work: work_of(4096, 1), duration: secs(90.0) }];
    assert_eq!(
        estimate(&known, &[with(vec![fill(114 << 20, 1, None)])], 4),
        None,
        "only a tiny one was"
    );
    // Ten seconds, and twenty for each GiB.
    let took = |gibs: i64| FillSample {
        work: work_of(gibs * gib, 1),
        duration: secs(10.0 + 20.0 * gibs as f64),
    };
    known.earlier_fills = vec![took(1), took(3)];
    for (pending, expected) in [
        (sites(2), 30.0),
        (sites(6), 90.0),
        (vec![with(vec![fill(100 * gib, 1, None)])], 2010.0),
        (vec![with(vec![fill(10 * gib, 1, None)])], 210.0),
        (vec![with(vec![fill(0, 389_120, None)])], 210.0),
        (vec![with(vec![fill(gib, 1, None); 3])], 60.0),
        (vec![with(vec![fill(gib, 1, Some(secs(20.0)))])], 10.0),
    ] {
        let p50 = all(&known, &pending, 4).p50.as_secs_f64();
        assert!((p50 - expected).abs() < expected * 0.03, "{pending:?}: {p50}");
    }
}

#[test]
fn an_estimate_counts_down_until_the_next_one() {
    let made: Time = serde_json::from_str("\"2026-11-23T07:00:00Z\"").unwrap();
    let estimate = estimate(&known(vec![sample(10, 1.0, 0.0, 0.0)]), &[queued(10)], 1).unwrap();
    let estimate = Estimate { made: Some(made), ..estimate };
    let left = Remaining { p50: secs(30.0), p90: secs(40.0) };
    for (after, expected) in [(0, (30, 40)), (20, (30, 40)), (38, (43, 43))] {
        let eta = estimate.eta(left, None, made.plus_seconds(after));
        assert_eq!((eta.expected.seconds_since(made), eta.no_later.seconds_since(made)), expected);
    }
}

#[test]
fn gives_no_end_time_until_hooks_were_measured() {
    let known = known(vec![sample(10, 8.0, 0.0, 2.0)]);
    let hooked = Pending { hooks: true, ..queued(10) };
    let running = Pending { hooks: true, ..at(10, Stage::RunningHooks(secs(5.0))) };
    let End { ready, all, sites, .. } = end(&known, &[running, hooked, queued(10)], 4);
    assert_eq!(all, None);
    // Sites without hooks, and the earlier stages, still have an estimate.
    assert_eq!(sites.iter().map(Option::is_some).collect::<Vec<_>>(), [false, false, true]);
    assert!((ready.unwrap().p50.as_secs_f64() - 8.0).abs() < 1.0, "{ready:?}");
}

#[test]
fn updates_the_eta_when_it_moves_by_a_tenth() {
    let then: Time = serde_json::from_str("\"2026-11-23T07:00:00Z\"").unwrap();
    let left = |p50: f64, p90: f64| Remaining { p50: secs(p50), p90: secs(p90) };
    let published = Eta::of(left(100.0, 150.0), None, then);
    let again = |after: i64, p50, p90| {
        let now = then.plus_seconds(after);
        let eta = Eta::of(left(p50, p90), Some(published), now);
        assert!(eta == published || eta.expected == now.plus_seconds(p50 as i64));
        eta != published
    };
    // The ETA stays the same while time passes as expected.
    assert!(!again(50, 50.0, 100.0));
    assert!(!again(50, 54.0, 100.0));
    assert!(again(50, 60.0, 100.0));
    assert!(again(50, 50.0, 150.0));
    assert!(again(100, 10.0, 50.0));
}

/// Errors of finished runs correct what the model omits.
#[test]
fn corrects_consistent_underestimates() {
    let alike = known(vec![sample(10, 8.0, 0.0, 2.0)]);
    let wrong = Measurements { errors: vec![2.0; 20], ..alike.clone() };
    let (right, longer) = (end(&alike, &[queued(40)], 1), end(&wrong, &[queued(40)], 1));
    assert!((longer.model.as_secs_f64() / right.model.as_secs_f64() - 1.0).abs() < 0.02);
    let (right, longer) = (right.all.unwrap(), longer.all.unwrap());
    let factor = longer.p50.as_secs_f64() / right.p50.as_secs_f64();
    assert!((1.8..2.0).contains(&factor), "{factor}");
    let width = longer.p90.as_secs_f64() / longer.p50.as_secs_f64();
    assert!(width < 1.2, "identical errors must give a narrow spread: {width}");
}

/// If runs vary less than the sites within a run, the variation between runs sets the spread.
#[test]
fn takes_the_spread_from_past_errors() {
    let mut random = Rng::with_seed(3);
    let took = (0..30).map(|_| (0.8 * normal(random.f64())).exp());
    let unlike = known(took.map(|seconds| sample(10, seconds, 0.0, 0.0)).collect());
    let width = |errors: Vec<f64>| {
        let all = all(&Measurements { errors, ..unlike.clone() }, &vec![queued(100); 3], 3);
        all.p90.as_secs_f64() / all.p50.as_secs_f64()
    };
    let (first, alike) = (width(vec![]), width([1.05, 0.95].repeat(10)));
    assert!(first > 1.6, "{first}");
    assert!((1.05..1.1).contains(&alike), "{alike}");
    // If runs vary more, the spread widens to match.
    let scattered = width([4.0, 0.25].repeat(10));
    assert!(scattered > 4.0, "{scattered}");
}

/// Simulates runs of 100 sites of very different sizes, on an API server of varying speed. About
/// 90% of the runs must end before the p90, and about half before the p50.
#[test]
#[ignore = "cargo test-all workflows"]
fn the_p90_holds_in_nine_of_ten_runs() {
    let mut random = Rng::with_seed(7);
    let mut errors = vec![];
    let (mut held, mut half, mut runs) = (0, 0, 0);
    for run in 0..400 {
        let day = (0.2 * normal(random.f64())).exp();
        let sizes: Vec<u64> =
            (0..100).map(|_| (20.0 * normal(random.f64()).exp()) as u64 + 1).collect();
        let done: Vec<Sample> = sizes
            .iter()
            .map(|n| {
                let noise = (0.3 * normal(random.f64())).exp();
                let n_f = *n as f64;
                sample(*n, n_f * 0.1 * noise, random.f64() * 5.0, n_f * 0.02)
            })
            .collect();
        let known = Measurements { errors: errors.clone(), ..known(done[..30].to_vec()) };
        let pending: Vec<Pending> = sizes[30..].iter().map(|n| queued(*n)).collect();
        let End { all, model, .. } = end(&known, &pending, 8);
        let expected = all.unwrap();
        // The actual duration: the same queue with the real site durations, times the speed of the
        // day.
        let truth = actual_duration(&done[30..], 8) * day;
        errors.push(truth / model.as_secs_f64());
        if run >= 20 {
            runs += 1;
            held += u32::from(truth <= expected.p90.as_secs_f64());
            half += u32::from(truth <= expected.p50.as_secs_f64());
        }
    }
    let (held, half) = (f64::from(held) / f64::from(runs), f64::from(half) / f64::from(runs));
    assert!((0.85..=0.95).contains(&held), "p90 held in {held}");
    assert!((0.4..=0.65).contains(&half), "p50 held in {half}");
}

fn actual_duration(sites: &[Sample], slots: usize) -> f64 {
    let (mut free, mut end) = (vec![0.0; slots], 0.0_f64);
    for site in sites {
        free.sort_by(f64::total_cmp);
        free[0] += (site.create + site.verify).as_secs_f64();
        end = end.max(free[0] + site.ready.unwrap().as_secs_f64());
    }
    end
}
