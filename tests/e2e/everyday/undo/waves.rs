//! An undo changes one serving tenant first, and takes itself back where that hurts.

use serde_json::{Value, json};

use super::Office;
use super::entries::{SHOP, undo_all};
use crate::support::checks::{elements, text};
use crate::support::user::condition;

const SITES: [&str; 4] = ["acme", "bolt", "crate", "dune"];

impl Office {
    fn move_databases(&self, pool: &str) {
        let selector = json!({"spec": {"template": {"spec": {"nodeSelector": {"pool": pool}}}}});
        self.kubectl(&format!("label nodes --all --overwrite pool={pool}"));
        for site in SITES {
            self.kubectl(&format!("patch sts db -n {site} --field-manager={pool} -p {selector}"));
        }
        SITES.iter().for_each(|site| self.kubectl(&format!("rollout status sts/db -n {site}")));
    }

    fn pod_of_database(&self, site: &str) -> Value {
        let pod = self.admin.get(&format!("pod db-0 -n {site}"));
        assert!(condition(&pod, "Ready").contains("True"), "{pod}");
        json!({"uid": pod["metadata"]["uid"], "pool": pod["spec"]["nodeSelector"]["pool"]})
    }

    fn failures_of(&self, restore: &str) -> Vec<Value> {
        let ended = self.admin.wait_until(&format!("restore {restore}"), "its end", |it| {
            it["status"]["completionTime"].is_string()
        });
        elements(&ended["status"]["failures"]).to_vec()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_tenant_gets_its_values_back_after_a_restart_and_the_others_stay_untouched() {
    let Some(mut office) = Office::with_databases(&SITES).await else { return };
    office.move_databases("old");
    office.move_databases("new");
    let undo = undo_all(&office.entries_of("new"));
    let before = SITES.map(|it| office.pod_of_database(it));

    // The old pool is gone, so the first database stays Pending.
    office.run("oncall", &format!("{undo} --yes --no-wait --name=wrong"), 0, &[]);
    office.admin.wait_until("pods -A -l tier=db", "a Pod for the old pool", |it| {
        elements(&it["items"]).iter().any(|it| it["spec"]["nodeSelector"]["pool"] == "old")
    });
    office.restart_operator().await;

    let failures = office.failures_of("wrong");
    let reasons = Vec::from_iter(failures.iter().map(|it| text(&it["reason"])));
    assert_eq!(reasons, ["StoppedServing", "WaveStopped", "WaveStopped", "WaveStopped"]);
    let message = text(&failures[0]["message"]);
    assert!(message.contains("has no node") && message.contains("serves again"), "{message}");
    for (site, before) in SITES.into_iter().zip(&before) {
        let now = office.pod_of_database(site);
        assert_eq!(now["pool"], "new");
        assert_eq!(now == *before, failures[0]["site"] != site, "{site}");
    }

    // The entry is still in force, and its undo passes once that pool is back.
    office.kubectl("label nodes --all --overwrite pool=old");
    office.run("oncall", &format!("{undo} --yes --name=right"), 0, &[]);
    assert!(SITES.iter().all(|it| office.pod_of_database(it)["pool"] == "old"));
    assert_eq!(office.admin.get("restore right")["status"]["waves"]["passed"], 4);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn removals_creations_and_restarts_are_put_back_while_a_tenant_that_is_down_is_repaired() {
    let sites = ["acme", "bolt", "crate"];
    let Some(office) = Office::with_shops(&sites).await else { return };
    let route = "create ingress old --rule=old.SITE.example/=gone:80 -n SITE";
    sites
        .iter()
        .for_each(|it| office.kubectl(&format!("{} --field-manager=x", route.replace("SITE", it))));
    let period = super::undo_from_now();

    // The release has pruned a route whose Service is long gone. Only one tenant has had an accident.
    for site in ["acme", "bolt"] {
        office.kubectl(&format!("delete ingress old -n {site}"));
        office.configure(site, "release", "PLAN", "gold");
        office.deploy(site, "release", &SHOP.replace("SHOP", "search"));
    }
    office.kubectl("delete ingress/old deployment/shop -n crate");
    office
        .admin
        .wait_until("site crate", "an outage", |it| it["status"]["serving"]["state"] == "Down");
    for site in ["acme", "bolt"] {
        office.kubectl(&format!("rollout restart deployment/shop -n {site}"));
        office.kubectl(&format!("rollout status deployment/shop -n {site}"));
        office.admin.wait_until(&format!("site {site}"), "serving", |it| {
            it["status"]["serving"]["state"] == "Serving"
        });
    }
    let generations = ["acme", "bolt"].map(|it| office.generation(it));

    let line =
        format!("{period} --changes --remove-added --exclude=ingress/crate/old --yes --name=wrong");
    office.run("oncall", &line, 3, &["Service gone, which does not exist"]);

    let failures = office.failures_of("wrong");
    let reasons = Vec::from_iter(failures.iter().map(|it| text(&it["reason"])));
    assert_eq!(reasons, ["StoppedServing", "WaveStopped"]);
    assert!(office.has("deployment shop -n crate"));
    for (site, generation) in ["acme", "bolt"].into_iter().zip(generations) {
        assert!(
            office.has(&format!("deployment/search service/search configmap/search -n {site}"))
        );
        assert!(!office.has(&format!("ingress old -n {site}")));
        assert_eq!(office.setting(site, "PLAN"), "gold");

        // The first tenant's Pods have restarted on the undone value, and then on the saved one.
        let restarts = if failures[0]["site"] == site { 2 } else { 0 };
        assert_eq!(office.generation(site), generation + restarts);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn a_shop_without_a_route_returns_by_itself_although_its_preview_serves() {
    let sites = ["acme", "bolt"];
    let Some(office) = Office::with_shops(&sites).await else { return };
    let onboarding = undo_all(&office.entries_of("helm"));
    super::undo_from_now();
    for site in sites {
        office.deploy(site, "pipeline", &SHOP.replace("SHOP", "preview"));
        office.kubectl(&format!("rollout status deployment/preview -n {site}"));
    }

    // The second try meets a Service that is younger than the preview.
    for name in ["first", "second"] {
        let line = format!("{onboarding} --remove-added --yes --name={name}");
        office.run("oncall", &line, 3, &["has no older Service", "serves again"]);
        let failures = office.failures_of(name);
        let reasons = Vec::from_iter(failures.iter().map(|it| text(&it["reason"])));
        assert_eq!(reasons, ["StoppedServing", "WaveStopped"]);
        assert!(sites.iter().all(|it| office.has(&format!("service/shop deploy/shop -n {it}"))));
    }
}
