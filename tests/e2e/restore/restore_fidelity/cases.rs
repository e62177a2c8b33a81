//! Cases that do not fit in a row file: a cluster that changed since the backup, live Sites and
//! purged Sites.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{TestCluster, back_up, create_site, delete_namespaces, restore, spec_for_sites};
use crate::support::cluster::new_sandbox;
use crate::support::install::install;
use crate::support::user::{USERS, User, condition, expect, expect_condition, request};
use serde_json::{Value, json};

pub fn all(stage: &TestCluster, step: &dyn Fn(&str)) {
    backup_ignores_the_metrics_api(stage);
    step("backup while the metrics server is down");
    restores_into_a_changed_cluster(stage);
    step("restore into a changed cluster");
    restores_unusual_statuses(stage);
    step("large, rejected and contested statuses");
    restores_only_missing_objects(stage);
    step("single objects of a live Site");
    recovers_a_volume_replaced_by_gitops(stage);
    step("namespace recreated with an empty volume");
    purged_site_requires_include_purged(stage);
    step("purged Site");
}

fn create_ready_site(stage: &TestCluster, name: &str) {
    create_site(stage, name);
    stage.admin.kubectl(&format!("wait --for=condition=Ready site/{name}")).expect_ok();
}

fn create_config_map(stage: &TestCluster, site: &str, name: &str) {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": site}, "data": {"a": "b"}});
    stage.admin.create(&map).expect_ok();
}

/// A backup succeeds without the metrics API. The APIService points to a missing Service.
fn backup_ignores_the_metrics_api(stage: &TestCluster) {
    create_ready_site(stage, "night");
    let group = "metrics.k8s.io";
    let service = json!({"name": "no-such-server", "namespace": "kube-system", "port": 443});
    let api = json!({
        "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": format!("v1beta1.{group}")},
        "spec": {"group": group, "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100,
            "insecureSkipTLSVerify": true, "service": service},
    });
    stage.admin.create(&api).expect_ok();
    let down = format!("wait --for=condition=Available=False apiservice/v1beta1.{group}");
    stage.admin.kubectl(&down).expect_ok();
    back_up(stage, &["night"], 1);
    stage.admin.kubectl(&format!("delete apiservice v1beta1.{group}")).expect_ok();
}

fn topic_crd(versions: &[(&str, bool)]) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let version = |(name, served): &(&str, bool)| json!({"name": name, "served": served, "storage": *name == versions[0].0, "schema": schema});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "topics.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"plural": "topics", "singular": "topic", "kind": "Topic"},
            "versions": versions.iter().map(version).collect::<Vec<_>>(),
        },
    })
}

