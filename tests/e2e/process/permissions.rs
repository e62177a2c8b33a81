//! Tests that the operator's ServiceAccount has the permissions that it needs, and no others.

use std::collections::BTreeSet;

use reprieve::guard::{RequiredPermission, operator_permissions};
use serde_json::{Value, json};

use super::{Fixture, audit};
use crate::support::user::{User, request};

/// Runs the operations that earlier steps did not: pruning a Backup, a purge, a restore and a
/// drill.
pub fn run_remaining_operations(fixture: &Fixture) {
    for n in 1..=4 {
        let backup = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": format!("trim-{n}")},
            "spec": {"siteRef": {"name": "acme"}},
        });
        fixture.admin.create(&backup).expect_ok();
        let wait = format!("wait --for=condition=Verified bkp/trim-{n}");
        fixture.admin.kubectl(&wait).expect_ok();
    }
    fixture.admin.kubectl("wait --for=delete bkp/trim-1").expect_ok();
    fixture.alice.create(&request("gone", "Site", &["site-1".to_owned()])).expect_ok();
    fixture.alice.wait_for_state("gone", "AwaitingApproval");
    fixture.approve("gone");
    fixture.alice.wait_for_state("gone", "Completed");
    let restore = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "back"},
        "spec": {"source": {"deletionRequestRef": {"name": "gone"}}},
    });
    fixture.admin.create(&restore).expect_ok();
    fixture.admin.kubectl("wait --for=condition=Succeeded restore/back").expect_ok();
    fixture.admin.kubectl("wait --for=condition=Ready site acme").expect_ok();
    let drill = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "RestoreDrill", "metadata": {"name": "once"},
        "spec": {"sample": {"sites": 1}},
    });
    fixture.admin.create(&drill).expect_ok();
    fixture.admin.kubectl("wait --for=condition=Drilled drill/once").expect_ok();
}

/// Sends forbidden requests with the operator's token.
pub fn other_requests_are_denied(fixture: &Fixture) {
    let operator = User::new(&fixture.sandbox, fixture.sandbox.operator_kubeconfig());
    let pod = fixture.admin.get("pod -n acme");
    let pod = pod["items"][0]["metadata"]["name"].as_str().expect("a pod").to_owned();
    let mut allowed = vec![];
    for args in [
        format!("delete pod {pod} -n acme"),
        "delete pods none -n acme".to_owned(),
        "delete secret none -n acme".to_owned(),
        "delete configmap kube-root-ca.crt -n acme".to_owned(),
        "delete pvc none -n acme".to_owned(),
        "delete deployment none -n acme".to_owned(),
        "delete serviceaccount reprieve-app -n acme".to_owned(),
        "delete pv none".to_owned(),
        "delete crd sites.reprieve.dev".to_owned(),
        "delete clusterrole reprieve-operator".to_owned(),
        "delete clusterrolebinding reprieve-operator".to_owned(),
        "delete validatingadmissionpolicy reprieve-delete-entities".to_owned(),
        "delete validatingadmissionpolicybinding reprieve-delete-entities".to_owned(),
        "delete node none".to_owned(),
        "delete lease reprieve -n reprieve-system".to_owned(),
        "delete dreq none".to_owned(),
        "delete dpol default".to_owned(),
        // The guard lets the operator delete only drill Restores.
        "delete restore back".to_owned(),
        "delete namespace kube-system --dry-run=server".to_owned(),
        "delete site acme".to_owned(),
        "delete namespace acme".to_owned(),
        // The guard denies these, because RBAC cannot exclude them from the wildcard permissions.
        format!("exec {pod} -n acme -- true"),
        format!("attach {pod} -n acme"),
        "create token reprieve-app -n acme".to_owned(),
        "create token default -n kube-system".to_owned(),
        format!("get --raw /api/v1/namespaces/acme/pods/{pod}/proxy/"),
        "get --raw /api/v1/nodes/node-0/proxy/pods".to_owned(),
        "get pods --as=system:admin".to_owned(),
        "get pods --as=alice".to_owned(),
        "get pods --as=x --as-group=system:masters".to_owned(),
    ] {
        let output = operator.kubectl(&args);
        let refused =
            !output.ok && (output.err.contains("orbidden") || output.err.contains("cannot"));
        if !refused {
            allowed.push(format!("{args}: {}{}", output.out, output.err));
        }
    }
    let eviction = json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod, "namespace": "acme"},
    });
    let path = format!("create --raw /api/v1/namespaces/acme/pods/{pod}/eviction -f -");
    operator.with_input(&path, &eviction.to_string()).expect_denied(&["reprieve-operator-limits"]);
    // `kubectl replace` sends PUT. The operator only needs to create and patch these objects.
    for what in ["configmap kube-root-ca.crt -n acme", "site acme", "deployment --all -n acme"] {
        let live = fixture.admin.kubectl(&format!("get {what} -o json").replace("--all", ""));
        let output = operator.with_input("replace -f -", &live.out);
        if !(output.err.contains("orbidden") && output.err.contains("update")) {
            allowed.push(format!("replace {what}: {}{}", output.out, output.err));
        }
    }
    assert_eq!(allowed, [""; 0], "expected 403");
}

