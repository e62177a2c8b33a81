//! Tables of times: slots, clock changes, missed ones, jitter.

use serde_json::{Value, json};

use super::*;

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
    let table = timetable(site.spec.backup.as_ref().unwrap(), site).unwrap();
    table.jitter_seconds()
}

fn reason(decision: &Decision) -> &'static str {
    decision.condition.as_ref().unwrap().1.as_str()
}

/// The slots of a schedule within so many hours, walked as the operator does.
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
fn slots_come_in_the_time_of_the_zone_whatever_its_clock_does() {
    for (schedule, zone, from, hours, expected) in [
        ("0 3 * * *", "Etc/UTC", "2026-06-01T00:00", 36, "06-01T03:00:00 06-02T03:00:00"),
        ("@daily", "Asia/Tokyo", "2026-06-01T00:00", 24, "06-01T15:00:00"),
        ("30 4 * * mon", "America/New_York", "2026-06-01T00:00", 24, "06-01T08:30:00"),
        (" @midnight ", " Asia/Tokyo ", "2026-06-01T00:00", 24, "06-01T15:00:00"),
        // Europe's clocks go forward on 29 March at 01:00 UTC: 02:30 is not there on that day.
        ("0 12 * * *", "Europe/Berlin", "2026-03-28T00:00", 47, "03-28T11:00:00 03-29T10:00:00"),
        ("30 2 * * *", "Europe/Berlin", "2026-03-28T20:00", 40, "03-29T01:00:00 03-30T00:30:00"),
        // And back on 25 October at 01:00 UTC: 02:30 is there twice, and one backup is enough.
        ("30 2 * * *", "Europe/Berlin", "2026-10-24T20:00", 40, "10-25T00:30:00 10-26T01:30:00"),
        // What comes every hour comes in both.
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
fn missed_ones_are_made_up_for_once() {
    let mut site = site("0 * * * *", None, "2026-06-01T03:00:00Z");
    let now = time("2026-06-01T09:40:00Z");
    let (slot, backup) = decide(&site, now).due.unwrap();
    assert_eq!(slot, time("2026-06-01T09:00:00Z"), "the latest of six");
    assert_eq!(backup.spec.keep_until_time, Some(now.plus_seconds(86400)));
    assert_eq!(backup.spec.site_ref.uid.as_deref(), Some("u"));
    site.status.as_mut().unwrap().last_schedule_time = Some(slot);
    let decision = decide(&site, now);
    assert_eq!((&decision.due, reason(&decision)), (&None, "Scheduled"));
    let begins = time("2026-06-01T10:00:00Z").plus_seconds(jitter(&site));
    assert_eq!(decision.next, Some(begins));
    // One that was never made by its schedule counts from when the Site was created.
    let new = site_of("u", json!({"schedule": "@yearly"}), json!({"state": "Active"}));
    assert_eq!(decide(&new, now).due, None);
    let old = site_of("u", json!({"schedule": "@monthly"}), json!({"state": "Active"}));
    assert_eq!(decide(&old, now).due.unwrap().0, time("2026-06-01T00:00:00Z"));
    // A clock that was set back makes no slot come twice.
    assert_eq!(decide(&site, time("2026-05-01T09:40:00Z")).due, None);
}

#[test]
fn a_slot_begins_later_by_what_is_the_sites_own() {
    let mut site = site("0 * * * *", None, "2026-06-01T08:00:00Z");
    assert_eq!(jitter(&site), 0, "it is of the first group, while it has no hook");
    let hooks = json!({"beforeBackup": [{"name": "dump", "template": {"spec": {"template": {}}}}]});
    site.spec.hooks = serde_json::from_value(hooks).unwrap();
    let begins = time("2026-06-01T09:00:00Z").plus_seconds(jitter(&site));
    assert!(jitter(&site) > 1);
    let before = decide(&site, begins.plus_seconds(-1));
    assert_eq!((before.due, before.next), (None, Some(begins)));
    assert_eq!(decide(&site, begins).due.unwrap().0, time("2026-06-01T09:00:00Z"));
}

#[test]
fn one_slot_has_one_name() {
    let site = site("0 * * * *", None, "2026-06-01T03:00:00Z");
    let (slot, backup) = decide(&site, time("2026-06-01T09:40:00Z")).due.unwrap();
    let (_, again) = decide(&site, time("2026-06-01T09:59:00Z")).due.unwrap();
    assert_eq!(backup.name_any(), again.name_any());
    assert!(backup.name_any().starts_with("acme-20260601t0900-"), "{}", backup.name_any());
    let other = site_of("u2", json!({"schedule": "@hourly"}), json!({}));
    assert_ne!(name(&other, slot), name(&site, slot), "a later Site of that name");
}

#[test]
fn what_is_no_schedule_is_told_and_does_no_harm() {
    let rows = [
        ("", None, "spec.backup.schedule"),
        ("* * * *", None, "5 fields"),
        ("0 0 3 * * *", None, "5 fields"),
        ("0 3 * * * 2027", None, "5 fields"),
        ("61 * * * *", None, "5 fields"),
        ("every day", None, "5 fields"),
        ("@often", None, "5 fields"),
        ("0 0 31 2 *", None, "never comes"),
        ("0 3 * * *", Some("Mars/Olympus"), "Mars/Olympus"),
        ("0 3 * * *", Some(""), "spec.backup.timeZone"),
        ("0 3 * * *", Some("europe/berlin"), "as Europe/Berlin"),
        ("0 3 * * *", Some("america/new york"), "as America/New_York"),
    ];
    for (schedule, zone, words) in rows {
        let decision =
            decide(&site(schedule, zone, "2026-01-01T00:00:00Z"), time("2026-06-01T09:40:00Z"));
        assert_eq!(
            (&decision.due, decision.next, reason(&decision)),
            (&None, None, "InvalidSchedule"),
            "{schedule}"
        );
        let message = decision.condition.unwrap().2;
        assert!(message.contains(words) && !message.contains('\n'), "{message}");
    }
}

#[test]
fn more_words_for_days_than_a_cronjob_has() {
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
fn paused_while_the_site_is_not_active() {
    let now = time("2026-06-01T09:40:00Z");
    let schedule = json!({"schedule": "@hourly"});
    let deletion = json!({"requestRef": {"name": "r"}, "requestUid": "x", "phase": "Held"});
    for (status, words) in [
        (json!({"state": "PendingDeletion", "deletion": deletion}), "held by DeletionRequest r"),
        (json!({"state": "Degraded"}), "is Degraded"),
        (json!({"state": "AwaitingRestore"}), "is AwaitingRestore"),
        (json!({}), "not looked at yet"),
    ] {
        let decision = decide(&site_of("u", schedule.clone(), status), now);
        assert_eq!((&decision.due, reason(&decision)), (&None, "EntityNotActive"));
        let message = decision.condition.unwrap().2;
        assert!(message.contains(words), "{message}");
    }
    let mut restored = site_of("u", schedule, json!({"state": "Active"}));
    restored.metadata.annotations = Some([(names::ANNOTATION_RESTORE.into(), "x".into())].into());
    assert_eq!(reason(&decide(&restored, now)), "EntityNotActive");
    let suspended =
        site_of("u", json!({"schedule": "@hourly", "suspend": true}), json!({"state": "Active"}));
    assert_eq!(reason(&decide(&suspended, now)), "Suspended");
    let mut none = suspended;
    none.spec.backup = None;
    assert_eq!(decide(&none, now), Decision { due: None, condition: None, next: None });
}

#[test]
fn since_when_no_backup_has_succeeded() {
    let now = time("2026-06-01T03:40:00Z");
    let last = |status: &str| -> Backup {
        serde_json::from_value(json!({
            "metadata": {"name": "acme-3"}, "spec": {"siteRef": {"name": "acme"}},
            "status": {"conditions": [{
                "type": "Succeeded", "status": status, "lastTransitionTime": now,
                "reason": "DiscoveryFailed", "message": "metrics.k8s.io does not answer",
            }]},
        }))
        .unwrap()
    };
    let told = |verified: Option<&str>, last: Option<Backup>| {
        let verified = verified.map(|at| json!({"name": "b", "verifiedTime": at, "objects": 1}));
        let status = json!({"state": "Active", "lastScheduleTime": "2026-06-01T03:00:00Z", "lastBackup": verified});
        let site = site_of("u", json!({"schedule": "0 * * * *"}), status);
        with_last(decide(&site, now), &site, last.as_ref()).condition.unwrap()
    };
    let plain = "backups are made at 0 * * * * Etc/UTC";
    let why = "Backup acme-3: metrics.k8s.io does not answer";
    let (early, late) = ("2026-06-01T02:01:00Z", "2026-06-01T03:01:00Z");
    for (verified, last, expected) in [
        (Some(late), Some(last("False")), plain.to_owned()),
        (Some(early), None, plain.to_owned()),
        (Some(early), Some(last("Unknown")), plain.to_owned()),
        (None, Some(last("False")), format!("{plain}, and none has succeeded yet: {why}")),
        (
            Some(early),
            Some(last("False")),
            format!("{plain}, and none has succeeded since {early} (b): {why}"),
        ),
    ] {
        let (holds, reason, message) = told(verified, last);
        assert_eq!(message, expected);
        let good = (ConditionStatus::True, Reason::Scheduled);
        let bad = (ConditionStatus::False, Reason::BackupFailed);
        assert_eq!((holds, reason), if message == plain { good } else { bad });
    }
}

#[test]
fn a_fleet_does_not_begin_at_once() {
    for (schedule, bound) in
        [("@daily", 1800), ("@hourly", 360), ("*/5 * * * *", 30), ("* * * * *", 6)]
    {
        let backup = json!({ "schedule": schedule });
        let all: Vec<i64> = (0..500)
            .map(|i| jitter(&site_of(&format!("uid-{i}"), backup.clone(), json!({}))))
            .collect();
        assert!(all.iter().all(|jitter| (0..bound).contains(jitter)), "{schedule}");
        let times: std::collections::BTreeSet<_> = all.iter().collect();
        assert!(times.len() <= 6, "{schedule}: they begin in groups, not at {times:?}");
        // In each fifth of the time begins about a fifth of them.
        for fifth in 0..5 {
            let range = fifth * bound / 5..(fifth + 1) * bound / 5;
            let share = all.iter().filter(|jitter| range.contains(jitter)).count();
            assert!((40..=180).contains(&share), "{schedule}: {share} of 500 in {range:?}");
        }
    }
}

#[test]
fn a_clock_that_jumps_makes_no_backup_that_is_kept_for_years() {
    let site = site("0 3 * * *", None, "2026-06-01T03:00:00Z");
    let due = decide(&site, time("2036-06-01T04:00:00Z"));
    assert!(due.due.is_some());
    assert_eq!(with_clocks(due.clone(), None), due);
    let waits = with_clocks(due, Some(10 * 365 * 86_400));
    assert_eq!((&waits.due, waits.next), (&None, None));
    assert_eq!(reason(&waits), "ClocksDisagree");
    // Where nothing is due, nothing waits.
    let before = decide(&site, time("2026-06-01T03:30:00Z"));
    assert_eq!(with_clocks(before.clone(), Some(86_400)), before);
}

#[test]
fn a_slot_is_left_to_its_backup_unless_there_is_news_or_the_next_one_is_near() {
    let now = time("2026-06-02T04:00:00Z");
    let later = |schedule: &str, said: &str| {
        let mut site = site(schedule, None, "2026-06-01T03:00:00Z");
        let decision = decide(&site, now);
        let (holds, reason, message) = decision.condition.clone().unwrap();
        let conditions = &mut site.status.as_mut().unwrap().conditions;
        conditions.set(ConditionType::BackupScheduled, holds, reason, message + said, None, now);
        note_later(&site, &decision, now)
    };
    assert_eq!(later("0 3 * * *", ""), Some(time("2026-06-02T04:02:00Z")));
    assert_eq!(later("0 3 * * *", ", and none has succeeded"), None);
    assert_eq!(later("*/2 * * * *", ""), None);
}

#[test]
fn only_the_backup_of_a_slot_notes_it() {
    let (slot, now) = (time("2026-06-02T03:00:00Z"), time("2026-06-02T04:00:00Z"));
    let due = site("0 3 * * *", None, "2026-06-01T03:00:00Z");
    let made = |name| LastBackup { name, verified_time: now, objects: 1 };
    let next = slot.plus_seconds(86_400 + jitter(&due));
    assert_eq!(unnoted_slot(&due, &made(name(&due, slot))), Some((slot, Some(next))));
    assert_eq!(unnoted_slot(&due, &made("by-hand".to_owned())), None);
}
