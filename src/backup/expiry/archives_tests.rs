//! Tests for which backups expire, and for each reason to keep one.

use serde_json::json;

use crate::backup::expiry::decide::may_remove;
use crate::backup::expiry::facts::Kept;
use crate::kinds::{BackupPurpose, HeldBackup, Time};
use crate::store::Documents;
use crate::store::expiry::archives::*;
use crate::store::expiry::{Owner, Purges};
use crate::store::fixtures::catalogued;
use crate::store::{
    ArchiveFile, CatalogueEntry, Damage, Hold, Identity, Listing, SiteArchives, StoreError,
    Summary, layout,
};

fn at(seconds: i64) -> Time {
    chrono::DateTime::from_timestamp(1_800_000_000 + seconds, 0).unwrap().into()
}

const DAY: i64 = 86_400;

/// A backup taken on `day` and kept for `keep` days.
fn entry(uid: &str, day: i64, keep: Option<i64>) -> CatalogueEntry {
    let (id, backup) = ("site-1", format!("b{day}"));
    let site = Identity { name: "acme".into(), uid: uid.into(), id: id.into() };
    let location = layout::archive(id, &backup, "u", "1");
    CatalogueEntry {
        keep_until_time: keep.map(|keep| at((day + keep) * DAY)),
        ..catalogued(site, &backup, at(day * DAY), &location)
    }
}

fn archives(entries: Vec<CatalogueEntry>) -> SiteArchives {
    let archive = |e: &CatalogueEntry| ArchiveFile {
        location: e.location.clone(),
        size: e.bytes,
        modified: e.time,
    };
    SiteArchives {
        files: entries.iter().map(archive).collect(),
        listing: Listing { entries, refused: vec![] },
        ..SiteArchives::default()
    }
}

fn existing(keep_days: Option<i64>) -> Owner {
    let keep = keep_days.map(|days| days * DAY);
    Owner { live_site: Some(("u1".into(), keep)), ..Owner::default() }
}

fn expired_on(archives: &SiteArchives, owner: &Owner, needed: &Needed, day: i64) -> Vec<String> {
    let verdict = expired(archives, owner, needed, at(day * DAY + 1));
    verdict.expired.into_iter().map(|entry| entry.backup).collect()
}

#[test]
fn the_latest_retention_time_applies() {
    let all = || {
        archives(vec![entry("u1", 0, Some(10)), entry("u1", 1, Some(10)), entry("u1", 2, Some(10))])
    };
    let none = Needed::default();
    assert_eq!(expired_on(&all(), &existing(None), &none, 9), [""; 0]);
    assert_eq!(expired_on(&all(), &existing(None), &none, 10), ["b0"]);
    assert_eq!(expired_on(&all(), &existing(None), &none, 11), ["b0", "b1"]);
    assert_eq!(
        expired_on(&all(), &existing(None), &none, 99),
        ["b0", "b1"],
        "the last backup never expires"
    );
    // The Site's retention is longer, then shorter.
    assert_eq!(expired_on(&all(), &existing(Some(30)), &none, 29), [""; 0]);
    assert_eq!(expired_on(&all(), &existing(Some(30)), &none, 30), ["b0"]);
    assert_eq!(expired_on(&all(), &existing(Some(1)), &none, 9), [""; 0]);
    // The Backup's `keepUntilTime` was extended.
    let extended = [(all().listing.entries[0].location.clone(), Some(at(50 * DAY)))].into();
    let extended = Needed { backups: extended, ..Needed::default() };
    assert_eq!(expired_on(&all(), &existing(None), &extended, 49), ["b1"]);
    assert_eq!(expired_on(&all(), &existing(None), &extended, 50), ["b0", "b1"]);
    // A backup without a retention time is kept forever, unless the Site sets one.
    let unlimited = || archives(vec![entry("u1", 0, None), entry("u1", 1, None)]);
    assert_eq!(expired_on(&unlimited(), &existing(None), &none, 9999), [""; 0]);
    assert_eq!(expired_on(&unlimited(), &existing(Some(30)), &none, 31), ["b0"]);
}

#[test]
fn a_partial_or_safety_backup_lets_no_complete_one_expire() {
    let mut all: Vec<_> = (0..5).map(|day| entry("u1", day, Some(1))).collect();
    all[2..4].iter_mut().for_each(|it| it.failed.push("acme/data".into()));
    all[4].safety = Some(crate::store::Safety::Site);
    let expired = expired_on(&archives(all), &existing(None), &Needed::default(), 99);
    assert_eq!(expired, ["b0", "b2", "b4"]);
}

