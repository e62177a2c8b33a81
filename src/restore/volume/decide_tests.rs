use serde_json::json;

use super::*;
use crate::cluster::objects::disks::class::Class;
use crate::cluster::objects::holder::Holder;
use crate::kinds::DataSource::{Best, Snapshot, Store, Volume as FromVolume};
use crate::restore::volume::facts::{LiveClaim, Wanted};
use crate::store::CataloguedSnapshot;

type Change = fn(&mut Facts);

fn at(hour: i64) -> Time {
    Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(hour * 3600)
}

fn released(name: &str, created: i64) -> Volume {
    Volume {
        name: name.to_owned(),
        uid: name.to_owned(),
        created: Some(at(created)),
        claim: Some("acme/data".to_owned()),
        claim_uid: Some("old".to_owned()),
        released: Some(at(created + 3)),
        is_retained: true,
        driver: Some("d".to_owned()),
        ..Volume::default()
    }
}

/// A missing PVC whose volume, snapshot and copy all exist. The backup is from hour 2.
fn everything() -> Facts {
    let claim = "acme/data".to_owned();
    let wanted = Wanted {
        target: claim.clone(),
        claim,
        volume: Some("pv".to_owned()),
        was_bound: true,
        ..Wanted::default()
    };
    let mut facts = Facts::new(wanted, &[], "site", at(9));
    let copy = json!({
        "name": "acme/data", "volume": "pv", "generation": "g", "id": "i", "files": 1, "bytes": 1,
        "uploadedBytes": 0, "time": at(2), "sequence": 0, "repository": {"files": 0, "bytes": 0},
    });
    facts.backup.copy = serde_json::from_value(copy).unwrap();
    facts.backup.snapshot = Some(CataloguedSnapshot {
        backup_uid: Some("b".to_owned()),
        driver: "d".to_owned(),
        time: Some(at(2)),
        ..CataloguedSnapshot::default()
    });
    (facts.backup.time, facts.backup.volume_uid) = (Some(at(2)), Some("pv".to_owned()));
    facts.cluster.class = Some("c".to_owned());
    set_directory(&mut facts, "");
    (facts.volume, facts.cluster.has_movers) = (Some(released("pv", 0)), true);
    (facts.options.wants_latest, facts.answer) = (true, Answer::Confirmed);
    facts
}

/// Sets the directory that the StorageClass names.
fn set_directory(facts: &mut Facts, directory: &str) {
    let class = Class::of(&json!({"provisioner": "d", "parameters": {"subDir": directory}}));
    facts.cluster.supply = Supply::of(&json!({}), Some(&class), &[]);
    facts.cluster.storage_class = Some(class);
}

fn changed(changes: &[Change]) -> Facts {
    let mut facts = everything();
    changes.iter().for_each(|change| change(&mut facts));
    facts
}

/// Returns the source, or else the reason to stop.
fn outcome(facts: &Facts) -> String {
    match choose(facts) {
        Ok(chosen) => format!("{:?}", chosen.result.source),
        Err(Stop::Wait(reason, _) | Stop::Failed(reason, _)) => reason.to_string(),
    }
}

fn own(facts: &mut Facts) -> &mut Volume {
    facts.volume.as_mut().unwrap()
}

const NO_VOLUME: Change = |it| it.volume = None;
const NO_SNAPSHOT: Change = |it| it.backup.snapshot = None;
const SHARED: Change = |it| set_directory(it, "uploads");
const BY_NAME: Change = |it| set_directory(it, "${pvc.metadata.namespace}/${pvc.metadata.name}");
const FREED: Change = |it| {
    (own(it).claim, own(it).claim_uid) = (None, None);
    it.cluster.available = Some("pv".into());
};
const NO_COPY: Change = |it| it.backup.copy = None;
const ACCEPTS_LOSS: Change = |it| (it.options.accepts_loss, it.wanted.may_be_empty) = (true, true);
const RESERVED: Change = |it| {
    it.cluster.others.push(Volume { claim_uid: None, released: None, ..released("reserved", 8) });
};
const RECORDED: Change = |it| {
    let manifest = json!({
        "metadata": {"name": "pv", "annotations": {"pv.kubernetes.io/provisioned-by": "d"}},
        "spec": {
            "persistentVolumeReclaimPolicy": "Retain", "csi": {"driver": "d", "volumeHandle": "h"},
            "claimRef": {"namespace": "acme", "name": "data"},
        },
    });
    it.volume = None;
    it.options.attaches_disks = true;
    it.recorded = Some(Recorded {
        manifest,
        has_its_store: true,
        is_of_this_cluster: false,
        other_cluster: OtherCluster::Absent,
        has_driver: true,
        shared_with: None,
        was_replaced: false,
    });
};
const FILL_FAILED: Change = |it| {
    it.failed.push((Source::Store(None), Unusable::Blocked(Reason::DiskMissing, "damaged".into())));
};

