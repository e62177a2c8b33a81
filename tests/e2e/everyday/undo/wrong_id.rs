//! On-call runs every command of the timeline, and `restore all`, against healthy tenants.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::churn::Tenant;
use super::entries::{SHOP, command, undo_all};
use super::routine::scale_out;
use super::{Office, undo_from_now};
use crate::support::checks::{after_command, elements, text};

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

        let (planned, plan) = office.typed(&format!("{} --dry-run", command(entry)));
        let digest = plan.split_once("--confirm ").and_then(|it| it.1.split(' ').next());
        let consent = digest.map_or("--yes".to_owned(), |it| format!("--confirm={it}"));
        let line = format!("{} {consent} -owide --name=undo-{id}", command(entry));
        let (code, result) = office.typed(&line);
        after_command(office.sandbox.dir());
        let is_put_back = result.contains("stopped serving");
        assert_eq!(code, if is_put_back { 3 } else { planned }, "{result}");
        eprintln!("{line}\n{result}");
        assert_eq!(SITES.map(|it| office.disks_in_service(it)), disks);
        assert!(
            result.contains("refused, because") == is_refused
                || !is_refused && entry["siteCount"] != 1,
            "{entry}"
        );
        passed.extend((code == 0).then(|| id.to_owned()));

        // The next command starts from the same state.
        for own in office.entries(|it| !is_put_back && it["restore"] == format!("undo-{id}")) {
            assert!(!is_refused, "{own}");
            office.run("oncall", &format!("{} --yes", command(&own)), 0, &[]);
        }
        assert_eq!(office.manifests(), start);
    }
    assert!(harmless.iter().all(|it| passed.contains(it)), "{harmless:?}");

    let (_, plan) = office.typed(&format!("{period} --changes --remove-added --dry-run"));
    assert!(plan.contains("This plan "), "{plan}");
    office.run("oncall", "restore all --yes", 3, &["nothing was changed"]);
    assert_eq!((SITES.map(|it| office.disks_in_service(it)), office.manifests()), (disks, start));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_undo_of_an_onboarding_needs_consent_and_other_sites_proceed() {
    let Some(office) = Office::with_shops(&SITES).await else { return };
    office.deploy("bolt", "pipeline", &SHOP.replace("SHOP", "preview"));
    let onboarding = undo_all(&office.entries_of("helm"));
    let preview = undo_all(&office.entries_of("pipeline"));

    let plan = office.run("oncall", &format!("{preview} --remove-added --dry-run"), 0, &[]);
    assert!(plan.starts_with("This plan removes objects from 1 "), "{plan}");

    let both = format!(
        "{onboarding} {} --exclude=deployment/bolt/shop --exclude=service/bolt/shop",
        &preview["undo ".len()..]
    );
    let line =
        format!("{both} --remove-added --revert --accept-data-loss --skip-safety-backup --yes");
    let (code, result) = office.typed(&line);
    assert!(code == 3 && result.contains("would lose its last Service with Pods"), "{result}");
    assert!(office.has("deployment/shop service/shop configmap/shop -n acme"));
    assert!(!office.has("deployment preview -n bolt"));
}

const OPERATOR: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: cassandradatacenters.cassandra.datastax.com}
spec:
  group: cassandra.datastax.com
  scope: Namespaced
  names: {kind: CassandraDatacenter, plural: cassandradatacenters}
  versions: [{name: v1beta1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
";
const PLATFORM: &str = "
{apiVersion: cassandra.datastax.com/v1beta1, kind: CassandraDatacenter, metadata: {name: events}, spec: {size: 1, stopped: false}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: web}, spec: {podSelector: {}, ingress: [{ports: [{port: 80}]}]}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: reset}
spec: {schedule: '0 0 1 1 *', jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: reset}]}}}}}
";

impl Office {
    fn route(&self, site: &str, host: &str, service: &str) -> String {
        let backend = json!({"service": {"name": service, "port": {"number": 80}}});
        let rule = json!({"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}});
        let route = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "shop"}, "spec": {"rules": [rule]}});
        self.entry_for(|| self.deploy(site, "routes", &route.to_string()))
    }

    fn specs(&self) -> Vec<Value> {
        let all = self.admin.get("ingresses,cronjobs,networkpolicies,cassandradatacenters -A");
        elements(&all["items"])
            .iter()
            .map(|it| it["spec"].clone())
            .chain(self.manifests())
            .collect()
    }

    /// Grows the resource as its operator would, with a PVC for each member.
    fn grow(&self) -> String {
        let uid = &self.admin.get("cassandradatacenter events -n acme")["metadata"]["uid"];
        let owner = json!({"apiVersion": "cassandra.datastax.com/v1beta1", "kind": "CassandraDatacenter", "name": "events", "uid": uid, "controller": true});
        let id = self.entry_for(|| {
            self.kubectl(
                r#"patch cassandradatacenter events -n acme --type=merge -p {"spec":{"size":2}}"#,
            )
        });
        for name in ["events-0", "events-1"] {
            let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "volumeName": name});
            let metadata = json!({"name": name, "namespace": "acme", "ownerReferences": [owner]});
            let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec});
            let disk = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "csi": {"driver": "disks", "volumeHandle": name}});
            self.admin.create(&json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": disk})).expect_ok();
            self.admin.create(&claim).expect_ok();
        }
        id
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all workflows"]
async fn yes_takes_no_host_route_disk_or_suspension_from_a_healthy_fleet() {
    let Some(office) = Office::with_shops(&SITES).await else { return };
    office.admin.apply(OPERATOR).expect_ok();
    office.kubectl(
        "wait --for=condition=Established crd/cassandradatacenters.cassandra.datastax.com",
    );
    office.deploy("acme", "platform", PLATFORM);
    office.wait_for_journal("CassandraDatacenter.cassandra.datastax.com");
    let step = |line: &str| office.entry_for(|| office.kubectl(line));

    office.deploy("acme", "pipeline", &SHOP.replace("SHOP", "blue"));
    office.route("acme", "old.example.com", "blue");
    let switched = office.route("acme", "old.example.com", "shop");
    step("scale deployment blue -n acme --replicas=0");
    let moved = office.route("acme", "new.example.com", "shop");
    office.route("bolt", "old.example.com", "shop");
    let opened =
        step(r#"patch networkpolicy web -n acme --type=merge -p {"spec":{"ingress":[{}]}}"#);
    let suspended = step(r#"patch cronjob reset -n acme -p {"spec":{"suspend":true}}"#);
    let grown = office.grow();
    office.entry_for(|| office.configure("acme", "helm", "LIMIT", "20"));
    let start = office.specs();

    // No digest helps with what could not be taken back.
    for (id, cause) in [
        (&moved, "would take the address old.example.com"),
        (&suspended, "CronJob"),
        (&grown, "events-"),
    ] {
        office.run("oncall", &format!("undo {id} --yes"), 3, &[cause]);
    }
    for id in [&switched, &opened] {
        let (code, result) = office.typed(&format!("undo {id} --yes"));
        assert_eq!(code, 3, "{result}");
    }
    assert_eq!(office.specs(), start);
}
