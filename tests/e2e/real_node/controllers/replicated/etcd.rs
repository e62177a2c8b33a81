//! Three etcd members in one StatefulSet.

use super::tenant::{Tenant, start};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn etcd_keeps_every_acknowledged_write() {
    let Some(stage) = &start(&[]).await else { return };
    let tenant = Tenant::create(stage, "etcd", &["db-node-0", "db-node-1", "db-node-2"]);

    tenant.is_left_alone_after_rebuilding("db-node-0");
    let saved = tenant.back_up_with_late_member("good", "db-node-2");
    tenant.is_wiped_and_rolled_back(&saved);
    tenant.is_uninstalled();
}
