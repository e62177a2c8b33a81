//! Table tests for backup schedules: slots, daylight saving time, missed slots and jitter.

use serde_json::{Value, json};

use super::*;
use crate::kinds::names;

fn time(text: &str) -> Time {
    serde_json::from_value(json!(text)).unwrap()
}

fn site_of(uid: &str, backup: Value, status: Value) -> Site {
    serde_json::from_value(json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site",
        "metadata": {"name": "acme", "uid": uid, "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"id": "site-1", "tenant": {"name": "Acme"}, "backup": backup},
        "status": status,
    }))
    .unwrap()
}

fn site(schedule: &str, zone: Option<&str>, last: &str) -> Site {
    let backup = json!({"schedule": schedule, "timeZone": zone, "keepSeconds": 86400});
    site_of("u", backup, json!({"state": "Active", "lastScheduleTime": last}))
}

fn jitter(site: &Site) -> i64 {
    let table = parse_schedule(site.spec.backup.as_ref().unwrap(), site).unwrap();
    table.jitter_seconds()
}

fn reason(decision: &Decision) -> &'static str {
    decision.condition.as_ref().unwrap().1.as_str()
}

/// Returns the slots within the given hours, found by advancing time as the operator does.
fn slots(schedule: &str, zone: &str, from: &str, hours: i64) -> String {
    let from = format!("{from}:00Z");
    let mut now = time(&from);
    let mut site = site(schedule, Some(zone), &from);
    let end = now.plus_seconds(hours * 3600 + jitter(&site));
    let mut found: Vec<String> = vec![];
    while now <= end {
        if let Some((slot, _)) = decide(&site, now).due {
            found.push(slot.utc().format("%m-%dT%H:%M:%S").to_string());
            site.status.as_mut().unwrap().last_schedule_time = Some(slot);
        }
        now = now.plus_seconds(600);
    }
    found.join(" ")
}

#[test]
fn slots_follow_the_time_zone_across_daylight_saving_changes() {
    for (schedule, zone, from, hours, expected) in [
        ("0 3 * * *", "Etc/UTC", "2026-06-01T00:00", 36, "06-01T03:00:00 06-02T03:00:00"),
        ("@daily", "Asia/Tokyo", "2026-06-01T00:00", 24, "06-01T15:00:00"),
        ("30 4 * * mon", "America/New_York", "2026-06-01T00:00", 24, "06-01T08:30:00"),
        (" @midnight ", " Asia/Tokyo ", "2026-06-01T00:00", 24, "06-01T15:00:00"),
        // Daylight saving time starts on 29 March at 01:00 UTC, so 02:30 does not exist on that
        // day.
        ("0 12 * * *", "Europe/Berlin", "2026-03-28T00:00", 47, "03-28T11:00:00 03-29T10:00:00"),
        ("30 2 * * *", "Europe/Berlin", "2026-03-28T20:00", 40, "03-29T01:00:00 03-30T00:30:00"),
        // It ends on 25 October at 01:00 UTC, so 02:30 occurs twice. One backup is enough.
        ("30 2 * * *", "Europe/Berlin", "2026-10-24T20:00", 40, "10-25T00:30:00 10-26T01:30:00"),
        // An hourly schedule runs in both hours.
        (
            "0 * * * *",
            "Europe/Berlin",
            "2026-10-24T23:30",
            3,
            "10-25T00:00:00 10-25T01:00:00 10-25T02:00:00",
        ),
        ("0 0 29 2 *", "Etc/UTC", "2028-02-28T00:00", 60, "02-29T00:00:00"),
    ] {
        assert_eq!(slots(schedule, zone, from, hours), expected, "{schedule} {zone} from {from}");
    }
}

