//! `kubectl delete cluster`, while a client is writing.

use std::process::Command;

use super::tenant::Tenant;
use crate::real_node::stage::{Stage, eventually};
use crate::support::user::condition;
use crate::tools::run_checked;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_deleted_cluster_comes_back_with_every_row() {
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let tenant = Tenant::applied(&stage, "acme");

    // The primary is still shutting down when the undo begins.
    let undo = tenant.undo_from_now();
    tenant.kubectl("delete cluster db");
    tenant.reprieve(&format!("{undo} --yes"), 0, &[]);
    tenant.expect_recovered();

    // The new Cluster's status names db-1, which lacks the rows from the shutdown of db-2.
    tenant.switch_to("db-2");
    let undo = tenant.undo_from_now();
    tenant.kubectl("delete cluster db");
    tenant.wait_until_database_is_gone();
    tenant.deploy();
    tenant.wait_until_healthy();
    let write = "create table meanwhile as select 'written-to-the-replacement'";
    eventually("a row in the empty database", || tenant.sql("db-rw", write).ok);
    let (replacement, disk) = stage.volume_of("acme", "db-1");

    tenant.reprieve(&format!("{undo} --yes --revert"), 0, &["not merged", &replacement]);
    tenant.expect_recovered();
    let mut search = Command::new("grep");
    search
        .args(["-rq", "written-to-the-replacement"])
        .arg(stage.disks().join("volumes").join(disk));
    run_checked(&mut search);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn an_undo_waits_for_the_database_and_a_restore_reconnects_it() {
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let tenant = Tenant::applied(&stage, "acme");

    let undo = tenant.undo_from_now();
    tenant.kubectl("create quota pods --hard=pods=0");
    tenant.kubectl("delete cluster db");
    tenant.wait_until_database_is_gone();
    tenant.reprieve(&format!("{undo} --yes --no-wait --name=waits"), 0, &[]);
    let has = |text: &'static str| move |live: &_| condition(live, "Succeeded").contains(text);
    tenant.wait_until("restore waits", "a wait for the Cluster", has("cnpg.io/acme/db"));
    tenant.kubectl("delete quota pods");
    tenant.wait_until("restore waits", "success", has("True Verified"));
    tenant.expect_recovered();

    // The safety backup interrupts this restore between the dependents and their owner.
    tenant.kubectl("delete cluster db");
    tenant.wait_until_database_is_gone();
    tenant.wait_until("site acme", "the loss", |it| {
        it["status"]["serving"]["cause"] == "Cluster db was deleted"
    });
    tenant.reprieve("restore site site-acme --yes", 0, &[]);
    tenant.expect_recovered();
    tenant.wait_until("site acme", "no damage", |it| it["status"]["serving"]["state"] == "Serving");

    let undo = tenant.undo_from_now();
    tenant.kubectl("delete cluster db --cascade=orphan");
    tenant.reprieve(&format!("{undo} --yes"), 0, &[]);
    tenant.expect_recovered();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn a_cluster_that_is_recreated_during_the_shutdown_gets_the_old_volumes() {
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let tenant = Tenant::applied(&stage, "acme");
    tenant.switch_to("db-2");

    // The new Cluster is still initializing db-1, so it does not hibernate.
    let undo = tenant.undo_from_now();
    tenant.kubectl("delete cluster db");
    tenant.wait_until("pvc db-1", "gone", |live| live.is_null());
    tenant.deploy();
    tenant.wait_until("pvc db-1", "a new one", |live| live["status"]["phase"] == "Bound");
    tenant.wait_until("site acme", "the loss", |it| it["status"]["serving"]["state"] == "AtRisk");
    let timeline = tenant.reprieve("timeline -o wide", 0, &[]);
    assert!(!timeline.contains("client; undone"), "{timeline}");
    tenant.reprieve(&format!("{undo} --yes --revert"), 0, &[]);
    tenant.expect_recovered();
}
