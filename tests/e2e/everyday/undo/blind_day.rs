//! A seeded game day. Each tenant draws another kind of accident, among innocent work. On-call knows nothing
//! but the Sites' conditions and the commands that the timeline prints.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};

use super::Office;
use crate::support::alertmanager::Alertmanager;
use crate::support::checks::{elements, text};
use crate::support::user::seeds;

pub(super) const STOREFRONT: &str = include_str!("storefront.yaml");

const ROUTE_PORT: &str = r#"patch ingress shop --type=json -p [{"op":"replace","path":"/spec/rules/0/http/paths/0/backend/service/port/number","value":81}]"#;
const BAD_IMAGE: &str = "set image deployment/shop web=web:typo";
const BAD_SETTING: &str = r#"patch configmap shop -p {"data":{"DB_HOST":"db.staging"}}"#;
const LOW_QUOTA: &str = r#"patch quota budget -p {"spec":{"hard":{"pods":"1"}}}"#;
const PRUNE: &str = "delete ingress,service,deployment,sts,secret,configmap,pvc --all";

/// Each with the state that it leads to, and words of the cause.
const ACCIDENTS: [(&str, &str, &str); 16] = [
    (ROUTE_PORT, "Down", "port 81, which Service shop lacks"),
    (ROUTE_PORT, "Down", "port 81, which Service shop lacks"),
    (
        r#"patch ingress shop --type=json -p [{"op":"replace","path":"/spec/rules/0/http/paths/0/backend/service/name","value":"shap"}]"#,
        "Down",
        "Service shap, which does not exist",
    ),
    (
        r#"patch service shop -p {"spec":{"ports":[{"port":80,"targetPort":9090}]}}"#,
        "Down",
        "port 9090",
    ),
    (r#"patch service shop -p {"spec":{"selector":{"app":"shap"}}}"#, "Down", "has none now"),
    ("delete service shop", "Down", "Service shop was deleted"),
    ("delete ingress shop", "Down", "no route leads to it"),
    ("scale deployment shop --replicas=0", "Down", "scaled to zero"),
    ("delete deployment shop", "Down", "Service shop"),
    ("delete secret payments", "AtRisk", "Secret payments was deleted"),
    (r#"patch secret payments -p {"data":{"key":null}}"#, "AtRisk", "needs the key key"),
    (LOW_QUOTA, "Down", "exceeded quota: budget"),
    (BAD_IMAGE, "Down", "cannot pull the image web:typo"),
    (
        r#"patch deployment shop -p {"spec":{"template":{"spec":{"nodeSelector":{"pool":"gone"}}}}}"#,
        "Down",
        "has no node",
    ),
    (PRUNE, "Down", "was deleted"),
    (BAD_SETTING, "Down", "the alert ShopErrors fires"),
];
/// What the other tenants do meanwhile.
const ORDINARY: [&str; 4] = [
    "set image deployment/shop web=web:2",
    "delete pods --all",
    "rollout restart deployment/shop",
    // The same change as an accident, without its effect.
    r#"patch configmap shop -p {"data":{"DB_HOST":"db.staging"}}"#,
];

impl Office {
    pub(super) fn open_storefronts(&self, sites: &[&str]) {
        for site in sites {
            // No host has the name of its Site.
            let host = String::from_iter(site.chars().rev());
            self.deploy(
                site,
                "helm",
                &STOREFRONT.replace("TENANT", site).replace("HOST.", &format!("{host}.")),
            );
        }
        for site in sites {
            self.admin.wait_until(&format!("site {site}"), "a route", |it| {
                let verdict = &it["status"]["serving"];
                verdict["state"] == "Serving" && verdict["reach"] == "Route"
            });
        }
    }

    fn rotate(&self, sites: &[&str], key: &str) {
        let patch = json!({"stringData": {"key": key}});
        for site in sites {
            self.kubectl(&format!("patch secret tls -n {site} --field-manager=rotator -p {patch}"));
        }
    }

    /// A simulated node starts any image, so this reports what a kubelet would.
    fn fail_to_pull(&self, site: &str) {
        let pods =
            self.admin.wait_until(&format!("pods -l app=shop -n {site}"), "the new Pod", |it| {
                it["items"][0]["status"]["containerStatuses"][0]["image"] == "web:typo"
            });
        let waiting = json!({"waiting": {"reason": "ImagePullBackOff"}, "running": null});
        let container = json!({"name": "web", "image": "web:typo", "imageID": "", "ready": false, "restartCount": 0, "state": waiting});
        let status = json!({"conditions": [{"type": "Ready", "status": "False"}], "containerStatuses": [container]});
        self.kubectl(&format!(
            "patch pod {} -n {site} --subresource=status --type=merge -p {}",
            text(&pods["items"][0]["metadata"]["name"]),
            json!({ "status": status })
        ));
    }

    /// Returns what makes up each tenant, without the key that is rotated.
    fn storefronts(&self) -> BTreeMap<String, Value> {
        let all = self.admin.get("ingress,service,deployment,sts,secret,configmap,quota,pvc -A");
        let describe = |it: &Value| {
            let name = [&it["metadata"]["namespace"], &it["kind"], &it["metadata"]["name"]];
            let mut spec = it["spec"].clone();
            if let Some(metadata) = spec.pointer_mut("/template/metadata") {
                metadata["annotations"] = Value::Null;
            }
            (name.map(text).join("/"), json!([spec, it["data"]]))
        };
        let mut all = BTreeMap::from_iter(elements(&all["items"]).iter().map(describe));
        all.retain(|name, _| name.starts_with("tenant-") && !name.ends_with("/tls"));
        all
    }

    fn await_states(&self, expected: &BTreeMap<&str, (&str, &str)>) {
        self.admin.wait_until("sites", &format!("{expected:#?}"), |all| {
            elements(&all["items"]).iter().all(|site| {
                let verdict = &site["status"]["serving"];
                let name = text(&site["metadata"]["name"]);
                let (state, cause) = expected.get(name).copied().unwrap_or(("Serving", ""));
                verdict["state"] == state && text(&verdict["cause"]).contains(cause)
            })
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn every_damaged_tenant_is_flagged_and_the_printed_commands_spare_innocent_work() {
    for seed in seeds("0..1") {
        play(seed).await;
    }
}

async fn play(seed: u64) {
    let Some(alertmanager) = Alertmanager::start() else { return };
    let names =
        Vec::from_iter((0..ACCIDENTS.len() + ORDINARY.len()).map(|it| format!("tenant-{it:02}")));
    let mut sites = Vec::from_iter(names.iter().map(String::as_str));
    let Some(office) = Office::with_databases(&sites).await else { return };
    let alerts = json!({"spec": {"alerts": {"alertmanager": {"url": alertmanager.url()}}}});
    office.set_breaker("{}");
    office.kubectl(&format!("patch dpol default --type=merge -p {alerts}"));
    office.open_storefronts(&sites);

    let mut random = Rng::with_seed(seed);
    random.shuffle(&mut sites);
    let (victims, healthy) = sites.split_at(ACCIDENTS.len());
    let mut work =
        Vec::from_iter(sites.iter().zip(ACCIDENTS.map(|it| it.0).into_iter().chain(ORDINARY)));
    random.shuffle(&mut work);
    office.rotate(&sites, "second");
    let mut expected = office.storefronts();

    let mut alert = json!({"alertname": "ShopErrors", "severity": "critical"});
    for (site, line) in work {
        office.kubectl(&format!("{line} -n {site}"));
        match line {
            BAD_IMAGE => office.fail_to_pull(site),
            LOW_QUOTA => office.kubectl(&format!(
                "rollout restart deployment/shop -n {site} --field-manager=helm"
            )),
            BAD_SETTING if victims.contains(site) => {
                alert["namespace"] = json!(site);
                alertmanager.fire(&alert);
            }
            _ => {}
        }
    }
    // Times have whole seconds, so a rotation in the same one could have come first.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let pruned = victims[ACCIDENTS.iter().position(|it| it.0 == PRUNE).expect("that accident")];
    let rotated = Vec::from_iter(sites.iter().copied().filter(|it| *it != pruned));
    office.rotate(&rotated, "third");

    let flagged = victims.iter().zip(ACCIDENTS).map(|(site, it)| (*site, (it.1, it.2)));
    office.await_states(&flagged.collect());
    office.rotate(&rotated, "fourth");
    let is_healthy = |name: &String| healthy.iter().any(|site| name.starts_with(site));
    expected.extend(office.storefronts().into_iter().filter(|it| is_healthy(&it.0)));

    let screen =
        office.run("oncall", "timeline", 0, &["port.number 80 → 81", "image web:1 → web:typo"]);
    let timeline = office.json("oncall", "timeline");
    let accidents = elements(&timeline["accidents"]);
    let of_site = |site: &str| {
        let found = accidents.iter().find(|it| elements(&it["sites"]).contains(&json!(site)));
        found.unwrap_or_else(|| panic!("seed {seed}: no command for {site}: {screen}"))
    };
    assert_eq!(of_site(victims[0]), of_site(victims[1]), "one loop is one accident: {screen}");
    assert_eq!(
        of_site(victims[victims.len() - 1])["alikeSites"],
        json!([healthy[healthy.len() - 1]])
    );

    // An undo waits for the end of its tenant's alert.
    alertmanager.fire_for(&alert, Duration::ZERO);
    for accident in accidents {
        let command = text(&accident["command"]).trim_start_matches("kubectl reprieve ");
        office.run("oncall", &format!("{command} --yes"), 0, &[]);
    }
    office.await_states(&BTreeMap::new());

    let found = office.storefronts();
    for name in expected.keys().chain(found.keys()) {
        assert_eq!(found.get(name), expected.get(name), "seed {seed}: {name}: {screen}");
    }
    for site in &sites {
        let key = if *site == pruned { "c2Vjb25k" } else { "Zm91cnRo" };
        assert_eq!(
            office.admin.get(&format!("secret tls -n {site}"))["data"]["key"],
            key,
            "{site}"
        );
    }
    for site in healthy {
        let verdict = office.admin.get(&format!("site {site}"))["status"]["serving"].take();
        assert!(verdict["outages"].is_null(), "seed {seed}: {site}: {verdict}");
    }
}
