//! Storage that is set up wrongly, refuses snapshots or loses them.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};

use super::stage::{Stage, eventually, handles};
use super::tenant::{claim, create_files, in_files};
use crate::support::checks::{elements, text};
use crate::support::cluster::TestCluster;
use crate::support::user::{condition, expect_condition, steps};

const DRIVER: &str = "csi.sandbox.reprieve.dev";

/// A hook that appends its name to a file outside the cluster, and exits with this code.
fn hook(name: &str, code: u8) -> Value {
    let container = json!({
        "name": "hook", "image": "postgres:sandbox", "volumeMounts": [{"name": "ledger", "mountPath": "/ledger"}],
        "command": ["sh", "-c", format!("echo {name} $REPRIEVE_BACKUP_NAME >> /ledger/hooks; exit {code}")],
    });
    let volumes = json!([{"name": "ledger", "hostPath": {"path": "/run/node/sandbox/ledger"}}]);
    json!({"name": name, "template": {"spec": {"template": {"spec": {"restartPolicy": "Never", "volumes": volumes, "containers": [container]}}}}})
}

fn hooks_run(stage: &Stage, backup: &str) -> Vec<String> {
    let log = fs::read_to_string(stage.sandbox.dir().join("ledger/hooks")).unwrap_or_default();
    log.lines()
        .filter_map(|line| line.strip_suffix(&format!(" {backup}")))
        .map(str::to_owned)
        .collect()
}

