//! The accidents and the ordinary work that every program goes through.

use std::time::Duration;

use serde_json::{Value, json};

use super::tenant::{Program, Tenant, patiently};
use crate::plugin::{printed_commands, printed_rebuilds};
use crate::real_node::crashes::with_crashes;
use crate::real_node::stage::Stage;
use crate::support::checks::{elements, text};
use crate::support::user::{User, condition, expect_condition, request};

pub async fn install_chart(stage: &Stage) {
    stage.install(&[]).await;
    stage.sandbox.wait_for_journal().await.expect("the journal starts");
}

impl<P: Program> Tenant<'_, P> {
    fn remove(&self) {
        self.kubectl(&format!("delete {} -l app=db", P::KINDS));
        patiently("the end of the Pods", || self.list("pods").is_empty());
        self.kubectl("delete pvc --all");
        // Software can record its state again while it stops.
        self.kubectl(&format!("delete {} -l app=db", P::KINDS));
    }

    pub fn is_deleted(&self) {
        let undo = self.undo_of(|| self.remove());

        self.reprieve(&undo, 0, &[]);
        self.reprieve(&undo, 0, &[]);
        self.expect_serving("deleted", &self.acknowledged());
    }

    pub fn is_hit_by_a_script(&self, has_operator: bool) {
        let uids =
            || Vec::from_iter(self.list("pods").iter().map(|it| it["metadata"]["uid"].clone()));
        let before = uids();
        let undo =
            self.undo_of(|| self.kubectl("delete pvc,secret,sts --all --wait=false")) + " --revert";
        patiently("the end of the Pods", || uids().iter().all(|uid| !before.contains(uid)));
        let promised = self.acknowledged();
        if has_operator {
            self.wait_until_healthy();
        }

        self.reprieve(&undo, 0, &[]);
        self.reprieve(&undo, 0, &[]);
        self.expect_serving("a script", &promised);
    }

    pub fn is_recreated_by_a_sync(&self, state: &[&str]) {
        let undo = self.undo_of(|| self.remove()) + " --revert";
        let promised = self.acknowledged();
        self.deploy();
        self.wait_until_healthy();

        self.reprieve(&undo.replace("--yes", "--dry-run"), 0, state);
        self.reprieve(&undo, 0, &["not merged"]);
        self.reprieve(&undo, 0, &[]);
        self.expect_serving("recreated", &promised);
    }

    /// `meanwhile` runs once the Pod with the highest number has the wrong image.
    pub fn gets_a_wrong_image(&self, meanwhile: impl Fn()) {
        let is_wrong = |spec: &Value| spec.to_string().contains(":typo");
        let undo = self.undo_of(|| self.deploy_with(":sandbox", ":typo"));
        patiently("the wrong image", || self.list("pods").iter().any(|it| is_wrong(&it["spec"])));
        meanwhile();

        self.reprieve(&undo, 0, &[]);
        self.reprieve(&undo, 0, &[]);
        self.expect_serving("a wrong image", &self.acknowledged());
    }

    pub fn is_scaled_to_zero(&self) {
        let period = self.undo_from_now();
        let undo = self.undo_of(|| self.scale_to(0));
        patiently("the end of the PVCs", || self.list("pvc").is_empty());

        self.reprieve(&period, 3, &["the tenant is still down"]);
        self.reprieve(&undo, 0, &[]);
        assert!(
            self.list("pods").iter().any(|it| condition(it, "Ready").starts_with("True")),
            "verified too early"
        );
        self.reprieve(&format!("{period} --changes"), 0, &[]);
        self.expect_serving("scaled to zero", &self.acknowledged());
    }

    /// Takes the backup `good`, in which the disk of the Pod `ahead` has writes that the others lack.
    fn back_up(&self, ahead: Option<&str>) {
        let Some(pod) = ahead else {
            self.stage.back_up("acme", "good");
            return;
        };
        self.stage.back_up_with_late_claim("acme", "good", &format!("data-{pod}"), || {
            self.wait_for_writes()
        });
    }

    /// Replicas that are behind their primary must catch up without help.
    pub fn is_rolled_back(&self, state: &[&str]) {
        self.roll_back(self.program.primary(self.stage).as_deref(), state, P::REPLICAS > 1);
    }

    /// A replica that is ahead of its primary may never follow it. If the policy describes the database, the
    /// replica starts empty.
    pub fn is_rolled_back_with_a_replica_ahead(
        &self,
        replica: &str,
        state: &[&str],
        is_described: bool,
    ) {
        self.roll_back(Some(replica), state, !is_described);
    }

    /// The undo of a rollback must still work after the printed rebuilds.
    fn roll_back(&self, ahead: Option<&str>, state: &[&str], needs_rebuild: bool) {
        let saved = self.acknowledged();
        self.back_up(ahead);
        self.wait_for_writes();
        let after_backup = self.acknowledged();
        self.program.advance(self.stage);
        self.wait_for_writes();
        let latest = self.acknowledged();

        let code = if needs_rebuild { 3 } else { 0 };
        let output = self.reprieve("rollback site-acme --backup=good --yes", code, state);
        for command in needs_rebuild.then(|| printed_rebuilds(&output)).into_iter().flatten() {
            self.stage.admin.kubectl(&command).expect_ok();
        }
        let stored = self.expect_serving("a rollback", &saved);
        assert!(stored.is_disjoint(&(&latest - &after_backup)), "the data has not gone back");

        let undo = printed_commands(&output).into_iter().find(|it| it.contains("--undo"));
        self.reprieve(&undo.expect("a printed undo"), 0, state);
        self.expect_serving("the undo of a rollback", &latest);
    }

    pub fn is_held(&self) {
        let admin = &self.stage.admin;
        let mut hold = request("leave", "Site", &["site-acme".to_owned()]);
        hold["spec"]["retentionSeconds"] = json!(3600);
        let alice = User::with_role(&self.stage.sandbox, "alice", "reprieve-requester");
        patiently("the permission to request", || alice.create(&hold).ok);
        admin.wait_for_state("leave", "AwaitingApproval");
        self.stage.approve("leave");

        patiently("the end of the Pods", || self.list("pods").is_empty());
        let promised = self.acknowledged();
        std::thread::sleep(Duration::from_secs(20));
        assert!(
            self.list("pods").is_empty() && self.acknowledged() == promised,
            "the held tenant runs"
        );
        expect_condition(&admin.get("dreq leave"), "Quarantined", &["True"]);

        alice.kubectl(r#"patch dreq leave --type=merge -p {"spec":{"cancel":true}}"#).expect_ok();
        admin.wait_for_state("leave", "Cancelled");
        self.expect_serving("a cancelled hold", &promised);
    }

    pub fn is_inspected(&self) {
        self.stage.back_up("acme", "inspected");
        self.reprieve("inspect site-acme --keep=10m", 0, &[]);

        let copies = self.stage.admin.get("namespaces -l reprieve.dev/drill");
        let copy = text(&copies["items"][0]["metadata"]["name"]);
        self.stage.admin.get(&format!("service db -n {copy}"));
        for slice in elements(&self.stage.admin.get(&format!("endpointslices -n {copy}"))["items"])
        {
            assert!(slice["endpoints"][0].is_null(), "the copy leads to production: {slice}");
        }
        self.expect_serving("an inspection", &self.acknowledged());
    }

    /// Checks that some work is reported neither as a loss nor as something to undo.
    pub fn raises_no_alarm(&self, case: &str, work: impl Fn()) {
        self.stage.back_up("acme", &format!("before-{case}"));
        let undo = self.undo_from_now();
        work();
        self.wait_until_healthy();

        let backup = self.stage.back_up("acme", &format!("after-{case}"));
        assert!(!condition(&backup, "LossDetected").starts_with("True"), "{}", backup["status"]);
        self.reprieve(&undo, 0, &["nothing to undo"]);
        self.expect_serving(case, &self.acknowledged());
    }

    pub fn is_scaled_and_restarted(&self) {
        self.raises_no_alarm("scaling", || {
            self.scale_to(P::REPLICAS + 1);
            patiently("another Pod", || {
                self.list("pods --field-selector=status.phase=Running").len() > P::REPLICAS
            });
            self.deploy();
            self.wait_until_healthy();
            self.kubectl(&format!("delete pod {}-0", P::STATEFUL_SET));
        });
    }
}

