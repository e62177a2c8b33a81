//! Tests the hold on a real cluster (I7). A release reverts all of the hold's changes and keeps
//! what users changed in the meantime. No volume is deleted under any combination of reclaim policy
//! and persistentVolumeClaimRetentionPolicy.
//!
//! The results are checked against the live objects, read as an administrator. One unprotected
//! volume serves as a control: its deletion shows that the others could have been deleted too. All
//! steps share one cluster, because it takes seconds to start.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::support::cluster::TestCluster;
use crate::support::install::turn_off_bin;
use crate::support::user::{SITE, WAIT_TIMEOUT, condition, expect, expect_condition, sample};
use reprieve::kinds::names;
use reprieve::sandbox::proxy::{Call, Fault, Rule};
use serde_json::{Value, json};

/// Kinds whose user-managed fields are all compared.
const KINDS: &str = "deployments,statefulsets,daemonsets,cronjobs,replicasets,hpa,pvc,configmaps";

/// Returns the user-managed fields of the Site's objects by kind and name, without status or fields
/// that only the cluster writes. The archived form would not do, because it hides the hold's edits.
fn user_fields(stage: &TestCluster) -> BTreeMap<String, Value> {
    let all = stage.admin.get(&format!("{KINDS} -n acme"));
    let mut found: BTreeMap<String, Value> = BTreeMap::new();
    let items = all["items"].as_array().into_iter().flatten();
    let volumes = stage.admin.get("pv");
    for object in items.chain(volumes["items"].as_array().into_iter().flatten()) {
        let metadata = &object["metadata"];
        let mut annotations = metadata["annotations"].clone();
        if let Some(all) = annotations.as_object_mut() {
            all.retain(|key, _| !key.starts_with("deployment.kubernetes.io/"));
        }
        if annotations.as_object().is_some_and(serde_json::Map::is_empty) {
            annotations = Value::Null;
        }
        let key = format!("{}/{}", object["kind"].as_str().unwrap_or_default(), metadata["name"]);
        let mut spec = object["spec"].clone();
        if object["kind"] == "PersistentVolume" {
            // The volume binder records the PVC's resourceVersion.
            if let Some(reference) = spec["claimRef"].as_object_mut() {
                reference.remove("resourceVersion");
            }
        }
        let parts = json!({
            "uid": metadata["uid"], "labels": metadata["labels"], "annotations": annotations,
            "owners": metadata["ownerReferences"], "spec": spec, "data": object["data"],
        });
        found.insert(key, parts);
    }
    found
}

fn expect_user_fields(stage: &TestCluster, before: &BTreeMap<String, Value>, when: &str) {
    let started = Instant::now();
    loop {
        let now = user_fields(stage);
        let other = before.keys().chain(now.keys()).find(|key| before.get(*key) != now.get(*key));
        let Some(key) = other else { return };
        // Controllers need a moment to update PVC owners and to copy annotations.
        assert!(
            started.elapsed() < WAIT_TIMEOUT,
            "{when}: {key}: expected {:?}; seen: {:?}",
            before.get(key),
            now.get(key)
        );
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Every combination: reclaim policy, whenScaled, whenDeleted.
fn combinations() -> Vec<(String, &'static str, &'static str, &'static str)> {
    let mut all = vec![];
    for reclaim in ["Retain", "Delete"] {
        for scaled in ["Retain", "Delete"] {
            for deleted in ["Retain", "Delete"] {
                let letter = |word: &str| word[..1].to_lowercase();
                let name = format!("db-{}{}{}", letter(reclaim), letter(scaled), letter(deleted));
                all.push((name, reclaim, scaled, deleted));
            }
        }
    }
    all
}

fn volume(name: &str, namespace: &str, claim: &str, reclaim: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {
            "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
            "persistentVolumeReclaimPolicy": reclaim, "storageClassName": "manual",
            "hostPath": {"path": format!("/tmp/reprieve-no-such-disk-{name}")},
            "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": namespace, "name": claim},
        },
    })
}

