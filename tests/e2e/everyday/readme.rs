//! Applies the manifests on the README's first screen, and compares the results with what it shows.

use super::Office;
use crate::support::checks::text;

const README: &str = include_str!("../../../README.md");

#[tokio::test(flavor = "multi_thread")]
async fn the_first_screen_is_what_a_cluster_answers() {
    let Some(office) = Office::start().await else { return };
    let admin = &office.admin;
    let manifests = README.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap();
    let (site, request) = manifests.split_once("---\n").unwrap();
    admin.apply(site).expect_ok();
    admin.kubectl("wait --for=condition=Ready site/acme").expect_ok();

    let named = "{name: cleanup, annotations: {reprieve.dev/requested-by: alice}}";
    office.alice.apply(&request.replace("{name: cleanup}", named)).expect_ok();
    let refused = admin.wait_for_state("cleanup", "Refused");
    let message = text(&refused["status"]["message"]);
    assert!(README.replace(";\n", "; ").contains(&format!("\nRefused: {message}\n")), "{message}");

    let state = |state: &str| {
        admin.wait_until("site acme", state, |it| it["status"]["serving"]["state"] == state)
    };
    admin.kubectl("create deployment shop -n acme --image=example.invalid/shop:1").expect_ok();
    state("Serving");
    admin.kubectl("delete deployment shop -n acme").expect_ok();
    state("Down");
    let down = admin
        .wait_until("site acme", "a suspect", |it| it["status"]["serving"]["entries"].is_array());

    admin.wait_until("site acme", "its count", |it| it["status"]["inventory"].is_object());
    let table = admin.kubectl("get sites").expect_ok().to_owned();
    for line in table.lines() {
        assert!(README.contains(line.rsplit_once(' ').unwrap().0), "{table}");
    }
    let serving = &down["status"]["serving"];
    let command = text(&serving["nextStep"]["command"]);
    assert!(
        README.contains(&command.replace(text(&serving["entries"][0]), "k1vbaknx")),
        "{command}"
    );
    let undo = format!("{} --yes", command.strip_prefix("kubectl reprieve ").unwrap());
    office.run("oncall", &undo, 0, &["acme  serving  verified"]);
}
