//! Restores etcd from a snapshot taken before a purge, and checks that nothing is purged twice.
//!
//! After the rollback, the request appears pending, its retention window has passed and its
//! approvals are valid. The purged objects exist again with their old UIDs.

use std::fs;
use std::time::Instant;

use reprieve::kinds::{DeletionRequest, Site};
use reprieve::sandbox::Program;

use super::cluster::{FaultCluster, WAIT_TIMEOUT};
use crate::support::user::{condition, copy_dir, http};

/// In shutdown order. They start in reverse order.
const CONTROL_PLANE: [Program; 3] = [Program::ControllerManager, Program::ApiServer, Program::Etcd];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn an_executed_request_does_not_run_twice() {
    let Some(mut cluster) = FaultCluster::start().await else { return };
    let snapshot = cluster.sandbox.dir().join("snapshot");
    let data = cluster.sandbox.dir().join("etcd");
    cluster.create_site("back").await;
    cluster.create_site("other").await;
    let before = [cluster.snapshot("back").await, cluster.snapshot("other").await];
    for site in ["back", "other"] {
        cluster.request_site_deletion(&format!("gone-{site}"), site).await;
        cluster.approve(&format!("gone-{site}")).await;
        cluster.wait_for_state(&format!("gone-{site}"), "Held").await;
        cluster
            .wait_until::<DeletionRequest>(
                "",
                &format!("gone-{site}"),
                "a retention window",
                |live| !live["status"]["retention"].is_null(),
            )
            .await;
    }
    stop(&mut cluster).await;
    copy_dir(&data, &snapshot);
    start(&mut cluster).await;
    cluster.wait_for_state("gone-back", "Completed").await;
    cluster.wait_for_state("gone-other", "Completed").await;
    let purged = cluster.deleted().len();

    stop(&mut cluster).await;
    fs::remove_dir_all(&data).expect("remove the etcd data");
    fs::rename(&snapshot, &data).expect("restore the snapshot");
    start(&mut cluster).await;
    for site in ["back", "other"] {
        let live = cluster.wait_for_state(&format!("gone-{site}"), "Cancelled").await;
        let succeeded = condition(&live, "Succeeded");
        let uid = live["status"]["plan"]["entities"][0]["uid"].as_str().expect("a planned UID");
        assert!(succeeded.starts_with("False PurgedBefore"), "{succeeded}");
        assert!(succeeded.contains(uid), "expected the UID {uid} in: {succeeded}");
        cluster.wait_until_settled(site).await;
    }
    assert_eq!(cluster.deleted().len(), purged, "an object was deleted a second time");
    for (site, before) in ["back", "other"].into_iter().zip(before) {
        before.expect_untouched(&cluster.snapshot(site).await, "after the rollback");
        assert!(cluster.get::<Site>("", site).await.is_some());
    }
    let (_, text) = http(cluster.operator.listen(), "/metrics").expect("metrics");
    assert!(
        text.contains("\nreprieve_purged_yet_alive 2\n"),
        "expected two Sites in the metric: {text}"
    );
    assert_eq!(
        crate::support::audit::expect_invariants(&cluster.sandbox),
        2,
        "each Site is purged once"
    );
    cluster.sandbox.stop().expect("stop the sandbox");
}

/// Kills the operator and then the control plane.
async fn stop(cluster: &mut FaultCluster) {
    cluster.operator.process_mut().kill().expect("kill the operator");
    for program in CONTROL_PLANE {
        cluster
            .sandbox
            .process(program)
            .expect("find the process")
            .kill()
            .expect("kill the process");
    }
}

async fn start(cluster: &mut FaultCluster) {
    for program in CONTROL_PLANE.into_iter().rev() {
        cluster
            .sandbox
            .process(program)
            .expect("find the process")
            .start()
            .expect("start the process");
        // The controller manager exits if the API server takes longer than ten seconds to start.
        let started = Instant::now();
        while program == Program::ApiServer && cluster.admin.apiserver_version().await.is_err() {
            assert!(started.elapsed() < WAIT_TIMEOUT, "the API server did not start");
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    }
    cluster.delete_lease().await;
    cluster.operator.process_mut().start().expect("start the operator");
}
