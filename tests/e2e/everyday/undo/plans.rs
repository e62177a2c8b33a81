//! A plan lists every write, finds what would refuse it, and is all that a confirmed recovery does.

use serde_json::{Value, json};

use super::undo_from_now;
use crate::everyday::Office;
use crate::restore::new_cluster::{back_up, ended, restore};
use crate::support::checks::{elements, text};
use crate::support::doc_commands::{Block, Shell};
use crate::support::user::expect_condition;

const APPLICATIONS: &str = "
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: applications.argoproj.io},
 spec: {group: argoproj.io, scope: Namespaced, names: {kind: Application, plural: applications},
  versions: [{name: v1alpha1, served: true, storage: true,
   schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}";

const SYNCED: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: argocd}}
---
{apiVersion: argoproj.io/v1alpha1, kind: Application,
 metadata: {name: acme, namespace: argocd, finalizers: [resources-finalizer.argocd.argoproj.io]}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: synced, namespace: acme,
 annotations: {argocd.argoproj.io/tracking-id: 'acme:/ConfigMap:acme/synced'}}}";

/// The selector of a StatefulSet cannot be changed.
const LOGIN: &str = "
{apiVersion: v1, kind: ConfigMap, metadata: {name: login}, data: {layout: LAYOUT}}
---
{apiVersion: v1, kind: Service, metadata: {name: login}, spec: {selector: {layout: LAYOUT}, ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: login}
spec:
  serviceName: login
  selector: {matchLabels: {layout: LAYOUT}}
  template:
    metadata: {labels: {layout: LAYOUT}}
    spec: {containers: [{name: main, image: login, envFrom: [{configMapRef: {name: login}}]}]}";

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_has_all_that_a_run_writes_and_all_that_stops_it() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.admin.set_up(APPLICATIONS);
    office.kubectl("wait --for=condition=Established crd/applications.argoproj.io");
    office.admin.set_up(SYNCED);
    office.set("gone", "saved");
    office.set("retired", "saved");
    back_up(&office.admin, "good", "acme");

    // Somebody deletes another object while the plan is being reviewed.
    office.kubectl("delete configmap gone -n acme");
    let mut manifest = restore("confirmed", &json!({"sites": {"ids": ["site-1"]}}));
    let mut plan = office.json("oncall", "restore site site-1 --dry-run");
    manifest["spec"]["confirmPlan"] = plan["report"]["digest"].take();
    office.kubectl("delete configmap retired -n acme");
    office.user("oncall").create(&manifest).expect_ok();
    let expected = ["False", "ConfigMap", "retired"];
    expect_condition(&ended(&office.admin, "confirmed"), "Succeeded", &expected);
    assert!(!office.has("configmap retired -n acme") && !office.has("configmap gone -n acme"));

    // The Site's ServiceAccount removes what was added, and may not delete a quota.
    let id =
        office.entry_for(|| office.kubectl("create quota budget -n acme --hard=requests.cpu=2"));
    office.run(
        "oncall",
        &format!("undo {id} --remove-added --dry-run"),
        3,
        &["budget", "forbidden"],
    );

    office.kubectl("delete applications.argoproj.io acme -n argocd --wait=false");
    office.kubectl("delete configmap synced -n acme");
    office.run("oncall", "restore site site-1 --object=cm/synced --dry-run", 3, &["argocd/acme"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn settings_stay_with_an_immutable_workload_until_the_printed_command_has_run() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let deploy = |layout| {
        office.deploy("acme", "helm", &LOGIN.replace("LAYOUT", layout));
        office.kubectl("rollout status statefulset/login -n acme");
    };
    let layouts = || {
        let get = |kind: &str| office.admin.get(&format!("{kind} login -n acme"));
        json!([
            get("configmap")["data"]["layout"],
            get("service")["spec"]["selector"]["layout"],
            get("statefulset")["spec"]["selector"]["matchLabels"]["layout"],
        ])
    };
    let pod = || office.admin.get("pod login-0 -n acme")["metadata"]["uid"].take();
    deploy("old");
    office.wait_until_recorded();

    let undo = undo_from_now() + " --changes --revert";
    office.kubectl("delete statefulset login -n acme --cascade=foreground");
    deploy("new");
    let serving = pod();
    office.run("oncall", &format!("{undo} --yes"), 3, &["kubectl delete statefulset"]);
    assert_eq!((layouts(), pod()), (json!(["new", "new", "new"]), serving));

    let plan = office.json("oncall", &format!("{undo} --dry-run"));
    let has_command = |it: &&Value| it["command"].is_string();
    let refused = elements(&plan["undo"]["groups"]).iter().find(has_command).expect("a command");
    let programs = [("kubectl", format!("exec {} \"$@\"", office.sandbox.kubectl().display()))];
    let environment = [("KUBECONFIG", office.sandbox.admin_kubeconfig().display().to_string())];
    let directory = tempfile::tempdir().expect("a temporary directory");
    let [page, language, text] = ["the plan", "sh", text(&refused["command"])].map(str::to_owned);
    Shell::new(directory.path(), &programs, &environment).run(&[Block { page, language, text }]);

    office.run("oncall", &format!("{undo} --yes"), 0, &[]);
    assert_eq!(layouts(), json!(["old", "old", "old"]));
    assert_eq!(office.admin.get("statefulset login -n acme")["status"]["readyReplicas"], 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_plan_for_a_terminating_namespace_covers_the_data_of_its_pvcs() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    back_up(&office.admin, "good", "acme");
    let claim = office.admin.get("pvc -n acme")["items"][0].take();
    let name = text(&claim["metadata"]["name"]);
    let set_finalizers = |all: Value| {
        let patch = json!({"metadata": {"finalizers": all}});
        office.kubectl(&format!("patch pvc {name} -n acme --type=merge -p {patch}"));
    };
    set_finalizers(json!(["example.com/slow"]));
    office.kubectl("delete validatingadmissionpolicybinding -l app.kubernetes.io/part-of=reprieve");
    office.admin.wait_until("site acme", "no guard", |_| {
        office.admin.kubectl("delete namespace acme --wait=false").ok
    });
    office.admin.wait_until(&format!("pvc {name} -n acme"), "its deletion", |it| {
        it["metadata"]["deletionTimestamp"].is_string()
    });

    let mut manifest = restore("confirmed", &json!({"sites": {"ids": ["site-1"]}}));
    let mut plan = office.json("oncall", "restore site site-1 --dry-run");
    manifest["spec"]["confirmPlan"] = plan["report"]["digest"].take();
    office.user("oncall").create(&manifest).expect_ok();
    set_finalizers(json!([]));

    expect_condition(&ended(&office.admin, "confirmed"), "Succeeded", &["True"]);
    let restored = office.admin.get(&format!("pvc {name} -n acme"));
    assert_eq!(restored["spec"]["volumeName"], claim["spec"]["volumeName"]);
}
