//! Tests `afterRestore` hooks in restores and drills.

use reprieve::sandbox::proxy::{Fault, Rule, Verb};
use serde_json::{Value, json};

use super::{
    Fixture, on_hook_status, on_job_created, on_job_resumed, pending_hook, states, succeeding_hook,
};
use crate::restore::new_cluster::{ended, restore};
use crate::support::user::{condition, expect_condition};

const HOOKS: &str = "/status/restoreHooks/hooks";
/// Pointer to the hook statuses of Site bolt in a drill's Restore.
const DRILL_HOOKS: &str = "/status/drillHooks/bolt/hooks";

impl Fixture {
    pub async fn reruns_hooks_after_a_failed_restore(&mut self) {
        let source = json!({"deletionRequestRef": {"name": "gone"}});
        self.admin.create(&restore("back-1", &source)).expect_ok();
        // While the hook runs, the objects are restored but the Site is not Active.
        let live = self.admin.wait_until("rst back-1", "HookRunning", |live| {
            condition(live, "Succeeded").starts_with("Unknown HookRunning")
        });
        let job = self.wait_for_running_hook("site acme", HOOKS, "reconnect");
        assert_eq!(live["status"]["sites"]["verified"], 0);
        assert_ne!(self.admin.get("site acme")["status"]["state"], "Active");
        self.admin.kubectl("rollout status deployment web -n acme").expect_ok();
        self.end_pod(&job, 1);
        let live = ended(&self.admin, "back-1");
        assert_eq!(live["status"]["failures"][0]["reason"], "HookFailed", "{}", live["status"]);
        let live = self.admin.wait_until("site acme", "AwaitingRestore", |live| {
            live["status"]["state"] == "AwaitingRestore"
        });
        expect_condition(&live, "Ready", &["hook reconnect", "kubectl reprieve restore site"]);
        assert_eq!(states(&live["status"]["restoreHooks"]["hooks"]), ["reconnect Failed"]);
        let jobs_before = self.created_jobs("acme").len();

        // A new Restore runs the hooks again. Each runs once, no matter when the operator is
        // killed.
        self.proxy.add(on_job_created());
        self.admin.create(&restore("back-2", &source)).expect_ok();
        self.kill_after(on_hook_status("sites", HOOKS, "Running")).await;
        self.kill_after(on_job_resumed()).await;
        let job = self.wait_for_running_hook("site acme", HOOKS, "reconnect");
        // A hook may change restored objects, so they are not verified again.
        self.admin.kubectl("delete deployment web -n acme").expect_ok();
        self.admin.kubectl("create deployment web -n acme --image=from-the-hook").expect_ok();
        self.kill_after(on_hook_status("sites", HOOKS, "Succeeded")).await;
        // The first Restore provides timings for everything except hooks, because none succeeded.
        // There is therefore no estimate.
        let live = self.admin.wait_until(
            "rst back-2",
            "an estimate basis that lacks hook timings",
            |live| {
                let message =
                    live["status"]["estimateBasis"]["message"].as_str().unwrap_or_default();
                message.contains("afterRestore")
            },
        );
        for object in [&live, &self.admin.get("site acme")] {
            let (status, restore) = (&object["status"], &object["status"]["restore"]);
            let estimates =
                [&status["estimatedCompletionTime"], &restore["estimatedCompletionTime"]];
            assert_eq!(estimates, [&Value::Null; 2], "{status}");
        }
        self.end_pod(&job, 0);
        self.kill_after(Rule::new(Fault::Reset).times(0)).await;
        let live = ended(&self.admin, "back-2");
        expect_condition(&live, "Succeeded", &["True Verified"]);
        let live = self
            .admin
            .wait_until("site acme", "Active", |live| live["status"]["state"] == "Active");
        let hooks = &live["status"]["restoreHooks"];
        assert_eq!(states(&hooks["hooks"]), ["reconnect Succeeded", "check Succeeded"]);
        assert_eq!(hooks["restoreRef"]["name"], "back-2");
        assert!(self.admin.get("deployment web -n acme").to_string().contains("from-the-hook"));
        // The backup after the restore runs the hook `dump`.
        let jobs = self.created_jobs("acme").into_iter().skip(jobs_before).map(|it| it.name);
        let jobs: Vec<_> = jobs.filter(|name| !name.ends_with("-dump")).collect();
        assert_eq!(jobs.len(), 2, "each Job must be created once: {jobs:?}");
        assert!(self.wait_for_event("HookFailed", "acme").contains("hook reconnect"));
        self.expect_no_hook_jobs_archived("acme", "site-2").await;
    }

