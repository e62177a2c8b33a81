use super::*;
use crate::cluster::objects::disks::class::Class;
use crate::cluster::objects::hold_record::apply_patch;

fn claim() -> Value {
    json!({"metadata": {"name": "data", "uid": "c"}, "spec": {"volumeName": "pv"}})
}

/// A bound volume whose policy was `Delete` before these holders.
fn volume(holders: &[&str]) -> Value {
    let record = json!({"uid": "v", "requests": holders, "reclaimPolicy": "Delete"});
    json!({
        "metadata": {"name": "pv", "uid": "v", "annotations": {names::ANNOTATION_FORMER: record.to_string()}},
        "spec": {"persistentVolumeReclaimPolicy": RETAIN, "claimRef": {"uid": "c"}},
        "status": {"phase": "Bound"},
    })
}

fn patched(object: &Value, patch: &Value) -> Value {
    let mut object = object.clone();
    apply_patch(&mut object, patch);
    object
}

fn after(volume: &Value, action: Action<'_>) -> Volume {
    let edit = permit(action).ok().and_then(VolumeToken::into_edit);
    Volume::of(&patched(volume, &edit.map_or(json!({}), |(edit, _)| edit.patch)))
}

#[test]
fn an_operation_removes_only_its_own_holder_from_a_volume_that_stays_bound() {
    let own = &[Holder::Rollback("own".into())];
    let release = |volume: &Value, claim| after(volume, Action::Release { volume, claim, own });
    let (live, alone) = (&claim(), &volume(&["restore:own"]));
    assert!(!release(alone, Some(live)).is_retained);
    for other in ["restore:other", "claim:c", "claim:of-other", "request", "later:x"] {
        let left = release(&volume(&[other, "restore:own"]), Some(live));
        assert!(left.is_retained && left.holders == [other.to_owned().into()], "{left:?}");
    }
    let deleted = patched(live, &json!({"metadata": {"deletionTimestamp": "t"}}));
    let recreated = patched(live, &json!({"metadata": {"uid": "new"}}));
    for claim in [None, Some(&deleted), Some(&recreated)] {
        assert!(release(alone, claim).is_retained, "{claim:?}");
    }
    assert!(
        release(&patched(alone, &json!({"status": {"phase": "Released"}})), Some(live)).is_retained
    );
}

#[test]
fn holders_are_taken_over_only_while_the_volume_has_no_pvc() {
    let (volume, own) =
        (&volume(&["restore:old", "request", "claim:c"]), &Holder::Binding("own".into()));
    let taken = after(volume, Action::TakeOver { volume, claim: None, own });
    assert!(taken.is_retained && taken.holders == [Holder::request("request"), own.clone()]);
    assert!(permit(Action::TakeOver { volume, claim: Some(&claim()), own }).is_err());
}

#[test]
fn a_tenants_pvc_is_deleted_only_while_the_operation_itself_retains_its_volume() {
    let data = Safeguard::HeldBy(&Holder::Rollback("own".into()));
    let may = |volume: Value| {
        permit(Action::DeleteClaim { claim: &claim(), volume: Some(&volume), data }).is_ok()
    };
    assert!(may(volume(&["restore:own"])) && !may(volume(&["restore:other"])));
    for change in [
        json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}}),
        json!({"metadata": {"deletionTimestamp": "t"}}),
    ] {
        assert!(!may(patched(&volume(&["restore:own"]), &change)), "{change}");
    }
}