#[test]
fn runs_only_the_latest_missed_slot() {
    let mut site = site("0 * * * *", None, "2026-06-01T03:00:00Z");
    let now = time("2026-06-01T09:40:00Z");
    let (slot, backup) = decide(&site, now).due.unwrap();
    assert_eq!(slot, time("2026-06-01T09:00:00Z"), "only the latest of six missed slots runs");
    assert_eq!(backup.spec.keep_until_time, Some(now.plus_seconds(86400)));
    assert_eq!(backup.spec.site_ref.uid.as_deref(), Some("u"));
    site.status.as_mut().unwrap().last_schedule_time = Some(slot);
    let decision = decide(&site, now);
    assert_eq!((&decision.due, reason(&decision)), (&None, "Scheduled"));
    let start = time("2026-06-01T10:00:00Z").plus_seconds(jitter(&site));
    assert_eq!(decision.next, Some(start));
    // Without a previous slot, the schedule starts at the Site's creation.
    let new = site_of("u", json!({"schedule": "@yearly"}), json!({"state": "Active"}));
    assert_eq!(decide(&new, now).due, None);
    let old = site_of("u", json!({"schedule": "@monthly"}), json!({"state": "Active"}));
    assert_eq!(decide(&old, now).due.unwrap().0, time("2026-06-01T00:00:00Z"));
    // A clock that jumps back does not repeat a slot.
    assert_eq!(decide(&site, time("2026-05-01T09:40:00Z")).due, None);
}

#[test]
fn delays_a_slot_by_the_site_jitter() {
    let mut site = site("0 * * * *", None, "2026-06-01T08:00:00Z");
    assert_eq!(jitter(&site), 0, "without hooks, this Site is in the first group");
    let hooks = json!({"beforeBackup": [{"name": "dump", "template": {"spec": {"template": {}}}}]});
    site.spec.hooks = serde_json::from_value(hooks).unwrap();
    let start = time("2026-06-01T09:00:00Z").plus_seconds(jitter(&site));
    assert!(jitter(&site) > 1);
    let before = decide(&site, start.plus_seconds(-1));
    assert_eq!((before.due, before.next), (None, Some(start)));
    assert_eq!(decide(&site, start).due.unwrap().0, time("2026-06-01T09:00:00Z"));
}

#[test]
fn names_the_backup_of_a_slot_deterministically() {
    let site = site("0 * * * *", None, "2026-06-01T03:00:00Z");
    let (slot, backup) = decide(&site, time("2026-06-01T09:40:00Z")).due.unwrap();
    let (_, again) = decide(&site, time("2026-06-01T09:59:00Z")).due.unwrap();
    assert_eq!(backup.name_any(), again.name_any());
    assert!(backup.name_any().starts_with("acme-20260601t0900-"), "{}", backup.name_any());
    let other = site_of("u2", json!({"schedule": "@hourly"}), json!({}));
    assert_ne!(name(&other, slot), name(&site, slot), "a later Site with the same name");
}

#[test]
fn reports_an_invalid_schedule_and_takes_no_backup() {
    let rows = [
        ("", None, "spec.backup.schedule"),
        ("* * * *", None, "spec.backup.schedule"),
        ("0 0 3 * * *", None, "spec.backup.schedule"),
        ("0 3 * * * 2027", None, "spec.backup.schedule"),
        ("61 * * * *", None, "spec.backup.schedule"),
        ("every day", None, "spec.backup.schedule"),
        ("@often", None, "spec.backup.schedule"),
        ("0 0 31 2 *", None, "0 0 31 2 *"),
        ("0 3 * * *", Some("Mars/Olympus"), "Mars/Olympus"),
        ("0 3 * * *", Some(""), "spec.backup.timeZone"),
        ("0 3 * * *", Some("europe/berlin"), "Europe/Berlin"),
        ("0 3 * * *", Some("america/new york"), "America/New_York"),
    ];
    for (schedule, zone, expected) in rows {
        let decision =
            decide(&site(schedule, zone, "2026-01-01T00:00:00Z"), time("2026-06-01T09:40:00Z"));
        assert_eq!(
            (&decision.due, decision.next, reason(&decision)),
            (&None, None, "InvalidSchedule"),
            "{schedule}"
        );
        let message = decision.condition.unwrap().2;
        assert!(message.contains(expected) && !message.contains('\n'), "{message}");
    }
}

