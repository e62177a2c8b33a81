//! Runs the command of every entry of a healthy fleet, and `restore all`, each from the same start (invariant I15).

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::cluster::{Cluster, SITES};
use super::operator::request_of;
use super::recovery::{Recovery, Writes};
use super::week::{AUTOSCALER, DATABASE, OPERATED, POLICY, RESET, generate, key};
use crate::cluster::objects::key::ObjectKey;
use crate::diagnosis::timeline::describe::command;
use crate::diagnosis::timeline::proposal::History;
use crate::journal::details::Writer;
use crate::restore::action::rules::{Differing, Rules, Sites};
use crate::restore::gate::decide::judge;

const WEEKS: u64 = 200;

/// One tenant after some writes. It uses none of the operator's code.
struct After<'a> {
    cluster: &'a Cluster,
    writes: &'a Writes,
    site: &'a str,
}

impl After<'_> {
    fn read(&self, key: &ObjectKey) -> &Value {
        let object = self.writes.get(key).map_or(self.cluster.objects.get(key), Option::as_ref);
        object.map_or(&Value::Null, |it| &it["spec"])
    }

    fn spec(&self, object: &str) -> &Value {
        self.read(&key(self.site, object))
    }

    fn before(&self, object: &str) -> &Value {
        self.cluster.objects.get(&key(self.site, object)).map_or(&Value::Null, |it| &it["spec"])
    }

    fn keys(&self) -> BTreeSet<&ObjectKey> {
        self.cluster.objects.keys().chain(self.writes.keys()).collect()
    }

    fn is_own(&self, key: &ObjectKey) -> bool {
        key.namespace.as_deref() == Some(self.site)
    }

    /// Whether it has lost no disk, has started no suspended Job, and has no other tenant's host.
    fn can_go_back(&self) -> bool {
        // An idle database shrinks to the minimum of its autoscaler.
        let members = self.spec(AUTOSCALER)["minReplicas"]
            .as_i64()
            .or(self.spec(DATABASE)["replicas"].as_i64());
        let deletes =
            self.spec(DATABASE)["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete";
        let has_disk = |claim: &ObjectKey| {
            let (set, ordinal) = claim.name.rsplit_once('-').unwrap();
            let count = match set {
                "data-db" => members.filter(|_| deletes),
                _ => self.spec(OPERATED)["size"].as_i64(),
            };
            count.is_none_or(|it| ordinal.parse::<i64>().unwrap() < it)
                && *self.read(claim) == self.cluster.objects[claim]["spec"]
        };

        let keys = self.keys();
        let hosts =
            Vec::from_iter(keys.iter().filter_map(|it| self.read(it)["rules"][0]["host"].as_str()));
        keys.iter().filter(|it| self.is_own(it) && it.is_pvc()).all(|it| has_disk(it))
            && BTreeSet::from_iter(&hosts).len() == hosts.len()
            && (self.before(RESET)["suspend"] != true || self.spec(RESET)["suspend"] != false)
    }

    /// Whether each host still leads to a Pod, and the databases run with all their members.
    fn serves(&self) -> bool {
        let keys = self.keys();
        let has_pod = |route: &ObjectKey| {
            let rule = &self.read(route)["rules"][0];
            let service =
                rule["http"]["paths"][0]["backend"]["service"]["name"].as_str().unwrap_or_default();
            let selector = &self.spec(&format!("Service/{service}"))["selector"];
            let mut workloads = keys.iter().filter(|it| self.is_own(it)).map(|it| self.read(it));
            rule["host"] == self.cluster.objects[route]["spec"]["rules"][0]["host"]
                && workloads.any(|it| {
                    it["replicas"].as_i64() > Some(0)
                        && it["template"]["metadata"]["labels"] == *selector
                })
        };

        let mut routes =
            self.cluster.objects.keys().filter(|it| self.is_own(it) && it.kind == "Ingress");
        routes.all(has_pod)
            && ["Service/db", POLICY].iter().all(|it| self.spec(it).is_object())
            && self.spec(DATABASE)["replicas"].as_i64()
                >= self.before(DATABASE)["replicas"].as_i64()
            && (self.before(OPERATED)["stopped"] == true || self.spec(OPERATED)["stopped"] == false)
    }

    fn has_its_nodes(&self) -> bool {
        let [now, before] = [self.spec(DATABASE), self.before(DATABASE)];
        now["template"]["spec"]["nodeSelector"] == before["template"]["spec"]["nodeSelector"]
    }
}

