//! Denies each background loop its write, with a cluster's own admission policy or a store that cannot be written.

use std::fs;

use serde_json::json;

use crate::everyday::Office;
use crate::everyday::undo::DATABASE;
use crate::real_node::stage::eventually;
use crate::support::user::{condition, steps};

const CAUSE: &str = "the platform team forbids this";

fn failing(room: &str) -> String {
    format!("reprieve_backing_off_objects{{room=\"{room}\"}}")
}

impl Office {
    /// Refuses the operator's writes to these resources. Returns once the API server enforces that.
    fn deny(&self, resources: &[&str]) {
        let rule = json!({
                "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE", "UPDATE", "DELETE"],
                "resources": ([resources, &["priorityclasses"]].concat()),
        });
        let expression = format!(
            "request.userInfo.username != '{}' && request.name != 'probe'",
            reprieve::kinds::names::OPERATOR_USER
        );
        let policy = json!({
                "matchConstraints": {"resourceRules": [rule]},
                "validations": [{"expression": expression, "message": CAUSE}],
        });
        let binding = json!({"policyName": "platform", "validationActions": ["Deny"]});

        for (kind, spec) in
            [("ValidatingAdmissionPolicy", policy), ("ValidatingAdmissionPolicyBinding", binding)]
        {
            let object = json!({
                    "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind,
                    "metadata": {"name": "platform"}, "spec": spec,
            });
            self.admin.create(&object).expect_ok();
        }
        eventually("the denial", || {
            !self.admin.kubectl("create priorityclass probe --dry-run=server").ok
        });
    }

    fn allow(&self) {
        self.kubectl("delete validatingadmissionpolicybinding,validatingadmissionpolicy platform");
    }

    #[track_caller]
    fn expect_failing(&self, room: &str, cause: &str) {
        self.wait_for_doctor(&[&format!("the {room} controller"), cause], true);
        self.wait_for_metric(&failing(room), true);
    }

    #[track_caller]
    fn expect_working(&self, rooms: &[&str]) {
        for room in rooms {
            self.wait_for_metric(&failing(room), false);
        }
        self.wait_for_doctor(&["controller"], false);
    }
}

const CRD: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: toys.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Toy, plural: toys}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";

