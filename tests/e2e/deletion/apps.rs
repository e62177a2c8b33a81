//! Tests the deletion of a single App (I1, I7). The purge deletes the App's objects by UID and
//! leaves the rest of the Site unchanged. The results are checked against the live objects and the
//! API server's audit log.
//!
//! All steps share one cluster, because it takes seconds to start.

use crate::support::cluster::TestCluster;
use crate::support::install::policy_without_bin;
use crate::support::user::{
    APP, SITE, Snapshot, all_steps, condition, expect, expect_condition, sample,
};
use kube::Api;
use kube::api::{Patch, PatchParams};
use reprieve::kinds::{App, names};
use reprieve::sandbox::{AuditRecord, audit};
use serde_json::{Value, json};

/// A second App in the Site, with a StatefulSet that deletes its PVCs when it is scaled or deleted.
fn wiki() -> Value {
    let pod = json!({
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "c", "image": "registry.k8s.io/pause:3.10"}],
    });
    let template = |app: &str| json!({"metadata": {"labels": {"app": app}}, "spec": pod});
    json!({
        "apiVersion": names::API_VERSION, "kind": "App",
        "metadata": {"name": "wiki", "namespace": "acme"},
        "spec": {"id": "app-wiki", "product": "wiki", "manifests": [
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "wiki"}, "data": {"a": "b"}},
            // Archives store the HorizontalPodAutoscaler in another API version, and omit Leases.
            {
                "apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "wiki"},
                "spec": {"maxReplicas": 5, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "wiki"}},
            },
            {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "wiki"}, "spec": {"holderIdentity": "x"}},
            {
                "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "wiki"},
                "spec": {"replicas": 2, "selector": {"matchLabels": {"app": "wiki"}}, "template": template("wiki")},
            },
            {
                "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "wiki-db"},
                "spec": {
                    "replicas": 2, "serviceName": "wiki-db",
                    "selector": {"matchLabels": {"app": "wiki-db"}}, "template": template("wiki-db"),
                    "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete", "whenDeleted": "Delete"},
                    "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {
                        "accessModes": ["ReadWriteOnce"], "storageClassName": "manual",
                        "resources": {"requests": {"storage": "1Gi"}},
                    }}],
                },
            },
        ]},
    })
}

fn build(stage: &TestCluster) {
    stage.admin.set_up(&sample(SITE, "acme", 1));
    stage.admin.kubectl("wait --for=condition=Ready site acme").expect_ok();
    let volume = |name: &str, claim: &str| {
        json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
            "spec": {
                "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
                "persistentVolumeReclaimPolicy": "Delete", "storageClassName": "manual",
                "hostPath": {"path": "/tmp/reprieve-no-such-disk-wiki"},
                "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": "acme", "name": claim},
            },
        })
    };
    stage.admin.create(&volume("disk-wiki", "data-wiki-db-0")).expect_ok();
    stage.admin.create(&volume("disk-wiki-1", "data-wiki-db-1")).expect_ok();
    stage.admin.create(&volume("disk-run", "data-run-0")).expect_ok();
    stage.admin.set_up(&sample(APP, "acme", 1));
    stage.admin.with_input("apply --server-side -f -", &wiki().to_string()).expect_ok();
    stage.admin.kubectl("wait --for=condition=Ready app --all -A").expect_ok();
    // This ConfigMap has the App's label, but the App did not create it.
    let foreign = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "foreign", "namespace": "acme", "labels": {(names::LABEL_APP): "wiki"}},
        "data": {"whose": "not the App's"},
    });
    stage.admin.create(&foreign).expect_ok();
    create_dependents(stage);
}

/// Creates what a third-party operator would create for one of the App's objects: a Secret, and a
/// StatefulSet whose PVC is deleted with it. Neither is in the App's manifests.
fn create_dependents(stage: &TestCluster) {
    let owner = stage.admin.get("configmap wiki -n acme");
    let metadata = json!({
        "name": "run", "namespace": "acme",
        "ownerReferences": [{
            "apiVersion": "v1", "kind": "ConfigMap", "name": "wiki", "controller": true,
            "uid": owner["metadata"]["uid"],
        }],
    });
    let wiki = wiki();
    let mut spec = wiki["spec"]["manifests"][4]["spec"].clone();
    spec["replicas"] = json!(1);
    spec["selector"]["matchLabels"]["app"] = json!("run");
    spec["template"]["metadata"]["labels"]["app"] = json!("run");
    let set =
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": spec});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"key": "a"}});
    stage.admin.create(&set).expect_ok();
    stage.admin.create(&secret).expect_ok();
    stage.admin.wait_until("pvc data-run-0 -n acme", "a bound PVC with an owner", |live| {
        live["status"]["phase"] == "Bound" && !live["metadata"]["ownerReferences"].is_null()
    });
}

