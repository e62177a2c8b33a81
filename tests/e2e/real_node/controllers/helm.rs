//! A chart with a generated password is uninstalled, reinstalled and upgraded.

use std::fs;

use super::tenant::Tenant;
use crate::real_node::stage::Stage;
use crate::support::checks::elements;
use crate::tools::run_checked;

/// Keeps the password of an existing Secret, as most charts do. Its label changes with each revision.
const SECRET: &str = r#"
{{- $old := lookup "v1" "Secret" .Release.Namespace "db-app" }}
apiVersion: v1
kind: Secret
type: kubernetes.io/basic-auth
metadata:
  name: db-app
  labels: {revision: "{{ .Release.Revision }}"}
data:
  username: {{ b64enc "app" }}
  password: {{ dig "data" "password" (randAlphaNum 16 | b64enc) $old }}
"#;

fn helm(stage: &Stage, line: &str) {
    let mut helm = stage.sandbox.helm().expect("a real node");
    run_checked(helm.args(line.split(' ')).args(["-n", "acme"]).current_dir(stage.sandbox.dir()));
}

fn install_or_upgrade(stage: &Stage, manifests: &str) {
    let chart = stage.sandbox.dir().join("chart");
    fs::create_dir_all(chart.join("templates")).expect("create the chart");
    let manifests = manifests.replace("owner: app,", "owner: app, secret: {name: db-app},");
    for (file, text) in [
        ("Chart.yaml", "{apiVersion: v2, name: shop, version: 1.0.0}"),
        ("templates/secret.yaml", SECRET),
        ("templates/tenant.yaml", &manifests),
    ] {
        fs::write(chart.join(file), text).expect("write the chart");
    }
    helm(stage, "upgrade --install shop ./chart");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn a_reinstalled_release_gets_its_rows_and_its_password_back() {
    let Some(stage) = Stage::with_cloudnative_pg().await else { return };
    let tenant = Tenant::create(&stage, "acme", |manifests| install_or_upgrade(&stage, manifests));
    tenant.deploy();
    tenant.deploy();
    let password = || tenant.get("secret db-app")["data"]["password"].take();
    let first = password();

    let undo = tenant.undo_from_now();
    helm(&stage, "uninstall shop");
    tenant.wait_until("pvc", "none", |list| list["items"][0].is_null());
    tenant.deploy();
    tenant.wait_until_healthy();
    assert_ne!(password(), first);

    let undo = format!("{undo} --yes --revert");
    let output = tenant.reprieve(&undo, 0, &["Deployment/acme/client was restarted", "not merged"]);
    assert!(!output.contains("helm rollback"), "that would bring the new password back");
    let files = tenant.get("deployment files");
    let scaled_by = elements(&files["metadata"]["managedFields"])
        .iter()
        .filter(|entry| entry["fieldsV1"]["f:spec"]["f:replicas"].is_object());
    assert_eq!(scaled_by.map(|entry| &entry["manager"]).collect::<Vec<_>>(), ["helm"]);
    tenant.expect_recovered();
    assert_eq!(password(), first);
}
