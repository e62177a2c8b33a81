//! Tests the estimates that a Restore publishes and stores.

use serde_json::json;

use super::*;
use crate::restore::estimate::End;
use crate::restore::fixtures;

fn job(name: &str, objects: i64) -> Job {
    let mut job = fixtures::job(name);
    job.backup.objects = objects;
    job
}

fn took(seconds: u64) -> Sample {
    let time = Duration::from_secs(seconds);
    Sample {
        objects: 10,
        create: time,
        ready: Some(Duration::ZERO),
        verify: Duration::ZERO,
        hooks: None,
    }
}

fn restore() -> Restore {
    serde_json::from_value(json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": { "name": "r" },
        "spec": { "source": { "store": "All" } },
        "status": { "startTime": "2026-11-23T07:00:00Z" },
    }))
    .unwrap()
}

fn run(seconds: u64, drill: bool) -> RunTimings {
    serde_json::from_value(json!({
    "format": FORMAT, "restore": "r", "restoreUid": "u", "drill": drill,
    "startTime": "2026-11-22T10:00:00Z", "parallelism": 16,
    "sites": [{ "objects": 10, "createMilliseconds": seconds * 1000,
                "readyMilliseconds": 0, "verifyMilliseconds": 0 }],
    }))
    .unwrap()
}

fn seconds(forecast: &Forecast) -> Option<u64> {
    let latest = forecast.latest()?;
    let End { all, .. } = latest.end.as_ref()?;
    Some((*all)?.expected.as_secs())
}

/// With earlier runs in the store, an estimate exists from the start. It adapts once sites finish.
#[test]
fn starts_from_earlier_runs_and_adapts_to_this_one() {
    let jobs = ["a", "b", "c"].map(|name| job(name, 10));
    let (mut sites, stages) = (SitesProgress::new(), Stages::default());
    let mut nothing = Forecast::from(&[], false);
    nothing.refresh(&jobs, &sites, &stages, 1);
    assert_eq!(nothing.latest(), None);

    let mut forecast = Forecast::from(&[run(20, false)], false);
    forecast.refresh(&jobs, &sites, &stages, 1);
    assert_eq!(seconds(&forecast), Some(60));

    let done = SiteProgress {
        durations: Some(took(100)),
        ended: Some(Err(vec![])),
        ..SiteProgress::default()
    };
    sites.insert("a".into(), done);
    forecast.refresh(&jobs, &sites, &stages, 1);
    assert_eq!(seconds(&forecast), Some(60), "the refresh is throttled");
    forecast.force_refresh(&jobs, &sites, &stages, 1);
    assert_eq!(seconds(&forecast), Some(120), "two sites, at the mean of 20 s and 100 s");
}

/// The first sites to finish are the quick ones, so they are no basis for the others.
#[test]
fn the_first_restore_has_no_estimate_until_a_third_of_its_objects_are_finished() {
    let jobs: Vec<Job> =
        (0..4).map(|number| job(&number.to_string(), if number < 3 { 10 } else { 60 })).collect();
    let (mut sites, mut forecast) = (SitesProgress::new(), Forecast::from(&[], false));
    for (number, has_estimate) in [(0, false), (1, false), (2, true)] {
        let done = SiteProgress {
            durations: Some(took(1)),
            ended: Some(Err(vec![])),
            ..SiteProgress::default()
        };
        sites.insert(number.to_string(), done);
        forecast.force_refresh(&jobs, &sites, &Stages::default(), 1);
        assert_eq!(seconds(&forecast).is_some(), has_estimate, "{number}");
    }
}

/// After a restart, only the result of a verified site is known.
#[test]
fn counts_sites_verified_before_a_restart() {
    let jobs = ["a", "b"].map(|name| job(name, 10));
    let site = json!({"name": "a", "uid": "u", "namespaces": [], "objects": 10});
    let ended = Some(Ok(serde_json::from_value(site).unwrap()));
    let sites =
        SitesProgress::from([("a".into(), SiteProgress { ended, ..SiteProgress::default() })]);
    assert_eq!(percent(&jobs, &sites), 50);
}

