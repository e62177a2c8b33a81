//! Tests purge waves on a real cluster (I1, I7): their sizes, the pause, the gate check before each
//! wave, a cancellation during a wave, and a Site that is recreated under a planned name. The
//! results are checked against the API server's audit log and the live objects.
//!
//! All steps share one cluster, because it takes seconds to start.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::support::cluster::TestCluster;
use crate::support::user::{
    Snapshot, WAIT_TIMEOUT, all_steps, condition, expect, expect_condition,
};
use chrono::{DateTime, Utc};
use reprieve::kinds::names;
use reprieve::sandbox::audit;
use serde_json::{Value, json};

const SITES: usize = 20;
/// Pause between two waves, in seconds.
const PAUSE: i64 = 6;
const FINALIZER: &str = "example.com/holds";

fn site(n: usize) -> String {
    format!("w-{n:02}")
}

fn id(n: usize) -> String {
    format!("wave-{n:02}")
}

fn build(stage: &TestCluster) {
    let waves = json!({"first": 1, "maxPercent": 10, "pauseSeconds": PAUSE});
    patch_policy(stage, &json!({"blastRadius": {"maxEntities": SITES}, "waves": waves}));
    let sites = (1..=SITES).map(|n| {
        json!({
            "apiVersion": names::API_VERSION, "kind": "Site", "metadata": {"name": site(n)},
            "spec": {"id": id(n), "tenant": {"name": format!("Tenant {n}")}},
        })
    });
    let list = json!({"apiVersion": "v1", "kind": "List", "items": sites.collect::<Vec<_>>()});
    stage.admin.with_input("create -f -", &list.to_string()).expect_ok();
    stage.admin.kubectl("wait --for=condition=Ready site --all").expect_ok();
    let notes = (1..=SITES).map(|n| {
        // The finalizer keeps one namespace terminating until the test removes it.
        let finalizers: &[&str] = if n == 4 { &[FINALIZER] } else { &[] };
        json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": {"n": n.to_string()},
            "metadata": {"name": "note", "namespace": site(n), "finalizers": finalizers},
        })
    });
    let list = json!({"apiVersion": "v1", "kind": "List", "items": notes.collect::<Vec<_>>()});
    stage.admin.with_input("create -f -", &list.to_string()).expect_ok();
}

fn patch_policy(stage: &TestCluster, spec: &Value) {
    let patch = json!({ "spec": spec }).to_string();
    stage.admin.run(&["patch", "dpol", "default", "--type=merge", "-p", &patch], "").expect_ok();
}

fn time(value: &Value) -> DateTime<Utc> {
    value
        .as_str()
        .and_then(|text| text.parse().ok())
        .unwrap_or_else(|| panic!("invalid time: {value}"))
}

async fn snapshots(
    stage: &TestCluster,
    numbers: impl IntoIterator<Item = usize>,
) -> BTreeMap<usize, Snapshot> {
    let mut all = BTreeMap::new();
    for n in numbers {
        all.insert(n, stage.snapshot(&site(n)).await);
    }
    all
}

