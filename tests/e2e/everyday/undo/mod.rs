//! On-call reverses a script that has deleted objects inside Sites.

mod any_order;
mod blind_day;
mod breaker;
mod broken_watch;
mod busy_fleet;
mod change_faults;
mod changes;
mod churn;
mod closing;
mod consent;
mod doubts;
mod entries;
mod fences;
mod from_backup;
mod game_day;
mod incomplete;
mod journal;
mod lost_namespace;
mod members;
mod no_harm;
mod passwords;
mod plans;
mod recreated;
mod remainders;
mod restarts;
mod results;
mod routine;
mod slow_script;
mod too_many;
mod verdicts;
mod versions;
mod warn_mode;
mod waves;
mod wrong_id;

use std::time::Duration;

use serde_json::{Value, json};

use super::Office;
use crate::support::checks::text;

pub(super) const DATABASE: &str = include_str!("../../../../src/sandbox/demo/database.yaml");

/// Returns the start of a command that undoes only what happens from now on.
pub fn undo_from_now() -> String {
    std::thread::sleep(Duration::from_millis(1100));
    format!("undo --since={}", chrono::Utc::now().format("%FT%TZ"))
}

impl Office {
    /// Creates Sites that have a database. Their IDs start at `site-1`, and their first backup follows a minute later.
    pub(super) async fn with_databases(sites: &[&str]) -> Option<Self> {
        Self::with_unsaved_databases(sites, &[]).await
    }

    /// The `unsaved` ones among the Sites get no automatic backup, however long the test takes.
    pub(super) async fn with_unsaved_databases(sites: &[&str], unsaved: &[&str]) -> Option<Self> {
        let office = Self::start().await?;
        for (site, number) in sites.iter().zip(1..) {
            let mut spec = json!({"id": format!("site-{number}"), "tenant": {"name": site}});
            if unsaved.contains(site) {
                spec["backup"] = json!({"schedule": "none", "suspend": true});
            }
            office.admin.set_up(&format!("{{apiVersion: reprieve.dev/v1alpha1, kind: Site, metadata: {{name: {site}}}, spec: {spec}}}"));
            office.admin.wait_until(&format!("site {site}"), "active", |it| {
                it["status"]["state"] == "Active"
            });
            office.admin.apply(&DATABASE.replace("TENANT", site)).expect_ok();
        }
        for site in sites {
            office.admin.wait_until(&format!("sts db -n {site}"), "ready", |it| {
                it["status"]["readyReplicas"] == 1
            });
            office.admin.wait_for_claim(site, "data-db-0");
        }
        office.wait_until_recorded();
        Some(office)
    }

    /// Returns once the journal has everything that has happened. The timeline waits for that.
    fn wait_until_recorded(&self) {
        self.json("oncall", "timeline");
    }

    #[track_caller]
    pub(super) fn kubectl(&self, line: &str) {
        self.admin.kubectl(line).expect_ok();
    }

    pub(super) fn script(&self, site: &str) {
        self.kubectl(&format!("delete sts,secret,pvc --all -n {site}"));
    }

    pub(super) async fn restart_operator(&mut self) {
        self.0.operator.process_mut().restart().expect("the operator starts");
        self.0.operator.wait_until_ready().await.expect("the operator is ready");
        self.kubectl("delete lease reprieve -n reprieve-system");
        self.admin.wait_until("lease reprieve -n reprieve-system", "a leader", Value::is_object);
    }

    /// Waits until the operator has saved a position for the watch of a kind.
    pub(super) fn wait_for_journal(&self, kind: &str) {
        self.admin.wait_until("configmap reprieve-journal -n reprieve-system", kind, |it| {
            let coverage: Value =
                serde_json::from_str(text(&it["data"]["coverage.v1.json"])).unwrap_or_default();
            !text(&coverage["kinds"][kind]["version"]).is_empty()
        });
    }

    fn set_breaker(&self, settings: &str) {
        self.kubectl(&format!(
            r#"patch dpol default --type=merge -p {{"spec":{{"breaker":{settings}}}}}"#
        ));
        self.admin.wait_until("dpol default", "the new settings", |it| {
            crate::support::checks::elements(&it["status"]["conditions"]).iter().any(|of| {
                of["type"] == "Tripped" && of["observedGeneration"] == it["metadata"]["generation"]
            })
        });
    }

    #[track_caller]
    fn wait_for_breaker(&self, type_: &str, text: &str) {
        self.admin.wait_until("dpol default", text, |it| {
            crate::support::user::condition(it, type_).contains(text)
        });
    }

    /// Waits until the circuit breaker's command has these entries. Returns it without `kubectl reprieve`.
    fn breaker_command(&self, entries: &[Value]) -> String {
        assert!(!entries.is_empty(), "the timeline has no such entry");
        entries.iter().for_each(|it| self.wait_for_breaker("Tripped", text(&it["id"])));
        let message = crate::support::user::condition(&self.admin.get("dpol default"), "Tripped");
        let command = message.split('`').find_map(|it| it.strip_prefix("kubectl reprieve "));
        command.expect(&message).to_owned()
    }

    pub(super) fn has(&self, object: &str) -> bool {
        self.admin.try_get(object).is_ok()
    }

    /// Returns what a Site's database needs in order to run on its data.
    #[track_caller]
    fn database(&self, site: &str) -> [Value; 6] {
        let [set, secret, claim] = ["sts db", "secret db", "pvc data-db-0"]
            .map(|it| self.admin.get(&format!("{it} -n {site}")));
        [
            &set["spec"],
            &set["status"]["readyReplicas"],
            &secret["data"],
            &claim["spec"],
            &claim["status"]["phase"],
            &claim["metadata"]["deletionTimestamp"],
        ]
        .map(Value::clone)
    }
}
