//! An undo beside the real Patroni, of which the product knows nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use reprieve::sandbox::RealNode;
use serde_json::json;

use crate::real_node::stage::{Stage, eventually};
use crate::tools::image_root;

const MANIFESTS: &str = include_str!("patroni.yaml");
const TIMEOUT: Duration = Duration::from_secs(400);

/// Returns the rows of a statement, if the server has acknowledged it.
fn sql(stage: &Stage, statement: &str) -> Option<BTreeSet<String>> {
    let server = "host=db user=postgres connect_timeout=5";
    let result = stage
        .admin
        .run(&["exec", "-n", "acme", "db-0", "--", "psql", "-qAt", server, "-c", statement], "");
    result.ok.then(|| result.expect_ok().lines().map(str::to_owned).collect())
}

fn insert(stage: &Stage, count: usize) -> BTreeSet<String> {
    let statement = format!(
        "create table if not exists orders (id uuid); \
         insert into orders select gen_random_uuid() from generate_series(1, {count}) returning id"
    );
    let mut rows = None;
    eventually("a write", || {
        rows = sql(stage, &statement);
        rows.is_some()
    });
    rows.unwrap_or_default()
}

fn wait_for_standby(stage: &Stage, primary: &str, standby: &str) {
    stage.admin.wait_until_within(TIMEOUT, "configmap db-sync -n acme", standby, |live| {
        let state = &live["metadata"]["annotations"];
        state["leader"] == primary && state["sync_standby"] == standby
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn an_undo_of_a_wrong_image_keeps_the_failover_and_every_row() {
    let mut node = RealNode::default();
    if crate::tools::prerequisites::real_node(&node).is_none() {
        return;
    }
    node.add_root_image("patroni", image_root("patroni").expect("unpack Patroni"));
    let Some(stage) = &Stage::on(node).await else { return };
    stage.sandbox.install_chart(&[]).await.expect("install the chart");
    stage.sandbox.turn_on_recycle_bin().await.expect("turn the protections on");

    let admin = &stage.admin;
    stage.create_site("acme", &json!({}));
    admin.apply(MANIFESTS).expect_ok();
    wait_for_standby(stage, "db-1", "db-0");
    let mut acknowledged = insert(stage, 100);

    std::thread::sleep(Duration::from_secs(2));
    let undo = format!("undo --changes --yes --since={}", chrono::Utc::now().format("%FT%TZ"));
    admin.apply(&MANIFESTS.replace("patroni:sandbox", "patroni:typo")).expect_ok();
    admin.wait_until_within(TIMEOUT, "pod db-0 -n acme", "the failover", |it| {
        it["metadata"]["labels"]["role"] == "primary"
    });
    acknowledged.extend(insert(stage, 500));

    let restorer = &stage.restorer;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            eprintln!("{}", restorer.expect_line(&undo, 0, &["stateful software", "db-sync"]))
        });

        // A StatefulSet may keep a Pod that never became ready, as docs/undo-changes.md says.
        admin.wait_until("sts db -n acme", "the old image", |it| {
            it["spec"]["template"]["spec"]["containers"][0]["image"] == "patroni:sandbox"
        });
        admin.kubectl("delete pod db-1 -n acme --ignore-not-found").expect_ok();
    });
    wait_for_standby(stage, "db-0", "db-1");
    restorer.expect_line(&undo, 0, &[]);

    assert_eq!(acknowledged.len(), 600);
    assert!(sql(stage, "select id from orders").expect("the rows").is_superset(&acknowledged));
    let log = admin.kubectl("logs db-0 -n acme").expect_ok().to_lowercase();
    assert!(!log.contains("demot"), "{log}");
}
