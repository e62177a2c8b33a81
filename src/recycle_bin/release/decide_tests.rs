//! Tests for the announcement and release of retained volumes, and for every blocker.

use std::collections::BTreeSet;

use serde_json::json;

use super::*;
use crate::cluster::ObjectVersion;
use crate::cluster::objects::holder::Holder;
use crate::kinds::{Backup, DeletionRequest, Site, TargetKind};
use crate::store::fixtures::{self, catalogued};
use crate::store::{
    ArchiveFile, CatalogueEntry, CataloguedApp, Contents, Damage, Identity, Listing, Purge,
    SiteArchives, StoreError,
};

const DAY: i64 = 86_400;

fn at(day: i64) -> Time {
    chrono::DateTime::from_timestamp(1_800_000_000 + day * DAY, 0).unwrap().into()
}

fn disk(policy: &str, announced: Option<Time>) -> RetainedVolume {
    let former = OriginalState {
        uid: "v".into(),
        holders: vec![Holder::request("r")],
        reclaim_policy: Some(policy.into()),
        release_time: announced,
        ..OriginalState::default()
    };
    let value = json!({
        "kind": "PersistentVolume",
        "metadata": {"name": "disk", "uid": "v", "resourceVersion": "7",
            "labels": {"reprieve.dev/kept": "acme"},
            "annotations": {"reprieve.dev/former": former.to_text()}},
        "spec": {"persistentVolumeReclaimPolicy": "Retain",
            "claimRef": {"namespace": "acme", "name": "data", "uid": "c"}},
        "status": {"phase": "Released", "lastPhaseTransitionTime": at(9)},
    });
    let exact =
        ObjectVersion { name: "disk".into(), uid: "v".into(), resource_version: "7".into() };
    RetainedVolume {
        precondition: exact,
        value,
        kept_for: "acme".into(),
        used: Used::No,
        shared_with: None,
    }
}

/// A retained VolumeSnapshotContent.
fn content(announced: Option<Time>) -> RetainedVolume {
    let mut disk = disk("Delete", announced);
    disk.value["kind"] = json!("VolumeSnapshotContent");
    disk.value["spec"] = json!({"deletionPolicy": "Retain",
        "volumeSnapshotRef": {"namespace": "acme", "name": "data-1", "uid": "s"}});
    disk.value["status"] = json!({"readyToUse": true});
    disk
}

/// The Site `acme`, created on `day`.
fn site(id: &str, state: &str, day: i64) -> Site {
    serde_json::from_value(json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site",
        "metadata": {"name": "acme", "uid": "su", "creationTimestamp": at(day)},
        "spec": {"id": id, "tenant": {"name": "Acme"}}, "status": {"state": state},
    }))
    .unwrap()
}

fn purge(kind: TargetKind) -> Purge {
    let site =
        Purge { time: at(10), backup: Some("b9".into()), ..fixtures::purge("su", "leaving") };
    if kind == TargetKind::Site {
        return site;
    }
    let (id, name, uid) = ("a-1".into(), "wiki".into(), "au".into());
    Purge { kind, id, name, uid, site: Some(identity()), ..site }
}

fn identity() -> Identity {
    Identity { name: "acme".into(), uid: "su".into(), id: "s-1".into() }
}

/// A backup of the Site with this UID, taken on `day`.
fn entry(uid: &str, day: i64) -> CatalogueEntry {
    let site = Identity { uid: uid.into(), ..identity() };
    let location = format!("sites/s-1/b{day}.u.1.jsonl.zst");
    catalogued(site, &format!("b{day}"), at(day), &location)
}

/// Facts in which all backups of the purge have expired.
fn facts(kind: TargetKind) -> Facts {
    Facts {
        volumes: vec![],
        now: at(50),
        purges: vec![purge(kind)],
        ledger_refused: None,
        requests: vec![request("r", "Completed", "Purged")],
        backups: vec![],
        archives: [("s-1".to_owned(), SiteArchives::default())].into(),
        existing: BTreeSet::new(),
        site: (kind == TargetKind::App).then(|| site("s-1", "Active", 0)),
        partly_restored: None,
        restore: None,
        guard: vec![],
        has_legal_hold: false,
        is_frozen: false,
        is_store_emptied: false,
        is_erased: false,
        kept_only_by_tiers: Default::default(),
        orders: BTreeSet::new(),
    }
}

