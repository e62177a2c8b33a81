use std::collections::{HashMap, HashSet};

use serde_json::json;

use super::*;
use crate::backup::disks::facts::Tenant;
use crate::cluster::objects::disks::identity::Disks;
use crate::kinds::{SiteHistory, names};
use crate::store::CataloguedSnapshot;

fn at(seconds: i64) -> Time {
    Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(1_800_000_000 + seconds)
}

fn manifest(name: &str, phase: &str) -> Value {
    json!({
        "metadata": { "name": name, "uid": name, "creationTimestamp": at(0) },
        "spec": {
            "csi": { "driver": "d", "volumeHandle": "disk" }, "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": { "namespace": "acme", "name": "data", "uid": "c" },
        },
        "status": { "phase": phase },
    })
}

fn volume(phase: &str) -> Disk {
    Disk::Volume { manifest: manifest("pv", phase), is_shared: false }
}

fn snapshot() -> CataloguedSnapshot {
    let backup_uid = Some("b".to_owned());
    CataloguedSnapshot {
        backup_uid,
        claim: "acme/data".into(),
        handle: "s".into(),
        ..Default::default()
    }
}

fn request() -> Disk {
    Disk::Requested { volume_handle: "disk".into() }
}

fn live(volumes: &[Value]) -> Live {
    let by_name = volumes.iter().map(Volume::of).map(|it| (it.name.clone(), it));
    Live {
        cluster: "new".into(),
        store: "original".into(),

        volumes: HashMap::from_iter(by_name),
        disks: Disks::of(volumes),
        snapshots: HashSet::new(),
        sources: HashSet::new(),
    }
}

/// Each disk gets its own entry, a second after the one before.
fn facts<'a>(live: &'a Live, cluster: &str, state: State, disks: &[Disk]) -> Facts<'a> {
    let entry = |(second, disk): (i64, &Disk)| {
        let entry = DiskEntry::new(cluster, "original", at(second), vec![disk.clone()]);
        (DiskFile::of_entry("acme", &entry), entry)
    };
    let history = SiteHistory::default();
    Facts {
        live,
        entries: (1..).zip(disks).map(entry).collect(),
        catalogued: vec![],
        tenant: Some(Tenant { name: "acme".into(), id: "acme".into(), history, state }),
        reachable: disks.to_vec(),
    }
}

