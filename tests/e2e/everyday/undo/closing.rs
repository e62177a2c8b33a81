//! A backup that has saved an accident does not stay the default after its repair.

use serde_json::json;

use super::{Office, undo_from_now};
use crate::support::checks::text;

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_after_an_undo_returns_the_repaired_state() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.set("settings", "good");
    office.run("oncall", "backup acme", 0, &[]);

    let undo = undo_from_now();
    office.set_password("acme", "bad");
    office.kubectl("delete configmap settings -n acme");
    office.kubectl("create secret generic added -n acme");
    office.run("oncall", "backup acme", 0, &["1 ConfigMap"]);
    office.kubectl("delete secret added -n acme");

    office.run("oncall", &format!("{undo} --changes --yes"), 0, &[]);
    office.admin.wait_until("site acme", "the closing backup", |it| {
        text(&it["status"]["lastBackup"]["name"]).contains("-after-")
    });

    office.kubectl("delete secret/db configmap/settings -n acme");
    let result = office.run("oncall", "restore site site-1 --yes", 0, &[]);
    assert_eq!(office.password("acme"), "of-acme");
    assert_eq!(office.value("settings"), "good");
    assert!(!result.contains("The older backup"), "{result}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_backup_that_runs_during_the_undo_does_not_become_the_default() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.run("oncall", "backup acme", 0, &[]);
    let undo = undo_from_now();
    office.kubectl("delete secret db -n acme");

    // The hook's Pod finds no node, so this backup is still open when the undo ends.
    let pod = json!({
        "restartPolicy": "Never", "nodeSelector": {"no": "node"}, "containers": [{"name": "a", "image": "a"}],
    });
    let hook = json!({"name": "dump", "timeoutSeconds": 600, "template": {"spec": {"template": {"spec": pod}}}});
    let patch = json!({"spec": {"hooks": {"beforeBackup": [hook]}}});
    office.kubectl(&format!("patch site acme --type=merge -p {patch}"));
    office.run("oncall", "backup acme --no-wait", 0, &[]);
    office.admin.wait_until("jobs -n acme", "the hook", |it| it["items"][0].is_object());
    office.run("oncall", &format!("{undo} --yes"), 0, &[]);

    let backups = office.admin.kubectl("get backups -o name -l !reprieve.dev/safety-backup");
    assert!(backups.expect_ok().contains("-after-"), "the closing backup must be a regular one");
}