fn claim_spec() -> Value {
    json!({
        "accessModes": ["ReadWriteOnce"], "storageClassName": "manual",
        "resources": {"requests": {"storage": "1Gi"}},
    })
}

fn workload(kind: &str, name: &str, mut spec: Value, volumes: Value) -> Value {
    let api_version = if kind == "CronJob" { "batch/v1" } else { "apps/v1" };
    let pod = json!({
        "terminationGracePeriodSeconds": 1, "volumes": volumes,
        "containers": [{"name": "c", "image": "registry.k8s.io/pause:3.10"}],
    });
    if kind == "CronJob" {
        let mut pod = pod;
        pod["restartPolicy"] = json!("Never");
        spec["schedule"] = json!("0 3 1 1 *");
        spec["jobTemplate"] = json!({"spec": {"template": {"spec": pod}}});
    } else {
        spec["selector"] = json!({"matchLabels": {"app": name}});
        spec["template"] = json!({"metadata": {"labels": {"app": name}}, "spec": pod});
    }
    json!({
        "apiVersion": api_version, "kind": kind,
        "metadata": {"name": name, "namespace": "acme"}, "spec": spec,
    })
}

fn build(stage: &TestCluster) {
    stage.admin.set_up(&sample(SITE, "acme", 1));
    stage.admin.kubectl("wait --for=condition=Ready site acme").expect_ok();
    let mut all = vec![
        workload(
            "Deployment",
            "web",
            json!({"replicas": 3}),
            json!([{"name": "tmp", "emptyDir": {}}]),
        ),
        workload("Deployment", "gitops", json!({"replicas": 2}), json!([])),
        workload("Deployment", "flux", json!({"replicas": 2}), json!([])),
        workload("Deployment", "off", json!({"replicas": 0}), json!([])),
        workload("Deployment", "auto", json!({"replicas": 2}), json!([])),
        workload("ReplicaSet", "free", json!({"replicas": 1}), json!([])),
        workload("DaemonSet", "agent", json!({}), json!([])),
        workload("CronJob", "nightly", json!({}), json!([])),
        workload("CronJob", "paused", json!({"suspend": true}), json!([])),
        json!({
            "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "auto", "namespace": "acme"},
            "spec": {
                "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "auto"},
                "minReplicas": 2, "maxReplicas": 4,
            },
        }),
    ];
    for (name, reclaim, scaled, deleted) in combinations() {
        for pod in 0..2 {
            let claim = format!("data-{name}-{pod}");
            all.push(volume(&format!("disk-{name}-{pod}"), "acme", &claim, reclaim));
        }
        let spec = json!({
            "replicas": 2, "serviceName": name, "podManagementPolicy": "Parallel",
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": scaled, "whenDeleted": deleted},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim_spec()}],
        });
        all.push(workload("StatefulSet", &name, spec, json!([])));
    }
    // A Deployment that a third-party operator manages. The ConfigMap stands in for its custom
    // resource.
    stage.admin.kubectl("create configmap ruler -n acme").expect_ok();
    let ruler = stage.admin.get("configmap ruler -n acme");
    let mut ruled = workload("Deployment", "ruled", json!({"replicas": 2}), json!([]));
    ruled["metadata"]["ownerReferences"] = json!([{
        "apiVersion": "v1", "kind": "ConfigMap", "name": "ruler",
        "uid": ruler["metadata"]["uid"], "controller": true,
    }]);
    all.push(ruled);
    // The control volume, which is outside the Site and not retained.
    all.push(volume("disk-control", "default", "control", "Delete"));
    all.push(json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "control", "namespace": "default"}, "spec": claim_spec(),
    }));
    let list = json!({"apiVersion": "v1", "kind": "List", "items": all});
    stage.admin.with_input("create -f -", &list.to_string()).expect_ok();
    stage.admin.wait_until("pv", "every volume bound", |all| {
        let items = all["items"].as_array().cloned().unwrap_or_default();
        items.len() == 17 && items.iter().all(|v| v["status"]["phase"] == "Bound")
    });
    stage.admin.wait_until(
        &format!("{KINDS} -n acme"),
        "ready workloads and the expected PVC owners",
        |all| {
            let items = all["items"].as_array().cloned().unwrap_or_default();
            let settled = |o: &Value| match o["kind"].as_str() {
                Some("PersistentVolumeClaim") => {
                    let name = o["metadata"]["name"].as_str().unwrap_or_default();
                    let owned = !o["metadata"]["ownerReferences"].is_null();
                    owned == name.trim_end_matches(|c: char| c.is_ascii_digit()).ends_with("d-")
                }
                Some("StatefulSet") => o["status"]["readyReplicas"] == 2,
                Some("Deployment") => {
                    o["status"]["readyReplicas"].as_i64().unwrap_or(0) == o["spec"]["replicas"]
                }
                _ => true,
            };
            items.iter().all(settled)
        },
    );
}