fn until_replicas(stage: &TestCluster, deployment: &str, n: i64) {
    let what = format!("deploy {deployment} -n acme");
    stage.admin.wait_until(&what, &format!("{n} replicas"), |live| live["spec"]["replicas"] == n);
}

/// Keys of the objects that the purge of the App `wiki` deletes.
const PURGED: [&str; 5] = [
    "App.reprieve.dev/acme/wiki",
    "ConfigMap/acme/wiki",
    "Deployment.apps/acme/wiki",
    "HorizontalPodAutoscaler.autoscaling/acme/wiki",
    "StatefulSet.apps/acme/wiki-db",
];

/// Keys of the objects that the garbage collector then deletes.
const GARBAGE_COLLECTED: [&str; 3] =
    ["PersistentVolumeClaim/acme/data-run-0", "Secret/acme/run", "StatefulSet.apps/acme/run"];

#[tokio::test(flavor = "multi_thread")]
async fn deleting_an_app_leaves_the_rest_of_the_site() {
    let Some(stage) = TestCluster::start().await else { return };
    let step = crate::support::user::steps();
    build(&stage);
    step("built");
    let drift = if all_steps() { Some(change_scope(&stage).await) } else { None };
    step("scope changed under open requests");
    overlapping_requests_are_refused(&stage);
    step("one request at a time");
    held_and_cancelled(&stage).await;
    step("held and cancelled");
    let before = stage.snapshot("acme").await;
    purged(&stage).await;
    step("purged");
    restore_app(&stage, &before).await;
    step("restored");
    if let Some(drift) = drift {
        cancel_with_unreadable_backup(&stage).await;
        step("cancelled with an unreadable backup");
        check_changed_scope(&stage, &drift).await;
        step("objects added during the hold are kept");
    }
    assert!(
        crate::support::audit::expect_invariants(&stage.sandbox) > 0,
        "expected a purge in the audit log"
    );
    stage.sandbox.stop().expect("the sandbox stops");
}

/// The App `late` in the Site `grows`, with one ConfigMap for each name.
fn late_app(maps: &[&str]) -> String {
    let map = |name: &&str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "b"}});
    let manifests: Vec<Value> = maps.iter().map(map).collect();
    json!({
        "apiVersion": names::API_VERSION, "kind": "App",
        "metadata": {"name": "late", "namespace": "grows"},
        "spec": {"id": "app-late", "product": "late", "manifests": manifests},
    })
    .to_string()
}

