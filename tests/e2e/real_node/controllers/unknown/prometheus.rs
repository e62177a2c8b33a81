//! Prometheus under prometheus-operator, which owns its StatefulSet and reverts any change to it.

use std::fs::File;
use std::io::Write as _;
use std::process::Child;
use std::time::Duration;

use reprieve::sandbox::RealNode;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::cases::{install_chart, survives_crashes};
use super::tenant::{Program, Tenant, patiently};
use crate::real_node::stage::Stage;
use crate::real_node::tenant::Rows;
use crate::support::checks::{elements, text};
use crate::support::user::{condition, grant};
use crate::tools::{go_program, go_source, image_root};

const TOOL: &str = "prometheus-operator";
const MODULE: &str = "github.com/prometheus-operator/prometheus-operator";
const API: &str = "/api/v1/namespaces/acme/services/db:9090/proxy/api/v1";

struct Prometheus {
    operator: Child,
    client: JoinHandle<()>,
}

async fn start() -> Option<(Stage, Prometheus)> {
    let mut node = RealNode::default();
    crate::tools::prerequisites::real_node(&node)?;
    let build = |name| {
        go_program(TOOL, &format!("{MODULE}/cmd/{name}"), "").expect("build prometheus-operator")
    };
    let server = image_root(TOOL, &[]).expect("unpack Prometheus").join("usr/bin/prometheus");
    node.add_image("prometheus", server, &["bin/prometheus"]);
    node.add_image(
        "reloader",
        build("prometheus-config-reloader"),
        &["bin/prometheus-config-reloader"],
    );
    let operator = build("operator");
    let stage = Stage::on(node).await?;

    let crds = go_source(TOOL, MODULE).join("example/prometheus-operator-crd");
    for plural in ["prometheuses", "prometheusrules", "servicemonitors", "podmonitors", "probes"] {
        let file = crds.join(format!("monitoring.coreos.com_{plural}.yaml"));
        stage
            .admin
            .run(&["create", "--validate=false", "-f", &file.to_string_lossy()], "")
            .expect_ok();
    }
    stage.admin.kubectl("wait --for=condition=Established crd --all").expect_ok();

    grant(&stage.sandbox, TOOL, "cluster-admin");
    let kubeconfig = stage.sandbox.user(TOOL, &[]).expect("a kubeconfig");
    let log =
        File::create(stage.sandbox.dir().join("logs/prometheus.log")).expect("create the log");
    let mut command = stage.sandbox.command(operator, &kubeconfig);
    command.args([
        "--web.listen-address=127.0.0.1:0",
        "--prometheus-config-reloader=reloader:sandbox",
    ]);
    // The node cannot limit memory.
    command.args(["--config-reloader-cpu-limit=0", "--config-reloader-memory-limit=0"]).stdout(log);
    let operator = command.spawn().expect("start prometheus-operator");

    let ledger = File::create(stage.sandbox.dir().join("ledger/acme")).expect("create the ledger");
    let client = stage.sandbox.client_for(&kubeconfig).await.expect("a client");
    Some((stage, Prometheus { operator, client: tokio::spawn(write(client, ledger)) }))
}

/// Sends a sample every second, and records those that are acknowledged.
async fn write(client: kube::Client, mut ledger: File) {
    for number in 0..u32::MAX {
        let request = http::Request::post(format!("{API}/write"))
            .body(remote_write(number))
            .expect("a request");
        if let Ok(Ok(_)) =
            tokio::time::timeout(Duration::from_secs(5), client.request_text(request)).await
        {
            writeln!(ledger, "{number}").expect("write the ledger");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Encodes one sample of the series `orders` as Protobuf, in a Snappy block with a single literal.
fn remote_write(value: u32) -> Vec<u8> {
    let field = |number: u8, bytes: &[u8]| [&[number << 3 | 2, bytes.len() as u8], bytes].concat();
    let now = chrono::Utc::now().timestamp_millis();
    let time =
        Vec::from_iter((0..7).map(|at| (now >> (7 * at)) as u8 & 127 | u8::from(at < 6) << 7));

    let sample = [&[9][..], &f64::from(value).to_le_bytes(), &[16], &time].concat();
    let label = [field(1, b"__name__"), field(2, b"orders")].concat();
    let message = field(1, &[field(1, &label), field(2, &sample)].concat());
    let length = message.len() as u8;
    [vec![length, (length - 1) << 2], message].concat()
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        self.client.abort();
        _ = self.operator.kill();
        _ = self.operator.wait();
    }
}

impl Program for Prometheus {
    const KINDS: &str = "prometheuses";
    const STATEFUL_SET: &str = "prometheus-db";
    const REPLICAS: usize = 1;

    fn manifests(&self) -> String {
        include_str!("prometheus.yaml").to_owned()
    }

    fn stored(&self, stage: &Stage) -> Option<Rows> {
        let answer = stage.admin.kubectl(&format!("get --raw {API}/query?query=orders%5B3h%5D"));
        let answer: Value = answer.out.parse().ok()?;
        Some(
            elements(&answer["data"]["result"][0]["values"])
                .iter()
                .map(|it| text(&it[1]).to_owned())
                .collect(),
        )
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn prometheus_keeps_every_sample_under_its_operator() {
    let Some((ref stage, program)) = start().await else { return };
    install_chart(stage).await;
    let tenant = Tenant::create(stage, program);

    tenant.is_hit_by_a_script(true);
    tenant.is_rolled_back(&["StatefulSet/acme/prometheus-db"]);
    tenant.is_held();
    tenant.is_scaled_to_zero();
    tenant.is_deleted();
    tenant.is_recreated_by_a_sync(&[]);
    tenant.gets_a_wrong_image(|| ());
    tenant.is_scaled_and_restarted();

    let declared =
        json!([{"group": "monitoring.coreos.com", "kind": "Prometheus", "replicated": true}]);
    stage
        .patch("deletionpolicy/default", &json!({"spec": {"statefulKinds": declared}}).to_string());
    let has_two = || {
        tenant.list("pods").iter().filter(|it| condition(it, "Ready").starts_with("True")).count()
            == 2
    };
    tenant.scale_to(2);
    patiently("a replica", has_two);
    tenant.raises_no_alarm("rebuild", || {
        tenant.kubectl("delete pvc/data-prometheus-db-1 pod/prometheus-db-1");
        patiently("the rebuilt replica", has_two);
        tenant.deploy();
    });
    tenant.is_inspected();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node-crashes"]
async fn prometheus_is_fenced_and_swapped_despite_crashes() {
    let Some((ref stage, program)) = start().await else { return };
    survives_crashes(stage, program).await;
}
