//! Simulates years of backups and expiry with daily, weekly and monthly tiers.

use std::collections::BTreeMap;

use super::archives::{Needed, expired, kept_only_by_tiers, kept_until, reasons};
use super::{Owner, Purges};
use crate::kinds::{KeepBackups, Time};
use crate::store::fixtures::catalogued;
use crate::store::{ArchiveFile, CatalogueEntry, Identity, Safety, SiteArchives};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const KEEP_SECONDS: i64 = 2 * DAY;
const POLICY: KeepBackups = KeepBackups { days: 7, weeks: 4, months: 12 };

/// Day 0 is a Wednesday. The following year has a leap day.
fn day(number: i64) -> Time {
    let start: Time = serde_json::from_str("\"2027-09-01T00:00:00Z\"").unwrap();
    start.plus_seconds(number * DAY)
}

fn entry(uid: &str, time: Time) -> CatalogueEntry {
    let site = Identity { name: "acme".into(), uid: uid.into(), id: "site-1".into() };
    let keep_until_time = Some(time.plus_seconds(KEEP_SECONDS));
    CatalogueEntry { keep_until_time, ..catalogued(site, "b", time, &time.to_string()) }
}

fn add(store: &mut SiteArchives, policy: KeepBackups, mut entry: CatalogueEntry) {
    let entries = &mut store.listing.entries;
    entry.assign_tiers(policy, true);

    let location = entry.location.clone();
    store.files.push(ArchiveFile { location, size: entry.bytes, modified: entry.time });
    entries.push(entry);
    entries.sort_by_key(|it| it.time);
}

fn sweep(store: &mut SiteArchives, owner: &Owner, now: Time) {
    for gone in expired(store, owner, &Needed::default(), now).expired {
        store.listing.entries.retain(|it| it.location != gone.location);
        store.files.retain(|it| it.location != gone.location);
    }
}

fn explain(store: &SiteArchives, owner: &Owner, now: Time) -> Vec<String> {
    let all = reasons(store, owner, &Needed::default(), now);
    all.iter().map(|it| Vec::from_iter(it.iter().map(ToString::to_string)).join(",")).collect()
}

/// The oracle names each period with `strftime`, and shares no date arithmetic with the tiers.
#[test]
fn every_period_keeps_a_backup_despite_missed_runs_and_clock_changes() {
    let tiers = [("%F", 7 * DAY), ("%G-W%V", 28 * DAY), ("%Y-%m", 365 * DAY)];
    for seed in 0..3 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut store = SiteArchives::default();
        let mut promised = BTreeMap::new();
        let mut now = day(0);
        while now < day(450) {
            now = now.plus_seconds(match random.u32(..1000) {
                0..2 => random.i64(DAY..20 * DAY),
                2..5 => -random.i64(HOUR..30 * HOUR),
                _ => HOUR + random.i64(0..60),
            });

            let mut new = entry("u1", now);
            match random.u32(..10) {
                0 => continue,
                1 => new.failed.push("acme/data".into()),
                2 => new.safety = Some(Safety::Site),
                _ => {
                    for (format, seconds) in tiers {
                        let period = now.utc().format(format).to_string();
                        let promise = (now, now.plus_seconds(seconds));
                        let last = promised.entry(period).or_insert(promise);
                        *last = promise.max(*last);
                    }
                }
            }
            add(&mut store, POLICY, new);
            if random.u32(..6) > 0 {
                continue;
            }

            // A rebuilt cluster has neither the Site nor its policy.
            let live_site = random.bool().then(|| ("u1".to_owned(), Some(KEEP_SECONDS)));
            sweep(&mut store, &Owner { live_site, ..Owner::default() }, now);
            promised.retain(|_, (_, until)| *until >= now);

            let entries = &store.listing.entries;
            for (period, (time, _)) in &promised {
                assert!(
                    entries.iter().any(|it| it.time == *time),
                    "seed {seed}: {period} at {now}"
                );
            }
            let old = entries.iter().filter(|it| now.seconds_since(it.time) > KEEP_SECONDS).count();
            assert!(old <= 7 + 4 + 12 + 3, "seed {seed}: {old} old backups at {now}");
        }
        assert!(store.listing.entries[0].time > day(80), "monthly backups expire too");
    }
}

#[test]
fn a_tier_keeps_the_last_backup_that_was_taken_while_it_was_on() {
    let mut store = SiteArchives::default();
    let daily = KeepBackups { days: 7, ..KeepBackups::default() };
    let off = KeepBackups::default();
    for (hour, policy) in (0..).zip([off, daily, POLICY, POLICY, off]) {
        add(&mut store, policy, entry("u1", day(0).plus_seconds(hour * HOUR)));
    }

    let expected = ["", "", "", "Daily,Weekly,Monthly", "LastBackup"];
    assert_eq!(explain(&store, &Owner::default(), day(3)), expected);
}

