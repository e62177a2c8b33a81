//! Undo, the circuit breaker, the freeze and loss detection leave ordinary work alone.

use reprieve::api::names::OPERATOR_USER;
use serde_json::{Value, json};

use super::churn::Tenant;
use super::{Office, undo_from_now};
use crate::support::checks::elements;
use crate::support::user::{User, condition};

const EXAMPLES: &str = include_str!("../../../../src/cluster/objects/routine/examples.yaml");

/// Gives the database a second replica on a new volume.
pub(super) fn scale_out(tenant @ Tenant(office, site): &Tenant<'_>, volume: &str) {
    let volume = format!("{site}-{volume}");
    let spec = json!({
        "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
        "persistentVolumeReclaimPolicy": "Delete",
        "claimRef": {"namespace": site, "name": "data-db-1"},
        "csi": {"driver": "disks.example.com", "volumeHandle": volume},
    });
    let manifest = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": volume}, "spec": spec,
    });
    office.admin.create(&manifest).expect_ok();

    let spec =
        json!({"replicas": 2, "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}});
    tenant.kubectl(&format!("patch sts db -p {}", json!({"spec": spec})));
    office
        .admin
        .wait_until(&format!("sts db -n {site}"), "ready", |it| it["status"]["readyReplicas"] == 2);
    office.admin.wait_until(&format!("pv {volume}"), "the bin", |it| {
        it["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
    });
}

pub(super) fn scale_in(tenant: &Tenant<'_>, replicas: u32) {
    tenant.kubectl(&format!("scale sts db --replicas={replicas}"));
    tenant.wait_for(&format!("pvc data-db-{replicas}"), false);
}

fn content(office: &Office, site: &str) -> Vec<Value> {
    let all = office.admin.get(&format!("sts,secret,pvc -n {site}"));
    let summary = |it: &Value| json!([it["metadata"]["name"], it["spec"], it["data"]]);
    elements(&all["items"]).iter().map(summary).collect()
}

fn has_loss(office: &Office, site: &str) -> bool {
    office.admin.get(&format!("site {site}"))["status"]["heldBackups"][0].is_object()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn routine_deletions_raise_no_alarm_and_are_not_undone() {
    let Some(office) = &Office::with_databases(&["acme", "bolt"]).await else { return };
    let tenants = ["acme", "bolt"].map(|site| Tenant(office, site.to_owned()));
    office.set_breaker(r#"{"mode":"Alert","sites":1}"#);
    tenants.iter().for_each(|tenant| scale_out(tenant, "old"));
    office.run("oncall", "backup --all", 0, &["backup/acme-", "backup/bolt-"]);

    let undo = undo_from_now();
    for tenant in &tenants {
        scale_in(tenant, 1);
        scale_out(tenant, "new");
        tenant.install_three_revisions("shop");
        tenant.run_job();
        tenant.use_ephemeral_volume();
        tenant.refresh_pull_secret();
        tenant.recreate_stateful_set();
    }
    let output = office.run("oncall", "backup --all", 0, &[]);
    assert!(!output.contains("Warning"), "{output}");
    assert!(condition(&office.admin.get("dpol default"), "Tripped").contains("Armed"));

    let before = content(office, "acme");
    office.script("acme");
    office.wait_for_breaker("Tripped", "starting with acme.");
    let start = chrono::Utc::now();
    let skipped = ["skipped 2 routine deletions (hooks", "PersistentVolumeClaim/bolt/data-db-1"];
    office.run("oncall", &format!("{undo} --dry-run"), 0, &skipped);
    office.run("oncall", &format!("{undo} --yes"), 0, &["1 of 1 sites"]);
    assert_eq!(content(office, "acme"), before);

    let mut writes = office.sandbox.audit().read().expect("the audit log");
    writes.retain(|it| {
        it.time >= start
            && it.user.name == OPERATOR_USER
            && !it.dry_run
            && ["create", "update", "patch", "delete"].contains(&it.verb.as_str())
    });
    assert!(writes.iter().any(|it| it.namespace == "acme"));
    writes.retain(|it| it.namespace == "bolt");
    assert!(writes.is_empty(), "{writes:?}");

    // Scaling to zero leaves no replica with the data.
    scale_in(&tenants[1], 0);
    office.run("oncall", &format!("{undo} --site=bolt --dry-run"), 0, &["bolt/data-db-0"]);
    office.run("oncall", "backup bolt", 0, &["lacks 1 volume (PVC bolt/data-db-0"]);
    let named = "--site=bolt --object=pvc/data-db-0 --object=secret/migrate";
    office.run("oncall", &format!("{undo} {named} --yes"), 0, &[]);
    assert_eq!(office.admin.get("pvc data-db-0 -n bolt")["spec"]["volumeName"], "bolt-disk");
    assert!(office.has("secret migrate -n bolt") && !office.has("secret once -n bolt"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn one_command_accepts_a_removal_in_many_sites() {
    let sites = ["acme", "bolt", "cork"];
    let Some(office) = &Office::with_databases(&sites).await else { return };
    office.kubectl("label site acme tier=gold");
    office.run("oncall", "backup --all", 0, &[]);
    for site in sites {
        office.kubectl(&format!("delete sts db -n {site}"));
    }
    let output = office.run("oncall", "backup -l tier=gold", 0, &["1 StatefulSet"]);
    assert!(!output.contains("bolt"), "{output}");
    office.run("oncall", "backup -l tier!=gold", 0, &[]);
    office.admin.wait_until("sites", "losses", |_| sites.iter().all(|it| has_loss(office, it)));

    for wrong in ["backup", "backup acme --all", "backup release", "backup release --selector= -y"]
    {
        office.run("oncall", wrong, 2, &[]);
    }
    office.run("oncall", "backup release -l tier=glod --yes", 1, &["no Site matches"]);
    office.run("oncall", "backup release --all", 1, &["1 StatefulSet", "3 Sites", "--yes"]);
    office.run("oncall", "backup release -l tier=gold --yes", 0, &[]);
    assert_eq!(sites.map(|it| has_loss(office, it)), [false, true, true]);
    office.run("oncall", "backup release --all --yes", 0, &[]);
    assert_eq!(sites.map(|it| has_loss(office, it)), [false; 3]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_freeze_follows_the_examples_of_routine_deletions() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    office.kubectl("create clusterrolebinding robot --clusterrole=cluster-admin --serviceaccount=default:robot");
    let controller: User = office.user("system:serviceaccount:default:robot");
    office.set_breaker(r#"{"mode":"Freeze","sites":1}"#);
    office.wait_for_breaker("FreezeWorks", "a freeze works");
    office.kubectl("delete sts db -n acme");
    office.admin.wait_until("dpol default", "a freeze", |_| {
        !office.admin.kubectl("delete secret db -n acme --dry-run=server").ok
    });

    for example in serde_saphyr::from_str::<Vec<Value>>(EXAMPLES).expect("valid examples") {
        let mut object = example["object"].clone();
        object["metadata"]["namespace"] = json!("acme");
        // The owners do not exist, so the garbage collector would remove the object.
        object["metadata"]["finalizers"] = json!(["example.com/keep"]);
        office.admin.create(&object).expect_ok();

        let [kind, name] =
            [&object["kind"], &object["metadata"]["name"]].map(|it| it.as_str().expect("text"));
        for (user, group) in [(&office.admin, "anyone"), (&controller, "controllers")] {
            let result = user.kubectl(&format!("delete {kind} {name} -n acme --dry-run=server"));
            if example["freezeAllows"] == "anyone" || example["freezeAllows"] == group {
                result.expect_ok();
            } else {
                result.expect_denied(&["frozen"]);
            }
        }
    }
}