#[test]
fn accepts_extended_day_syntax() {
    let rows = [("0 4 L * *", 30), ("0 4 15W * *", 15), ("0 4 * * 2L", 30), ("0 4 * * mon#2", 8)];
    for (schedule, day) in rows {
        let site = site(schedule, None, "2026-06-01T05:00:00Z");
        let next = decide(&site, time("2026-06-01T09:40:00Z")).next;
        let day = time(&format!("2026-06-{day:02}T04:00:00Z"));
        let late = next.map(|next| next.seconds_since(day));
        assert!(late.is_some_and(|late| (0..=1800).contains(&late)), "{schedule}: {next:?}");
    }
}

#[test]
fn pauses_while_the_site_is_not_active() {
    let now = time("2026-06-01T09:40:00Z");
    let schedule = json!({"schedule": "@hourly"});
    let deletion = json!({"requestRef": {"name": "r"}, "requestUid": "x", "phase": "Held"});
    for (status, expected) in [
        (json!({"state": "PendingDeletion", "deletion": deletion}), "DeletionRequest r"),
        (json!({"state": "Degraded"}), "Degraded"),
        (json!({"state": "AwaitingRestore"}), "AwaitingRestore"),
        (json!({}), "reconciled"),
    ] {
        let decision = decide(&site_of("u", schedule.clone(), status), now);
        assert_eq!((&decision.due, reason(&decision)), (&None, "EntityNotActive"));
        let message = decision.condition.unwrap().2;
        assert!(message.contains(expected), "{message}");
    }
    let mut restored = site_of("u", schedule, json!({"state": "Active"}));
    restored.metadata.annotations = Some([(names::ANNOTATION_RESTORE.into(), "x".into())].into());
    assert_eq!(reason(&decide(&restored, now)), "EntityNotActive");
    let suspended =
        site_of("u", json!({"schedule": "@hourly", "suspend": true}), json!({"state": "Active"}));
    assert_eq!(reason(&decide(&suspended, now)), "Suspended");
    let mut none = suspended;
    none.spec.backup = None;
    assert!(decide(&none, now).condition.unwrap().2.contains("@daily"));
    none.spec.backup = Some(BackupSchedule { schedule: "none".into(), ..Default::default() });
    assert_eq!(decide(&none, now), Decision { due: None, condition: None, next: None });
}

#[test]
fn reports_a_failed_backup_with_the_last_success() {
    let now = time("2026-06-01T03:40:00Z");
    let last = |status: &str| -> Backup {
        serde_json::from_value(json!({
            "metadata": {"name": "acme-3"}, "spec": {"siteRef": {"name": "acme"}},
            "status": {"conditions": [{
                "type": "Succeeded", "status": status, "lastTransitionTime": now,
                "reason": "DiscoveryFailed", "message": "metrics.k8s.io is unavailable",
            }]},
        }))
        .unwrap()
    };
    let condition = |verified: Option<&str>, last: Option<Backup>| {
        let verified = verified.map(|at| json!({"name": "b", "verifiedTime": at, "objects": 1}));
        let status = json!({"state": "Active", "lastScheduleTime": "2026-06-01T03:00:00Z", "lastBackup": verified});
        let site = site_of("u", json!({"schedule": "0 * * * *"}), status);
        with_last(decide(&site, now), &site, last.as_ref()).condition.unwrap()
    };
    let (early, late) = ("2026-06-01T02:01:00Z", "2026-06-01T03:01:00Z");
    for (verified, last, failed) in [
        (Some(late), Some(last("False")), false),
        (Some(early), None, false),
        (Some(early), Some(last("Unknown")), false),
        (None, Some(last("False")), true),
        (Some(early), Some(last("False")), true),
    ] {
        let (value, reason, message) = condition(verified, last);
        let expected = match failed {
            true => (ConditionStatus::False, Reason::BackupFailed),
            false => (ConditionStatus::True, Reason::Scheduled),
        };
        assert_eq!((value, reason), expected, "{message}");
        assert!(message.contains("0 * * * * Etc/UTC"), "{message}");
        assert_eq!(message.contains("acme-3: metrics.k8s.io is unavailable"), failed, "{message}");
        assert_eq!(message.contains(early), failed && verified.is_some(), "{message}");
    }
}

