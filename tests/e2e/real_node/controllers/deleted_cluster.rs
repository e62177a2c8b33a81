//! `kubectl delete cluster`, while a client is writing.

use super::tenant::Tenant;
use crate::real_node::stage::Stage;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn a_cluster_that_is_gone_comes_back() {
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let tenant = Tenant::applied(&stage, "acme");

    let undo = tenant.undo_from_now();
    tenant.kubectl("delete cluster db");
    tenant.wait_until_database_is_gone();
    tenant.reprieve(&format!("{undo} --yes"), 0, &[]);
    tenant.expect_recovered();
}
