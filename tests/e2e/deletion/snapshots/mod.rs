//! Tests hold, cancellation, purge and restore for PVCs that are protected by a CSI VolumeSnapshot
//! or not at all. The CRDs are real, but `standin.rs` simulates the driver and the snapshot
//! controller. The results are checked against its storage.
//!
//! All steps share one cluster, and each builds on the previous one.

pub mod standin;

use std::time::Instant;

use crate::support::install::turn_off_bin;
use chrono::TimeDelta;
use reprieve::kinds::names;
use serde_json::{Value, json};

use crate::support::cluster::TestCluster;
use crate::support::expiry::Housekeeper;
use crate::support::user::{SITE, all_steps, condition, expect, expect_condition, sample};
use standin::{DRIVER, StandIn};

pub const CRDS: [&str; 3] = [
    include_str!("../../../../tools/node/snapshot-crds/volumesnapshotclasses.yaml"),
    include_str!("../../../../tools/node/snapshot-crds/volumesnapshotcontents.yaml"),
    include_str!("../../../../tools/node/snapshot-crds/volumesnapshots.yaml"),
];

pub fn claim(name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": "acme"}, "spec": claim_spec(),
    })
}

fn claim_spec() -> Value {
    json!({
        "accessModes": ["ReadWriteOnce"], "storageClassName": "standin",
        "resources": {"requests": {"storage": "1Gi"}},
    })
}

pub fn stateful_set() -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": {"name": "db", "namespace": "acme"},
        "spec": {
            "replicas": 1, "serviceName": "db", "selector": {"matchLabels": {"app": "db"}},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim_spec()}],
            "template": {
                "metadata": {"labels": {"app": "db"}},
                "spec": {
                    "terminationGracePeriodSeconds": 1,
                    "containers": [{"name": "c", "image": "registry.k8s.io/pause:3.10"}],
                },
            },
        },
    })
}

fn snapshot(name: &str, source: Value) -> Value {
    json!({
        "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
        "metadata": {"name": name, "namespace": "acme"},
        "spec": {"volumeSnapshotClassName": "standin", "source": source},
    })
}

pub fn of_claim(name: &str, claim: &str) -> Value {
    snapshot(name, json!({"persistentVolumeClaimName": claim}))
}

/// How far the clocks are advanced for the last expiry run.
const AHEAD: TimeDelta = TimeDelta::days(48);

struct Fixture {
    cluster: TestCluster,
    driver: StandIn,
}

impl Fixture {
    fn bound(&self, claim: &str) -> String {
        let live =
            self.cluster.admin.wait_until(&format!("pvc {claim} -n acme"), "bound", |live| {
                live["status"]["phase"] == "Bound"
            });
        live["spec"]["volumeName"].as_str().expect("a volume").to_owned()
    }

    /// Creates a VolumeSnapshot, waits until it is ready, and returns the name of its
    /// VolumeSnapshotContent.
    fn take(&self, snapshot: &Value) -> String {
        self.cluster.admin.create(snapshot).expect_ok();
        let name = snapshot["metadata"]["name"].as_str().expect("a name");
        self.ready(name)
    }

    fn ready(&self, name: &str) -> String {
        let live = self.cluster.admin.wait_until(
            &format!("volumesnapshot {name} -n acme"),
            "ready to use",
            |live| live["status"]["readyToUse"] == true,
        );
        live["status"]["boundVolumeSnapshotContentName"]
            .as_str()
            .expect("a VolumeSnapshotContent name")
            .to_owned()
    }

    async fn lose(&self, claim: &str) {
        let volume = self.bound(claim);
        self.driver.lose(&volume).await;
        self.cluster.admin.wait_until(&format!("pvc {claim} -n acme"), "lost", |live| {
            live["status"]["phase"] == "Lost"
        });
    }

    fn content(&self, name: &str) -> Value {
        self.cluster.admin.get(&format!("volumesnapshotcontent {name}"))
    }

