//! Tests for the steps of one snapshot.

use serde_json::json;

use super::*;
use crate::backup::decide::tests::{facts, now, site};
use crate::cluster::objects::hold_record::merge;

fn plain() -> Facts {
    facts(json!({"name": "acme"}), Some(site(json!({}), json!({}))))
}

fn pending() -> SnapshotStatus {
    SnapshotStatus {
        claim: "acme/data".into(),
        volume_handle: "v".into(),
        start_time: Some(now()),
        ..SnapshotStatus::default()
    }
}

fn observed(changes: Value) -> Observed {
    let mut content = json!({
        "metadata": {"name": "c", "labels": {names::LABEL_KEPT: "acme"}},
        "spec": {"deletionPolicy": "Retain", "source": {"volumeHandle": "v"}},
        "status": {"snapshotHandle": "s", "readyToUse": true},
    });
    merge(&mut content, changes);
    Observed { snapshot: Some(json!({})), content: Some(content) }
}

#[test]
fn follows_the_content() {
    use SnapshotState::{Failed, Pending, Ready, Taken};
    let known = SnapshotStatus { content: Some("c".into()), state: Ready, ..pending() };
    for (old, observed, expected) in [
        (pending(), Observed::default(), (Pending, Act::Create)),
        (pending(), Observed { snapshot: Some(json!({})), content: None }, (Pending, Act::None)),
        (
            pending(),
            observed(json!({"spec": {"deletionPolicy": "Delete"}, "status": null})),
            (Pending, Act::Keep),
        ),
        (pending(), observed(json!({"metadata": {"labels": null}})), (Ready, Act::Keep)),
        (pending(), observed(json!({"status": {"readyToUse": false}})), (Taken, Act::None)),
        (
            pending(),
            observed(json!({"spec": {"source": {"volumeHandle": "x"}}})),
            (Failed, Act::None),
        ),
        (known.clone(), Observed { snapshot: None, ..observed(json!({})) }, (Ready, Act::None)),
        (known.clone(), Observed::default(), (Failed, Act::None)),
        (
            known.clone(),
            observed(json!({"metadata": {"deletionTimestamp": "t"}})),
            (Failed, Act::None),
        ),
        (
            known,
            observed(json!({"metadata": {"labels": {names::LABEL_EXPIRED: "true"}}})),
            (Failed, Act::None),
        ),
    ] {
        let (new, act) = next(&plain(), &old, &observed, false, now());
        assert_eq!((new.state, act), expected, "{observed:?}");
    }
}

#[test]
fn a_timeout_reports_the_last_error_of_the_driver() {
    let error = json!({"message": "rpc error: code = ResourceExhausted desc = quota"});
    let refusing =
        observed(json!({"status": {"snapshotHandle": null, "readyToUse": false, "error": error}}));
    let (retrying, _) = next(&plain(), &pending(), &refusing, false, now());
    assert_eq!(retrying.state, SnapshotState::Pending);
    let silent = observed(json!({"status": null}));
    let (failed, _) = next(&plain(), &retrying, &silent, false, now().plus_seconds(14_400));
    assert_eq!(failed.state, SnapshotState::Failed);
    assert!(failed.message.unwrap().ends_with("ResourceExhausted: quota"));
}

#[test]
fn claims_only_the_consistency_that_held_throughout() {
    let hook = json!({"name": "h", "template": {"spec": {}}});
    let hooked = |status: Value| {
        let mut site = site(json!({}), json!({}));
        site["spec"]["hooks"] = json!({"beforeBackup": [hook], "afterSnapshot": [hook]});
        let mut facts = facts(json!({"name": "acme"}), Some(site));
        facts.backup.status = serde_json::from_value(status).unwrap();
        facts
    };
    let ran = |state: &str| json!([{"name": "h", "state": state}]);
    let unused = SnapshotStatus { consistency: Some(Consistency::Stopped), ..pending() };
    for (facts, old, is_unused, expected) in [
        (plain(), &unused, true, Consistency::Stopped),
        (plain(), &unused, false, Consistency::Snapshot),
        (plain(), &pending(), true, Consistency::Snapshot),
        (hooked(json!({"hooks": ran("Succeeded")})), &pending(), false, Consistency::Quiesced),
        (hooked(json!({"hooks": ran("Failed")})), &pending(), false, Consistency::Snapshot),
        (hooked(json!({"hooks": ran("Skipped")})), &pending(), false, Consistency::Snapshot),
        (
            hooked(json!({"hooks": ran("Succeeded"), "afterSnapshotHooks": ran("Running")})),
            &pending(),
            false,
            Consistency::Snapshot,
        ),
    ] {
        assert_eq!(
            next(&facts, old, &observed(json!({})), is_unused, now()).0.consistency,
            Some(expected)
        );
    }
}
