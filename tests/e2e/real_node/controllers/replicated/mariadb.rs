//! A MariaDB primary, and its replica in a second StatefulSet.

use serde_json::json;

use super::tenant::{Tenant, start};
use crate::real_node::data::WITH_DATA;

const PRIMARY: &str = "db-primary-0";
const REPLICA: &str = "db-replica-0";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn mariadb_keeps_every_acknowledged_write() {
    let Some(stage) = &start(&WITH_DATA).await else { return };
    let tenant = Tenant::create(stage, "mariadb", &[PRIMARY, REPLICA]);

    tenant.is_reinstalled_empty();

    // A replica that is ahead of its primary agrees with it only after a rebuild.
    let saved = tenant.back_up_with_late_member("good", REPLICA);
    tenant.is_wiped_and_rolled_back(&saved);
    tenant.is_left_alone_after_rebuilding(REPLICA);

    stage.patch_site("acme", &json!({"data": {"snapshots": false, "store": true}}));
    let plan = tenant.is_wiped_and_rolled_back(&tenant.back_up("copied"));
    assert!(plan.contains("copy of backup copied"), "{plan}");
}
