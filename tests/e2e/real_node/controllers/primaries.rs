//! A database comes back with the primary and the disks that it had last.

use serde_json::{Value, json};

use super::tenant::Tenant;
use crate::plugin::printed_commands;
use crate::real_node::stage::Stage;

fn deploy_as_app(stage: &Stage, manifests: &str) {
    let manifests: Vec<Value> = serde_saphyr::from_multiple(manifests).expect("valid manifests");
    let app = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "App",
        "metadata": {"name": "shop", "namespace": "acme"},
        "spec": {"id": "app-acme", "product": "shop", "manifests": manifests},
    });
    stage.admin.apply(&app.to_string()).expect_ok();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn an_app_waits_for_the_undo_and_a_discarded_replica_stays_in_the_bin() {
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let kubectl = |line: &str| _ = stage.admin.kubectl(line).expect_ok();
    kubectl("create clusterrole databases --verb=* --resource=clusters.postgresql.cnpg.io");
    kubectl("label clusterrole databases reprieve.dev/aggregate-to-app=true");
    let tenant = Tenant::create(&stage, "acme", |manifests| deploy_as_app(&stage, manifests));

    let undo = tenant.undo_from_now() + " --yes";
    tenant.kubectl("delete pvc/db-2 pod/db-2");
    tenant.wait_until_healthy();
    let rebuilt = stage.volume_of("acme", "db-2");
    tenant.kubectl("create secret generic payment --from-literal=key=abc");
    tenant.kubectl("delete secret payment");
    tenant.reprieve(&undo, 0, &[]);
    assert_eq!(tenant.get("secret payment")["data"]["key"], "YWJj");
    assert_eq!(stage.volume_of("acme", "db-2"), rebuilt);

    tenant.switch_to("db-2");
    let disks = stage.stored("volumes");
    tenant.kubectl("delete cluster db");
    tenant
        .wait_until("app shop", "a wait", |app| app["status"].to_string().contains("VolumeInBin"));
    tenant.reprieve(&undo, 0, &[]);
    assert_eq!(stage.stored("volumes"), disks, "an empty database was started");
    tenant.expect_recovered();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn a_restore_finds_the_last_primary_or_refuses() {
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let tenant = Tenant::applied(&stage, "acme");
    let restore = "restore site site-acme --yes";

    // Only db-2 gets the newest rows, and the backup names db-1 as the primary.
    stage.back_up("acme", "before-the-switchover");
    tenant.switch_to("db-2");
    tenant.kubectl(r#"annotate cluster db cnpg.io/fencedInstances=["db-1"]"#);
    tenant.wait_until("pod db-1", "down", |pod| {
        pod["status"]["containerStatuses"][0]["ready"] == false
    });
    tenant.client().wait_for_writes();
    stage.lose_namespaces(&["acme"]);
    let backed_up = tenant.client().committed();
    let output = tenant.reprieve(restore, 0, &[]);
    tenant.expect_recovered();

    let (_, safety) = output.split_once("has them as they were").expect("a safety backup");
    let way_back = printed_commands(safety).remove(0).replace("--yes", "--dry-run");
    tenant.reprieve(&way_back, 0, &["db-2 becomes the primary"]);

    // Without the journal, nothing says which of the retained volumes is the newest.
    tenant.kubectl("delete cluster db");
    tenant.wait_until_database_is_gone();
    tenant.reprieve("restore site site-acme --dry-run", 0, &[]);
    let bin = "s3/backups/reprieve/sites/site-acme/bin";
    let bin = stage.sandbox.storage_dir().expect("a real node").join(bin);
    std::fs::remove_dir_all(bin).expect("remove the journal");
    tenant.reprieve("restore site site-acme --dry-run", 3, &["which instance was the primary"]);
    tenant.reprieve(restore, 3, &["which instance was the primary", "--from=snapshot"]);
    assert_eq!(tenant.get("pvc -l cnpg.io/cluster=db")["items"], json!([]));

    let output = tenant.reprieve(&format!("{restore} --from=snapshot"), 3, &["pod/db-1"]);
    tenant.rebuild_as_printed(&output);
    tenant.wait_until_healthy();
    tenant.expect_recovered_with(&backed_up);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn a_rollback_and_its_undo_each_set_the_primary_of_their_volumes() {
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let tenant = Tenant::applied(&stage, "acme");
    let backed_up = tenant.client().committed();
    stage.back_up("acme", "before-the-switchover");
    tenant.switch_to("db-2");
    let later = tenant.client().wait_for_writes();
    let all = tenant.client().committed();

    tenant.reprieve("rollback site-acme --claim=acme/db-2 --yes", 3, &["PVC db-1 would keep"]);
    let output = tenant.reprieve("rollback site-acme --yes", 3, &["db-1 becomes the primary"]);
    let (_, result) = output.split_once("confirmed").expect("a confirmation");
    tenant.rebuild_as_printed(result);
    tenant.wait_until_healthy();
    tenant.expect_recovered_with(&backed_up);
    assert!(tenant.rows("db-rw").is_disjoint(&later));

    let undo = printed_commands(result).pop().expect("the command that undoes the rollback");
    tenant.reprieve(&undo, 0, &["db-2 becomes the primary"]);
    tenant.expect_recovered_with(&all);
}
