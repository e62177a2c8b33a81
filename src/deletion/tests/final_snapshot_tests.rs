//! Tests when a hold replaces its backup because of snapshots.

use serde_json::{Value, json};

use super::fixtures::{at, backup, site};
use crate::cluster::objects::disks::users::{ClaimUser, ClaimUsers};
use crate::deletion::facts::Shutdown::{Stopped, Stopping};
use crate::deletion::facts::backup::{needs_new_backup, pending_final_snapshot};
use crate::deletion::facts::entity::LiveEntity;
use crate::deletion::facts::final_snapshot::shutdowns;
use crate::hold::read::version_of;
use crate::kinds::Time;

fn pod(replica_set: &str, deleted: Option<Time>) -> ClaimUser {
    let controller = Some(("ReplicaSet".to_owned(), replica_set.to_owned()));
    ClaimUser {
        recreated_by: None,
        pod: version_of(&Value::Null),
        is_scheduled: true,
        finished: false,
        deleted,
        controller,
    }
}

#[test]
fn a_final_snapshot_follows_the_last_pod_that_is_going_to_stop() {
    let finished = ClaimUser { finished: true, ..pod("other-1", None) };
    for (consistency, pods, now, expected) in [
        ("Snapshot", vec![], 5, Some(Stopped)),
        ("Quiesced", vec![finished], 5, Some(Stopped)),
        ("Stopped", vec![], 5, None),
        ("Snapshot", vec![pod("web-1", None)], 5, Some(Stopping)),
        ("Snapshot", vec![pod("web-1", Some(at(1800)))], 2000, Some(Stopping)),
        // These Pods will not stop, so the purge must not wait for them.
        ("Snapshot", vec![pod("web-1", Some(at(30)))], 700, None),
        ("Snapshot", vec![pod("web-1", None)], 700, None),
        ("Snapshot", vec![pod("web-1", Some(at(30))), pod("web-admin-1", None)], 5, None),
    ] {
        let snapshot = json!({
            "claim": "acme/data", "volume": "v", "volumeHandle": "h", "className": "c", "state": "Ready",
            "consistency": consistency,
        });
        let mut live = site("acme");
        live.held[0].value["spec"]["replicas"] = json!(0);
        live.backups = vec![backup(
            "acme",
            1,
            json!({"status": {"completionTime": at(0), "snapshots": [snapshot]}}),
        )];
        let users = ClaimUsers([("acme/data".to_owned(), pods)].into());
        live.shutdowns = shutdowns(&live, &users, at(now));
        let pending = pending_final_snapshot(LiveEntity::Site(&live)).map(|(_, state)| state);
        assert_eq!(pending, expected, "{consistency} at {now}: {users:?}");
        assert_eq!(needs_new_backup(LiveEntity::Site(&live)), expected == Some(Stopped));
    }
}

#[test]
fn a_failed_snapshot_is_tried_again_but_a_failed_hook_is_not() {
    for (reason, expected) in
        [("SnapshotFailed", true), ("SnapshotUnsupported", true), ("HookFailed", false)]
    {
        let stalled = json!({"type": "Stalled", "status": "True", "reason": reason, "lastTransitionTime": at(0)});
        let mut live = site("acme");
        live.backups = vec![backup("acme", 1, json!({"status": {"conditions": [stalled]}}))];
        assert_eq!(needs_new_backup(LiveEntity::Site(&live)), expected, "{reason}");
    }
}
