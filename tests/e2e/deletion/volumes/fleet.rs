//! Holds, purges, restores and drills a fleet of Sites with StatefulSets on statically provisioned
//! volumes.

use std::collections::BTreeMap;

use super::{claim, claim_spec, items, volume};
use crate::support::cluster::TestCluster;
use crate::support::user::expect;
use chrono::{TimeDelta, Utc};
use reprieve::kinds::{Time, names};
use serde_json::{Value, json};

/// Returns the reclaim policy of the nth Site's volume, and whenScaled and whenDeleted of its
/// StatefulSet.
fn policies(n: usize) -> [&'static str; 3] {
    [1, 2, 4].map(|bit| if n & bit == 0 { "Delete" } else { "Retain" })
}

fn stateful_set(site: &str, n: usize) -> Value {
    let [_, scaled, deleted] = policies(n);
    let pod = json!({
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "c", "image": "registry.k8s.io/pause:3.10"}],
    });
    json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": {"name": "db", "namespace": site},
        "spec": {
            "replicas": 1, "serviceName": "db", "selector": {"matchLabels": {"app": "db"}},
            "template": {"metadata": {"labels": {"app": "db"}}, "spec": pod},
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": scaled, "whenDeleted": deleted},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim_spec("manual")}],
        },
    })
}

/// Creates `sites` Sites, and deletes them with `per_request` Sites in each request. Then restores
/// them all and drills `drilled` of them.
pub async fn purge_restore_and_drill(
    stage: &TestCluster,
    sites: usize,
    per_request: usize,
    drilled: usize,
) {
    let step = crate::support::user::steps();
    let fleet: Vec<(String, u32)> =
        (1..=sites).map(|n| (format!("fleet-{n}"), u32::try_from(n).expect("few"))).collect();
    stage.create_sample_sites(&fleet);
    let mut objects = vec![];
    for (n, (site, _)) in fleet.iter().enumerate() {
        objects.push(volume(
            &format!("disk-{site}"),
            (site, "data-db-0"),
            "manual",
            policies(n)[0],
        ));
        objects.push(stateful_set(site, n));
    }
    // Another tenant's PVC would bind any volume of this class that became available.
    objects.push(claim("default", "waiting", "manual"));
    stage.create_objects(&objects);
    all_bound(stage, sites);
    stage.wait_long("sts -A", "every Pod ready", |all| {
        items(all).len() == sites && items(all).iter().all(|s| s["status"]["readyReplicas"] == 1)
    });
    step("built");
    let (sets, volumes) = (specs(stage), uids(stage));

    let requests: Vec<Vec<String>> = fleet
        .chunks(per_request)
        .map(|some| some.iter().map(|s| format!("site-{}", s.1)).collect())
        .collect();
    for (n, ids) in requests.iter().enumerate() {
        let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
        stage.request_deletion(&format!("all-{n}"), "Site", &ids, 10);
    }
    for n in 0..requests.len() {
        stage.approve(&format!("all-{n}"));
    }
    stage.wait_long("dreq", "every retention window to start", |all| {
        items(all).iter().all(|r| !r["status"]["retention"].is_null())
    });
    expect_retained(stage, &fleet, "held");
    step("held");
    stage.wait_long("dreq", "every request to complete", |all| {
        items(all).iter().all(|r| r["status"]["state"] == "Completed")
    });
    assert_eq!(items(&stage.admin.get("site")).len(), 0, "every Site should be deleted");
    expect_retained(stage, &fleet, "purged");
    assert_eq!(uids(stage), volumes, "volume UIDs after the purge");
    step("purged");

    let ids: Vec<String> = fleet.iter().map(|(_, n)| format!("site-{n}")).collect();
    let restore = json!({
        "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": {"name": "fleet"},
        "spec": {"source": {"sites": {"ids": ids}}, "includePurged": true},
    });
    stage.admin.create(&restore).expect_ok();
    let live = stage.wait_long("rst fleet", "a final state", |live| {
        !live["status"]["completionTime"].is_null()
    });
    crate::support::user::expect_condition(&live, "Succeeded", &["True Verified"]);
    step("restored");
    let all = all_bound(stage, sites);
    let claims = stage.admin.get("pvc -A");
    for (site, _) in &fleet {
        let name = format!("disk-{site}");
        let disk = items(&all).iter().find(|v| v["metadata"]["name"] == name.as_str());
        let disk = disk.unwrap_or_else(|| panic!("{name} was deleted"));
        let in_site = |c: &&Value| c["metadata"]["namespace"] == site.as_str();
        let claim = items(&claims).iter().find(in_site).expect("the Site's PVC");
        expect(&name, &name, &claim["spec"]["volumeName"], claim);
        assert_eq!(disk["spec"]["claimRef"]["uid"], claim["metadata"]["uid"], "{name}: {disk}");
    }
    assert_eq!(uids(stage), volumes, "volume UIDs after the restore");
    assert_eq!(specs(stage), sets, "StatefulSet specs after the restore");
    let waiting = stage.admin.get("pvc waiting -n default");
    expect("another tenant's PVC", "Pending", &waiting["status"]["phase"], &waiting);
    stage.admin.kubectl("wait --for=condition=Ready site --all").expect_ok();
    expect_retained(stage, &fleet, "restored");

    let tomorrow = Utc::now() + TimeDelta::days(1);
    let backups: Vec<Value> = fleet.iter().map(|(site, _)| json!({
        "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": format!("{site}-now")},
        "spec": {"siteRef": {"name": site}, "keepUntilTime": Time::from(tomorrow)},
    })).collect();
    stage.create_objects(&backups);
    stage.admin.kubectl("wait --for=condition=Verified bkp --all").expect_ok();
    let mut audit = stage.sandbox.audit_from_now().expect("an audit log");
    let drill = json!({
        "apiVersion": names::API_VERSION, "kind": "RestoreDrill", "metadata": {"name": "sample"},
        "spec": {"sample": {"sites": drilled, "strategy": "Random"}},
    });
    stage.admin.create(&drill).expect_ok();
    let live = stage.wait_long("drill sample", "the end of the run", |live| {
        live["status"]["runs"].as_array().is_some_and(|all| !all.is_empty())
            && live["status"]["run"].is_null()
    });
    let counts = format!("{drilled} of {drilled}");
    crate::support::user::expect_condition(&live, "Drilled", &["True Drilled", &counts]);
    let log = audit.read().expect("an audit log");
    let objects = crate::restore::drill::expect_only_scratch_writes(&log);
    assert!(
        objects.contains("statefulsets") && !objects.contains("persistentvolumeclaims"),
        "{objects:?}"
    );
    assert_eq!(uids(stage), volumes, "volume UIDs after the drill");
    step("drilled");
}

