//! Situations in which a backup or a repair could itself destroy or mix the data of tenants.

use serde_json::{Value, json};

use super::{WITH_DATA, store_only};
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{claim, create_files, in_files, scale_files};
use crate::support::user::{condition, steps};

fn policy(stage: &Stage, volume: &str) -> Value {
    stage.admin.get(&format!("pv {volume}"))["spec"]["persistentVolumeReclaimPolicy"].take()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn a_rollback_loses_neither_the_filled_volume_nor_the_kept_one() {
    let step = steps();
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    stage.create_site("acme", &store_only());
    create_files(&stage, "acme", "standard", "good");
    stage.back_up("acme", "good");

    step("a pending PVC does not take the filled volume with it");
    scale_files(&stage, "acme", false);
    admin.kubectl("delete pvc files -n acme").expect_ok();
    admin.create(&claim("acme", "files", "standard")).expect_ok();
    restorer.expect_line("rollback site-acme --yes", 0, &["RolledBack"]);
    scale_files(&stage, "acme", true);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "good");
    assert_eq!(policy(&stage, &stage.volume_of("acme", "files").0), "Delete");

    step("a second rollback ends the one that waits for its workload");
    let delay = |seconds: u32| {
        let patch = json!({"spec": {"minReadySeconds": seconds}});
        admin.kubectl(&format!("patch deployment files -n acme -p {patch}")).expect_ok();
    };
    let waits = |list: &Value| list.to_string().contains("Deployment acme/files is not ready");
    delay(500);
    restorer.expect_line("rollback site-acme --yes --no-wait", 0, &[]);
    admin.wait_until("restores", "the wait for the workload", waits);
    scale_files(&stage, "acme", true);
    in_files(&stage, "acme", "echo newer > /files/text");
    let kept = stage.volume_of("acme", "files");
    restorer.expect_line("rollback site-acme --yes --no-wait", 0, &[]);
    admin.wait_until("restores", "the end of the first", |list| {
        list.to_string().contains("now Restore")
    });
    delay(0);
    admin.wait_until(
        "restores --sort-by=.metadata.creationTimestamp",
        "the end of the second",
        |list| condition(&list["items"][2], "Succeeded").contains(&format!("kept in {}", kept.0)),
    );
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "good");
    stage.expect_no_leak();
    assert_eq!(policy(&stage, &kept.0), "Retain");
    assert_eq!(stage.read(&kept.1, "text").as_deref(), Some("newer\n"));
}
