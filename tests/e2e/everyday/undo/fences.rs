//! A StatefulSet that a custom resource owns, so that only a fence can stop its Pods.

use std::time::Duration;

use serde_json::{Value, json};

use super::{DATABASE, Office, undo_from_now};
use crate::support::user::request;

impl Office {
    async fn with_store() -> Option<Self> {
        let office = Self::with_databases(&["acme"]).await?;
        let (definition, objects) =
            include_str!("store.yaml").split_once("---").expect("two parts");
        office.admin.apply(definition).expect_ok();
        office.wait_for_journal("Store.example.com");
        office.admin.apply(objects).expect_ok();

        office.merge(
            "dpol default",
            &json!({"spec": {"statefulKinds": [{
                "group": "example.com",
                "kind": "Store",
                "pause": {"field": "spec.paused", "value": "true"},
                "stateObjects": [{"kind": "ConfigMap", "name": "members-of-$(NAME)"}],
                "stateFields": ["status.id"],
            }]}}),
        );
        office.operate("first");
        Some(office)
    }

    #[track_caller]
    pub(super) fn merge(&self, object: &str, patch: &Value) {
        self.kubectl(&format!("patch {object} --type=merge -p {patch}"));
    }

    /// Does what an operator does for a new Store with this ID.
    fn operate(&self, id: &str) {
        let uid = self.admin.get("store db -n acme")["metadata"]["uid"].take();
        let owner = json!({"apiVersion": "example.com/v1", "kind": "Store", "name": "db", "uid": uid, "controller": true});
        self.merge("sts db -n acme", &json!({"metadata": {"ownerReferences": [owner]}}));
        self.merge("store db -n acme --subresource=status", &json!({"status": {"id": id}}));
        self.merge("configmap members-of-db -n acme", &json!({"data": {"id": id}}));
    }

    /// Deploys the Store on a new volume, once its first PVC is gone.
    fn deploy_again(&self) {
        self.admin.wait_until("pv acme-disk", "released", |it| it["status"]["phase"] == "Released");
        let replacement =
            DATABASE.replace("TENANT-disk", "second").replace("Handle: TENANT", "Handle: second");
        self.admin
            .apply(&(replacement.replace("TENANT", "acme") + "---\n" + include_str!("store.yaml")))
            .expect_ok();
        self.operate("second");
        self.admin.wait_until("sts db -n acme", "ready", |it| it["status"]["readyReplicas"] == 1);
    }

    /// Returns when the undo has fenced a PVC whose Pod does not stop.
    fn start_stuck_swap(&self, undo: &str) {
        self.kubectl("label pod db-0 -n acme slow=true");
        assert!(
            (0..100).any(|_| !self.admin.kubectl("delete pod db-0 -n acme --dry-run=server").ok)
        );
        self.run("oncall", &format!("{undo} --yes --no-wait"), 0, &[]);
        self.admin.wait_until("namespace acme", "a fence", |it| {
            it["metadata"].to_string().contains("data-db-0")
        });
    }

    fn hold(&self, name: &str) {
        let mut hold = request(name, "Site", &["site-1".to_owned()]);
        hold["spec"]["retentionSeconds"] = json!(3600);
        self.alice.create(&hold).expect_ok();
        self.admin.wait_for_state(name, "AwaitingApproval");
        self.bob.approve(name, "bob").expect_ok();
        self.carol.approve(name, "carol").expect_ok();
        self.admin.wait_until("pod db-0 -n acme", "its end", Value::is_null);

        // Each refusal doubles the controller's back-off, up to 17 minutes.
        for attempt in 0..20 {
            self.kubectl(&format!("annotate sts db -n acme --overwrite attempt={attempt}"));
        }
    }

    #[track_caller]
    fn expect_pod(&self) {
        self.admin.wait_until_within(
            Duration::from_secs(60),
            "pod db-0 -n acme",
            "its return",
            Value::is_object,
        );
    }

    #[track_caller]
    fn expect_no_fence(&self) {
        self.admin.wait_until("namespace acme", "no fence", |it| {
            !it["metadata"].to_string().contains("fence")
        });
        assert_eq!(self.admin.get("store db -n acme")["spec"], json!({"size": 1}));
    }
}