/// Changes the scope under open requests. It adds a manifest while a plan awaits approval, another
/// while the App is held, and a namespace to a held Site. Returns the metadata of the ConfigMap
/// that the last manifest names.
async fn change_scope(stage: &TestCluster) -> Value {
    stage.admin.set_up(&sample(SITE, "grows", 8));
    stage.admin.set_up(&sample(SITE, "wide", 9));
    stage.admin.kubectl("wait --for=condition=Ready site grows wide").expect_ok();
    stage.admin.set_up(&late_app(&["one"]));
    // A user creates this ConfigMap, so it does not belong to the App.
    stage.admin.kubectl("create configmap three -n grows --from-literal=by=hand").expect_ok();
    stage.admin.kubectl("wait --for=condition=Ready app late -n grows").expect_ok();

    let before = stage.request_deletion("late", "App", &["app-late"], 10)["status"]["plan"].clone();
    assert_eq!(before["entities"][0]["applied"]["count"], 1, "{before}");
    stage.bob.approve("late", "bob").expect_ok();
    stage.alice.wait_until("dreq late", "one of two approvals", |live| {
        condition(live, "Approved").contains("1 of 2")
    });
    stage.admin.set_up(&late_app(&["one", "two"]));
    let live = stage.alice.wait_until("dreq late", "a new plan", |live| {
        live["status"]["plan"]["entities"][0]["applied"]["count"] == 2
    });
    assert_ne!(live["status"]["plan"]["digest"], before["digest"], "{}", live["status"]);
    assert!(
        live["status"]["approvals"].is_null(),
        "expected no valid approval: {}",
        live["status"]
    );
    expect("state", "AwaitingApproval", &live["status"]["state"], &live);
    let old_digest = before["digest"].as_str().expect("a digest");
    expect_condition(&live, "Approved", &["0 of 2", "bob", old_digest]);
    stage.approve("late");
    stage.admin.wait_until("app late -n grows", "held", |live| {
        live["status"]["state"] == "PendingDeletion"
    });
    stage.admin.set_up(&late_app(&["one", "two", "three"]));

    // A non-empty namespace that opts in to adoption.
    stage.admin.kubectl("create namespace wide-more").expect_ok();
    stage.admin.kubectl("annotate namespace wide-more reprieve.dev/adopt=wide").expect_ok();
    stage.admin.kubectl("create configmap precious -n wide-more --from-literal=a=b").expect_ok();
    let before = Snapshot::with_namespaces(&stage.sandbox, "wide", &["wide".to_owned()]).await;
    stage.hold("wide", "Site", &["site-9"], 600);
    let more = r#"{"spec":{"namespaces":["wide","wide-more"]}}"#;
    stage.admin.run(&["patch", "site", "wide", "--type=merge", "-p", more], "").expect_ok();
    let live = stage.alice.wait_for_state("wide", "Cancelled");
    let fragments = ["False PlanChanged", "Site wide", "wide, wide-more"];
    expect_condition(&live, "Succeeded", &fragments);
    assert_eq!(live["status"]["progress"]["purged"], 0, "{}", live["status"]);
    stage.admin.wait_until("site wide", "Active with both namespaces", |live| {
        let namespaces = live["status"]["namespaces"].as_array().map_or(0, Vec::len);
        live["status"]["state"] == "Active"
            && live["status"]["deletion"].is_null()
            && namespaces == 2
    });
    let now = Snapshot::with_namespaces(&stage.sandbox, "wide", &["wide".to_owned()]).await;
    let site = ["Site.reprieve.dev/wide"];
    before.without(&site).expect_untouched(&now.without(&site), "after adding a namespace");
    stage.admin.kubectl("get configmap precious -n wide-more").expect_ok();
    stage.admin.get("configmap three -n grows")["metadata"].clone()
}

/// The purge deleted the approved objects by UID, and left the object that was added to the
/// manifests later.
async fn check_changed_scope(stage: &TestCluster, added: &Value) {
    let live = stage.alice.wait_for_state("late", "Completed");
    assert_eq!(live["status"]["plan"]["entities"][0]["applied"]["count"], 2, "{}", live["status"]);
    for what in ["app late", "configmap one", "configmap two"] {
        stage.admin.kubectl(&format!("get {what} -n grows")).expect_error(&["(NotFound)"]);
    }
    let now = &stage.admin.get("configmap three -n grows")["metadata"];
    assert_eq!(now, added, "the ConfigMap that was added during the hold");
}

fn overlapping_requests_are_refused(stage: &TestCluster) {
    for (first, second) in [
        (("Site", "site-1"), ("App", "app-wiki")),
        (("App", "app-wiki"), ("Site", "site-1")),
        (("App", "app-wiki"), ("App", "app-wiki")),
    ] {
        let live = stage.request_deletion("one", first.0, &[first.1], 10);
        expect("state", "AwaitingApproval", &live["status"]["state"], &live);
        // The older request wins, and timestamps have a resolution of one second.
        std::thread::sleep(std::time::Duration::from_millis(1100));
        let live = stage.request_deletion("two", second.0, &[second.1], 10);
        expect("state", "Refused", &live["status"]["state"], &live);
        expect_condition(&live, "ScopeValid", &["InOtherRequest", "DeletionRequest one"]);
        stage.alice.kubectl("delete dreq one two").expect_ok();
    }
}

