//! Someone deletes the files of the backup store.

use std::fs;

use crate::everyday::Office;
use crate::everyday::undo::undo_from_now;
use crate::real_node::stage::eventually;
use crate::support::user::{condition, copy_dir, steps};

const ALERT: &str = "reprieve_store_emptied";

impl Office {
    fn empty_store(&self) {
        let away = tempfile::tempdir_in(self.sandbox.dir()).expect("a directory");
        for entry in fs::read_dir(self.sandbox.store_dir()).expect("the store").flatten() {
            fs::rename(entry.path(), away.path().join(entry.file_name())).expect("remove a file");
        }
    }

    #[track_caller]
    fn wait_for_backup(&self, verified: &str) {
        self.admin.wait_until("backups", verified, |list| {
            condition(&list["items"][0], "Verified").starts_with(verified)
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_store_raises_an_alert_and_stops_expiry_until_it_is_resolved() {
    let Some(mut office) = Office::with_unsaved_databases(&["acme", "bolt"], &["bolt"]).await
    else {
        return;
    };
    let step = steps();
    let store = office.sandbox.store_dir();
    let saved = tempfile::tempdir().expect("a directory");
    office.run("oncall", "backup acme", 0, &[]);
    copy_dir(&store.join("sites"), saved.path());
    let undo = undo_from_now();
    office.kubectl("delete secret db -n acme");
    eventually("the journal", || {
        office.journal_files("site-1").iter().any(|it| it.ends_with(".zst"))
    });

    step("the loss is an alert and a gap");
    office.empty_store();
    office.wait_for_metric(ALERT, true);
    office.wait_for_metric("reprieve_journal_gaps_total", true);
    office.wait_for_backup("False");
    office.run("auditor", "doctor", 3, &["store was emptied", "store-emptied.md"]);
    office.run("oncall", &format!("{undo} --yes"), 3, &["because the backup store was emptied"]);

    step("no volume expires, also after a restart");
    office.restart_operator().await;
    office.patch_policy(r#"{"recycleBin":{"keepSeconds":4}}"#);
    office
        .admin
        .wait_until("pv bolt-disk", "the short window", |it| it.to_string().contains("bin-4"));
    office.script("bolt");
    office.admin.wait_until("pv bolt-disk", "a refused expiry", |it| {
        it.to_string().contains("store was emptied")
    });
    office.run("owner", "bin empty bolt --volume bolt-disk --yes", 3, &["store was emptied"]);

    step("the files return, and expiry resumes");
    copy_dir(saved.path(), &store.join("sites"));
    office.wait_for_backup("True");
    office.wait_for_metric(ALERT, false);
    office.admin.wait_until("pv bolt-disk", "its release", |it| {
        it["spec"]["persistentVolumeReclaimPolicy"] != "Retain"
    });

    step("only the backups are lost, and an administrator accepts that");
    fs::remove_dir_all(store.join("sites")).expect("remove the backups");
    office.wait_for_metric(ALERT, true);
    office.wait_for_backup("False");
    office.kubectl("annotate lease reprieve-store -n reprieve-system reprieve.dev/store-emptied-");
    office.wait_for_metric(ALERT, false);

    step("the store is emptied while the operator is down");
    office.0.operator.process_mut().kill().expect("the operator stops");
    office.empty_store();
    office.restart_operator().await;
    office.wait_for_doctor(&["store was emptied"], true);
}