fn request(uid: &str, state: &str, phase: &str) -> DeletionRequest {
    serde_json::from_value(json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest",
        "metadata": {"name": "leaving", "uid": uid},
        "spec": {"target": {"kind": "Site", "ids": ["s-1"]}, "reason": "a test"},
        "status": {"state": state, "plan": {"totals": {"entities": 1, "namespaces": 1, "apps": 0, "objects": 1, "bytes": 1}, "entities": [{
            "kind": "Site", "id": "s-1", "name": "acme", "uid": "su", "tenant": "Acme",
            "phase": phase}]}},
    }))
    .unwrap()
}

fn backup(label: &str, type_: &str) -> Backup {
    serde_json::from_value(json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup",
        "metadata": {"name": "b", "labels": {"reprieve.dev/request-uid": label}},
        "spec": {"siteRef": {"name": "acme"}},
        "status": {"conditions": [{"type": type_, "status": "True", "reason": "X",
            "lastTransitionTime": "2026-11-23T12:00:00Z"}]},
    }))
    .unwrap()
}

#[test]
fn a_backup_that_only_a_tier_keeps_retains_no_volume() {
    let mut facts = facts(TargetKind::App);
    let monthly = entry("su", 1);
    facts.archives.get_mut("s-1").unwrap().listing.entries.push(monthly.clone());
    let is_announced = |facts: &Facts| {
        matches!(decide(&disk("Delete", None), facts, 7 * DAY), Decision::Announce(..))
    };
    assert!(!is_announced(&facts));

    facts.kept_only_by_tiers.insert(monthly.location);
    assert!(is_announced(&facts));
}

#[test]
fn announces_then_waits_then_releases() {
    for (kind, policy) in [(TargetKind::Site, "Delete"), (TargetKind::App, "Delete")] {
        let facts = facts(kind);
        let Decision::Announce(patch, event) = decide(&disk(policy, None), &facts, 7 * DAY) else {
            panic!("{kind}");
        };
        assert!(event.warning && event.note.contains(&at(57).to_string()), "{event:?}");
        assert!(
            event.note.contains("permanently") && event.note.contains("keep-disk"),
            "{event:?}"
        );
        assert_eq!(patch.get("spec"), None, "the announcement must not change the spec");
        let record = patch["metadata"]["annotations"]["reprieve.dev/former"].as_str().unwrap();
        let record: OriginalState = serde_json::from_str(record).unwrap();
        assert_eq!(record.release_time, Some(at(57)));
        assert_eq!(
            (record.holders, record.reclaim_policy),
            (vec![Holder::request("r")], Some("Delete".into()))
        );

        let announced = disk(policy, Some(at(57)));
        for day in [50, 56] {
            let facts = Facts { now: at(day), ..self::facts(kind) };
            assert_eq!(decide(&announced, &facts, 7 * DAY), Decision::Wait, "day {day}");
        }
        let facts = Facts { now: at(57), ..self::facts(kind) };
        let Decision::Release(patch, event) = decide(&announced, &facts, 7 * DAY) else {
            panic!("{kind}");
        };
        assert_eq!(event.reason, Reason::DiskReleased);
        assert_eq!(
            patch,
            json!({
                "spec": {"persistentVolumeReclaimPolicy": "Delete"},
                "metadata": {"annotations": {"reprieve.dev/former": null, "reprieve.dev/kept-because": null}, "labels": {"reprieve.dev/kept": null}},
            })
        );
    }
}

#[test]
fn release_keeps_an_original_retain_policy() {
    let facts = Facts { now: at(57), ..facts(TargetKind::Site) };
    let Decision::Release(patch, event) = decide(&disk("Retain", Some(at(57))), &facts, DAY) else {
        panic!();
    };
    assert_eq!(patch.get("spec"), None);
    assert!(!event.note.contains("permanently"), "{event:?}");
}

