//! Gives verdicts on the tenants of an ordinary week, before and after a clean-up or an accident.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::cluster::{Cluster, SITES};
use super::operator::request_of;
use super::week::{DATABASE, generate, key};
use crate::cluster::objects::outline::Outline;
use crate::diagnosis::health::accidents;
use crate::diagnosis::health::decide::verdict;
use crate::diagnosis::health::facts::Facts;
use crate::diagnosis::timeline::refusals;
use crate::journal::details::Writer;
use crate::kinds::{Accident, HealthState, Site, TenantHealth};
use crate::restore::database_fixtures::at;
use crate::restore::gate::facts::Tenant;
use crate::restore::serving::facts::{self as serving, Expected, Pod, Workload};
use crate::restore::serving::summary::survey_of;

const WEEKS: u64 = 100;

/// Connects the decisions as the operator does.
fn judge(cluster: &Cluster) -> (Vec<TenantHealth>, Vec<Accident>) {
    let timeline = cluster.timeline();
    let now = at(cluster.second + 200);
    let mut verdicts = BTreeMap::new();
    for name in SITES {
        let site = json!({"metadata": {"name": name}, "spec": {"id": name, "tenant": {"name": name}}, "status": {}});
        let site: Site = serde_json::from_value(site).unwrap();
        let own = || cluster.objects.iter().filter(|it| it.0.namespace.as_deref() == Some(name));
        let workloads = own().filter(|it| it.0.group == "apps").filter_map(|it| Workload::of(it.1));
        let mut live = serving::Facts { workloads: workloads.collect(), ..Default::default() };
        live.pods = own().filter(|it| it.0.kind == "Pod").filter_map(|it| Pod::of(it.1)).collect();
        let needs = live.workloads.iter().flat_map(|it| &it.needs);
        live.unmet =
            needs.filter(|it| !cluster.objects.contains_key(&it.object)).cloned().collect();
        let expected =
            Expected { disturbed_since: Some(at(0)), surveyed: Some(now), ..Expected::default() };

        let tenant = &Tenant::of(own().filter_map(|(key, it)| Outline::of(key, it)));
        let parts = timeline.iter().flat_map(|entry| entry.parts.iter().map(move |it| (entry, it)));
        let parts = &Vec::from_iter(parts.filter(|it| it.1.site.name == name));
        let facts = Facts {
            site: &site,
            survey: &survey_of(&expected, &live),
            is_unread: false,
            first_seen: None,
            backups: &[],
            refusals: &refusals::of_site(name, tenant, parts),
            now,
            parts,
            tenant,
        };
        verdicts.insert(name.to_owned(), verdict(&facts));
    }

    let accidents = accidents::find(&verdicts, &timeline, false);
    (verdicts.iter().map(|(site, it)| it.serving.health(site)).collect(), accidents)
}

impl Cluster {
    fn deploy(&mut self, site: &str, object: &str, patch: &Value) {
        self.patch(&key(site, object), Some(patch), Some(Writer::Manager("helm".into())));
    }

    fn delete(&mut self, site: &str, objects: &[&str]) {
        for object in objects {
            self.patch(&key(site, object), None, Some(Writer::Unknown));
        }
    }

    /// Leaves a workload with a Pod that keeps crashing.
    fn crash(&mut self, site: &str, name: &str) {
        let workload = self.objects.get_mut(&key(site, &format!("Deployment.apps/{name}")));
        workload.unwrap()["status"] = json!({"replicas": 1});
        let metadata = json!({"name": name, "namespace": site, "labels": {"app": name}, "creationTimestamp": at(self.second)});
        let status = json!({"containerStatuses": [{"name": "main", "restartCount": 3}]});
        let pod =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": status});
        self.objects.insert(key(site, &format!("Pod/{name}")), pod);
    }

    fn add_claim(&mut self, site: &str, name: &str) {
        let bound = json!({"spec": {"volumeName": format!("pv-{}", self.revision)}, "status": {"phase": "Bound"}});
        self.deploy(site, &format!("PersistentVolumeClaim/{name}"), &bound);
    }

