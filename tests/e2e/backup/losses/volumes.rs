//! Tests that a restore verifies a Site only if its volumes have their data.

use serde_json::{Value, json};

use super::{Fixture, expect_entry};
use crate::deletion::snapshots::standin::StandIn;
use crate::deletion::snapshots::{CRDS, claim, of_claim, stateful_set};
use crate::support::checks::{elements, text};
use crate::support::install::turn_off_bin;

const DATA: &str = "pvc data-db-0 -n acme";

struct Scenario {
    fixture: Fixture,
    driver: StandIn,
}

impl Scenario {
    /// Waits until the database's PVC is bound, and returns its volume.
    fn volume(&self) -> Value {
        let claim = self
            .fixture
            .cluster
            .admin
            .wait_until(DATA, "bound", |it| it["status"]["phase"] == "Bound");
        self.fixture.get(&format!("pv {}", text(&claim["spec"]["volumeName"])))
    }

    fn write(&self, data: &str) {
        let handle = text(&self.volume()["spec"]["csi"]["volumeHandle"]).to_owned();
        self.driver.storage.lock().unwrap().volumes.insert(handle, data.to_owned());
    }

    fn read(&self) -> String {
        let volume = self.volume();
        self.driver.storage().volumes[text(&volume["spec"]["csi"]["volumeHandle"])].clone()
    }

    fn volume_name(&self) -> String {
        text(&self.volume()["metadata"]["name"]).to_owned()
    }