    /// Asserts that a request without an override is refused because a PVC is unprotected.
    fn expect_override_required(&self, request: &str, fragments: &[&str]) {
        let live = self.cluster.request_deletion(request, "Site", &["site-1"], 10);
        expect(request, "Refused", &live["status"]["state"], &live);
        expect_condition(&live, "WithinBlastRadius", &["False OverrideRequired"]);
        expect_condition(&live, "WithinBlastRadius", fragments);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn restores_a_pvc_with_a_lost_volume_from_its_snapshot() {
    let Some(cluster) = TestCluster::start().await else { return };
    // The volumes must be lost with their PVCs.
    turn_off_bin(&cluster.sandbox);
    let driver = StandIn::start(cluster.sandbox.admin());
    let fixture = Fixture { cluster, driver };
    let step = crate::support::user::steps();
    without_snapshot_api(&fixture).await;
    step("without the snapshot API, a lost volume requires an override");
    let contents = take_snapshots(&fixture).await;
    step("snapshots taken, one never ready; volume lost");
    held_and_cancelled(&fixture, &contents);
    step("held and cancelled");
    purged(&fixture, &contents);
    step("purged");
    restore_needs_the_snapshot_api(&fixture);
    step("not restored without the snapshot API");
    restored(&fixture, &contents);
    step("restored");
    if all_steps() {
        released_after_expiry(&fixture, &contents).await;
        step("released after the backups expired");
    }
    assert!(
        crate::support::audit::expect_invariants_ahead(&fixture.cluster.sandbox, AHEAD) > 0,
        "expected a purge in the audit log"
    );
    fixture.cluster.sandbox.stop().expect("the sandbox stops");
}

async fn without_snapshot_api(fixture: &Fixture) {
    let admin = &fixture.cluster.admin;
    admin.set_up(&sample(SITE, "acme", 1));
    admin.kubectl("wait --for=condition=Ready site acme").expect_ok();
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {"name": "standin"}, "provisioner": DRIVER,
    });
    for object in [class, stateful_set(), claim("kept"), claim("slow")] {
        admin.create(&object).expect_ok();
    }
    for claim in ["data-db-0", "kept", "slow"] {
        fixture.bound(claim);
    }
    admin.create(&claim("bare")).expect_ok();
    fixture.lose("bare").await;
    fixture.expect_override_required("bare", &["acme/bare", "Site acme", "no snapshot"]);
    admin.kubectl("delete pvc bare -n acme").expect_ok();
}

/// Returns the VolumeSnapshotContent names of `db-1`, a dynamic snapshot, and `hand`, a
/// pre-provisioned one.
async fn take_snapshots(fixture: &Fixture) -> [String; 2] {
    let admin = &fixture.cluster.admin;
    for crd in CRDS {
        admin.set_up(crd);
    }
    admin.kubectl("wait --for=condition=Established crd --all").expect_ok();
    let class = json!({
        "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotClass",
        "metadata": {"name": "standin"}, "driver": DRIVER, "deletionPolicy": "Delete",
    });
    admin.create(&class).expect_ok();
    // A snapshot that never becomes ready protects nothing.
    admin.create(&of_claim("never-1", "slow")).expect_ok();
    fixture.lose("slow").await;
    let fragments = ["acme/slow", "Site acme", "never-1", "not ready"];
    fixture.expect_override_required("slow", &fragments);
    for what in ["volumesnapshot never-1", "pvc slow"] {
        admin.kubectl(&format!("delete {what} -n acme")).expect_ok();
    }
    // Delete this snapshot's VolumeSnapshotContent. A restore must not take a new snapshot under
    // its name.
    let gone = fixture.take(&of_claim("gone-1", "kept"));
    admin.kubectl(&format!("delete volumesnapshotcontent {gone}")).expect_ok();
    // Pre-provision a VolumeSnapshotContent for an older snapshot in the storage.
    fixture.driver.storage.lock().unwrap().snapshots.insert("old".to_owned(), "older".to_owned());
    let by_hand = json!({
        "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotContent",
        "metadata": {"name": "hand"},
        "spec": {
            "deletionPolicy": "Delete", "driver": DRIVER, "source": {"snapshotHandle": "old"},
            "volumeSnapshotRef": {"namespace": "acme", "name": "hand"},
        },
    });
    admin.create(&by_hand).expect_ok();
    let hand = fixture.take(&snapshot("hand", json!({"volumeSnapshotContentName": "hand"})));
    let db = fixture.take(&of_claim("db-1", "data-db-0"));
    fixture.lose("data-db-0").await;
    [db, hand]
}

