//! Situations in which a backup or a repair could itself destroy or mix the data of tenants.

use serde_json::{Value, json};

use super::{WITH_DATA, store_only};
use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::{claim, create_files, create_static_volume, in_files, scale_files};
use crate::support::files::paths_below;
use crate::support::install::policy_without_bin;
use crate::support::user::{condition, steps};

fn policy(stage: &Stage, volume: &str) -> Value {
    policy_without_bin(&stage.admin.get(&format!("pv {volume}")))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node"]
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
    restorer.expect_line("rollback site-acme --yes", 3, &["the tenant is still down"]);
    scale_files(&stage, "acme", true);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "good");
    assert_eq!(policy(&stage, &stage.volume_of("acme", "files").0), "Delete");

    step("a second rollback ends the one that waits for its workload");
    let delay = |seconds: u32| {
        let patch = json!({"spec": {"minReadySeconds": seconds}});
        admin.kubectl(&format!("patch deployment files -n acme -p {patch}")).expect_ok();
    };
    let waits = |list: &Value| list.to_string().contains("Deployment/acme/files is not ready");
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node"]
async fn no_second_volume_is_created_for_a_share_that_the_class_names() {
    protect_share("shareName").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node"]
async fn no_second_volume_is_created_for_a_share_with_an_unknown_parameter() {
    protect_share("folder").await;
}

async fn protect_share(parameter: &str) {
    let step = steps();
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    stage.create_class(
        "share",
        json!({"reclaimPolicy": "Retain", "parameters": {parameter: "company"}}),
    );
    let data = json!({"snapshots": true, "store": true, "withoutSnapshot": "Fail"});
    stage.create_site("acme", &json!({"data": data}));
    create_files(&stage, "acme", "share", "good");

    step("a backup refuses the clone, and the ways that it names work");
    stage.start_backup("acme", "in-use");
    let refusal = condition(&stage.ended_backup("in-use"), "DataStored");
    assert!(refusal.contains(parameter) && refusal.contains("withoutSnapshot"), "{refusal}");
    scale_files(&stage, "acme", false);
    stage.back_up("acme", "stopped");
    scale_files(&stage, "acme", true);
    stage.patch_site("acme", &json!({"data": {"withoutSnapshot": "Live"}}));
    stage.back_up("acme", "live");
    in_files(&stage, "acme", "echo newer > /files/text");

    step("the data is restored only into another class");
    let (beside, advice) =
        ("restore-volume site-acme --claim=acme/files --into=old", "--storage-class=share=");
    restorer.expect_line(beside, 3, &[advice]);
    restorer.expect_line("rollback site-acme --from=snapshot --yes", 3, &[advice]);
    restorer.expect_line(&format!("{beside} {advice}standard --from=store"), 0, &[]);
    assert_eq!(stage.read(&stage.volume_of("acme", "old").1, "text").as_deref(), Some("good\n"));
    stage.expect_only_tenant_volumes(&["company".to_owned()].into());
    assert!(admin.get("pv")["items"][2].is_null());
    assert_eq!(stage.read("company", "text").as_deref(), Some("newer\n"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node"]
async fn a_mover_leaves_the_available_volume_of_another_tenant_alone() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    for site in ["acme", "bolt"] {
        stage.create_site(site, &store_only());
        create_files(&stage, site, "standard", site);
    }
    stage.back_up("acme", "older");
    in_files(&stage, "acme", "head -c 2000000 /dev/urandom > /files/private");
    let volume = format!("pv/{}", stage.volume_of("acme", "files").0);
    let set_policy = |policy| {
        stage
            .patch(&volume, &json!({"spec": {"persistentVolumeReclaimPolicy": policy}}).to_string())
    };
    let available = || {
        admin.wait_until(&volume, "available", |live| {
            live["status"]["phase"] == "Available"
                && live["metadata"]["labels"]["reprieve.dev/mover"].is_null()
        })
    };
    set_policy("Retain");
    admin.kubectl("delete deployment/files pvc/files -n acme").expect_ok();

    step("a volume that becomes available after the mover's PVC exists is given back unread");
    admin.kubectl("cordon -l kubernetes.io/hostname").expect_ok();
    stage.start_backup("bolt", "raced");
    admin.wait_until("pvc -n reprieve-data", "the clone", |list| list["items"][0].is_object());
    stage.patch(&volume, r#"{"spec":{"claimRef":null}}"#);
    available();
    set_policy("Delete");
    admin.kubectl("uncordon -l kubernetes.io/hostname").expect_ok();
    let refusal = condition(&stage.ended_backup("raced"), "DataStored");
    assert!(refusal.contains("not started") && refusal.contains("reserve it"), "{refusal}");
    let given_back = available();
    assert_eq!(given_back["spec"]["persistentVolumeReclaimPolicy"], "Delete");

    step("later movers do not bind it");
    stage.back_up("bolt", "good");
    restorer.expect_line("rollback site-bolt --yes", 0, &["RolledBack"]);
    assert_eq!(in_files(&stage, "bolt", "cat /files/*"), "bolt");
    assert_eq!(admin.get(&volume), given_back);
    let stored = paths_below(&stage.bucket().join("data/site-bolt"));
    assert!(stored.iter().flat_map(|it| it.metadata()).map(|it| it.len()).sum::<u64>() < 1_000_000);

    step("its own PVC gets it back on request");
    restorer.expect_line("restore site site-acme", 3, &["--from=volume", "--from=store"]);
    restorer.expect_line("restore site site-acme --from=volume", 0, &[]);
    scale_files(&stage, "acme", true);
    assert_eq!(in_files(&stage, "acme", "wc -c < /files/private"), "2000000");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node"]
async fn no_workload_starts_on_a_volume_whose_fill_was_cancelled() {
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    stage.create_site("acme", &json!({"data": {"store": true, "withoutSnapshot": "Live"}}));
    let disk = create_static_volume(&stage, "acme", "disk");
    create_files(&stage, "acme", "", "good");
    stage.back_up("acme", "good");
    in_files(&stage, "acme", "rm /files/text");
    // Without the gateway, the mover claims the volume and then waits.
    stage
        .admin
        .kubectl("scale deployment reprieve-gateway -n reprieve-system --replicas=0")
        .expect_ok();
    stage.restorer.expect_line("rollback site-acme --yes --no-wait", 0, &[]);
    eventually("the mover's marker", || paths_below(&disk).len() > 1);
    std::fs::write(disk.join("text"), "go").expect("write half of the file");
    stage.admin.kubectl("delete restore --all").expect_ok();
    stage.admin.kubectl("rollout status deployment files -n acme").expect_ok();
    assert_eq!(in_files(&stage, "acme", "ls -A /files"), "");
    stage.expect_no_leak();
}
