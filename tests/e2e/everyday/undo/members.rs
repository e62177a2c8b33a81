//! A database has two members. One of them is rebuilt, or cannot stop.

use serde_json::{Value, json};

use super::churn::Tenant;
use super::routine::scale_out;
use super::{DATABASE, Office, undo_from_now};

impl Office {
    async fn with_members() -> Option<Self> {
        let office = Self::with_databases(&["acme"]).await?;
        scale_out(&Tenant(&office, "acme".to_owned()), "second");
        office.admin.wait_for_claim("acme", "data-db-1");
        Some(office)
    }

    /// Gives the second member a new volume.
    pub(super) fn rebuild_member(&self, site: &str) {
        self.kubectl(&format!("delete pvc/data-db-1 pod/db-1 -n {site}"));
        scale_out(&Tenant(self, site.to_owned()), "third");
        self.admin.wait_for_claim(site, "data-db-1");
    }

    fn first_pod(&self) -> Value {
        self.admin.get("pod db-0 -n acme")["metadata"]["uid"].take()
    }

    fn second_volume(&self) -> Value {
        self.admin.get("pvc data-db-1 -n acme")["spec"]["volumeName"].take()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn one_member_goes_back_only_by_name_and_if_the_others_are_saved() {
    let Some(office) = Office::with_members().await else { return };
    let undo = undo_from_now();
    office.rebuild_member("acme");
    let pod = office.first_pod();

    let named = format!("{undo} --object pvc/acme/data-db-1 --object secret");
    office.run(
        "oncall",
        &format!("{undo} --accept-data-loss --dry-run"),
        3,
        &["would keep newer data", &named[undo.len()..]],
    );
    office.run("oncall", "bin restore acme --yes", 3, &["would keep newer data"]);
    office.run("oncall", &format!("{named} --yes"), 3, &["--skip-safety-backup"]);
    assert_eq!((office.first_pod(), office.second_volume()), (pod, json!("acme-third")));

    office.run("oncall", &format!("{named} --skip-safety-backup --yes"), 0, &[]);
    assert_eq!(office.second_volume(), "acme-second");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_lost_node_prevents_a_swap_and_a_cancellation_ends_one() {
    let Some(office) = Office::with_members().await else { return };
    office.kubectl("cordon -l !far");
    office
        .admin
        .apply("{apiVersion: v1, kind: Node, metadata: {name: far, labels: {far: away}}}")
        .expect_ok();
    office.kubectl("delete pod db-1 -n acme");
    office.admin.wait_until("pod db-1 -n acme", "its move", |it| {
        it["spec"]["nodeName"] == "far" && it["status"]["phase"] == "Running"
    });
    office.kubectl("uncordon -l !far");
    office.kubectl("cordon far");

    // The node is lost after the gate has passed the plan.
    let undo = undo_from_now();
    office.kubectl("delete pvc --all -n acme --wait=false");
    office.admin.apply(include_str!("silent_node.yaml")).expect_ok();
    office.run("oncall", &format!("{undo} --yes --no-wait --name=stuck"), 0, &[]);
    office.admin.wait_until("pod db-1 -n acme", "its deletion", |it| {
        it["metadata"]["deletionTimestamp"].is_string()
    });
    let silent = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
    office.kubectl(&format!("patch node far --subresource=status -p {silent}"));
    // A StatefulSet with the policy `Parallel` would stop this Pod by itself.
    office.kubectl("delete pod db-0 -n acme --ignore-not-found");

    office.run("oncall", "cancel restore/stuck", 0, &[]);
    office
        .admin
        .wait_until("pod db-0 -n acme", "its return", |it| it["status"]["phase"] == "Running");
    office.kubectl("wait --for=jsonpath={.status.completionTime} restores --all");
    assert_eq!(office.admin.get("pvc data-db-0 -n acme")["spec"]["volumeName"], "acme-disk");

    let pod = office.first_pod();
    office.run("oncall", &format!("{undo} --yes"), 3, &["its node far is not ready"]);
    assert_eq!(office.first_pod(), pod);

    office.kubectl("delete pod db-1 -n acme --force");
    office.run(
        "oncall",
        &format!("{undo} --object pvc/data-db-1 --skip-safety-backup --yes"),
        0,
        &[],
    );
    assert_eq!(office.second_volume(), "acme-second");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_missing_primary_returns_beside_its_running_replica_only_with_consent() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let replica = DATABASE
        .replace("TENANT-disk", "acme-replica")
        .replace("volumeHandle: TENANT", "volumeHandle: replica")
        .replace("data-db-0", "data-replica-0")
        .replace("StatefulSet\nmetadata: {name: db", "StatefulSet\nmetadata: {name: replica")
        .replace("tier: db", "tier: replica");
    office.admin.apply(&replica.replace("TENANT", "acme")).expect_ok();
    office.kubectl("rollout status sts/replica -n acme");
    let before = office.database("acme");

    let undo = undo_from_now();
    office.kubectl("delete sts/db pvc/data-db-0 -n acme");
    let refusal =
        ["data-replica-0 of the same workload would keep newer data", "--accept-data-loss"];
    office.run("oncall", &format!("{undo} --dry-run"), 3, &refusal);
    office.run("oncall", &format!("{undo} --yes"), 3, &refusal);
    office.run("oncall", &format!("{undo} --object=pvc/data-db-0 --yes"), 3, &refusal);

    // This cluster has neither snapshots nor movers.
    let accepted = format!("{undo} --accept-data-loss --yes");
    office.run("oncall", &accepted, 3, &["--skip-safety-backup"]);
    assert!(!office.has("sts db -n acme") && !office.has("pvc data-db-0 -n acme"));

    office.run("oncall", &format!("{accepted} --skip-safety-backup"), 0, &[]);
    assert_eq!(office.database("acme"), before);
}