fn steps(facts: &Facts<'_>) -> Vec<&'static str> {
    let word = |step: &Step| match step {
        Step::Keep => "keep",
        Step::Forget => "forget",
        Step::Pin(_) => "pin",
        Step::TakeOver(_) => "take",
    };
    decide(facts).iter().flatten().map(word).collect()
}

#[test]
fn a_disk_that_was_in_use_is_taken_over_only_after_the_last_backup_of_a_purge() {
    let live = live(&[]);
    for (state, in_use, binned) in [
        (State::Active, "keep", "take"),
        (State::Ended, "keep", "keep"),
        (State::Gone(at(50)), "take", "take"),
        // The volume belongs to a later tenant.
        (State::Gone(at(-50)), "keep", "keep"),
    ] {
        assert_eq!(steps(&facts(&live, "old", state, &[volume("Bound")])), [in_use]);
        assert_eq!(steps(&facts(&live, "old", state, &[volume("Released")])), [binned]);
    }
}

#[test]
fn a_rehearsal_takes_nothing_over() {
    let disks = [
        volume("Released"),
        Disk::Copy(manifest("clone", "Bound")),
        Disk::Snapshot(snapshot().into()),
    ];
    let (original, copy) = (live(&[]), Live { store: "copy".into(), ..live(&[]) });
    let in_original = || facts(&original, "old", State::Active, &disks);
    assert_eq!(steps(&in_original()), ["take"; 3]);

    assert_eq!(steps(&facts(&copy, "old", State::Active, &disks)), ["keep"; 3]);
    assert_eq!(steps(&Facts { tenant: None, ..in_original() }), ["keep"; 3]);
    assert_eq!(steps(&Facts { reachable: vec![], ..in_original() }), ["keep"; 3]);
}

#[test]
fn storage_that_anything_else_uses_is_not_taken_over() {
    let gone = State::Gone(at(50));
    let mut other_disk = manifest("pv", "Bound");
    other_disk["spec"]["csi"]["volumeHandle"] = json!("other");
    for (existing, step) in [
        (manifest("pv", "Bound"), "forget"),
        (manifest("second", "Bound"), "keep"),
        (other_disk, "keep"),
    ] {
        assert_eq!(steps(&facts(&live(&[existing]), "old", gone, &[volume("Released")])), [step]);
    }

    let live = live(&[]);
    let shared = Disk::Volume { manifest: manifest("pv", "Released"), is_shared: true };
    assert_eq!(steps(&facts(&live, "old", gone, &[shared])), ["keep"]);
    let of_backup = facts(&live, "old", gone, &[Disk::Snapshot(snapshot().into())]);
    assert_eq!(steps(&Facts { catalogued: vec![snapshot()], ..of_backup }), ["forget"]);
}

#[test]
fn of_two_entries_for_one_volume_the_cautious_one_applies() {
    let live = live(&[]);
    let with = |disks: &[Disk]| decide(&facts(&live, "old", State::Active, disks)).concat();
    assert_eq!(with(&[volume("Bound"), volume("Released")]), [Step::Keep, Step::Keep]);

    let mut pinned = manifest("pv", "Released");
    pinned["metadata"]["annotations"] = json!({
        (names::ANNOTATION_KEEP_DISK): "moved",
        (names::ANNOTATION_FORMER): r#"{"uid":"pv","requests":["bin"]}"#,
    });
    let pinned = Disk::Volume { manifest: pinned, is_shared: false };
    assert_eq!(
        with(&[pinned.clone(), volume("Released")]),
        vec![Step::TakeOver(Box::new(pinned)); 2]
    );
}

#[test]
fn a_request_stays_as_long_as_its_volume_and_for_good_after_a_loss() {
    let (without, with) = (live(&[]), Live { sources: ["disk".to_owned()].into(), ..live(&[]) });
    for (live, cluster, step) in
        [(&with, "new", "keep"), (&without, "new", "forget"), (&without, "old", "keep")]
    {
        assert_eq!(steps(&facts(live, cluster, State::Active, &[request()])), [step]);
    }
}

#[test]
fn disks_that_vanish_with_a_rollback_of_etcd_stay_in_the_ledger() {
    let mut retained = manifest("pv", "Released");
    retained["metadata"]["annotations"] =
        json!({ (names::ANNOTATION_FORMER): r#"{"uid":"pv","requests":["bin"]}"# });
    let disks = [
        Disk::Snapshot(snapshot().into()),
        Disk::Copy(manifest("clone", "Bound")),
        request(),
        Disk::Volume { manifest: retained.clone(), is_shared: false },
    ];
    let kept = |live: &Live, newest_backup| {
        let all =
            vanished(live, &facts(live, "new", State::Active, &disks).entries, Some(newest_backup));
        assert!(all.iter().all(|(_, it)| it.cluster.is_empty()));
        Vec::from_iter(all.into_iter().map(|(_, it)| it.store))
    };

    assert_eq!(kept(&live(&[]), at(0)), ["original", "original", "original", ""]);
    assert_eq!(kept(&live(&[]), at(1)), [""]);
    assert_eq!(kept(&live(&[retained]), at(1)), [""; 0]);
}

#[test]
fn a_disk_that_was_taken_over_is_still_named_after_its_object_has_gone() {
    let live = live(&[]);
    let mut facts = facts(
        &live,
        "new",
        State::Active,
        &[volume("Released"), Disk::Snapshot(snapshot().into())],
    );
    assert_eq!(steps(&facts), ["forget"; 2]);

    facts.entries.iter_mut().for_each(|(_, entry)| entry.is_taken_over = true);
    assert_eq!(steps(&facts), ["keep"; 2]);
    let lines = describe(facts.entries.iter().map(|(_, entry)| entry));
    assert!(lines[0].contains("csi://d/disk") && lines[1].contains("snapshot s "), "{lines:?}");
}

#[test]
fn a_volume_that_another_cluster_has_used_since_is_pinned() {
    for (unbound, step) in [(at(0), "pin"), (at(50), "forget")] {
        let mut stale = manifest("pv", "Released");
        stale["status"]["lastPhaseTransitionTime"] = json!(unbound);
        assert_eq!(
            steps(&facts(&live(&[stale]), "other", State::Active, &[volume("Bound")])),
            [step]
        );
    }
}

#[test]
fn a_volume_that_failed_its_mount_test_or_names_no_pvc_stays_in_the_ledger() {
    let mut failed = manifest("pv", "Released");
    failed["metadata"]["annotations"] = json!({ (names::ANNOTATION_UNMOUNTABLE): "not found" });
    assert_eq!(steps(&facts(&live(&[failed]), "old", State::Active, &[volume("Bound")])), ["keep"]);

    let mut manifest = manifest("pv", "Available");
    manifest["spec"]["claimRef"].take();
    let available = Disk::Volume { manifest, is_shared: false };
    assert_eq!(steps(&facts(&live(&[]), "old", State::Gone(at(50)), &[available])), ["keep"]);
}
