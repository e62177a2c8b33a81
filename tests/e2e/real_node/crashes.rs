//! Kills the operator after its writes during backups, a rollback and a restore, and then expires the
//! backups. The storage system must have exactly the snapshots that the backups need.

use std::collections::HashSet;
use std::time::Duration;

use crate::support::install::install;
use reprieve::sandbox::Proxy;
use reprieve::sandbox::proxy::{Call, Fault, Rule, Verb};
use serde_json::{Value, json};

use super::stage::{Stage, handles};
use super::tenant::{create_files, in_files};
use crate::support::expiry::Housekeeper;
use crate::support::user::{expect_condition, steps};

/// How many writes each process may make. Some steps need several writes to make progress.
const WRITES: [usize; 8] = [1, 1, 1, 1, 2, 1, 1, 5];
/// Each new process tests a Restore's snapshots again before it marks the Site, with three writes for each. Under load, the
/// Site's status changes meanwhile, so the mark conflicts, and reporting that takes another write. No fixed number is
/// enough for every Restore, so each round that reaches no new object adds this many writes to its last process.
const MORE_WRITES: usize = 3;
/// Imitates a loaded machine.
const SLOW_READ: Duration = Duration::from_millis(300);

/// Tells the writes of an operation apart. A rollback writes its status once for each stage.
fn identity(call: &Call) -> String {
    let stage = &call.body["status"]["rollback"]["stage"];
    format!("{:?} {} {} {stage}", call.verb, call.uri, call.name)
}

