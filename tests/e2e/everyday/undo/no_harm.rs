//! An undo of changes leaves alone what works, and does not stop halfway.

use serde_json::json;

use super::changes::last_command;
use super::{DATABASE, Office, undo_from_now};

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_keeps_state_repairs_and_the_responders_work() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let annotate = |manager: &str, values: &str| {
        office.kubectl(&format!(
            "annotate cm db-lock -n acme --overwrite --field-manager={manager} {values}"
        ));
    };
    let lock = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {
        "name": "db-lock", "annotations": {"leader": "db-1", "standby": "db-0", "ttl": "20"},
    }});
    office
        .admin
        .with_input("create -n acme --field-manager=elector -f -", &lock.to_string())
        .expect_ok();
    office.kubectl("create cronjob cleanup -n acme --image=good --schedule=@yearly");
    office.set("pruned", "good");
    let wider = undo_from_now();
    annotate("pipeline", "ttl=30");

    let undo = undo_from_now();
    office.set_password("acme", "bad");
    office.set("pruned", "bad");
    let too_late = undo_from_now();
    office.set_password("acme", "worse");
    office.set("added", "bad");
    office.kubectl("set image cronjob/cleanup -n acme cleanup=bad");
    annotate("script", "ttl=0");
    annotate("elector", "leader=db-0 standby-");

    office.kubectl(r#"patch cronjob cleanup -n acme -p {"spec":{"suspend":true}}"#);
    office.kubectl("delete configmap added pruned -n acme");
    let cron_job = || office.admin.get("cronjob cleanup -n acme")["spec"].take();
    let lock = || office.admin.get("cm db-lock -n acme")["metadata"]["annotations"].take();
    for command in [&undo, &undo, &too_late] {
        office.run("oncall", &format!("{command} --changes --yes"), 0, &[]);

        assert_eq!(
            (office.password("acme"), office.value("pruned")),
            ("of-acme".into(), json!("good"))
        );
        assert_eq!(lock(), json!({"leader": "db-0", "ttl": "30"}));
        assert_eq!(cron_job()["suspend"], true);
        assert_eq!(
            cron_job()["jobTemplate"]["spec"]["template"]["spec"]["containers"][0]["image"],
            "good"
        );
        assert!(!office.has("configmap added -n acme"));
    }

    // The kept fields do not hide how far the first undo went back.
    office.run("oncall", &format!("{wider} --changes --object=configmap/db-lock --yes"), 0, &[]);
    assert_eq!(lock(), json!({"leader": "db-0", "ttl": "20"}));
    office.run("oncall", &format!("{undo} --changes --object=cronjob/cleanup --yes"), 0, &[]);
    assert_eq!(cron_job()["suspend"], false);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn recorded_state_goes_back_only_with_its_volumes() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let record = |system: &str| {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {
            "name": "db-config", "annotations": {"system": system}, "labels": {"chart": "shop"},
        }});
        let apply = "apply --server-side -n acme --field-manager=elector -f -";
        office.admin.with_input(apply, &object.to_string()).expect_ok();
    };
    let state = || {
        let system = &office.admin.get("cm db-config -n acme")["metadata"]["annotations"]["system"];
        let volume = &office.admin.get("pvc data-db-0 -n acme")["spec"]["volumeName"];
        json!([system, volume])
    };
    let recreate = |disk: &str| {
        office.kubectl("delete sts/db pvc/data-db-0 -n acme");
        office
            .admin
            .wait_until("pv acme-disk", "its release", |it| it["status"]["phase"] == "Released");
        let manifests = DATABASE
            .replace("TENANT-disk", disk)
            .replace("Handle: TENANT", &format!("Handle: {disk}"));
        office.admin.apply(&manifests.replace("TENANT", "acme")).expect_ok();
        office.admin.wait_until("sts db -n acme", "ready", |it| it["status"]["readyReplicas"] == 1);
        undo_from_now();
        record(disk);
    };
    record("first");

    // Another workload of the same chart keeps its volume.
    office.admin.apply(include_str!("standalone_pod.yaml")).expect_ok();
    office.kubectl("label pod debug -n acme chart=shop");
    office.admin.wait_for_claim("acme", "notes");

    // A sync recreates the database on an empty disk, and someone opens a shell on that.
    let undo = undo_from_now() + " --changes";
    recreate("second");
    let shell = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "shell", "namespace": "acme"},
        "spec": {
            "containers": [{"name": "shell", "image": "shell"}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data-db-0"}}],
        },
    });
    office.admin.create(&shell).expect_ok();

    for flag in ["--dry-run", "--yes"] {
        office.run("oncall", &format!("{undo} {flag}"), 3, &["describes the data", "Pod shell"]);
        assert_eq!(state(), json!(["second", "second"]));
    }

    office.kubectl("delete pod shell -n acme");
    for _ in 0..2 {
        office.run("oncall", &format!("{undo} --yes"), 0, &[]);
        assert_eq!(state(), json!(["first", "acme-disk"]));
    }

    // The replacement is deleted too, so its record describes no disk that the undo returns.
    let undo = undo_from_now();
    recreate("brief");
    office.kubectl("delete sts/db pvc/data-db-0 -n acme");
    office.admin.wait_until("pv brief", "its release", |it| it["status"]["phase"] == "Released");
    // A workload without a PVC has kept running, and has its own record.
    office.kubectl("create deployment db-worker -n acme --image=worker");
    undo_from_now();
    let lock = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "db-worker-lock", "annotations": {"holder": "a"}}});
    let apply = "apply --server-side -n acme --field-manager=elector -f -";
    office.admin.with_input(apply, &lock.to_string()).expect_ok();
    office.run("oncall", &format!("{undo} --dry-run"), 0, &["db-config"]);
    for _ in 0..2 {
        office.run("oncall", &format!("{undo} --yes"), 0, &[]);
        assert_eq!(state(), json!(["first", "acme-disk"]));
    }

    assert_eq!(
        office.admin.get("cm db-worker-lock -n acme")["metadata"]["annotations"]["holder"],
        "a"
    );

    // This time, the old volume is gone before the undo.
    let undo = undo_from_now() + " --changes";
    recreate("third");
    office.run("owner", "bin empty acme --volume=acme-disk --yes", 0, &[]);
    office.admin.wait_until("pv acme-disk", "its release", |it| {
        it["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
    });
    office.kubectl("delete pv acme-disk");
    office.run("oncall", &format!("{undo} --yes"), 3, &["stateful software"]);
    assert_eq!(state(), json!(["third", "third"]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn what_a_reverted_workload_needs_comes_back_first() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.kubectl(r#"patch sts db -n acme -p {"spec":{"persistentVolumeClaimRetentionPolicy":{"whenScaled":"Delete"}}}"#);
    let before = office.database("acme");

    for selection in ["", " --object=statefulset/db"] {
        let undo = undo_from_now();
        office.kubectl("scale sts db -n acme --replicas=0");
        office
            .admin
            .wait_until("pv acme-disk", "its release", |it| it["status"]["phase"] == "Released");
        let until = undo_from_now().replace("undo --since", "--until");
        undo_from_now();
        office.kubectl("delete secret db -n acme");

        let undo = format!("{undo} {until} --changes{selection}");
        office.run("oncall", &format!("{undo} --exclude=pvc --dry-run"), 3, &["it needs"]);
        let result = office.run("oncall", &format!("{undo} --yes"), 0, &[]);
        assert_eq!(office.database("acme"), before);
        assert!(
            last_command(&result).contains("--repairs") && !result.contains("RolledBack"),
            "{result}"
        );

        office.admin.wait_until("pv acme-disk", "the bin", |it| {
            let record =
                crate::support::checks::text(&it["metadata"]["annotations"]["reprieve.dev/claim"]);
            record.contains(crate::support::checks::text(&it["spec"]["claimRef"]["uid"]))
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_that_only_removes_a_field_is_not_undone() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.set("settings", "good");
    let undo = undo_from_now();
    office.kubectl("label configmap settings -n acme wrong=true");

    // A relative period starts later each time that the command runs.
    for undo in [undo, undo_from_now()] {
        office.run("oncall", &format!("{undo} --changes --yes"), 0, &[]);
        let live = office.admin.get("configmap settings -n acme");
        assert!(live["metadata"]["labels"]["wrong"].is_null(), "{live}");
    }
}
