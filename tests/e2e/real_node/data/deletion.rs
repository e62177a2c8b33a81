//! The deletion gate with `dataBeforePurge`, and the export of a purged tenant's files.

use std::fs;

use reprieve::sandbox::binaries;
use serde_json::json;

use super::{WITH_DATA, first_copy, generation};
use crate::plugin::PluginUser;
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{Database, Rows, create_files};
use crate::support::checks::text;
use crate::support::doc_commands::{Shell, commands};
use crate::support::files::{flip_bit, paths_below};
use crate::support::user::{condition, expect_condition, steps};
use crate::tools;

/// Runs the export in the guide, with the store's directory and the age identity but without Reprieve.
fn export(stage: &Stage, id: &str) -> tempfile::TempDir {
    let age = tools::conda_program("age=1.3.1", "age").expect("download age");
    let programs = [("age", age), ("restic", binaries::restic().expect("build restic"))];
    let programs = programs.map(|(name, path)| (name, format!("exec {} \"$@\"", path.display())));
    let dir = tempfile::tempdir().expect("a directory");
    let cache = ("RESTIC_CACHE_DIR", dir.path().join("cache").display().to_string());
    let shell = Shell::new(dir.path(), &programs, &[cache]);
    let identity = stage.sandbox.storage_dir().expect("a real node").join("keys/identity.txt");
    fs::copy(identity, shell.work_dir().join("identity.txt")).expect("copy the identity");
    std::os::unix::fs::symlink(stage.bucket(), shell.work_dir().join("store")).expect("a link");
    let mut blocks = commands("docs/reference/volumes.md");
    blocks.retain(|block| block.text.starts_with("ID="));
    assert_eq!(blocks.len(), 1, "the guide has one export");
    blocks[0].text = blocks[0].text.replace("site-4711", id);
    shell.run(&blocks);
    dir
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn no_tenant_is_purged_before_its_data_is_in_the_store() {
    let step = steps();
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    let admin = &stage.admin;
    let [acme] = Database::create(&stage, ["acme"]);
    for site in ["bolt", "cork"] {
        stage.create_site(site, &json!({"data": null}));
        create_files(&stage, site, "standard", site);
    }
    stage.patch_site("acme", &json!({"data": null}));

    step("installing the movers copies nothing");
    assert_eq!(condition(&stage.back_up("acme", "plain"), "DataStored"), "absent");
    assert!(!stage.bucket().join("data").exists());
    let policy = json!({"spec": {"backup": {"storeData": true, "dataBeforePurge": true}}});
    stage.patch("deletionpolicy/default", &policy.to_string());
    expect_condition(&stage.back_up("acme", "nightly"), "DataStored", &["True", "1 copy"]);

    step("a PVC that is left out needs an override");
    stage.patch_site("cork", &json!({"data": {"exclude": ["cork/files"]}}));
    stage.request("excluded", &["cork"]);
    admin.wait_until("dreq excluded", "a refusal that names the PVC", |live| {
        text(&live["status"]["message"]).contains("PVC cork/files")
    });

    step("approvers see what is in the store");
    stage.request("offboard", &["acme", "bolt"]);
    let plan = admin.wait_for_state("offboard", "AwaitingApproval")["status"]["plan"].take();
    assert!(plan["entities"][0]["storedBytes"].as_i64() > Some(10_000_000), "{plan}");
    PluginUser(stage.sandbox.admin_kubeconfig()).expect_run(
        &["explain", "dreq/offboard"],
        0,
        &["the backup store has", "only on disks (bolt/files)"],
    );

    step("nothing is purged while the data cannot be copied");
    let scale = |replicas: u32| {
        let command =
            format!("scale deployment reprieve-gateway -n reprieve-system --replicas={replicas}");
        admin.kubectl(&command).expect_ok();
    };
    scale(0);
    stage.approve("offboard");
    admin.wait_until("jobs -n reprieve-data", "two movers", |list| list["items"][1].is_object());
    admin.wait_until("pods -n reprieve-data", "a running mover", |list| {
        list["items"][0]["status"]["phase"] == "Running"
    });
    crate::support::user::wait_for_reconciles(admin, "offboard", || stage.metrics());
    assert!(admin.get("dreq offboard")["status"]["retention"].is_null(), "the window has begun");
    crate::real_node::stage::eventually("doctor to name the gateway", || {
        String::from_utf8_lossy(&stage.restorer.output(&["doctor"]).stdout)
            .contains("a ready Pod of reprieve-gateway")
    });
    assert_eq!(admin.get("dreq offboard")["status"]["state"], "Held");
    assert!(admin.try_get("pvc files -n bolt").is_ok());
    scale(1);
    admin.wait_until("dreq offboard", "the window", |live| live["status"]["retention"].is_object());
    admin.wait_until("dreq offboard", "the purge", |live| live["status"]["state"] == "Purging");
    let request = admin.wait_for_state("offboard", "Completed");
    let entity = &request["status"]["plan"]["entities"][0];
    let last = admin.get(&format!("bkp {}", text(&entity["backup"]["name"])));
    assert_eq!(first_copy(&last)["consistency"], "Stopped", "{}", last["status"]);
    stage.expect_no_leak();

    step("age and restic get the files out");
    let exported = export(&stage, "site-bolt");
    let file = exported.path().join("work/export/bolt/files/data/text");
    assert_eq!(fs::read_to_string(file).expect("the tenant's file"), "bolt\n");

    step("the disks are lost, and every row comes back from the store");
    for handle in stage.stored("volumes") {
        if handle != stage.volume_of("cork", "files").1 {
            fs::remove_dir_all(stage.disks().join("volumes").join(handle)).expect("lose a disk");
        }
    }
    let everything = acme.committed();
    let restore = |id| ["restore", "site", id, "--include-purged", "--from=store"];
    stage.restorer.expect_run(&restore("site-acme"), 0, &["from the backup store"]);
    acme.expect_rows(&everything, &Rows::new());

    step("a flipped bit gives no volume, and its backup loses Verified");
    let name = text(&request["status"]["plan"]["entities"][1]["backup"]["name"]);
    let backup = admin.get(&format!("bkp {name}"));
    let repository = stage.bucket().join("data/site-bolt").join(generation(&backup));
    for pack in paths_below(&repository.join("data")) {
        if pack.is_file() {
            flip_bit(&pack);
        }
    }
    stage.restorer.expect_run(&restore("site-bolt"), 3, &["bolt/files", "damaged"]);
    assert!(admin.try_get("pvc files -n bolt").is_err());
    admin.wait_until(&format!("bkp {name}"), "the damage", |live| {
        condition(live, "Verified").contains("False DataDamaged")
    });
    stage.expect_no_leak();
}