#[test]
fn updates_a_site_only_when_its_eta_moves() {
    let jobs = ["a", "b"].map(|name| job(name, 10));
    let (mut sites, stages) = (SitesProgress::new(), Stages::default());
    let now: Time = serde_json::from_value(json!("2026-11-23T07:00:00Z")).unwrap();
    let mut forecast = Forecast::from(&[run(100, false)], false);
    forecast.refresh(&jobs, &sites, &stages, 1);
    let first = forecast.initial_etas(&["a"], now)[0].unwrap();
    assert!(first.no_later > first.expected && first.expected > now);
    let updates = forecast.changed_etas(&sites, now);
    assert_eq!(updates.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["b"]);
    assert_eq!(forecast.changed_etas(&sites, now), []);
    // The restore is slower than estimated.
    let later = now.plus_seconds(60);
    assert_eq!(forecast.changed_etas(&sites, later), [], "updates are at least ten seconds apart");
    for (_, at) in forecast.published_etas.values_mut() {
        *at -= ETA_INTERVAL;
    }
    assert_eq!(forecast.changed_etas(&sites, later).len(), 2);
    // An ETA that has passed is updated immediately.
    assert_eq!(forecast.changed_etas(&sites, later.plus_seconds(1000)).len(), 2);
    // A finished site gets no update, although the latest estimate includes it.
    sites.insert("a".into(), SiteProgress { ended: Some(Err(vec![])), ..SiteProgress::default() });
    assert_eq!(forecast.changed_etas(&sites, later.plus_seconds(2000)).len(), 1);
}

#[test]
fn stores_estimates_with_the_actual_duration() {
    let jobs = ["a", "b"].map(|name| job(name, 10));
    let mut sites = SitesProgress::new();
    let mut forecast = Forecast::from(&[run(100, false)], false);
    let half = SiteProgress {
        durations: Some(took(60)),
        ended: Some(Err(vec![])),
        ..SiteProgress::default()
    };
    half.done.store(10, std::sync::atomic::Ordering::Relaxed);
    sites.insert("a".into(), half);
    sites.get_mut("a").unwrap().prepared = Some(crate::restore::site::attempt::Prepared {
        priority: 0,
        since: serde_json::from_value(json!("2026-11-23T07:00:00Z")).unwrap(),
        total: 10,
        fresh: false,
        hooks: false,
        volumes: vec![],
        index: None,
        place: Some((1, 2)),
    });
    forecast.refresh(&jobs, &sites, &Stages::default(), 1);
    let noted: Vec<u8> = forecast.checkpoints.iter().map(|noted| noted.at_percent).collect();
    assert_eq!(noted, [50], "half of the objects");
    let stored = forecast.timings(&restore(), "u", &sites).unwrap();
    assert_eq!((stored.sites.len(), stored.estimates.len()), (1, 1));
    assert!(stored.estimates[0].actual_milliseconds < 1000, "{stored:?}");
    assert_eq!(forecast.timings(&restore(), "u", &SitesProgress::new()), None);
    let metrics = Metrics::new();
    record_accuracy(&metrics, &stored);
    let text = metrics.encode();
    assert!(text.contains("reprieve_restore_estimates_total{at=\"50\",held=\"true\"} 1"), "{text}");
}

/// The remaining time of a site that runs hooks comes from the hooks of earlier restores.
#[test]
fn estimates_running_hooks_from_earlier_restores() {
    let jobs = [job("a", 10)];
    let with_hooks = |seconds: u64, drill| {
        let mut run = run(0, drill);
        run.sites[0].hooks_milliseconds = Some(seconds * 1000);
        run
    };
    let (mut sites, stages) = (SitesProgress::new(), Stages::default());
    let started = Some(Instant::now());
    sites.insert("a".into(), SiteProgress { started, ..SiteProgress::default() });
    stages.set("a", SiteStage::RunningHooks);
    let mut forecast = Forecast::from(&[with_hooks(300, false), with_hooks(3, true)], false);
    forecast.refresh(&jobs, &sites, &stages, 1);
    assert!(seconds(&forecast).unwrap().abs_diff(300) < 10, "{forecast:?}");
    // Drills run different hooks, and old records have no hook timings.
    for runs in [vec![with_hooks(3, true)], vec![run(20, false)]] {
        let mut forecast = Forecast::from(&runs, false);
        forecast.refresh(&jobs, &sites, &stages, 1);
        assert!(forecast.latest().is_some() && seconds(&forecast).is_none(), "{forecast:?}");
        let now: Time = serde_json::from_value(json!("2026-11-23T07:00:00Z")).unwrap();
        assert_eq!(
            (forecast.initial_etas(&["a"], now), forecast.changed_etas(&sites, now)),
            (vec![None], vec![])
        );
    }
    let took = Sample { hooks: Some(Duration::from_secs(7)), ..took(1) };
    sites.insert("a".into(), SiteProgress { durations: Some(took), ..SiteProgress::default() });
    let stored = forecast.timings(&restore(), "u", &sites).unwrap();
    assert_eq!(stored.sites[0].hooks_milliseconds, Some(7000));
}
