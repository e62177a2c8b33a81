//! An undo ends with exit code 0 only if nothing is left to do, and does only what was confirmed.

use serde_json::json;

use super::entries::advised_undo;
use crate::everyday::Office;
use crate::restore::new_cluster::{ended, restore};
use crate::support::user::expect_condition;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_value_that_a_sync_writes_again_fails_the_undo() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    fight_a_sync(&office, || {}, "argocd-controller");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_sync_also_fails_the_undo_that_follows_a_repair_by_hand() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    let repair = || office.configure("acme", "kubectl", "DB_HOST", "db.production");
    fight_a_sync(&office, repair, "ConfigMap/acme/shop");
}

/// Lets a sync write its bad value again while the undo waits for its restart.
fn fight_a_sync(office: &Office, before_undo: impl FnOnce(), named: &str) {
    let sync = || office.configure("acme", "argocd-controller", "DB_HOST", "db.staging");
    let id = office.entry_for(sync);
    office.kubectl("delete pods -l app=shop -n acme");
    office.kubectl("rollout status deployment/shop -n acme");
    office.entry_for(before_undo);

    // The quota keeps the undo waiting for its restart.
    office.kubectl("create quota pods -n acme --hard=pods=0");
    let generation = office.generation("acme");
    let consent = office.consent_to(&format!("undo {id}"));
    office.run("oncall", &format!("undo {id} {consent} --no-wait --name=fought"), 0, &[]);
    office.admin.wait_until("deployment shop -n acme", "its restart", |it| {
        it["metadata"]["generation"] != generation
    });
    sync();
    office.kubectl("delete quota pods -n acme");

    expect_condition(
        &ended(&office.admin, "fought"),
        "Succeeded",
        &["False", "data.DB_HOST", named],
    );
    assert_eq!(office.entry(&id)["undone"], "None");
    let output = office.undo(&id, 3, &["written the same value again"]);
    office.run("oncall", &advised_undo(&output), 0, &[]);
    assert_eq!(office.setting("acme", "DB_HOST"), "db.production");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_busy_object_is_named_and_a_removed_autoscaler_gives_its_replicas_back() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    office.kubectl("scale deployment shop -n acme --replicas=3");
    (0..15).for_each(|build| office.configure("acme", "pipeline", "BUILD", &build.to_string()));

    let id = office.entry_for(|| office.deploy("acme", "pipeline", "
{apiVersion: v1, kind: ConfigMap, metadata: {name: shop}, data: {DB_HOST: db.staging}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: shop, labels: {stage: test}}, spec: {replicas: 1}}
---
{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: shop},
 spec: {maxReplicas: 5, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: shop}}}"));

    office.undo(&id, 3, &["change too often", "ConfigMap/acme/shop"]);
    assert_eq!(office.admin.get("deployment shop -n acme")["spec"]["replicas"], 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_confirmed_creation_does_not_become_an_overwrite() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.set("settings", "old");
    let id = office.entry_for(|| office.kubectl("delete configmap settings -n acme"));
    let plan = || office.json("oncall", &format!("undo {id} --revert --dry-run"));
    let confirm = |name, plan: serde_json::Value| {
        let mut manifest = restore(name, &json!({"recycleBin": {"entries": [id]}}));
        manifest["spec"]["revert"] = json!(true);
        manifest["spec"]["confirmPlan"] = plan["report"]["digest"].clone();
        office.user("oncall").create(&manifest).expect_ok();
        ended(&office.admin, name)
    };

    let outdated = plan();
    office.entry_for(|| office.set("settings", "new"));
    expect_condition(
        &confirm("outdated", outdated),
        "Succeeded",
        &["False", "Review the plan again"],
    );
    assert_eq!(office.value("settings"), "new");

    expect_condition(&confirm("current", plan()), "Succeeded", &["True"]);
    assert_eq!(office.value("settings"), "old");
}