/// Creates an admission policy that rejects new objects unless they satisfy `expression`.
fn add_rejecting_policy(stage: &TestCluster, name: &str, resource: &str, expression: &str) {
    let rules = json!([{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": [resource]}]);
    let api = "admissionregistration.k8s.io/v1";
    let metadata = json!({ "name": name });
    let spec = json!({
        "matchConstraints": {"resourceRules": rules},
        "validations": [{"expression": expression, "message": format!("not for you: {name}")}],
    });
    stage.admin.create(&json!({"apiVersion": api, "kind": "ValidatingAdmissionPolicy", "metadata": metadata, "spec": spec})).expect_ok();
    let binding = json!({"policyName": name, "validationActions": ["Deny"]});
    stage.admin.create(&json!({"apiVersion": api, "kind": "ValidatingAdmissionPolicyBinding", "metadata": metadata, "spec": binding})).expect_ok();
}

/// The namespace has a cluster-scoped owner and a label that a policy forbids, a kind is served in
/// a new version, and one object is rejected.
fn restores_into_a_changed_cluster(stage: &TestCluster) {
    let admin = &stage.admin;
    admin.create(&topic_crd(&[("v1beta1", true)])).expect_ok();
    admin.kubectl("wait --for=condition=Established crd/topics.example.com").expect_ok();
    create_ready_site(stage, "moved");
    admin.kubectl("create clusterrole harbour --verb=get --resource=pods").expect_ok();
    let uid = admin.get("clusterrole harbour")["metadata"]["uid"].clone();
    let owner = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "name": "harbour", "uid": uid});
    let patch = json!({"metadata": {"ownerReferences": [owner], "labels": {"tree.example.com/depth": "1"}}});
    admin
        .run(&["patch", "namespace", "moved", "--type=merge", "-p", &patch.to_string()], "")
        .expect_ok();
    let topic = json!({"apiVersion": "example.com/v1beta1", "kind": "Topic", "metadata": {"name": "orders", "namespace": "moved"}, "spec": {"partitions": 12, "deletionPolicy": "Retain"}});
    admin.create(&topic).expect_ok();
    create_config_map(stage, "moved", "settings");
    create_config_map(stage, "moved", "refused");
    back_up(stage, &["moved"], 1);

    let now = topic_crd(&[("v1", true), ("v1beta1", false)]).to_string();
    admin.with_input("apply --server-side --force-conflicts -f -", &now).expect_ok();
    add_rejecting_policy(
        stage,
        "depth",
        "namespaces",
        "!has(object.metadata.labels) || !object.metadata.labels.exists(key, key == 'tree.example.com/depth')",
    );
    add_rejecting_policy(stage, "poison", "configmaps", "object.metadata.name != 'refused'");
    delete_namespaces(stage, &["moved"]);
    let live = restore(stage, "moved", spec_for_sites(&["moved"]));
    // One failed object does not stop the Site, but the Restore reports it.
    expect_condition(
        &live,
        "Succeeded",
        &["False PartiallyFailed", "spec.exclude", "not for you: poison"],
    );
    let failures = live["status"]["failures"].as_array().cloned().unwrap_or_default();
    assert_eq!(failures.len(), 1, "{failures:#?}");
    expect("object", "v1 ConfigMap moved/refused", &failures[0]["object"], &live);
    let notices = live["status"]["notices"].to_string();
    assert!(notices.contains("tree.example.com/depth"), "{notices}");
    admin.wait_until("site moved", "state Active", |live| live["status"]["state"] == "Active");
    let namespace = admin.get("namespace moved");
    assert_eq!(namespace["metadata"]["ownerReferences"][0]["uid"], uid, "{namespace}");
    let topic =
        "get topics.v1.example.com orders -n moved -o jsonpath={.apiVersion}/{.spec.partitions}";
    assert_eq!(admin.kubectl(topic).expect_ok(), "example.com/v1/12");

    // After the fix, another Restore creates only the missing object.
    for kind in ["validatingadmissionpolicybinding", "validatingadmissionpolicy"] {
        admin.kubectl(&format!("delete {kind} depth poison")).expect_ok();
    }
    std::thread::sleep(std::time::Duration::from_secs(2));
    let before = admin.get("configmap settings -n moved")["metadata"]["resourceVersion"].clone();
    let live = restore(stage, "moved-2", spec_for_sites(&["moved"]));
    expect_condition(&live, "Succeeded", &["True Verified"]);
    admin.kubectl("get configmap refused -n moved").expect_ok();
    let now = admin.get("configmap settings -n moved")["metadata"]["resourceVersion"].clone();
    assert_eq!(before, now, "an existing object was modified");
}

/// Covers a 500 KB status, an object that a stricter schema rejects, and a controller that
/// overwrites the restored status.
fn restores_unusual_statuses(stage: &TestCluster) {
    let admin = &stage.admin;
    let definition = |sizes: &str| {
        let any = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let spec =
            json!({"type": "object", "properties": {"size": {"type": "string", "pattern": sizes}}});
        let schema = json!({"type": "object", "properties": {"spec": spec, "status": any}});
        let version = json!({"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": {"openAPIV3Schema": schema}});
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "parts.example.com"},
            "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "parts", "singular": "part", "kind": "Part"}, "versions": [version]},
        })
        .to_string()
    };
    admin.with_input("apply --server-side -f -", &definition("^[a-z]+$")).expect_ok();
    admin.kubectl("wait --for=condition=Established crd/parts.example.com").expect_ok();
    create_ready_site(stage, "odd");
    let log = "line\n".repeat(100_000);
    for (name, size, status) in [
        ("large", "small", json!({ "log": log })),
        ("strict", "huge", json!({"phase": "Done"})),
        ("fought", "small", json!({"phase": "Done"})),
    ] {
        let metadata = json!({"name": name, "namespace": "odd"});
        let mut object = json!({"apiVersion": "example.com/v1", "kind": "Part", "metadata": metadata, "spec": {"size": size}});
        admin.create(&object).expect_ok();
        object["status"] = status;
        admin.with_input("replace --subresource=status -f -", &object.to_string()).expect_ok();
    }
    back_up(stage, &["odd"], 1);
    admin.with_input("apply --server-side -f -", &definition("^small$")).expect_ok();
    delete_namespaces(stage, &["odd"]);
    let mut spec = spec_for_sites(&["odd"]);
    spec["exclude"] = json!([{"kind": "Secret", "name": "no-such"}]);
    let ended = AtomicBool::new(false);
    let live = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !ended.load(Ordering::Relaxed) {
                let patch = r#"--type=merge -p {"status":{"phase":"New"}}"#;
                admin.kubectl(&format!("patch part fought -n odd --subresource=status {patch}"));
            }
        });
        let live = restore(stage, "odd", spec);
        ended.store(true, Ordering::Relaxed);
        live
    });
    expect_condition(&live, "Succeeded", &["False PartiallyFailed", "spec.exclude"]);
    let failures = live["status"]["failures"].as_array().cloned().unwrap_or_default();
    assert_eq!(failures.len(), 1, "{failures:#?}");
    assert!(failures[0].to_string().contains("spec.size"), "{failures:#?}");
    assert!(live["status"]["notices"].to_string().contains("no-such"), "{live}");
    let large = admin.get("part large -n odd");
    assert!(large["status"]["log"] == log, "the 500 KB status was not restored");
    admin.get("part fought -n odd");

    let mut nothing = spec_for_sites(&["odd"]);
    nothing["exclude"] = json!([{"namespace": "odd"}]);
    let live = restore(stage, "odd-nothing", nothing);
    expect_condition(&live, "Succeeded", &["False", "no objects", "spec.exclude"]);
}

