//! Tests how the operator reports missing permissions, mismatched CRDs and unparsable objects.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::time::{Duration, Instant};

use reprieve::sandbox::{Operator, Process, process};
use serde_json::json;

use super::{Fixture, grant, metric, until_ready};
use crate::support::user::{REPRIEVE, WAIT_TIMEOUT, http};

/// An operator process that might not become ready. It is killed on drop.
struct StartingOperator {
    process: Process,
    listen: SocketAddr,
}

fn start(fixture: &Fixture, name: &str, kubeconfig: &Path) -> StartingOperator {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let listen = listener.local_addr().expect("an address");
    drop(listener);
    let args = [
        "run".to_owned(),
        "--allow-unencrypted".to_owned(),
        format!("--kubeconfig={}", kubeconfig.display()),
        format!("--store-url={}", fixture.sandbox.store_url()),
        format!("--listen={listen}"),
    ];
    let spec = process::Spec {
        name: name.to_owned(),
        program: REPRIEVE.into(),
        args: args.map(Into::into).to_vec(),
    };
    StartingOperator {
        process: spec.start(fixture.sandbox.dir()).expect("the operator starts"),
        listen,
    }
}

pub async fn reports_missing_permissions(fixture: &Fixture) {
    let nobody = fixture.sandbox.user("nobody", &[]).expect("a kubeconfig");
    let mut starting = start(fixture, "no-rights", &nobody);
    let command = "kubectl apply --server-side -f deploy/rbac/operator.yaml";
    let fragments = ["permissions", "get *, list *", command, "serviceaccount"];
    until_ready(starting.listen, 503, &fragments, WAIT_TIMEOUT);
    // The ClusterRole grants every permission except the one for the Lease.
    grant(&fixture.sandbox, "nobody", "reprieve-operator");
    let fragments = [" 1 ", "update leases.coordination.k8s.io/reprieve -n reprieve-system"];
    until_ready(starting.listen, 503, &fragments, WAIT_TIMEOUT);
    assert!(starting.process.is_running(), "the operator must keep running");
    fixture.admin.kubectl("delete clusterrolebinding reprieve-operator-nobody").expect_ok();
    starting.process.kill().expect("the operator is killed");

    // Use a token that the API server rejects.
    let operator = fixture.sandbox.operator_kubeconfig();
    let text = std::fs::read_to_string(&operator).expect("a kubeconfig");
    let forged = fixture.sandbox.dir().join("forged-kubeconfig");
    // Every JWT starts with these characters.
    let at = text.find("eyJ").expect("a token");
    let end = text[at..].find(|c: char| !(c.is_alphanumeric() || "._-".contains(c)));
    let token = &text[at..at + end.expect("text after the token")];
    std::fs::write(&forged, text.replace(token, "forged")).expect("a file");
    let starting = start(fixture, "forged", &forged);
    until_ready(starting.listen, 503, &["credentials", "token"], WAIT_TIMEOUT);
}

pub fn reports_mismatched_crds(fixture: &Fixture) {
    let crd = "crd/restores.reprieve.dev";
    let properties = "/spec/versions/0/schema/openAPIV3Schema/properties";
    let change = |patch: serde_json::Value| {
        fixture.admin.run(&["patch", crd, "--type=json", "-p", &patch.to_string()], "").expect_ok();
    };
    change(json!([
        {"op": "remove", "path": format!("{properties}/status/properties/sites")},
        {"op": "remove", "path": format!("{properties}/spec/properties/parallelism")},
    ]));
    let starting = start(fixture, "older-crds", &fixture.sandbox.operator_kubeconfig());
    let fragments = [
        "restores.reprieve.dev",
        "field .spec.parallelism, field .status.sites",
        "kubectl apply --server-side -f crds/",
    ];
    until_ready(starting.listen, 503, &fragments, WAIT_TIMEOUT);
    let crds = Path::new(env!("CARGO_MANIFEST_DIR")).join("crds/restores.yaml");
    let args = ["apply", "--server-side", "--force-conflicts", "-f", &crds.display().to_string()];
    fixture.admin.run(&args, "").expect_ok();
    until_ready(starting.listen, 200, &["ok"], WAIT_TIMEOUT);
    drop(starting);
    // The killed operator still holds the Lease. Delete it, so that the next one does not wait.
    fixture.admin.kubectl("delete lease reprieve -n reprieve-system").expect_ok();

    // An additional field in a newer CRD is logged, but does not block startup.
    let extra_field = format!("{properties}/spec/properties/colour");
    change(json!([{"op": "add", "path": extra_field, "value": {"type": "string"}}]));
    let starting = start(fixture, "newer-crds", &fixture.sandbox.operator_kubeconfig());
    until_ready(starting.listen, 200, &["ok"], WAIT_TIMEOUT);
    let log = starting.process.log_tail(20);
    assert!(log.contains("newer") && log.contains(".spec.colour"), "{log}");
    drop(starting);
    change(json!([{"op": "remove", "path": extra_field}]));
    fixture.admin.kubectl("delete lease reprieve -n reprieve-system").expect_ok();
}