    /// Deletes the database and its PVC. Waits until the volume is deleted, unless it is retained.
    fn delete_database(&self) {
        // The operator retains the volume of a PVC that is deleted while its Pod runs.
        self.fixture.kubectl("delete sts/db -n acme --cascade=foreground");
        self.fixture.kubectl("delete pvc/data-db-0 -n acme");
        self.fixture.cluster.admin.wait_until("pv", "the unretained volume to be deleted", |all| {
            let awaits_deletion = |it: &Value| {
                it["spec"]["claimRef"]["name"] == "data-db-0"
                    && it["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
            };
            !elements(&all["items"]).iter().any(awaits_deletion)
        });
    }

    fn expect_missing(&self, restore: &Value, volume: &str) {
        expect_entry(restore, "failures", "DiskMissing", &["acme/data-db-0", volume]);
        assert_eq!(restore["status"]["sites"]["verified"], 0);
        let site = self.fixture.until("site acme", "DataRestored", "False DiskMissing");
        assert_eq!(site["status"]["missingVolumes"][0]["volume"], volume);
    }

    fn expect_restored(&self) {
        self.fixture.until("site acme", "DataRestored", "absent");
        self.fixture.until("site acme", "Ready", "True");
        assert!(self.fixture.exists("sts db -n acme"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn does_not_verify_a_site_without_its_volume_data() {
    let Some(fixture) = Fixture::start().await else { return };
    // The volumes must be lost with their PVCs.
    turn_off_bin(&fixture.cluster.sandbox);
    let step = crate::support::user::steps();
    CRDS.iter().for_each(|crd| fixture.cluster.admin.set_up(crd));
    fixture.kubectl("wait --for=condition=Established crd --all");
    let scenario = Scenario { driver: StandIn::start(fixture.cluster.sandbox.admin()), fixture };
    scenario.fixture.site("acme", 1);
    scenario.fixture.create(&stateful_set());
    scenario.write("1000 rows");
    detects_a_replaced_volume(&scenario);
    step("replaced volume");
    restores_a_lost_volume_from_a_snapshot(&scenario);
    step("lost volume with a snapshot");
    reports_a_lost_volume_without_a_copy(&scenario);
    step("lost volume without a copy");
    lets_a_hook_fill_an_empty_volume(&scenario);
    step("hooks");
    crate::support::checks::expect_no_panic(scenario.fixture.cluster.sandbox.dir());
    scenario.fixture.cluster.sandbox.stop().expect("stop the sandbox");
}

fn detects_a_replaced_volume(scenario: &Scenario) {
    let (fixture, old) = (&scenario.fixture, scenario.volume_name());
    fixture.patch("pv", &old, &json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
    fixture.back_up("acme", "original");
    scenario.delete_database();
    fixture.create(&stateful_set());
    assert_ne!(scenario.read(), "1000 rows");
    scenario.expect_missing(&fixture.restore("swapped", "site site-acme", 3), &old);

    // A backup of the empty volume reports the loss, and a Restore from it still fails.
    let next = fixture.back_up("acme", "of-the-empty-volume");
    crate::support::user::expect_condition(&next, "LossDetected", &["True VolumeLost", &old]);
    let restore = fixture.restore("still-swapped", "site site-acme", 3);
    scenario.expect_missing(&restore, &old);
    expect_entry(&restore, "notices", "FullerBackup", &["original"]);

    scenario.delete_database();
    fixture.restore("old-volume", "backup original", 0);
    assert_eq!(scenario.read(), "1000 rows");
    scenario.expect_restored();
    fixture.patch("pv", &old, &json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}}));
}

fn restores_a_lost_volume_from_a_snapshot(scenario: &Scenario) {
    let fixture = &scenario.fixture;
    for name in ["kept", "not-kept"] {
        fixture.create(&of_claim(name, "data-db-0"));
        let what = format!("volumesnapshot {name} -n acme");
        fixture.cluster.admin.wait_until(&what, "ready", |it| it["status"]["readyToUse"] == true);
    }
    let content =
        fixture.get("volumesnapshot kept -n acme")["status"]["boundVolumeSnapshotContentName"]
            .clone();
    fixture.patch(
        "volumesnapshotcontent",
        text(&content),
        &json!({"spec": {"deletionPolicy": "Retain"}}),
    );
    fixture.back_up("acme", "with-snapshots");
    scenario.write("1050 rows");
    scenario.delete_database();
    fixture.delete_namespace("acme");
    let restore = fixture.restore("from-snapshot", "site site-acme", 0);
    assert_eq!(scenario.read(), "1000 rows");
    expect_entry(&restore, "notices", "SnapshotMissing", &["acme/not-kept"]);
    assert!(
        !fixture.exists("volumesnapshot not-kept -n acme"),
        "the restore must not take a new snapshot under the old name"
    );

    // A new snapshot with the same name must not be mistaken for the one in the backup.
    fixture.kubectl("delete volumesnapshot kept -n acme");
    scenario.write("damaged");
    fixture.create(&of_claim("kept", "data-db-0"));
    fixture.cluster.admin.wait_until("volumesnapshot kept -n acme", "ready", |it| {
        it["status"]["readyToUse"] == true
    });
    let (backup, current) = ("backup with-snapshots", scenario.volume_name());
    fixture.back_up("acme", "second-snapshot");
    scenario.delete_database();
    expect_entry(&fixture.restore("other-snapshot", backup, 3), "failures", "DiskMissing", &[]);
    assert!(!fixture.exists(DATA));

    // The snapshot in the newer backup still exists, so the restore uses it.
    fixture.restore("not-yet", "backup second-snapshot", 3);
    let restore =
        fixture.restore("living-snapshot", "backup second-snapshot --accept-data-loss", 0);
    expect_entry(&restore, "notices", "DiskMissing", &[&current]);
    assert_eq!(scenario.read(), "damaged");
    fixture.kubectl("delete volumesnapshot kept -n acme");
    scenario.expect_restored();
}

fn reports_a_lost_volume_without_a_copy(scenario: &Scenario) {
    let (fixture, old) = (&scenario.fixture, scenario.volume_name());
    fixture.create(&claim("cache-0"));
    fixture.cluster.admin.wait_for_claim("acme", "cache-0");
    fixture.patch(
        "site",
        "acme",
        &json!({"spec": {"claims": [{"name": "cache-*", "content": "Scratch"}]}}),
    );
    fixture.back_up("acme", "unprotected");
    scenario.delete_database();
    fixture.delete_namespace("acme");
    let restore = fixture.restore("empty", "site site-acme", 3);
    scenario.expect_missing(&restore, &old);
    assert_eq!(elements(&restore["status"]["failures"]).len(), 1, "a Scratch PVC may be empty");
    assert!(
        fixture.exists("secret s0 -n acme")
            && !fixture.exists(DATA)
            && !fixture.exists("sts db -n acme")
    );
    fixture.wait_for_metric("reprieve_sites_missing_data 1");
    fixture.restorer.expect_run(&["doctor"], 3, &["data-missing.md"]);

    scenario
        .driver
        .storage
        .lock()
        .unwrap()
        .volumes
        .insert("copy".to_owned(), "copied rows".to_owned());
    fixture.create(&json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "copy"},
        "spec": {
            "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "standin",
            "persistentVolumeReclaimPolicy": "Delete",
            "csi": {"driver": crate::deletion::snapshots::standin::DRIVER, "volumeHandle": "copy"},
            "claimRef": {"namespace": "acme", "name": "data-db-0"},
        },
    }));
    fixture.restore("supplied", "site site-acme", 0);
    assert_eq!(scenario.read(), "copied rows");
    scenario.expect_restored();
    fixture.wait_for_metric("reprieve_sites_missing_data 0");