fn wait_for(stage: &Stage, backup: &str, fragment: &str) -> Value {
    stage.admin.wait_until(&format!("bkp {backup}"), fragment, |live| {
        condition(live, "SnapshotsReady").contains(fragment)
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn backups_report_each_problem_and_leak_nothing() {
    let step = steps();
    let Some(stage) =
        Stage::start(None, &["--set-string", "settings.REPRIEVE_MAX_SNAPSHOTS=2"]).await
    else {
        return;
    };
    let admin = &stage.admin;
    let hooks = json!({"beforeBackup": [hook("lock", 0)], "afterSnapshot": [hook("unlock", 0)]});
    stage.create_site("acme", &json!({"hooks": hooks}));
    for site in ["bolt", "cork"] {
        stage.create_site(site, &json!({"data": null}));
    }
    for site in ["acme", "bolt", "cork"] {
        create_files(&stage, site, "standard", site);
    }

    step("snapshots are off until the Site or its policy turns them on");
    assert_eq!(condition(&stage.back_up("bolt", "plain"), "SnapshotsReady"), "absent");
    stage.expect_only_snapshots(&BTreeSet::new());
    admin
        .run(
            &[
                "patch",
                "deletionpolicy",
                "default",
                "--type=merge",
                "-p",
                r#"{"spec":{"backup":{"snapshots":true}}}"#,
            ],
            "",
        )
        .expect_ok();

    step("an unbound PVC is named, and hooks surround the snapshot");
    admin.create(&claim("acme", "unused", "standard")).expect_ok();
    let backup = stage.back_up("acme", "hooked");
    expect_condition(&backup, "SnapshotsReady", &["True", "acme/unused", "start a Pod"]);
    assert_eq!(backup["status"]["snapshots"][0]["consistency"], "Quiesced");
    assert_eq!(hooks_run(&stage, "hooked"), ["lock", "unlock"]);
    let mut expected = handles(&backup);

    step("a driver with two classes or none gives only a partial backup");
    let default = "snapshot.storage.kubernetes.io/is-default-class";
    let class = json!({
        "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotClass", "driver": DRIVER,
        "metadata": {"name": "second", "annotations": {default: "true"}}, "deletionPolicy": "Retain",
    });
    admin.create(&class).expect_ok();
    stage.start_backup("acme", "two");
    expect_condition(
        &stage.ended_backup("two"),
        "Verified",
        &["False SnapshotUnsupported", "acme/files", "second, standard", default],
    );
    admin.kubectl("delete volumesnapshotclass second standard").expect_ok();
    stage.start_backup("acme", "none");
    expect_condition(
        &stage.ended_backup("none"),
        "Verified",
        &["False SnapshotUnsupported", "acme/files", DRIVER, "create one"],
    );
    assert_eq!(hooks_run(&stage, "none"), ["lock", "unlock"]);
    admin.create(&class).expect_ok();

    step("a quota error is reported and retried, and stops no other Site");
    let quota = |site: &str| {
        stage.fault(
            &format!("refuse-snapshots.{}", stage.volume_of(site, "files").1),
            "snapshot quota exceeded",
        )
    };
    let faults = [quota("bolt"), quota("cork")];
    stage.start_backup("bolt", "bolt-1");
    expect_condition(
        &wait_for(&stage, "bolt-1", "quota exceeded"),
        "Succeeded",
        &["bolt/files", "ResourceExhausted"],
    );
    expected.extend(handles(&stage.back_up("acme", "beside")));

    step("the limit holds the third backup back");
    stage.start_backup("cork", "cork-1");
    wait_for(&stage, "cork-1", "quota exceeded");
    stage.start_backup("acme", "third");
    wait_for(&stage, "third", "SnapshotLimitReached");
    assert!(
        elements(&admin.get("volumesnapshots -A")["items"]).len() == 2
            && hooks_run(&stage, "third").is_empty()
    );
    faults.iter().for_each(|fault| fs::remove_file(fault).expect("end the fault"));
    for name in ["bolt-1", "cork-1", "third"] {
        let backup = stage.ended_backup(name);
        expect_condition(&backup, "Verified", &["True"]);
        expected.extend(handles(&backup));
    }
    stage.expect_only_snapshots(&expected);

    step("a slow snapshot survives the deletion of its VolumeSnapshot and of its namespace");
    let slow = stage.fault("snapshots-not-ready", "");
    stage.start_backup("cork", "slow");
    admin
        .wait_until("bkp slow", "taken", |live| live["status"]["snapshots"][0]["state"] == "Taken");
    admin.kubectl("delete volumesnapshots --all -n cork --wait=false").expect_ok();

    step("a snapshot that never becomes ready fails the backup, after the hooks");
    stage.patch_site("acme", &json!({"data": {"snapshotTimeoutSeconds": 10}}));
    stage.start_backup("acme", "never");
    expect_condition(
        &stage.ended_backup("never"),
        "Verified",
        &["False SnapshotFailed", "acme/files", "snapshotTimeoutSeconds"],
    );
    assert_eq!(hooks_run(&stage, "never"), ["lock", "unlock"]);
    stage.delete_namespaces(&["cork"]);
    admin.wait_until("site cork", "the loss", |live| live["status"]["state"] != "Active");
    fs::remove_file(slow).expect("end the fault");
    let backup = stage.ended_backup("slow");
    expect_condition(&backup, "Verified", &["True"]);
    expected.extend(handles(&backup));
    stage.expect_only_snapshots(&expected);

    step("every afterSnapshot hook runs after a failed hook");
    let hooks = json!({"beforeBackup": [hook("lock", 1)], "afterSnapshot": [hook("broken", 1), hook("unlock", 0)]});
    stage.patch_site("acme", &json!({"hooks": hooks}));
    stage.start_backup("acme", "failed-hook");
    expect_condition(&stage.ended_backup("failed-hook"), "Stalled", &["HookFailed", "hook lock"]);
    assert_eq!(hooks_run(&stage, "failed-hook"), ["lock", "broken", "unlock"]);
    stage.expect_only_snapshots(&expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn restores_never_create_an_empty_volume() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &[]).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    // Like many cloud disks, these volumes are larger than their PVCs request.
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "large"},
        "provisioner": DRIVER, "parameters": {"minimumBytes": "1073741824"},
    });
    admin.create(&class).expect_ok();
    let sites = [("acme", "standard"), ("bolt", "large"), ("cork", "standard")];
    let [acme, _, cork] = sites.map(|(site, class)| {
        stage.create_site(site, &json!({}));
        create_files(&stage, site, class, site);
        stage.back_up(site, site)["status"]["snapshots"][0].clone()
    });

    step("a content that was deleted by hand comes back if its snapshot exists");
    admin.kubectl("delete validatingadmissionpolicybinding reprieve-kept-volumes").expect_ok();
    let content = format!("volumesnapshotcontent {}", text(&cork["content"]));
    eventually("the guard to allow it", || {
        admin.kubectl(&format!("delete {content} --wait=false")).ok
    });
    admin.run(
        &[
            "patch",
            "volumesnapshotcontent",
            text(&cork["content"]),
            "--type=merge",
            "-p",
            r#"{"metadata":{"finalizers":null}}"#,
        ],
        "",
    );
    admin.wait_until(&content, "its deletion", Value::is_null);
    admin.verify_backup("cork");
    expect_condition(&admin.get("bkp cork"), "Verified", &["True"]);
    assert_eq!(admin.get(&content)["metadata"]["labels"]["reprieve.dev/kept"], "cork");

    step("a snapshot that the storage system has lost ends Verified");
    fs::remove_dir_all(stage.disks().join("snapshots").join(text(&acme["handle"])))
        .expect("delete the snapshot");
    admin.verify_backup("acme");
    expect_condition(
        &admin.get("bkp acme"),
        "Verified",
        &["False SnapshotMissing", "acme/files", "take a new backup"],
    );
    restorer.expect_run(
        &["rollback", "site-acme", "--yes"],
        3,
        &["nothing was changed", "acme/files", text(&acme["handle"])],
    );
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "acme");

    step("one Restore fails two Sites, each with its fix, and restores the third");
    stage.lose_namespaces(&["acme", "bolt", "cork"]);
    admin.kubectl("delete storageclass large").expect_ok();
    let fixes = [
        "1 of 3 sites verified",
        text(&acme["handle"]),
        "--accept-data-loss",
        "--storage-class=large=NEW",
    ];
    restorer.expect_run(&["restore", "site", "site-acme", "site-bolt", "site-cork"], 3, &fixes);
    assert_eq!(in_files(&stage, "cork", "cat /files/text"), "cork");
    for site in ["acme", "bolt"] {
        assert_eq!(admin.get(&format!("pvc -n {site}"))["items"], json!([]));
    }

    step("a PVC moves to another class, and grows to the size of its snapshot");
    restorer.expect_run(
        &["restore", "site", "site-bolt", "--storage-class=large=standard"],
        0,
        &["1Gi instead of 1Mi"],
    );
    assert_eq!(in_files(&stage, "bolt", "cat /files/text"), "bolt");
    assert_eq!(admin.get("pvc files -n bolt")["spec"]["storageClassName"], "standard");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all snapshots"]