    /// Installs a workload with a password, optional settings, a PVC and a Service.
    fn install(&mut self, site: &str, name: &str, image: &str) {
        self.second += 1000;
        self.deploy(site, &format!("Secret/{name}"), &json!({"data": {"password": site}}));
        self.deploy(site, &format!("ConfigMap/{name}"), &json!({"data": {"debug": "on"}}));
        self.add_claim(site, name);
        let sources = json!([{"secretRef": {"name": name}}, {"configMapRef": {"name": name, "optional": true}}]);
        let pod = json!({"metadata": {"labels": {"app": name}}, "spec": {
            "containers": [{"name": "main", "image": image, "envFrom": sources}], "volumes": mount(name),
        }});
        let workload =
            json!({"spec": {"replicas": 1, "template": pod}, "status": {"readyReplicas": 1}});
        self.deploy(site, &format!("Deployment.apps/{name}"), &workload);
        self.deploy(
            site,
            &format!("Service/{name}"),
            &json!({"spec": {"selector": {"app": name}}}),
        );
        self.second += 1000;
    }
}

fn mount(claim: &str) -> Value {
    json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}])
}

fn week_with_wikis(seed: u64) -> Cluster {
    let (mut cluster, _) = generate(seed, false);
    SITES.iter().for_each(|site| cluster.install(site, "wiki", "wiki"));
    // The simulation has no controller that would report readiness.
    for live in cluster.objects.values_mut().filter(|it| it["spec"]["template"].is_object()) {
        let count = live["spec"]["replicas"].clone();
        live["status"] = json!({"replicas": count, "readyReplicas": count, "availableReplicas": count, "updatedReplicas": count, "currentReplicas": count});
    }
    cluster
}

#[test]
fn an_ordinary_week_with_clean_ups_flags_nobody() {
    for seed in 0..WEEKS {
        let mut cluster = week_with_wikis(seed);
        cluster.install("acme", "trial", "wiki");
        cluster.delete(
            "acme",
            &[
                "Service/trial",
                "Deployment.apps/trial",
                "PersistentVolumeClaim/trial",
                "Secret/trial",
            ],
        );
        cluster.deploy("bolt", "Service/debug", &json!({"spec": {"selector": {"app": "wiki"}}}));
        cluster.add_claim("bolt", "unused");
        cluster.second += 1000;
        cluster
            .delete("bolt", &["Service/debug", "PersistentVolumeClaim/unused", "ConfigMap/wiki"]);

        let (tenants, accidents) = judge(&cluster);
        assert!(
            tenants.iter().all(|it| it.state == HealthState::Serving),
            "seed {seed}: {tenants:#?}"
        );
        assert_eq!(accidents, []);
    }
}

#[test]
fn each_accident_is_flagged_and_its_command_writes_only_what_was_damaged() {
    type Harm = fn(&mut Cluster);
    let accidents: [(Harm, HealthState, &str, &str); 6] = [
        (
            |it| it.delete("acme", &["Service/shop"]),
            HealthState::Down,
            "Service shop was deleted",
            "Service/shop",
        ),
        (
            |it| it.delete("acme", &["Service/wiki"]),
            HealthState::AtRisk,
            "Service wiki was deleted",
            "Service/wiki",
        ),
        (
            |it| it.delete("acme", &["Secret/wiki"]),
            HealthState::AtRisk,
            "Secret wiki was deleted",
            "Secret/wiki",
        ),
        (
            |it| it.delete("acme", &[DATABASE]),
            HealthState::AtRisk,
            "StatefulSet db was deleted",
            DATABASE,
        ),
        (
            |it| {
                it.delete("acme", &["PersistentVolumeClaim/wiki"]);
                it.second += 100;
                it.add_claim("acme", "wiki");
            },
            HealthState::AtRisk,
            "it runs on a new disk in PVC wiki",
            "PersistentVolumeClaim/wiki",
        ),
        (
            |it| {
                it.add_claim("acme", "renamed");
                it.deploy(
                    "acme",
                    "Deployment.apps/wiki",
                    &json!({"spec": {"template": {"spec": {"volumes": mount("renamed")}}}}),
                );
            },
            HealthState::AtRisk,
            "it runs on a new disk in PVC renamed",
            "Deployment.apps/wiki",
        ),
    ];

    for (seed, (harm, state, cause, object)) in (0..WEEKS).zip(accidents.into_iter().cycle()) {
        let mut cluster = week_with_wikis(seed);
        harm(&mut cluster);
        cluster.second += 100;
        cluster.deploy("acme", "ConfigMap/wiki", &json!({"data": {"debug": "off"}}));

        let (tenants, accidents) = judge(&cluster);
        assert_eq!((tenants[0].state, &*tenants[0].cause), (state, cause), "seed {seed}");
        assert_eq!((tenants[1].state, accidents.len()), (HealthState::Serving, 1), "seed {seed}");
        let plan = cluster.plan(&request_of(&accidents[0].command, &cluster.timeline()));
        assert_eq!(Vec::from_iter(plan.objects.into_keys()), [key("acme", object)], "seed {seed}");
    }
}