    pub fn runs_only_safe_hooks_in_a_drill(&self) {
        let mut safe = succeeding_hook("safe");
        safe["safeInDrills"] = json!(true);
        let mut fails = pending_hook("fails");
        fails["safeInDrills"] = json!(true);
        fails["onError"] = json!("Continue");
        fails["timeoutSeconds"] = json!(2);
        self.site("bolt", 3, &json!({"afterRestore": [succeeding_hook("unsafe"), safe, fails]}));
        self.back_up("bolt-1", "bolt");
        expect_condition(&self.wait_for_backup("bolt-1"), "Verified", &["True Verified"]);
        self.drill("once", "bolt-1");
        let live = self.wait_for_drill("once");
        let not_proved: Vec<String> = live["status"]["runs"][0]["notProved"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|entry| entry["what"].as_str().unwrap_or_default().contains("afterRestore"))
            .map(|entry| format!("{}: {}", entry["what"], entry["why"]).replace('"', ""))
            .collect();
        assert_eq!(not_proved.len(), 2, "{not_proved:?}");
        let has = |hook: &str, cause: &str| {
            not_proved.iter().any(|line| line.contains(hook) && line.contains(cause))
        };
        assert!(has("hook unsafe", "safeInDrills"), "{not_proved:?}");
        assert!(has("hook fails", "TimedOut"), "{not_proved:?}");
        // The Jobs run only in the drill's namespace, as that namespace's ServiceAccount.
        let all = self.created_in_drills();
        assert_eq!(all.len(), 2, "{:?}", all.iter().map(|r| &r.uri).collect::<Vec<_>>());
        for job in &all {
            let account = format!("system:serviceaccount:{}:reprieve-app", job.namespace);
            assert_eq!(job.impersonated.as_ref().map(|user| user.name.clone()), Some(account));
        }
        assert_eq!(self.created_jobs("bolt").len(), 0);
        self.expect_metric("reprieve_hooks_total{when=\"drill\",outcome=\"HookSucceeded\"} 1");
    }

    /// I8: a drill also creates each Job once, no matter when the operator is killed.
    pub async fn survives_crashes_during_a_drill(&mut self) {
        let mut check = pending_hook("check");
        check["safeInDrills"] = json!(true);
        self.set_hooks("bolt", &json!({"afterRestore": [check]}));
        self.back_up("bolt-2", "bolt");
        expect_condition(&self.wait_for_backup("bolt-2"), "Verified", &["True Verified"]);
        let jobs_before = self.created_in_drills().len();
        self.proxy.add(on_job_created());
        self.drill("killed", "bolt-2");
        self.kill_after(on_job_resumed()).await;
        self.kill_after(on_hook_status("restores", DRILL_HOOKS, "Succeeded")).await;
        let run = self.admin.get("drill killed")["status"]["run"]["name"].clone();
        let run = format!("rst {}", run.as_str().expect("the run has a name"));
        let job = self.wait_for_running_hook(&run, DRILL_HOOKS, "check");
        // While the hook runs, the estimate uses the hook timings of the previous drill.
        let live = self.admin.wait_until(&run, "an estimate", |live| {
            live["status"]["estimatedCompletionTime"].is_string()
        });
        assert_eq!(live["status"]["completionTime"], Value::Null);
        let uid = live.pointer(DRILL_HOOKS).expect("hooks")[0]["jobUid"].clone();
        let (namespace, name) = job.split_once('/').expect("namespace/name");
        let live = self.admin.get(&format!("job {name} -n {namespace}"));
        assert_eq!((&live["metadata"]["uid"], &live["spec"]["suspend"]), (&uid, &json!(false)));
        self.end_pod(&job, 0);
        // Kill the operator twice more while it records the result: after it updates the Backup's
        // status, and after it deletes the Restore.
        let backup_updated =
            Rule::new(Fault::Freeze).verb(Verb::Patch).subresource("backups", "status");
        self.kill_after(backup_updated.nth(1)).await;
        let restore_deleted = Rule::new(Fault::Freeze).verb(Verb::Delete).resource("restores");
        self.kill_after(restore_deleted.nth(1)).await;
        self.kill_after(Rule::new(Fault::Reset).times(0)).await;
        let live = self.wait_for_drill("killed");
        let runs = live["status"]["runs"].as_array().expect("runs");
        assert_eq!(runs.len(), 1, "{runs:?}");
        let location = runs[0]["evidence"].as_str().expect("the run has an evidence location");
        let evidence =
            std::fs::read(self.sandbox.store_dir().join(location)).expect("read the evidence");
        let evidence: Value = serde_json::from_slice(&evidence).expect("JSON");
        let sites = &evidence["document"]["sites"];
        assert_eq!((&sites[0]["backup"], &sites[0]["verified"]), (&json!("bolt-2"), &json!(true)));
        expect_condition(&self.admin.get("bkp bolt-2"), "Drilled", &["True Drilled"]);
        self.admin.kubectl(&format!("get {run}")).expect_error(&["NotFound"]);
        assert_eq!(self.created_in_drills().len(), jobs_before + 1, "the Job must be created once");
    }

    fn drill(&self, name: &str, backup: &str) {
        let drill = json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "RestoreDrill", "metadata": {"name": name},
            "spec": {"sample": {"backupRefs": [{"name": backup}]}},
        });
        self.admin.create(&drill).expect_ok();
    }

    /// Waits for the drill's first run. Checks that it succeeded and left no namespace behind.
    fn wait_for_drill(&self, name: &str) -> Value {
        let live = self.admin.wait_until(&format!("drill {name}"), "a finished run", |live| {
            let ended = live["status"]["runs"].as_array().is_some_and(|all| !all.is_empty());
            ended && live["status"]["run"].is_null()
        });
        expect_condition(&live, "Drilled", &["True Drilled", "1 of 1"]);
        let left = self.admin.get("namespace -l reprieve.dev/drill")["items"].clone();
        assert_eq!(left.as_array().map(Vec::len), Some(0), "{left}");
        live
    }
}