/// The purged kind, a change to the volume and the facts, a fact that the blocker's message must
/// contain, and whether the blocker withdraws an announced release.
type Row = (TargetKind, fn(&mut RetainedVolume, &mut Facts), &'static str, bool);

fn set(disk: &mut RetainedVolume, pointer: &str, value: Value) {
    *disk.value.pointer_mut(pointer).unwrap() = value;
}

fn former(disk: &mut RetainedVolume, change: fn(&mut OriginalState)) {
    let mut record = OriginalState::of(&disk.value).unwrap();
    change(&mut record);
    set(disk, "/metadata/annotations/reprieve.dev~1former", json!(record.to_text()));
}

fn archives(facts: &mut Facts) -> &mut SiteArchives {
    facts.archives.get_mut("s-1").unwrap()
}

fn damaged() -> StoreError {
    StoreError::Archive { location: "x.json".into(), damage: Damage::Truncated }
}

fn recreate_site(facts: &mut Facts, state: &str) {
    facts.existing.extend([(S, "s-1".into())]);
    facts.site = Some(site("s-1", state, 20));
}

const S: TargetKind = TargetKind::Site;
const A: TargetKind = TargetKind::App;

const BLOCKERS: &[Row] = &[
    (S, |d, _| former(d, |f| f.holders.clear()), "reprieve.dev/former", true),
    (S, |d, _| former(d, |f| f.reclaim_policy = None), "policy", true),
    (S, |d, _| d.value["metadata"]["deletionTimestamp"] = json!("x"), "deleted", true),
    (
        S,
        |d, _| d.value["metadata"]["annotations"]["reprieve.dev/keep-disk"] = json!("audit"),
        "audit",
        true,
    ),
    (S, |d, _| set(d, "/status/phase", json!("Bound")), "Bound", true),
    (S, |d, _| set(d, "/status/phase", json!("Pending")), "Pending", true),
    (S, |d, _| set(d, "/status", json!({})), "status.phase", true),
    (S, |d, _| set(d, "/spec/claimRef", json!(null)), "PVC", true),
    (S, |d, _| d.used = Used::Awaited, "acme/data", true),
    (
        S,
        |_, f| f.requests = vec![request("r", "Purging", "Purged")],
        "DeletionRequest leaving",
        true,
    ),
    (S, |_, f| f.requests = vec![request("r", "Held", "Held")], "DeletionRequest leaving", true),
    (
        S,
        |d, _| {
            // The PVC was deleted after the only purge.
            former(d, |f| f.holders.push(Holder::request("r2")));
            d.value["status"]["lastPhaseTransitionTime"] = json!(at(11));
        },
        "ledger",
        true,
    ),
    (
        S,
        |d, f| {
            former(d, |f| f.holders.push(Holder::request("r2")));
            f.requests.push(request("r2", "AwaitingApproval", "Planned"));
        },
        "DeletionRequest leaving",
        true,
    ),
    (S, |_, f| f.purges.clear(), "ledger", true),
    (S, |_, f| f.purges[0].name = "bolt".into(), "ledger", true),
    (
        S,
        |d, f| {
            d.value["status"]["lastPhaseTransitionTime"] = json!(null);
            f.purges.clear();
        },
        "unknown",
        true,
    ),
    (S, |_, f| f.backups.push(backup("r", "Verified")), "Backup b", true),
    (S, |_, f| f.backups.push(backup("r", "Reconciling")), "Backup b", true),
    (S, |_, f| f.existing.extend([(S, "s-1".into())]), "ID s-1", true),
    (S, |_, f| f.site = Some(site("s-2", "Active", 20)), "acme", true),
    // With a recorded Site ID, only backups of that ID matter.
    (
        S,
        |d, f| {
            former(d, |record| record.site_id = Some("s-1".into()));
            f.site = Some(site("s-2", "Active", 20));
            archives(f).listing.entries.push(entry("su", 9));
        },
        "b9",
        true,
    ),
    // The Site is not restored yet. Then it is active, with a backup from before the volume was
    // unbound.
    (S, |_, f| recreate_site(f, "AwaitingRestore"), "Site acme", true),
    (
        S,
        |d, f| {
            recreate_site(f, "Active");
            d.value["status"]["lastPhaseTransitionTime"] = json!(at(30));
            archives(f).listing.entries.push(entry("later", 25));
        },
        "b25",
        true,
    ),
    (
        A,
        |_, f| {
            f.existing.extend([(A, "a-1".into())]);
            f.partly_restored = Some("acme/wiki".into());
        },
        "App acme/wiki",
        true,
    ),
    (S, |_, f| archives(f).listing.entries.push(entry("su", 9)), "b9", true),
    (S, |_, f| archives(f).listing.entries.push(entry("su", 11)), "b11", true),
    // A backup under an earlier UID of the Site.
    (S, |_, f| archives(f).listing.entries.push(entry("before", 2)), "b2", true),
    (A, |_, f| archives(f).listing.entries.push(entry("su", 9)), "b9", true),
    // The entry does not list its Apps, so it may contain this one.
    (A, |_, f| archives(f).listing.entries.push(entry("su", 2)), "b2", true),
    (
        A,
        |_, f| {
            let app =
                CataloguedApp { id: "a-1".into(), namespace: "acme".into(), name: "w".into() };
            let contents = Some(Contents { apps: vec![app], ..Contents::default() });
            archives(f).listing.entries.push(CatalogueEntry { contents, ..entry("su", 2) });
        },
        "b2",
        true,
    ),
    (S, |_, f| f.ledger_refused = Some("cut".into()), "ledger", false),
    (S, |_, f| f.restore = Some("back".into()), "Restore back", false),
    (S, |_, f| f.guard.push("not installed".into()), "not installed", false),
    (S, |_, f| f.archives.clear(), "ID s-1", false),
    (
        S,
        |_, f| archives(f).listing = Listing { entries: vec![], refused: vec![damaged()] },
        "x.json",
        false,
    ),
    (S, |_, f| archives(f).expired.push("sites/s-1/x".into()), "sites/s-1/x", false),
    (
        S,
        |_, f| {
            let location = "sites/s-1/lost.u.1.jsonl.zst".to_owned();
            archives(f).files.push(ArchiveFile { location, size: 7, modified: at(9) });
        },
        "sites/s-1/lost.u.1.jsonl.zst",
        false,
    ),
];

#[test]
fn every_blocker_keeps_the_volume_retained() {
    for (row, (kind, change, expected, withdraws)) in BLOCKERS.iter().enumerate() {
        for announced in [None, Some(at(20))] {
            let (mut disk, mut facts) = (disk("Delete", announced), facts(*kind));
            assert_eq!(blocker(&disk, &facts), None, "row {row} must start without a blocker");
            change(&mut disk, &mut facts);
            let (why, needed) = match blocker(&disk, &facts) {
                Some(Blocker::Needed(why)) => (why, true),
                Some(Blocker::Unknown(why)) => (why, false),
                None => panic!("row {row}: expected a blocker"),
            };
            assert!(why.contains(expected) && needed == *withdraws, "row {row}: {why}");
            match decide(&disk, &facts, 7 * DAY) {
                Decision::Withdraw(patch, event) => {
                    assert!(needed && announced.is_some(), "row {row}");
                    let text = patch["metadata"]["annotations"]["reprieve.dev/former"].to_string();
                    assert!(
                        !text.contains("releaseTime") && event.note.contains(expected),
                        "row {row}"
                    );
                }
                Decision::Keep(_) => assert!(!needed || announced.is_none(), "row {row}"),
                other => panic!("row {row}: {other:?}"),
            }
        }
    }
}

#[test]
fn a_damaged_or_copied_annotation_keeps_the_volume_retained() {
    for text in ["", "{}", r#"{"uid":"other","requests":["r"],"reclaimPolicy":"Delete"}"#] {
        let mut disk = disk("Delete", Some(at(20)));
        set(&mut disk, "/metadata/annotations/reprieve.dev~1former", json!(text));
        let decision = decide(&disk, &facts(S), DAY);
        assert!(matches!(decision, Decision::Keep(Blocker::Needed(_))), "{decision:?}");
    }
}

#[test]
fn ignores_backups_that_cannot_refer_to_the_volume() {
    // None of these blocks the release: a backup of a later Site with the same ID, a backup without
    // the App, a failed Backup, and a current upload.
    let later = |f: &mut Facts| archives(f).listing.entries.push(entry("later", 20));
    let mut facts = facts(S);
    later(&mut facts);
    facts.backups.push(backup("r", "Stalled"));
    facts.backups.push(backup("another", "Verified"));
    archives(&mut facts).files.push(ArchiveFile {
        location: "x".into(),
        size: 7,
        modified: at(50),
    });
    assert_eq!(blocker(&disk("Delete", None), &facts), None);
    let mut facts = self::facts(A);
    later(&mut facts);
    let contents = Some(Contents::default());
    archives(&mut facts).listing.entries.push(CatalogueEntry { contents, ..entry("su", 2) });
    assert_eq!(blocker(&disk("Delete", None), &facts), None);
    // The ledger is enough after the request was deleted.
    let facts = Facts { requests: vec![], ..self::facts(S) };
    assert_eq!(blocker(&disk("Delete", None), &facts), None);
}

/// The PVC was deleted during a hold, and the hold was released.
#[test]
fn retains_a_volume_whose_pvc_was_deleted_during_a_hold_until_its_backups_expire() {
    let released = |day: i64| {
        let mut facts = facts(S);
        facts.purges.clear();
        facts.requests = vec![request("r", "Cancelled", "Released")];
        facts.site = Some(site("s-1", "Active", 0));
        archives(&mut facts).listing.entries.push(entry("su", day));
        facts
    };
    let why = |facts: &Facts| match blocker(&disk("Delete", None), facts) {
        Some(Blocker::Needed(why)) => why,
        other => format!("{other:?}"),
    };
    // The PVC was deleted on day 9.
    assert!(why(&released(9)).contains("b9"));
    assert_eq!(why(&released(10)), "None");
    for (named, is_needed) in [("disk", true), ("another", false)] {
        let mut facts = released(9);
        archives(&mut facts).listing.entries[0]
            .summary
            .get_or_insert_default()
            .volumes
            .insert("acme/data".into(), named.into());
        assert_eq!(why(&facts).contains("b9"), is_needed);
    }
    let decision = decide(&disk("Delete", None), &released(10), 7 * DAY);
    assert!(matches!(decision, Decision::Announce(..)), "{decision:?}");
    // The request does not have to exist.
    assert_eq!(why(&Facts { requests: vec![], ..released(10) }), "None");
    let held = Facts { site: Some(site("s-1", "PendingDeletion", 0)), ..released(10) };
    assert!(why(&held).contains("active"));
    // The existing Site is newer, so the volumes of the earlier Site are unknown.
    let later = Facts { site: Some(site("s-1", "Active", 12)), ..released(10) };
    assert!(why(&later).contains("ledger"));
    // The Site was purged later, by a request that did not include the volume.
    let purged = |day, uid: &str| {
        let other = Purge { request_uid: "r2".into(), uid: uid.into(), time: at(day), ..purge(S) };
        Facts { site: None, purges: vec![other], ..released(20) }
    };
    assert!(why(&purged(8, "su")).contains("ledger"));
    assert!(why(&purged(20, "su")).contains("b20"));
    assert_eq!(why(&purged(15, "before")), "None", "the backup is of a later Site");
}

/// Binds the volume to its PVC, or the content to its VolumeSnapshot.
fn bound(mut disk: RetainedVolume) -> RetainedVolume {
    disk.used = Used::Bound;
    if !disk.is_content() {
        set(&mut disk, "/status/phase", json!("Bound"));
    }
    disk
}

/// The PVCs of a purged App stay bound, and a restored Site binds its volumes again.
#[test]
fn releases_a_bound_volume_only_after_the_backups_of_its_purge_expire() {
    let restored = || {
        let mut facts = facts(S);
        recreate_site(&mut facts, "Active");
        facts
    };
    let purged_app = || facts(A);
    let all: [fn() -> Facts; 2] = [purged_app, restored];
    for facts in all {
        for announced in [None, Some(at(50))] {
            let disk = bound(disk("Delete", announced));
            let mut needs = facts();
            archives(&mut needs).listing.entries.push(entry("su", 9));
            let decision = decide(&disk, &needs, DAY);
            let is_kept = matches!(decision, Decision::Keep(_) | Decision::Withdraw(..));
            assert!(is_kept, "{announced:?}: {decision:?}");
            let decision = decide(&disk, &facts(), DAY);
            match (announced, decision) {
                (None, Decision::Announce(_, event)) => {
                    assert!(event.note.contains("PVC"), "{event:?}");
                }
                (Some(_), Decision::Release(patch, _)) => {
                    assert_eq!(patch["spec"]["persistentVolumeReclaimPolicy"], "Delete");
                }
                (_, other) => panic!("{announced:?}: {other:?}"),
            }
        }
    }
}

#[test]
fn blockers_apply_to_bound_volumes() {
    type Change = fn(&mut RetainedVolume, &mut Facts);
    let rows: [(Change, &str); 8] = [
        (|_, f| f.requests = vec![request("r", "Purging", "Purged")], "DeletionRequest leaving"),
        (|_, f| f.restore = Some("back".into()), "Restore back"),
        (|_, f| f.site = None, "Site acme"),
        (|_, f| f.site = Some(site("s-1", "PendingDeletion", 0)), "active"),
        (
            |_, f| {
                let annotations = [("reprieve.dev/restore".to_owned(), "back".to_owned())];
                f.site.as_mut().unwrap().metadata.annotations = Some(annotations.into());
            },
            "active",
        ),
        (|_, f| f.partly_restored = Some("acme/wiki".into()), "acme/wiki"),
        // The time at which a volume was bound does not reveal which backups refer to it.
        (|_, f| f.purges.clear(), "ledger"),
        (|d, _| d.used = Used::No, "Bound"),
    ];
    for announced in [None, Some(at(20))] {
        for disk in [bound(disk("Delete", announced)), bound(content(announced))] {
            assert_eq!(blocker(&disk, &facts(A)), None);
        }
        for (change, expected) in rows {
            let (mut disk, mut facts) = (bound(disk("Delete", announced)), facts(A));
            change(&mut disk, &mut facts);
            let why = blocker(&disk, &facts);
            assert!(format!("{why:?}").contains(expected), "{expected}: {why:?}");
        }
    }
}

#[test]
fn release_keeps_the_policy_of_a_shared_snapshot() {
    let facts = facts(S);
    let Decision::Announce(_, event) = decide(&content(None), &facts, DAY) else { panic!() };
    let command = "kubectl annotate volumesnapshotcontent disk reprieve.dev/keep-disk=why";
    assert!(event.note.contains(command), "{event:?}");
    let mut disk = content(Some(at(20)));
    for (shared, spec) in [(false, json!({"deletionPolicy": "Delete"})), (true, json!(null))] {
        disk.shared_with = shared.then(|| "other".into());
        let Decision::Release(patch, _) = decide(&disk, &facts, DAY) else { panic!("{shared}") };
        assert_eq!(patch["spec"], spec, "{shared}");
        assert!(patch["metadata"]["labels"]["reprieve.dev/kept"].is_null());
    }
}

/// The PVC was deleted on day 9, so the window ends on day 16.
#[test]
fn the_bin_announces_a_day_ahead_and_yields_to_every_need() {
    type Change = fn(&mut RetainedVolume, &mut Facts);
    const EMPTIED: Change = |d, f| f.orders.extend([d.summary().empty_order()]);
    const PURGED: Change = |_, f| (f.site, f.purges) = (None, vec![purge(S)]);
    const REQUESTED: Change = |d, _| former(d, |it| it.holders.push(Holder::request("r")));
    const LOSS: Change = |_, f| {
        let held = json!([{"name": "b1", "time": at(1), "objects": 1, "reason": "VolumeLost", "message": ""}]);
        f.site.as_mut().unwrap().status.as_mut().unwrap().held_backups =
            serde_json::from_value(held).unwrap();
    };
    const SHARED: Change = |d, _| d.shared_with = Some("moved".into());
    const FREED: Change = |d, _| {
        set(d, "/spec/claimRef", json!(null));
        set(d, "/status/phase", json!("Available"));
    };
    fn held_backup_names(volume: &str, facts: &mut Facts) {
        let mut held = entry("su", 1);
        held.summary.get_or_insert_default().volumes.insert("acme/data".into(), volume.into());
        archives(facts).listing.entries.push(held);
    }
    let rows: [(i64, Option<i64>, &[Change], &str); 29] = [
        (16, Some(16), &[|_, f| f.is_store_emptied = true], "store was emptied"),
        (15, None, &[SHARED], "moved names the same disk"),
        (16, Some(16), &[SHARED], "Withdraw("),
        (10, None, &[EMPTIED, SHARED], "does not change its policy"),
        (14, None, &[FREED], "Wait"),
        (16, Some(16), &[FREED], "Release("),
        (10, None, &[FREED, EMPTIED], "Release("),
        (10, None, &[FREED, EMPTIED, |_, f| f.has_legal_hold = true], "legal hold"),
        (10, None, &[|d, _| former(d, |it| it.uid = "copied".into()), EMPTIED], "stays Retain"),
        (16, Some(16), &[LOSS, |_, f| held_backup_names("disk", f)], "LossDetected"),
        (16, Some(16), &[LOSS, |_, f| held_backup_names("other", f)], "Release("),
        (14, None, &[], "Wait"),
        (15, None, &[], "announced for 16"),
        (16, Some(16), &[], "Release("),
        (40, None, &[], "announced for 41"),
        (40, Some(8), &[], "announced for 41"),
        (16, Some(16), &[|_, f| f.has_legal_hold = true], "legal hold"),
        (16, Some(16), &[|_, f| f.site = Some(site("s-1", "PendingDeletion", 0))], "not active"),
        (16, Some(16), &[|_, f| f.restore = Some("back".into())], "Restore back"),
        (16, Some(16), &[|_, f| f.site = None], "neither purged nor released"),
        (16, Some(16), &[LOSS], "LossDetected"),
        (11, None, &[PURGED], "Wait"),
        (16, Some(16), &[PURGED], "Release("),
        (16, Some(16), &[PURGED, |_, f| archives(f).listing.entries.push(entry("su", 9))], "b9"),
        (11, None, &[PURGED, |_, f| f.is_erased = true], "announced for 12"),
        (10, None, &[EMPTIED, LOSS], "Release("),
        (10, None, &[EMPTIED, |_, f| f.has_legal_hold = true], "legal hold"),
        (10, None, &[EMPTIED, PURGED, REQUESTED], "b8"),
        (10, None, &[EMPTIED, |d, _| set(d, "/spec/claimRef/uid", json!("later"))], "Wait"),
    ];
    for (row, (day, announced, changes, expected)) in rows.into_iter().enumerate() {
        let (mut disk, mut facts) =
            (disk("Delete", announced.map(at)), Facts { now: at(day), purges: vec![], ..facts(A) });
        former(&mut disk, |it| {
            (it.holders, it.site_id) = (vec![Holder::Bin(7 * DAY)], Some("s-1".into()))
        });
        archives(&mut facts).listing.entries.push(entry("su", 8));
        changes.iter().for_each(|change| change(&mut disk, &mut facts));
        let found = match decide(&disk, &facts, super::notice_seconds(&disk)) {
            Decision::Announce(patch, _) => {
                let time = OriginalState::written_on(&patch).unwrap().release_time.unwrap();
                format!("announced for {}", time.seconds_since(at(0)) / DAY)
            }
            other => format!("{other:?}"),
        };
        assert!(found.contains(expected), "row {row}: {found}");
    }
}

#[test]
fn the_end_of_a_purge_leaves_a_bound_volume_in_the_care_of_the_bin() {
    let mut disk = bound(disk("Delete", Some(at(50))));
    former(&mut disk, |it| it.holders.push(Holder::Bin(60)));
    let Decision::Release(patch, _) = decide(&disk, &facts(A), DAY) else { panic!() };
    let record = OriginalState::written_on(&patch).unwrap();
    assert_eq!(
        (patch.get("spec"), record.holders, record.release_time),
        (None, vec![Holder::Bin(60)], None)
    );
}
