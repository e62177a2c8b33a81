//! An undo succeeds only if the tenant is back.

use serde_json::json;

use super::broken_watch::crd;
use super::{Office, undo_from_now};
use crate::support::install::{turn_off_bin, turn_on_bin};
use crate::support::user::condition;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn an_undo_fails_for_a_time_without_a_bin_or_a_backup() {
    let Some(office) = Office::with_unsaved_databases(&["acme", "bolt"], &["bolt"]).await else {
        return;
    };
    office.run("oncall", "backup acme", 0, &[]);
    turn_off_bin(&office.sandbox);
    office.admin.wait_until("configmap reprieve-journal -n reprieve-system", "no bin", |it| {
        !it["data"].to_string().contains("default")
    });

    let undo = undo_from_now() + " --yes";
    office.kubectl("delete secret -A --field-selector=metadata.name=db");
    office.run("oncall", &undo, 3, &["bolt: its deletions are not recorded", "0 of 2"]);
    office.run("oncall", &format!("{undo} --site=acme"), 3, &["the recycle bin is off"]);
    assert!(office.has("secret db -n acme"));

    turn_on_bin(&office.sandbox);
    office.wait_for_journal("ConfigMap");
    office.run("oncall", &format!("{undo} --site=acme"), 0, &["Backups are used instead"]);
    office.run("oncall", &undo, 3, &["bolt", "may stay lost", "did not cover that time"]);
    let objects = "--object=secret/db --object=secret/typo";
    office.run("oncall", &format!("{undo} {objects}"), 3, &[r#"name "typo" matches no deletion"#]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn an_undo_has_new_kinds_and_values_but_nothing_of_an_earlier_site() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.admin.apply(&crd(&["v1"], &json!({"strategy": "None"}))).expect_ok();
    office.run("oncall", "backup acme", 0, &[]);
    office.wait_for_journal("Cache.example.com");
    let set_password = |value: &str| {
        let patch = json!({"stringData": {"password": value}});
        office.kubectl(&format!("patch secret db -n acme -p {patch}"));
        office.database("acme")
    };
    let before = set_password("today");

    let undo = undo_from_now() + " --yes";
    let cache = "{apiVersion: example.com/v1, kind: Cache, metadata: {name: a, namespace: acme}}";
    office.admin.apply(cache).expect_ok();
    office.kubectl("delete cache/a secret/db -n acme");
    office.run("oncall", "restore site site-1", 3, &["was rotated after the backup"]);
    office.run("oncall", &undo, 3, &["another value", "--revert"]);
    assert!(office.has("cache a -n acme"));
    office.run("oncall", &format!("{undo} --revert"), 0, &[]);
    assert_eq!(office.database("acme"), before);

    let rotated = set_password("rotated");
    office.run("oncall", &format!("{undo} --revert"), 0, &[]);
    assert_eq!(office.database("acme"), rotated);

    office.hold("leaving", "Site", &["site-1"], 10);
    office.admin.wait_for_state("leaving", "Completed");
    office.run("oncall", &undo, 3, &["no Site to check"]);
    office.run("oncall", "restore request leaving", 0, &[]);
    office.run("oncall", &undo, 3, &["did not exist yet", "Secret/acme/db", "checked only since"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn an_undo_waits_for_the_workloads_that_the_accident_left_unready() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    let undo = undo_from_now() + " --yes";
    for (site, object) in [("acme", "sts"), ("bolt", "secret")] {
        let before = office.database(site);
        office.kubectl(&format!("create quota pods -n {site} --hard=pods=0"));
        office.kubectl(&format!("delete pod db-0 -n {site}"));
        office
            .admin
            .wait_until(&format!("sts db -n {site}"), "no Pod", |it| it["status"]["replicas"] == 0);
        office.kubectl(&format!("delete {object} db -n {site}"));

        office.run("oncall", &format!("{undo} --site={site} --name={site} --no-wait"), 0, &[]);
        office.admin.wait_until(&format!("restore {site}"), "a wait for the database", |it| {
            assert!(it["status"]["completionTime"].is_null(), "{it}");
            let message = condition(it, "Reconciling");
            message.contains(&format!("/{site}/db")) && message.contains("0 of 1")
        });
        office.kubectl(&format!(
            r#"patch quota pods -n {site} -p {{"spec":{{"hard":{{"pods":9}}}}}}"#
        ));
        office.kubectl(&format!("wait --for=condition=Succeeded restore/{site}"));
        assert_eq!(office.database(site), before);
    }

    office.kubectl("create deployment web --image=shop:1 -n acme");
    office.kubectl("rollout status deployment/web -n acme");
    office.kubectl("rollout pause deployment/web -n acme");
    office.kubectl("delete deployment/web -n acme");
    office.run("oncall", &undo, 3, &["has no Pods", "kubectl rollout resume deployment/web"]);
    office.kubectl("rollout resume deployment/web -n acme");
    office.run("oncall", &undo, 0, &[]);
}
