//! The ordinary work of a database operator raises no alarm, and survives a freeze.

use serde_json::{Value, json};

use super::tenant::Tenant;
use crate::real_node::stage::Stage;
use crate::support::checks::elements;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn the_listed_command_leaves_a_database_alone_that_replaces_a_replica() {
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let [healthy, damaged] = ["acme", "bolt"].map(|site| Tenant::applied(&stage, site));
    let volumes = || {
        let claims = healthy.get("pvc");
        let identify = |it: &Value| json!([it["metadata"]["uid"], it["spec"]["volumeName"]]);
        Vec::from_iter(elements(&claims["items"]).iter().map(identify))
    };

    let committed = damaged.client().committed();
    damaged.kubectl("delete cluster db");
    healthy.kubectl("delete pvc/db-2 pod/db-2");
    healthy.wait_until_healthy();
    let before = volumes();

    let list = damaged.reprieve("timeline -o wide", 0, &["in 1 Site: bolt"]);
    let deletions = list.split("\n\n").filter(|it| it.contains("\n  deleted "));
    let commands = Vec::from_iter(
        deletions.flat_map(str::lines).filter_map(|it| it.strip_prefix("  kubectl reprieve ")),
    );
    assert_eq!(commands.len(), 1, "{list}");
    damaged.reprieve(&format!("{} --yes", commands[0]), 0, &["1 of 1 sites"]);
    damaged.client().wait_for_writes();
    assert!(damaged.rows("db-rw").is_superset(&committed));
    assert_eq!(volumes(), before);
}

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
