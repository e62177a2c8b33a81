//! The queue for snapshots and movers, with refusals and restarts.

use std::time::Duration;

use serde_json::{Value, json};

use super::{WITH_DATA, by_operator, store_only};
use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::{claim, create_files, in_files, mount};
use crate::support::user::{condition, expect_condition, steps};

/// Makes an admission policy refuse new objects in the movers' namespace, unless the expression holds.
pub fn refuse_movers(stage: &Stage, resource: &str, unless: &str) {
    let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": [resource]});
    let selector = json!({"matchLabels": {"kubernetes.io/metadata.name": "reprieve-data"}});
    let policy = json!({
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": selector},
        "validations": [{"expression": unless, "message": "root is not allowed"}],
    });
    let binding = json!({"policyName": "no-root", "validationActions": ["Deny"]});

    for (kind, spec) in
        [("ValidatingAdmissionPolicy", policy), ("ValidatingAdmissionPolicyBinding", binding)]
    {
        let metadata = json!({"name": "no-root"});
        let object = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": metadata, "spec": spec});
        stage.admin.create(&object).expect_ok();
    }
}

/// Stops the operator, runs `meanwhile`, and starts it again.
pub fn restart_operator(stage: &Stage, meanwhile: impl FnOnce()) {
    let lease = stage.admin.get("lease reprieve -n reprieve-system");
    let pod = lease["spec"]["holderIdentity"].as_str().and_then(|it| it.split('_').next());
    let scale = |count| format!("scale deployment reprieve -n reprieve-system --replicas={count}");
    stage.admin.kubectl(&scale(0)).expect_ok();
    stage.admin.wait_until(
        &format!("pod {} -n reprieve-system", pod.expect("a leader")),
        "its end",
        Value::is_null,
    );

    meanwhile();
    stage.admin.kubectl(&scale(1)).expect_ok();
}

