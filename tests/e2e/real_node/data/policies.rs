//! The NetworkPolicies of drills and movers, as a Pod under them experiences them.

use serde_json::json;

use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::create_files;
use crate::support::checks::text;

/// Starts a Pod that serves its `/bin`, and returns its address.
fn start_probe(stage: &Stage, namespace: &str) -> String {
    let container = json!({"name": "probe", "image": "busybox:sandbox", "command": ["httpd", "-f", "-h", "/bin"]});
    let metadata = json!({"name": "probe", "namespace": namespace});
    let spec = json!({"containers": [container], "terminationGracePeriodSeconds": 1});
    stage
        .admin
        .create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}))
        .expect_ok();

    let pod = stage.admin.wait_until(&format!("pod probe -n {namespace}"), "running", |live| {
        live["status"]["phase"] == "Running"
    });
    text(&pod["status"]["podIP"]).to_owned()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_drill_and_a_mover_reach_dns_and_the_gateway_but_no_tenant() {
    let Some(stage) = Stage::bare(None).await else { return };
    stage.sandbox.install_chart(&[]).await.expect("install the chart");
    stage.create_site("acme", &json!({"data": {"store": true}}));
    create_files(&stage, "acme", "standard", "acme");
    stage.back_up("acme", "nightly");
    crate::plugin::PluginUser(stage.sandbox.admin_kubeconfig()).expect_line(
        "inspect acme --keep 30m",
        0,
        &[],
    );

    let scratch = stage.admin.get("namespaces -l reprieve.dev/drill");
    let scratch = text(&scratch["items"][0]["metadata"]["name"]);
    let [tenant, drill, ..] =
        ["acme", scratch, "reprieve-data", "default"].map(|it| start_probe(&stage, it));
    let gateway = stage.admin.get("service reprieve-gateway -n reprieve-system");
    let gateway =
        format!("reprieve-gateway.reprieve-system.svc {}", gateway["spec"]["ports"][0]["port"]);
    let reaches = |namespace: &str, target: &str| {
        let connect = format!("timeout 5 nc {target} -e true");
        stage.admin.run(&["exec", "-n", namespace, "probe", "--", "sh", "-c", &connect], "").ok
    };

    eventually("a Pod without a policy to reach the tenant", || {
        reaches("default", &format!("{tenant} 80"))
    });
    for namespace in [scratch, "reprieve-data"] {
        // The controller needs a moment for a new Pod.
        eventually("the policy to apply", || !reaches(namespace, &format!("{tenant} 80")));
        assert!(reaches(namespace, &gateway), "{namespace} cannot resolve or reach the gateway");
        assert!(!reaches(namespace, "10.99.0.1 8333"), "{namespace} reaches the bucket");
    }
    assert!(!reaches("acme", &format!("{drill} 80")), "a tenant reaches the drill");
}
