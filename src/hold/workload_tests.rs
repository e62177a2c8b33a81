//! Tests how a hold changes each kind of object, and that a release reverts all changes.

use super::*;
use crate::hold::fixtures::{claim, edited, workload};
use crate::hold::volumes::cancel;

fn annotation(held: &HeldObject) -> &Value {
    &held.value["metadata"]["annotations"][names::ANNOTATION_FORMER]
}

fn hold(held: &mut HeldObject, request: &str) {
    for _ in 0..9 {
        let edit = held
            .keep(&Holder::request(request), "acme")
            .or_else(|| Some(held.stop(&Holder::request(request))?.0));
        let Some(edit) = edit else { return };
        edited(held, &edit);
    }
    panic!("the hold never converged: {held:?}");
}

fn release(held: &mut HeldObject, request: &str) -> Vec<String> {
    let mut events = vec![];
    while let Some((edit, event)) = cancel(held, request) {
        edited(held, &edit);
        events.extend(event.map(|n| n.note));
    }
    events
}

/// Returns the object without the empty maps that removed labels and annotations leave behind.
fn bare(held: &HeldObject) -> Value {
    let mut value = held.value.clone();
    for field in ["annotations", "labels"] {
        if value["metadata"][field].as_object().is_some_and(serde_json::Map::is_empty) {
            value["metadata"].as_object_mut().unwrap().remove(field);
        }
    }
    value
}

fn retention(scaled: &str, deleted: &str, replicas: i64) -> Value {
    json!({ "replicas": replicas, "persistentVolumeClaimRetentionPolicy": {
        "whenScaled": scaled, "whenDeleted": deleted,
    } })
}

fn kinds() -> Vec<HeldObject> {
    let mut all = vec![
        workload("Deployment", "acme", "web", json!({ "replicas": 3 })),
        workload("Deployment", "acme", "off", json!({ "replicas": 0 })),
        workload("ReplicaSet", "acme", "free", json!({ "replicas": 1 })),
        workload("CronJob", "acme", "nightly", json!({ "suspend": false })),
        workload("CronJob", "acme", "paused", json!({ "suspend": true })),
        workload("VolumeSnapshotContent", "acme", "snap", json!({ "deletionPolicy": "Delete" })),
        workload("DaemonSet", "acme", "agent", json!({})),
    ];
    for policy in ["Retain", "Delete", "Recycle"] {
        all.push(claim("acme", "data", policy).volume().unwrap().clone());
    }
    for scaled in ["Retain", "Delete"] {
        for deleted in ["Retain", "Delete"] {
            all.push(workload("StatefulSet", "acme", "db", retention(scaled, deleted, 2)));
        }
    }
    all
}

#[test]
fn a_release_restores_the_original_state() {
    for mut held in kinds() {
        let before = bare(&held);
        let what = before.to_string();
        hold(&mut held, "r1");
        let spec = &held.value["spec"];
        assert!(spec["replicas"].as_i64().unwrap_or(0) == 0, "{what}");
        assert!(spec["suspend"] != false, "{what}");
        assert!(!spec.to_string().contains("\"Delete\""), "{what}: {spec}");
        assert_eq!(release(&mut held, "other"), [""; 0], "another request releases nothing");
        let running = before["spec"]["replicas"] == 0 || before["spec"]["suspend"] == true;
        let untouched = running || held.kind == HeldKind::KeepsRunning;
        assert_eq!(annotation(&held).is_null(), untouched, "{what}");
        assert_eq!(release(&mut held, "r1"), [""; 0], "{what}");
        assert_eq!(bare(&held), before, "{what}");
    }
}

/// After scaling to zero, a paused rollout would restart entirely on the unreleased revision.
#[test]
fn a_workload_in_a_rollout_keeps_running() {
    let mut web = workload("Deployment", "acme", "web", json!({"replicas": 3}));
    assert!(web.stop(&Holder::request("r1")).is_some());
    web.between_revisions = true;
    assert_eq!(web.stop(&Holder::request("r1")), None);
}

/// Scaling down would delete the PVCs if their retention policy is still `Delete`.
#[test]
fn a_stateful_set_is_not_stopped_before_its_pvcs_are_retained() {
    for (scaled, deleted) in [("Delete", "Retain"), ("Retain", "Delete"), ("Delete", "Delete")] {
        let mut set = workload("StatefulSet", "acme", "db", retention(scaled, deleted, 2));
        assert_eq!(set.stop(&Holder::request("r1")), None);
        let edit = set.keep(&Holder::request("r1"), "acme").unwrap();
        edited(&mut set, &edit);
        assert_eq!(set.keep(&Holder::request("r1"), "acme"), None);
        assert!(set.stop(&Holder::request("r1")).is_some());
    }
}