#[test]
fn the_command_for_a_slow_script_covers_a_victim_that_shows_no_damage() {
    let mut cluster = week_with_wikis(0);
    for site in SITES {
        ["ConfigMap/banner", "ConfigMap/old"]
            .iter()
            .for_each(|it| cluster.deploy(site, it, &json!({"data": {"a": "b"}})));
    }
    cluster.second += 1000;
    cluster.delete("acme", &["ConfigMap/banner", "ConfigMap/wiki", "Secret/wiki"]);
    cluster.second += 100;
    cluster.delete("bolt", &["ConfigMap/banner", "ConfigMap/wiki"]);
    cluster.second += 100;
    cluster.delete("bolt", &["ConfigMap/old"]);

    let (tenants, accidents) = judge(&cluster);
    assert_eq!([tenants[0].state, tenants[1].state], [HealthState::AtRisk, HealthState::Serving]);
    assert_eq!((accidents.len(), accidents[0].entries.len()), (1, 2), "{accidents:?}");
    let plan = cluster.plan(&request_of(&accidents[0].command, &cluster.timeline()));
    assert!(plan.objects.contains_key(&key("bolt", "ConfigMap/banner")));
    assert!(!plan.objects.contains_key(&key("bolt", "ConfigMap/old")));
}

#[test]
fn a_rollout_is_undone_only_where_it_has_failed() {
    let mut cluster = week_with_wikis(0);
    let release = json!({"spec": {"template": {"spec": {"hostname": "v2"}}}});
    SITES.iter().for_each(|site| cluster.deploy(site, "Deployment.apps/wiki", &release));
    cluster.second += 100;
    cluster.deploy("acme", "ConfigMap/settings", &json!({"data": {"banner": "sale"}}));
    cluster.crash("acme", "wiki");

    let (tenants, accidents) = judge(&cluster);
    assert_eq!([tenants[0].state, tenants[1].state], [HealthState::Down, HealthState::Serving]);
    let timeline = cluster.timeline();
    let rollout = timeline.iter().rfind(|it| it.parts.len() == 2).unwrap().id();
    assert_eq!(accidents[0].command, format!("kubectl reprieve undo {rollout} --site=id/acme"));
}

#[test]
fn an_outage_of_one_tenant_does_not_undo_a_rotation_in_the_others() {
    let mut cluster = week_with_wikis(0);
    let rotation = json!({"data": {"password": "new"}});
    SITES.iter().for_each(|site| cluster.deploy(site, "Secret/wiki", &rotation));
    cluster.crash("acme", "wiki");

    let (_, accidents) = judge(&cluster);
    assert_eq!(accidents[0].sites, ["acme"]);
    assert_eq!(accidents[0].alike_sites, ["bolt"]);
    assert!(accidents[0].command.ends_with(" --site=id/acme"), "{accidents:?}");
}

#[test]
fn a_suspect_precedes_the_failure_and_a_tenant_that_has_served_since_clears_it() {
    let rotate = |cluster: &mut Cluster, password: &str| {
        cluster.deploy("acme", "Secret/wiki", &json!({"data": {"password": password}}))
    };
    let mut cluster = week_with_wikis(0);
    rotate(&mut cluster, "earlier");
    cluster.second += 540;
    cluster.crash("acme", "wiki");
    cluster.second += 10;
    rotate(&mut cluster, "later");

    let (tenants, accidents) = judge(&cluster);
    assert_eq!((tenants[0].state, accidents), (HealthState::Down, vec![]));
    assert!(tenants[0].next_step.as_ref().unwrap().purpose.starts_with("no entry explains"));
}

#[test]
fn a_tenant_that_rests_does_not_miss_a_pruned_workload() {
    let mut cluster = week_with_wikis(0);
    cluster.install("acme", "worker", "worker");
    for object in ["Service/worker", "Deployment.apps/worker"] {
        cluster.patch(&key("acme", object), None, Some(Writer::Manager("helm".into())));
    }
    let own = cluster.objects.iter_mut().filter(|it| it.0.namespace.as_deref() == Some("acme"));
    for (_, live) in own.filter(|it| it.0.group == "apps") {
        live["spec"]["replicas"] = json!(0);
        live["status"] = json!({});
    }

    let (tenants, accidents) = judge(&cluster);
    assert_eq!((tenants[0].state, accidents), (HealthState::Unknown, vec![]), "{tenants:?}");
}
