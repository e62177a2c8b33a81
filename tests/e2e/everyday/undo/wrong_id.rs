//! On-call runs every command of the timeline, and `restore all`, against healthy tenants.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::churn::Tenant;
use super::entries::{SHOP, command, undo_all};
use super::routine::scale_out;
use super::{Office, undo_from_now};
use crate::plugin::PluginUser;
use crate::support::checks::{elements, text};

const SITES: [&str; 2] = ["acme", "bolt"];

impl Office {
    /// Returns the PVCs of a Site with their volumes, once its shop has an endpoint and its database runs.
    #[track_caller]
    fn disks_in_service(&self, site: &str) -> Vec<Value> {
        assert!(self.has(&format!("service/shop deployment/shop sts/db secret/db -n {site}")));
        assert_ne!(self.admin.get(&format!("deployment shop -n {site}"))["spec"]["replicas"], 0);
        self.admin.wait_until(&format!("endpoints shop -n {site}"), "an address", |it| {
            it["subsets"][0]["addresses"].is_array()
        });
        self.admin.wait_until(&format!("sts db -n {site}"), "ready", |it| {
            it["status"]["readyReplicas"] == 2
        });

        let claims = self.admin.get(&format!("pvc -n {site}"));
        elements(&claims["items"])
            .iter()
            .map(|it| {
                json!([
                    it["metadata"]["uid"],
                    it["metadata"]["deletionTimestamp"],
                    it["spec"]["volumeName"]
                ])
            })
            .collect()
    }

    fn manifests(&self) -> Vec<Value> {
        let all = SITES.map(|it| {
            self.admin.get(&format!("deployments,sts,configmaps,hpa,rolebindings,services -n {it}"))
        });
        let describe = |it: &Value| {
            let spec = &it["spec"];
            json!([
                it["kind"],
                it["metadata"]["name"],
                it["data"],
                spec["replicas"],
                spec["minReplicas"],
                spec["template"]["spec"]
            ])
        };
        all.iter().flat_map(|it| elements(&it["items"])).map(describe).collect()
    }

    /// Returns the IDs of the entries whose undo must pass.
    fn ordinary_week(&self) -> Vec<String> {
        let step = |line: &str| self.entry_for(|| self.kubectl(line));
        let deletes =
            json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}});
        SITES.iter().for_each(|site| {
            self.kubectl(&format!("patch sts db -n {site} --field-manager=storage -p {deletes}"))
        });
        SITES.iter().for_each(|site| scale_out(&Tenant(self, (*site).to_owned()), "second"));
        self.kubectl("create rolebinding contractor -n acme --clusterrole=view --user=contractor");
        self.kubectl("create configmap old -n acme --from-literal=a=b");
        self.run("oncall", "backup acme", 0, &[]);

        self.rebuild_member("acme");
        self.kubectl("autoscale sts db -n bolt --min=1 --max=2");
        step(r#"patch hpa db -n bolt -p {"spec":{"minReplicas":2}}"#);
        step("scale deployment shop -n bolt --replicas=0");
        step("scale deployment shop -n bolt --replicas=2");

        let upgrade = step("set image deployment/shop web=web:2 -n acme");
        self.deploy("acme", "pipeline", &SHOP.replace("SHOP", "preview"));
        self.deploy("bolt", "pipeline", &SHOP.replace("SHOP", "billing"));
        let clean_up = step("delete rolebinding/contractor configmap/old -n acme");
        assert_eq!(
            elements(&self.entry(&clean_up)["objects"]).len(),
            1,
            "the revocation has its own entry"
        );

        let additions = self.entries_of("pipeline");
        assert!(additions.iter().all(|it| it["siteCount"] == 1), "{additions:?}");
        vec![upgrade, clean_up, text(&additions[0]["id"]).to_owned()]
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn no_command_of_the_timeline_harms_a_healthy_fleet() {
    let Some(office) = Office::with_shops(&SITES).await else { return };
    let period = undo_from_now();
    let harmless = office.ordinary_week();
    let disks = SITES.map(|it| office.disks_in_service(it));
    let start = office.manifests();
    let listed = office.run("oncall", "timeline -owide", 0, &["Its undo is refused"]);
    eprintln!("{listed}");
    assert_eq!(office.verdicts("oncall", "timeline"), [""; 0], "an ordinary week flags nobody");

    // The newest entry comes first, because an object that is removed and restored has a longer history.
    let mut passed = BTreeSet::new();
    for entry in office.entries(|it| it["undone"] != "Fully").iter().rev() {
        let id = text(&entry["id"]);
        let is_refused = entry["refusal"].is_string();
        assert_eq!(listed.contains(command(entry)), !is_refused);

        let dry_run = Vec::from_iter(command(entry).split(' ').chain(["--dry-run"]));
        let is_planned = PluginUser(office.kubeconfig("oncall")).output(&dry_run).status.success();
        let line = format!("{} --yes -owide --name=undo-{id}", command(entry));
        let result = office.run("oncall", &line, if is_planned { 0 } else { 3 }, &[]);
        eprintln!("{line}\n{result}");
        assert_eq!(SITES.map(|it| office.disks_in_service(it)), disks);
        assert!(
            result.contains("refused, because") == is_refused
                || !is_refused && entry["siteCount"] != 1,
            "{entry}"
        );
        passed.extend(is_planned.then(|| id.to_owned()));

        // The next command starts from the same state.
        for own in office.entries(|it| it["restore"] == format!("undo-{id}")) {
            assert!(!is_refused, "{own}");
            office.run("oncall", &format!("{} --yes", command(&own)), 0, &[]);
        }
        assert_eq!(office.manifests(), start);
    }
    assert!(harmless.iter().all(|it| passed.contains(it)), "{harmless:?}");

    office.run(
        "oncall",
        &format!("{period} --changes --remove-added --dry-run"),
        3,
        &["This plan stops or restarts"],
    );
    office.run("oncall", "restore all --yes", 3, &["nothing was changed"]);
    assert_eq!((SITES.map(|it| office.disks_in_service(it)), office.manifests()), (disks, start));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_undo_of_an_onboarding_is_refused_and_other_sites_proceed() {
    let Some(office) = Office::with_shops(&SITES).await else { return };
    office.deploy("bolt", "pipeline", &SHOP.replace("SHOP", "preview"));
    let onboarding = undo_all(&office.entries_of("helm"));
    let preview = undo_all(&office.entries_of("pipeline"));

    let plan = office.run("oncall", &format!("{preview} --remove-added --dry-run"), 0, &[]);
    assert!(
        plan.starts_with(
            "This plan stops or restarts 0 serving tenants, and takes objects from 1 "
        ),
        "{plan}"
    );

    let both = format!(
        "{onboarding} {} --exclude=deployment/bolt/shop --exclude=service/bolt/shop",
        &preview["undo ".len()..]
    );
    let line =
        format!("{both} --remove-added --revert --accept-data-loss --skip-safety-backup --yes");
    office.run("oncall", &line, 3, &["acme would be left without", "request site id/site-1"]);
    assert!(office.has("deployment/shop service/shop configmap/shop -n acme"));
    assert!(!office.has("deployment preview -n bolt"));
}