/// Asserts that every volume of the Site exists and is retained, whether or not it is bound.
fn expect_volumes_retained(stage: &TestCluster, when: &str) {
    let all = stage.admin.get("pv");
    let items = all["items"].as_array().cloned().unwrap_or_default();
    for (name, reclaim, _, _) in combinations() {
        for pod in 0..2 {
            let name = format!("disk-{name}-{pod}");
            let live = items.iter().find(|v| v["metadata"]["name"] == name.as_str());
            let live = live.unwrap_or_else(|| panic!("{when}: {name} was deleted"));
            let (metadata, spec) = (&live["metadata"], &live["spec"]);
            assert!(metadata["deletionTimestamp"].is_null(), "{when}: {name} is terminating");
            expect(&name, "Retain", &spec["persistentVolumeReclaimPolicy"], live);
            expect(&name, "acme", &metadata["labels"][names::LABEL_KEPT], live);
            let record = metadata["annotations"][names::ANNOTATION_FORMER].as_str();
            let record: Value = serde_json::from_str(record.unwrap_or("null")).expect("JSON");
            expect(&format!("{when}: record of {name}"), reclaim, &record["reclaimPolicy"], live);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hold_retains_volumes_and_release_reverts_every_change() {
    let Some(mut stage) = TestCluster::start().await else { return };
    // The bin would retain every volume, and hide whether the hold does.
    turn_off_bin(&stage.sandbox);
    // Inject conflicts, as if a controller wrote a status between the release of a workload and the
    // cleanup of its managedFields.
    let proxy = stage.sandbox.start_proxy().expect("a proxy");
    let disowns = |call: &Call| call.body["metadata"]["managedFields"].is_array();
    proxy.add(Rule::new(Fault::Answer(409)).resource("deployments").when(disowns).times(2));
    let kubeconfig = proxy.kubeconfig(&stage.sandbox.operator_kubeconfig()).expect("a kubeconfig");
    stage
        .operator
        .process_mut()
        .stop(crate::support::user::WAIT_TIMEOUT)
        .expect("the operator stops");
    stage.operator =
        stage.sandbox.start_operator_as(&kubeconfig, &[]).await.expect("the operator starts");
    let step = crate::support::user::steps();
    build(&stage);
    step("built");
    held_and_cancelled(&stage).await;
    assert_eq!(proxy.log().iter().filter(|call| call.fault.is_some()).count(), 2);
    step("held and cancelled");
    changes_during_the_hold(&stage);
    step("changed by users and GitOps during the hold");
    purged(&stage).await;
    step("purged");
    assert!(
        crate::support::audit::expect_invariants(&stage.sandbox) > 0,
        "expected a purge in the audit log"
    );
    stage.sandbox.stop().expect("the sandbox stops");
}

/// Whether the object is the Deployment that the ConfigMap `ruler` owns, or its ReplicaSet.
fn is_operator_managed(object: &Value) -> bool {
    object["metadata"]["name"].as_str().is_some_and(|name| name.starts_with("ruled"))
}

async fn held_and_cancelled(stage: &TestCluster) {
    let (before, snapshot) = (user_fields(stage), stage.snapshot("acme").await);
    let live = stage.hold("held", "Site", &["site-1"], 600);
    let entity = &live["status"]["plan"]["entities"][0];
    assert_eq!(entity["claims"], 16, "PVCs: {entity}");
    assert_eq!(entity["unprotected"], 0, "{entity}");
    let disks = entity["disks"].as_array().cloned().unwrap_or_default();
    assert!(
        disks.len() == 16 && disks.iter().all(|d| d["protection"] == "RetainedDisk"),
        "{entity}"
    );
    assert_eq!(entity["runsOn"], json!(["ConfigMap/acme/ruler", "DaemonSet/acme/agent"]));
    assert_eq!(entity["scratch"], json!(["Deployment/acme/web"]));
    let backup = entity["backup"]["name"].as_str().expect("a backup").to_owned();
    let backup = stage.admin.get(&format!("bkp {backup}"));
    let volumes = backup["status"]["volumes"].as_array().cloned().unwrap_or_default();
    let retained = |v: &Value| v["protection"] == "RetainedDisk";
    assert!(volumes.len() == 16 && volumes.iter().all(retained), "volumes: {volumes:?}");
    let site = stage.admin.get("site acme");
    expect("state", "PendingDeletion", &site["status"]["state"], &site);
    let end = &live["status"]["retention"]["endTime"];
    stage.admin.wait_until("site acme", "the end time of the retention window", |live| {
        live["status"]["deletion"]["retentionEndTime"] == *end
    });
    stage.admin.wait_until(&format!("{KINDS} -n acme"), "stopped workloads", |all| {
        let items = all["items"].as_array().cloned().unwrap_or_default();
        items.iter().filter(|o| !is_operator_managed(o)).all(|o| match o["kind"].as_str() {
            Some("Deployment" | "StatefulSet" | "ReplicaSet") => {
                o["spec"]["replicas"] == 0 && o["status"]["replicas"].as_i64().unwrap_or(0) == 0
            }
            Some("CronJob") => o["spec"]["suspend"] == true,
            _ => true,
        })
    });
    expect_volumes_retained(stage, "held");
    // The hold leaves this Deployment alone, because its operator would keep scaling it up.
    let ruled = stage.admin.get("deploy ruled -n acme");
    assert_eq!(ruled["spec"]["replicas"], 2, "ruled");
    stage.admin.kubectl("scale deploy ruled -n acme --replicas=3").expect_ok();
    stage.admin.wait_until("hpa auto -n acme", "scaling disabled", |live| {
        condition(live, "ScalingActive").starts_with("False ScalingDisabled")
    });
    stage
        .admin
        .kubectl("delete pv disk-db-drr-0 --wait=false")
        .expect_denied(&["reprieve-kept-volumes"]);
    // A prune would leave nothing for a cancellation to return.
    for pruned in ["deploy web", "pvc data-db-drr-0", "configmap ruler"] {
        let delete = format!("delete {pruned} -n acme --wait=false");
        stage.admin.kubectl(&delete).expect_denied(&["reprieve-hold", "DeletionRequest/held"]);
    }
    stage.admin.kubectl("delete pod -l app=agent -n acme --wait=false").expect_ok();
    // Give the garbage collector time to delete the PVCs after the Pods have terminated.
    std::thread::sleep(Duration::from_secs(8));
    let claims = stage.admin.get("pvc -n acme");
    assert_eq!(claims["items"].as_array().map_or(0, Vec::len), 16, "claims");
    expect_volumes_retained(stage, "after 8 s without Pods");
    let ruled = stage.admin.get("deploy ruled -n acme");
    assert_eq!(ruled["spec"]["replicas"], 3, "ruled, scaled by its operator");
    stage.admin.kubectl("scale deploy ruled -n acme --replicas=2").expect_ok();
    // The archived form hides the hold's edits.
    snapshot.expect_untouched(&stage.snapshot("acme").await, "held");

    let live = stage.cancel("held");
    expect_condition(&live, "Succeeded", &["False CancelledByUser", "1 Site back in service"]);
    expect_user_fields(stage, &before, "I7: cancelled");
    snapshot.expect_untouched(&stage.snapshot("acme").await, "I7: cancelled");
    let owned =
        stage.admin.kubectl("get deploy,sts,rs,cronjob -n acme -o yaml --show-managed-fields");
    assert!(!owned.expect_ok().contains(names::HOLD_MANAGER), "a field is still owned by the hold");
    stage.admin.wait_until("site acme", "Active", |live| live["status"]["state"] == "Active");
    stage.admin.kubectl("delete deploy web -n acme --dry-run=server").expect_ok();
}

fn changes_during_the_hold(stage: &TestCluster) {
    let before = user_fields(stage);
    stage.hold("contested", "Site", &["site-1"], 600);
    let replicas = |what: &str, n: i64| {
        stage.admin.wait_until(
            &format!("deploy {what} -n acme"),
            &format!("{n} replicas"),
            |live| live["spec"]["replicas"] == n,
        )
    };
    replicas("web", 0);
    // A user scales the Deployment once. The hold stops it again, and the release restores the new
    // count.
    stage.admin.kubectl("scale deploy web -n acme --replicas=5").expect_ok();
    replicas("web", 0);
    let patch = r#"{"spec":{"schedule":"0 4 1 1 *"}}"#;
    stage.admin.run(&["patch", "cronjob", "nightly", "-n", "acme", "-p", patch], "").expect_ok();
    // Argo CD and Flux force-apply repeatedly. The operator emits events and finally gives up.
    let managers = [("gitops", "argocd"), ("flux", "kustomize-controller")];
    for _ in 0..4 {
        for (name, manager) in managers {
            replicas(name, 0);
            let manifest = json!({
                "apiVersion": "apps/v1", "kind": "Deployment",
                "metadata": {"name": name, "namespace": "acme"}, "spec": {"replicas": 2},
            });
            let args =
                format!("apply --server-side --force-conflicts --field-manager={manager} -f -");
            stage.admin.with_input(&args, &manifest.to_string()).expect_ok();
        }
    }
    stage.admin.wait_until(
        "events.events.k8s.io -A",
        "the events for the last attempt and for giving up",
        |all| {
            let notes = all["items"].as_array().into_iter().flatten();
            let notes = notes.filter(|e| e["reason"] == "QuarantineContested");
            let notes: Vec<&str> = notes.filter_map(|e| e["note"].as_str()).collect();
            managers.iter().all(|(name, manager)| {
                let workload = format!("acme/{name} ");
                let has_event = |w: &str| {
                    notes
                        .iter()
                        .any(|n| n.contains(&workload) && n.contains(manager) && n.contains(w))
                };
                has_event("3 of 3") && has_event("giving up")
            })
        },
    );
    std::thread::sleep(Duration::from_secs(2));
    replicas("gitops", 2);
    replicas("flux", 2);
    // After the operator has given up, the release keeps a user's change instead of the original
    // value.
    stage.admin.kubectl("scale deploy gitops -n acme --replicas=7").expect_ok();

    stage.cancel("contested");
    stage.admin.wait_until("events.events.k8s.io -A", "the ChangedWhileHeld event", |all| {
        let mut notes = all["items"].as_array().into_iter().flatten();
        notes.any(|e| {
            let note = e["note"].as_str().unwrap_or_default();
            e["reason"] == "ChangedWhileHeld"
                && ["acme/gitops", "spec.replicas is 7", "was 2"]
                    .iter()
                    .all(|fact| note.contains(fact))
        })
    });
    let mut expected = before;
    expected.get_mut("Deployment/\"gitops\"").expect("gitops")["spec"]["replicas"] = json!(7);
    expected.get_mut("Deployment/\"web\"").expect("web")["spec"]["replicas"] = json!(5);
    let nightly = expected.get_mut("CronJob/\"nightly\"").expect("nightly");
    nightly["spec"]["schedule"] = json!("0 4 1 1 *");
    // Their ReplicaSets are scaled with them.
    for (app, n) in [("web", 5), ("gitops", 7)] {
        let live = stage.admin.wait_until("rs -n acme", &format!("{n} replicas"), |all| {
            let mut all = all["items"].as_array().into_iter().flatten();
            all.any(|rs| rs["metadata"]["labels"]["app"] == app && rs["spec"]["replicas"] == n)
        });
        let sets = live["items"].as_array().into_iter().flatten();
        for set in sets.filter(|rs| rs["metadata"]["labels"]["app"] == app) {
            let key = format!("ReplicaSet/{}", set["metadata"]["name"]);
            expected.get_mut(&key).expect("its ReplicaSet")["spec"]["replicas"] = json!(n);
        }
    }
    expect_user_fields(stage, &expected, "I7: after changes during the hold");
}

async fn purged(stage: &TestCluster) {
    let before = stage.admin.get("sts -n acme");
    let snapshot = stage.snapshot("acme").await;
    stage.hold("gone", "Site", &["site-1"], 10);
    let live = stage.alice.wait_for_state("gone", "Completed");
    expect_condition(&live, "Succeeded", &["True Purged", "1 Site"]);
    let status = &live["status"];
    assert_eq!((&status["wave"]["number"], &status["wave"]["purged"]), (&json!(1), &json!(1)));
    stage.admin.kubectl("get namespace acme").expect_error(&["(NotFound)"]);
    // The control volume is deleted with its PVC.
    stage.admin.kubectl("delete pvc control -n default").expect_ok();
    stage.admin.wait_until("pv", "the deletion of the control volume", |all| {
        let items = all["items"].as_array().cloned().unwrap_or_default();
        let live = items.iter().find(|v| v["metadata"]["name"] == "disk-control");
        live.is_none_or(|v| {
            v["status"]["phase"] == "Failed" || !v["metadata"]["deletionTimestamp"].is_null()
        })
    });
    expect_volumes_retained(stage, "purged");
    stage.restore("back", &json!({"deletionRequestRef": {"name": "gone"}}));
    let specs = |all: &Value| {
        let items = all["items"].as_array().cloned().unwrap_or_default();
        let spec = |o: &Value| (o["metadata"]["name"].to_string(), o["spec"].clone());
        items.iter().map(spec).collect::<BTreeMap<_, _>>()
    };
    let now = stage.admin.get("sts -n acme");
    // The restore uses the specs from before the hold.
    assert_eq!(specs(&before), specs(&now), "StatefulSets after the restore");
    snapshot.expect_equal(&stage.snapshot("acme").await, "restored");
    let applied =
        stage.admin.kubectl("get deploy,sts,cronjob -n acme -o yaml --show-managed-fields");
    assert!(!applied.expect_ok().contains(names::HOLD_MANAGER), "a field is owned by the hold");
    // Each volume is bound to its PVC again, and stays retained while a backup needs it.
    let all = stage.admin.wait_until("pv", "every volume bound", |all| {
        let mut items = all["items"].as_array().into_iter().flatten();
        items.all(|live| live["status"]["phase"] == "Bound")
    });
    expect_volumes_retained(stage, "restored");
    for volume in all["items"].as_array().into_iter().flatten() {
        let name = volume["metadata"]["name"].as_str().unwrap_or_default();
        if let Some(rest) = name.strip_prefix("disk-db-") {
            let claim = format!("data-db-{rest}");
            expect(name, &claim, &volume["spec"]["claimRef"]["name"], volume);
        }
    }
}