fn held_and_cancelled(fixture: &Fixture, contents: &[String; 2]) {
    let (cluster, admin) = (&fixture.cluster, &fixture.cluster.admin);
    let live = cluster.hold("held", "Site", &["site-1"], 600);
    let entity = &live["status"]["plan"]["entities"][0];
    let expected = json!([
        {"claim": "acme/data-db-0", "protection": "Snapshot", "snapshot": "db-1"},
        {"claim": "acme/kept", "protection": "RetainedDisk"},
    ]);
    assert_eq!(entity["disks"], expected, "{entity}");
    assert_eq!(entity["unprotected"], 0, "{entity}");
    // No override is needed.
    assert_eq!(live["status"]["approvalsRequired"], 2, "{live}");
    let backup = entity["backup"]["name"].as_str().expect("a backup");
    let backup = admin.get(&format!("bkp {backup}"));
    assert_eq!(backup["status"]["volumes"], expected, "{}", backup["status"]);
    for name in contents {
        let live = fixture.content(name);
        expect(name, "Retain", &live["spec"]["deletionPolicy"], &live);
        expect(name, "acme", &live["metadata"]["labels"][names::LABEL_KEPT], &live);
        // Only the operator can delete it or remove its protection.
        let delete = format!("delete volumesnapshotcontent {name} --wait=false");
        let fragment = format!("VolumeSnapshotContent {name}");
        admin.kubectl(&delete).expect_denied(&["reprieve-kept-volumes", &fragment]);
        let patch = r#"{"spec":{"deletionPolicy":"Delete"}}"#;
        let patch = ["patch", "volumesnapshotcontent", name, "--type=merge", "-p", patch];
        admin.run(&patch, "").expect_denied(&["deletion policy"]);
        let label = format!("label volumesnapshotcontent {name} reprieve.dev/kept-");
        admin.kubectl(&label).expect_denied(&["reprieve.dev/kept"]);
    }
    cluster.cancel("held");
    for name in contents {
        let live = fixture.content(name);
        expect(name, "Delete", &live["spec"]["deletionPolicy"], &live);
        let metadata = &live["metadata"];
        assert!(metadata["labels"][names::LABEL_KEPT].is_null(), "{name}: {metadata}");
        assert!(metadata["annotations"][names::ANNOTATION_FORMER].is_null(), "{name}: {metadata}");
    }
    // Outside a hold, a snapshot is deleted with its VolumeSnapshot, so the Backup reports no
    // protection.
    let backup = json!({
        "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": "by-hand"},
        "spec": {"siteRef": {"name": "acme"}},
    });
    admin.create(&backup).expect_ok();
    let backup = admin.wait_until("bkp by-hand", "verified", |live| {
        condition(live, "Verified").starts_with("True")
    });
    let unprotected = |claim: &str| json!({"claim": claim, "protection": "None"});
    let volumes = json!([unprotected("acme/data-db-0"), unprotected("acme/kept")]);
    assert_eq!(backup["status"]["volumes"], volumes, "{}", backup["status"]);
}

