//! Volumes that cannot be copied safely, a missing key, and movers and a gateway that are killed.

use std::fs;

use serde_json::{Value, json};

use super::{WITH_DATA, first_copy, generation, store_only};
use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::{claim, create_files, in_files};
use crate::support::checks::elements;
use crate::support::user::{condition, expect_condition, steps};

const FILL: &str = "head -c 60000000 /dev/urandom > /files/large; chmod 660 /files/*";
const DIGEST: &str = "cat /files/text /files/large | sha256sum; stat -c %u:%g:%a /files /files/*";

fn scale(stage: &Stage, what: &str, replicas: u32) {
    stage.admin.kubectl(&format!("scale deployment {what} --replicas={replicas}")).expect_ok();
}

/// Deletes the Pod of the running mover, and then those of the gateway and the operator.
fn kill_everything(stage: &Stage) {
    let is_running = |list: &Value| list["items"][0]["status"]["phase"] == "Running";
    stage.admin.wait_until("pods -n reprieve-data", "a running mover", is_running);
    for namespace in ["reprieve-data", "reprieve-system"] {
        let command = format!("delete pods --all -n {namespace} --grace-period=1 --wait=false");
        stage.admin.kubectl(&command).expect_ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_volume_in_use_is_read_only_on_request() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let admin = &stage.admin;
    admin.kubectl("delete volumesnapshotclass standard").expect_ok();
    stage.create_site("acme", &store_only());
    create_files(&stage, "acme", "standard", "first");
    let volume = stage.volume_of("acme", "files");

    step("without a snapshot, a volume in use fails the backup");
    stage.start_backup("acme", "busy");
    let facts = ["False DataUnsupported", "acme/files", "withoutSnapshot"];
    expect_condition(&stage.ended_backup("busy"), "Verified", &facts);

    step("Live reads it, and says so");
    stage.patch_site("acme", &json!({"data": {"withoutSnapshot": "Live"}}));
    assert_eq!(first_copy(&stage.back_up("acme", "live"))["consistency"], "Live");
    stage.patch_site("acme", &json!({"data": {"withoutSnapshot": null}}));

    step("a volume that no Pod uses is read in place, and stays");
    in_files(&stage, "acme", "echo second > /files/text");
    scale(&stage, "files -n acme", 0);
    admin.wait_until("pods -n acme", "none", |list| list["items"] == json!([]));
    assert_eq!(first_copy(&stage.back_up("acme", "stopped"))["consistency"], "Stopped");
    stage.expect_no_leak();
    assert_eq!(stage.volume_of("acme", "files"), volume);
    let file = stage.disks().join("volumes").join(&volume.1).join("data/text");
    assert_eq!(fs::read_to_string(file).expect("the tenant's file"), "second\n");

    step("a raw block volume is named");
    let spec = json!({
        "capacity": {"storage": "1Mi"}, "accessModes": ["ReadWriteOnce"], "volumeMode": "Block",
        "storageClassName": "raw", "csi": {"driver": "raw.example.com", "volumeHandle": "raw"},
    });
    admin.create(&json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "raw"}, "spec": spec})).expect_ok();
    let mut raw = claim("acme", "raw", "raw");
    raw["spec"]["volumeMode"] = json!("Block");
    admin.create(&raw).expect_ok();
    admin.wait_for_claim("acme", "raw");
    stage.start_backup("acme", "block");
    expect_condition(&stage.ended_backup("block"), "Verified", &["False", "acme/raw", "raw block"]);
    admin.kubectl("delete pvc/raw pv/raw -n acme").expect_ok();

    step("nothing was written during the live copy, so it needs no check");
    stage.lose_namespaces(&["acme"]);
    stage.restorer.expect_run(&["restore", "backup", "live"], 0, &["verified"]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "first");
    stage.expect_no_leak();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn kills_are_retried_and_a_missing_key_is_named() {
    let step = steps();
    let Some(stage) =
        Stage::without_bin(None, &[&WITH_DATA[..], &["--set", "data.movers=1"]].concat()).await
    else {
        return;
    };
    let admin = &stage.admin;
    for (site, priority) in [("acme", 0), ("bolt", 100)] {
        stage.create_site(site, &store_only());
        stage.patch_site(site, &json!({"priority": priority}));
        create_files(&stage, site, "standard", site);
        in_files(&stage, site, FILL);
    }
    let digests = ["acme", "bolt"].map(|site| in_files(&stage, site, DIGEST));

    step("a backup outlasts the loss of every Pod");
    stage.start_backup("acme", "killed");
    kill_everything(&stage);
    let backup = stage.ended_backup("killed");
    expect_condition(&backup, "Verified", &["True"]);
    stage.back_up("bolt", "other");
    let again = stage.back_up("acme", "unchanged");
    assert!(first_copy(&again)["content"]["uploadedBytes"].as_i64() < Some(600_000), "{again}");
    stage.expect_no_leak();

    step("a copy that cannot reach the gateway times out");
    stage.patch_site("acme", &json!({"data": {"copyTimeoutSeconds": 15}}));
    scale(&stage, "reprieve-gateway -n reprieve-system", 0);
    stage.start_backup("acme", "late");
    expect_condition(
        &stage.ended_backup("late"),
        "Verified",
        &["False DataIncomplete", "acme/files"],
    );
    scale(&stage, "reprieve-gateway -n reprieve-system", 1);
    stage.expect_no_leak();

    step("a restore outlasts it too, with one mover and the more important Site first");
    stage.lose_namespaces(&["acme", "bolt"]);
    // A Site that waits for its namespace lets less important ones go first.
    eventually("the namespaces to be deleted", || {
        admin.kubectl("get namespace acme bolt --ignore-not-found -o name").expect_ok().is_empty()
    });
    stage.restorer.expect_run(&["restore", "all", "--name=fleet", "--no-wait"], 0, &[]);
    let jobs =
        admin.wait_until("jobs -n reprieve-data", "a mover", |list| list["items"][0].is_object());
    assert_eq!(jobs["items"][0]["metadata"]["annotations"]["reprieve.dev/data-of"], "bolt/files");
    kill_everything(&stage);
    eventually("the last volume", || {
        let jobs = admin.get("jobs -n reprieve-data");
        let running = elements(&jobs["items"]).iter().filter(|it| it["status"]["active"] == 1);
        assert!(running.count() <= 1, "{jobs}");
        admin.try_get("pvc files -n acme").is_ok()
    });
    admin.wait_until("restore fleet", "success", |live| {
        condition(live, "Succeeded").starts_with("True")
    });
    assert_eq!(["acme", "bolt"].map(|site| in_files(&stage, site, DIGEST)), digests);
    stage.expect_no_leak();

    step("a cancelled restore leaves no volume");
    stage.lose_namespaces(&["acme"]);
    stage.restorer.expect_run(
        &["restore", "site", "site-acme", "--name=stopped", "--no-wait"],
        0,
        &[],
    );
    admin.wait_until("pvc -n reprieve-data", "a volume", |list| {
        list["items"][0]["status"]["phase"] == "Bound"
    });
    admin.kubectl("delete restore stopped").expect_ok();
    stage.expect_no_leak();
    assert_eq!(stage.stored("volumes").len(), 1);

    step("without its key, a backup gives no volume and loses Verified");
    let key = format!("keys/site-acme/{}.json", generation(&backup));
    fs::remove_file(stage.bucket().join(&key)).expect("delete the key");
    stage.restorer.expect_run(&["restore", "site", "site-acme"], 3, &["acme/files", &key]);
    assert!(admin.try_get("pvc files -n acme").is_err());
    admin.kubectl("annotate bkp killed reprieve.dev/verify=now --overwrite").expect_ok();
    admin.wait_until("bkp killed", "the missing key", |live| {
        condition(live, "Verified").contains(&key)
    });
    stage.expect_no_leak();
}
