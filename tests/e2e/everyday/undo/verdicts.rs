//! Every command and every role sees the same verdict on a tenant.

use serde_json::{Value, json};

use super::Office;
use super::entries::SHOP;
use crate::plugin::PluginUser;
use crate::support::checks::{elements, text};
use crate::support::user::condition;

impl Office {
    /// Returns the tenants that do not serve, as `name state: cause`.
    pub(super) fn verdicts(&self, user: &str, command: &str) -> Vec<String> {
        let describe = |it: &Value| {
            format!("{} {}: {}", text(&it["site"]), text(&it["state"]), text(&it["cause"]))
        };
        elements(&self.json(user, command)["health"]["tenants"]).iter().map(describe).collect()
    }

    /// A viewer gets what the operator has published.
    pub(super) fn await_published(&self, expected: &[&str]) {
        self.admin.wait_until(
            "configmap reprieve-health -n reprieve-system",
            &expected.concat(),
            |it| it.is_object() && self.verdicts("auditor", "status") == expected,
        );
    }

    /// Runs the last command that a screen prints.
    fn follow_screen(&self, user: &str, line: &str, flags: &str) -> String {
        let screen = PluginUser(self.kubeconfig(user)).screen(line, 0);
        let command = format!("{}{flags}", super::changes::last_command(&screen));
        let result = PluginUser(self.kubeconfig("oncall")).screen(&command, 0);
        eprintln!("{screen}{result}");
        result
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_service_and_a_hold_show_in_every_command() {
    let Some(mut office) = Office::with_shops(&["acme", "bolt"]).await else { return };
    office.kubectl("delete service shop -n acme");

    let down = ["acme Down: Service shop was deleted"];
    for command in ["status", "timeline", "timeline acme", "timeline --since=0s"] {
        assert_eq!(office.verdicts("oncall", command), down, "{command}");
    }
    office.await_published(&down);
    office.run("auditor", "explain site/acme", 0, &["is down: Service shop"]);
    office.run("auditor", "explain site/bolt", 0, &["is serving"]);
    office.run("auditor", "doctor", 3, &["acme is down (Service shop"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let shown = PluginUser(office.kubeconfig("auditor")).start_watch(file.path()).output();
    assert!(shown.contains("acme  down   Service shop was deleted"), "{shown}");

    // Only the journal shows this damage, and a new leader does not see the deletion again.
    office.restart_operator().await;
    office.wait_until_recorded();
    assert_eq!(office.verdicts("oncall", "status"), down);

    let result = office.follow_screen("auditor", "status", " --yes");
    assert!(result.contains("acme  serving  verified"), "{result}");
    office.admin.wait_until("endpoints shop -n acme", "an address", |it| {
        it["subsets"][0]["addresses"].is_array()
    });
    office.await_published(&[]);

    // The wrong tenant is approved, and its hold stops it.
    let mut request = crate::support::user::request("wrong", "Site", &["site-2".to_owned()]);
    request["spec"]["retentionSeconds"] = json!(3600);
    office.alice.create(&request).expect_ok();
    office.alice.wait_for_state("wrong", "AwaitingApproval");
    office.bob.approve("wrong", "bob").expect_ok();
    office.carol.approve("wrong", "carol").expect_ok();
    office.admin.wait_until("deployment shop -n bolt", "no Pods", |it| it["spec"]["replicas"] == 0);
    assert_eq!(
        office.verdicts("oncall", "timeline"),
        ["bolt Held: DeletionRequest wrong holds it"]
    );
    office.follow_screen("oncall", "timeline bolt", "");
    office.admin.wait_until("deployment shop -n bolt", "its Pods", |it| {
        it["status"]["readyReplicas"].is_i64()
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn the_advice_for_a_lost_volume_leaves_revoked_access_alone() {
    let Some(office) = Office::with_databases(&["acme"]).await else { return };
    let before = office.database("acme");
    office.kubectl("create rolebinding contractor -n acme --clusterrole=view --user=contractor");
    office.run("oncall", "backup acme", 0, &[]);
    office.entry_for(|| office.kubectl("delete rolebinding contractor -n acme"));
    office.script("acme");
    office.run("oncall", "backup acme", 0, &["lacks 1 volume"]);

    let site = office.admin.wait_until("site acme", "the loss", |it| {
        condition(it, "LossDetected").starts_with("True")
    });
    office.run("oncall", &super::entries::advised_undo(&condition(&site, "LossDetected")), 0, &[]);
    assert_eq!(office.database("acme"), before);
    assert!(!office.has("rolebinding contractor -n acme"));

    assert_eq!(office.verdicts("oncall", "status"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn an_adopted_tenant_is_backed_up_soon_after_its_deployment() {
    let Some(office) = Office::start().await else { return };
    office.kubectl("create namespace fern");
    office.kubectl("label namespace fern tenant=fern");
    office.run("platform", "adopt -l tenant --yes", 0, &[]);
    let objects = |site: &Value| site["status"]["lastBackup"]["objects"].as_i64();
    let empty =
        objects(&office.admin.wait_until("site fern", "a backup", |it| objects(it).is_some()));

    office.deploy("fern", "helm", &SHOP.replace("SHOP", "shop"));
    office.admin.wait_until("site fern", "the next backup", |it| objects(it) > empty);
    office.kubectl("delete deployment shop -n fern");
    office.run("oncall", "restore site fern --object deployment/shop", 0, &[]);
    assert!(office.has("deployment shop -n fern"));
}
