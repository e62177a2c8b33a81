//! Tests volumes on a real cluster with the real volume binder:
//!
//! - A fleet with statically provisioned volumes is held, purged, restored and drilled.
//! - Broken PVCs are reported.
//! - A retained volume gets its original reclaim policy back after its backups expire.
//!
//! The results are checked against the live objects and the API server's audit log.

mod broken_pvcs;
mod expiry;
mod fleet;

use crate::support::cluster::TestCluster;
use crate::support::install::turn_off_bin;
use crate::support::user::{SITE, WAIT_TIMEOUT, all_steps, sample};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn volumes_are_retained_until_an_announced_release() {
    let Some(stage) = TestCluster::start().await else { return };
    // The bin would retain every volume, and hide whether the request does.
    turn_off_bin(&stage.sandbox);
    let step = crate::support::user::steps();
    // The `hold` test and the large fleet cover every combination of policies.
    fleet::purge_restore_and_drill(&stage, 5, 1, 2).await;
    step("fleet purged, restored and drilled");
    if all_steps() {
        broken_pvcs::broken_pvcs_are_reported(&stage);
        step("PVCs with lost volumes");
    }
    expiry::release_is_announced_then_applied(&stage).await;
    step("retained volumes released after expiry");
    let purged = crate::support::audit::expect_invariants_ahead(&stage.sandbox, expiry::AHEAD);
    assert!(purged > 0, "expected a purge in the audit log");
    stage.sandbox.stop().expect("the sandbox stops");
}

/// Runs the fleet test with 50 Sites: `cargo test-all fifty_sites --nocapture`. Most
/// of the time goes to namespace deletion, in five requests of ten Sites with one Site per wave.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all deletion"]
async fn purges_and_restores_fifty_sites_with_volumes() {
    let Some(stage) = TestCluster::start().await else { return };
    // The bin would retain every volume, and hide whether the request does.
    turn_off_bin(&stage.sandbox);
    fleet::purge_restore_and_drill(&stage, 50, 10, 10).await;
    assert_eq!(crate::support::audit::expect_invariants(&stage.sandbox), 50);
    stage.sandbox.stop().expect("the sandbox stops");
}

/// A statically provisioned volume that is reserved for this PVC.
fn volume(name: &str, claim: (&str, &str), class: &str, reclaim: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {
            "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
            "persistentVolumeReclaimPolicy": reclaim, "storageClassName": class,
            "hostPath": {"path": format!("/tmp/reprieve-no-such-disk-{name}")},
            "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": claim.0, "name": claim.1},
        },
    })
}

fn claim_spec(class: &str) -> Value {
    json!({
        "accessModes": ["ReadWriteOnce"], "storageClassName": class,
        "resources": {"requests": {"storage": "1Gi"}},
    })
}

fn claim(namespace: &str, name: &str, class: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": namespace}, "spec": claim_spec(class),
    })
}

impl TestCluster {
    /// Creates Sites from their names and numbers, and waits until they are ready.
    fn create_sample_sites(&self, sites: &[(String, u32)]) {
        let all: Vec<String> = sites.iter().map(|(name, n)| sample(SITE, name, *n)).collect();
        self.admin.set_up(&all.join("\n---\n"));
        self.admin.kubectl("wait --for=condition=Ready site --all").expect_ok();
    }

    fn create_objects(&self, items: &[Value]) {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
        self.admin.with_input("create --validate=false -f -", &list.to_string()).expect_ok();
    }

    /// Waits up to 20 minutes. Ten purge waves in sequence take about seven on a busy machine.
    fn wait_long(&self, what: &str, expected: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        self.admin.wait_until_within(3 * WAIT_TIMEOUT, what, expected, predicate)
    }

    fn uid(&self, what: &str) -> Value {
        self.admin.get(what)["metadata"]["uid"].clone()
    }
}

fn items(list: &Value) -> &[Value] {
    list["items"].as_array().map_or(&[], Vec::as_slice)
}
