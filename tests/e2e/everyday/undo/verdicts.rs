//! Every command and every role sees the same verdict on a tenant.

use serde_json::{Value, json};

use super::Office;
use super::entries::SHOP;
use crate::plugin::PluginUser;
use crate::support::checks::{elements, text};
use crate::support::user::{condition, metric};

impl Office {
    /// Returns the tenants that do not serve, as `name state: cause`.
    pub(super) fn verdicts(&self, user: &str, command: &str) -> Vec<String> {
        let describe = |it: &Value| {
            format!("{} {}: {}", text(&it["site"]), text(&it["state"]), text(&it["cause"]))
        };
        elements(&self.json(user, command)["health"]["tenants"]).iter().map(describe).collect()
    }

    /// Waits for the verdicts in the Sites' statuses, which a viewer gets.
    pub(super) fn await_verdicts(&self, expected: &[&str]) {
        self.admin.wait_until("sites", &expected.concat(), |_| {
            self.verdicts("auditor", "status") == expected
        });
    }

    /// Returns `status.serving` once the condition has this reason.
    fn await_serving(&self, site: &str, reason: &str) -> Value {
        let mut site = self.admin.wait_until(&format!("site {site}"), reason, |it| {
            condition(it, "Serving").contains(reason)
        });
        assert!(condition(&site, "Ready").starts_with("True"), "{site}");
        site["status"]["serving"].take()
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
    for command in ["timeline", "timeline acme", "timeline --since=0s"] {
        assert_eq!(office.verdicts("oncall", command), down, "{command}");
    }
    office.await_verdicts(&down);
    office.run("auditor", "explain site/acme", 0, &["is down: Service shop"]);
    office.run("auditor", "explain site/bolt", 0, &["is serving"]);
    office.run("auditor", "doctor", 3, &["acme is down (Service shop"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let shown = PluginUser(office.kubeconfig("auditor")).start_watch(file.path()).output();
    assert!(shown.contains("acme  down ") && shown.contains("Service shop was deleted"), "{shown}");
    let before = office.await_serving("acme", "TenantDown");

    // A new leader does not see the deletion again.
    office.restart_operator().await;
    office.wait_until_recorded();
    assert_eq!(office.verdicts("oncall", "timeline"), down);
    assert_eq!(office.await_serving("acme", "TenantDown"), before);

    let result = office.follow_screen("auditor", "status", " --yes");
    assert!(result.contains("acme  serving  verified"), "{result}");
    office.admin.wait_until("endpoints shop -n acme", "an address", |it| {
        it["subsets"][0]["addresses"].is_array()
    });
    office.await_verdicts(&[]);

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
#[ignore = "cargo test-all operations"]
async fn an_emptied_tenant_is_down_without_a_store_and_a_resting_one_is_not() {
    let sites = ["acme", "bolt", "cork", "dune"];
    let Some(mut office) = Office::with_databases(&sites).await else { return };
    office.open_storefronts(&sites);
    let store = office.sandbox.store_dir();
    let away = store.with_extension("away");
    std::fs::rename(&store, &away).expect("the store moves");
    std::fs::write(&store, "").expect("a file takes its place");

    office.kubectl(r#"patch site bolt --type=merge -p {"spec":{"asleep":true}}"#);
    let owner = json!({"apiVersion": "keda.sh/v1alpha1", "kind": "ScaledObject", "name": "shop", "uid": "1"});
    for (kind, name) in [("Deployment", "shop"), ("StatefulSet", "db")] {
        office.admin.create(&json!({
            "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": name, "namespace": "cork", "ownerReferences": [owner]},
            "spec": {"maxReplicas": 3, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": kind, "name": name}},
        })).expect_ok();
    }
    for site in ["bolt", "cork"] {
        office.kubectl(&format!("scale deployment/shop sts/db --replicas=0 -n {site}"));
    }
    office.kubectl("delete ingress,service,deployment,sts,secret,configmap --all -n acme");

    let down = office.await_serving("acme", "TenantDown");
    assert_eq!(down["cause"], "it has lost all its workloads");
    office.await_serving("bolt", "TenantAsleep");
    office.await_serving("cork", "TenantAsleep");
    office.run("auditor", "doctor", 3, &["acme is down"]);
    assert!(office.admin.kubectl("get sites acme").expect_ok().contains(" Down "));
    let series = r#"reprieve_tenant_down_since_timestamp_seconds{site="acme",evidence="objects"}"#;
    assert!(metric(&office.operator, series).is_some());
    let events = office.admin.get("events -A --field-selector=reason=TenantDown");
    let names = elements(&events["items"]).iter().map(|it| text(&it["involvedObject"]["name"]));
    assert_eq!(Vec::from_iter(names), ["acme"]);

    // Neither the outage nor its start depends on the process, and a healthy Site is not written.
    std::fs::remove_file(&store).expect("the file goes");
    std::fs::rename(&away, &store).expect("the store is back");
    let quiet = office.await_serving("dune", "TenantServing");
    office.wait_until_recorded();
    office.restart_operator().await;
    office.kubectl(r#"patch site bolt --type=merge -p {"spec":{"asleep":false}}"#);
    assert!(text(&office.await_serving("bolt", "TenantDown")["cause"]).contains("scaled to zero"));
    let later = office.await_serving("acme", "kubectl reprieve undo");
    assert_eq!(later["since"], down["since"]);
    assert_eq!(office.await_serving("dune", "TenantServing"), quiet);

    let undo = text(&later["nextStep"]["command"]).trim_start_matches("kubectl reprieve ");
    office.run("oncall", &format!("{undo} --yes"), 0, &[]);
    let outages = office.admin.get("site acme")["status"]["serving"]["outages"].take();
    assert_eq!(outages[0]["startTime"], down["since"], "{outages}");
    assert!(outages[0]["endTime"].is_string() && outages[1].is_null(), "{outages}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_tenant_that_keeps_replacing_objects_fills_neither_the_journal_nor_the_timeline() {
    let Some(office) = Office::with_shops(&["acme"]).await else { return };
    let churn = |rounds: std::ops::Range<u32>| {
        for round in rounds {
            office.kubectl(&format!("create configmap lock-{round} -n acme"));
            std::thread::sleep(std::time::Duration::from_secs(1));
            office.kubectl(&format!("delete configmap lock-{round} -n acme"));
        }
        office.wait_until_recorded();
        office.stored("sites/site-1/bin").len()
    };
    assert_eq!(churn(0..10), churn(10..25));

    office.kubectl("delete configmap shop -n acme");
    let names =
        office.entries(|it| it["manager"] != "helm" && it["objects"][0]["kind"] == "ConfigMap");
    assert_eq!(
        Vec::from_iter(names.iter().map(|it| &it["objects"][0]["names"])),
        [&json!(["shop"])]
    );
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
    let advice = condition(&site, "LossDetected");
    let timeline = advice.split('`').find_map(|it| it.strip_prefix("kubectl reprieve "));
    office.follow_screen("oncall", timeline.expect(&advice), " --yes");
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
