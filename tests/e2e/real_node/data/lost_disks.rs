//! Disks that vanish, that no node can reach, or that cannot be copied.

use serde_json::json;

use super::{WITH_DATA, store_only};
use crate::plugin::{PluginUser, printed_commands};
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{create_files, create_static_volume, in_files, scale_files};
use crate::support::user::{condition, expect_condition, steps};

impl Stage {
    /// Removes the disk of the PVC `files` from the storage system, and returns the name of its volume.
    pub fn lose_disk(&self, site: &str) -> String {
        let (name, handle) = self.volume_of(site, "files");
        std::fs::remove_dir_all(self.disks().join("volumes").join(handle)).expect("lose a disk");
        name
    }

    fn wait_for_bin(&self, site: &str) {
        let volume = format!("pv {}", self.volume_of(site, "files").0);
        self.admin.wait_until(&volume, "the bin", |it| {
            it["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn only_a_user_gives_up_a_lost_disk() {
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    for (site, store) in [("copied", true), ("plain", false)] {
        stage.create_site(site, &json!({"data": {"store": store}}));
        create_files(&stage, site, "standard", site);
        stage.back_up(site, site);
        stage.wait_for_bin(site);
        scale_files(&stage, site, false);
        stage.lose_disk(site);
        stage.admin.kubectl(&format!("delete deployment,pvc files -n {site}")).expect_ok();
    }

    let report = stage.restorer.expect_line(
        "restore site site-copied site-plain --yes",
        3,
        &["0 of 2 sites verified", "which may be healthy", "does not exist in the storage system"],
    );
    assert_eq!(stage.stored("volumes"), [].into(), "no copy has replaced a disk");
    let commands = printed_commands(&report);
    let rollback_of = |site: &str| commands.iter().find(|it| it.contains(site)).expect(&report);
    stage.restorer.expect_line(rollback_of("copied"), 0, &[]);
    assert_eq!(in_files(&stage, "copied", "cat /files/text"), "copied");

    stage.restorer.expect_line(rollback_of("plain"), 0, &[]);
    assert_eq!(in_files(&stage, "plain", "test ! -e /files/text && echo new > /files/text"), "");
    stage.restorer.expect_line(
        "restore site site-plain --accept-data-loss",
        3,
        &["nothing was changed"],
    );
    assert_eq!(in_files(&stage, "plain", "cat /files/text"), "new");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_recovery_leaves_a_dead_zone_and_keeps_its_disks() {
    let step = steps();
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    stage.admin.kubectl("label nodes --all zone=a").expect_ok();
    let term = json!({"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]});
    let zonal = json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
    let sites = ["rolled", "restored"];
    let volumes = sites.map(|site| {
        stage.create_site(site, &store_only());
        create_files(&stage, site, "standard", "copied");
        let volume = stage.volume_of(site, "files");
        stage.patch(&format!("pv/{}", volume.0), &zonal.to_string());
        stage.back_up(site, site);
        stage.wait_for_bin(site);
        in_files(&stage, site, "echo newer > /files/text");
        volume
    });

    stage.admin.kubectl("label nodes --all zone=b --overwrite").expect_ok();
    stage.admin.kubectl("delete pods --all -n rolled").expect_ok();
    stage.admin.kubectl("delete deployment,pvc files -n restored").expect_ok();

    step("a PVC that exists keeps its disk until the user decides");
    let advice = stage.restorer.expect_line(
        "restore site site-rolled --accept-data-loss --yes",
        3,
        &["nothing was changed"],
    );
    stage.restorer.expect_line(&printed_commands(&advice)[0], 0, &[]);

    step("so does a deleted one, because an autoscaler may add a node");
    let plan =
        stage.restorer.expect_line("restore site site-restored --dry-run", 0, &["No ready node"]);
    stage.restorer.expect_line(
        "restore site site-restored --object pvc/files --yes",
        3,
        &["No ready node"],
    );
    assert_eq!(stage.volume_of("restored", "files"), volumes[1]);
    let report = stage.restorer.expect_line(&printed_commands(&plan)[0], 0, &[]);
    stage.restorer.expect_line("restore site site-restored --yes", 0, &[]);
    for (site, (name, handle)) in sites.into_iter().zip(&volumes) {
        assert_eq!(in_files(&stage, site, "cat /files/text"), "copied");
        assert_eq!(stage.read(handle, "text").as_deref(), Some("newer\n"));
        let kept = stage.admin.get(&format!("pv {name}"));
        assert!(kept["metadata"]["annotations"]["reprieve.dev/keep-disk"].is_string(), "{kept}");
    }

    step("the zone returns");
    stage.admin.kubectl("label nodes --all zone=a --overwrite").expect_ok();
    stage.restorer.expect_line(&printed_commands(&report)[0], 0, &[]);
    assert_eq!(in_files(&stage, "restored", "cat /files/text"), "newer");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn the_default_policy_copies_a_local_volume_live_or_is_partial() {
    let movers =
        "--set=data.enabled=true,imagePullSecrets[0].name=registry,data.mover.podLabels.team=ops";
    let Some(stage) = Stage::start(None, &[movers]).await else { return };
    let secret = "create secret docker-registry registry -n reprieve-system --docker-server=registry.example \
                  --docker-username=a --docker-password=b";
    stage.admin.kubectl(secret).expect_ok();
    stage.patch("dpol/default", r#"{"spec":{"copyVolumes":true}}"#);
    create_static_volume(&stage, "local", "disk");
    for (site, class) in [("local", ""), ("cloud", "standard")] {
        stage.create_site(site, &json!({"data": null, "backup": {"schedule": "0 0 29 2 *"}}));
        create_files(&stage, site, class, site);
    }

    stage.start_backup("cloud", "cloud");
    stage.admin.wait_until("pods -n reprieve-data -l team=ops", "a mover", |it| {
        it["items"][0].is_object()
    });
    expect_condition(&stage.ended_backup("cloud"), "DataStored", &["True"]);
    let [original, copy] =
        ["system", "data"].map(|it| stage.admin.get(&format!("secret registry -n reprieve-{it}")));
    assert_eq!(original["data"], copy["data"]);

    // A pause of the workload must not make the next backup look like a loss.
    for (name, runs, consistency) in [("paused", false, "Stopped"), ("running", true, "Live")] {
        scale_files(&stage, "local", runs);
        let backup = stage.back_up("local", name);
        assert_eq!(backup["status"]["data"]["copies"][0]["consistency"], consistency, "{backup}");
        assert!(!condition(&backup, "LossDetected").starts_with("True"), "{backup}");
    }
    assert!(stage.bucket().join("data/site-local").exists());

    stage.patch_site("local", &json!({"data": {"withoutSnapshot": "Fail"}}));
    stage.restorer.expect_line("backup local", 3, &[]);
    stage.restorer.expect_line("backup ls local", 0, &["Monthly", "partial"]);
    stage.patch_site("local", &json!({"data": {"exclude": ["local/files"]}}));
    stage.back_up("local", "excluded");
    stage.patch_site("local", &json!({"data": null}));

    let metrics = stage.metrics();
    assert!(metrics.contains(r#"saved_files_timestamp_seconds{name="cloud"}"#), "{metrics}");
    let table =
        PluginUser(stage.sandbox.admin_kubeconfig()).expect_line("check", 0, &["Nobody receives"]);
    eprintln!("{table}{}", stage.admin.kubectl("get sites -o wide").expect_ok());
    let ends_with = |class, answer| {
        table.lines().any(|it| it.starts_with(class) && it.trim_end().ends_with(answer))
    };
    assert!(ends_with("-", "(live copy)") && ends_with("standard", "yes (copy)"), "{table}");

    stage.patch_site("local", &json!({"data": {"withoutSnapshot": "Live"}}));
    expect_condition(&stage.back_up("local", "live"), "DataStored", &["True"]);

    // Copies that have worked do not stop unnoticed.
    stage.admin.kubectl("delete volumesnapshotclass --all").expect_ok();
    stage.start_backup("cloud", "no-class");
    expect_condition(&stage.ended_backup("no-class"), "Verified", &["False", "cloud/files"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn no_workload_stops_for_a_dead_disk_and_no_doubt_replaces_a_healthy_one() {
    let step = steps();
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    stage.create_site("acme", &store_only());
    create_files(&stage, "acme", "standard", "copied");
    stage.admin.kubectl("create configmap settings -n acme").expect_ok();
    stage.back_up("acme", "nightly");
    stage.wait_for_bin("acme");
    in_files(&stage, "acme", "echo newer > /files/text");
    let volume = stage.volume_of("acme", "files");
    let pod = || stage.admin.get("pods -n acme")["items"][0]["metadata"].take();

    step("a Pod waits, and its event has the answer that EBS gives if another volume is missing");
    stage.admin.kubectl(r#"patch deployment/files -n acme -p {"spec":{"strategy":{"type":"Recreate","rollingUpdate":null},"template":{"spec":{"nodeSelector":{"back":"yes"}}}}}"#).expect_ok();
    stage.admin.wait_until("pods -n acme", "a waiting Pod", |it| {
        it["items"][1].is_null() && it["items"][0]["status"]["phase"] == "Pending"
    });
    let waiting = pod();
    stage.admin.create(&json!({
    "apiVersion": "v1", "kind": "Event", "type": "Warning", "reason": "FailedAttachVolume",
    "metadata": {"name": "attach", "namespace": "acme"},
    "involvedObject": {"kind": "Pod", "namespace": "acme", "name": waiting["name"], "uid": waiting["uid"]},
    "message": format!("Attach failed for volume {:?}: rpc error: code = Internal desc = InvalidVolume.NotFound: vol-other", volume.0),
})).expect_ok();
    stage.admin.kubectl("delete configmap settings -n acme").expect_ok();
    for _ in 0..2 {
        stage.restorer.expect_line(
            "restore site site-acme --yes",
            3,
            &["vol-other", "reprieve rollback"],
        );
    }
    stage.admin.kubectl("get configmap settings -n acme").expect_ok();
    stage.admin.kubectl("label nodes --all back=yes").expect_ok();
    scale_files(&stage, "acme", true);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "newer");

    step("the disk is really lost, and the workload runs on a new one");
    let undo = format!("undo --since={} --object=pvc --yes", chrono::Utc::now().format("%FT%TZ"));
    scale_files(&stage, "acme", false);
    stage.lose_disk("acme");
    stage.admin.kubectl("delete deployment,pvc files -n acme").expect_ok();
    create_files(&stage, "acme", "standard", "empty");
    let running = pod()["uid"].take();
    stage.restorer.expect_line(
        "bin restore acme --yes",
        3,
        &["does not exist in the storage system"],
    );
    let refusal = stage.restorer.expect_line(&undo, 3, &["does not exist in the storage system"]);
    assert_eq!(pod()["uid"], running);

    stage.restorer.expect_line(&printed_commands(&refusal)[0], 0, &[]);
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "copied");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn an_undo_gives_no_tenant_a_directory_that_has_lost_its_files() {
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    stage.use_local_path();
    let sites = ["wiped", "intact"];
    for site in sites {
        stage.create_site(site, &json!({"data": {"store": true, "snapshots": false}}));
        create_files(&stage, site, "local-path", "copied");
        stage.back_up(site, site);
        stage.wait_for_bin(site);
        in_files(&stage, site, "echo newer > /files/text");
    }

    let since = chrono::Utc::now().format("%FT%TZ");
    in_files(&stage, "wiped", "rm /files/text");
    for site in sites {
        stage.admin.kubectl(&format!("delete deployment,pvc files -n {site}")).expect_ok();
    }

    let undo = |site| format!("undo --since={since} --site={site} --yes");
    stage.restorer.expect_line(&undo("intact"), 0, &[]);
    assert_eq!(in_files(&stage, "intact", "cat /files/text"), "newer");

    let refusal = stage.restorer.expect_line(&undo("wiped"), 3, &["it is empty"]);
    let commands = printed_commands(&refusal);
    let restore = commands.iter().find(|it| it.contains("--from=store")).expect(&refusal);
    stage.restorer.expect_line(restore, 0, &[]);
    assert_eq!(in_files(&stage, "wiped", "cat /files/text"), "copied");
}
