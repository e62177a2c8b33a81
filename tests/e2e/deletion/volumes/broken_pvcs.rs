//! Tests how a backup, a hold and a restore report three broken PVCs, and that they touch nothing
//! else. The first PVC's volume is deleted, the second's is bound to another PVC, and the third has
//! lost its volume and its StorageClass.

use super::{claim, items, volume};
use crate::support::cluster::TestCluster;
use crate::support::user::{User, expect_condition, request};
use reprieve::kinds::names;
use serde_json::{Value, json};

const CLAIMS: [(&str, &str); 3] = [("gone", "manual"), ("elsewhere", "manual"), ("fast", "fast")];

pub fn broken_pvcs_are_reported(stage: &TestCluster) {
    build(stage);
    back_up(stage, "whole");
    break_volumes(stage);
    backup_reports_lost_volumes(stage);
    deletion_requires_an_override(stage);
    restore_reports_lost_volumes(stage);
}

fn build(stage: &TestCluster) {
    stage.create_sample_sites(&[("bad".to_owned(), 900)]);
    let mut objects = vec![json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "fast"},
        "provisioner": "kubernetes.io/no-provisioner",
    })];
    for (name, class) in CLAIMS {
        objects.push(volume(&format!("bad-{name}"), ("bad", name), class, "Retain"));
        objects.push(claim("bad", name, class));
    }
    stage.create_objects(&objects);
    bound(stage);
}

fn bound(stage: &TestCluster) {
    stage.admin.wait_until("pvc -n bad", "every PVC bound", |all| {
        items(all).len() == 3 && items(all).iter().all(|c| c["status"]["phase"] == "Bound")
    });
}

fn back_up(stage: &TestCluster, name: &str) {
    let backup = json!({
        "apiVersion": names::API_VERSION, "kind": "Backup", "metadata": {"name": name},
        "spec": {"siteRef": {"name": "bad"}},
    });
    stage.admin.create(&backup).expect_ok();
    stage.admin.kubectl(&format!("wait --for=condition=Verified bkp/{name}")).expect_ok();
}