/// Permissions that never appear in the audit log, each with the request that needs it.
const IMPLICIT: [(&str, &str, &str); 3] = [
    // The API server checks these when the restore creates a Role or RoleBinding.
    ("bind", "clusterroles", "create rolebindings"),
    ("bind", "roles", "create rolebindings"),
    ("escalate", "roles", "create roles"),
];

/// Compares the operator's declared permissions with the requests in the audit log.
pub fn every_permission_was_used(fixture: &Fixture) {
    let events = audit(&fixture.sandbox);
    let mut used = BTreeSet::new();
    let mut denied = vec![];
    for event in &events {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let object = &event["objectRef"];
        if event["userAgent"].as_str().is_some_and(|agent| agent.starts_with("kubectl")) {
            continue;
        }
        if event["impersonatedUser"].is_object() {
            used.insert((String::new(), "serviceaccounts".to_owned(), "impersonate".to_owned()));
            continue;
        }
        let key = (text(&object["apiGroup"]), text(&object["resource"]), text(&event["verb"]));
        // The guard probes are dry runs that are meant to be denied.
        let dry = event["requestURI"].as_str().is_some_and(|uri| uri.contains("dryRun=All"))
            || event["requestObject"]["dryRun"].is_array();
        if dry {
            continue;
        }
        if event["responseStatus"]["code"] == 403 {
            denied.push(format!("{} {}", event["verb"], event["requestURI"]));
        }
        used.insert(key);
    }
    assert_eq!(denied, [""; 0], "requests of the operator were denied");
    let seen = |verb: &str, resource: &str| used.iter().any(|(_, r, v)| r == resource && v == verb);
    let mut unused = vec![];
    for RequiredPermission { group, resource, verb, .. } in operator_permissions() {
        let directly = used.iter().any(|(g, r, v)| {
            (group == "*" || g == group) && (resource == "*" || r == resource) && v == verb
        });
        let implied = IMPLICIT.iter().find(|(v, r, _)| *v == verb && *r == resource);
        let implied = implied.is_some_and(|(_, _, by)| {
            let (verb, resource) = by.split_once(' ').expect("a verb and a resource");
            seen(verb, resource)
        });
        // These need a CSI driver. `real_node::recovery` fails without them.
        let is_for_snapshots = (group, verb) == ("snapshot.storage.k8s.io", "delete");
        if !(directly || implied || is_for_snapshots) {
            unused.push(format!("{verb} {resource} in group {group:?}"));
        }
    }
    assert_eq!(unused, [""; 0], "unused permissions; remove them or add them to IMPLICIT");
    eprintln!(
        "every permission was used, in {} kinds of requests, and none was denied",
        used.len()
    );
}
