//! The snapshots that stay after a copy, so that the next one is incremental.

use std::collections::BTreeSet;
use std::fs;

use reprieve::sandbox::AuditRecord;
use serde_json::json;

use super::{WITH_BASES, by_operator, store_only};
use crate::plugin::PluginUser;
use crate::real_node::clusters::QUICK_TAKEOVER;
use crate::real_node::stage::{Stage, eventually};
use crate::real_node::tenant::create_files;
use crate::support::files::paths_below;
use crate::support::user::{expect_condition, grant, steps};

/// Returns the kinds of the snapshots that the storage system has of a volume.
fn snapshots_of(stage: &Stage, volume: &str) -> Vec<String> {
    let read = |handle: &String, file: &str| {
        fs::read_to_string(stage.disks().join("snapshots").join(handle).join(file)).ok()
    };
    let all = stage.stored("snapshots");
    let own = all.iter().filter(|it| read(it, "source").as_deref() == Some(volume));
    own.filter_map(|it| read(it, "kind")).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn one_base_stays_until_its_successor_or_the_purge() {
    let step = steps();
    let storage = tempfile::tempdir().expect("a directory");
    let values = [WITH_BASES, QUICK_TAKEOVER].concat();
    let Some(stage) = Stage::start(Some(storage.path()), &values).await else { return };
    stage.patch("dpol/default", r#"{"spec":{"retention":{"defaultSeconds":10}}}"#);
    let [acme, bolt] = ["acme", "bolt"].map(|site| {
        stage.create_site(site, &store_only());
        create_files(&stage, site, "standard", site);
        stage.back_up(site, site);
        stage.volume_of(site, "files").1
    });
    stage.expect_only_tenant_volumes(&BTreeSet::new());

    step("a snapshot that fails does not replace the base");
    let slow = stage.fault("snapshots-not-ready", "");
    stage.patch_site("acme", &json!({"data": {"snapshotTimeoutSeconds": 10}}));
    stage.start_backup("acme", "failed");
    expect_condition(&stage.ended_backup("failed"), "Verified", &["False SnapshotFailed"]);
    eventually("the failed snapshot to be deleted", || snapshots_of(&stage, &acme) == ["full"]);
    fs::remove_file(slow).expect("end the fault");
    stage.patch_site("acme", &json!({"data": {"snapshotTimeoutSeconds": null}}));

    step("the next one is incremental, and replaces it");
    stage.back_up("acme", "nightly");
    eventually("the old base to be deleted", || snapshots_of(&stage, &acme) == ["incremental"]);

    step("a purge deletes the base of its Site, and no other");
    stage.purge("leaving", &["acme"]);
    eventually("the purged base to be deleted", || snapshots_of(&stage, &acme).is_empty());
    assert_eq!(snapshots_of(&stage, &bolt), ["full"]);

    step("an erasure finds the base that a lost cluster has left");
    drop(stage);
    let stage = Stage::start(Some(storage.path()), &values).await.expect("a second cluster");
    stage.patch(
        "dpol/default",
        r#"{"spec":{"retention":{"defaultSeconds":10},"quorum":{"overrideApprovals":2}}}"#,
    );
    grant(&stage.sandbox, "alice", "reprieve-requester");
    stage.sandbox.wait_for_journal().await.expect("the takeover");
    stage.restorer.expect_line("restore site site-bolt --from=store", 0, &[]);
    stage.purge("later", &["bolt"]);
    assert_eq!(snapshots_of(&stage, &bolt), ["full"]);

    let alice = PluginUser(stage.sandbox.user("alice", &[]).expect("a user"));
    alice.expect_line("erase site site-bolt --reason=demanded --name=erase --yes", 0, &[]);
    stage.approve("erase");
    stage.admin.wait_for_state("erase", "Completed");
    eventually("the deletion of all snapshots", || stage.stored("snapshots").is_empty());
}

/// Whether a write belongs to a timer or to the deletion of old Backup objects, and so not to a copy.
fn is_housekeeping(write: &AuditRecord) -> bool {
    match write.resource.as_str() {
        "leases" | "clusterroles" | "clusterrolebindings" => true,
        "configmaps" => write.name == "reprieve-journal",
        "backups" => write.is_delete(),
        _ => false,
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_nightly_volume_needs_sixteen_writes_besides_its_status() {
    let Some(stage) = Stage::start(None, &WITH_BASES).await else { return };
    stage.create_site("acme", &store_only());
    create_files(&stage, "acme", "standard", "first");
    let back_up = |name: &str| {
        let mut audit = stage.sandbox.audit_from_now().expect("the audit log");
        stage.back_up("acme", name);
        stage.expect_only_tenant_volumes(&BTreeSet::new());
        stage
            .admin
            .wait_until("volumesnapshotcontents", "only the base", |it| it["items"][1].is_null());

        let mut writes = by_operator(audit.read().expect("the audit log"));
        writes.retain(|it| it.is_write() && it.is_carried_out() && !is_housekeeping(it));
        // A slow step reports its progress, so the number of status updates depends on the machine.
        writes.retain(|it| it.subresource != "status");
        Vec::from_iter(writes.iter().map(|it| format!("{} {}", it.verb, it.resource)))
    };
    back_up("first");

    for night in 1..=2 {
        let entries = || BTreeSet::from_iter(paths_below(&stage.bucket().join("disks/site-acme")));
        let before = entries();
        let writes = back_up(&format!("night-{night}"));
        assert_eq!(
            entries().difference(&before).count(),
            2,
            "the files that the disk ledger has gained"
        );
        assert!(writes.len() <= 16, "night {night}: {writes:?}");
    }
}