#[test]
fn keeps_an_archive_while_backups_refer_to_it() {
    let mut all: Vec<CatalogueEntry> = (0..4).map(|day| entry("u1", day, Some(1))).collect();
    for refers in [1, 2] {
        all[refers].objects_location = Some(all[0].location.clone());
    }
    let none = Needed::default();
    let all = archives(all);
    assert_eq!(
        expired_on(&all, &existing(None), &none, 1),
        [""; 0],
        "two backups refer to the first archive"
    );
    assert_eq!(expired_on(&all, &existing(None), &none, 2), ["b1"]);
    assert_eq!(
        expired_on(&all, &existing(None), &none, 3),
        ["b1", "b2", "b0"],
        "references are deleted first"
    );
    // The last backup is complete only if the archive with its objects is complete.
    let mut cut = archives(all.listing.entries[..3].to_vec());
    assert_eq!(expired_on(&cut, &existing(None), &none, 99), ["b1"]);
    cut.files[0].size = 3;
    assert_eq!(
        expired_on(&cut, &existing(None), &none, 99),
        [""; 0],
        "no backup is complete, so all are kept"
    );
}

#[test]
fn keeps_backups_that_a_request_or_restore_needs() {
    let all = || archives((0..4).map(|day| entry("u1", day, Some(1))).collect());
    let location = |n: usize| all().listing.entries[n].location.clone();
    assert_eq!(expired_on(&all(), &existing(None), &Needed::default(), 99), ["b0", "b1", "b2"]);
    let open = Needed { locations: [location(1)].into(), ..Needed::default() };
    assert_eq!(expired_on(&all(), &existing(None), &open, 99), ["b0", "b2"]);
    let targeted = Needed { ids: ["site-1".to_owned()].into(), ..Needed::default() };
    assert_eq!(expired_on(&all(), &existing(None), &targeted, 99), [""; 0]);
}

#[test]
fn the_backup_object_sets_the_retention_of_a_deletion_backup() {
    let mut before = entry("u1", 0, Some(1));
    before.purpose = BackupPurpose::BeforeDeletion;
    let mut all = archives(vec![before.clone(), entry("u1", 1, Some(99))]);
    assert_eq!(
        expired_on(&all, &existing(None), &Needed::default(), 50),
        [""; 0],
        "no Backup, and no readable ledger"
    );
    let with = |until: i64| Needed {
        backups: [(before.location.clone(), Some(at(until * DAY)))].into(),
        ..Needed::default()
    };
    assert_eq!(expired_on(&all, &existing(None), &with(60), 50), [""; 0]);
    assert_eq!(expired_on(&all, &existing(None), &with(40), 50), ["b0"]);
    // The Backup was deleted, and then the store failed or the operator was killed.
    all.expired.push(before.location.clone());
    assert_eq!(expired_on(&all, &existing(None), &Needed::default(), 50), ["b0"]);
    assert_eq!(
        expired_on(&all, &existing(None), &with(60), 50),
        [""; 0],
        "the Backup overrides the expiry marker"
    );
}

#[test]
fn the_last_backup_expires_only_after_a_purge() {
    let all = || archives(vec![entry("u1", 0, Some(1)), entry("u1", 1, Some(5))]);
    let none = Needed::default();
    let unknown = Owner { live_site: None, ..Owner::default() };
    assert_eq!(expired_on(&all(), &unknown, &none, 99), ["b0"], "the Site may still exist");
    let purged = Owner { live_site: None, purged: ["u1".to_owned()].into(), ..Owner::default() };
    assert_eq!(expired_on(&all(), &purged, &none, 4), ["b0"]);
    assert_eq!(expired_on(&all(), &purged, &none, 6), ["b0", "b1"]);
    let restored = Owner { live_site: Some(("u2".into(), None)), ..purged.clone() };
    assert_eq!(
        expired_on(&all(), &restored, &none, 99),
        ["b0"],
        "the restored Site has no backup yet"
    );
    // A new, empty Site took over the ID. The former Site's last backup is its only copy.
    let both =
        archives(vec![entry("u0", 0, Some(1)), entry("u1", 1, Some(1)), entry("u1", 2, Some(1))]);
    assert_eq!(expired_on(&both, &existing(None), &none, 99), ["b1"]);
    // The last backup is the newest one with a complete archive.
    for damage in [0, 1] {
        let mut cut = all();
        match damage {
            0 => cut.files[1].size = 3,
            _ => drop(cut.files.pop()),
        }
        assert_eq!(expired_on(&cut, &existing(None), &none, 99), ["b1"], "{damage}");
    }
    let mut empty = all();
    empty.files.clear();
    assert_eq!(expired_on(&empty, &existing(None), &none, 99), [""; 0]);
}

