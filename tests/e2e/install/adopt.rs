//! Tests `reprieve adopt` on namespaces that existed before their Sites.

use std::process::{Command, Output};

use reprieve::sandbox::Sandbox;
use serde_json::{Value, json};

use crate::support::user::{User, condition};

const BY_TENANT: &str =
    "-l tenant --site-label=tenant --id-from=example.com/id --tenant-from=example.com/customer";

fn adopt(sandbox: &Sandbox, args: &str) -> (Option<i32>, String) {
    let mut command = Command::new(super::REPRIEVE);
    command.arg("adopt").args(args.split_whitespace());
    let output = command.env("KUBECONFIG", sandbox.admin_kubeconfig()).output();
    let Output { status, stdout, stderr } = output.expect("the command starts");
    let text = [stdout, stderr].concat();
    (status.code(), String::from_utf8_lossy(&text).into_owned())
}

#[track_caller]
fn expect(seen: (Option<i32>, String), code: i32, fragments: &[&str]) {
    eprintln!("{}", seen.1);
    assert_eq!(seen.0, Some(code), "{}", seen.1);
    for fragment in fragments {
        assert!(seen.1.contains(fragment), "expected {fragment:?}; seen: {}", seen.1);
    }
}

/// Groups namespaces into Sites by a label. A namespace that two tenants share is skipped until the
/// other tenant's objects are removed.
pub fn existing_namespaces(sandbox: &Sandbox, admin: &User) {
    let namespace = |name: &str, tenant: &str, annotations: Value| {
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {
            "name": name, "labels": {"tenant": tenant}, "annotations": annotations,
        }})
    };
    let customer_annotations =
        |id: &str, customer: &str| json!({"example.com/id": id, "example.com/customer": customer});
    for object in [
        namespace("globex-web", "globex", customer_annotations("7001", "Globex\u{202e} Corp")),
        namespace("globex-jobs", "globex", json!({})),
        namespace("initech", "initech", customer_annotations("7002", "Initech")),
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "left-behind", "namespace": "initech", "labels": {"tenant": "hooli"}}}),
    ] {
        admin.create(&object).expect_ok();
    }
    expect(adopt(sandbox, "-l nobody=has"), 1, &["error: ", "https://", "nobody=has"]);
    expect(adopt(sandbox, "-l ((("), 1, &["error: ", "list", "namespaces"]);
    expect(
        adopt(sandbox, "-l tenant --schedule=nightly"),
        1,
        &["--schedule", "nightly", "5 fields"],
    );

    // Without --yes, the command only prints the plan.
    let row = "globex   7001   \"Globex\\u{202e} Corp\"   globex-jobs,globex-web";
    let [shared, other_tenant] = ["namespace initech", "hooli"];
    expect(adopt(sandbox, BY_TENANT), 1, &[row, shared, other_tenant, "--yes", "1 Site"]);
    expect(adopt(sandbox, &format!("{BY_TENANT} --as=nobody --yes")), 1, &["forbidden", "nobody"]);
    let (_, unscheduled) = adopt(sandbox, &format!("{BY_TENANT} --schedule=none -o yaml"));
    assert!(
        unscheduled.contains("kind: Site") && unscheduled.contains("schedule: none"),
        "{unscheduled}"
    );
    admin.kubectl("get site globex").expect_error(&["NotFound"]);
    let created = [row, shared, other_tenant, "site/globex created", "1 Site"];
    expect(adopt(sandbox, &format!("{BY_TENANT} --yes")), 1, &created);
    let ready = |site: &Value| condition(site, "Ready").starts_with("True");
    let site = admin.wait_until("site globex", "Ready", ready);
    assert_eq!(site["spec"]["tenant"]["name"], "Globex\u{202e} Corp");
    assert_eq!(site["spec"]["backup"]["schedule"], "@daily");

    admin.kubectl("delete namespace globex-jobs").expect_denied(&["DeletionRequest"]);

    // Applying the printed manifests has the same effect.
    admin.kubectl("delete configmap left-behind -n initech").expect_ok();
    let (code, manifests) = adopt(sandbox, &format!("{BY_TENANT} -o yaml"));
    assert_eq!(code, Some(0), "{manifests}");
    admin.apply(&manifests).expect_ok();
    admin.wait_until("site initech", "Ready", ready);
    // A second run finds both Sites and plans no new one.
    let rerun = adopt(sandbox, BY_TENANT);
    assert!(!rerun.1.contains("NAMESPACES"), "{}", rerun.1);
    expect(rerun, 0, &["2 Sites"]);

    for name in ["site globex", "site initech"] {
        admin.wait_until(name, "its first backup", |site| site["status"]["lastBackup"].is_object());
    }
}

/// The namespaces still have their labels, and the store has their backups.
pub fn after_a_reinstallation(sandbox: &Sandbox, admin: &User) {
    let before = admin.get("namespace globex-web")["metadata"]["uid"].take();
    let created = ["site/globex created", "site/initech created"];
    expect(adopt(sandbox, &format!("{BY_TENANT} --auto --yes")), 0, &created);

    admin.kubectl("wait --for=condition=Ready site/globex site/initech").expect_ok();
    admin.wait_until("site globex", "a backup", |site| site["status"]["lastBackup"].is_object());
    assert_eq!(admin.get("namespace globex-web")["metadata"]["uid"], before);
}