    fixture.back_up("acme", "of-the-copy");
    scenario.delete_database();
    scenario.expect_missing(&fixture.restore("lost-again", "site site-acme", 3), "copy");
    assert!(!fixture.exists("sts db -n acme"));
    fixture.restore("accepted", "site site-acme --accept-data-loss", 0);
    scenario.expect_restored();
}

fn lets_a_hook_fill_an_empty_volume(scenario: &Scenario) {
    let (fixture, old) = (&scenario.fixture, scenario.volume_name());
    let hooks = |image: Value| {
        let pod =
            json!({"restartPolicy": "Never", "containers": [{"name": "main", "image": image}]});
        let hook = json!({"name": "load", "onError": "Continue", "template": {"spec": {"template": {"spec": pod}}}});
        fixture.patch(
            "site",
            "acme",
            &json!({"spec": {"claims": [{"name": "data-*", "content": "FilledByHook"}], "hooks": {"afterRestore": [hook]}}}),
        );
    };
    let jobs = || elements(&fixture.get("jobs -n acme")["items"]).to_vec();
    // The API server rejects a container without an image.
    hooks(Value::Null);
    let backup = fixture.back_up("acme", "dumped");
    scenario.delete_database();
    scenario.expect_missing(&fixture.restore("hook-fails", "site site-acme", 3), &old);

    hooks(json!("example.com/hook:1"));
    fixture.restore("hook-fills", "site site-acme", 0);
    scenario.expect_restored();
    let [job] = &jobs()[..] else { panic!("expected one Job: {:?}", jobs()) };
    let env = elements(&job["spec"]["template"]["spec"]["containers"][0]["env"]);
    let value = |name: &str| text(&env.iter().find(|it| it["name"] == name).expect(name)["value"]);
    assert_eq!(value("REPRIEVE_BACKUP_NAME"), "dumped");
    assert!(
        ("2020"..=text(&backup["status"]["completionTime"]))
            .contains(&value("REPRIEVE_BACKUP_TIME"))
    );
    let volumes: Value = serde_json::from_str(value("REPRIEVE_VOLUMES")).expect("JSON");
    assert_eq!(volumes[0]["source"], "Original", "{volumes}");
    assert_eq!(volumes[1], json!({"claim": "acme/data-db-0", "volume": old, "source": "Empty"}));

    // Neither a repeated Restore nor a single-object Restore may load the dump into the running
    // database.
    expect_entry(&fixture.restore("repeated", "site site-acme", 3), "failures", "SiteLives", &[]);
    fixture.kubectl("delete secret s0 -n acme");
    fixture.restore("one-object", "site site-acme --object Secret/s0", 0);
    assert_eq!(jobs().len(), 1);
    fixture.kubectl("delete secret s0 -n acme");
    fixture.restore("with-hooks", "site site-acme --object Secret/s0 --run-hooks", 0);
    assert_eq!(jobs().len(), 2);
}