/// Restores objects that GitOps pruned, and leaves a changed object alone.
fn restores_only_missing_objects(stage: &TestCluster) {
    let admin = &stage.admin;
    create_ready_site(stage, "pruned");
    for name in ["payment", "mail", "hours"] {
        create_config_map(stage, "pruned", name);
    }
    back_up(stage, &["pruned"], 1);
    let live = restore(stage, "nothing", spec_for_sites(&["pruned"]));
    expect_condition(&live, "Succeeded", &["False", "pruned-1"]);
    expect("reason", "SiteLives", &live["status"]["failures"][0]["reason"], &live);
    admin.kubectl("delete configmap payment mail -n pruned").expect_ok();
    let patch = r#"{"data":{"a":"changed"}}"#;
    admin
        .run(&["patch", "configmap", "hours", "-n", "pruned", "--type=merge", "-p", patch], "")
        .expect_ok();

    let mut one = spec_for_sites(&["pruned"]);
    one["include"] = json!([{"kind": "ConfigMap", "name": "mail"}]);
    let live = restore(stage, "one", one.clone());
    expect_condition(&live, "Succeeded", &["True Verified"]);
    let notices = live["status"]["notices"].as_array().cloned().unwrap_or_default();
    let is_restored =
        |n: &Value| n["reason"] == "Restored" && n["object"] == "v1 ConfigMap pruned/mail";
    assert!(notices.iter().any(is_restored), "{live}");
    admin.kubectl("get configmap mail -n pruned").expect_ok();
    admin.kubectl("get configmap payment -n pruned").expect_error(&["NotFound"]);
    assert!(condition(&admin.get("site pruned"), "Ready").starts_with("True"));
    one["include"] = json!([{"kind": "ConfigMap", "name": "no-such"}]);
    let live = restore(stage, "none", one);
    expect_condition(&live, "Succeeded", &["False", "spec.include", "no-such"]);

    let live = restore(stage, "rest", spec_for_sites(&["pruned"]));
    expect_condition(&live, "Succeeded", &["True Verified"]);
    admin.kubectl("get configmap payment -n pruned").expect_ok();
    let hours = admin.get("configmap hours -n pruned");
    expect("the changed value", "changed", &hours["data"]["a"], &hours);
    let state = admin.get("site pruned");
    assert!(condition(&state, "Ready").starts_with("True"), "{state}");
}

