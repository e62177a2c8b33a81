//! A backup often catches a workload before its first Pod is ready.

use serde_json::json;

use super::Office;
use crate::restore::new_cluster::ended;
use crate::support::user::{condition, expect_condition};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_restore_waits_a_while_for_a_workload_that_was_starting() {
    let Some(office) = Office::start().await else { return };
    let kubectl = |line: String| _ = office.admin.kubectl(&line).expect_ok();
    let allow = |site: &str, workload: &str, pods: u8| {
        let patch = json!({"spec": {"hard": {"pods": pods}}});
        kubectl(format!("patch quota {workload} -n {site} -p {patch}"));
    };
    let expect_wait = |site: &str, workload: &str| {
        office.admin.wait_until(&format!("restore {site}"), "a wait for the Pod", |it| {
            assert!(it["status"]["completionTime"].is_null(), "{it}");
            condition(it, "Reconciling").contains(&format!("/{site}/{workload}"))
        });
    };
    let expect_end = |site: &str, ready: Option<i64>| {
        let ending = if ready.is_some() { "True" } else { "still down" };
        expect_condition(&ended(&office.admin, site), "Succeeded", &[ending]);
        let web = office.admin.get(&format!("deployment web -n {site}"));
        assert_eq!(web["status"]["readyReplicas"].as_i64(), ready, "{web}");
        assert_eq!(office.admin.get(&format!("controllerrevision owned -n {site}"))["revision"], 7);
        let restore = office.admin.get(&format!("restore {site}")).to_string();
        for notice in ["NotReadyBefore", "no controller recreated them"] {
            assert!(restore.contains(notice), "{notice}: {restore}");
        }
    };

    for (number, site, databases, awaited) in [(1, "slow", 0, "db"), (2, "broken", 9, "web")] {
        office.site(site, number, false);
        kubectl(format!("create quota web -n {site} --hard=pods=0 --scopes=BestEffort"));
        kubectl(format!("create quota db -n {site} --hard=pods=9 --scopes=NotBestEffort"));
        kubectl(format!("create deployment web --image=shop:1 -n {site}"));
        kubectl(format!("create deployment db --image=db:1 -n {site}"));
        kubectl(format!("set resources deployment db --requests=cpu=1m -n {site}"));
        kubectl(format!("rollout status deployment db -n {site}"));
        create_leftover(&office, site);
        office.run("oncall", &format!("backup {site}"), 0, &[]);

        allow(site, "db", databases);
        let lost = "deployment/web deployment/db configmap/owner";
        kubectl(format!("delete {lost} -n {site} --cascade=foreground"));
        kubectl(format!("delete controllerrevision owned -n {site} --ignore-not-found"));
        let restore = format!("restore site site-{number} --name={site} --yes --no-wait");
        office.run("oncall", &restore, 0, &[]);
        expect_wait(site, awaited);
    }
    expect_end("broken", None);

    // The wait for the database has lasted longer than the wait for a starting workload may.
    for workload in ["db", "web"] {
        expect_wait("slow", workload);
        allow("slow", workload, 9);
        // A change ends the ReplicaSet's backoff.
        kubectl(format!("annotate replicasets -n slow -l app={workload} example.com/retry=now"));
    }
    expect_end("slow", Some(1));
}

/// Creates an object that the restore brings back just before its wait, because no controller does.
fn create_leftover(office: &Office, site: &str) {
    office.admin.kubectl(&format!("create configmap owner -n {site}")).expect_ok();
    let uid = office.admin.get(&format!("configmap owner -n {site}"))["metadata"]["uid"].take();
    let owner = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid, "controller": true,
    });
    let revision = json!({
        "apiVersion": "apps/v1", "kind": "ControllerRevision", "revision": 7, "data": {"a": 1},
        "metadata": {"name": "owned", "namespace": site, "ownerReferences": [owner]},
    });
    office.admin.create(&revision).expect_ok();
}