pub fn waits_for_the_guard(fixture: &Fixture) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/admission/reprieve-freeze.yaml");
    fixture.admin.kubectl("delete validatingadmissionpolicybinding reprieve-freeze").expect_ok();
    let starting = start(fixture, "no-guard", &fixture.sandbox.operator_kubeconfig());
    until_ready(starting.listen, 503, &["guard is not enforced", "reprieve-freeze"], WAIT_TIMEOUT);

    fixture.admin.kubectl(&format!("apply --server-side -f {}", file.display())).expect_ok();
    until_ready(starting.listen, 200, &["ok"], WAIT_TIMEOUT);
    drop(starting);
    fixture.admin.kubectl("delete lease reprieve -n reprieve-system").expect_ok();
}

/// Simulates a DeletionPolicy that was stored under another version of its CRD.
pub fn unparsable_object_does_not_block_others(fixture: &Fixture, operator: &Operator) {
    let crd = "crd/deletionpolicies.reprieve.dev";
    let path =
        "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/environment/enum";
    let remove = json!([{"op": "remove", "path": path}]).to_string();
    fixture.admin.run(&["patch", crd, "--type=json", "-p", &remove], "").expect_ok();
    let policy = |name: &str, environment: &str| {
        json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionPolicy",
            "metadata": {"name": name}, "spec": {"environment": environment},
        })
    };
    // The CRD change takes effect within about a second.
    let started = Instant::now();
    while !fixture.admin.create(&policy("odd", "Staging")).ok {
        assert!(
            started.elapsed() < WAIT_TIMEOUT,
            "the API server must accept the unknown environment"
        );
        std::thread::sleep(Duration::from_millis(200));
    }
    let started = Instant::now();
    let name = r#"reprieve_unparsable_objects{room="policy"}"#;
    while metric(operator, name) != Some(1.0) {
        let text = http(operator.listen(), "/metrics");
        assert!(started.elapsed() < WAIT_TIMEOUT, "expected {name} 1; seen: {text:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
    let events = "events --field-selector=involvedObject.name=odd";
    let recorded = fixture.admin.wait_until(events, "an event", |list| {
        list["items"].as_array().is_some_and(|items| !items.is_empty())
    });
    let event = &recorded["items"][0];
    assert_eq!((&event["reason"], &event["type"]), (&json!("Unparsable"), &json!("Warning")));
    let message = event["message"].as_str().unwrap_or_default();
    assert!(message.contains("parse") && message.contains("Staging"), "{event}");
    // Other policies are still reconciled.
    fixture.admin.create(&policy("even", "Production")).expect_ok();
    fixture.admin.kubectl("wait --for=condition=Ready dpol even").expect_ok();

    fixture.admin.kubectl("delete dpol odd even").expect_ok();
    let crds = Path::new(env!("CARGO_MANIFEST_DIR")).join("crds/deletionpolicies.yaml");
    let args = ["apply", "--server-side", "--force-conflicts", "-f", &crds.display().to_string()];
    fixture.admin.run(&args, "").expect_ok();
    let started = Instant::now();
    while metric(operator, name) != Some(0.0) {
        assert!(started.elapsed() < WAIT_TIMEOUT, "expected {name} 0 after deleting the policy");
        std::thread::sleep(Duration::from_millis(100));
    }
}