#[test]
fn the_last_release_of_a_shared_volume_restores_its_policy() {
    let mut volume = claim("acme", "data", "Delete").volume().unwrap().clone();
    let before = bare(&volume);
    hold(&mut volume, "r1");
    hold(&mut volume, "r2");
    release(&mut volume, "r2");
    assert_eq!(volume.reclaim_policy(), Some(RETAIN));
    assert_eq!(volume.value["metadata"]["labels"][names::LABEL_KEPT], "acme");
    hold(&mut volume, "r2");
    release(&mut volume, "r1");
    assert_eq!(volume.reclaim_policy(), Some(RETAIN));
    release(&mut volume, "r2");
    assert_eq!(bare(&volume), before);
}

#[test]
fn reports_reactivation_and_gives_up_after_three_attempts() {
    let mut web = workload("Deployment", "acme", "web", json!({ "replicas": 3 }));
    hold(&mut web, "r1");
    let mut events = vec![];
    for _ in 0..9 {
        web.value["spec"]["replicas"] = json!(5);
        while let Some((edit, event)) = web.stop(&Holder::request("r1")) {
            edited(&mut web, &edit);
            events.extend(event.map(|n| n.note));
        }
    }
    assert_eq!(events.len(), 4, "{events:?}");
    assert!(events[0].contains("argocd") && events[0].contains("1 of 3"), "{events:?}");
    assert!(events[3].contains("giving up"), "{events:?}");
    assert_eq!(web.value["spec"]["replicas"], 5);
    // The release keeps the other client's value.
    release(&mut web, "r1");
    assert_eq!(web.value["spec"], json!({ "replicas": 5 }));
    assert!(annotation(&web).is_null());
}

#[test]
fn a_release_keeps_changes_made_during_the_hold() {
    // A user scales the workload and the hold stops it again. The release restores the new count.
    let mut web = workload("Deployment", "acme", "web", json!({ "replicas": 3 }));
    hold(&mut web, "r1");
    web.value["spec"]["replicas"] = json!(7);
    hold(&mut web, "r1");
    assert_eq!(web.value["spec"]["replicas"], 0);
    release(&mut web, "r1");
    assert_eq!(web.value["spec"]["replicas"], 7);
    // A user scales the workload just before the release.
    hold(&mut web, "r1");
    web.value["spec"]["replicas"] = json!(4);
    let events = release(&mut web, "r1");
    assert_eq!(web.value["spec"]["replicas"], 4);
    for fact in ["Deployment acme/web", "spec.replicas", "4", "7"] {
        assert!(events[0].contains(fact), "{fact}: {events:?}");
    }
}

/// Simulates `kubectl get deploy web -o yaml | kubectl replace --force -f -` during a hold.
#[test]
fn releases_a_workload_that_was_recreated_with_its_record() {
    let mut web = workload("Deployment", "acme", "web", json!({ "replicas": 3 }));
    hold(&mut web, "r1");
    web.precondition.uid = "another".to_owned();
    web.value["metadata"]["uid"] = json!("another");
    // A workload that now has a controller is left to that controller.
    let controlled = HeldObject { kind: HeldKind::KeepsRunning, ..web.clone() };
    assert_eq!(cancel(&controlled, "r1"), None);
    assert_eq!(release(&mut web, "r1"), [""; 0]);
    assert_eq!((&web.value["spec"]["replicas"], annotation(&web)), (&json!(3), &Value::Null));
}

#[test]
fn a_release_removes_copied_records() {
    let mut web = workload("Deployment", "acme", "web", json!({ "replicas": 3 }));
    hold(&mut web, "r1");
    let mut copy = workload("ReplicaSet", "acme", "web-1", json!({ "replicas": 0 }));
    copy.kind = HeldKind::Copy;
    copy.value["metadata"]["annotations"] = web.value["metadata"]["annotations"].clone();
    assert_eq!(cancel(&copy, "other"), None);
    let (edit, _) = cancel(&copy, "r1").unwrap();
    edited(&mut copy, &edit);
    assert!(annotation(&copy).is_null());
    assert_eq!(copy.value["spec"], json!({ "replicas": 0 }));
}

#[test]
fn a_new_hold_cancels_the_announced_release_of_a_volume() {
    let mut held = claim("acme", "data", "Delete").volume().unwrap().clone();
    hold(&mut held, "first");
    let mut record: Value = serde_json::from_str(annotation(&held).as_str().unwrap()).unwrap();
    record["releaseTime"] = json!("2026-11-23T12:00:00Z");
    held.value["metadata"]["annotations"][names::ANNOTATION_FORMER] = json!(record.to_string());
    hold(&mut held, "second");
    let record = annotation(&held).as_str().unwrap();
    assert!(record.contains("second") && !record.contains("releaseTime"), "{record}");
}