#[test]
fn each_choice_of_the_user_gets_only_its_source() {
    const NONE: &str = "DiskMissing";
    // The columns are Best, Volume, Snapshot and Store.
    let rows: [(&[Change], [&str; 4]); 28] = [
        (
            &[|it| own(it).half_filled_by = Some("mover".into())],
            ["Snapshot", NONE, "Snapshot", "Store"],
        ),
        (&[NO_VOLUME, SHARED], [NONE; 4]),
        (&[NO_VOLUME, BY_NAME], ["Snapshot", NONE, "Snapshot", "Store"]),
        (&[BY_NAME], ["Volume", "Volume", NONE, "Store"]),
        (&[FREED], [NONE, "Volume", NONE, "Store"]),
        (&[FREED, |it| own(it).uid = "another".into()], ["Store", NONE, NONE, "Store"]),
        (&[], ["Volume", "Volume", "Snapshot", "Store"]),
        (&[NO_SNAPSHOT, NO_COPY], ["Volume", "Volume", NONE, NONE]),
        (&[NO_VOLUME], ["Snapshot", NONE, "Snapshot", "Store"]),
        (&[NO_VOLUME, NO_SNAPSHOT], ["Store", NONE, NONE, "Store"]),
        (&[NO_VOLUME, NO_SNAPSHOT, NO_COPY], [NONE; 4]),
        (&[NO_VOLUME, NO_SNAPSHOT, NO_COPY, ACCEPTS_LOSS], ["Empty"; 4]),
        (&[|it| it.options.wants_latest = false], ["Snapshot", "Volume", "Snapshot", "Store"]),
        (
            &[|it| it.options.wants_latest = false, NO_SNAPSHOT, NO_COPY],
            ["Volume", "Volume", NONE, NONE],
        ),
        (&[|it| own(it).is_replaced = true], ["Snapshot", "Volume", "Snapshot", "Store"]),
        (&[|it| own(it).is_replaced = true, NO_SNAPSHOT, NO_COPY], [NONE, "Volume", NONE, NONE]),
        (&[|it| own(it).uid = "another".into()], ["Snapshot", "Volume", "Snapshot", "Store"]),
        (
            &[|it| it.cluster.others.push(released("later", 4))],
            ["Snapshot", "Volume", "Snapshot", "Store"],
        ),
        (&[|it| own(it).site_id = Some("another".into())], ["Snapshot", NONE, "Snapshot", "Store"]),
        (
            &[|it| own(it).is_retained = false],
            ["StillTerminating", "StillTerminating", "Snapshot", "Store"],
        ),
        (&[NO_VOLUME, |it| it.answer = Answer::Unconfirmed], ["Store", NONE, "Snapshot", "Store"]),
        (
            &[NO_VOLUME, |it| it.answer = Answer::Missing("gone".into())],
            ["Store", NONE, NONE, "Store"],
        ),
        (
            &[NO_VOLUME, |it| it.answer = Answer::Unconfirmed, FILL_FAILED],
            ["Snapshot", NONE, "Snapshot", NONE],
        ),
        // Nothing less is used while the data of the backup exists.
        (&[NO_VOLUME, NO_SNAPSHOT, FILL_FAILED, ACCEPTS_LOSS], [NONE, "Empty", "Empty", NONE]),
        (&[NO_VOLUME, NO_SNAPSHOT, NO_COPY, RESERVED], ["Reserved", "Reserved", NONE, NONE]),
        (&[NO_VOLUME, RESERVED], ["Store", "Reserved", NONE, "Store"]),
        (&[RECORDED], ["Reattached", "Reattached", "Snapshot", "Store"]),
        (
            &[RECORDED, |it| it.recorded.as_mut().unwrap().was_replaced = true],
            ["Snapshot", "Reattached", "Snapshot", "Store"],
        ),
    ];
    for (row, (changes, expected)) in rows.into_iter().enumerate() {
        let mut facts = changed(changes);
        let found = [Best, FromVolume, Snapshot, Store].map(|from| {
            facts.options.from = from;
            outcome(&facts)
        });
        assert_eq!(found, expected, "row {row}");
    }
}

