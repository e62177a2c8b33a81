//! Gets data back into a running Site, into a static volume and beside the live PVC.

use std::fs;

use serde_json::json;

use super::{WITH_DATA, store_only};
use crate::plugin::printed_commands;
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{
    claim, create_files, create_static_volume, in_files, mount, scale_files,
};
use crate::support::checks::text;
use crate::support::user::{condition, expect_condition, steps};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn a_running_site_gets_its_data_back_from_the_store() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    stage.create_site("acme", &store_only());
    create_files(&stage, "acme", "standard", "good");
    in_files(&stage, "acme", "mkdir '/files/a [b]'; echo one > '/files/a [b]/one'");
    stage.back_up("acme", "good");
    in_files(&stage, "acme", "rm -r /files/*; echo newer > /files/newer");
    let wiped = stage.volume_of("acme", "files");

    step("chosen paths go into a new PVC");
    let beside = ["restore-volume", "site-acme", "--claim=acme/files"];
    let run = |more: &[&str], code, facts: &[&str]| {
        restorer.expect_run(&[&beside, more].concat(), code, facts)
    };
    run(&["--into=files"], 3, &["already exists"]);
    run(&["--into=typo", "--path=missing"], 3, &["no file or directory", "missing"]);
    run(&["--into=part", "--path=a [b]", "--dry-run"], 0, &["acme/part", "backup store"]);
    assert!(
        admin.try_get("pvc part -n acme").is_err() && admin.try_get("pvc typo -n acme").is_err()
    );
    run(&["--into=part", "--path=a [b]"], 0, &["acme/part", "1 path"]);
    let part = stage.volume_of("acme", "part").1;
    assert_eq!(
        [stage.read(&part, "a [b]/one"), stage.read(&part, "text")],
        [Some("one\n".into()), None]
    );
    assert_eq!(in_files(&stage, "acme", "ls /files"), "newer");
    admin.kubectl("delete pvc part -n acme").expect_ok();

    step("a rollback keeps the current volume");
    restorer.expect_line("rollback site-acme --dry-run", 0, &["copy of backup good", &wiped.0]);
    restorer.expect_line("rollback site-acme --yes", 0, &["RolledBack"]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text; echo later > /files/later"), "good");
    assert_eq!(stage.read(&wiped.1, "newer").as_deref(), Some("newer\n"));

    step("a terminating PVC is reported, and the advice keeps its own volume");
    let current = stage.volume_of("acme", "files");
    admin.kubectl("delete pvc files -n acme --wait=false").expect_ok();
    let site = admin.wait_until("site acme", "the report", |live| {
        condition(live, "Ready").contains("False ClaimTerminating")
    });
    let advice = condition(&site, "Ready");
    restorer.expect_line(&printed_commands(&advice)[0], 0, &["RolledBack"]);
    assert_eq!(stage.volume_of("acme", "files"), current);
    assert_eq!(in_files(&stage, "acme", "cat /files/later"), "later");
    admin.wait_until("site acme", "ready", |live| condition(live, "Ready").starts_with("True"));
    assert_eq!(
        admin.get(&format!("pv {}", current.0))["spec"]["persistentVolumeReclaimPolicy"],
        "Delete"
    );

    step("a terminating PVC can also get the copy");
    admin.kubectl("delete pvc files -n acme --wait=false").expect_ok();
    restorer.expect_line("rollback site-acme --backup=good --yes", 0, &["RolledBack"]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text; ls /files | wc -l"), "good\n2");
    assert_eq!(stage.read(&current.1, "later").as_deref(), Some("later\n"));

    step("a restore does not bind a volume that a rollback has replaced");
    admin.wait_until("backups", "their end", |list| !list.to_string().contains("Reconciling"));
    stage.lose_namespaces(&["acme"]);
    restorer.expect_line("restore backup good", 0, &["replaced it since"]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "good");
    stage.expect_no_leak();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn only_an_empty_static_volume_is_filled() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    stage.create_site("acme", &json!({"data": {"store": true, "withoutSnapshot": "Live"}}));
    let disk = create_static_volume(&stage, "acme", "disk");
    create_files(&stage, "acme", "", "good");
    stage.back_up("acme", "good");

    step("a rollback does not write over the files of the PVC's own volume");
    fs::write(disk.join("text"), "newer").expect("write the file");
    restorer.expect_line("rollback site-acme --yes", 3, &["not empty"]);
    scale_files(&stage, "acme", true);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "newer");

    step("it fills that volume once it is empty");
    fs::remove_file(disk.join("text")).expect("wipe the disk");
    restorer.expect_line("rollback site-acme --yes", 0, &["RolledBack"]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "good");
    admin.wait_until("backups", "their end", |list| !list.to_string().contains("Reconciling"));

    step("another disk with the same manifest is neither taken for the data nor overwritten");
    admin.kubectl("delete deployment/files pvc/files pv/acme-static -n acme").expect_ok();
    fs::write(disk.join("text"), "foreign").expect("write the file");
    create_static_volume(&stage, "acme", "disk");
    restorer.expect_line("restore site site-acme", 3, &["not empty", "--from=volume"]);
    assert_eq!(fs::read_to_string(disk.join("text")).expect("the file"), "foreign");

    step("nor is storage that another PersistentVolume uses");
    fs::remove_file(disk.join("text")).expect("wipe the disk");
    create_static_volume(&stage, "other", "disk");
    restorer.expect_line("restore site site-acme", 3, &["shares its storage", "other-static"]);
    assert_eq!(fs::read_dir(&disk).expect("the disk").count(), 0);

    step("the empty one is filled");
    admin.kubectl("delete pv other-static").expect_ok();
    restorer.expect_line("restore site site-acme", 0, &["from the backup store"]);
    scale_files(&stage, "acme", true);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "good");
    stage.expect_no_leak();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn a_controller_gets_a_newer_volume_only_after_it_is_saved() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &[]).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    admin.set_up(DATABASE_CRD);
    stage.create_site("acme", &json!({}));
    let database = json!({"apiVersion": "example.com/v1", "kind": "Database", "metadata": {"name": "db", "namespace": "acme"}});
    crate::real_node::stage::eventually("the CRD", || admin.create(&database).ok);
    let uid = admin.get("database db -n acme")["metadata"]["uid"].take();
    let mut owned = claim("acme", "files", "standard");
    owned["metadata"]["ownerReferences"] = json!([{"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": uid, "controller": true}]);
    admin.create(&owned).expect_ok();
    mount(&stage, "acme", "files");
    let volume = stage.volume_of("acme", "files");
    stage.patch(
        &format!("pv/{}", volume.0),
        r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#,
    );
    stage.back_up("acme", "older");
    in_files(&stage, "acme", "echo survivor > /files/text");
    stage.lose_namespaces(&["acme"]);

    step("without a way to save it, the restore stops and asks");
    let mut class = admin.get("volumesnapshotclass standard");
    admin.kubectl("delete volumesnapshotclass standard").expect_ok();
    restorer.expect_line("restore site site-acme", 3, &["--skip-safety-backup", &volume.0]);
    assert!(admin.try_get("database db -n acme").is_err());

    step("the snapshot is taken before the custom resource exists");
    class["metadata"] = json!({"name": "standard"});
    admin.create(&class).expect_ok();
    let output = restorer.expect_line("restore site site-acme", 0, &["may be newer", "rollback"]);
    let saved = admin.get("backups -l reprieve.dev/safety-backup=true")["items"][0].take();
    expect_condition(&saved, "Verified", &["True"]);
    let created = admin.get("database db -n acme")["metadata"]["creationTimestamp"].take();
    assert!(text(&saved["status"]["completionTime"]) <= text(&created), "{saved}");
    assert_eq!(stage.volume_of("acme", "files"), volume);

    step("the advice brings back what the controller has overwritten");
    in_files(&stage, "acme", "echo rewound > /files/text");
    restorer.expect_line(&printed_commands(&output)[0], 0, &["RolledBack"]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "survivor");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all volumes"]
