//! A restore of the whole store keeps deleted policies deleted, and names the tenant that was leaving.

use std::process::Command;

use serde_json::{Value, json};

use super::{Office, SIGNING_KEY};
use crate::plugin::PluginUser;
use crate::real_node::stage::eventually;
use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{User, expect_condition};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_new_cluster_gets_no_deleted_policy_and_hears_of_the_lost_request() {
    let Some(office) = Office::start().await else { return };
    let create = |kind: &str, name: &str, spec| {
        office.admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})).expect_ok();
    };
    for name in ["kept", "retired", "unused"] {
        create("DeletionPolicy", name, json!({"environment": "Production"}));
    }
    for (name, policy) in [("acme", "kept"), ("bolt", "retired"), ("cork", "default")] {
        create(
            "Site",
            name,
            json!({"id": format!("site-{name}"), "tenant": {"name": name}, "policyRef": {"name": policy}}),
        );
        office.kubectl(&format!("wait --for=condition=Ready site/{name}"));
        office.run("oncall", &format!("backup {name}"), 0, &[]);
    }
    office.kubectl("delete dpol retired");
    office.0.hold("leaving", "Site", &["site-cork"], 600);
    eventually("the record", || !office.stored("ledger/scheduled").is_empty());

    office.run("oncall", "restore all --yes", 3, &["nothing was changed"]);
    assert!(!office.has("dpol retired"));

    let new = new_sandbox().await.expect("a second cluster");
    install(&new).await;
    std::fs::create_dir_all(new.store_dir()).expect("create its store");
    let parts = ["sites", "ledger", "policies"].map(|it| office.sandbox.store_dir().join(it));
    crate::tools::run_checked(Command::new("cp").arg("-r").args(parts).arg(new.store_dir()));
    drop(office);
    let _operator = new.start_operator(&[SIGNING_KEY]).await.expect("start its operator");
    let plugin = PluginUser(new.admin_kubeconfig());
    let admin = User::admin(&new);
    let policies =
        || ["kept", "retired", "unused"].map(|it| admin.try_get(&format!("dpol {it}")).is_ok());

    let request = "a new one will hold site-cork";
    let named = ["DeletionPolicy kept", "because it was deleted", "no lost Site names it", request];
    eprintln!("{}", plugin.expect_line("restore all --dry-run", 0, &named));
    assert_eq!(policies(), [false; 3]);
    eprintln!("{}", plugin.expect_line("restore all --yes", 0, &named));
    assert_eq!(policies(), [true, false, false]);

    let is_held = |list: &Value| !list["items"][0]["status"]["retention"].is_null();
    let again = admin.wait_until("dreq", "a new hold", is_held)["items"][0].take();
    assert_eq!(again["spec"]["target"]["ids"], json!(["site-cork"]));
    expect_condition(&again, "Approved", &["False AwaitingApprovals", "0 of"]);
    assert_eq!(admin.get("site cork")["status"]["state"], "PendingDeletion");

    // A cancellation is final, so the operator holds nothing a third time.
    plugin.expect_line(
        &format!("cancel {}", again["metadata"]["name"].as_str().expect("a name")),
        0,
        &[],
    );
    admin.wait_until("site cork", "no lost request", |it| {
        it["status"]["state"] == "Active" && !it.to_string().contains("ScheduledRequestLost")
    });
    assert_eq!(admin.get("dreq")["items"].as_array().map(Vec::len), Some(1));
}