fn is_in_wave(live: &Value, number: i64) -> bool {
    live["status"]["wave"]["number"] == number
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn waves_recheck_gates_and_stop_on_cancel() {
    let Some(stage) = TestCluster::start().await else { return };
    let step = crate::support::user::steps();
    build(&stage);
    let mut before = snapshots(&stage, 1..=SITES).await;
    step("built");
    let ids: Vec<String> = (1..=SITES).map(id).collect();
    stage.hold("waves", "Site", &ids.iter().map(String::as_str).collect::<Vec<_>>(), 10);
    step("held");
    gates_are_checked_before_each_wave(&stage, &mut before).await;
    step("a gate closed and reopened between two waves");
    cancelled_within_a_wave(&stage, &before).await;
    step("cancelled during the third wave");
    let source = json!({"deletionRequestRef": {"name": "waves"}});
    let live = stage.try_restore("back", &source);
    // The Site that was restored earlier is left unchanged.
    assert_eq!(live["status"]["sites"]["verified"], 4, "{}", live["status"]);
    before[&1]
        .expect_untouched(&stage.snapshot(&site(1)).await, "the Site that was restored earlier");
    for (n, now) in snapshots(&stage, 1..=4).await {
        before[&n].expect_equal(&now, &format!("{} after the restore", site(n)));
    }
    step("restored");
    if all_steps() {
        recreated_site_is_not_purged(&stage).await;
        step("held Site recreated under the same name");
    }
    let recreated = format!("sites//{}", site(SITES));
    let by_admin = if all_steps() { &[&*recreated][..] } else { &[] };
    let purged = crate::support::audit::expect_invariants_except(&stage.sandbox, by_admin);
    assert!(purged > 0, "expected a purge in the audit log");
    stage.sandbox.stop().expect("the sandbox stops");
}

/// Lengthens the policy's retention window after the first wave, which blocks the next wave until
/// the change is reverted. A purged Site that is restored in the meantime is outside the request. A
/// Site that changes in the meantime is backed up again.
async fn gates_are_checked_before_each_wave(
    stage: &TestCluster,
    before: &mut BTreeMap<usize, Snapshot>,
) {
    let live = stage.admin.wait_until("dreq waves", "the end of the first wave", |live| {
        is_in_wave(live, 1) && !live["status"]["wave"]["endTime"].is_null()
    });
    let first = live["status"]["wave"].clone();
    assert_eq!((&first["entities"], &first["purged"]), (&json!(1), &json!(1)), "{first}");
    patch_policy(stage, &json!({"retention": {"minimumSeconds": 600, "defaultSeconds": 600}}));
    let live = stage.admin.wait_until("dreq waves", "a longer retention window", |live| {
        condition(live, "RetentionElapsed").starts_with("False WindowRunning")
    });
    assert!(
        is_in_wave(&live, 1),
        "the gate should close during the pause: {}",
        live["status"]["wave"]
    );
    stage.restore("early", &json!({"sites": {"ids": [id(1)]}}));
    before.insert(1, stage.snapshot(&site(1)).await);
    let patch = r#"{"data":{"n":"changed while it is held"}}"#;
    stage.admin.run(&["patch", "configmap", "note", "-n", &site(2), "-p", patch], "").expect_ok();
    before.insert(2, stage.snapshot(&site(2)).await);
    let changed = format!("(ConfigMap/{}/note)", site(2));
    let live = stage.admin.wait_until("dreq waves", "the changed object", |live| {
        condition(live, "BackedUp").contains(&changed)
    });
    // The Site is backed up again just before its purge, so the status message names another
    // blocker.
    expect_condition(&live, "BackedUp", &["False BackupOutdated", &site(2)]);
    let message = live["status"]["message"].as_str().unwrap_or_default();
    assert!(!message.contains(&changed), "{message}");
    let two_pauses = Duration::from_secs(2 * PAUSE.unsigned_abs());
    std::thread::sleep(two_pauses);
    let live = stage.admin.get("dreq waves");
    assert!(is_in_wave(&live, 1), "no wave should start: {}", live["status"]["wave"]);
    for n in 2..=SITES {
        stage.admin.get(&format!("namespace {}", site(n)));
    }
    patch_policy(stage, &json!({"retention": {"minimumSeconds": 10, "defaultSeconds": 20}}));

    let live = stage.admin.wait_until("dreq waves", "the second wave", |live| is_in_wave(live, 2));
    let second = &live["status"]["wave"];
    assert_eq!(second["entities"], 2, "10 % of {SITES}: {second}");
    let pause = time(&second["startTime"]) - time(&first["endTime"]);
    assert!(pause.num_seconds() >= PAUSE, "the pause was only {pause}");
}

async fn cancelled_within_a_wave(stage: &TestCluster, before: &BTreeMap<usize, Snapshot>) {
    let terminating =
        stage.admin.wait_until("namespaces", "a terminating namespace in the third wave", |all| {
            let mut all = all["items"].as_array().into_iter().flatten();
            all.any(|n| {
                n["metadata"]["name"] == site(4) && !n["metadata"]["deletionTimestamp"].is_null()
            })
        });
    drop(terminating);
    stage.request_cancel("waves");
    // The purge in progress is completed. The next Site in the wave is released immediately.
    stage.admin.wait_until(&format!("site {}", site(5)), "released", |live| {
        live["status"]["deletion"].is_null() && live["status"]["state"] == "Active"
    });
    let live = stage.admin.get("dreq waves");
    assert!(is_in_wave(&live, 3), "{}", live["status"]["wave"]);
    let fifth = &live["status"]["plan"]["entities"][4];
    assert_eq!((&fifth["name"], &fifth["wave"]), (&json!(site(5)), &json!(3)), "{fifth}");
    stage.admin.wait_until("dreq waves", "a message about the blocking finalizer", |live| {
        let message = live["status"]["message"].as_str().unwrap_or_default();
        message.contains(&site(4)) && message.contains("finalizer")
    });
    let patch = r#"{"metadata":{"finalizers":null}}"#;
    stage.admin.run(&["patch", "configmap", "note", "-n", &site(4), "-p", patch], "").expect_ok();
    let live = stage.alice.wait_for_state("waves", "Cancelled");
    expect_condition(
        &live,
        "Succeeded",
        &["False CancelledByUser", "16 Sites back in service", "4 Sites"],
    );
    let entities = live["status"]["plan"]["entities"].as_array().cloned().unwrap_or_default();
    for (entity, n) in entities.iter().zip(1..) {
        let phase = if n <= 4 { "Purged" } else { "Released" };
        expect(&format!("phase of {n}"), phase, &entity["phase"], &live);
    }
    let backup = entities[1]["backup"]["name"].as_str().unwrap_or_default();
    assert!(
        backup.ends_with("-2"),
        "{}: expected a second backup after the change: {backup}",
        site(2)
    );
    // The restored Site and the released Sites are unchanged.
    for (n, now) in snapshots(stage, (1..=1).chain(5..=SITES)).await {
        before[&n].expect_untouched(&now, &site(n));
    }
    let records = stage.sandbox.audit().read().expect("the audit log");
    let mut deleted: Vec<String> = audit::deletes(&records)
        .filter(|r| r.is_carried_out() && r.user.name == names::OPERATOR_USER)
        .filter(|r| ["namespaces", "sites"].contains(&r.resource.as_str()))
        .map(|r| format!("{}/{}", r.resource, r.name))
        .collect();
    let expected =
        (1..=4).flat_map(|n| [format!("namespaces/{}", site(n)), format!("sites/{}", site(n))]);
    let mut expected: Vec<String> = expected.collect();
    deleted.sort();
    expected.sort();
    assert_eq!(deleted, expected, "objects that the operator deleted");
}

/// With the guard removed, a held Site is deleted, loses its finalizer, and is recreated with the
/// same name and ID. The request does not cover the new Site, and the workloads that the hold
/// stopped run again.
async fn recreated_site_is_not_purged(stage: &TestCluster) {
    let (old, other) = (site(SITES), site(SITES - 1));
    let web = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": old},
        "spec": {
            "replicas": 2, "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "web", "image": "example.invalid/web:1"}]},
            },
        },
    });
    stage.admin.create(&web).expect_ok();
    let web_ref = format!("deploy web -n {old}");
    let ids = [id(SITES - 1), id(SITES)];
    stage.hold("old", "Site", &ids.each_ref().map(String::as_str), 20);
    stage.admin.wait_until(&web_ref, "0 replicas", |live| live["spec"]["replicas"] == 0);
    let label = "-l app.kubernetes.io/part-of=reprieve";
    stage.admin.kubectl(&format!("delete validatingadmissionpolicybinding {label}")).expect_ok();
    let started = Instant::now();
    // The API server does not unload all policies at the same time.
    while !stage.admin.kubectl(&format!("delete site {old} --wait=false")).ok {
        assert!(started.elapsed() < WAIT_TIMEOUT, "the guard still denies the deletion");
        std::thread::sleep(Duration::from_millis(200));
    }
    let patch = r#"{"metadata":{"finalizers":null}}"#;
    while !stage.admin.run(&["patch", "site", &old, "--type=merge", "-p", patch], "").ok {
        assert!(started.elapsed() < WAIT_TIMEOUT, "the guard still protects the finalizer");
        std::thread::sleep(Duration::from_millis(200));
    }
    let recreated = json!({
        "apiVersion": names::API_VERSION, "kind": "Site",
        "metadata": {"name": old, "annotations": {(names::ANNOTATION_START_EMPTY): "true"}},
        "spec": {"id": id(SITES), "tenant": {"name": "Tenant anew"}},
    });
    stage.admin.kubectl(&format!("wait --for=delete site {old}")).expect_ok();
    stage.admin.create(&recreated).expect_ok();
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/admission");
    let apply = ["apply", "--server-side", "--force-conflicts", "-f", directory];
    stage.admin.run(&apply, "").expect_ok();
    stage.admin.kubectl(&format!("wait --for=condition=Ready site {old}")).expect_ok();
    let live = stage.alice.wait_for_state("old", "Cancelled");
    expect_condition(&live, "Succeeded", &["False PlanChanged", &old]);
    let live = stage.admin.get(&web_ref);
    assert_eq!(live["spec"]["replicas"], 2, "replicas after the release");
    assert!(live["metadata"]["annotations"][names::ANNOTATION_FORMER].is_null(), "{live}");
    let before = stage.snapshot(&old).await;
    // Wait past the end of the original retention window.
    std::thread::sleep(Duration::from_secs(20));
    before.expect_untouched(&stage.snapshot(&old).await, "the recreated Site");
    for name in [&old, &other] {
        let live = stage.admin.get(&format!("site {name}"));
        expect("state", "Active", &live["status"]["state"], &live);
        assert_eq!(live["status"]["deletion"], Value::Null, "{name}");
    }
}
