//! Objects whose owner does not recreate them, and a repair in several steps.

use serde_json::json;

use crate::plugin::PluginUser;
use crate::restore::new_cluster::{back_up, ready};
use crate::support::cluster::TestCluster;
use crate::support::user::{SITE, grant, sample, steps};

const WIDGETS: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";

const OBJECTS: &str = "
{apiVersion: example.com/v1, kind: Widget, metadata: {name: one, namespace: acme}}
---
{apiVersion: v1, kind: Secret, metadata: {name: first, namespace: acme}, stringData: {key: good}}
---
{apiVersion: v1, kind: Secret, metadata: {name: second, namespace: acme}, stringData: {key: good}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: invoices, namespace: acme}
spec:
  suspend: true
  template: {spec: {restartPolicy: Never, containers: [{name: send, image: example.invalid/send}]}}
";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn an_owner_comes_back_with_what_it_owned_and_a_repair_keeps_its_source() {
    let step = steps();
    let Some(cluster) = TestCluster::start().await else { return };
    let admin = &cluster.admin;
    grant(&cluster.sandbox, "rita", "reprieve-restorer");
    let restorer = PluginUser(cluster.sandbox.user("rita", &[]).expect("a kubeconfig"));
    admin.set_up(WIDGETS);
    admin.set_up(&sample(SITE, "acme", 1));
    ready(admin, "site/acme");
    admin.set_up(OBJECTS);
    let uid = || admin.get("widget one -n acme")["metadata"]["uid"].take();
    let owner = json!({"apiVersion": "example.com/v1", "kind": "Widget", "name": "one", "uid": uid(), "controller": true});
    let metadata = json!({"name": "owned", "namespace": "acme", "ownerReferences": [owner]});
    for object in [
        json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": metadata, "revision": 7, "data": {"a": 1}}),
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": "1"}}),
    ] {
        admin.create(&object).expect_ok();
    }
    back_up(admin, "good", "acme");

    step("the loss of one kind holds the backup that has it");
    admin
        .kubectl(
            "delete -n acme widget/one controllerrevision/owned configmap/owned --ignore-not-found",
        )
        .expect_ok();
    restorer.expect_line("backup acme", 0, &[]);
    assert_eq!(admin.get("site acme")["status"]["heldBackups"][0]["name"], "good");

    step("--object also restores what the object owned");
    restorer.expect_line("restore site site-1 --object widget/one", 0, &[]);
    let revision = admin.get("controllerrevision owned -n acme");
    assert_eq!((&revision["revision"], &revision["data"]), (&json!(7), &json!({"a": 1})));
    for owned in [revision, admin.get("configmap owned -n acme")] {
        assert_eq!(owned["metadata"]["ownerReferences"][0]["uid"], uid());
    }

    step("the backup before the first revert does not hide the second damage");
    back_up(admin, "repaired", "acme");
    for name in ["first", "second"] {
        admin
            .kubectl(&format!(
                r#"patch secret {name} -n acme -p {{"stringData":{{"key":"oops"}}}}"#
            ))
            .expect_ok();
    }
    for name in ["first", "second"] {
        restorer.expect_line("diff acme", 0, &["Secret/acme/second"]);
        restorer.expect_line(
            &format!("restore site site-1 --object secret/{name} --revert"),
            0,
            &[],
        );
        assert_eq!(admin.get(&format!("secret {name} -n acme"))["data"]["key"], "Z29vZA==");
    }

    step("a named Job comes back");
    admin.kubectl("delete job invoices -n acme").expect_ok();
    restorer.expect_line("restore site site-1 --object job/invoices", 0, &["acme/invoices"]);
    assert_eq!(admin.get("job invoices -n acme")["spec"]["suspend"], true);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_restore_waits_for_pods_in_a_surviving_namespace_and_below_an_operator() {
    let Some(cluster) = TestCluster::start().await else { return };
    let admin = &cluster.admin;
    admin.set_up(WIDGETS);
    admin.set_up(&sample(SITE, "acme", 1));
    ready(admin, "site/acme");
    admin.set_up(OBJECTS);
    // The test acts as the operator of the Widget.
    let create_pod = || {
        let widget =
            admin.wait_until("widget one -n acme", "its creation", |live| live.is_object());
        let owner = json!({"apiVersion": "example.com/v1", "kind": "Widget", "name": "one", "uid": widget["metadata"]["uid"], "controller": true});
        let metadata = json!({"name": "one-0", "namespace": "acme", "ownerReferences": [owner]});
        let spec = json!({"containers": [{"name": "db", "image": "example.invalid/db"}]});
        admin
            .create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}))
            .expect_ok();
    };
    admin.kubectl("create deployment web -n acme --image=example.invalid/web").expect_ok();
    admin.kubectl("rollout status deployment web -n acme").expect_ok();
    create_pod();
    ready(admin, "pod/one-0 -n acme");
    back_up(admin, "good", "acme");
    for (kind, name) in [("Deployment", "web"), ("Widget", "one")] {
        admin.kubectl(&format!("delete {kind} {name} -n acme --cascade=foreground")).expect_ok();
        admin.kubectl("cordon -l !none").expect_ok();
        let spec = json!({"source": {"backupRefs": [{"name": "good"}]}});
        admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": name}, "spec": spec})).expect_ok();
        let cause = if kind == "Widget" {
            create_pod();
            "Pod/acme/one-0"
        } else {
            "Deployment.apps/acme/web"
        };
        let restore = format!("restore {name}");
        let waiting = admin
            .wait_until(&restore, "the wait", |live| live["status"].to_string().contains(cause));
        assert!(waiting["status"]["completionTime"].is_null(), "{waiting}");
        admin.kubectl("uncordon -l !none").expect_ok();
        admin.kubectl(&format!("wait --for=condition=Verified {restore}")).expect_ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn rollout_undo_gives_the_previous_release_after_a_restore() {
    let Some(cluster) = TestCluster::start().await else { return };
    let admin = &cluster.admin;
    admin.set_up(&sample(SITE, "acme", 1));
    ready(admin, "site/acme");
    let kinds = ["Deployment", "StatefulSet", "DaemonSet"];
    for (release, kind) in (1..=4).flat_map(|release| kinds.map(|kind| (release, kind))) {
        let (name, containers) =
            (kind.to_lowercase(), json!([{"name": "app", "image": format!("app:v{release}")}]));
        let template =
            json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": containers}});
        let spec = json!({"selector": {"matchLabels": {"app": name}}, "template": template});
        admin.set_up(&json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": "acme"}, "spec": spec}).to_string());
        admin.kubectl(&format!("rollout status {name}/{name} -n acme")).expect_ok();
    }
    back_up(admin, "good", "acme");
    admin.kubectl("delete deploy,sts,ds --all -n acme --cascade=foreground").expect_ok();
    PluginUser(cluster.sandbox.admin_kubeconfig()).expect_line("restore site site-1", 0, &[]);
    for name in kinds.map(str::to_lowercase) {
        admin.kubectl(&format!("rollout undo {name}/{name} -n acme")).expect_ok();
        assert_eq!(
            admin.get(&format!("{name} {name} -n acme"))["spec"]["template"]["spec"]["containers"]
                [0]["image"],
            "app:v3",
            "{name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_new_default_of_a_crd_is_no_change() {
    let Some(cluster) = TestCluster::start().await else { return };
    let (admin, plugin) = (&cluster.admin, PluginUser(cluster.sandbox.admin_kubeconfig()));
    let define = |weight: &str| {
        let item = format!(
            "{{type: object, properties: {{weight: {{type: integer, nullable: true{weight}}}}}}}"
        );
        let fields = format!(
            "{{list: {{type: array, items: {item}}}, map: {{type: object, additionalProperties: {item}}}}}"
        );
        admin.set_up(
            &WIDGETS.replace("{type: object}", &format!("{{type: object, properties: {fields}}}")),
        );
    };
    define("");
    admin.set_up(&sample(SITE, "acme", 1));
    ready(admin, "site/acme");
    let metadata = json!({"name": "one", "namespace": "acme"});
    admin.create(&json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata, "list": [{}, {"weight": null}], "map": {"a": {}}})).expect_ok();
    back_up(admin, "good", "acme");
    define(", default: 1");
    admin.wait_until("widget one -n acme", "the default", |it| it["map"]["a"]["weight"] == 1);
    let diff = plugin.expect_line("diff acme", 0, &[]);
    assert!(!diff.contains("Widget"), "{diff}");
    admin
        .kubectl(r#"patch widget one -n acme --type=merge -p {"list":[{"weight":9}]}"#)
        .expect_ok();
    plugin.expect_line("diff acme", 0, &["Widget"]);
    let reverted = plugin.expect_line("restore backup good --object widget/one --revert", 0, &[]);
    assert!(!reverted.contains("was kept"), "{reverted}");
    assert_eq!(admin.get("widget one -n acme")["list"], json!([{"weight": 1}, {"weight": null}]));
}
