//! Runs the command of every entry of a healthy fleet, and `restore all`, each from the same start (invariant I15).

use serde_json::Value;

use super::cluster::{Cluster, SITES};
use super::operator::request_of;
use super::recovery::{Recovery, Writes};
use super::week::{AUTOSCALER, DATABASE, INGRESS, generate, key};
use crate::cluster::objects::key::ObjectKey;
use crate::journal::details::Writer;
use crate::restore::action::rules::{Differing, Rules, Sites};
use crate::restore::gate::decide::judge;
use crate::restore::timeline::describe::command;
use crate::restore::timeline::proposal::History;

const WEEKS: u64 = 200;

/// Whether a customer would still reach the shop, and the database would run on the disks that it has now. It uses
/// none of the operator's code.
fn serves(cluster: &Cluster, writes: &Writes, site: &str) -> bool {
    let read = |key: &ObjectKey| {
        writes
            .get(key)
            .map_or(cluster.objects.get(key), Option::as_ref)
            .map_or(&Value::Null, |it| &it["spec"])
    };
    let spec = |object: &str| read(&key(site, object));
    let own = || {
        cluster
            .objects
            .keys()
            .chain(writes.keys())
            .filter(|it| it.namespace.as_deref() == Some(site))
    };

    let has_shop = own().map(read).any(|it| {
        it["replicas"].as_i64() > Some(0)
            && it["template"]["metadata"]["labels"] == spec("Service/shop")["selector"]
    });
    // An idle database shrinks to the minimum of its autoscaler.
    let members = spec(AUTOSCALER)["minReplicas"].as_i64().or(spec(DATABASE)["replicas"].as_i64());
    let keeps_claims =
        spec(DATABASE)["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Retain";
    let has_disk = |claim: &ObjectKey| {
        (keeps_claims || claim.name["data-db-".len()..].parse().ok() < members)
            && *read(claim) == cluster.objects[claim]["spec"]
    };
    let mut services = own().filter(|it| it.kind == "Service" && !it.name.starts_with("preview"));
    has_shop
        && services.all(|it| read(it).is_object())
        && [INGRESS, DATABASE, "Service/db"].iter().all(|it| spec(it).is_object())
        && own().filter(|it| it.is_pvc()).all(has_disk)
}

#[test]
fn no_command_harms_a_healthy_tenant() {
    let mut refused = 0;
    let mut previews = 0;
    for seed in 0..WEEKS {
        let (cluster, _) = &generate(seed);
        let timeline = cluster.timeline();
        let history = History::of(timeline.iter().flat_map(|it| &it.parts));

        for (entry, part) in
            timeline.iter().flat_map(|entry| entry.parts.iter().map(move |it| (entry, it)))
        {
            let site = &part.site.name;
            let request = request_of(&command(&[entry], &[], true), &timeline);
            let plan = cluster.plan_of(&[site], &request);
            let first = part.first();
            let case = format!("seed {seed}, {:?} {}: {:?}", first.action, first.key, plan.refusal);
            assert!(serves(cluster, &plan.objects, site), "{case}");
            refused += u64::from(plan.refusal.is_some());

            // A preview with its own Service is recognized only while an older shop runs.
            let has_older_shop = cluster.objects.contains_key(&key(site, "Deployment.apps/shop"));
            if part.events.iter().all(|it| it.key.name.starts_with("preview"))
                && (has_older_shop || part.events.len() == 1)
            {
                assert_eq!(plan.objects.len(), part.events.len(), "{case}");
                previews += 1;
            }

            let tenant = &cluster.tenant(site);
            let listed = judge(tenant, &history.proposal(part, tenant));
            let has_command = part.events.iter().any(|it| !it.is_undone);
            assert!(
                !has_command || listed.is_ok() == plan.refusal.is_none(),
                "{case}, but the timeline says {listed:?}"
            );
        }
    }

    eprintln!("The gate has refused {refused} undos, and passed {previews} previews.");
    assert!(refused > WEEKS && previews > WEEKS);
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
        let (mut cluster, mut backup) = generate(seed);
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
            assert!(!outcome.has_failed || fate == Fate::Healthy, "{case}");

            if fate == Fate::Lost {
                assert_eq!(outcome.writes.len(), saved.count(), "{case}");
                let created =
                    outcome.writes.iter().filter_map(|(key, it)| Some((key.clone(), it.clone()?)));
                cluster.objects.extend(created);
            }
            assert!(serves(&cluster, &outcome.writes, site), "{case}");
        }
    }
}
