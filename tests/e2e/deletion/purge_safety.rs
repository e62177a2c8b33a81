//! Tests that a purge loses neither the backup nor data outside the cluster, and that a draft
//! changes nothing. The results are checked against the live objects and the files in the store.

use std::fs;

use reprieve::kinds::names;
use serde_json::{Value, json};

use crate::support::cluster::TestCluster;
use crate::support::user::{expect_condition, request};

const DATABASE: &str = "dbinstances orders -n cloud";
const BUCKET: &str = "buckets uploads -n cloud";
const ACK_POLICY: &str = "services.k8s.aws/deletion-policy";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_purge_keeps_backups_and_external_data() {
    let Some(stage) = TestCluster::start().await else { return };
    build(&stage);
    a_pruned_mark_requires_an_override(&stage);
    a_draft_is_confirmed_held_and_released(&stage);
    let before = stage.snapshot("lost").await;

    // Both purges run at the same time, to share the retention window.
    let held = stage.hold("lost", "Site", &["id-lost"], 15);
    let first = &held["status"]["plan"]["entities"][0]["backup"];
    let location = first["location"].as_str().expect("a location");
    fs::remove_file(stage.sandbox.store_dir().join(location)).expect("the archive exists");
    stage.hold("cloud", "Site", &["id-cloud"], 15);
    stage.admin.collect_garbage("configmap payment -n cloud");
    external_data_outlives_the_purge(&stage);

    let purged = stage.alice.wait_for_state("lost", "Completed");
    assert_ne!(purged["status"]["plan"]["entities"][0]["backup"]["name"], first["name"]);
    stage.restore("lost", &json!({"deletionRequestRef": {"name": "lost"}}));
    before.expect_equal(&stage.snapshot("lost").await, "restored from the new backup");
    drop(stage.operator);
    stage.sandbox.stop().expect("the sandbox stops");
}

fn build(stage: &TestCluster) {
    let open = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let closed = json!({"type": "object", "properties": {"spec": {"type": "object"}}});
    let kinds = [
        ("rds.services.k8s.aws", "DBInstance", "orders", "cloud", &open),
        ("s3.aws.m.upbound.io", "Bucket", "uploads", "cloud", &open),
        ("sqs.aws.m.upbound.io", "Queue", "jobs", "pruning", &closed),
    ];
    for name in ["cloud", "lost", "pruning"] {
        let site = json!({
            "apiVersion": names::API_VERSION, "kind": "Site", "metadata": {"name": name},
            "spec": {"id": format!("id-{name}"), "tenant": {"name": name}},
        });
        stage.admin.create(&site).expect_ok();
        stage.admin.kubectl(&format!("wait --for=condition=Ready site {name}")).expect_ok();
        stage
            .admin
            .kubectl(&format!("create configmap payment -n {name} --from-literal=a=b"))
            .expect_ok();
    }
    for (group, kind, name, namespace, schema) in kinds {
        let plural = format!("{}s", kind.to_lowercase());
        let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{group}")},
            "spec": {
                "group": group, "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
                "versions": [version],
            },
        });
        stage.admin.create(&definition).expect_ok();
        stage.admin.wait_until(&format!("{plural} -n {namespace}"), "a served kind", |list| {
            !list.is_null()
        });
        // The finalizer stands in for the controller, which reads the object when it is deleted.
        let object = json!({
            "apiVersion": format!("{group}/v1"), "kind": kind, "spec": {},
            "metadata": {"name": name, "namespace": namespace, "finalizers": ["example.com/cloud"]},
        });
        stage.admin.create(&object).expect_ok();
    }
}

fn is_retained(object: &Value) -> bool {
    object["metadata"]["annotations"][ACK_POLICY] == "retain"
        || object["spec"]["managementPolicies"]
            == json!(["Observe", "Create", "Update", "LateInitialize"])
}

fn a_pruned_mark_requires_an_override(stage: &TestCluster) {
    let refused = stage.request_deletion("pruning", "Site", &["id-pruning"], 10);
    expect_condition(&refused, "Succeeded", &["False OverrideRequired", "pruning/jobs"]);
    assert_eq!(refused["status"]["plan"]["entities"][0]["external"][0]["retainable"], false);
}

