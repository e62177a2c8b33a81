//! Tests when a changed Site is backed up, and since when it counts as unsaved.

use serde_json::json;

use super::*;
use crate::cluster::objects::digest::ShortDigest;
use crate::cluster::objects::digest::digest_of;
use crate::kinds::BackupPurpose;
use crate::kinds::SiteState;

fn minute(number: i64) -> Time {
    chrono::DateTime::from_timestamp(1_800_000_000 + 60 * number, 0).unwrap().into()
}

fn site() -> Site {
    let site = json!({
        "metadata": {"name": "acme", "uid": "u", "creationTimestamp": minute(0)},
        "spec": {"id": "1", "tenant": {"name": "Acme"}, "backup": {"schedule": "@daily"}},
        "status": {"state": "Active"},
    });
    serde_json::from_value(site).unwrap()
}

fn scan(time: i64, content: i64) -> Option<Scan> {
    let digest = ShortDigest::parse(&digest_of(&content.to_be_bytes()))?;
    Some(Scan { time: minute(time), digest, content: digest })
}

fn saved(time: i64, content: i64) -> Ended {
    Ended {
        name: String::new(),
        uid: None,
        created: Some(minute(time)),
        verified: true,
        is_partial: false,
        is_safety: false,
        purpose: BackupPurpose::Scheduled,
        digest: scan(time, content).map(|it| it.digest),
    }
}

fn facts<'a>(site: &'a Site, backups: &'a [Ended], scan: Option<Scan>) -> Facts<'a> {
    Facts {
        site,
        interval_seconds: Some(3600),
        backups,
        has_open_backup: false,
        scan,
        matched: None,
        deployed: None,
        has_workloads: false,
    }
}

#[test]
fn every_site_gets_its_first_backup_a_minute_after_its_workloads() {
    let site = site();
    for interval_seconds in [Some(3600), None] {
        let due = |backups: &[Ended], deployed: Option<i64>, has_workloads, now| {
            let (deployed, rest) = (deployed.map(minute), facts(&site, backups, None));
            let facts = Facts { interval_seconds, deployed, has_workloads, ..rest };
            decide(facts, minute(now)).unwrap().due_since
        };

        assert_eq!(due(&[], None, false, 30), None);
        assert_eq!(due(&[], Some(3), true, 3), None);
        assert_eq!(due(&[], Some(3), false, 4), Some(minute(4)));
        assert_eq!(due(&[], None, true, 5), Some(minute(1)), "the journal has missed them");
        assert_eq!(due(&[], Some(-5), false, 5), None, "they were an earlier Site's");
        assert_eq!(due(&[saved(4, 1)], Some(6), true, 30), None);
    }
}

#[test]
fn a_tenant_that_is_deployed_after_its_first_backup_is_saved_soon() {
    let mut site = site();
    site.annotations_mut().insert(names::ANNOTATION_FIRST_BACKUP.to_owned(), "u".to_owned());
    let due = |backups: &[Ended], now| {
        let facts = Facts { deployed: Some(minute(3)), ..facts(&site, backups, None) };
        decide(facts, minute(now)).unwrap().due_since
    };

    assert_eq!(due(&[saved(1, 1)], 3), None);
    assert_eq!(due(&[saved(1, 1)], 4), Some(minute(4)));
    assert_eq!(due(&[saved(1, 1), saved(4, 2)], 10), None);
    assert_eq!(due(&[saved(1, 1), saved(2, 2)], 10), None, "later additions wait for the interval");
}