#[test]
fn every_operation_can_use_the_snapshot_and_the_copy() {
    use Operation::{ConfirmedRollback, Drill, NewClaim, Restore, Rollback};
    for operation in [Restore, Rollback, ConfirmedRollback { is_stopped: false }, Drill, NewClaim] {
        for (change, expected) in [(NO_COPY, "Snapshot"), (NO_SNAPSHOT, "Store")] {
            let mut facts = changed(&[NO_VOLUME, change]);
            facts.wanted.operation = operation;
            let result = choose(&facts).unwrap().result;
            assert_eq!(
                (&*format!("{:?}", result.source), result.time),
                (expected, Some(at(2))),
                "{operation:?}"
            );
        }
    }
}

#[test]
fn a_drill_fails_with_the_copy_and_never_gets_the_tenants_volume() {
    const DRILL: Change = |it| it.wanted.operation = Operation::Drill;
    assert_eq!(outcome(&changed(&[DRILL])), "Store");
    for lacks in [&[][..], &[NO_COPY], &[NO_COPY, NO_SNAPSHOT]] {
        assert_eq!(
            outcome(&changed(&[&[DRILL, SHARED, ACCEPTS_LOSS], lacks].concat())),
            "DiskMissing"
        );
    }
    assert_eq!(outcome(&changed(&[DRILL, FILL_FAILED])), "DiskMissing");
    assert_eq!(outcome(&changed(&[DRILL, NO_SNAPSHOT, NO_COPY])), "DiskMissing");
}

#[test]
fn a_newer_volume_is_saved_before_a_controller_gets_it() {
    const OWNED: Change = |it| it.wanted.controller = Some("Cluster/db".into());
    const NO_MOVERS: Change = |it| it.cluster.has_movers = false;
    const PURGED: Change = |it| {
        (it.backup.is_final, it.wanted.was_unused, it.wanted.uid) =
            (true, true, Some("old".into()));
        own(it).holders.push(Holder::request("request"));
    };
    let plan =
        |changes: &[Change]| choose(&changed(changes)).map(|it| (it.result.newer, it.safety));
    assert_eq!(plan(&[]), Ok((true, None)));
    assert_eq!(plan(&[OWNED]), Ok((true, Some(Safety::Copy))));
    assert_eq!(
        plan(&[OWNED, |it| it.cluster.snapshot_drivers.push("d".into())]),
        Ok((true, Some(Safety::Snapshot)))
    );
    assert_eq!(outcome(&changed(&[OWNED, NO_MOVERS])), "NoSafetyBackup");
    assert_eq!(plan(&[OWNED, NO_MOVERS, |it| it.options.skips_safety = true]), Ok((true, None)));
    assert_eq!(plan(&[OWNED, NO_MOVERS, PURGED]), Ok((false, None)));
}

#[test]
fn only_a_volume_of_this_site_is_marked_as_passed_over() {
    let marked = |changes: &[Change], source| !passed_over(&changed(changes), &source).is_empty();
    assert!(marked(&[], Source::Snapshot) && marked(&[RECORDED], Source::Store(None)));
    assert!(!marked(&[], Source::Original) && !marked(&[], Source::Store(Some("pv".into()))));
    assert!(!marked(&[|it| own(it).site_id = Some("another".into())], Source::Snapshot));
    assert!(!marked(&[|it| it.wanted.operation = Operation::NewClaim], Source::Snapshot));
}

#[test]
fn a_damaged_copy_is_salvaged_only_on_request_and_without_a_snapshot() {
    const FILLING: Change = |it| it.is_filling = true;
    let salvages = |changes: &[Change]| choose(&changed(changes)).unwrap().salvages;
    assert!(salvages(&[NO_VOLUME, NO_SNAPSHOT, ACCEPTS_LOSS]));
    assert!(!salvages(&[NO_VOLUME, NO_SNAPSHOT]) && !salvages(&[NO_VOLUME, FILLING, ACCEPTS_LOSS]));
    assert!(needs_answer(&changed(
        &[NO_VOLUME, FILLING, ACCEPTS_LOSS, |it| it.answer = Answer::NotAsked]
    )));
}

