//! Starts a real node with Reprieve and the CloudNativePG operator.

use std::fs;

use reprieve::sandbox::RealNode;
use serde_json::{Value, json};

use crate::real_node::stage::{Stage, eventually};
use crate::tools::{go_program, go_source};

const MODULE: &str = "github.com/cloudnative-pg/cloudnative-pg";
const IMAGE: &str = "cnpg:sandbox";

impl Stage {
    pub(super) async fn with_cloudnative_pg() -> Option<Self> {
        let mut node = RealNode::default();
        crate::tools::prerequisites::real_node(&node)?;
        let manager = go_program("cloudnative-pg", &format!("{MODULE}/cmd/manager"), "");
        let paths = ["manager", "operator/manager_amd64"];
        node.add_image("cnpg", manager.expect("build CloudNativePG"), &paths);

        let stage = Self::on(node).await?;
        stage.admin.apply(&release().to_string()).expect_ok();
        stage.install(&[]).await;
        stage.sandbox.wait_for_journal().await.expect("the journal starts");

        let probe = json!({
            "apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "metadata": {"name": "probe"},
            "spec": {"instances": 1, "storage": {"size": "1Gi"}},
        });
        eventually("the webhooks of CloudNativePG", || {
            stage.admin.with_input("create --dry-run=server -f -", &probe.to_string()).ok
        });
        Some(stage)
    }
}

/// Returns the manifests of the pinned release, as a list.
fn release() -> Value {
    let source = go_source("cloudnative-pg", MODULE);
    let directory = source.to_string_lossy();
    let (_, version) = directory.rsplit_once("@v").expect("the directory names the version");
    let text = fs::read_to_string(source.join(format!("releases/cnpg-{version}.yaml")));

    let parse = |document| serde_saphyr::from_str::<Value>(document).expect("a manifest");
    let text = text.expect("read the release");
    let mut items: Vec<Value> = text.split("\n---\n").map(parse).collect();
    for deployment in items.iter_mut().filter(|item| item["kind"] == "Deployment") {
        adapt_to_node(&mut deployment["spec"]["template"]["spec"]["containers"][0]);
    }
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

/// The node can neither pull images nor limit memory. On a busy machine, the probes and the leader
/// election would restart the operator.
fn adapt_to_node(container: &mut Value) {
    let changes = json!({
        "image": IMAGE, "imagePullPolicy": "Never", "resources": null,
        "livenessProbe": null, "startupProbe": null,
        "readinessProbe": {"timeoutSeconds": 20, "periodSeconds": 2},
    });
    json_patch::merge(container, &changes);

    container["args"].as_array_mut().expect("arguments").retain(|arg| arg != "--leader-elect");
    for variable in container["env"].as_array_mut().expect("variables") {
        if variable["name"] == "OPERATOR_IMAGE_NAME" {
            variable["value"] = json!(IMAGE);
        }
    }
}