/// Creates a database with a volume, as GitOps would.
fn database(stage: &TestCluster, site: &str, volume_name: &str) {
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": volume_name},
        "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "by-hand",
            "persistentVolumeReclaimPolicy": "Retain", "hostPath": {"path": format!("/no-such-folder/{volume_name}")}},
    });
    let labels = json!({"app": "db"});
    let mounts = json!([{"name": "data", "mountPath": "/data"}]);
    let claim = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "by-hand", "resources": {"requests": {"storage": "1Gi"}}});
    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": site},
        "spec": {
            "serviceName": "db", "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {
                "terminationGracePeriodSeconds": 1,
                "containers": [{"name": "main", "image": "example.invalid/db:1", "volumeMounts": mounts}],
            }},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
        },
    });
    stage.admin.create(&volume).expect_ok();
    stage.admin.create(&set).expect_ok();
    create_config_map(stage, site, "settings");
    stage.admin.wait_for_claim(site, "data-db-0");
}

/// Extracts the command that starts with `begins`, up to the next backtick or delimiter.
fn suggested_command(message: &str, begins: &str) -> String {
    let at = message.find(begins).unwrap_or_else(|| panic!("no {begins:?} in {message}"));
    message[at..].split(['`', ',', ';', ')']).next().expect("a command").trim().to_owned()
}

/// GitOps recreates a deleted namespace with an empty volume before the restore. Following the
/// advice in the messages recovers the data.
fn recovers_a_volume_replaced_by_gitops(stage: &TestCluster) {
    let admin = &stage.admin;
    let run = |command: &str| {
        let command = command.strip_prefix("kubectl ").expect("a kubectl command");
        admin.kubectl(command).expect_ok();
    };
    let failure = |live: &Value| {
        let all = live["status"]["failures"].as_array().cloned().unwrap_or_default();
        let lines = all.iter().map(|f| format!("{}: {}", f["object"], f["message"]));
        lines.collect::<Vec<_>>().join("\n")
    };
    create_ready_site(stage, "early");
    database(stage, "early", "with-data");
    create_config_map(stage, "early", "not-in-git");
    back_up(stage, &["early"], 1);
    delete_namespaces(stage, &["early"]);
    admin.kubectl("wait --for=delete namespace/early").expect_ok();
    admin.kubectl("create namespace early").expect_ok();
    database(stage, "early", "empty");

    let live = restore(stage, "early-1", spec_for_sites(&["early"]));
    let messages = failure(&live);
    run(&suggested_command(&messages, "kubectl annotate namespace early"));
    std::thread::sleep(std::time::Duration::from_secs(3));
    let site = admin.get("site early");
    assert_eq!(site["status"]["state"], "Degraded", "state before the restore: {site}");

    let live = restore(stage, "early-2", spec_for_sites(&["early"]));
    let messages = failure(&live);
    let lines = ["early/data-db-0", "with-data", "empty"];
    assert!(lines.iter().all(|fact| messages.contains(fact)), "{messages}");
    admin.kubectl("get configmap not-in-git -n early").expect_ok();
    // The message advises deleting the PVC and the StatefulSet that uses it.
    admin.kubectl("delete statefulset db -n early").expect_ok();
    admin.kubectl("delete pvc data-db-0 -n early").expect_ok();

    let live = restore(stage, "early-3", spec_for_sites(&["early"]));
    expect_condition(&live, "Succeeded", &["True Verified"]);
    let claim = admin.get("pvc data-db-0 -n early");
    expect("disk", "with-data", &claim["spec"]["volumeName"], &claim);
    let site = admin.get("site early");
    expect("state", "Active", &site["status"]["state"], &site);
}

