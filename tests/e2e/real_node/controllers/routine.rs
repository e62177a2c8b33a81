//! The ordinary work of a database operator raises no alarm, and survives a freeze.

use serde_json::json;

use super::tenant::Tenant;
use crate::real_node::stage::Stage;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn a_rebuilt_replica_is_no_loss_and_a_freeze_allows_a_failover() {
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let tenant = Tenant::applied(&stage, "acme");
    let patch = |object: &str, spec| {
        tenant.kubectl(&format!("patch {object} --type=merge -p {}", json!({"spec": spec})));
    };
    patch("dpol default", json!({"breaker": {"mode": "Freeze", "sites": 1}}));

    stage.back_up("acme", "before");
    let undo = tenant.undo_from_now();
    tenant.kubectl("delete pvc/db-2 pod/db-2");
    tenant.wait_until_healthy();
    let output = tenant.reprieve("backup acme", 0, &[]);
    assert!(!output.contains("Warning"), "{output}");
    tenant.reprieve(&format!("{undo} --dry-run"), 0, &["retired replicas", "nothing to undo"]);

    patch("cluster db", json!({"instances": 3}));
    tenant.wait_until("cluster db", "three instances", |it| it["status"]["readyInstances"] == 3);
    tenant.kubectl("create deployment idle --image=none --replicas=0");
    tenant.kubectl("delete deployment idle");
    tenant.wait_until("cluster db", "a freeze", |_| {
        !stage.admin.kubectl("delete secret db-app -n acme --dry-run=server").ok
    });

    // With two instances, the operator deletes the replicas' PodDisruptionBudget.
    assert!(tenant.get("pdb db").is_object());
    patch("cluster db", json!({"instances": 2}));
    tenant.wait_until("pdb db", "deleted", |it| !it.is_object());
    let committed = tenant.client().committed();
    tenant.kubectl("delete pod db-1 --grace-period=1");
    tenant.wait_until("cluster db", "a failover", |it| it["status"]["currentPrimary"] != "db-1");
    tenant.client().wait_for_writes();
    assert!(tenant.rows("db-rw").is_superset(&committed));
}