/// Kills the operator after its writes during a rollback. The stage must not have Reprieve yet.
pub async fn survives_crashes<P: Program>(stage: &Stage, program: P) {
    crate::support::install::install(&stage.sandbox).await;
    let operator = stage.sandbox.start_operator(&[]).await.expect("start the operator");
    let tenant = Tenant::create(stage, program);
    let saved = tenant.acknowledged();
    tenant.back_up(tenant.program.primary(stage).as_deref());
    tenant.program.advance(stage);

    let spec = json!({"source": {"backupRefs": [{"name": "good"}]}, "rollback": {}});
    let rollback = json!({"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "back"}, "spec": spec});
    stage.admin.create(&rollback).expect_ok();
    let planned =
        stage.admin.wait_until("restore back", "a plan", |it| it["status"]["rollback"].is_object());
    drop(operator);
    let confirm =
        json!({"spec": {"rollback": {"confirm": planned["status"]["rollback"]["digest"]}}});
    stage.patch("restore/back", &confirm.to_string());

    let proxy = stage.sandbox.start_proxy().expect("start a proxy");
    let ended = with_crashes(stage, (&proxy, &[]), "restore back", |it| {
        it["status"]["completionTime"].is_string()
    })
    .await;
    if P::REPLICAS > 1 {
        expect_condition(&ended, "Succeeded", &["False ReplicasMayDiverge"]);
        printed_rebuilds(&ended["status"]["failures"].to_string())
            .iter()
            .for_each(|it| _ = stage.admin.kubectl(it).expect_ok());
    } else {
        expect_condition(&ended, "Succeeded", &["True RolledBack"]);
    }
    tenant.expect_serving("crashes", &saved);
}
