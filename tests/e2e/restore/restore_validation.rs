//! Tests that invalid Restores fail with a reason and change nothing, that a Restore waits for an
//! unavailable store, and that a single App can be restored into a live Site. All steps share one
//! cluster.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::restore::new_cluster::{back_up, ended, ready, restore, start};
use crate::support::cluster::new_sandbox;
use crate::support::user::{
    APP, SITE, Snapshot, User, condition, expect, expect_condition, sample,
};
use reprieve::guard::policy;
use reprieve::kinds::names;
use reprieve::sandbox::{Operator, Sandbox};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all restore"]
async fn rejects_invalid_restores_and_restores_an_app() {
    let Some(sandbox) = new_sandbox().await else { return };
    let step = crate::support::user::steps();
    let mut operator = start(&sandbox).await;
    let admin = User::admin(&sandbox);
    admin.set_up(&sample(SITE, "acme", 1));
    ready(&admin, "site --all");
    admin.set_up(&sample(APP, "acme", 1));
    let wiki =
        sample(APP, "acme", 2).replace("shop", "wiki").replace("name: web", "name: wiki-web");
    let wiki = wiki
        .replace("name: api}", "name: wiki-api}")
        .replace("name: worker}", "name: wiki-worker}");
    admin.set_up(&wiki);
    ready(&admin, "app --all -A");
    // Give one of the App's objects an owner outside the App.
    admin.kubectl("create configmap registry -n acme").expect_ok();
    let uid = admin.get("configmap registry -n acme")["metadata"]["uid"].clone();
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "registry", "uid": uid});
    let adopt = json!({"metadata": {"ownerReferences": [owner]}}).to_string();
    let patch = ["patch", "configmap", "shop", "-n", "acme", "--type=merge", "-p", &adopt];
    admin.run(&patch, "").expect_ok();
    back_up(&admin, "acme-1", "acme");
    let first_backup_time = admin.get("bkp acme-1")["status"]["completionTime"].clone();
    // Timestamps have a resolution of one second, and the next backup needs a later one.
    std::thread::sleep(Duration::from_millis(1100));
    admin.set_up(&sample(APP, "acme", 1).replace("EUR", "CHF"));
    admin.wait_until("configmap shop -n acme", "CHF", |live| live["data"]["currency"] == "CHF");
    ready(&admin, "app --all -A");
    back_up(&admin, "acme-2", "acme");
    step("backed up a Site with two Apps twice");
    invalid_restores_change_nothing(&sandbox, &admin).await;
    step("invalid Restores");
    waits_for_an_unavailable_store(&sandbox, &admin);
    step("unavailable store");
    restores_an_app(&sandbox, &admin, &mut operator, &first_backup_time).await;
    step("restored an App");
    drop(operator);
    sandbox.stop().expect("the sandbox stops");
}

