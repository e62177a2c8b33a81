//! Old backups cost no reads. The kernel reports which files of the store are opened.

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

use super::Office;
use crate::restore::restore_fidelity::delete_namespaces;
use crate::support::files::paths_below;

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_a_typo_and_a_backup_open_no_old_catalogue_entry() {
    let Some(office) = Office::start().await else { return };
    office.site("acme", 1, true);
    // With snapshots, a backup looks for its predecessor in the store.
    let snapshots = r#"patch site acme --type=merge -p {"spec":{"data":{"snapshots":true}}}"#;
    office.admin.kubectl(snapshots).expect_ok();
    let back_up = || office.run("oncall", "backup acme", 0, &[]);
    back_up();
    back_up();
    let old = paths_below(&office.sandbox.store_dir().join("sites"));
    // The names of the files give their order only to the second.
    std::thread::sleep(std::time::Duration::from_secs(2));
    back_up();

    let events = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).unwrap();
    for entry in old.iter().filter(|file| file.extension().is_some_and(|it| it == "json")) {
        inotify::add_watch(&events, entry, WatchFlags::OPEN).unwrap();
    }
    let has_opened = || rustix::io::read(&events, &mut [0; 4096]).is_ok();

    // No entry explains this outage, so its verdict asks the backups.
    office.kubectl("taint nodes --all closed:NoSchedule");
    office.kubectl("delete pods --all -n acme");
    office
        .admin
        .wait_until("site acme", "an outage", |it| it["status"]["serving"]["state"] == "Down");
    assert!(!has_opened(), "the verdict");
    office.kubectl("taint nodes --all closed-");

    delete_namespaces(&office, &["acme"]);

    for (command, code, fragment, needs_old_entries) in [
        ("restore all --yes", 0, "1 of 1", false),
        ("restore site stie-1 --yes", 3, "no verified backup", false),
        ("restore site app-1 --yes", 3, "App acme/shop", false),
        ("backup acme", 0, "", false),
        ("backup ls acme", 0, "Monthly", true),
    ] {
        office.run("oncall", command, code, &[fragment]);
        assert_eq!(has_opened(), needs_old_entries, "{command}");
    }
}
