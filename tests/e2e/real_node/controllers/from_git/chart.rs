//! A tenant of the example as one Helm chart, with its Namespace and its Site.

use std::fs;

use super::platform::example;
use crate::real_node::first_pages::{block, terminal};
use crate::real_node::stage::Stage;
use crate::real_node::tenant::in_files;
use crate::support::doc_commands::Block;
use crate::support::user::condition;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn a_refused_uninstall_prints_a_way_back() {
    let Some(stage) = Stage::start(None, &[]).await else { return };
    let shell = terminal(&stage, "");
    let run =
        |text: &str| shell.run(&[Block { text: text.to_owned(), ..block("docs/adopt.md", "") }]);
    let chart = shell.work_dir().join("chart");
    fs::create_dir_all(chart.join("templates")).unwrap();
    fs::write(chart.join("Chart.yaml"), "{apiVersion: v2, name: tenant, version: 1.0.0}").unwrap();
    for (path, text) in example() {
        if let Some(name) = path.strip_prefix("tenants/acme/") {
            fs::write(chart.join("templates").join(name), text.replace("4711", "acme")).unwrap();
        }
    }
    // The rule must leave the namespace to the chart's Site.
    stage.patch("dpol/default", r#"{"spec":{"adoption":[{"selector":"pod-security.kubernetes.io/enforce,kubernetes.io/metadata.name=acme"}]}}"#);

    run("helm install acme ./chart --wait");
    let site = stage
        .admin
        .wait_until("site acme", "service", |it| condition(it, "Serving").starts_with("True"));
    assert_eq!(site["spec"]["id"], "site-acme");
    stage.admin.wait_for_claim("acme", "files");
    in_files(&stage, "acme", "echo own > /files/text");

    run("if helm uninstall acme 2> errors; then false; fi; cat errors");
    stage.admin.wait_until("pvc -n acme", "none", |list| list["items"][0].is_null());
    let errors = fs::read_to_string(shell.work_dir().join("errors")).unwrap();
    let advice = errors.lines().find_map(|it| it.split_once("run: ")).expect("a way back").1;
    run(&advice.trim_end_matches('"').replace(" && ", " --yes && "));

    run("helm upgrade acme ./chart --wait");
    assert_eq!(in_files(&stage, "acme", "read text < /files/text; echo $text"), "own");

    stage.purge("leave", &["acme"]);
    run("helm uninstall acme");
}
