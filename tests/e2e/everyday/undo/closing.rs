//! A backup that has saved an accident does not stay the default after its repair.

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
    assert!(!result.contains("more complete"), "{result}");
}