async fn held_and_cancelled(stage: &TestCluster) {
    let before = stage.snapshot("acme").await;
    let live = stage.request_deletion("held", "App", &["app-wiki"], 600);
    let entity = &live["status"]["plan"]["entities"][0];
    for (field, value) in [
        ("/kind", json!("App")),
        ("/name", json!("wiki")),
        ("/site/name", json!("acme")),
        ("/applied/count", json!(5)),
        ("/namespaces/0/name", json!("acme")),
        ("/disks/0/claim", json!("acme/data-run-0")),
        ("/disks/1/claim", json!("acme/data-wiki-db-0")),
    ] {
        assert_eq!(entity.pointer(field), Some(&value), "{field} of {entity}");
    }
    assert!(entity["runsOn"].is_null(), "a fence stops the dependent StatefulSet: {entity}");
    stage.approve("held");
    stage.admin.wait_until("app wiki -n acme", "held", |live| {
        live["status"]["state"] == "PendingDeletion"
            && !live["status"]["deletion"]["retentionEndTime"].is_null()
    });
    until_replicas(stage, "wiki", 0);
    let site = stage.admin.get("site acme");
    expect("Site state", "Active", &site["status"]["state"], &site);
    let shop = stage.admin.get("deploy -n acme -l reprieve.dev/app=shop");
    let running = |d: &Value| d["spec"]["replicas"].as_i64().unwrap_or(0) > 0;
    assert!(shop["items"].as_array().is_some_and(|all| all.iter().all(running)), "{shop}");
    stage.admin.wait_until("pv disk-wiki", "retained", |live| {
        live["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
            && live["metadata"]["labels"][names::LABEL_KEPT] == "acme"
    });
    // The guard denies the deletion while the App is held, and names the request.
    stage
        .admin
        .kubectl("delete app wiki -n acme --wait=false")
        .expect_denied(&["DeletionRequest held"]);
    stage.cancel("held");
    stage.admin.wait_until("app wiki -n acme", "Active again", |live| {
        live["status"]["state"] == "Active" && live["status"]["deletion"].is_null()
    });
    until_replicas(stage, "wiki", 2);
    let volume = stage.admin.get("pv disk-wiki");
    expect("policy", "Delete", &policy_without_bin(&volume), &volume);
    let now = stage.snapshot("acme").await;
    before.expect_untouched(&now, "I7: after holding and releasing an App");
    delayed_deletion_status_is_removed(stage).await;
}

/// Simulates a delayed write of `status.deletion` that arrives after the release.
async fn delayed_deletion_status_is_removed(stage: &TestCluster) {
    let request = stage.admin.wait_until("dreq held", "the end of the request", |live| {
        live["status"]["state"] == "Cancelled" && live["metadata"]["finalizers"].is_null()
    });
    let operator = stage.sandbox.client_for(&stage.sandbox.operator_kubeconfig()).await;
    let apps: Api<App> = Api::namespaced(operator.expect("a client"), "acme");
    let deletion = json!({
        "requestRef": {"name": "held"}, "requestUid": request["metadata"]["uid"],
        "phase": "Purging",
    });
    let patch = Patch::Merge(json!({"status": {"deletion": deletion}}));
    apps.patch_status("wiki", &PatchParams::default(), &patch)
        .await
        .expect("write status.deletion");
    stage.admin.wait_until("app wiki -n acme", "Active without status.deletion", |live| {
        live["status"]["state"] == "Active" && live["status"]["deletion"].is_null()
    });
}

async fn purged(stage: &TestCluster) {
    let before = stage.snapshot("acme").await;
    let mut expected_uids: Vec<String> = PURGED.iter().map(|key| before.uid(key)).collect();
    // Backups omit Leases, and so do the test's snapshots.
    let lease = stage.admin.get("lease wiki -n acme");
    expected_uids.push(lease["metadata"]["uid"].as_str().expect("a UID").to_owned());
    stage.request_deletion("gone", "App", &["app-wiki"], 10);
    stage.approve("gone");
    // This Secret is in no manifest and changes after the backup. It must be backed up again before
    // the garbage collector deletes it.
    stage.alice.wait_until("dreq gone", "backed up", |live| !live["status"]["retention"].is_null());
    let key = r#"{"stringData":{"key":"b"}}"#;
    stage.admin.run(&["patch", "secret", "run", "-n", "acme", "-p", key], "").expect_ok();
    let live = stage.alice.wait_for_state("gone", "Completed");
    expect_condition(&live, "Succeeded", &["True Purged", "1 App"]);
    let entity = &live["status"]["plan"]["entities"][0];
    let backup = entity["backup"]["name"].as_str().expect("a backup").to_owned();
    let backup = stage.admin.get(&format!("bkp {backup}"));
    expect("the Backup's Site", "acme", &backup["spec"]["siteRef"]["name"], &backup);
    for what in ["sts run", "secret run", "pvc data-run-0"] {
        stage.admin.kubectl(&format!("wait --for=delete {what} -n acme")).expect_ok();
    }
    // The Site, the other App and the unrelated ConfigMap are unchanged. So are the PVCs of the
    // App's StatefulSet.
    let now = stage.snapshot("acme").await;
    let left = before.without(&PURGED).without(&GARBAGE_COLLECTED);
    left.expect_untouched(&now, "after the purge of an App");
    let kept: Vec<&str> = now.objects.iter().map(|o| o.0.as_str()).collect();
    for key in ["ConfigMap/acme/foreign", "PersistentVolumeClaim/acme/data-wiki-db-0"] {
        assert!(kept.contains(&key), "{key} was deleted");
    }
    for disk in ["disk-wiki", "disk-run"] {
        let volume = stage.admin.get(&format!("pv {disk}"));
        expect("policy", "Retain", &volume["spec"]["persistentVolumeReclaimPolicy"], &volume);
    }
    let site = stage.admin.get("site acme");
    expect("Site state", "Active", &site["status"]["state"], &site);

    // I1: each DELETE has UID and resourceVersion preconditions. The operator deletes the App as
    // itself, and the App's objects as the App's ServiceAccount.
    let records = stage.sandbox.audit().read().expect("the audit log");
    let by_operator = |r: &&AuditRecord| {
        r.is_carried_out() && r.user.name == names::OPERATOR_USER && r.namespace == "acme"
    };
    let mut seen = vec![];
    for record in audit::deletes(&records).filter(by_operator) {
        let conditions = &record.request["preconditions"];
        let version = conditions["resourceVersion"].as_str().unwrap_or_default();
        assert!(!version.is_empty(), "{}: no resourceVersion: {}", record.uri, record.request);
        let acted_as = record.impersonated.as_ref().map(|user| user.name.as_str());
        let expected =
            (record.group != names::GROUP).then_some("system:serviceaccount:acme:reprieve-app");
        assert_eq!(acted_as, expected, "{}", record.uri);
        // The hold has stopped this Pod behind a fence.
        if (&*record.resource, &*record.name) != ("pods", "run-0") {
            seen.push(conditions["uid"].as_str().unwrap_or_default().to_owned());
        }
    }
    expected_uids.sort();
    seen.sort();
    assert_eq!(seen, expected_uids, "UIDs of the deleted objects");
}

/// A Restore recreates only what the request deleted, in the Site that kept running.
async fn restore_app(stage: &TestCluster, before: &Snapshot) {
    let records = std::fs::read_dir(stage.sandbox.store_dir().join("ledger/purged/app-wiki"));
    assert_eq!(records.expect("a purge record in the store").count(), 1);
    // Delete one of the PVCs that the App left behind. Its volume is retained.
    let volume_name = stage.admin.get("pvc data-wiki-db-1 -n acme")["spec"]["volumeName"].clone();
    assert_eq!(volume_name, "disk-wiki-1");
    stage.admin.kubectl("delete pvc data-wiki-db-1 -n acme").expect_ok();
    let patch = r#"{"data":{"whose":"changed after the purge"}}"#;
    stage.admin.run(&["patch", "configmap", "foreign", "-n", "acme", "-p", patch], "").expect_ok();
    let after_purge = stage.snapshot("acme").await;
    let live = stage.restore("back", &json!({"deletionRequestRef": {"name": "gone"}}));
    assert_eq!(live["status"]["failures"], Value::Null, "{}", live["status"]);
    stage.admin.kubectl("wait --for=condition=Ready app wiki -n acme").expect_ok();
    let now = stage.snapshot("acme").await;
    let restored =
        [&PURGED[..], &GARBAGE_COLLECTED, &["PersistentVolumeClaim/acme/data-wiki-db-1"]].concat();
    after_purge.expect_untouched(&now.without(&restored), "objects outside the restored App");
    stage.admin.wait_until("pvc data-wiki-db-1 -n acme", "its original volume", |live| {
        live["status"]["phase"] == "Bound" && live["spec"]["volumeName"] == volume_name
    });
    let claim = stage.admin.get("pvc data-run-0 -n acme");
    expect("volume of the dependent StatefulSet", "disk-run", &claim["spec"]["volumeName"], &claim);
    let secret = stage.admin.get("secret run -n acme");
    expect("value changed after the first backup", "Yg==", &secret["data"]["key"], &secret);
    // The static volumes name a StorageClass that does not exist.
    for notice in live["status"]["notices"].as_array().into_iter().flatten() {
        // This PVC comes from the first backup, during which its Pod was running.
        let is_older = notice["object"] == "v1 PersistentVolumeClaim acme/data-run-0";
        assert!(
            notice["reason"] == "ReferenceMissing" || is_older && notice["reason"] == "VolumeNewer",
            "{notice}"
        );
    }
    let foreign = ["ConfigMap/acme/foreign", "Secret/acme/run"];
    before.without(&foreign).expect_equal(&now.without(&foreign), "after restoring the App");
    for key in PURGED.iter().chain(&GARBAGE_COLLECTED) {
        assert_ne!(before.uid(key), now.uid(key), "{key} should have a new UID");
    }
    until_replicas(stage, "wiki", 2);
    let set = stage.admin.get("sts wiki-db -n acme");
    let retention = &set["spec"]["persistentVolumeClaimRetentionPolicy"];
    assert_eq!(retention, &json!({"whenScaled": "Delete", "whenDeleted": "Delete"}));
    let volume = stage.admin.get("pv disk-wiki");
    expect("volume phase", "Bound", &volume["status"]["phase"], &volume);
    expect("policy", "Retain", &volume["spec"]["persistentVolumeReclaimPolicy"], &volume);
    // The completed request ignores the new App with the same name.
    stage.alice.kubectl("annotate dreq gone look=again").expect_ok();
    let uid = now.uid(PURGED[0]);
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert_eq!(stage.snapshot("acme").await.uid(PURGED[0]), uid, "UID of the restored App");
}

/// The next App's archive becomes unreadable between two waves. The App is not purged, the status
/// reports why, and the request can still be cancelled.
async fn cancel_with_unreadable_backup(stage: &TestCluster) {
    let slow = r#"{"spec":{"waves":{"first":1,"pauseSeconds":3600}}}"#;
    stage.admin.run(&["patch", "dpol", "default", "--type=merge", "-p", slow], "").expect_ok();
    stage.request_deletion("two", "App", &["app-1", "app-wiki"], 10);
    stage.approve("two");
    let live = stage.alice.wait_until("dreq two", "the first wave purged", |live| {
        live["status"]["progress"]["purged"] == 1
    });
    let left = &live["status"]["plan"]["entities"][1];
    assert_eq!(left["name"], "wiki", "{left}");
    let before = stage.snapshot("acme").await;
    let backup = left["backup"]["name"].as_str().expect("a backup");
    let location = stage.admin.get(&format!("bkp {backup}"))["status"]["location"].clone();
    let archive = stage.sandbox.store_dir().join(location.as_str().expect("a location"));
    let moved = archive.with_extension("away");
    let _unnoticed = crate::support::checks::unnoticed_damage(&archive);
    std::fs::rename(&archive, &moved).expect("move the archive");
    let live = stage.alice.wait_until("dreq two", "a closed gate", |live| {
        condition(live, "BackedUp").contains("BackupUnreadable")
    });
    expect_condition(&live, "BackedUp", &["False BackupUnreadable", "App acme/wiki"]);
    stage.cancel("two");
    std::fs::rename(&moved, &archive).expect("move the archive back");
    stage.admin.wait_until("app wiki -n acme", "Active again", |live| {
        live["status"]["state"] == "Active" && live["status"]["deletion"].is_null()
    });
    until_replicas(stage, "wiki", 2);
    // The App is the same object as during the hold.
    let now = stage.snapshot("acme").await;
    assert_eq!(before.uid(PURGED[0]), now.uid(PURGED[0]), "UID of the App that was not purged");
}