/// Writes the same text to a Site's ConfigMap and to its file.
fn set_version(stage: &Stage, site: &str, version: &str) {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "app", "namespace": site}, "data": {"version": version}});
    stage.admin.apply(&map.to_string()).expect_ok();
    in_files(stage, site, &format!("echo {version} > /files/text"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_waiting_backup_is_silent_and_a_refused_mover_fails_only_its_copy() {
    let step = steps();
    let one_mover = [&WITH_DATA[..], &["--set=data.movers=1"]].concat();
    let Some(stage) = Stage::start(None, &one_mover).await else { return };
    let admin = &stage.admin;
    stage.create_site("plain", &store_only());
    for site in ["acme", "bolt", "cork"] {
        stage.create_site(site, &store_only());
        create_files(&stage, site, "standard", site);
    }

    step("the third Backup waits before its snapshot");
    let slow = stage.fault("snapshots-not-ready", "");
    stage.start_backup("acme", "acme");
    stage.start_backup("bolt", "bolt");
    eventually("two snapshots", || stage.stored("snapshots").len() == 2);
    stage.patch_site("cork", &json!({"data": {"copyTimeoutSeconds": 60}}));
    stage.start_backup("cork", "cork");
    admin.wait_until("bkp cork", "the queue", |it| {
        condition(it, "Queued").starts_with("True") || stage.stored("snapshots").len() > 2
    });
    assert_eq!(stage.stored("snapshots").len(), 2);

    step("it sends no request, and a Site without volumes passes it");
    let mut audit = stage.sandbox.audit_from_now().expect("the audit log");
    stage.back_up("plain", "plain");
    tokio::time::sleep(Duration::from_secs(60)).await;
    let requests = by_operator(audit.read().expect("the audit log"));
    assert_eq!(
        requests.iter().filter(|it| it.resource == "backups" && it.name == "cork").count(),
        0
    );
    let metrics = stage.metrics();
    let wait =
        metrics.lines().find_map(|it| it.strip_prefix("reprieve_backup_queue_wait_seconds "));
    assert!(wait.and_then(|it| it.parse::<i64>().ok()) >= Some(59), "{wait:?}");

    step("it is woken long before its next check, and its wait has not used up its time");
    std::fs::remove_file(slow).expect("end the fault");
    for name in ["acme", "bolt", "cork"] {
        let backup = stage.ended_backup(name);
        expect_condition(&backup, "Verified", &["True"]);
        assert_eq!(condition(&backup, "Queued"), "absent");
    }

    step("a refused Pod fails the copy, and the objects are saved");
    refuse_movers(&stage, "pods", "false");
    set_version(&stage, "acme", "saved");
    stage.start_backup("acme", "refused");
    expect_condition(
        &stage.ended_backup("refused"),
        "Verified",
        &["False DataIncomplete", "root is not allowed"],
    );
    admin.kubectl("delete configmap app -n acme").expect_ok();
    stage.restorer.expect_line("restore backup refused --object=configmap/app", 0, &[]);
    assert_eq!(admin.get("configmap app -n acme")["data"]["version"], "saved");
    stage.expect_no_leak();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_restart_keeps_objects_and_files_from_one_moment() {
    let step = steps();
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let admin = &stage.admin;
    let sites = ["acme", "bolt"];
    for site in sites {
        stage.create_site(site, &store_only());
        create_files(&stage, site, "standard", site);
        set_version(&stage, site, "old");
    }

    step("one Backup has its archive, and the other gets its snapshot while the operator is down");
    let slow = stage.fault("snapshots-not-ready", "");
    let quota =
        stage.fault(&format!("refuse-snapshots.{}", stage.volume_of("bolt", "files").1), "quota");
    sites.iter().for_each(|site| stage.start_backup(site, site));
    admin.wait_until("bkp acme", "its snapshot", |it| {
        it["status"]["snapshots"][0]["state"] == "Taken"
    });
    admin.wait_until("bkp bolt", "the error", |it| {
        condition(it, "SnapshotsReady").contains("quota")
    });
    restart_operator(&stage, || {
        std::fs::remove_file(quota).expect("end the fault");
        eventually("both snapshots", || stage.stored("snapshots").len() == 2);
        sites.iter().for_each(|site| set_version(&stage, site, "new"));
    });

    step("the outdated snapshot is taken again, although it is not ready");
    eventually("a third snapshot", || stage.stored("snapshots").len() == 3);
    std::fs::remove_file(slow).expect("end the fault");
    for site in sites {
        expect_condition(&stage.ended_backup(site), "Verified", &["True"]);
    }

    stage.lose_namespaces(&sites);
    for (site, version) in sites.into_iter().zip(["old", "new"]) {
        stage.restorer.expect_line(&format!("restore backup {site} --from=store"), 0, &[]);
        assert_eq!(in_files(&stage, site, "cat /files/text"), version);
        assert_eq!(admin.get(&format!("configmap app -n {site}"))["data"]["version"], version);
    }
    stage.expect_no_leak();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn an_outage_before_the_archive_costs_one_more_snapshot() {
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let admin = &stage.admin;
    stage.create_site("acme", &store_only());
    create_files(&stage, "acme", "standard", "old");
    let quota = stage.fault("refuse-snapshots", "quota");
    stage.start_backup("acme", "late");
    admin.wait_until("bkp late", "the error", |it| {
        condition(it, "SnapshotsReady").contains("quota")
    });

    // A file in the place of the Site's directory refuses the archive, while the store seems available.
    let directory = stage.bucket().join("sites/site-acme");
    let _ = std::fs::remove_dir_all(&directory);
    std::fs::create_dir_all(stage.bucket().join("sites")).expect("create its parent");
    std::fs::write(&directory, "").expect("block the directory");
    std::fs::remove_file(quota).expect("end the fault");
    admin.wait_until("bkp late", "the outage", |it| {
        condition(it, "Succeeded").contains("StoreUnavailable")
    });
    set_version(&stage, "acme", "new");
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert_eq!(stage.stored("snapshots").len(), 1);

    std::fs::remove_file(directory).expect("end the outage");
    expect_condition(&stage.ended_backup("late"), "Verified", &["True"]);
    stage.lose_namespaces(&["acme"]);
    stage.restorer.expect_line("restore backup late --from=store", 0, &[]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "new");
    assert_eq!(admin.get("configmap app -n acme")["data"]["version"], "new");
    stage.expect_no_leak();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_new_pvc_during_a_slow_snapshot_keeps_objects_and_files_from_one_moment() {
    let Some(stage) = Stage::without_bin(None, &WITH_DATA).await else { return };
    let admin = &stage.admin;
    stage.create_site("acme", &store_only());
    create_files(&stage, "acme", "standard", "old");
    set_version(&stage, "acme", "old");
    let slow = stage.fault("snapshots-not-ready", "");
    stage.start_backup("acme", "slow");
    admin.wait_until("bkp slow", "its archive", |it| !it["status"]["resourceVersions"].is_null());

    set_version(&stage, "acme", "new");
    admin.create(&claim("acme", "more", "standard")).expect_ok();
    mount(&stage, "acme", "more");
    std::fs::remove_file(slow).expect("end the fault");
    expect_condition(&stage.ended_backup("slow"), "Verified", &["True"]);

    stage.lose_namespaces(&["acme"]);
    stage.restorer.expect_line("restore backup slow --from=store", 0, &[]);
    let version = admin.get("configmap app -n acme")["data"]["version"].take();
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), version);
    stage.expect_no_leak();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_backup_that_is_overtaken_reports_no_loss() {
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    let admin = &stage.admin;
    stage.create_site("acme", &store_only());
    create_files(&stage, "acme", "standard", "first");
    let slow = stage.fault("snapshots-not-ready", "");
    stage.start_backup("acme", "earlier");
    admin.wait_until("bkp earlier", "its snapshot", |it| {
        it["status"]["snapshots"][0]["state"] == "Taken"
    });

    for index in 0..30 {
        admin.kubectl(&format!("create secret generic new-{index} -n acme")).expect_ok();
    }
    stage.patch_site("acme", &json!({"data": {"store": false}}));
    stage.back_up("acme", "later");
    std::fs::remove_file(slow).expect("end the fault");

    let earlier = stage.ended_backup("earlier");
    expect_condition(&earlier, "Verified", &["True"]);
    assert_eq!(condition(&earlier, "LossDetected"), "absent");
}