async fn a_cluster_without_snapshot_crds_names_the_pvc() {
    let Some(cluster) = TestCluster::start().await else { return };
    let admin = &cluster.admin;
    admin.set_up("{apiVersion: reprieve.dev/v1alpha1, kind: Site, metadata: {name: acme}, spec: {id: site-acme, tenant: {name: Acme}, data: {snapshots: true}}}");
    admin.wait_until("site acme", "active", |live| live["status"]["state"] == "Active");
    let spec = json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "csi": {"driver": DRIVER, "volumeHandle": "h"}});
    admin.create(&json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "static"}, "spec": spec})).expect_ok();
    admin.create(&claim("acme", "files", "")).expect_ok();
    admin.wait_for_claim("acme", "files");
    let plugin = crate::plugin::PluginUser(cluster.sandbox.admin_kubeconfig());
    plugin.expect_run(
        &["backup", "site-acme"],
        3,
        &["acme/files", "install the snapshot CRDs", "spec.data.exclude"],
    );
    admin
        .run(
            &[
                "patch",
                "site",
                "acme",
                "--type=merge",
                "-p",
                r#"{"spec":{"data":{"exclude":["acme/fi*"]}}}"#,
            ],
            "",
        )
        .expect_ok();
    plugin.expect_run(&["backup", "site-acme"], 0, &["verified"]);
}