async fn invalid_restores_change_nothing(sandbox: &Sandbox, admin: &User) {
    let schema = [
        (json!({"sites": {"ids": []}}), "should have at least 1 items"),
        (json!({"sites": {"ids": [""]}}), "ids[0]"),
        (json!({"sites": {"ids": [" "]}}), "ids[0]"),
        (json!({"apps": {"ids": ["a", "a"]}}), "Duplicate value"),
        (json!({"apps": {"ids": vec!["a"; 1001]}}), "must have at most 1000 items"),
        (json!({"store": "Some"}), "supported values: \"All\""),
        (json!({"sites": {"ids": ["a"], "atTime": "yesterday"}}), "date-time"),
        (json!({"sites": {"ids": ["a"]}, "store": "All"}), "exactly one"),
        (json!({}), "exactly one"),
    ];
    for (source, fact) in schema {
        admin.create(&restore("never", &source)).expect_error(&[fact]);
    }
    // Forge an unsigned catalogue entry.
    let dir = sandbox.store_dir().join("sites/site-8");
    fs::create_dir_all(&dir).expect("the directory is created");
    let entry =
        fs::read_dir(sandbox.store_dir().join("sites/site-1")).expect("the Site's directory");
    let entry = entry.map(|e| e.expect("an entry").path());
    let entry = entry.into_iter().find(|path| path.extension().is_some_and(|e| e == "json"));
    let mut forged: Value =
        serde_json::from_slice(&fs::read(entry.expect("an entry")).expect("the entry is readable"))
            .unwrap();
    forged.as_object_mut().expect("an object").remove("signature");
    fs::write(dir.join("forged.json"), forged.to_string()).expect("the entry is written");

    let before = Snapshot::take(sandbox, "acme").await;
    let ids = |kind: &str, id: &str| json!({ kind: { "ids": [id] } });
    let at = |kind: &str, id: &str, at: &str| json!({ kind: { "ids": [id], "atTime": at } });
    // Columns: name, source, reason of the failure or condition, and text that its message
    // contains.
    let rows = [
        ("unknown", ids("sites", "site-9"), "UnknownId", "a Site"),
        ("unknown-app", ids("apps", "app-9"), "UnknownId", "an App"),
        ("app-as-site", ids("sites", "app-1"), "EntityTypeMismatch", "App acme/shop"),
        ("site-as-app", ids("apps", "site-1"), "EntityTypeMismatch", "Site acme"),
        ("lives", ids("sites", "site-1"), "SiteLives", "namespaces"),
        ("app-lives", ids("apps", "app-1"), "AppLives", "exists"),
        ("early", at("sites", "site-1", "2020-01-01T00:00:00Z"), "NoBackupSoEarly", "(acme-1)"),
        ("future", at("apps", "app-1", "2199-01-01T00:00:00Z"), "TimeNotCome", "2199-01-01"),
        ("forged", ids("sites", "site-8"), "CatalogueEntryRefused", "not signed"),
        ("everything", json!({"store": "All"}), "CatalogueEntryRefused", "forged.json"),
        (
            "no-request",
            json!({"deletionRequestRef": {"name": "none"}}),
            "NothingToRestore",
            "DeletionRequest none",
        ),
    ];
    for (name, source, ..) in &rows {
        admin.create(&restore(name, source)).expect_ok();
    }
    for (name, _, reason, fact) in rows {
        let live = ended(admin, name);
        expect_condition(&live, "Succeeded", &["False"]);
        expect_condition(&live, "Stalled", &["True"]);
        let actual = format!("{} {}", live["status"]["failures"], condition(&live, "Succeeded"));
        assert!(
            actual.contains(reason) && actual.contains(fact),
            "{name}: {reason}, {fact}: {actual}"
        );
        let events = format!("get events --field-selector=involvedObject.name={name} -o name");
        assert!(!admin.kubectl(&events).expect_ok().is_empty(), "{name}: expected an event");
        assert_eq!(live["status"]["sites"]["verified"].as_i64().unwrap_or(0), 0, "{name}: {live}");
    }
    before.expect_untouched(&Snapshot::take(sandbox, "acme").await, "after the invalid Restores");
}

/// While the store is unavailable, a new Site does not start empty and existing Sites keep working.
fn waits_for_an_unavailable_store(sandbox: &Sandbox, admin: &User) {
    let (store, away) = (sandbox.store_dir(), sandbox.store_dir().with_extension("away"));
    fs::rename(&store, &away).expect("the store is moved away");
    admin.set_up(&sample(SITE, "new", 5));
    let live = admin.wait_until("site new", "a reason", |live| {
        condition(live, "Ready").contains("StoreUnavailable")
    });
    expect_condition(&live, "Ready", &["False", "reprieve.dev/start-empty=true"]);
    admin.kubectl("get namespace new").expect_error(&["(NotFound)"]);
    admin.create(&restore("away", &json!({"sites": {"ids": ["site-1"]}}))).expect_ok();
    let live = admin.wait_until("rst away", "a reason", |live| {
        condition(live, "Succeeded").contains("StoreUnavailable")
    });
    assert!(live["status"]["completionTime"].is_null(), "the Restore must wait: {live}");
    // An existing Site is still reconciled.
    admin.kubectl("delete rolebinding reprieve-app -n acme").expect_ok();
    admin.wait_until("rolebinding -n acme", "the binding", |live| {
        let names = live["items"].as_array().into_iter().flatten();
        names.into_iter().any(|b| b["metadata"]["name"] == "reprieve-app")
    });
    fs::rename(&away, &store).expect("the store is moved back");
    ready(admin, "site new");
    let live = ended(admin, "away");
    expect("reason", "SiteLives", &live["status"]["failures"][0]["reason"], &live);
}

