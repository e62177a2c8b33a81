//! A script deletes the PVCs and Secrets of a running database.

use std::process::Command;

use serde_json::{Value, json};

use super::tenant::Tenant;
use crate::real_node::isolation::{command_line, family, first_process};
use crate::real_node::stage::Stage;
use crate::support::user::condition;
use crate::tools::run_checked;

const SCRIPT: &str = "delete pvc,secret,sts --all --wait=false";

/// Runs the script, and returns the command that undoes it once CloudNativePG has reacted.
fn run_script(tenant: &Tenant<'_>) -> String {
    let undo = tenant.undo_from_now();
    tenant.kubectl(SCRIPT);
    tenant.wait_until("secret db-app", "a new one", Value::is_object);
    format!("{undo} --yes --revert")
}

/// Sends SIGKILL to this stage's operator.
fn kill_operator(stage: &Stage) {
    let processes = family(&first_process(stage.sandbox.dir()));
    let operator = processes.iter().filter(|pid| command_line(pid).starts_with("/reprieve run"));
    run_checked(Command::new("kill").arg("-KILL").args(operator));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn one_undo_stops_and_starts_the_database_even_if_the_operator_is_killed() {
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let tenant = Tenant::applied(&stage, "acme");
    tenant.kubectl("create secret generic payment --from-literal=key=abc");

    tenant.reprieve(&run_script(&tenant), 0, &[]);
    assert_eq!(tenant.get("secret payment")["data"]["key"], "YWJj");
    tenant.expect_recovered();

    tenant.reprieve(&format!("{} --no-wait --name=killed", run_script(&tenant)), 0, &[]);
    tenant.wait_until("cluster db", "hibernation", |live| {
        live["metadata"]["annotations"]["cnpg.io/hibernation"] == "on"
    });
    kill_operator(&stage);
    tenant.wait_until("restore killed", "its end", |live| {
        live["status"]["completionTime"].is_string()
    });
    let result = condition(&tenant.get("restore killed"), "Succeeded");
    assert!(result.starts_with("True"), "{result}");
    assert_eq!(tenant.get("cluster db")["metadata"]["annotations"], json!(null));
    tenant.expect_recovered();
}
