//! Tests a stale leader, lossy watches, clock skew, dropped creates, and components that are
//! unreachable, killed, paused or full. Deletions must stop, and restores must resume.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use chrono::TimeDelta;
use k8s_openapi::api::core::v1::Namespace;
use reprieve::kinds::{Backup, DeletionRequest, Restore, Site, names};
use reprieve::sandbox::Program;
use reprieve::sandbox::proxy::{Call, Fault, Rule, Verb};
use serde_json::json;

use super::cluster::{FaultCluster, WAIT_TIMEOUT};
use super::etcd::Etcd;
use crate::support::user::{Snapshot, condition, http};

/// The resources for which the proxy drops one create. Each has a dedicated Site.
const DROPPED_CREATES: [&str; 6] =
    ["sites", "namespaces", "secrets", "configmaps", "deployments", "apps"];
/// Long enough that the last retention window starts before the first one ends, even on a busy
/// machine.
const WINDOW_SECONDS: i64 = 60;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all faults"]
async fn survives_network_and_control_plane_failures() {
    let Some(mut cluster) = FaultCluster::start().await else { return };
    let step = crate::support::user::steps();
    lossy_watches(&cluster).await;
    step("Sites are ready despite lossy watches");
    stale_leader_resumes(&mut cluster).await;
    step("a stale leader resumed");
    store_is_unavailable(&cluster).await;
    step("the store was unavailable");
    let before = purge_during_control_plane_failures(&mut cluster).await;
    step("purged despite a full etcd and a paused controller manager");
    restore_with_dropped_creates(&cluster, &before).await;
    step("creates were dropped");
    restore_during_control_plane_restarts(&mut cluster, &before).await;
    step("restored");
    assert_eq!(
        crate::support::audit::expect_invariants(&cluster.sandbox),
        DROPPED_CREATES.len(),
        "purged"
    );
    cluster.sandbox.stop().expect("stop the sandbox");
}

fn site_for(resource: &str) -> String {
    format!("no-{resource}")
}

