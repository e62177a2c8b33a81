//! Tests estimates against runs with known durations.

use super::rates::SecondsLeft;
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
    assert!((estimated.create.unwrap().expected.as_secs_f64() - 30.0).abs() < 1.0, "{estimated:?}");
    // A drill does not wait for workloads, so earlier drills are enough for it.
    drills.ready_timeout = None;
    assert!((all(&drills, &[queued(10)], 4).expected.as_secs_f64() - 40.0).abs() < 1.0);
}

/// With identical sites, only the number of slots matters.
#[test]
fn more_slots_shorten_the_queue() {
    let known = known(vec![sample(10, 8.0, 0.0, 2.0)]);
    let sites = vec![queued(10); 12];
    for (slots, expected) in [(1, 120.0), (4, 30.0), (12, 10.0), (100, 10.0)] {
        let end = end(&known, &sites, slots);
        let all = end.all.unwrap();
        let seconds = all.expected.as_secs_f64();
        assert!((seconds - expected).abs() < expected * 0.03, "{slots}: {seconds}");
        assert!(all.latest > all.expected);
        // Sites finish in queue order.
        assert!(end.sites.is_sorted_by_key(|left| left.unwrap().expected), "{end:?}");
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
        assert!(stages.is_sorted_by_key(|(_, left)| left.expected), "{stages:?}");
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
    let seconds = [estimate.queue, estimate.create, end.ready, end.all]
        .map(Option::unwrap)
        .map(|left| left.expected.as_secs());
    for (seconds, expected) in seconds.into_iter().zip([30, 38, 68, 70]) {
        assert!(seconds.abs_diff(expected) <= 2, "{seconds} {expected}");
    }
}

#[test]
fn remaining_time_depends_on_the_stage() {
    let known = known(vec![sample(100, 50.0, 20.0, 10.0)]);
    let rates = Rates::of(&known).unwrap();
    let rows = [
        (100, Stage::Queued, 80.0),
        (260, Stage::Queued, 140.0),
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
            rates.left_of_site(&at(objects, stage));
        let left = create + waiting + verify + hooks;
        assert!((left - expected).abs() < 1e-6, "{stage:?}: {left}");
    }
    let stuck = Pending { stuck: secs(40.0), ..at(100, Stage::Creating(50)) };
    assert_eq!(rates.left_of_site(&stuck).waiting, 60.0);
}

/// Each site has a fixed cost, so a large site is faster than many small ones.
#[test]
fn separates_fixed_and_per_object_cost() {
    let took = |n: u64| sample(n, 6.0 + n as f64 * 0.1, 0.0, 0.0);
    let known = known(vec![took(10), took(20), took(40)]);
    let seconds = all(&known, &[queued(1000)], 1).expected.as_secs_f64();
    assert!((seconds - 106.0).abs() < 1.0, "{seconds}");
}

#[test]
fn an_unfinished_site_always_has_time_left() {
    let known = known(vec![sample(10, 0.0, 0.0, 0.0)]);
    let all = all(&known, &[at(10, Stage::Verifying)], 4);
    assert_eq!(all, Remaining { expected: MIN_REMAINING, latest: MIN_REMAINING });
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
    assert!(end.sites[2].unwrap().expected < secs(110.0), "{end:?}");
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
        let seconds = all(&known, std::slice::from_ref(&site), 1).expected.as_secs_f64();
        assert!((seconds - expected).abs() < expected * 0.03, "{site:?}: {seconds}");
    }
    let end = end(&known, &[with(queued(10)), queued(10)], 1);
    assert!(end.sites[1].unwrap().expected < secs(21.0), "{end:?}");
    // Running hooks always have some time left.
    let late = all(&known, &[with(at(10, Stage::RunningHooks(secs(59.9))))], 1);
    assert!(late.expected >= MIN_REMAINING, "{late:?}");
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
        let seconds = all(&known, &pending, 4).expected.as_secs_f64();
        assert!((seconds - expected).abs() < expected * 0.03, "{pending:?}: {seconds}");
    }
}

#[test]
fn an_estimate_counts_down_until_the_next_one() {
    let made: Time = serde_json::from_str("\"2026-11-23T07:00:00Z\"").unwrap();
    let estimate = estimate(&known(vec![sample(10, 1.0, 0.0, 0.0)]), &[queued(10)], 1).unwrap();
    let estimate = Estimate { made: Some(made), ..estimate };
    let left = Remaining { expected: secs(30.0), latest: secs(40.0) };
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
    assert!((ready.unwrap().expected.as_secs_f64() - 8.0).abs() < 1.0, "{ready:?}");
}

#[test]
fn updates_the_eta_when_it_moves_by_a_tenth() {
    let then: Time = serde_json::from_str("\"2026-11-23T07:00:00Z\"").unwrap();
    let left =
        |seconds: f64, limit: f64| Remaining { expected: secs(seconds), latest: secs(limit) };
    let published = Eta::of(left(100.0, 150.0), None, then);
    let again = |after: i64, seconds, limit| {
        let now = then.plus_seconds(after);
        let eta = Eta::of(left(seconds, limit), Some(published), now);
        assert!(eta == published || eta.expected == now.plus_seconds(seconds as i64));
        eta != published
    };
    // The ETA stays the same while time passes as expected.
    assert!(!again(50, 50.0, 100.0));
    assert!(!again(50, 54.0, 100.0));
    assert!(again(50, 60.0, 100.0));
    assert!(again(50, 50.0, 150.0));
    assert!(again(100, 10.0, 50.0));
}