#[tokio::test(flavor = "multi_thread")]
async fn each_write_that_the_cluster_refuses_is_reported_until_it_succeeds() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    let step = steps();
    let admin = &office.admin;
    let rooms =
        ["bin", "bin-expiry", "breaker", "crd-guard", "journal-position", "legal-hold", "site"];
    let gauges = [
        r#"reprieve_sites_unprotected{reason="VolumeNotRetained"}"#,
        "reprieve_breaker_freeze_broken",
    ];
    office.site("cork", 3, false);

    step("a policy that turns a protection off gets a warning");
    office.patch_policy(r#"{"protectCrds":false,"recycleBin":{"keepSeconds":4}}"#);
    admin.wait_until(
        "events -A --field-selector reason=ProtectionTurnedOff",
        "a warning",
        |list| list.to_string().contains("spec.protectCrds"),
    );
    admin.wait_until("pv acme-disk", "the short window", |it| it.to_string().contains("bin-4"));
    admin.apply(CRD).expect_ok();
    let toy = "{apiVersion: example.com/v1, kind: Toy, metadata: {name: a, namespace: bolt}}";
    eventually("the new kind", || admin.apply(&format!("---\n{toy}")).ok);
    office.expect_working(&rooms);

    step("each loop gets work that it cannot write");
    office.deny(&[
        "persistentvolumes",
        "clusterroles",
        "customresourcedefinitions",
        "configmaps",
        "namespaces",
        "rolebindings",
    ]);
    admin.apply(&DATABASE.replace("TENANT", "cork")).expect_ok();
    office.script("acme");
    office.patch_policy(r#"{"protectCrds":true,"breaker":{"mode":"Freeze"}}"#);
    office.kubectl(r#"patch site bolt --type=merge -p {"spec":{"legalHold":{"reason":"case"}}}"#);
    office.kubectl("delete rolebinding reprieve-app -n bolt");

    rooms.iter().for_each(|room| office.expect_failing(room, CAUSE));
    gauges.iter().for_each(|series| office.wait_for_metric(series, true));
    office.wait_for_doctor(&["does not protect cork", "cork/data-db-0", CAUSE], true);
    admin.wait_until("site bolt", "the error", |it| condition(it, "Reconciled").contains(CAUSE));
    office.run(
        "auditor",
        "status",
        0,
        &["Site cork: Protected is False", "FreezeWorks is False", CAUSE],
    );
    let report = office.run("auditor", "doctor", 3, &[]);
    assert!(
        !report.contains("ok  the recycle bin") && !report.contains("ok  protectCrds"),
        "{report}"
    );

    step("each loop catches up");
    office.allow();
    office.expect_working(&rooms);
    gauges.iter().for_each(|series| office.wait_for_metric(series, false));
    assert_eq!(admin.get("pv cork-disk")["spec"]["persistentVolumeReclaimPolicy"], "Retain");
    admin.kubectl("delete crd toys.example.com").expect_denied(&["in all Sites"]);
    assert!(!admin.get("site bolt").to_string().contains("ReconcileFailed"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn failures_of_the_store_and_of_housekeeping_are_reported() {
    let Some(mut office) = Office::with_databases(&["acme"]).await else { return };
    let step = steps();
    let stalled = r#"reprieve_sites_unprotected{reason="JournalStalled"}"#;
    office.site("bolt", 2, false);
    office.run("oncall", "backup acme", 0, &[]);
    office.hold("leaving", "Site", &["site-2"], 10);
    office.admin.wait_for_state("leaving", "Completed");

    step("files are in the place of two directories of the store");
    let obstacles =
        ["sites/site-1/bin", "ledger/scheduled"].map(|it| office.sandbox.store_dir().join(it));
    fs::remove_dir_all(&obstacles[0]).expect("remove the recorded creations");
    fs::remove_dir_all(&obstacles[1]).expect("remove the record of the first request");
    obstacles.iter().for_each(|path| fs::write(path, "").expect("block a directory"));
    office.kubectl("delete secret db -n acme");
    office.run("alice", "request site/acme --reason=x --not-before=90d --name=later --yes", 0, &[]);
    office.approve("later");
    office.expect_failing("journal", "Not a directory");
    office.expect_failing("scheduled-requests", "Not a directory");
    office.wait_for_metric(stalled, true);

    obstacles.iter().for_each(|path| fs::remove_file(path).expect("free a directory"));
    office.expect_working(&["journal", "scheduled-requests"]);
    office.wait_for_metric(stalled, false);
    assert_eq!(office.journal_files("site-1").len(), 1, "the Secret must reach the journal");

    step("no Backup can be created, marked as damaged or deleted");
    office.deny(&["backups", "backups/status"]);
    let is_archive = |path: &String| path.ends_with(".zst") && !path.contains("/bin/");
    let archive = office.stored("sites/site-1").into_iter().find(is_archive).expect("an archive");
    fs::write(archive, "damaged").expect("damage the archive");
    office.restart_operator().await;
    let schedule = json!({"spec": {"backup": {"schedule": "* * * * *"}}}).to_string();
    office.admin.run(&["patch", "site/acme", "--type=merge", "-p", &schedule], "").expect_ok();
    office.run("alice", "erase site site-2 --reason=x --name=erase --retention=10s --yes", 0, &[]);
    office.approve("erase");
    office.user("dave").approve("erase", "dave").expect_ok();
    for room in ["verification", "expiry", "backup-schedule"] {
        office.expect_failing(room, CAUSE);
    }

    office.allow();
    office.expect_working(&["verification", "expiry", "backup-schedule"]);
    assert_eq!(office.stored("sites/site-2"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_site_that_cannot_be_recreated_and_a_growing_history_are_reported() {
    let Some(office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    let rooms = ["recreate", "backup-history"];
    let backups = || office.admin.get("backups")["items"].as_array().map_or(0, Vec::len);

    office.deny(&["deletionrequests"]);
    office.kubectl(&format!(
        "delete validatingadmissionpolicybinding {}",
        reprieve::guard::policy::DELETE_ENTITIES
    ));
    eventually("the deletion", || office.admin.kubectl("delete site bolt --wait=false").ok);
    office.expect_failing("recreate", CAUSE);
    office.allow();
    office.wait_for_metric(&failing("recreate"), false);

    office.deny(&["backups"]);
    for _ in 0..4 {
        office.run("oncall", "backup acme", 0, &[]);
    }
    office.expect_failing("backup-history", CAUSE);
    let before = backups();
    office.allow();
    rooms.iter().for_each(|room| office.wait_for_metric(&failing(room), false));
    assert!(backups() < before, "the retry needs no further backup");
}
