//! Two real nodes. The operator and the gateway run on the first, and the tenant on the second.

use std::process::Command;

use reprieve::sandbox::RealNode;
use reprieve::sandbox::process::marked;
use serde_json::json;

use super::first_copy;
use crate::plugin::printed_commands;
use crate::real_node::isolation::{command_line, family, first_process};
use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::{create_files, in_files, scale_files};
use crate::support::checks::{elements, text};
use crate::support::files::paths_below;
use crate::support::user::{expect_condition, steps};
use crate::tools::run_checked;

const DIGEST: &str = "cd /files; sha256sum *; stat -c %u *";

/// Installs the chart with its defaults. New Pods then go to the second node.
async fn start() -> Option<Stage> {
    let mut node = RealNode::default();
    node.count = 2;
    let stage = Stage::on(node).await?;

    stage.admin.kubectl("cordon node-1").expect_ok();
    stage.sandbox.install_chart(&[]).await.expect("install the chart");
    stage.sandbox.wait_for_journal().await.expect("the journal starts");

    stage.admin.kubectl("uncordon node-1").expect_ok();
    stage.admin.kubectl("cordon node-0").expect_ok();
    assert_eq!(nodes_of(&stage, "reprieve-system"), ["node-0"; 2]);
    Some(stage)
}

fn nodes_of(stage: &Stage, namespace: &str) -> Vec<String> {
    let pods =
        stage.admin.get(&format!("pods -n {namespace} --field-selector=status.phase=Running"));
    elements(&pods["items"]).iter().map(|pod| text(&pod["spec"]["nodeName"]).to_owned()).collect()
}

fn signal(name: &str, pid: &str) {
    run_checked(Command::new("kill").args(["-s", name, pid]));
}

/// Ends every process of the second node at once, and removes its disks.
fn lose_second_node(stage: &Stage) {
    let is_launcher = |pid: &String| {
        let line = command_line(pid);
        line.starts_with("unshare ") && line.contains("--index=1")
    };
    let launcher = marked(stage.sandbox.dir()).iter().map(u32::to_string).find(is_launcher);
    let launcher = launcher.expect("the second node");
    let processes = family(&launcher);

    signal("KILL", &launcher);
    eventually("the node's end", || processes.iter().all(|pid| command_line(pid).is_empty()));
    std::fs::remove_dir_all(stage.disks().join("local/node-1")).expect("lose its disks");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_tenant_gets_its_files_back_after_the_loss_of_its_node_and_its_local_disk() {
    let step = steps();
    let Some(stage) = start().await else { return };
    stage.use_local_path();
    stage.create_site("acme", &json!({"data": null, "backup": {"schedule": "0 0 29 2 *"}}));
    create_files(&stage, "acme", "local-path", "acme");
    in_files(&stage, "acme", "head -c 300000 /dev/urandom > /files/large");
    let before = in_files(&stage, "acme", DIGEST);
    assert_eq!(nodes_of(&stage, "acme"), ["node-1"]);

    step("a mover on the second node copies through the gateway on the first");
    let backup = stage.back_up("acme", "nightly");
    assert_eq!(first_copy(&backup)["consistency"], "Live", "{backup}");
    stage.admin.kubectl("uncordon node-0").expect_ok();

    step("the node is lost, and an administrator removes it");
    lose_second_node(&stage);
    stage.admin.kubectl("delete node node-1").expect_ok();
    stage.admin.wait_until("pods -n acme", "a Pod without a node", |list| {
        list["items"][1].is_null() && list["items"][0]["status"]["phase"] == "Pending"
    });

    step("a restore names the command that fills a disk on the first node");
    let advice = stage.restorer.expect_line("restore site site-acme --yes", 3, &["acme/files"]);
    stage.restorer.expect_line(&printed_commands(&advice)[0], 0, &[]);
    assert_eq!(nodes_of(&stage, "acme"), ["node-0"]);
    assert_eq!(in_files(&stage, "acme", DIGEST), before);
    stage.back_up("acme", "afterwards");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_copy_outlasts_a_drain_of_its_node() {
    let step = steps();
    let Some(stage) = start().await else { return };
    stage.create_site("acme", &json!({"data": {"store": true}}));
    create_files(&stage, "acme", "standard", "acme");
    in_files(&stage, "acme", "head -c 300000000 /dev/urandom > /files/large");
    let before = in_files(&stage, "acme", DIGEST);
    let processes = family(&first_process(stage.sandbox.dir()));
    let gateway = processes.iter().find(|pid| command_line(pid).starts_with("/reprieve gateway"));
    let gateway = gateway.expect("the gateway's process");

    step("the gateway pauses once it has stored a part of the copy");
    stage.start_backup("acme", "drained");
    let repository = stage.bucket().join("data/site-acme");
    let is_pack = |path: &std::path::PathBuf| path.metadata().is_ok_and(|it| it.len() > 1 << 20);
    eventually("the first pack", || {
        repository.exists() && paths_below(&repository).iter().any(is_pack)
    });
    signal("STOP", gateway);
    assert_eq!(nodes_of(&stage, "reprieve-data"), ["node-1"]);

    step("the node is drained, and comes back");
    let drained = stage.admin.kubectl("drain node-1 --delete-emptydir-data --grace-period=5");
    assert!(drained.expect_ok().contains("evicting pod reprieve-data/"));
    signal("CONT", gateway);
    stage.admin.kubectl("uncordon node-1").expect_ok();
    expect_condition(&stage.ended_backup("drained"), "DataStored", &["True"]);

    step("the copy has every byte");
    scale_files(&stage, "acme", true);
    in_files(&stage, "acme", "rm /files/large");
    stage.restorer.expect_line("rollback site-acme --backup=drained --from=store --yes", 0, &[]);
    assert_eq!(in_files(&stage, "acme", DIGEST), before);
}