#[test]
fn queries_the_cluster_only_if_a_backup_could_expire() {
    let all = archives(vec![entry("u1", 0, Some(5))]);
    let no_purges = Purges::default();
    let purged = Purges { sites: ["u1".to_owned(), "u9".to_owned()].into(), ..Purges::default() };
    let kept = Kept { archives: all, ..Kept::default() };
    assert!(!may_remove(&kept, &purged, at(4 * DAY)));
    assert!(may_remove(&kept, &purged, at(6 * DAY)));
    assert!(!may_remove(&kept, &no_purges, at(6 * DAY)), "the last backup is kept");
    // etcd was rolled back to before the purge.
    let after_rollback =
        Owner::of(&kept.archives.listing.entries, existing(None).live_site, &purged);
    assert_eq!(after_rollback, existing(None));
}

#[test]
fn nothing_expires_with_an_unreadable_catalogue_or_clock_skew() {
    let mut all = archives(vec![entry("u1", 0, Some(1)), entry("u1", 1, Some(1))]);
    all.listing.refused.push(StoreError::Entry { location: "x".into(), damage: Damage::Unsigned });
    assert_eq!(expired_on(&all, &existing(None), &Needed::default(), 99), [""; 0]);
    assert!(expired(&all, &existing(None), &Needed::default(), at(99 * DAY)).leftovers.is_empty());
    assert_eq!(time(at(5), at(60)), Ok(at(5)));
    for (own, api) in [(at(100 * DAY), at(0)), (at(0), at(100 * DAY)), (at(61), at(0))] {
        let why = time(own, api).unwrap_err();
        assert!(why.contains(&own.to_string()) && why.contains(&api.to_string()), "{why}");
    }
}

#[test]
fn deletes_only_archives_that_are_known_leftovers() {
    let good = entry("u1", 0, Some(9));
    let attempt = |backup: &str, attempt: &str| ArchiveFile {
        location: layout::archive("site-1", backup, "u", attempt),
        size: 3,
        modified: at(0),
    };
    let mut all = archives(vec![good]);
    all.files.extend([attempt("b0", "2"), attempt("b9", "1"), attempt("b8", "1")]);
    // The older naming scheme has no attempt suffix.
    all.files.push(ArchiveFile {
        location: "sites/site-1/b0.u.jsonl.zst".into(),
        size: 3,
        modified: at(0),
    });
    all.expired.push(attempt("b8", "1").location);
    let left =
        |seconds: i64| expired(&all, &existing(None), &Needed::default(), at(seconds)).leftovers;
    assert_eq!(left(DAY - 1), [""; 0], "an upload may still be in progress");
    assert_eq!(left(DAY), [attempt("b0", "2").location, attempt("b8", "1").location]);
    assert_eq!(json!(attempt("b0", "2").backup()), json!("sites/site-1/b0.u"));
}

fn holding(entry: &CatalogueEntry) -> Needed {
    let (name, reason, message) = (entry.backup.clone(), String::new(), String::new());
    let held = HeldBackup { name, time: entry.time, objects: 1, reason, message };
    let mut needed = Needed::default();
    needed.extra.holds.push(Hold::new("site-1", &entry.location, held));
    needed
}

#[test]
fn keeps_a_held_backup_until_the_deletion_backup_expires() {
    let mut all: Vec<_> = (0..3).map(|day| entry("u1", day, Some(1))).collect();
    all.push(entry("u1", 3, Some(30)));
    all[1].objects_location = Some(all[0].location.clone());
    let (held, all) = (holding(&all[1]), archives(all));
    assert_eq!(
        expired_on(&all, &existing(None), &held, 99),
        ["b2"],
        "the referenced archive is kept too"
    );
    assert_eq!(expired_on(&all, &Owner::default(), &held, 99), ["b2"], "the cluster is lost");
    let purged = Owner { purged: ["u1".to_owned()].into(), ..Owner::default() };
    assert_eq!(expired_on(&all, &purged, &held, 20), ["b2"]);
    assert_eq!(expired_on(&all, &purged, &held, 40), ["b1", "b0", "b2", "b3"]);
    assert_eq!(expired_on(&all, &Owner { restored: true, ..purged }, &held, 40), ["b2"]);
}