/// A Restore that remains in Git does not undo a purge.
fn purged_site_requires_include_purged(stage: &TestCluster) {
    create_ready_site(stage, "ended");
    create_config_map(stage, "ended", "customers");
    back_up(stage, &["ended"], 1);
    stage.alice.create(&request("contract", "Site", &["site-ended".to_owned()])).expect_ok();
    stage.alice.wait_for_state("contract", "AwaitingApproval");
    stage.bob.approve("contract", "bob").expect_ok();
    stage.carol.approve("contract", "carol").expect_ok();
    stage.alice.wait_for_state("contract", "Completed");
    let from_backup = json!({"source": {"backupRefs": [{"name": "ended-1"}]}});
    for (name, spec) in [("old", from_backup), ("older", spec_for_sites(&["ended"]))] {
        let live = restore(stage, name, spec);
        expect_condition(
            &live,
            "Succeeded",
            &["False", "DeletionRequest contract", "includePurged"],
        );
        expect("reason", "PurgedOnPurpose", &live["status"]["failures"][0]["reason"], &live);
        stage.admin.kubectl("get site ended").expect_error(&["NotFound"]);
    }
    let mut include_purged = spec_for_sites(&["ended"]);
    include_purged["includePurged"] = json!(true);
    let live = restore(stage, "meant", include_purged);
    expect_condition(&live, "Succeeded", &["True Verified"]);
    stage.admin.kubectl("get configmap customers -n ended").expect_ok();
}

/// On OpenShift, setting an object's owners requires permission to delete it, which the operator
/// lacks.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all restore"]
async fn restores_owners_with_owner_reference_enforcement() {
    let Some(sandbox) = new_sandbox().await else { return };
    install(&sandbox).await;
    let plugin = "--enable-admission-plugins=OwnerReferencesPermissionEnforcement";
    let strict = sandbox.start_api_server(&[plugin]).await.expect("the API server starts");
    let kubeconfig = strict.kubeconfig(&sandbox.operator_kubeconfig()).expect("a kubeconfig");
    let operator = sandbox.start_operator_as(&kubeconfig, &[]).await.expect("the operator starts");
    let [alice, bob, carol] = USERS.map(|(name, role)| User::with_role(&sandbox, name, role));
    let stage = TestCluster { admin: User::admin(&sandbox), alice, bob, carol, operator, sandbox };
    let admin = &stage.admin;
    create_ready_site(&stage, "acme");
    admin.kubectl("create deployment web -n acme --image=example.invalid/web:1").expect_ok();
    create_config_map(&stage, "acme", "generated");
    let uid = |what: &str| admin.get(what)["metadata"]["uid"].clone();
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": uid("deployment web -n acme"), "controller": true, "blockOwnerDeletion": true});
    let patch = json!({"metadata": {"ownerReferences": [owner]}}).to_string();
    admin
        .run(&["patch", "configmap", "generated", "-n", "acme", "--type=merge", "-p", &patch], "")
        .expect_ok();
    back_up(&stage, &["acme"], 1);
    delete_namespaces(&stage, &["acme"]);
    let live = restore(&stage, "back", spec_for_sites(&["acme"]));
    expect_condition(&live, "Succeeded", &["True Verified", "0 notices"]);
    let map = admin.get("configmap generated -n acme");
    let owner = &map["metadata"]["ownerReferences"][0];
    assert_eq!(owner["uid"], uid("deployment web -n acme"), "{map}");
    stage.sandbox.stop().expect("the sandbox stops");
}