#[test]
fn spreads_a_fleet_over_groups() {
    for (schedule, bound) in
        [("@daily", 1800), ("@hourly", 360), ("*/5 * * * *", 30), ("* * * * *", 6)]
    {
        let backup = json!({ "schedule": schedule });
        let all: Vec<i64> = (0..500)
            .map(|i| jitter(&site_of(&format!("uid-{i}"), backup.clone(), json!({}))))
            .collect();
        assert!(all.iter().all(|jitter| (0..bound).contains(jitter)), "{schedule}");
        let times: std::collections::BTreeSet<_> = all.iter().collect();
        assert!(times.len() <= 6, "{schedule}: expected a few groups, got {times:?}");
        // About a fifth of the Sites start in each fifth of the jitter range.
        for fifth in 0..5 {
            let range = fifth * bound / 5..(fifth + 1) * bound / 5;
            let share = all.iter().filter(|jitter| range.contains(jitter)).count();
            assert!((40..=180).contains(&share), "{schedule}: {share} of 500 in {range:?}");
        }
    }
}

#[test]
fn postpones_a_due_backup_while_the_clocks_disagree() {
    let site = site("0 3 * * *", None, "2026-06-01T03:00:00Z");
    let due = decide(&site, time("2036-06-01T04:00:00Z"));
    assert!(due.due.is_some());
    assert_eq!(with_clocks(due.clone(), None), due);
    let postponed = with_clocks(due, Some(10 * 365 * 86_400));
    assert_eq!((&postponed.due, postponed.next), (&None, None));
    assert_eq!(reason(&postponed), "ClocksDisagree");
    // Clock skew has no effect if no backup is due.
    let before = decide(&site, time("2026-06-01T03:30:00Z"));
    assert_eq!(with_clocks(before.clone(), Some(86_400)), before);
}

#[test]
fn defers_recording_a_slot_unless_the_condition_changed_or_the_next_is_near() {
    let now = time("2026-06-02T04:00:00Z");
    let later = |schedule: &str, reason: Reason| {
        let mut site = site(schedule, None, "2026-06-01T03:00:00Z");
        let decision = decide(&site, now);
        let (holds, _, message) = decision.condition.clone().unwrap();
        let conditions = &mut site.status.as_mut().unwrap().conditions;
        conditions.set(ConditionType::BackupScheduled, holds, reason, message, None, now);
        let [few, many] =
            [8, 100_000].map(|together| defer_recording(&site, &decision, together, now));
        assert!(few.is_none() && many.is_none() || few < many && many < decision.next);
        few
    };
    assert_eq!(later("0 3 * * *", Reason::Scheduled), Some(time("2026-06-02T04:02:00Z")));
    assert_eq!(later("0 3 * * *", Reason::BackupFailed), None);
    assert_eq!(later("*/2 * * * *", Reason::Scheduled), None);
}

#[test]
fn only_the_scheduled_backup_records_its_slot() {
    let (slot, now) = (time("2026-06-02T03:00:00Z"), time("2026-06-02T04:00:00Z"));
    let due = site("0 3 * * *", None, "2026-06-01T03:00:00Z");
    let last_backup = |name| LastBackup { name, verified_time: now, objects: 1 };
    let next = slot.plus_seconds(86_400 + jitter(&due));
    assert_eq!(unrecorded_slot(&due, &last_backup(name(&due, slot))), Some((slot, Some(next))));
    assert_eq!(unrecorded_slot(&due, &last_backup("by-hand".to_owned())), None);
}
