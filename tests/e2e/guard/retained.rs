//! Rows of the denial table for Backups, retained volumes and retained snapshots.

use reprieve::guard::policy;
use reprieve::kinds::names;
use serde_json::{Value, json};

use super::fixtures::{BACKUPS, CONTENTS, SNAPSHOTS, VOLUMES, snapshot};
use super::table::{ALL_IDENTITIES, Identity, RequestType, Row, row};

pub fn rows(rows: &mut Vec<Row>) {
    let o = [Identity::Operator];
    let p = policy::DELETE_BACKUPS;
    rows.push(
        row(p, "DELETE Backup", RequestType::Delete, &format!("{BACKUPS}/t-backup"))
            .allowed_for(&o),
    );
    let path = format!("{BACKUPS}?labelSelector=table%3Dyes");
    rows.push(
        row(p, "DELETE every Backup (deletecollection)", RequestType::Delete, &path)
            .allowed_for(&o),
    );
    let reclaim = json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}});
    retention_rows(rows, "volume", VOLUMES, ("reclaim policy", &reclaim));
    let deletion = json!({"spec": {"deletionPolicy": "Delete"}});
    retention_rows(rows, "snapshot content", CONTENTS, ("deletion policy", &deletion));
    own_snapshot_rows(rows);
    mover_rows(rows);
    // The writes of the snapshot controller must be allowed.
    let bound = json!({"metadata": {"finalizers": ["example.com/bound"]}, "spec": {
        "volumeSnapshotRef": {"uid": "u"},
    }});
    let (p, kept) = (policy::KEPT_VOLUMES, format!("{CONTENTS}/t-kept"));
    rows.push(
        row(p, "bind a retained snapshot content", RequestType::Merge, &kept)
            .body(bound)
            .allowed_for(&ALL_IDENTITIES),
    );
    let ready = json!({"status": {"readyToUse": true}});
    let status = format!("{kept}/status");
    rows.push(
        row(p, "set a retained snapshot content ready, /status", RequestType::Merge, &status)
            .body(ready)
            .allowed_for(&ALL_IDENTITIES),
    );
}

fn retention_rows(
    rows: &mut Vec<Row>,
    what: &str,
    path: &str,
    (field, policy_off): (&str, &Value),
) {
    let (o, p) = ([Identity::Operator], policy::KEPT_VOLUMES);
    let (kept, free) = (format!("{path}/t-kept"), format!("{path}/t-free"));
    let label = |value: Value| json!({"metadata": {"labels": {names::LABEL_KEPT: value}}});
    let operator_only =
        |action: String, form, path: &str| row(p, &action, form, path).allowed_for(&o);
    let delete = operator_only(format!("DELETE retained {what}"), RequestType::Delete, &kept);
    rows.push(if path == VOLUMES { delete.allowed_for(&[]) } else { delete });
    let off = label(Value::Null);
    rows.push(
        operator_only(
            format!("remove the label from a retained {what}"),
            RequestType::Merge,
            &kept,
        )
        .body(off.clone()),
    );
    // For a custom resource, a write to /status never changes metadata.
    if path == VOLUMES {
        let status = format!("{kept}/status");
        rows.push(
            operator_only(
                format!("remove the label from a retained {what}, /status"),
                RequestType::Merge,
                &status,
            )
            .body(off),
        );
    }
    let x = || label(json!("x"));
    rows.push(
        operator_only(format!("change the label of a retained {what}"), RequestType::Merge, &kept)
            .body(x()),
    );
    rows.push(
        operator_only(format!("add the label to another {what}"), RequestType::Merge, &free)
            .body(x()),
    );
    rows.push(
        operator_only(
            format!("change the {field} of a retained {what}"),
            RequestType::Merge,
            &kept,
        )
        .body(policy_off.clone()),
    );
    let former = json!({"metadata": {"annotations": {names::ANNOTATION_FORMER: "{}"}}});
    for (which, path) in [("a retained", &kept), ("another", &free)] {
        rows.push(
            operator_only(
                format!("set reprieve.dev/former on {which} {what}"),
                RequestType::Merge,
                path,
            )
            .body(former.clone()),
        );
    }
    let keep = json!({"metadata": {"annotations": {names::ANNOTATION_KEEP_DISK: "audit"}}});
    rows.push(
        row(
            p,
            &format!("set reprieve.dev/keep-disk on a retained {what}"),
            RequestType::Merge,
            &kept,
        )
        .body(keep)
        .allowed_for(&ALL_IDENTITIES),
    );
    rows.push(
        row(p, &format!("change the {field} of another {what}"), RequestType::Merge, &free)
            .body(policy_off.clone())
            .allowed_for(&ALL_IDENTITIES),
    );
    let mover = json!({"metadata": {"labels": {names::LABEL_MOVER: "u"}}});
    rows.push(
        operator_only(format!("mark another {what} as a mover's"), RequestType::Merge, &free)
            .body(mover),
    );
}

fn all_but_the_operator() -> Vec<Identity> {
    ALL_IDENTITIES.into_iter().filter(|it| *it != Identity::Operator).collect()
}

/// The operator deletes no volume except the alias through which a mover reads.
fn mover_rows(rows: &mut Vec<Row>) {
    for (what, name, allowed) in [
        ("another volume", "t-free", all_but_the_operator()),
        ("a volume that was filled for a tenant", "t-filled", all_but_the_operator()),
        ("a mover's alias", "t-alias", ALL_IDENTITIES.to_vec()),
    ] {
        let (action, path) = (format!("DELETE {what}"), format!("{VOLUMES}/{name}"));
        rows.push(
            row(policy::KEPT_VOLUMES, &action, RequestType::Delete, &path).allowed_for(&allowed),
        );
    }
}

/// The operator deletes only its own snapshots, and nobody else can make a snapshot look like one.
fn own_snapshot_rows(rows: &mut Vec<Row>) {
    let (p, operator) = (policy::SNAPSHOTS, [Identity::Operator]);
    let others = all_but_the_operator();
    for (what, path) in [("snapshot", SNAPSHOTS), ("snapshot content", CONTENTS)] {
        let (own, free) = (format!("{path}/t-own"), format!("{path}/t-free"));
        rows.push(
            row(p, &format!("DELETE a user's {what}"), RequestType::Delete, &free)
                .allowed_for(&others),
        );
        rows.push(
            row(p, &format!("DELETE the operator's {what}"), RequestType::Delete, &own)
                .allowed_for(&ALL_IDENTITIES),
        );
        for (change, path, labels) in [
            ("mark as the operator's", &free, json!({names::LABEL_SNAPSHOT_FOR: "u"})),
            ("mark as expired", &own, json!({names::LABEL_EXPIRED: "true"})),
            ("remove the operator's label from", &own, json!({names::LABEL_SNAPSHOT_FOR: null})),
        ] {
            let patch = json!({"metadata": {"labels": labels}});
            rows.push(
                row(p, &format!("{change}: {what}"), RequestType::Merge, path)
                    .body(patch)
                    .allowed_for(&operator),
            );
        }
    }
    for (what, object) in [
        ("a reserved name", snapshot(&format!("{}x", names::SNAPSHOT_PREFIX), &json!({}))),
        ("the operator's label", snapshot("new", &json!({names::LABEL_SNAPSHOT_FOR: "u"}))),
    ] {
        rows.push(
            row(p, &format!("CREATE a snapshot with {what}"), RequestType::Post, SNAPSHOTS)
                .body(object)
                .allowed_for(&operator),
        );
    }
}
