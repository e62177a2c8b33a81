//! The erasure of a tenant with volumes, snapshots, copies, a recycle bin and an inspection, in an encrypted store.

use std::process::Command;

use serde_json::{Value, json};

use super::WITH_DATA;
use crate::plugin::PluginUser;
use crate::real_node::stage::{Stage, eventually, handles};
use crate::real_node::tenant::create_files;
use crate::support::checks::text;

use crate::support::files::paths_below;
use crate::support::user::{REPRIEVE, grant, steps};

fn files_of(stage: &Stage, id: &str) -> [usize; 3] {
    ["sites", "data", "keys"].map(|it| stage.bucket().join(it).join(id)).map(|directory| {
        match directory.exists() {
            true => paths_below(&directory).iter().filter(|it| it.is_file()).count(),
            false => 0,
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn the_record_is_signed_only_when_every_copy_is_gone() {
    let (step, Some(stage)) = (steps(), Stage::start(None, &WITH_DATA).await) else { return };
    let admin = &stage.admin;
    grant(&stage.sandbox, "alice", "reprieve-requester");
    stage.set_bin(30 * 86_400);
    stage.patch(
        "dpol/default",
        r#"{"spec":{"retention":{"defaultSeconds":10},"quorum":{"overrideApprovals":2}}}"#,
    );
    let [_, other] = ["acme", "bolt"].map(|site| {
        stage.create_site(site, &json!({"data": {"snapshots": true, "store": true}}));
        create_files(&stage, site, "standard", site);
        stage.back_up(site, site)
    });
    admin.kubectl("delete deployment/files pvc/files -n acme").expect_ok();
    create_files(&stage, "acme", "standard", "again");
    stage.purge("leaving", &["acme"]);
    stage.restorer.expect_line("inspect site-acme --keep=30d --name=copy", 0, &[]);
    let copy = text(&admin.get("drill copy")["status"]["scratchNamespaces"][0]["name"]).to_owned();
    let others = files_of(&stage, "site-bolt");
    assert!(
        !files_of(&stage, "site-acme").contains(&0)
            && stage.bucket().join("sites/site-acme/bin").exists()
    );
    assert!(stage.stored("snapshots").len() > 1 && stage.stored("volumes").len() >= 4);

    step("the erasure removes the archives, the journal, the copies and the snapshots");
    let alice = PluginUser(stage.sandbox.user("alice", &[]).expect("a user"));
    alice.expect_line("erase site site-acme --reason=demanded --name=erase --yes", 0, &[]);
    stage.approve("erase");
    admin.wait_for_state("erase", "Completed");
    assert_eq!((files_of(&stage, "site-acme"), files_of(&stage, "site-bolt")), ([0; 3], others));
    stage.expect_only_snapshots(&handles(&other));

    step("the record waits for the volumes, and then for the inspected copy");
    let keys = stage.sandbox.storage_dir().expect("a real node").join("keys");
    let flags = [
        "verify-erasure".to_owned(),
        format!("--store-url=file://{}", stage.bucket().display()),
        format!("--signing-key-file={}", keys.join("signing.pem").display()),
        format!("--age-identity-file={}", keys.join("identity.txt").display()),
    ];
    let verify = || Command::new(REPRIEVE).args(&flags).arg("site-acme").output().expect("it runs");
    let later = stage.housekeeper().await;
    for days in [0, 8] {
        later.run_after_days(days).await;
    }
    admin
        .wait_until("pv", "those of the other Site and of the copy", |it| it["items"][2].is_null());
    later.run_after_days(8).await;
    assert!(
        String::from_utf8_lossy(&verify().stderr).contains("no erasure record yet"),
        "{:?}",
        verify()
    );
    admin.kubectl("delete drill copy --wait=false").expect_ok();
    admin.wait_until(&format!("namespace {copy}"), "its deletion", Value::is_null);
    let remaining = [stage.volume_of("bolt", "files").1].into();
    eventually("the deletion of all other disks", || stage.stored("volumes") == remaining);
    later.run_after_days(8).await;
    assert!(verify().status.success(), "{:?}", verify());
}