#[test]
fn retain_becomes_delete_only_with_proof_that_the_storage_is_its_own() {
    type Change = fn(&mut Provenance);
    const CLONE: Change = |it| it.is_fill = false;
    const EMPTY: Change = |it| it.was_empty = Some(true);
    const SILENT: Change = |_| {};
    let csi = |driver: &str, handle: &str| json!({"driver": driver, "volumeHandle": handle});
    let azure = |share: &str| csi("file.csi.azure.com", &format!("g#a#{share}##pvc-uid"));
    let nfs = |directory| json!({"volumeAttributes": {"server": "n", "share": "/x", "subdir": directory}});
    let (none, disk) = (json!({}), patched(&csi("d", "vol-1"), &json!({"fsType": "ext4"})));
    // The last column says whether the volume goes under the policies Delete and Retain.
    let rows: [(Value, &Value, Change, [bool; 2]); 16] = [
        (csi("d", "pvc-uid"), &none, SILENT, [true; 2]),
        (disk, &none, SILENT, [true; 2]),
        (csi("d", "share-1"), &none, EMPTY, [true; 2]),
        (csi("d", "share-1"), &none, CLONE, [true; 2]),
        (azure("pvc-uid"), &json!({"storageAccount": "a"}), CLONE, [true; 2]),
        (nfs("pvc-uid"), &json!({"server": "n"}), CLONE, [true; 2]),
        (csi("d", "share-1"), &none, SILENT, [false; 2]),
        (azure("company"), &json!({"shareName": "company"}), CLONE, [false; 2]),
        (azure("company"), &json!({"shareName": "company"}), EMPTY, [false; 2]),
        (azure("company"), &none, SILENT, [false; 2]),
        (nfs("uploads"), &none, CLONE, [false; 2]),
        (csi("d", "a/b#pvc-uid"), &json!({"unknown": "/a/b"}), CLONE, [true, false]),
        (csi("d", "a/b#pvc-uid"), &json!({"unknown": "/a/b"}), SILENT, [false; 2]),
        (csi("d", "pvc-uid"), &none, |it| it.was_empty = Some(false), [false; 2]),
        (csi("d", "pvc-uid"), &none, |it| it.shared_with = Some("other".into()), [false; 2]),
        (
            csi("d", "vol-1"),
            &none,
            |it| (it.is_fill, it.provisioned_for) = (false, None),
            [false; 2],
        ),
    ];
    for (row, (csi, parameters, change, expected)) in rows.into_iter().enumerate() {
        let provenance = &mut Provenance {
            provisioned_for: Some("uid".into()),
            class: Some(Class::of(&json!({"parameters": parameters}))),
            is_fill: true,
            ..Provenance::default()
        };
        change(provenance);
        let [deleting, volume] = &["Delete", RETAIN].map(
            |it| json!({"spec": {"csi": csi, "claimRef": {"uid": "c"}, "persistentVolumeReclaimPolicy": it}}),
        );
        let data = Safeguard::Temporary(provenance);
        let found = [
            permit(Action::DeleteClaim { claim: &claim(), volume: Some(deleting), data }).is_ok(),
            !after(volume, Action::Discard { volume, provenance, own: &[] }).is_retained,
        ];
        assert_eq!(found, expected, "row {row}");
    }
}

#[test]
fn a_shared_disk_never_gets_the_policy_delete_from_the_bin() {
    let now: Time = chrono::Utc::now().into();
    let bound = &volume(&["bin"]);
    let record = OriginalState { release_time: Some(now), ..OriginalState::of(bound).unwrap() };
    let annotations = json!({names::ANNOTATION_FORMER: record.to_text()});
    let due = json!({"metadata": {"annotations": annotations}, "status": {"phase": "Released"}});
    let disk = &patched(bound, &due);

    for shared_with in [None, Some("other")] {
        let is_shared = shared_with.is_some();
        let expired = after(disk, Action::Expire { disk, shared_with, now });
        assert_eq!((expired.is_retained, expired.holders.is_empty()), (is_shared, !is_shared));

        let emptied = after(disk, Action::Empty { volume: disk, is_shared });
        let left =
            after(bound, Action::LeaveBin { volume: bound, claim: Some(&claim()), is_shared });
        for volume in [emptied, left] {
            assert_eq!((volume.is_retained, volume.holders), (is_shared, vec![]));
        }
    }
}
