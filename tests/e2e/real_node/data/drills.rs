//! Drills with data, inspection and dumps, with the files in `examples/postgresql`.

use serde_json::{Value, json};

use super::{WITH_DATA, first_copy, store_only};
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{Database, Rows};
use crate::support::checks::{elements, text};
use crate::support::user::{expect_condition, steps};

fn apply_example(stage: &Stage, site: &str, example: &str) {
    stage.patch(&format!("site/{site}"), &example.replace("postgres:17", "postgres:sandbox"));
}

/// Runs a drill with data, and returns the run.
fn drill(stage: &Stage, backup: &str) -> Value {
    let spec = json!({"data": true, "sample": {"backupRefs": [{"name": backup}]}});
    let drill = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "RestoreDrill", "metadata": {"name": backup}, "spec": spec});
    stage.admin.create(&drill).expect_ok();
    let has_run = |live: &Value| live["status"]["runs"][0].is_object();
    stage.admin.wait_until(&format!("drill {backup}"), "a run", has_run)["status"]["runs"][0].take()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_whole_database_passes_the_drill_and_a_torn_one_fails() {
    let step = steps();
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    let [acme] = Database::create(&stage, ["acme"]);
    stage.patch_site("acme", &store_only());
    apply_example(&stage, "acme", include_str!("../../../../examples/postgresql/drill-check.yaml"));

    step("a whole database passes");
    let before = acme.committed();
    let whole = stage.back_up("acme", "whole");
    let after = acme.wait_for_writes();
    let run = drill(&stage, "whole");
    assert_eq!(run["outcome"], "Succeeded", "{run}");
    assert!(!run["notProved"].to_string().contains("PersistentVolumeClaim"), "{run}");

    step("a database whose index is older than its table fails");
    acme.sql("create table items (id int primary key)").expect_ok();
    let fill = |range: &str| {
        acme.sql(&format!("insert into items select generate_series({range})")).expect_ok();
        acme.sql("checkpoint").expect_ok();
    };
    fill("1, 1000");
    let index = acme.sql("select pg_relation_filepath('items_pkey')").expect_ok().trim().to_owned();
    let index = stage.disks().join("volumes").join(acme.volume().1).join("data/pg").join(index);
    let old = std::fs::read(&index).expect("read the index");
    fill("1001, 2000");
    std::fs::write(index, old).expect("write the index");
    stage.back_up("acme", "torn");
    let run = drill(&stage, "torn");
    assert_eq!(run["outcome"], "Failed", "{run}");
    assert!(run["failures"].to_string().contains("check-postgresql"), "{run}");
    stage.expect_no_leak();
    assert_eq!(stage.admin.get("pv")["items"].as_array().map(Vec::len), Some(1));

    step("the earlier state runs beside the Site, and is removed");
    let at = format!("--at={}", text(&whole["status"]["completionTime"]));
    let inspect = ["inspect", "site-acme", &at, "--keep=45s", "--name=tuesday"];
    stage.restorer.expect_run(&inspect, 0, &["namespace/", "is deleted at"]);
    let status = stage.admin.get("drill tuesday")["status"].take();
    let scratch = text(&status["scratchNamespaces"][0]["name"]);
    let policy = stage.admin.get(&format!("networkpolicy reprieve-drill -n {scratch}"));
    assert_eq!(policy["spec"]["policyTypes"], json!(["Ingress", "Egress"]));
    stage.admin.kubectl(&format!("scale statefulset db -n {scratch} --replicas=1")).expect_ok();
    let copy = Database { stage: &stage, site: scratch };
    copy.wait_until_up();
    copy.expect_rows(&before, &after);
    acme.expect_rows(&acme.committed(), &Rows::new());
    stage.admin.wait_until(&format!("namespace {scratch}"), "its deletion", Value::is_null);
    stage.admin.wait_until("pv", "only the Site's", |list| elements(&list["items"]).len() == 1);
    stage.expect_no_leak();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_dump_is_stored_and_is_loaded_only_on_request() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let [external] = Database::create(&stage, ["rds"]);
    stage.create_site("acme", &json!({"data": null}));
    let secret = "create secret generic database -n acme --from-literal=PGHOST=db.rds";
    stage.admin.kubectl(secret).expect_ok();
    apply_example(&stage, "acme", include_str!("../../../../examples/postgresql/dump.yaml"));
    let rows = external.committed();
    let backup = stage.back_up("acme", "dumped");
    assert_eq!(first_copy(&backup)["name"], "shop.sql");
    assert_eq!(
        stage.admin.kubectl("get secrets -n acme -o name").expect_ok().trim(),
        "secret/database"
    );

    step("a dump that fails after some output, or is empty, fails the backup");
    let site = stage.admin.get("site acme");
    for (name, script, fact) in
        [("half", "echo half; exit 1", "hook dump"), ("empty", "true", "shop.sql")]
    {
        let mut hook = site["spec"]["hooks"]["beforeBackup"][0].clone();
        hook["template"]["spec"]["template"]["spec"]["containers"][0]["command"] =
            json!(["sh", "-c", script]);
        hook["onError"] = json!("Continue");
        stage.patch_site("acme", &json!({"hooks": {"beforeBackup": [hook]}}));
        stage.start_backup("acme", name);
        expect_condition(&stage.ended_backup(name), "Verified", &["False", fact]);
    }

    step("a restore leaves the database alone");
    external.sql("drop table orders").expect_ok();
    stage.lose_namespaces(&["acme"]);
    stage.restorer.expect_run(&["restore", "site", "site-acme"], 0, &["--load-dumps"]);
    external.sql("select from orders").expect_error(&["does not exist"]);

    step("--load-dumps brings the rows back");
    stage.restorer.expect_run(&["restore", "backup", "dumped", "--load-dumps"], 0, &[]);
    external.expect_rows(&rows, &Rows::new());
    stage.expect_no_leak();
}