#[test]
fn attaches_a_volume_only_if_no_other_cluster_can_be_using_it() {
    type Row = (fn(&mut Recorded), [&'static str; 2]);
    const FORCED: [&str; 2] = ["DiskMissing", "Reattached"];
    // The columns are Best and Volume.
    let rows: [Row; 7] = [
        (|_| {}, ["Reattached"; 2]),
        (|it| it.other_cluster = OtherCluster::Unknown, ["Progressing"; 2]),
        (|it| it.other_cluster = OtherCluster::Running, ["DiskMissing"; 2]),
        (|it| it.has_its_store = false, FORCED),
        (|it| it.is_of_this_cluster = true, FORCED),
        (|it| it.manifest["spec"]["persistentVolumeReclaimPolicy"] = json!("Delete"), FORCED),
        (|it| it.manifest["spec"]["csi"] = json!(null), FORCED),
    ];
    for (row, (change, expected)) in rows.into_iter().enumerate() {
        let mut facts = changed(&[RECORDED, NO_SNAPSHOT, NO_COPY]);
        change(facts.recorded.as_mut().unwrap());
        let found = [Best, FromVolume].map(|from| {
            facts.options.from = from;
            outcome(&facts)
        });
        assert_eq!(found, expected, "row {row}");
    }
}

#[test]
fn does_not_bind_a_volume_that_is_being_deleted() {
    for (is_deleting, is_retained, had_claim, fact) in [
        (false, true, true, None),
        (false, false, true, Some("Retain")),
        (false, false, false, None),
        (true, true, true, Some("being deleted")),
        (true, true, false, Some("being deleted")),
    ] {
        let claim_uid = had_claim.then(|| "old".to_owned());
        let volume = Some(Volume { is_deleting, is_retained, claim_uid, ..released("pv", 0) });
        match (choose(&Facts { volume, ..everything() }), fact) {
            (Ok(chosen), None) => assert_eq!(chosen.source, Source::Original),
            (Err(Stop::Wait(_, why)), Some(fact)) => assert!(why.contains(fact), "{why}"),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn finds_the_source_of_a_volume() {
    use VolumeSource::{Empty, Original, Snapshot, Supplied, Unknown};
    let snapshot =
        |name| json!({"volumeName": "new", "dataSource": {"kind": "VolumeSnapshot", "name": name}});
    let on = |name| json!({"volumeName": name});
    for (spec, replaces, phase, is_ours, expected) in [
        (on("pv"), "", "Bound", false, Original),
        (on("pv"), "", "Lost", false, Unknown),
        (on("new"), "", "Bound", false, Unknown),
        (on("new"), "", "Bound", true, Empty),
        (on("new"), "pv", "Bound", false, Supplied),
        (on("new"), "older", "Bound", false, Unknown),
        (snapshot("nightly"), "", "Bound", false, Snapshot),
        (snapshot("seed"), "", "Bound", false, Unknown),
        (snapshot("seed"), "pv", "Bound", true, Snapshot),
    ] {
        let annotations = json!({"reprieve.dev/replaces-volume": replaces});
        let live = json!({"metadata": {"annotations": annotations}, "spec": spec, "status": {"phase": phase}});
        let mut facts = changed(&[|it| it.wanted.seed = Some("seed".into())]);
        facts.live = Some(LiveClaim { is_ours, ..LiveClaim::of(&live, None, "") });
        assert_eq!(present(&facts), expected, "{live}");
    }
}

#[test]
fn the_last_volume_wins_only_if_it_continues_the_data() {
    const LATER: Change = |it| {
        it.cluster.others.push(Volume {
            class: "c".into(),
            is_restored: true,
            ..released("later", 4)
        })
    };
    assert_eq!(choose(&changed(&[LATER])).unwrap().source, Source::Later("later".into()));
    let tested_afterwards: Change =
        |it| it.volume = Some(Volume { unmountable: Some("gone".into()), ..released("pv", 6) });
    assert_eq!(
        choose(&changed(&[LATER, tested_afterwards])).unwrap().source,
        Source::Later("later".into())
    );
    let doubts: [Change; 4] = [
        |it| it.cluster.others[0].is_restored = false,
        |it| it.cluster.others[0].is_replaced = true,
        |it| it.cluster.others[0].class = "other".into(),
        |it| it.options.wants_latest = false,
    ];
    for doubt in doubts {
        let facts = changed(&[LATER, doubt]);
        let chosen = choose(&facts).unwrap();
        assert_eq!(
            (&chosen.source, passed_over(&facts, &chosen.source).len()),
            (&Source::Snapshot, 2)
        );
        assert!(chosen.result.message.contains("bin restore id/site --volume later"), "{chosen:?}");
    }
}

#[test]
fn a_disk_that_the_bin_retained_beats_the_backup_if_it_can_be_tested() {
    const BINNED: Change = |it| {
        let manifest = &mut it.recorded.as_mut().unwrap().manifest;
        manifest["spec"]["persistentVolumeReclaimPolicy"] = json!("Delete");
        manifest["metadata"]["annotations"]["reprieve.dev/policy-before-bin"] = json!("Delete");
    };
    const NO_MOVERS: Change = |it| it.cluster.has_movers = false;
    let rows: [(&[Change], &str); 7] = [
        (&[], "Reattached"),
        (&[NO_MOVERS], "Snapshot"),
        (&[NO_MOVERS, |it| it.options.from = FromVolume], "Reattached"),
        (&[NO_MOVERS, NO_SNAPSHOT, NO_COPY], "Reattached"),
        (&[|it| it.options.wants_latest = false], "Snapshot"),
        (&[|it| it.recorded.as_mut().unwrap().was_replaced = true], "Snapshot"),
        (&[|it| it.recorded.as_mut().unwrap().is_of_this_cluster = true], "Snapshot"),
    ];
    for (row, (changes, expected)) in rows.into_iter().enumerate() {
        let facts = changed(&[&[RECORDED, BINNED], changes].concat());
        assert_eq!(outcome(&facts), expected, "row {row}");
    }
}

#[test]
fn a_missing_storage_class_does_not_hide_a_volume_that_exists() {
    const NO_CLASS: Change = |it| it.cluster.storage_class = None;
    const APPLIED_AGAIN: Change = |it| own(it).uid = "another".into();
    const OCCUPIED: Change = |it| {
        for name in ["pv", "reserved"] {
            let why = Unusable::Blocked(Reason::DiskMissing, "it is not empty".into());
            it.failed.push((Source::Store(Some(name.into())), why));
        }
    };
    let refusal = |changes: &[Change]| match choose(&changed(changes)) {
        Err(Stop::Failed(_, why)) => why,
        other => panic!("{other:?}"),
    };

    for volume in [&[APPLIED_AGAIN][..], &[NO_VOLUME, RESERVED]] {
        let why = refusal(&[&[NO_CLASS, NO_SNAPSHOT, OCCUPIED], volume].concat());
        for fact in ["not empty", "--from=volume", "--storage-class=c=NEW"] {
            assert!(why.contains(fact), "{why}");
        }
    }
    let not_taken_over: Change = |it| it.recorded.as_mut().unwrap().has_its_store = false;
    let why = refusal(&[NO_CLASS, NO_SNAPSHOT, RECORDED, not_taken_over]);
    assert!(why.contains("--from=volume") && why.contains("--storage-class=c=NEW"), "{why}");

    let why = refusal(&[NO_CLASS, NO_SNAPSHOT, NO_VOLUME]);
    assert!(why.ends_with("--storage-class=c=NEW") && !why.contains(". "), "{why}");
}

#[test]
fn only_a_person_lets_a_new_cluster_attach_a_disk() {
    let silent: Change = |it| it.options.attaches_disks = false;
    let Err(Stop::Failed(_, why)) = choose(&changed(&[RECORDED, silent])) else {
        panic!("no question")
    };
    assert!(why.contains("--attach-disks") && why.contains("--from=store"), "{why}");

    for (from, expected) in [(DataSource::Store, "Store"), (DataSource::Volume, "Reattached")] {
        let mut facts = changed(&[RECORDED, silent]);
        facts.options.from = from;
        assert_eq!(outcome(&facts), expected);
    }
}
