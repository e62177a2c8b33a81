//! Four of six Helm tenants go down in three ways, while a fifth upgrades. A customer's Pod judges the recovery.

mod rounds;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::data::WITH_DATA;
use super::stage::{Stage, eventually};
use crate::plugin::printed_commands;
use crate::support::checks::{elements, text};
use crate::tools::run_checked;

const SITES: [&str; 6] = ["acme", "bolt", "cork", "dune", "echo", "fern"];
const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/real_node/game_day/shop");
const STAGING: &str = include_str!("../../everyday/undo/staging.yaml");

fn helm(stage: &Stage, line: &str) {
    let args = line.split(' ').map(|it| if it == "CHART" { CHART } else { it });
    run_checked(stage.sandbox.helm().expect("Helm").args(args));
}

fn upgrade(stage: &Stage, site: &str, value: &str) {
    helm(stage, &format!("upgrade --install --reuse-values -n {site} --set={value} shop CHART"));
}

/// Returns the distinct answers to twelve requests.
fn answers(stage: &Stage, site: &str) -> BTreeSet<String> {
    let service = stage.admin.get(&format!("service shop -n {site}"));
    let address = text(&service["spec"]["clusterIP"]);
    let script = format!(
        "for n in $(seq 12); do timeout 5 wget -qO- http://{address}:8080/index.html || {{ echo failed; break; }}; done"
    );
    stage
        .admin
        .run(&["exec", "customer", "--", "sh", "-c", &script], "")
        .expect_ok()
        .lines()
        .map(str::to_owned)
        .collect()
}

fn timeline(stage: &Stage) -> Value {
    serde_json::from_slice(&stage.restorer.output(&["timeline", "-ojson"]).stdout).expect("JSON")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn the_commands_of_the_timeline_get_every_tenant_served() {
    let Some(stage) = &Stage::start(None, &WITH_DATA).await else { return };
    let kubectl = |line: &str| _ = stage.admin.kubectl(line).expect_ok();
    stage.patch("deletionpolicy/default", r#"{"spec":{"backup":{"storeData":true}}}"#);
    kubectl("run customer --image=postgres:sandbox --command -- sleep 9999");
    for site in SITES {
        stage.create_site(site, &json!({}));
        upgrade(stage, site, "plan=basic");
    }
    kubectl("wait --for=condition=Ready pod/customer");
    let mut expected = SITES.map(|site| {
        eventually("the shop", || !answers(stage, site).contains("failed"));
        answers(stage, site)
    });
    stage.back_up("dune", "nightly");

    kubectl("delete pvc/files secret/password -n acme --wait=false");
    for site in ["bolt", "cork"] {
        stage
            .admin
            .with_input(&format!("apply -n {site} -f -"), &STAGING.replace("SHOP", "shop"))
            .expect_ok();
    }
    upgrade(stage, "echo", "plan=gold");
    expected[4] = expected[4].iter().map(|it| it.replace("basic", "gold")).collect();
    kubectl("exec -n dune deployment/shop -- rm /files/orders");
    kubectl("delete pods -A -l track=stable");
    eventually("the outage", || {
        down(&timeline(stage)).iter().map(|it| text(&it["site"])).eq(SITES[..4].iter().copied())
            // The NetworkPolicy of the other environment refuses every request.
            && answers(stage, "bolt").contains("failed")
    });

    eprintln!("{}", stage.restorer.expect_line("timeline", 0, &[]));
    let found = timeline(stage);
    let accidents = elements(&found["entries"]).iter().filter(|it| it["manager"] != "helm");
    let mut commands = Vec::from_iter(
        accidents.map(|it| text(&it["command"]).replace("kubectl reprieve ", "") + " --yes"),
    );
    commands
        .extend(printed_commands(&format!("`{}`", text(&down(&found)[3]["nextStep"]["command"]))));

    for _ in 0..2 {
        for command in &commands {
            eprintln!("{command}\n{}", stage.restorer.expect_line(command, 0, &[]));
        }
        // The node's proxy follows the endpoints with a delay.
        eventually("the last shop", || !answers(stage, "dune").contains("failed"));
        assert_eq!(SITES.map(|site| answers(stage, site)), expected);
    }
    assert_eq!(json!(down(&timeline(stage))), json!([]));
}

fn down(timeline: &Value) -> Vec<&Value> {
    elements(&timeline["health"]["tenants"]).iter().filter(|it| it["state"] == "Down").collect()
}