#[test]
fn derives_retention_from_the_store_without_backup_objects() {
    let mut before = entry("u1", 0, Some(35));
    before.purpose = BackupPurpose::BeforeDeletion;
    let all = archives(vec![before.clone()]);
    let purges = Purges {
        sites: ["u1".to_owned()].into(),
        times: Some([("u1".to_owned(), at(10 * DAY))].into()),
        ..Purges::default()
    };
    let (owner, mut needed) = (Owner::of(&all.listing.entries, None, &purges), Needed::default());
    assert_eq!(expired_on(&all, &owner, &needed, 44), [""; 0], "counted from the purge");
    assert_eq!(expired_on(&all, &owner, &needed, 45), ["b0"]);
    needed.extra.keep_until.insert(before.location.clone(), at(90 * DAY));
    assert_eq!(expired_on(&all, &owner, &needed, 89), [""; 0]);
    assert_eq!(expired_on(&all, &owner, &needed, 90), ["b0"]);
    needed.extra.unreadable.insert(before.location);
    assert_eq!(expired_on(&all, &owner, &needed, 999), [""; 0]);
}

#[test]
fn the_last_backup_of_a_lost_site_expires_once_a_comparable_one_exists() {
    let all = |objects| {
        let old = CatalogueEntry { objects: 100, ..entry("u0", 0, Some(1)) };
        let summary = Some(Summary::default());
        archives(vec![old, CatalogueEntry { objects, summary, ..entry("u1", 1, Some(1)) }])
    };
    let none = Needed::default();
    assert_eq!(expired_on(&all(75), &existing(None), &none, 99), ["b0"]);
    assert_eq!(expired_on(&all(74), &existing(None), &none, 99), [""; 0]);
    let purged = Owner { purged: ["u1".to_owned()].into(), ..Owner::default() };
    assert_eq!(
        expired_on(&all(5), &purged, &none, 99),
        ["b0", "b1"],
        "a purge erases every earlier UID"
    );
}

/// The ledger of purges, each with its day and whether it is a release, and of restores.
fn ledger(purges: &[(&str, i64, bool)], restores: &[i64]) -> Purges {
    fn documents<T: serde::de::DeserializeOwned>(all: Vec<serde_json::Value>) -> Documents<T> {
        Documents { good: serde_json::from_value(all.into()).unwrap(), refused: vec![] }
    }
    let purge = |(uid, day, released): &(&str, i64, bool)| {
        json!({
            "format": "", "kind": "Site", "id": "site-1", "name": "acme", "uid": uid, "time": at(day * DAY),
            "request": "", "requestUid": "", "digest": "", "requestedBy": "", "approvedBy": [], "released": released,
        })
    };
    let restore = |day: &i64| json!({"format": "", "id": "site-1", "time": at(day * DAY), "restore": "", "restoreUid": ""});

    let (purges, restores) =
        (purges.iter().map(purge).collect(), restores.iter().map(restore).collect());
    Purges::of(&documents(purges), &documents(restores), &Default::default())
}

#[test]
fn no_backup_outlasts_the_final_one_of_a_purge() {
    let mut all = vec![entry("u0", 0, None), entry("u1", 2, None), entry("u1", 3, Some(3650))];
    all.extend([entry("u1", 4, Some(60)), entry("u2", 20, None)]);
    all[3].purpose = BackupPurpose::BeforeDeletion;
    let expired = |all: &[CatalogueEntry], purges: &Purges, day| {
        expired_on(&archives(all.to_vec()), &Owner::of(all, None, purges), &Needed::default(), day)
    };

    // The first Site was released, and the third is a later tenant.
    let purged = ledger(&[("u0", 1, true), ("u1", 10, false)], &[]);
    assert_eq!(expired(&all, &purged, 69), [""; 0]);
    assert_eq!(expired(&all, &purged, 70), ["b2", "b3", "b4"]);
    assert_eq!(expired(&all[..3], &purged, 39), [""; 0]);
    assert_eq!(expired(&all[..3], &purged, 40), ["b2", "b3"]);

    assert_eq!(expired(&all, &ledger(&[("u1", 10, true)], &[]), 70), ["b4"], "a release");
    assert_eq!(expired(&all, &ledger(&[("u1", 10, false)], &[15]), 70), ["b4"], "a restore");
    let released_later = ledger(&[("u1", 10, false), ("u2", 30, true)], &[15]);
    assert_eq!(expired(&all, &released_later, 70), ["b4"]);
}