#[test]
fn no_command_harms_a_healthy_tenant() {
    let mut counts = BTreeMap::<&str, u64>::new();
    for seed in 0..WEEKS {
        let (cluster, _) = &generate(seed, true);
        let timeline = cluster.timeline();
        let history = History::of(timeline.iter().flat_map(|it| &it.parts));
        let parts = timeline.iter().flat_map(|entry| entry.parts.iter().map(move |it| (entry, it)));
        let parts = Vec::from_iter(parts);

        for &(entry, part) in &parts {
            let site = &part.site.name;
            let request = request_of(&command(&[entry], &[]), &timeline);
            let plan = cluster.plan_of(&[site], &request);
            let first = part.first();
            let case = format!("seed {seed}, {:?} {}: {:?}", first.action, first.key, plan.refusal);

            // With the digest, the waves can take back whatever happens.
            let after = After { cluster, writes: &plan.objects, site };
            assert!(after.can_go_back(), "{case}");
            assert!(plan.is_watched || after.serves() && after.has_its_nodes(), "{case}");

            // With `--yes` alone, only the tenant's last work goes back. Only a Pod shows that its nodes are gone.
            let is_last = parts.iter().all(|it| {
                it.1.site.name != *site
                    || it.1.end() <= part.end()
                    || it.1.events.iter().all(|it| it.is_undone)
            });
            let is_harmless = plan
                .objects
                .keys()
                .all(|it| it.kind == "ConfigMap" && !cluster.objects.contains_key(it));
            assert!(plan.needs_consent || after.serves() && (is_last || is_harmless), "{case}");

            let tenant = &cluster.tenant(site);
            let listed = judge(tenant, &history.proposal(part, tenant));
            assert!(
                listed.is_ok() || plan.refusal.is_some(),
                "{case}, but the timeline says {listed:?}"
            );

            let is_preview = part.events.iter().all(|it| it.key.name.starts_with("preview"));
            assert!(
                !is_preview
                    || !is_last
                    || !plan.needs_consent && plan.objects.len() == part.events.len(),
                "{case}"
            );
            let outcome = match &plan.refusal {
                Some(why) if why.contains("take the address") => "host",
                Some(_) => "data",
                None if plan.needs_consent => "consent",
                None if !after.has_its_nodes() => "put back",
                None if is_preview => "preview",
                None => "passed",
            };
            *counts.entry(outcome).or_default() += 1;
        }
    }

    eprintln!("{counts:?}");
    assert!(counts.len() == 6 && counts.values().all(|it| *it > WEEKS / 20), "{counts:?}");
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Healthy,
    Lost,
    /// Git has deployed it again, and its chart has generated another password.
    Redeployed,
}

#[test]
fn restore_all_brings_lost_tenants_back_and_overwrites_only_new_passwords() {
    let rules =
        Rules { sites: Sites::Lost, differing: Differing::OverwriteNewcomer, ..Rules::default() };
    for seed in 0..WEEKS {
        let (mut cluster, mut backup) = generate(seed, true);
        for (site, turn) in SITES.into_iter().zip(seed as usize..) {
            let fate = [Fate::Healthy, Fate::Lost, Fate::Redeployed][turn % 3];
            let secret = key(site, "Secret/db");
            for password in ["saved", "later"] {
                let data = serde_json::json!({"data": {"password": password}});
                cluster.patch(&secret, Some(&data), Some(Writer::Manager("helm".into())));
                backup.extend((password == "saved").then(|| cluster.objects[&secret].clone()));
            }

            let saved = backup.iter().filter(|it| it["metadata"]["namespace"] == site);
            let mut recovery = Recovery::new(site, rules, saved.clone().cloned());
            if fate != Fate::Healthy {
                recovery.plan.surviving_namespaces = None;
            }
            match fate {
                Fate::Healthy => {}
                Fate::Lost => cluster.objects.retain(|key, _| key.namespace != secret.namespace),
                Fate::Redeployed => _ = recovery.plan.redeployed.insert(site.to_owned()),
            }

            let outcome = recovery.run(&cluster);
            let case = format!("seed {seed}, {site}, {fate:?}: {:?}", outcome.refusal);
            let overwritten = outcome.writes.keys().filter(|it| cluster.objects.contains_key(it));
            let expected = (fate == Fate::Redeployed).then_some(&secret);
            assert_eq!(Vec::from_iter(overwritten), Vec::from_iter(expected), "{case}");
            // The host of its backup may have moved to the other tenant since.
            let is_taken = outcome.refusal.iter().any(|it| it.contains("take the address"));
            assert!(!outcome.has_failed || is_taken || fate == Fate::Healthy, "{case}");

            if fate == Fate::Lost {
                assert_eq!(outcome.writes.len() + usize::from(is_taken), saved.count(), "{case}");
                let created =
                    outcome.writes.iter().filter_map(|(key, it)| Some((key.clone(), it.clone()?)));
                cluster.objects.extend(created);
            }
            let after = After { cluster: &cluster, writes: &outcome.writes, site };
            assert!(after.serves() && after.can_go_back(), "{case}");
        }
    }
}
