//! A Helm upgrade generates a new password, which PostgreSQL does not know.

use std::fs;
use std::time::Duration;

use serde_json::json;

use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::{Database, Rows};
use crate::tools::run_checked;

const TEMPLATE: &str = include_str!("overwritten.yaml");

fn upgrade(stage: &Stage, values: &str) {
    let chart = stage.sandbox.dir().join("chart");
    fs::create_dir_all(chart.join("templates")).expect("create the chart");
    fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: shop, version: 1.0.0}")
        .expect("write it");
    fs::write(chart.join("templates/all.yaml"), TEMPLATE).expect("write it");

    let mut helm = stage.sandbox.helm().expect("a real node");
    run_checked(
        helm.args(["upgrade", "--install", "-n", "acme", "--set", values, "shop"]).arg(chart),
    );
    stage.admin.kubectl("rollout status deployment/client -n acme").expect_ok();
    stage
        .admin
        .wait_until("pods -l tier=client -n acme", "one client", |all| all["items"][1].is_null());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn one_undo_brings_back_the_password_that_an_upgrade_has_replaced() {
    let Some(stage) = Stage::start(None, &[]).await else { return };
    stage.create_site("acme", &json!({}));
    upgrade(&stage, "generate=true");
    let database = Database { stage: &stage, site: "acme" };
    database.wait_until_up();
    database.sql("create table orders (id text primary key)").expect_ok();
    database.wait_for_writes();
    assert!(stage.admin.get("backups")["items"][0].is_null());

    std::thread::sleep(Duration::from_secs(1));
    let undo = format!("undo --since={} --changes", chrono::Utc::now().format("%FT%TZ"));
    upgrade(&stage, "generate=true");
    eventually("a failed login", || {
        stage
            .admin
            .kubectl("logs deployment/client -n acme")
            .out
            .contains("password authentication failed")
    });

    let plan = stage.restorer.expect_line(
        &format!("{undo} --dry-run"),
        0,
        &["helm changed data.password"],
    );
    let result = stage.restorer.expect_line(&format!("{undo} --yes"), 0, &["helm may apply"]);
    eprintln!("{plan}{result}");
    database.wait_for_writes();

    upgrade(&stage, "generate=false");
    database.wait_for_writes();
    database.expect_rows(&database.committed(), &Rows::new());
}