async fn one_command_keeps_the_terminating_pvcs_of_all_replicas() {
    let Some(stage) = Stage::without_bin(None, &[]).await else { return };
    let (admin, restorer) = (&stage.admin, &stage.restorer);
    stage.create_site("acme", &json!({}));
    admin.set_up(REPLICAS);
    let scale = |replicas: u32| {
        admin.kubectl(&format!("scale sts db -n acme --replicas={replicas}")).expect_ok();
        admin.wait_until("sts db -n acme", "ready", |live| {
            live["status"]["readyReplicas"] == replicas
        });
    };
    scale(1);
    stage.back_up("acme", "one-replica");
    scale(2);
    let volumes = || ["data-db-0", "data-db-1"].map(|claim| stage.volume_of("acme", claim));
    let before = volumes();
    admin.kubectl("delete pvc --all -n acme --wait=false").expect_ok();
    let site = admin.wait_until("site acme", "both PVCs", |live| {
        condition(live, "Ready").matches("--claim").count() == 2
    });
    let one = "rollback site-acme --claim acme/data-db-0 --from=volume --yes";
    restorer.expect_line(one, 3, &["terminating PVC acme/data-db-1"]);
    let advice = condition(&site, "Ready");
    restorer.expect_line(&printed_commands(&advice)[0], 0, &["RolledBack"]);
    assert_eq!(volumes(), before);
    assert!(before.iter().all(|(_, handle)| stage.stored("volumes").contains(handle)));
}

const REPLICAS: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: acme}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: db, image: 'postgres:sandbox', command: [sleep, '1000000'], volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: standard, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
";

const DATABASE_CRD: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Database, plural: databases}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";
