//! `restore all` from a store that is incomplete, and into a cluster that is not empty.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use super::{WITH_DATA, store_only};
use crate::plugin::printed_commands;
use crate::real_node::clusters::QUICK_TAKEOVER;
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{create_files, in_files};
use crate::support::checks::text;
use crate::tools::run_checked;

fn packs(repositories: &Path) -> BTreeSet<String> {
    let found = run_checked(Command::new("find").arg(repositories).args([
        "-type",
        "f",
        "-regex",
        ".*/data/../[^/]*",
    ]));
    found.lines().map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn each_site_gets_its_newest_complete_backup_up_to_the_time() {
    let storage = tempfile::tempdir().unwrap();
    let values = [WITH_DATA, QUICK_TAKEOVER].concat();
    let Some(old) = Stage::start(Some(storage.path()), &values).await else { return };
    let sites = ["no-archive", "no-pack", "whole"];
    let write_and_back_up = |sites: &[&str], version: &str| {
        for site in sites {
            in_files(&old, site, &format!("echo {version} > /files/text"));
            old.start_backup(site, &format!("{site}-{version}"));
        }
        Vec::from_iter(sites.iter().map(|site| old.ended_backup(&format!("{site}-{version}"))))
    };
    for site in sites {
        old.create_site(site, &store_only());
        create_files(&old, site, "standard", "0");
    }
    old.admin
        .kubectl("create rolebinding former -n whole --clusterrole=admin --user=mallory")
        .expect_ok();
    old.admin.kubectl("create configmap settings -n whole").expect_ok();
    old.sandbox.wait_for_journal().await.unwrap();

    let repositories = old.bucket().join("data/site-no-pack");
    write_and_back_up(&sites[..2], "1");
    let replicated = packs(&repositories);
    let second = write_and_back_up(&sites, "2");
    let at = chrono::Utc::now().format("%FT%TZ");
    std::thread::sleep(Duration::from_secs(1));
    old.admin.kubectl("delete rolebinding former -n whole").expect_ok();
    old.admin.kubectl("label configmap settings -n whole plan=gold").expect_ok();
    write_and_back_up(&["whole"], "3");
    old.restorer.expect_line("timeline -o wide", 0, &["RoleBinding", "ConfigMap"]);

    let archive = old.bucket().join(text(&second[0]["status"]["location"]));
    drop(old);
    std::fs::remove_file(archive).unwrap();
    std::fs::remove_file((&packs(&repositories) - &replicated).first().expect("a new pack"))
        .unwrap();

    let new = Stage::start(Some(storage.path()), &values).await.unwrap();
    let list = new.restorer.expect_line("backup ls", 0, &["site-whole", "whole-3"]);
    assert_eq!(list.matches("(DAMAGED)").count(), 2, "{list}");
    let list =
        new.restorer.expect_line("backup ls site-no-pack", 0, &["no-pack-1", "files are missing"]);
    assert_eq!(list.matches("(DAMAGED)").count(), 1, "{list}");

    let named =
        ["no-archive-2", "no-pack-2", "ConfigMap/whole/settings", "was revoked after the backup"];
    eprintln!(
        "{}",
        new.restorer.expect_line(&format!("restore all --at {at} --dry-run"), 0, &named)
    );
    new.restorer.expect_line(&format!("restore all --at {at}"), 0, &named);
    assert_eq!(sites.map(|site| in_files(&new, site, "cat /files/text")), ["1", "1", "2"]);
    assert!(!new.admin.kubectl("auth can-i get secrets -n whole --as=mallory").ok);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn a_deployed_tenant_gets_its_data_only_with_consent_and_another_tenant_never() {
    let storage = tempfile::tempdir().unwrap();
    let values = [WITH_DATA, QUICK_TAKEOVER].concat();
    let policy = json!({"spec": {"copyVolumes": true, "adoption": [{"selector": "tenant in (customer-1,customer-2,customer-3,customer-4)", "schedule": "none"}]}}).to_string();
    let deploy = |stage: &Stage, name: &str, tenant: &str, marker: &str| {
        stage.admin.kubectl(&format!("create namespace {name}")).expect_ok();
        stage.admin.kubectl(&format!("label namespace {name} tenant={tenant}")).expect_ok();
        stage
            .admin
            .kubectl(&format!("create secret generic key -n {name} --from-literal=value={marker}"))
            .expect_ok();
        create_files(stage, name, "standard", marker);
    };
    let served = |stage: &Stage, name: &str| {
        let read =
            format!("get secret key -n {name} -o go-template={{{{.data.value|base64decode}}}}");
        format!(
            "{} {}",
            stage.admin.kubectl(&read).expect_ok(),
            in_files(stage, name, "cat /files/text")
        )
    };

    let Some(old) = Stage::start(Some(storage.path()), &values).await else { return };
    old.patch("dpol/default", &policy);
    deploy(&old, "acme", "customer-1", "old");
    deploy(&old, "reused", "customer-2", "old");
    deploy(&old, "slow", "customer-3", "old");
    old.admin.kubectl("label nodes --all pool=old").expect_ok();
    old.admin.kubectl(r#"patch deployment files -n slow -p {"spec":{"template":{"spec":{"nodeSelector":{"pool":"old"}}}}}"#).expect_ok();
    old.admin.kubectl("rollout status deployment files -n slow").expect_ok();
    old.restorer.expect_line("backup acme reused slow", 0, &[]);
    in_files(&old, "acme", "echo newest > /files/text");
    drop(old);

    let new = Stage::start(Some(storage.path()), &values).await.unwrap();
    new.patch("dpol/default", &policy);
    deploy(&new, "acme", "customer-1", "new");
    deploy(&new, "reused", "customer-4", "new");
    let placeholder = new.volume_of("acme", "files").1;
    let plan = new.restorer.expect_line(
        "restore all --attach-disks --dry-run -o wide",
        3,
        &["another tenant", "Secret/acme/key", "deployed before"],
    );
    eprintln!("{plan}");
    assert!(plan.lines().nth(1) == Some("Failures:"), "{plan}");

    // The Site `slow` has no node, and keeps the fleet's Restore open.
    new.restorer.expect_line("restore all --attach-disks --name fleet --no-wait", 0, &[]);
    let fleet = new
        .admin
        .wait_until("restore fleet", "two failures", |it| it["status"]["sites"]["failed"] == 2);
    assert_eq!(served(&new, "acme"), "new new");
    let commands = printed_commands(&fleet["status"]["failures"].to_string());
    let retry = commands.iter().find(|it| it.contains("acme")).expect("a command");

    // A PVC that cannot be replaced keeps the Secret that fits it.
    let pin = r#"patch pvc files -n acme -p {"metadata":{"finalizers":["example.com/pin"]}}"#;
    new.admin.kubectl(pin).expect_ok();
    new.restorer.expect_line(retry, 3, &["example.com/pin"]);
    assert_eq!(served(&new, "acme"), "new new");
    new.admin
        .kubectl(&pin.replace("finalizers", "$deleteFromPrimitiveList/finalizers"))
        .expect_ok();

    for _ in 0..2 {
        eprintln!("{}", new.restorer.expect_line(retry, 0, &[]));
        assert_eq!(served(&new, "acme"), "old newest");
    }
    assert!(new.admin.get("restore fleet")["status"]["completionTime"].is_null());
    assert_eq!(new.read(&placeholder, "text").as_deref(), Some("new\n"));

    new.restorer.expect_line(
        "restore site reused --attach-disks --replace --yes",
        3,
        &["another tenant"],
    );
    assert_eq!(served(&new, "reused"), "new new");
}