/// Waits until every volume of the fleet is bound, and returns the list.
fn all_bound(stage: &TestCluster, volumes: usize) -> Value {
    stage.wait_long("pv", "every volume bound", |all| {
        let all = items(all);
        all.len() == volumes && all.iter().all(|v| v["status"]["phase"] == "Bound")
    })
}

fn expect_retained(stage: &TestCluster, fleet: &[(String, u32)], when: &str) {
    let all = stage.admin.get("pv");
    assert_eq!(items(&all).len(), fleet.len(), "{when}: number of volumes");
    for (n, (site, _)) in fleet.iter().enumerate() {
        let name = format!("disk-{site}");
        let disk = items(&all).iter().find(|v| v["metadata"]["name"] == name.as_str());
        let disk = disk.unwrap_or_else(|| panic!("{when}: {name} was deleted"));
        assert!(disk["metadata"]["deletionTimestamp"].is_null(), "{when}: {name} is terminating");
        expect(&name, "Retain", &disk["spec"]["persistentVolumeReclaimPolicy"], disk);
        expect(&name, site, &disk["metadata"]["labels"][names::LABEL_KEPT], disk);
        let record = disk["metadata"]["annotations"][names::ANNOTATION_FORMER].as_str();
        let record: Value = serde_json::from_str(record.unwrap_or("null")).expect("JSON");
        expect(
            &format!("{when}: record of {name}"),
            policies(n)[0],
            &record["reclaimPolicy"],
            disk,
        );
    }
}

fn uids(stage: &TestCluster) -> BTreeMap<String, Value> {
    let all = stage.admin.get("pv");
    let uid = |v: &Value| (v["metadata"]["name"].to_string(), v["metadata"]["uid"].clone());
    items(&all).iter().map(uid).collect()
}

fn specs(stage: &TestCluster) -> BTreeMap<String, Value> {
    let all = stage.admin.get("sts -A");
    let spec = |s: &Value| (s["metadata"]["namespace"].to_string(), s["spec"].clone());
    items(&all).iter().map(spec).collect()
}