/// `REPRIEVE_TEST_HOLD_SECONDS=1200` makes the first hold last 20 minutes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn the_fence_of_a_hold_ends_with_its_cancellation_or_by_breaking_glass() {
    let Some(mut office) = Office::with_store().await else { return };
    let cancel = json!({"spec": {"cancel": true}});

    office.hold("first");
    let seconds =
        std::env::var("REPRIEVE_TEST_HOLD_SECONDS").map_or(15, |it| it.parse().expect("a number"));
    std::thread::sleep(Duration::from_secs(seconds));
    assert!(!office.has("pod db-0 -n acme"));
    assert_eq!(office.admin.get("store db -n acme")["spec"]["paused"], true);
    let events = office.admin.get("events -n acme").to_string();
    assert!(events.contains("is fenced by DeletionRequest/first"), "{events}");

    office.merge("dreq first", &cancel);
    office.expect_pod();
    office.admin.wait_for_state("first", "Cancelled");
    office.expect_no_fence();

    office.hold("second");
    office.0.operator.process_mut().kill().expect("kill the operator");
    office.merge("dreq second", &cancel);
    crate::support::user::grant(&office.sandbox, "root", "cluster-admin");
    std::thread::sleep(Duration::from_secs(15));
    office.follow("root", "docs/break-glass.md", "kubectl get namespaces -l reprieve.dev/fenced");
    office.expect_pod();
    office.restart_operator().await;
    office.expect_no_fence();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn declared_state_goes_back_behind_a_fence_and_only_with_its_volume() {
    let Some(mut office) = Office::with_store().await else { return };
    let before = office.database("acme");
    let state = |office: &Office| {
        [
            office.admin.get("store db -n acme")["status"]["id"].take(),
            office.admin.get("configmap members-of-db -n acme")["data"]["id"].take(),
        ]
    };

    let undo = undo_from_now();
    office.kubectl("delete store/db configmap/members-of-db pvc/data-db-0 -n acme");
    office.deploy_again();

    // Deleting the undo reverts its swap.
    office.admin.apply(include_str!("slow_pods.yaml")).expect_ok();
    office.start_stuck_swap(&undo);
    office.kubectl("delete restores --all");
    office.kubectl("label pod db-0 -n acme slow-");
    office.expect_no_fence();
    assert_eq!(state(&office), ["second", "second"]);

    office.run(
        "oncall",
        &format!("{undo} --dry-run"),
        0,
        &["state in ConfigMap/acme/members-of-db"],
    );
    for _ in 0..2 {
        office.run("oncall", &format!("{undo} --yes"), 0, &[]);
        assert_eq!(state(&office), ["first", "first"]);
        assert_eq!(office.database("acme"), before);
    }
    office.expect_no_fence();

    let undo = undo_from_now() + " --site=acme --changes --yes";
    office.operate("third");
    office.run("oncall", &undo, 0, &["stateful software"]);
    assert_eq!(state(&office), ["third", "third"]);

    // The Pod stays ready, and no object that an undo covers has changed.
    office.kubectl("label pod db-0 -n acme role=primary");
    office.kubectl("expose pod db-0 -n acme --name=primary --port=5432");
    office
        .admin
        .wait_until("endpoints primary -n acme", "an address", |it| it["subsets"].is_array());
    office.kubectl("label pod db-0 -n acme role-");
    office
        .admin
        .wait_until("endpoints primary -n acme", "no address", |it| it["subsets"].is_null());
    office.run("oncall", &undo, 3, &["still down", "Service primary"]);

    // A Restore that is removed by force cannot lift its own fence.
    office.kubectl("delete pvc data-db-0 -n acme --wait=false");
    office.start_stuck_swap(undo.trim_end_matches(" --yes"));
    office.0.operator.process_mut().kill().expect("kill the operator");
    for restore in office.admin.kubectl("get restores -o name").expect_ok().lines() {
        office.merge(restore, &json!({"metadata": {"finalizers": null}}));
    }
    office.kubectl("delete restores --all");
    office.restart_operator().await;
    office.expect_no_fence();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all operations"]
async fn a_volume_goes_back_without_its_state_only_on_request() {
    let Some(office) = Office::with_store().await else { return };
    let before = office.database("acme");
    office.merge("dpol default", &json!({"spec": {"recycleBin": {"changes": false}}}));
    office.wait_for_journal("Store.example.com");

    let undo = undo_from_now() + " --object=pvc/acme/data-db-0 --yes";
    office.kubectl("delete sts/db pvc/data-db-0 -n acme");
    office.deploy_again();
    let replacement = office.database("acme");

    office.run("oncall", &undo, 3, &["cannot go back with the volumes"]);
    assert_eq!(office.database("acme"), replacement);

    office.run("oncall", &format!("{undo} --accept-data-loss"), 0, &[]);
    assert_eq!(office.database("acme"), before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn an_uninstallation_during_a_hold_leaves_no_fence() {
    let Some(mut office) = Office::with_store().await else { return };
    let before = office.database("acme");
    office.hold("forgotten");
    office.0.operator.process_mut().kill().expect("kill the operator");
    crate::support::user::grant(&office.sandbox, "root", "cluster-admin");

    for step in ["kubectl delete validating", "sleep", "kubectl delete -f crds/", "for ns in"] {
        office.follow("root", "docs/uninstall.md", step);
    }
    let namespace = office.admin.get("namespace acme")["metadata"].to_string();
    assert!(!namespace.contains("fence"), "{namespace}");

    // This spares the test the controller's back-off.
    office.kubectl("annotate sts db -n acme --overwrite attempt=last");
    office.expect_pod();
    office.admin.wait_until("sts db -n acme", "ready", |it| it["status"]["readyReplicas"] == 1);
    assert_eq!(office.database("acme"), before);
}