/// Deletes an App and its objects while the guard is removed.
async fn delete_app(admin: &User, operator: &mut Operator) {
    operator.process_mut().kill().expect("the operator is killed");
    for name in [policy::DELETE_ENTITIES, policy::FINALIZERS] {
        admin.kubectl(&format!("delete validatingadmissionpolicybinding {name}")).expect_ok();
    }
    let remove_finalizers = [
        "patch",
        "app",
        "shop",
        "-n",
        "acme",
        "--type=merge",
        "-p",
        r#"{"metadata":{"finalizers":null}}"#,
    ];
    let start_time = Instant::now();
    while !admin.run(&remove_finalizers, "").ok
        || !admin.kubectl("delete app shop -n acme --wait=false").ok
    {
        assert!(
            start_time.elapsed() < crate::support::user::WAIT_TIMEOUT,
            "the guard still denies the deletion"
        );
    }
    let kinds = "sa,role,rolebinding,configmap,secret,service,deployment";
    admin.kubectl(&format!("delete {kinds} -n acme -l reprieve.dev/app=shop")).expect_ok();
    for name in [policy::DELETE_ENTITIES, policy::FINALIZERS] {
        let file =
            Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("deploy/admission/{name}.yaml"));
        admin.set_up(&fs::read_to_string(file).expect("the policy's file"));
    }
    operator.process_mut().restart().expect("the operator restarts");
    operator.wait_until_ready().await.expect("the operator becomes ready");
}

async fn restores_an_app(
    sandbox: &Sandbox,
    admin: &User,
    operator: &mut Operator,
    earlier: &Value,
) {
    let before = Snapshot::take(sandbox, "acme").await;
    delete_app(admin, operator).await;
    let lost = Snapshot::take(sandbox, "acme").await;
    assert!(
        lost.objects.len() + 10 < before.objects.len() + 1,
        "the App's objects were not deleted"
    );

    // Swap the archive, so that it does not match its catalogue entry.
    let at = |name: &str| {
        let location = admin.get(&format!("bkp {name}"))["status"]["location"].clone();
        sandbox.store_dir().join(location.as_str().expect("a location"))
    };
    let (first, second) = (at("acme-1"), at("acme-2"));
    let good = fs::read(&second).expect("an archive");
    fs::copy(&first, &second).expect("the archive is copied");
    let newest = json!({"apps": {"ids": ["app-1"]}});
    admin.create(&restore("swapped", &newest)).expect_ok();
    let live = ended(admin, "swapped");
    expect("reason", "ArchiveInvalid", &live["status"]["failures"][0]["reason"], &live);
    fs::write(&second, good).expect("the archive is written");
    admin.verify_backup("acme-2");
    lost.expect_untouched(&Snapshot::take(sandbox, "acme").await, "after the swapped archive");

    // A conflicting object keeps the App out of service until it is complete.
    let map = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "shop", "namespace": "acme"},
        "data": {"by": "somebody else"},
    });
    admin.create(&map).expect_ok();
    admin.create(&restore("in-the-way", &newest)).expect_ok();
    let live = ended(admin, "in-the-way");
    expect("reason", "Conflict", &live["status"]["failures"][0]["reason"], &live);
    expect("object", "v1 ConfigMap acme/shop", &live["status"]["failures"][0]["object"], &live);
    let app = admin.get("app shop -n acme");
    expect(
        "restore annotation",
        "in-the-way",
        &app["metadata"]["annotations"][names::ANNOTATION_RESTORE],
        &app,
    );
    let map = admin.get("configmap shop -n acme");
    expect("by", "somebody else", &map["data"]["by"], &map);
    admin.kubectl("delete configmap shop -n acme").expect_ok();

    admin.create(&restore("app", &newest)).expect_ok();
    let live = ended(admin, "app");
    expect_condition(&live, "Succeeded", &["True Verified", "1 of 1"]);
    ready(admin, "app --all -A");
    let app = admin.get("app shop -n acme");
    assert!(app["metadata"]["annotations"][names::ANNOTATION_RESTORE].is_null(), "{app}");
    let after = Snapshot::take(sandbox, "acme").await;
    before.expect_equal(&after, "after restoring the App");
    // The Site's other objects keep their UIDs.
    for (key, uid, _) in &lost.objects {
        assert!(after.objects.iter().any(|o| o.0 == *key && o.1 == *uid), "{key} was recreated");
    }
    let site = admin.get("site acme");
    expect("state", "Active", &site["status"]["state"], &site);

    // Restore the App from the earlier backup.
    delete_app(admin, operator).await;
    let source = json!({"apps": {"ids": ["app-1"], "atTime": earlier}});
    admin.create(&restore("earlier", &source)).expect_ok();
    let live = ended(admin, "earlier");
    expect_condition(&live, "Succeeded", &["True Verified"]);
    let map = admin.get("configmap shop -n acme");
    expect("currency", "EUR", &map["data"]["currency"], &map);
}
