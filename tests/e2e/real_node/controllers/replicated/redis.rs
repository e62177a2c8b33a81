//! Three Redis members with Sentinel, in one ordered StatefulSet.

use serde_json::json;

use super::cases::printed_undo;
use super::tenant::{Tenant, retry, start};
use crate::real_node::stage::eventually;
use crate::support::checks::{elements, text};
use crate::support::user::{User, expect_condition, request};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all controllers"]
async fn redis_with_sentinel_keeps_every_acknowledged_write() {
    let Some(stage) = &start(&[]).await else { return };
    let mut tenant = Tenant::create(stage, "redis", &["db-node-0", "db-node-1", "db-node-2"]);

    // After a restart on its old volume, the first member would lead and overwrite the others.
    tenant.client("promote db-node-1");
    tenant.wait_for_write();
    tenant.is_left_alone_after_rebuilding("db-node-0");

    undo_a_wrong_image(&tenant);
    // The undo has asked for the source to be fixed.
    tenant.deploy(&[]);
    tenant.is_uninstalled();

    let saved = tenant.back_up("good");
    inspect(&tenant);
    roll_back_the_last_replica(&tenant);
    tenant.is_wiped_and_rolled_back(&saved);

    hold_and_cancel(&tenant);
    tenant.deploy(&["--set=redis.replicas.node=4"]);
    tenant.members.push("db-node-3");
    tenant.expect_serving("an upgrade that scales out");
    evict(&tenant, "db-node-2");
}

fn undo_a_wrong_image(tenant: &Tenant<'_>) {
    let entries = tenant.entries_of("StatefulSet", || {
        tenant.deploy(&["--set=image=databases:typo"]);
        tenant.stage.admin.wait_until("pods -n acme", "the wrong image", |list| {
            list.to_string().contains("databases:typo")
        });
    });

    tenant.reprieve(&printed_undo(&entries), 0, &[]);
    tenant.expect_serving("a wrong image");
}

/// A running copy would follow production, because the chart names the peers with their namespace.
fn inspect(tenant: &Tenant<'_>) {
    let admin = &tenant.stage.admin;
    let pods = tenant.pod_uids();

    tenant.reprieve("inspect site-acme --keep=30m", 0, &[]);
    tenant.expect_serving("an inspection");

    let copies = admin.get("namespaces -l reprieve.dev/drill");
    let copy = text(&copies["items"][0]["metadata"]["name"]);
    assert_eq!(admin.get(&format!("statefulset db-node -n {copy}"))["spec"]["replicas"], 0);
    assert_eq!(admin.get(&format!("pods -n {copy}"))["items"], json!([]));
    assert_eq!(tenant.client("count_replicas").trim(), "2");
    assert_eq!(tenant.pod_uids(), pods);
}

/// No write is lost, because the replica copies the newer data from its primary again.
fn roll_back_the_last_replica(tenant: &Tenant<'_>) {
    let before = tenant.volumes();
    let now = chrono::Utc::now().format("%FT%TZ");

    let rollback = format!("rollback site-acme --at {now} --claim acme/data-db-node-2 --yes");
    let output = tenant.reprieve(&rollback, 0, &[]);
    tenant.expect_serving("the rollback of one member");

    let after = tenant.volumes();
    assert_eq!(after[..2], before[..2]);
    assert_ne!(after[2], before[2]);

    let backups = tenant.stage.admin.get("bkp");
    let others = elements(&backups["items"])
        .iter()
        .find(|it| text(&it["metadata"]["name"]).contains("-others-"))
        .expect("a Backup of the other members");
    assert!(output.contains(text(&others["metadata"]["name"])), "{output}");
    expect_condition(others, "Verified", &["True"]);
    let snapshots = others["status"]["snapshots"].to_string();
    for claim in ["data-db-node-0", "data-db-node-1"] {
        assert!(snapshots.contains(claim), "{claim} was not saved: {snapshots}");
    }
}

fn hold_and_cancel(tenant: &Tenant<'_>) {
    let (stage, admin) = (tenant.stage, &tenant.stage.admin);
    let mut hold = request("leave", "Site", &["site-acme".to_owned()]);
    hold["spec"]["retentionSeconds"] = json!(3600);
    let alice = User::with_role(&stage.sandbox, "alice", "reprieve-requester");
    eventually("the permission to request", || alice.create(&hold).ok);
    admin.wait_for_state("leave", "AwaitingApproval");
    stage.approve("leave");
    admin.wait_until("dreq leave", "the hold", |live| !live["status"]["retention"].is_null());
    tenant.wait_until_none("pods");

    alice.kubectl(r#"patch dreq leave --type=merge -p {"spec":{"cancel":true}}"#).expect_ok();
    admin.wait_for_state("leave", "Cancelled");
    tenant.expect_serving("a cancelled hold");

    for object in ["namespace acme", "statefulset db-node -n acme"] {
        let annotations = admin.get(object)["metadata"]["annotations"].to_string();
        for key in ["fence.reprieve.dev/", "reprieve.dev/former", "reprieve.dev/woken"] {
            assert!(!annotations.contains(key), "{object} still has {annotations}");
        }
    }
}

fn evict(tenant: &Tenant<'_>, member: &str) {
    let before = tenant.pod_uids();
    let path = format!("/api/v1/namespaces/acme/pods/{member}/eviction");
    let eviction =
        json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": member}});

    // The PodDisruptionBudget may not have counted the newest member yet.
    retry("the eviction", || {
        let result =
            tenant.stage.admin.run(&["create", "--raw", &path, "-f", "-"], &eviction.to_string());
        if result.ok { Ok(()) } else { Err(result.err) }
    });
    tenant.expect_serving("an eviction");
    assert_ne!(tenant.pod_uids(), before);
}