#[test]
fn only_a_readable_backup_with_the_same_digest_saves_a_site() {
    let damaged = Ended { verified: false, ..saved(20, 1) };
    let partial = Ended { is_partial: true, ..damaged.clone() };
    let safety = Ended { is_safety: true, ..saved(20, 2) };
    let failed = Ended { verified: false, digest: None, ..saved(150, 0) };
    for (case, backups, scan, is_due, saved_at) in [
        ("unchanged", vec![saved(10, 1)], scan(195, 1), false, 195),
        ("changed", vec![saved(10, 1)], scan(195, 2), true, 10),
        ("changed within the interval", vec![saved(150, 1)], scan(195, 2), false, 150),
        ("changed back", vec![saved(10, 1), saved(20, 2)], scan(195, 1), true, 195),
        ("not scanned", vec![saved(10, 1)], None, false, 10),
        ("scanned before the backup", vec![saved(10, 1)], scan(5, 2), false, 10),
        ("no backup", vec![], None, true, 0),
        ("damaged", vec![damaged], scan(195, 1), true, 0),
        ("only in a safety backup", vec![saved(10, 1), safety], scan(195, 2), true, 10),
        ("partial", vec![partial], scan(195, 1), false, 195),
        ("failed recently", vec![saved(10, 1), failed], scan(195, 2), false, 10),
        ("of an earlier Site", vec![saved(-10, 1)], scan(195, 1), true, 0),
        ("from the future", vec![saved(900, 1)], scan(195, 2), true, 0),
    ] {
        let decision = decide(facts(&site(), &backups, scan), minute(200)).unwrap();
        assert_eq!(decision.due_since.is_some(), is_due, "{case}");
        assert_eq!(decision.saved_time, minute(saved_at), "{case}");
        assert_eq!(decision.is_overdue, saved_at < 80, "{case}");
    }
}

#[test]
fn a_new_busy_suspended_or_held_site_gets_no_backup() {
    let mut site = site();
    let due = |facts: Facts<'_>, now| decide(facts, minute(now)).map(|it| it.due_since.is_some());
    assert_eq!(due(facts(&site, &[], None), 59), Some(false));
    assert_eq!(due(facts(&site, &[], None), 60), Some(true));
    assert_eq!(due(Facts { has_open_backup: true, ..facts(&site, &[], None) }, 60), Some(false));

    site.status.as_mut().unwrap().next_backup_time = Some(minute(90));
    let around_slot = [87, 88, 92, 93].map(|now| due(facts(&site, &[], None), now));
    assert_eq!(around_slot, [true, false, false, true].map(Some));

    let mut without_data = site.clone();
    let missing =
        serde_json::from_value(json!([{"claim": "acme/db", "volume": "pv", "source": "Unknown"}]))
            .unwrap();
    without_data.status.as_mut().unwrap().missing_volumes = missing;
    assert_eq!(due(facts(&without_data, &[], None), 60), Some(false));

    site.spec.backup.as_mut().unwrap().suspend = true;
    assert_eq!(due(facts(&site, &[], None), 60), Some(false));
    site.status.as_mut().unwrap().state = Some(SiteState::PendingDeletion);
    assert_eq!(due(facts(&site, &[], None), 60), None);
}

#[test]
fn every_change_is_saved_within_the_interval_and_the_reported_time_is_true() {
    let site = site();
    let mut random = fastrand::Rng::with_seed(81);
    let mut backups = vec![saved(0, 0)];
    let mut content = 0;
    let mut first_unsaved = None;
    let mut last_scan = None;
    let mut matched = None;
    for now in 1..20_000 {
        if random.u32(..90) == 0 {
            content = now;
            first_unsaved.get_or_insert(now);
        }
        if now % 10 == 0 {
            last_scan = scan(now, content);
        }

        let facts = Facts { matched, ..facts(&site, &backups, last_scan) };
        let decision = decide(facts, minute(now)).unwrap();
        matched = decision.matched;
        assert!(first_unsaved.is_none_or(|it| decision.saved_time < minute(it) && now - it < 60));
        assert!(decision.saved_time >= minute(now - 60), "minute {now}");

        if decision.due_since.is_some() {
            assert!(first_unsaved.take().is_some(), "a needless backup at minute {now}");
            backups = vec![saved(now, content)];
        }
    }
}