/// Drops every second watch event and merges others. Then compacts etcd, so that watches fail with
/// 410 Gone, and repeats.
async fn lossy_watches(cluster: &FaultCluster) {
    let etcd = Etcd::connect(&cluster.sandbox).await;
    let sites = async {
        futures::future::join_all(DROPPED_CREATES.map(|r| async move {
            cluster.create_site(&site_for(r)).await;
        }))
        .await;
        cluster.create_site("leader").await;
    };
    let disturbed = async {
        // Only two rounds, because a watch that keeps failing backs off for 30 s each time.
        for _ in 0..2 {
            for resource in ["sites", "namespaces", "rolebindings"] {
                let lossy = Rule::new(Fault::DropEvents(2)).verb(Verb::Watch);
                cluster.proxy.add(lossy.resource(resource));
            }
            let merged = Fault::MergeEvents(Duration::from_millis(500));
            cluster.proxy.add(Rule::new(merged).verb(Verb::Watch).resource("apps"));
            cluster.proxy.add(Rule::new(Fault::GoneAfter(2)).verb(Verb::Watch));
            cluster.proxy.reset_all();
            tokio::time::sleep(Duration::from_secs(3)).await;
            expire_watches(cluster).await;
            etcd.compact().await;
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
    };
    tokio::join!(sites, disturbed);
    cluster.wait_until_no_backoff().await;
}

/// Answers 410 Gone to every watch that resumes from a version up to the present one. A client has no
/// other way to learn that it has missed events.
async fn expire_watches(cluster: &FaultCluster) {
    let last_expired = Arc::new(AtomicU64::new(u64::MAX));
    let limit = last_expired.clone();
    let is_expired = move |call: &Call| {
        let version = call.uri.split(['?', '&']).find_map(|it| it.strip_prefix("resourceVersion="));
        let version: Option<u64> = version.and_then(|it| it.parse().ok());
        version.is_some_and(|it| it <= limit.load(Ordering::SeqCst))
    };
    cluster.proxy.clear();
    cluster.proxy.add(Rule::new(Fault::GoneAfter(0)).verb(Verb::Watch).when(is_expired));
    cluster.proxy.reset_all();

    let namespaces = kube::Api::<Namespace>::all(cluster.admin.clone());
    let list = namespaces.list(&Default::default()).await.expect("list the namespaces");
    let version = list.metadata.resource_version.expect("a version");
    last_expired.store(version.parse().expect("a number"), Ordering::SeqCst);
}

/// Pauses the leader while its first DELETE is in flight. Another operator takes over, and the
/// request is cancelled. Then the DELETE arrives and the stale leader resumes.
async fn stale_leader_resumes(cluster: &mut FaultCluster) {
    let before = cluster.snapshot("leader").await;
    let proxy = cluster.sandbox.start_proxy().expect("start a proxy");
    let kubeconfig =
        proxy.kubeconfig(&cluster.sandbox.operator_kubeconfig()).expect("write the kubeconfig");
    let other = cluster
        .sandbox
        .start_operator_as(&kubeconfig, &[])
        .await
        .expect("start the second operator");
    cluster.proxy.add(Rule::new(Fault::Hold).verb(Verb::Delete).when(|c| !c.dry_run).times(1));
    cluster.request_site_deletion("woken", "leader").await;
    cluster.approve("woken").await;
    let held = cluster.proxy.until_held(WAIT_TIMEOUT).await.expect("the proxy holds a DELETE");
    assert_eq!(held.brief(), "Delete apps/leader/shop");
    let preconditions = &held.body["preconditions"];
    assert!(preconditions["uid"].is_string() && preconditions["resourceVersion"].is_string());
    cluster.operator.process_mut().pause().expect("pause the leader");
    let old = std::mem::replace(&mut cluster.operator, other);
    let old_proxy = std::mem::replace(&mut cluster.proxy, proxy);
    cluster.cancel("woken").await;
    cluster.wait_for_state("woken", "Cancelled").await;
    cluster.wait_until_settled("leader").await;
    old_proxy.release();
    let started = Instant::now();
    let code = loop {
        let code = old_proxy.log()[held.number - 1].code;
        if code != 0 {
            break code;
        }
        assert!(started.elapsed() < WAIT_TIMEOUT, "the DELETE did not reach the API server");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    assert!([403, 409, 422].contains(&code), "the DELETE returned status {code}");
    let mut old = old;
    let from = old_proxy.log().len();
    old.process_mut().resume().expect("resume the stale leader");
    let started = Instant::now();
    let is_standby = || {
        let metrics = http(old.listen(), "/metrics");
        metrics.is_some_and(|(_, text)| text.contains("\nreprieve_lease_held 0\n"))
    };
    while !(is_standby() && old.process().log_tail(20).contains("lost")) {
        assert!(started.elapsed() < WAIT_TIMEOUT, "{}", old.process().log_tail(20));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let after = old_proxy.log().split_off(from);
    let writes: Vec<String> = after
        .iter()
        .filter(|c| c.is_write())
        .map(|c| format!("{} {}", c.brief(), c.code))
        .collect();
    assert_eq!(writes, [""; 0], "the stale leader must not write");
    before.expect_untouched(&cluster.snapshot("leader").await, "after the stale leader resumed");
    assert_eq!(cluster.deleted().len(), 0);
}

/// No backup can be taken while the store is unavailable, so nothing may be deleted.
async fn store_is_unavailable(cluster: &FaultCluster) {
    let (store_dir, moved) =
        (cluster.sandbox.store_dir(), cluster.sandbox.dir().join("store-away"));
    std::fs::rename(&store_dir, &moved).expect("move the store away");
    // Put a file in its place, because a missing directory would be recreated.
    std::fs::write(&store_dir, "").expect("write the placeholder file");
    cluster.request_site_deletion("no-store", "leader").await;
    cluster.approve("no-store").await;
    let uid =
        cluster.get::<DeletionRequest>("", "no-store").await.expect("the request exists")["metadata"]["uid"].clone();
    let live = cluster
        .wait_until::<DeletionRequest>("", "no-store", "BackedUp=False", |live| {
            condition(live, "BackedUp").starts_with("False")
        })
        .await;
    assert_ne!(live["status"]["state"], "Purging");
    let find = async || {
        let api = <Backup as super::cluster::TestKind>::api(&cluster.admin, "");
        let all = api.list(&Default::default()).await.expect("list the Backups").items;
        let backup = all.into_iter().map(|b| json!(b)).find(|b| {
            b["spec"]["purpose"] == "BeforeDeletion"
                && b["spec"]["siteRef"]["name"] == "leader"
                && b["metadata"]["labels"].to_string().contains(uid.as_str().unwrap_or("-"))
        });
        backup.unwrap_or_default()
    };
    let started = Instant::now();
    while !condition(&find().await, "Succeeded").contains("StoreUnavailable") {
        assert!(
            started.elapsed() < WAIT_TIMEOUT,
            "the Backup does not report StoreUnavailable: {}",
            find().await["status"]
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // Longer than the retention window.
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert_eq!(cluster.deleted().len(), 0, "nothing may be deleted without a backup");
    std::fs::remove_file(&store_dir).expect("remove the placeholder file");
    std::fs::rename(&moved, &store_dir).expect("move the store back");
    cluster
        .wait_until::<DeletionRequest>("", "no-store", "backed up", |live| {
            condition(live, "BackedUp").starts_with("True")
        })
        .await;
    cluster.cancel("no-store").await;
    cluster.wait_for_state("no-store", "Cancelled").await;
    cluster.wait_until_settled("leader").await;
}

/// Holds several Sites. Nothing may be deleted while the clocks disagree or etcd rejects writes.
/// While the controller manager is paused and namespaces are not emptied, the requests must not
/// complete.
async fn purge_during_control_plane_failures(cluster: &mut FaultCluster) -> Vec<Snapshot> {
    let etcd = Etcd::connect(&cluster.sandbox).await;
    let mut before = vec![];
    for resource in DROPPED_CREATES {
        before.push(cluster.snapshot(&site_for(resource)).await);
    }
    for resource in DROPPED_CREATES {
        let (request, site) = (format!("gone-{resource}"), site_for(resource));
        cluster.request_deletion(&request, "Site", &format!("site-{site}"), WINDOW_SECONDS).await;
    }
    for resource in DROPPED_CREATES {
        cluster.approve(&format!("gone-{resource}")).await;
    }
    for resource in DROPPED_CREATES {
        let request = format!("gone-{resource}");
        cluster
            .wait_until::<DeletionRequest>("", &request, "a retention window", |live| {
                live["status"]["retention"]["endTime"].is_string()
            })
            .await;
    }
    // The API server's clock appears to be ten years ahead, after the end of every retention
    // window.
    cluster.proxy.shift_date(TimeDelta::days(3650));
    tokio::time::sleep(Duration::from_secs(WINDOW_SECONDS.unsigned_abs())).await;
    for resource in DROPPED_CREATES {
        let request = format!("gone-{resource}");
        cluster
            .wait_until::<DeletionRequest>("", &request, "ClocksDisagree", |live| {
                condition(live, "RetentionElapsed").contains("ClocksDisagree")
            })
            .await;
    }
    assert_eq!(cluster.deleted().len(), 0, "nothing may be deleted while the clocks disagree");
    etcd.set_full(true).await;
    cluster.proxy.shift_date(TimeDelta::zero());
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert_eq!(cluster.deleted().len(), 0, "nothing may be deleted while etcd rejects writes");
    let manager =
        cluster.sandbox.process(Program::ControllerManager).expect("find the controller manager");
    manager.pause().expect("pause the controller manager");
    etcd.set_full(false).await;
    for resource in DROPPED_CREATES {
        cluster
            .wait_until::<Namespace>("", &site_for(resource), "deleted", |live| {
                live["metadata"]["deletionTimestamp"].is_string()
            })
            .await;
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    for resource in DROPPED_CREATES {
        let request = format!("gone-{resource}");
        let live = cluster.get::<DeletionRequest>("", &request).await.expect("the request exists");
        assert_eq!(live["status"]["state"], "Purging", "{request}: {}", live["status"]);
        assert!(
            cluster.get::<Site>("", &site_for(resource)).await.is_some(),
            "the Site must be deleted last"
        );
    }
    let manager =
        cluster.sandbox.process(Program::ControllerManager).expect("find the controller manager");
    manager.resume().expect("resume the controller manager");
    for resource in DROPPED_CREATES {
        cluster.wait_for_state(&format!("gone-{resource}"), "Completed").await;
    }
    let sites = DROPPED_CREATES.map(site_for);
    cluster.expect_deleted_only(&sites.iter().map(String::as_str).collect::<Vec<_>>());
    before
}

/// The proxy reports success for one create of each Restore without forwarding it. The Restore must
/// not report the missing object as restored.
async fn restore_with_dropped_creates(cluster: &FaultCluster, before: &[Snapshot]) {
    cluster.proxy.clear();
    for resource in DROPPED_CREATES {
        let site = site_for(resource);
        let rule = Rule::new(Fault::Swallow).verb(Verb::Create).resource(resource);
        let rule = rule.when(move |call| call.namespace == site || call.name == site);
        cluster.proxy.add(rule.times(1));
        cluster.start_restore(&format!("lost-{resource}"), &format!("gone-{resource}")).await;
    }
    for (resource, before) in DROPPED_CREATES.iter().zip(before) {
        let restore = format!("lost-{resource}");
        let live = cluster
            .wait_until::<Restore>("", &restore, "completion", |live| {
                live["status"]["completionTime"].is_string()
            })
            .await;
        let succeeded = condition(&live, "Succeeded");
        let site = site_for(resource);
        if succeeded.starts_with("True") {
            // The operator noticed the missing object and created it.
            cluster.wait_until_settled(&site).await;
            before.expect_equal(&cluster.snapshot(&site).await, &restore);
            eprintln!("    {restore} was repaired: {succeeded}");
        } else {
            let failures = &live["status"]["failures"];
            assert!(!failures.as_array().is_none_or(Vec::is_empty), "{restore}: {succeeded}");
            eprintln!("    {restore}: {succeeded}");
            let site = cluster.get::<Site>("", &site).await.unwrap_or_default();
            // A single missing object does not keep a Site out of service.
            let in_service = live["status"]["sites"]["incomplete"] == 1;
            let active = site["status"]["state"] == "Active";
            assert_eq!(active, in_service, "{restore}: {succeeded}; {}", site["status"]);
        }
    }
    assert_eq!(cluster.proxy.pending(), 0, "every create must have been dropped");
}

/// Restores the same Sites again while the API server is killed repeatedly and etcd is killed and
/// paused.
async fn restore_during_control_plane_restarts(cluster: &mut FaultCluster, before: &[Snapshot]) {
    // Slow the restores down so that they span several failures.
    let slow = Fault::Delay(Duration::from_millis(700));
    cluster.proxy.add(Rule::new(slow).verb(Verb::Create));
    let etcd = Etcd::connect(&cluster.sandbox).await;
    for resource in DROPPED_CREATES {
        cluster.start_restore(&format!("again-{resource}"), &format!("gone-{resource}")).await;
    }
    let started = Instant::now();
    for program in [Program::ApiServer, Program::Etcd, Program::ApiServer] {
        let process = cluster.sandbox.process(program).expect("find the process");
        process.kill().expect("kill the process");
        process.start().expect("start the process");
        cluster.sandbox.wait_until_ready().await.expect("the API server becomes ready");
        // After the compaction, watches cannot resume from their resourceVersion.
        etcd.compact().await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let process = cluster.sandbox.process(Program::Etcd).expect("find etcd");
    process.pause().expect("pause etcd");
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster.sandbox.process(Program::Etcd).expect("find etcd").resume().expect("resume etcd");
    cluster.sandbox.wait_until_ready().await.expect("the API server becomes ready");
    // A silent partition: connections stay open, but no response arrives.
    cluster.proxy.freeze();
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster.proxy.heal();
    eprintln!("    injected failures for {:?}", started.elapsed());
    cluster.proxy.clear();
    for (resource, before) in DROPPED_CREATES.iter().zip(before) {
        let live = cluster
            .wait_until::<Restore>("", &format!("again-{resource}"), "completion", |live| {
                live["status"]["completionTime"].is_string()
            })
            .await;
        let succeeded = condition(&live, "Succeeded");
        let nothing_missing = live["status"]["failures"][0]["reason"] == "SiteLives";
        assert!(
            succeeded.starts_with("True Verified") || nothing_missing,
            "{resource}: {succeeded}"
        );
        let site = site_for(resource);
        cluster.wait_until_settled(&site).await;
        before.expect_equal(&cluster.snapshot(&site).await, &site);
    }
    cluster.wait_until_no_backoff().await;
    let deleted = cluster.deleted().len();
    assert_eq!(deleted, 3 * DROPPED_CREATES.len(), "a restore must not delete anything");
    let annotation = names::ANNOTATION_RESTORE;
    for resource in DROPPED_CREATES {
        let site = cluster.get::<Site>("", &site_for(resource)).await.expect("the Site exists");
        assert!(site["metadata"]["annotations"][annotation].is_null(), "{}", site["metadata"]);
    }
}
