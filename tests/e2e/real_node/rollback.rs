//! Rolls a running database back after `DROP TABLE`, and undoes the rollback.

use serde_json::json;

use super::stage::{Stage, handles};
use super::tenant::{Database, Rows};
use crate::support::checks::text;
use crate::support::install::policy_without_bin;
use crate::support::user::{condition, expect_condition, steps};

/// Whether the bucket tells a new cluster not to attach this volume.
async fn is_recorded_as_replaced(stage: &Stage, volume: &str) -> bool {
    let replaced = stage.store().await.replaced_at("site-acme", volume).await;
    replaced.expect("read the records").is_some()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn rows_come_back_after_drop_table() {
    let step = steps();
    let Some(stage) = Stage::start(None, &[]).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    let [acme] = Database::create(&stage, ["acme"]);
    restorer.expect_run(&["rollback", "site-acme", "--yes"], 3, &["RollbackRefused"]);
    let before_backup = acme.committed();
    let backup = stage.back_up("acme", "good");
    let after_backup = acme.wait_for_writes();
    acme.sql("create table newer as select * from orders; drop table orders").expect_ok();
    let damaged = acme.volume();
    let pod = || admin.get("pod db-0 -n acme")["metadata"]["uid"].clone();
    let first_pod = pod();

    step("nothing changes without a confirmation");
    restorer.expect_run(&["rollback", "site-acme"], 1, &["--dry-run", "--yes"]);
    let plan =
        ["acme/data-db-0", "backup good", "crash-consistent", &damaged.0, "StatefulSet/acme/db"];
    restorer.expect_run(&["rollback", "site-acme", "--dry-run"], 0, &plan);
    restorer.expect_run(
        &["rollback", "site-acme", "--claim=acme/typo", "--yes"],
        3,
        &["acme/typo", "does not exist"],
    );
    restorer.expect_run(
        &["rollback", "site-acme", "--claim=kube-system/data", "--yes"],
        3,
        &["not in a namespace"],
    );
    restorer.expect_run(&["rollback", "site-other", "--backup=good", "--yes"], 1, &["site-acme"]);
    assert_eq!(admin.get("restores")["items"], json!([]));
    let spec = json!({"source": {"backupRefs": [{"name": "good"}]}, "rollback": {"confirm": "sha256:guess"}});
    admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "by-hand"}, "spec": spec})).expect_ok();
    let planned = admin
        .wait_until("restore by-hand", "a plan", |live| live["status"]["rollback"].is_object());
    expect_condition(&planned, "Succeeded", &["AwaitingConfirmation", "not the digest"]);
    assert!(pod() == first_pod && acme.volume() == damaged);

    step("a cancel in the middle gives the PVC its volume back");
    let set_finalizers = |finalizers: &str| {
        let patch = format!(r#"{{"metadata":{{"finalizers":{finalizers}}}}}"#);
        admin
            .run(&["patch", "pod", "db-0", "-n", "acme", "--type=merge", "-p", &patch], "")
            .expect_ok();
    };
    let patch_spec = |spec| {
        admin.run(
            &[
                "patch",
                "restore",
                "by-hand",
                "--type=merge",
                "-p",
                &json!({"spec": spec}).to_string(),
            ],
            "",
        )
    };
    set_finalizers(r#"["example.com/slow"]"#);
    patch_spec(json!({"rollback": {"confirm": planned["status"]["rollback"]["digest"]}}))
        .expect_ok();
    admin.wait_until("pvc data-db-0 -n acme", "its deletion to start", |live| {
        live["metadata"]["deletionTimestamp"].is_string()
    });
    patch_spec(json!({"cancel": true})).expect_ok();
    admin.wait_until("restore by-hand", "reverting", |live| {
        live["status"]["rollback"]["stage"] == "Reverting"
    });
    set_finalizers("null");
    admin.wait_until("restore by-hand", "reverted", |live| {
        condition(live, "Succeeded").contains("RollbackReverted")
    });
    acme.wait_until_up();
    assert_eq!(acme.volume(), damaged);
    assert_eq!(policy_without_bin(&admin.get(&format!("pv {}", damaged.0))), "Delete");

    step("the rollback brings back the rows of the backup, and keeps the damaged volume");
    let output =
        restorer.expect_run(&["rollback", "site-acme", "--yes"], 0, &["RolledBack", "--undo"]);
    acme.expect_rows(&before_backup, &after_backup);
    assert!(acme.volume() != damaged && stage.stored("volumes").contains(&damaged.1));
    admin.kubectl(&format!("delete pv {}", damaged.0)).expect_denied(&["reprieve-kept-volumes"]);
    let after =
        admin.wait_until("backups -l reprieve.dev/safety-backup=true", "verified", |list| {
            condition(&list["items"][0], "Verified").starts_with("True")
        });
    stage.expect_only_snapshots(&(&handles(&backup) | &handles(&after["items"][0])));
    let after_rollback = acme.wait_for_writes();
    assert_eq!(condition(&stage.back_up("acme", "after"), "LossDetected"), "absent");

    step("the undo brings back the damaged volume with its newer rows");
    let name =
        output.split("--undo ").nth(1).and_then(|rest| rest.split('`').next()).expect("a name");
    let rolled_back = acme.volume();
    assert!(is_recorded_as_replaced(&stage, &damaged.0).await);
    restorer.expect_run(&["rollback", "--undo", name, "--yes"], 0, &["RolledBack", &rolled_back.0]);
    assert_eq!(acme.volume(), damaged);
    assert!(is_recorded_as_replaced(&stage, &rolled_back.0).await);
    assert!(!is_recorded_as_replaced(&stage, &damaged.0).await, "it is in use again");
    acme.sql("alter table newer rename to orders").expect_ok();
    acme.expect_rows(&(&before_backup | &after_backup), &after_rollback);
    assert!(stage.stored("volumes").contains(&rolled_back.1));
    restorer.expect_run(&["rollback", "--undo", name, "--yes"], 3, &["already has the volume"]);
    let site = admin.wait_until("site acme", "active", |live| live["status"]["state"] == "Active");
    assert_eq!(text(&site["metadata"]["annotations"]["reprieve.dev/restore"]), "");
    acme.expect_rows(&acme.wait_for_writes(), &Rows::new());
}