fn purged(fixture: &Fixture, contents: &[String; 2]) {
    let before = fixture.driver.storage();
    fixture.cluster.hold("gone", "Site", &["site-1"], 10);
    fixture.cluster.alice.wait_for_state("gone", "Completed");
    fixture.cluster.admin.kubectl("get namespace acme").expect_error(&["(NotFound)"]);
    // The remaining volume, the snapshots and their VolumeSnapshotContents all survive the purge.
    assert_eq!(fixture.driver.storage().volumes, before.volumes);
    assert_eq!(fixture.driver.storage().snapshots, before.snapshots);
    for name in contents {
        let live = fixture.content(name);
        expect(name, "Retain", &live["spec"]["deletionPolicy"], &live);
        expect(name, "acme", &live["metadata"]["labels"][names::LABEL_KEPT], &live);
        assert!(live["metadata"]["deletionTimestamp"].is_null(), "{live}");
    }
}

/// Turns the snapshot API on or off. Its stored objects remain.
fn serve(fixture: &Fixture, served: bool) {
    let admin = &fixture.cluster.admin;
    for plural in ["volumesnapshots", "volumesnapshotcontents"] {
        let patch =
            format!(r#"[{{"op":"replace","path":"/spec/versions/0/served","value":{served}}}]"#);
        let crd = format!("{plural}.snapshot.storage.k8s.io");
        admin.run(&["patch", "crd", &crd, "--type=json", "-p", &patch], "").expect_ok();
        let started = Instant::now();
        while admin.kubectl(&format!("get {plural} -A")).ok != served {
            assert!(
                started.elapsed() < crate::support::user::WAIT_TIMEOUT,
                "{plural} served: {served}"
            );
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
    }
}

fn restore_needs_the_snapshot_api(fixture: &Fixture) {
    let admin = &fixture.cluster.admin;
    serve(fixture, false);
    let live =
        fixture.cluster.try_restore("too-early", &json!({"deletionRequestRef": {"name": "gone"}}));
    expect_condition(&live, "Succeeded", &["False"]);
    let failures = live["status"]["failures"].to_string();
    for fragment in
        ["KindMissing", "acme/data-db-0", "snapshot.storage.k8s.io/v1", "db-1", "Restore"]
    {
        assert!(failures.contains(fragment), "{fragment}: {failures}");
    }
    // The restore creates neither an empty PVC nor the workload that needs it.
    let all = admin.get("pvc,sts -n acme");
    let is_blocked =
        |o: &Value| ["data-db-0", "db"].iter().any(|name| o["metadata"]["name"] == *name);
    let items = all["items"].as_array().cloned().unwrap_or_default();
    assert!(!items.iter().any(is_blocked), "{items:?}");
    serve(fixture, true);
}

fn restored(fixture: &Fixture, [db, hand]: &[String; 2]) {
    let admin = &fixture.cluster.admin;
    let before = fixture.driver.storage();
    let live = fixture.cluster.restore("back", &json!({"deletionRequestRef": {"name": "gone"}}));
    expect_condition(&live, "Succeeded", &["True"]);
    admin.kubectl("wait --for=condition=Ready site acme").expect_ok();
    // The PVC is provisioned from the snapshot, so its new volume has the original data.
    fixture.bound("data-db-0");
    let claim = admin.get("pvc data-db-0 -n acme");
    let source = &claim["spec"]["dataSource"];
    expect("dataSource", "VolumeSnapshot", &source["kind"], &claim);
    expect("dataSource", "db-1", &source["name"], &claim);
    let data = |claim: &str| {
        let volume = admin.get(&format!("pv {}", fixture.bound(claim)));
        let handle = volume["spec"]["csi"]["volumeHandle"].as_str().expect("a handle").to_owned();
        fixture.driver.storage().volumes[&handle].clone()
    };
    assert_eq!(data("data-db-0"), "written in acme/data-db-0");
    // An empty volume for a PVC of this name would contain the same text, so check the count too.
    let after = fixture.driver.storage();
    assert_eq!(after.volumes.len(), before.volumes.len() + 1, "expected one new volume");
    assert_eq!(data("kept"), "written in acme/kept");
    // The VolumeSnapshot is bound to a second VolumeSnapshotContent for the same snapshot in the
    // storage.
    let second = fixture.ready("db-1");
    assert_ne!(second, *db);
    let (old, new) = (fixture.content(db), fixture.content(&second));
    let handle = &old["status"]["snapshotHandle"];
    assert_eq!(new["spec"]["source"]["snapshotHandle"], *handle, "{new}");
    expect("second", "Retain", &new["spec"]["deletionPolicy"], &new);
    expect("first", "Retain", &old["spec"]["deletionPolicy"], &old);
    // A pre-provisioned VolumeSnapshotContent is bound again unchanged.
    assert_eq!(fixture.ready("hand"), *hand);
    let notices = live["status"]["notices"].to_string();
    for fragment in ["db-1", "2025-11-20T10:00:00Z", "gone-1", "SnapshotMissing"] {
        assert!(notices.contains(fragment), "{fragment}: {notices}");
    }
    // No snapshot was lost.
    for (handle, data) in &before.snapshots {
        assert_eq!(after.snapshots.get(handle), Some(data), "{handle}");
    }
    admin.kubectl("get volumesnapshot gone-1 -n acme").expect_error(&["NotFound"]);
}

/// Asserts that a VolumeSnapshotContent is no longer retained and has this deletion policy.
fn expect_released(live: &Value, policy: &str) {
    let metadata = &live["metadata"];
    let name = metadata["name"].as_str().expect("a name");
    expect(name, policy, &live["spec"]["deletionPolicy"], live);
    assert!(metadata["labels"][names::LABEL_KEPT].is_null(), "{metadata}");
    assert!(metadata["annotations"][names::ANNOTATION_FORMER].is_null(), "{metadata}");
}

/// Each VolumeSnapshotContent stays retained, whether or not it is bound again. After a second
/// purge and the expiry of the backups, each is released, and no snapshot is deleted from the
/// storage.
async fn released_after_expiry(fixture: &Fixture, [db, hand]: &[String; 2]) {
    let later = Housekeeper::new(&fixture.cluster.sandbox).await;
    later.run_after_days(0).await;
    for name in [db, hand] {
        let live = fixture.content(name);
        expect(name, "acme", &live["metadata"]["labels"][names::LABEL_KEPT], &live);
        expect(name, "Retain", &live["spec"]["deletionPolicy"], &live);
    }
    let second = fixture.ready("db-1");

    // The restored volume is lost too, but the snapshot still protects the PVC.
    fixture.lose("data-db-0").await;
    let live = fixture.cluster.hold("gone-again", "Site", &["site-1"], 10);
    let disk = &live["status"]["plan"]["entities"][0]["disks"][0];
    let expected = json!({"claim": "acme/data-db-0", "protection": "Snapshot", "snapshot": "db-1"});
    assert_eq!(*disk, expected, "{live}");
    fixture.cluster.alice.wait_for_state("gone-again", "Completed");
    let before = fixture.driver.storage();
    // A manual Backup without keepUntilTime never expires, so remove it.
    for entry in later.store.backups_of("site-1").await.expect("the catalogue") {
        if entry.backup == "by-hand" {
            later.store.delete_archive(&entry.location).await.expect("remove the backup");
        }
    }
    later.run_after_days(40).await;
    let all = [db, hand, &second];
    for name in all {
        let live = fixture.content(name);
        expect(name, "Retain", &live["spec"]["deletionPolicy"], &live);
        let record = live["metadata"]["annotations"][names::ANNOTATION_FORMER].as_str();
        assert!(record.is_some_and(|text| text.contains("releaseTime")), "{live}");
    }
    later.run_after_days(AHEAD.num_days()).await;
    // Two VolumeSnapshotContents that share a snapshot stay on Retain, because deleting one would
    // destroy the other's snapshot.
    for (name, policy) in all.into_iter().zip(["Retain", "Delete", "Retain"]) {
        expect_released(&fixture.content(name), policy);
    }
    assert_eq!(fixture.driver.storage().snapshots, before.snapshots);
}