/// Starts operators with these arguments, and kills them until the object satisfies `is_done`. Each write
/// ends the first process that makes it, and [`WRITES`] says which repetitions do too. Returns the object.
pub async fn with_crashes(
    stage: &Stage,
    (proxy, args): (&Proxy, &[&str]),
    what: &str,
    is_done: impl Fn(&Value) -> bool,
) -> Value {
    let kubeconfig = proxy.kubeconfig(&stage.sandbox.operator_kubeconfig()).expect("a kubeconfig");
    let mut written: HashSet<String> = HashSet::new();
    let mut fruitless = 0;
    for (crashes, mut writes) in WRITES.into_iter().cycle().take(200).enumerate() {
        if (crashes + 1) % WRITES.len() == 0 {
            writes += MORE_WRITES * (fruitless / WRITES.len());
        }
        let live = stage.admin.try_get(what).unwrap_or_default();
        if is_done(&live) {
            eprintln!("         {what}: done after {crashes} crashes");
            assert!(crashes > 1, "{what} ended without a crash");
            proxy.clear();
            return live;
        }
        let is_relevant = |call: &Call| {
            let resource = call.resource.as_str();
            ["backups", "restores", "deployments", "jobs", "secrets", "namespaces", "statefulsets"]
                .contains(&resource)
                || ["volumesnapshot", "persistentvolume"]
                    .iter()
                    .any(|kind| resource.starts_with(kind))
                || ["pods", "configmaps"].contains(&resource)
                    && !call.namespace.starts_with("reprieve-")
                || resource == "sites" && call.subresource.is_empty()
        };
        proxy.clear();
        let made = written.clone();
        let is_new = move |call: &Call| !made.contains(&identity(call));
        proxy.add(Rule::new(Fault::HoldAnswer).writes().when(is_relevant).when(is_new));
        proxy.add(Rule::new(Fault::HoldAnswer).writes().when(is_relevant).nth(writes));
        if what.starts_with("restore") {
            let is_slow =
                |call: &Call| call.verb == Verb::Get && call.resource.starts_with("volumesnapshot");
            proxy.add(Rule::new(Fault::Delay(SLOW_READ)).when(is_slow));
        }
        let earlier = proxy.writes().len();
        let mut operator =
            stage.sandbox.start_operator_as(&kubeconfig, args).await.expect("start the operator");
        for _ in 0..300 {
            if proxy.until_held(Duration::from_millis(200)).await.is_ok()
                || is_done(&stage.admin.try_get(what).unwrap_or_default())
            {
                break;
            }
        }
        operator.process_mut().kill().expect("kill the operator");
        proxy.release();

        let mut own = proxy.writes().split_off(earlier);
        own.retain(is_relevant);
        let known = written.len();
        written.extend(own.iter().map(identity));
        fruitless = if written.len() > known { 0 } else { fruitless + 1 };
        if fruitless > 0 && writes > 2 {
            let own: Vec<_> = own.iter().map(Call::brief).collect();
            eprintln!("         {what}: process {crashes} reached no new object: {own:?}");
        }

        // The next process need not wait for the Lease to expire.
        stage
            .admin
            .kubectl("delete lease reprieve -n reprieve-system --ignore-not-found")
            .expect_ok();
    }
    let last: Vec<_> = proxy.writes().iter().rev().take(20).map(|call| call.brief()).collect();
    panic!(
        "{what} did not end: {}; the last writes, newest first: {last:#?}",
        stage.admin.get(what)["status"]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all node-crashes"]
async fn no_crash_loses_data_or_leaks_a_snapshot() {
    let step = steps();
    let Some(stage) = Stage::bare(None).await else { return };
    install(&stage.sandbox).await;
    let start = async || stage.sandbox.start_operator(&[]).await.expect("start the operator");
    let operator = start().await;
    stage.create_site("acme", &json!({"data": {"snapshots": true, "snapshotTimeoutSeconds": 600}}));
    stage.create_site("bolt", &json!({"data": {"snapshots": true, "snapshotTimeoutSeconds": 10}}));
    create_files(&stage, "acme", "standard", "first");
    create_files(&stage, "bolt", "standard", "other");
    drop(operator);
    let proxy = stage.sandbox.start_proxy().expect("start a proxy");
    let has_ended = |live: &Value| live["status"]["completionTime"].is_string();

    step("a backup");
    stage.start_backup("acme", "first");
    let first = with_crashes(&stage, (&proxy, &[]), "bkp first", has_ended).await;
    expect_condition(&first, "Verified", &["True"]);
    stage.expect_only_snapshots(&handles(&first));

    step("a backup that fails");
    let fault = stage.fault("snapshots-not-ready", "");
    stage.start_backup("bolt", "failing");
    expect_condition(
        &with_crashes(&stage, (&proxy, &[]), "bkp failing", has_ended).await,
        "Verified",
        &["False SnapshotFailed"],
    );
    stage.expect_only_snapshots(&handles(&first));
    std::fs::remove_file(fault).expect("end the fault");

    step("a rollback");
    in_files(&stage, "acme", "echo second > /files/text");
    let kept = stage.volume_of("acme", "files");
    let spec = json!({"source": {"backupRefs": [{"name": "first"}]}, "rollback": {}});
    stage.admin.create(&json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "back"}, "spec": spec})).expect_ok();
    let operator = start().await;
    let planned = stage
        .admin
        .wait_until("restore back", "a plan", |live| live["status"]["rollback"].is_object());
    drop(operator);
    let confirm =
        json!({"spec": {"rollback": {"confirm": planned["status"]["rollback"]["digest"]}}})
            .to_string();
    stage.admin.run(&["patch", "restore", "back", "--type=merge", "-p", &confirm], "").expect_ok();
    expect_condition(
        &with_crashes(&stage, (&proxy, &[]), "restore back", has_ended).await,
        "Succeeded",
        &["True RolledBack"],
    );
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "first");
    let kept_file = stage.disks().join("volumes").join(&kept.1).join("data/text");
    assert_eq!(std::fs::read_to_string(kept_file).expect("the kept volume"), "second\n");
    let operator = start().await;
    let safety =
        stage.admin.wait_until("backups -l reprieve.dev/safety-backup=true", "its end", |list| {
            has_ended(&list["items"][0])
        });
    stage.expect_only_snapshots(&(&handles(&first) | &handles(&safety["items"][0])));
    drop(operator);

    step("a restore of a lost namespace");
    stage.lose_namespaces(&["acme"]);
    stage.restorer.expect_run(
        &["restore", "backup", "first", "--from=snapshot", "--name=again", "--no-wait"],
        0,
        &[],
    );
    expect_condition(
        &with_crashes(&stage, (&proxy, &[]), "restore again", has_ended).await,
        "Succeeded",
        &["True"],
    );
    assert_eq!(in_files(&stage, "acme", "cat /files/text"), "first");

    step("expiry deletes a snapshot with its backup, and not before");
    let _operator = start().await;
    let second = stage.back_up("acme", "second");
    // The restore has gone back to before the rollback, so only the safety backup has the volume in between.
    expect_condition(&second, "LossDetected", &["VolumeLost"]);
    let held = safety["items"][0]["metadata"]["name"].as_str().expect("a name");
    stage.restorer.expect_run(&["backup", "release", held], 0, &[]);
    let housekeeper = Housekeeper::new(&stage.sandbox).await;
    housekeeper.run_after_days(0).await;
    let earlier = &handles(&first) | &handles(&safety["items"][0]);
    stage.expect_only_snapshots(&(&earlier | &handles(&second)));
    let pin = |change: &str| {
        let content = first["status"]["snapshots"][0]["content"].as_str().expect("a content");
        stage
            .admin
            .kubectl(&format!(
                "annotate volumesnapshotcontent {content} reprieve.dev/keep-disk{change}"
            ))
            .expect_ok();
    };
    pin("=audit");
    housekeeper.run_after_days(400).await;
    assert!(stage.admin.try_get("bkp first").is_err(), "the backup has not expired");
    stage.expect_only_snapshots(&(&handles(&first) | &handles(&second)));
    pin("-");
    housekeeper.run_after_days(400).await;
    stage.expect_only_snapshots(&handles(&second));
}