/// Forcibly takes the volumes away from the bound PVCs, as an administrator.
fn break_volumes(stage: &TestCluster) {
    let patch = |what: &str, patch: &str| {
        let args =
            [&["patch"][..], &what.split(' ').collect::<Vec<_>>(), &["--type=merge", "-p", patch]];
        stage.admin.run(&args.concat(), "").expect_ok();
    };
    for name in ["bad-gone", "bad-fast"] {
        stage.admin.kubectl(&format!("delete pv {name} --wait=false")).expect_ok();
        patch(&format!("pv {name}"), r#"{"metadata":{"finalizers":null}}"#);
    }
    stage.admin.kubectl("delete sc fast").expect_ok();
    let other = r#"{"spec":{"claimRef":{"namespace":"default","name":"other","uid":null,"resourceVersion":null}}}"#;
    patch("pv bad-elsewhere", other);
    let mut claim = claim("default", "other", "manual");
    claim["spec"]["volumeName"] = json!("bad-elsewhere");
    stage.admin.create(&claim).expect_ok();
    stage
        .admin
        .wait_until("pvc other -n default", "bound", |live| live["status"]["phase"] == "Bound");
    stage.admin.wait_until("pvc -n bad", "every PVC lost", |all| {
        items(all).iter().all(|c| c["status"]["phase"] == "Lost")
    });
}

/// Waits for a Warning event with this reason and object whose note contains all `fragments`.
fn until_warning(stage: &TestCluster, reason: &str, on: &str, fragments: &[&str]) {
    stage.admin.wait_until("events.events.k8s.io -A", &format!("{reason} on {on}"), |all| {
        items(all).iter().any(|e| {
            let note = e["note"].as_str().unwrap_or_default();
            e["reason"] == reason
                && e["regarding"]["name"] == on
                && e["type"] == "Warning"
                && fragments.iter().all(|fragment| note.contains(fragment))
        })
    });
}

fn backup_reports_lost_volumes(stage: &TestCluster) {
    back_up(stage, "broken");
    let live = stage.admin.get("bkp broken");
    expect_condition(&live, "Verified", &["True", "3 PVCs", "bad/"]);
    let volumes = live["status"]["volumes"].as_array().cloned().unwrap_or_default();
    // A volume that is bound to another PVC does not protect this one.
    assert!(volumes.len() == 3 && volumes.iter().all(|v| v["protection"] == "None"), "{volumes:?}");
    let fragments = ["bad/gone", "bad-gone", "bad/elsewhere", "bad-elsewhere", "default/other"];
    until_warning(stage, "DiskMissing", "broken", &fragments);
}

fn deletion_requires_an_override(stage: &TestCluster) {
    let ids = ["site-900".to_owned()];
    let live = stage.request_deletion("bad", "Site", &["site-900"], 10);
    let fragments = ["False OverrideRequired", "PVC bad/", "missing"];
    expect_condition(&live, "WithinBlastRadius", &fragments);
    let mut with_override = request("bad-all-the-same", "Site", &ids);
    with_override["spec"]["retentionSeconds"] = json!(10);
    with_override["spec"]["override"] = json!({"justification": "their disks are lost already"});
    stage.alice.create(&with_override).expect_ok();
    let live = stage.alice.wait_for_state("bad-all-the-same", "AwaitingApproval");
    let entity = &live["status"]["plan"]["entities"][0];
    assert_eq!((&entity["unprotected"], &entity["claims"]), (&json!(3), &json!(3)), "{entity}");
    let dave = User::with_role(&stage.sandbox, "dave", "reprieve-approver");
    stage.approve("bad-all-the-same");
    dave.approve("bad-all-the-same", "dave").expect_ok();
    stage.alice.wait_for_state("bad-all-the-same", "Completed");
    untouched(stage);
}

/// Asserts that the other PVC's volume is unchanged.
fn untouched(stage: &TestCluster) {
    let volume = stage.admin.get("pv bad-elsewhere");
    assert_eq!(volume["spec"]["claimRef"]["name"], "other", "{volume}");
    assert_eq!(
        (&volume["status"]["phase"], &volume["metadata"]["labels"]),
        (&json!("Bound"), &Value::Null)
    );
    assert_eq!(volume["spec"]["claimRef"]["uid"], stage.uid("pvc other -n default"), "{volume}");
}

fn restore(stage: &TestCluster, name: &str, accept: bool) {
    let restore = json!({
        "apiVersion": names::API_VERSION, "kind": "Restore", "metadata": {"name": name},
        "spec": {"source": {"backupRefs": [{"name": "whole"}]}, "includePurged": true, "acceptDataLoss": accept},
    });
    stage.admin.create(&restore).expect_ok();
}

/// Waits for a Restore to end with three `DiskMissing` notices. Each fragment must appear in one of
/// them.
fn until_three_volumes_missing(stage: &TestCluster, name: &str, fragments: &[&str]) -> Value {
    let live = stage.admin.wait_until(&format!("rst {name}"), "a final state", |live| {
        !live["status"]["completionTime"].is_null()
    });
    expect_condition(&live, "Succeeded", &["; 3 ", "status.notices"]);
    let notices = live["status"]["notices"].as_array().cloned().unwrap_or_default();
    let missing: Vec<&Value> = notices.iter().filter(|n| n["reason"] == "DiskMissing").collect();
    let mentions = |fragments: &str| {
        missing.iter().any(|n| n["message"].as_str().unwrap_or_default().contains(fragments))
    };
    assert!(
        missing.len() == 3 && fragments.iter().all(|fragments| mentions(fragments)),
        "{name}: {notices:?}"
    );
    until_warning(stage, "DiskMissing", name, &["bad/"]);
    live
}

fn restore_reports_lost_volumes(stage: &TestCluster) {
    restore(stage, "stops", false);
    let live = stage.admin.wait_until("rst stops", "a final state", |live| {
        !live["status"]["completionTime"].is_null()
    });
    let reasons: Vec<&Value> = crate::support::checks::elements(&live["status"]["failures"])
        .iter()
        .map(|it| &it["reason"])
        .collect();
    assert_eq!(reasons, [&json!("DiskMissing"); 3], "{live}");
    assert!(items(&stage.admin.get("pvc -n bad")).is_empty());

    restore(stage, "bad", true);
    // The Restore waits, and reports what it is waiting for.
    let waits = |name: &str, claim: &str, class: &str| {
        let facts = [format!("StorageClass {class}"), format!("spec.claimRef bad/{claim}")];
        stage.admin.wait_until(
            &format!("rst {name}"),
            &format!("PVC bad/{claim} pending"),
            |live| {
                let message = crate::support::user::condition(live, "Succeeded");
                message.contains("Pending") && facts.iter().all(|fact| message.contains(fact))
            },
        );
    };
    waits("bad", "elsewhere", "manual");
    stage.admin.wait_until("rst bad", "a report of the missing volumes", |live| {
        crate::support::user::condition(live, "Succeeded").contains("; 3 ")
    });
    let cancel = r#"{"spec":{"cancel":true}}"#;
    stage.admin.run(&["patch", "rst", "bad", "--type=merge", "-p", cancel], "").expect_ok();
    let live = until_three_volumes_missing(stage, "bad", &["bad-gone", "default/other"]);
    expect_condition(&live, "Succeeded", &["False CancelledByUser"]);

    // A second Restore finds the existing PVCs, and still reports their lost volumes.
    restore(stage, "bad-again", true);
    let new = |name: &str, class: &str| {
        volume(&format!("bad-{name}-new"), ("bad", name), class, "Retain")
    };
    waits("bad-again", "elsewhere", "manual");
    stage.create_objects(&[new("elsewhere", "manual"), new("gone", "manual")]);
    waits("bad-again", "fast", "fast");
    stage.create_objects(&[new("fast", "fast")]);
    let fragments = ["bad-gone-new", "bad-fast"];
    let live = until_three_volumes_missing(stage, "bad-again", &fragments);
    expect_condition(&live, "Succeeded", &["True Verified"]);
    bound(stage);
    untouched(stage);
    stage.admin.wait_until("site bad", "Active", |live| live["status"]["state"] == "Active");
}
