//! `kubectl delete cluster`, while a client is writing.

use super::tenant::Tenant;
use crate::real_node::stage::Stage;
use crate::support::user::condition;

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
    tenant.reprieve("restore site site-acme --yes", 0, &[]);
    tenant.expect_recovered();

    let undo = tenant.undo_from_now();
    tenant.kubectl("delete cluster db --cascade=orphan");
    tenant.reprieve(&format!("{undo} --yes"), 0, &[]);
    tenant.expect_recovered();
}