#[test]
fn a_partial_backup_has_a_tier_only_in_a_period_without_a_complete_one() {
    let mut store = SiteArchives::default();
    for (number, is_partial) in [(0, false), (1, true), (31, true), (32, true), (70, false)] {
        let mut new = entry("u1", day(number));
        new.failed.extend(is_partial.then(|| "acme/data".into()));
        add(&mut store, POLICY, new);
    }

    assert_eq!(explain(&store, &Owner::default(), day(150))[..4], ["Monthly", "", "", "Monthly"]);
}

#[test]
fn neither_a_lossy_nor_a_missing_backup_takes_a_tier_and_recorded_tiers_stay() {
    let mut store = SiteArchives::default();
    for number in [0, 1, 2, 3, 4, 40] {
        add(&mut store, POLICY, entry("u1", day(number)));
    }
    let released =
        serde_json::json!({"filled": ["daily", "monthly"], "keepUntil": {"monthly": day(365)}});
    store.listing.entries[0].tiers = serde_json::from_value(released).unwrap();
    store.listing.entries[3].assign_tiers(POLICY, false);
    store.files.remove(4);

    assert_eq!(explain(&store, &Owner::default(), day(99))[..4], ["Monthly", "", "Monthly", ""]);
}

#[test]
fn a_backup_on_change_keeps_its_predecessor_as_long_as_itself() {
    let mut store = SiteArchives::default();
    for (number, keeps_previous) in [(0, false), (1, false), (50, true)] {
        add(
            &mut store,
            KeepBackups::default(),
            CatalogueEntry { keeps_previous, ..entry("u1", day(number)) },
        );
    }

    assert_eq!(explain(&store, &Owner::default(), day(52))[..2], ["", "Retention"]);
    assert_eq!(explain(&store, &Owner::default(), day(53)), ["", "", "LastBackup"]);
}

#[test]
fn a_tier_never_shortens_the_retention() {
    let mut store = SiteArchives::default();
    add(&mut store, POLICY, CatalogueEntry { keep_until_time: None, ..entry("u1", day(0)) });
    add(
        &mut store,
        POLICY,
        CatalogueEntry { keep_until_time: Some(day(900)), ..entry("u1", day(1)) },
    );
    add(&mut store, POLICY, entry("u1", day(2)));

    let until =
        |entry| kept_until(entry, &super::Index::of(&store), &Owner::default(), &Needed::default());
    let all: Vec<_> = store.listing.entries.iter().map(until).collect();
    assert_eq!(all, [None, Some(day(900)), Some(day(368))]);
}

#[test]
fn the_tiers_end_a_month_after_a_purge_unless_the_site_was_restored() {
    // The Site was lost with its cluster, restored and purged. Another tenant then got its ID.
    let mut store = SiteArchives::default();
    for (uid, number) in [("lost", 0), ("purged", 1), ("new", 3)] {
        add(&mut store, POLICY, entry(uid, day(number)));
    }
    let monthly = |purges: &Purges, number| -> Vec<bool> {
        let owner = Owner::of(&store.listing.entries, None, purges);
        explain(&store, &owner, day(number)).iter().map(|it| it.contains("Monthly")).collect()
    };

    let mut purges = Purges::default();
    purges.sites.insert("purged".into());
    purges.last_of_id.insert("site-1".into(), day(2));
    assert_eq!(monthly(&purges, 32), [true; 3]);
    assert_eq!(monthly(&purges, 33), [false, false, true]);

    purges.restored.insert("site-1".into());
    assert_eq!(monthly(&purges, 33), [true; 3]);
}

#[test]
fn a_tier_keeps_a_shared_archive_but_retains_no_volume() {
    let mut store = SiteArchives::default();
    let objects_location = Some(day(0).to_string());
    add(&mut store, KeepBackups::default(), entry("u1", day(0)));
    add(&mut store, POLICY, CatalogueEntry { objects_location, ..entry("u1", day(2)) });
    add(&mut store, KeepBackups::default(), entry("u1", day(3)));
    let owner = Owner::default();
    assert_eq!(explain(&store, &owner, day(99)), ["SharedArchive", "Monthly", "LastBackup"]);
    let only_by_tiers =
        |number| kept_only_by_tiers(&store, &owner, &Needed::default(), day(number));
    assert_eq!(only_by_tiers(3), [].into());
    assert_eq!(only_by_tiers(99), [day(0).to_string(), day(2).to_string()].into());
}
