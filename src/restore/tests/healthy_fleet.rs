//! Runs the command of every entry of a healthy fleet, and `restore all`, each from the same start (invariant I15).

use std::collections::BTreeMap;

use serde_json::Value;

use super::cluster::{Cluster, SITES};
use super::operator::request_of;
use super::week::{AUTOSCALER, DATABASE, INGRESS, generate, key};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::Outline;
use crate::restore::action::Action;
use crate::restore::action::decide::decide;
use crate::restore::action::facts::{Existing, Subject};
use crate::restore::action::rules::{Differing, Rules, Sites};
use crate::restore::gate::decide::judge;
use crate::restore::gate::facts::{Proposal, Swap, Tenant};
use crate::restore::removal::{Neighbour, obstacles};
use crate::restore::timeline::describe::command;
use crate::restore::timeline::proposal::History;

const WEEKS: u64 = 200;

type Writes = BTreeMap<ObjectKey, Option<Value>>;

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

/// Connects the plan with the gate as the operator does.
fn proposal(cluster: &Cluster, writes: &mut Writes) -> Proposal {
    let removed = writes.iter().filter(|it| it.1.is_none()).map(|it| it.0.clone()).collect();
    let staying =
        obstacles(&removed, &Vec::from_iter(cluster.objects.values().filter_map(Neighbour::of)));
    writes.retain(|key, _| !staying.contains_key(key));

    let mut proposal = Proposal::default();
    for (key, object) in writes.clone() {
        match object {
            None => _ = proposal.removals.insert(key),
            Some(_) if key.is_pvc() => _ = proposal.swaps.insert(key, Swap::Replace(None)),
            Some(object) => {
                proposal.writes.insert(key.clone(), Outline::of(&key, &object));
                proposal.earlier.insert(key);
            }
        }
    }
    proposal
}

#[test]
fn no_command_harms_a_healthy_tenant() {
    let mut prevented = 0;
    let mut previews = 0;
    for seed in 0..WEEKS {
        let (cluster, backup) = &generate(seed);
        let timeline = cluster.timeline();

        for (entry, part) in
            timeline.iter().flat_map(|entry| entry.parts.iter().map(move |it| (entry, it)))
        {
            let site = &part.site.name;
            let is_own = |key: &ObjectKey| key.namespace.as_ref() == Some(site);
            let tenant = &Tenant::of(
                cluster
                    .objects
                    .iter()
                    .filter(|it| is_own(it.0))
                    .filter_map(|(key, it)| Outline::of(key, it)),
            );
            let mut plan = cluster.plan(&request_of(&command(&[entry], &[], true), &timeline));
            plan.objects.retain(|key, _| is_own(key));

            let verdict = judge(
                tenant,
                &Proposal { built_on: plan.built_on, ..proposal(cluster, &mut plan.objects) },
            );
            let is_harmless = serves(cluster, &plan.objects, site);
            let case =
                format!("seed {seed}, {:?} {}: {verdict:?}", part.first().action, part.first().key);
            assert!(is_harmless || verdict.is_err(), "{case}");
            prevented += u64::from(!is_harmless);

            // A preview with its own Service is recognized only while an older shop runs.
            let has_older_shop = cluster.objects.contains_key(&key(site, "Deployment.apps/shop"));
            if part.events.iter().all(|it| it.key.name.starts_with("preview"))
                && (has_older_shop || part.events.len() == 1)
            {
                assert!(verdict.is_ok() && plan.objects.len() == part.events.len(), "{case}");
                previews += 1;
            }

            let history = History::of(timeline.iter().flat_map(|it| &it.parts));
            let listed = judge(tenant, &history.proposal(part, tenant));
            let has_command = part.events.iter().any(|it| !it.is_undone);
            assert!(
                !has_command || listed.is_ok() == verdict.is_ok(),
                "{case}, but the timeline says {listed:?}"
            );
        }

        let rules = &Rules {
            sites: Sites::Lost,
            differing: Differing::OverwriteNewcomer,
            ..Rules::default()
        };
        let overwritten = backup.iter().filter_map(|saved| {
            let key = ObjectKey::of(saved)?;
            let action = decide(
                rules,
                &key,
                Subject::Existing(&Existing::new(saved, cluster.objects.get(&key)?, None)),
            );
            (action == Action::Overwrite).then(|| (key, Some(saved.clone())))
        });
        let writes = overwritten.collect();
        assert!(
            SITES.iter().all(|site| serves(cluster, &writes, site)),
            "seed {seed}: restore all"
        );
    }

    eprintln!("The gate has refused {prevented} harmful undos, and passed {previews} previews.");
    assert!(prevented > WEEKS && previews > WEEKS);
}