fn a_draft_is_confirmed_held_and_released(stage: &TestCluster) {
    let mut draft = request("abandoned", "Site", &["id-cloud".to_owned()]);
    draft["spec"]["draft"] = json!(true);
    draft["spec"]["retentionSeconds"] = json!(3600);
    // The older draft does not block the second one.
    for name in ["abandoned", "draft"] {
        draft["metadata"]["name"] = json!(name);
        stage.alice.create(&draft).expect_ok();
        let planned = stage.alice.wait_for_state(name, "AwaitingApproval");
        expect_condition(&planned, "Approved", &["False NotConfirmed"]);
        assert_eq!(planned["status"]["plan"]["entities"][0]["externalCount"], 2);
    }
    stage.bob.approve("draft", "bob").expect_denied(&[]);
    assert!(!is_retained(&stage.admin.get(DATABASE)), "a plan changes nothing");

    let confirm = r#"{"spec":{"draft":false}}"#;
    stage.alice.run(&["patch", "dreq", "draft", "--type=merge", "-p", confirm], "").expect_ok();
    stage.approve("draft");
    for object in [DATABASE, BUCKET] {
        stage.admin.wait_until(object, "marked", is_retained);
    }
    stage.alice.run(&["patch", "dreq", "abandoned", "--type=merge", "-p", confirm], "").expect_ok();
    expect_condition(
        &stage.alice.wait_for_state("abandoned", "Refused"),
        "Succeeded",
        &["InOtherRequest"],
    );

    stage.admin.kubectl(&format!("annotate {DATABASE} {ACK_POLICY}-")).expect_ok();
    stage.admin.wait_until(DATABASE, "marked as retained again", is_retained);
    stage.cancel("draft");
    for object in [DATABASE, BUCKET] {
        let live = stage.admin.get(object);
        assert!(!is_retained(&live), "{live}");
        assert!(live["metadata"]["annotations"][names::ANNOTATION_FORMER].is_null(), "{live}");
    }
    stage.admin.wait_until("site cloud", "Active", |live| live["status"]["state"] == "Active");
}

fn external_data_outlives_the_purge(stage: &TestCluster) {
    for object in [DATABASE, BUCKET] {
        let deleted = |live: &Value| !live["metadata"]["deletionTimestamp"].is_null();
        let live = stage.admin.wait_until(object, "deleted", deleted);
        assert!(is_retained(&live), "its controller would destroy the data: {live}");
        let finish = r#"--type=merge -p {"metadata":{"finalizers":null}}"#;
        stage.admin.kubectl(&format!("patch {object} {finish}")).expect_ok();
    }
    let purged = stage.alice.wait_for_state("cloud", "Completed");
    let entity = &purged["status"]["plan"]["entities"][0];
    let expected = json!([
        {"object": "Bucket.s3.aws.m.upbound.io/cloud/uploads", "retainable": true},
        {"object": "DBInstance.rds.services.k8s.aws/cloud/orders", "retainable": true},
    ]);
    assert_eq!(entity["external"], expected);
    let read = |path: &str| fs::read(stage.sandbox.store_dir().join(path)).expect(path);
    let uid = entity["uid"].as_str().expect("a UID");
    let ledger = read(&format!("ledger/purged/id-cloud/{uid}.json"));
    let ledger: Value = serde_json::from_slice(&ledger).expect("JSON");
    assert_eq!(ledger["document"]["external"], expected);

    for (field, has_pruned_object) in [("initialBackup", true), ("backup", false)] {
        let archive = read(entity[field]["location"].as_str().expect("a location"));
        let text = zstd::decode_all(archive.as_slice()).expect("an archive");
        let text = String::from_utf8(text).expect("text");
        assert_eq!(text.contains("ConfigMap/cloud/payment"), has_pruned_object, "{field}");
        // A restore uses the archived form, not the raw copy of the live object beside it.
        for line in text.lines() {
            let line: Value = serde_json::from_str(line).expect("JSON");
            assert!(!is_retained(&line["object"]["object"]), "{field} contains a mark: {line}");
        }
    }
}
