//! Tests gate 5 under a policy with `dataBeforePurge`.

use serde_json::{Value, json};

use super::fixtures::{Gated, at, backup, site};
use crate::cluster::objects::hold_record::merge;
use crate::deletion::facts::stored_data::is_due;
use crate::kinds::{ConditionType, Reason};

/// Returns the fields of a Backup from `at(0)` with one copy, which has these changes.
fn with_copy(changes: Value) -> Value {
    let mut copy =
        json!({"name": "acme/data", "volume": "v", "state": "Stored", "consistency": "Stopped"});
    merge(&mut copy, changes);
    json!({"metadata": {"creationTimestamp": at(0)}, "status": {"data": {"volumes": true, "copies": [copy]}}})
}

#[test]
fn the_gate_opens_only_for_a_safe_copy_of_every_pvc() {
    for (fields, expected) in [
        (with_copy(json!({})), Reason::BackupsVerified),
        (with_copy(json!({"consistency": "Snapshot"})), Reason::BackupsVerified),
        (with_copy(json!({"consistency": "Live"})), Reason::DataNotStored),
        (with_copy(json!({"state": "Skipped"})), Reason::DataNotStored),
        (with_copy(json!({"name": "acme/other"})), Reason::DataNotStored),
        (json!({}), Reason::DataNotStored),
    ] {
        let mut gated = Gated::new(&["acme"]);
        gated.live("acme").backups = vec![backup("acme", 1, fields.clone())];
        assert_eq!(gated.gate(ConditionType::BackedUp).reason, Reason::BackupsVerified);
        gated.head.policy.backup.data_before_purge = true;
        assert_eq!(gated.gate(ConditionType::BackedUp).reason, expected, "{fields}");
    }
}

#[test]
fn data_is_copied_again_when_it_becomes_required_and_before_the_window_ends() {
    for (fields, is_required, window_end, now, expected) in [
        (json!({}), false, 9000, 9000, false),
        (json!({}), true, 9000, 1, true),
        (with_copy(json!({})), true, 9000, 5399, false),
        (with_copy(json!({})), false, 9000, 5400, true),
        (with_copy(json!({})), true, 3600, 9000, false),
    ] {
        let mut live = site("acme");
        live.backups = vec![backup("acme", 1, fields.clone())];
        assert_eq!(
            is_due(&live, is_required, Some(at(window_end)), at(now)),
            expected,
            "{fields} at {now}"
        );
    }
}
