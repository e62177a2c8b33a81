//! A small team works with the guard in the mode `Warn`.

use super::Office;
use crate::everyday::SIGNING_KEY;
use crate::support::checks::{elements, text};
use crate::support::user::{APP, WAIT_TIMEOUT, condition, grant, sample};

impl Office {
    pub(in crate::everyday) async fn apply_warn_policies(&self) {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/admission/warn");
        self.kubectl(&format!("apply --server-side --force-conflicts -f {directory}"));
        self.sandbox.wait_for_admission().await.unwrap();
    }

    pub(in crate::everyday) async fn restart_in_warn_mode(&mut self) {
        self.0.operator.process_mut().terminate().unwrap();
        self.0.operator.process_mut().wait(WAIT_TIMEOUT).await.unwrap();
        self.0.operator =
            self.sandbox.start_operator(&[SIGNING_KEY, "--guard-mode=Warn"]).await.unwrap();
    }

    #[track_caller]
    pub(in crate::everyday) fn wait_for_condition(
        &self,
        object: &str,
        type_: &str,
        part: &str,
    ) -> String {
        let live = self.admin.wait_until(object, part, |it| condition(it, type_).contains(part));
        condition(&live, type_)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_deleted_namespace_comes_back_until_its_site_retires() {
    let Some(mut office) = Office::with_databases(&["acme", "bolt"]).await else { return };
    office.admin.set_up(&sample(APP, "acme", 1));
    office.kubectl("wait --for=condition=Ready app/shop -n acme");
    office.apply_warn_policies().await;
    office.restart_in_warn_mode().await;
    office.run("oncall", "backup site-2", 0, &[]);
    let before = office.database("acme");

    let deleted = office.admin.kubectl("delete namespace acme bolt");
    deleted.expect_ok();
    assert!(format!("{deleted:?}").contains("reprieve undo --site site/acme"), "{deleted:?}");
    office.admin.kubectl("delete pv acme-disk").expect_denied(&["retained"]);
    office.admin.kubectl("delete site acme").expect_denied(&["DeletionRequest"]);
    office.run("auditor", "status", 0, &["Guard mode: Warn", "retires at"]);
    let doctor = office.run("auditor", "doctor", 3, &["mode Warn", "deleted: acme, bolt"]);
    assert!(!doctor.contains("lost namespace") && !doctor.contains("failing since"), "{doctor}");

    let message = office.wait_for_condition("site acme", "Retiring", "NamespacesDeleted");
    let list = message.split('`').find_map(|it| it.strip_prefix("kubectl reprieve ")).unwrap();
    let timeline = office.run("oncall", list, 0, &["deleted 1 Namespace", "acme  down"]);
    for _ in 0..2 {
        office.run(
            "oncall",
            &format!("{} --yes", super::changes::last_command(&timeline)),
            0,
            &["1 of 1"],
        );
    }
    assert_eq!(office.database("acme"), before);
    office.kubectl("wait --for=condition=Ready app/shop -n acme");

    // The backup and the volume keep their own times.
    office
        .kubectl(r#"patch dpol default --type=merge -p {"spec":{"recycleBin":{"keepSeconds":5}}}"#);
    office.kubectl("wait --for=delete site/bolt");
    assert!(office.has("site acme"));
    assert!(office.stored("sites/site-2").iter().any(|file| file.ends_with(".json")));
    assert_eq!(office.admin.get("pv bolt-disk")["spec"]["persistentVolumeReclaimPolicy"], "Retain");
    office.kubectl("wait --for=condition=Succeeded dreq --all");
    office.run("auditor", "history", 0, &["retire-bolt-"]);
    office.run("oncall", "restore site site-2 --include-purged", 0, &["1 of 1"]);
    assert_eq!(office.admin.get("pvc data-db-0 -n bolt")["spec"]["volumeName"], "bolt-disk");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn holds_and_a_freeze_stay_enforced_and_only_a_release_proceeds() {
    let Some(mut office) = Office::with_databases(&["acme", "bolt", "cork", "dent"]).await else {
        return;
    };
    office.request_deletion("leaving", "Site", &["site-1"], 10);
    office.bob.approve("leaving", "bob").expect_ok();

    // Changed policies alone are tampering.
    office.apply_warn_policies().await;
    office.wait_for_condition("dreq leaving", "GuardInPlace", "GuardMissing");
    office.restart_in_warn_mode().await;
    office.wait_for_condition("dreq leaving", "GuardInPlace", "GuardInWarnMode");
    assert!(elements(&office.admin.get("dreq leaving")["status"]["approvals"]).is_empty());
    office.approve("leaving");
    office.wait_for_condition("dreq leaving", "Approved", "QuorumReached");

    grant(&office.sandbox, "alice", "reprieve-approver");
    office.run(
        "alice",
        "release site site-2 --reason=x --name=first --yes",
        0,
        &["awaiting approval"],
    );
    office.alice.approve("first", "alice").expect_denied(&["cannot approve"]);
    office.cancel("first");

    grant(&office.sandbox, "alice", "reprieve-policy-admin");
    office.alice.approve("leaving", "alice").expect_denied(&["cannot approve"]);
    let before = office.database("bolt");
    office.run("alice", "release site site-2 --reason=x --yes", 0, &["released from Reprieve"]);
    assert!(!office.has("site bolt"));
    assert_eq!(office.database("bolt"), before);

    office.kubectl(r#"patch site cork --type=merge -p {"spec":{"legalHold":{"reason":"case"}}}"#);
    office.admin.wait_until("namespace cork", "the hold", |it| {
        !text(&it["metadata"]["annotations"]["reprieve.dev/legal-hold"]).is_empty()
    });
    office.admin.kubectl("delete namespace cork").expect_denied(&["legal hold"]);

    // A script that deletes namespaces is stopped like any other.
    office.set_breaker(r#"{"mode":"Freeze","sites":1}"#);
    office.kubectl("delete namespace dent");
    office.wait_for_breaker("Tripped", "Frozen");
    office.admin.kubectl("delete namespace acme").expect_denied(&["frozen"]);
    assert_eq!(office.admin.get("sts db -n acme")["spec"]["replicas"], 1);
}
