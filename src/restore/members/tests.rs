use serde_json::{Value, json};

use super::decide::{Disk, Facts, Pod, to_rebuild};
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::Outline;
use crate::kinds::{ClaimResult, ClaimSource, names};
use crate::restore::database_fixtures::at;
use crate::restore::gate::facts::Tenant;

const BACKUP: i64 = 100;
const START: i64 = 200;

fn claim(state: &str) -> Value {
    let is_saved = state.contains("snapshot");
    let earlier =
        [("older", 0), ("repeated", START - 1)].into_iter().find(|it| state.contains(it.0));
    let created = earlier.map_or(START, |it| it.1);
    let mut live = json!({"metadata": {"creationTimestamp": at(created)}, "spec": {"volumeName": "v"}, "status": {"phase": "Bound"}});

    let result = ClaimResult {
        source: ClaimSource::Snapshot,
        time: Some(at(BACKUP)),
        in_use: !state.contains("stopped"),
        torn: state.contains("torn"),
        ..ClaimResult::default()
    };
    if is_saved {
        live["metadata"]["annotations"][names::ANNOTATION_RESTORED_FROM] =
            json!(result.annotation("r"));
    }
    live
}

/// Takes the state of each member of one StatefulSet, and returns the ordinals to rebuild.
fn rebuilt(states: &[&str]) -> String {
    let failures = to_rebuild(&facts(states, &["data"]));
    failures.iter().filter_map(|it| it.command.as_ref()?.chars().last()).collect()
}

fn facts(states: &[&str], templates: &[&str]) -> Facts {
    let manifests = Vec::from_iter(templates.iter().map(|it| json!({"metadata": {"name": it}})));
    let key = |text: String| text.parse::<ObjectKey>().unwrap();
    let set = json!({"spec": {"replicas": states.len(), "volumeClaimTemplates": manifests}});
    let mut outlines = Vec::from_iter(Outline::of(&key("StatefulSet.apps/a/db".to_owned()), &set));
    let (mut disks, mut pods) = (vec![], vec![]);

    for (ordinal, state) in states.iter().enumerate() {
        for template in templates {
            let name = key(format!("PersistentVolumeClaim/a/{template}-db-{ordinal}"));
            let live = claim(state);
            outlines.extend(Outline::of(&name, &live));
            disks.push((name, Disk::of(&live, at(START), at(BACKUP))));
        }

        let ready = if state.contains("stuck") { "False" } else { "True" };
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"labels": {"spilo-role": if state.contains("primary") { "master" } else { "replica" }}},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]},
        });
        pods.push((key(format!("Pod/a/db-{ordinal}")), Pod::of(&pod)));
    }

    Facts {
        site: "acme".to_owned(),
        tenant: Tenant::of(outlines),
        disks: disks.into_iter().collect(),
        pods: pods.into_iter().collect(),
        names_claims: false,
    }
}

fn add_claim(facts: &mut Facts, name: &str, state: &str) {
    let key = ObjectKey::of_claim(&format!("a/{name}"));
    facts.tenant.0.extend(Outline::of(&key, &claim(state)).map(|it| (key.clone(), it)));
    facts.disks.insert(key, Disk::of(&claim(state), at(START), at(BACKUP)));
}

fn add_workload(facts: &mut Facts, key: &str, claims: &[impl AsRef<str>], templates: &[&str]) {
    let key: ObjectKey = key.parse().unwrap();
    let volumes =
        claims.iter().map(|it| json!({"persistentVolumeClaim": {"claimName": it.as_ref()}}));
    let templates = templates.iter().map(|it| json!({"metadata": {"name": it}}));
    let live = json!({
        "apiVersion": "apps/v1", "kind": key.kind, "metadata": {"name": key.name, "namespace": "a"},
        "spec": {
            "replicas": 1, "template": {"spec": {"volumes": Vec::from_iter(volumes)}},
            "volumeClaimTemplates": Vec::from_iter(templates),
        },
    });
    facts.tenant.0.extend(Outline::of(&key, &live).map(|it| (key, it)));
}

#[test]
fn all_but_the_best_member_are_rebuilt() {
    for (states, expected) in [
        (&["snapshot", "snapshot", "snapshot"][..], "12"),
        (&["snapshot", "snapshot primary"], "0"),
        (&["repeated snapshot", "repeated snapshot"], "1"),
        (&["snapshot stuck", "snapshot stuck"], ""),
        (&["snapshot", "snapshot", "snapshot stuck"], "21"),
        (&["snapshot stuck", "snapshot"], "0"),
        (&["stopped snapshot", "older", "older"], "0"),
        (&["empty primary", "snapshot", "snapshot"], "2"),
    ] {
        assert_eq!(rebuilt(states), expected, "{states:?}");
    }
}

#[test]
fn members_that_cannot_disagree_are_left_alone() {
    for states in [
        &["snapshot"][..],
        &["stopped snapshot", "stopped snapshot"],
        &["snapshot", "empty"],
        &["older snapshot", "older snapshot"],
    ] {
        assert_eq!(rebuilt(states), "", "{states:?}");
    }
}

#[test]
fn the_member_that_stays_is_not_verified_if_its_data_and_log_were_saved_in_use() {
    for (states, expected) in [
        (&["snapshot"][..], &["SavedSeparately"][..]),
        (&["stopped snapshot"], &[]),
        (&["snapshot", "snapshot"], &["ReplicasMayDiverge", "SavedSeparately"]),
    ] {
        let failures = to_rebuild(&facts(states, &["data", "wal"]));
        assert_eq!(Vec::from_iter(failures.iter().map(|it| it.reason.as_str())), expected);
    }
}

#[test]
fn a_deployment_is_not_verified_if_its_data_is_not_from_one_instant() {
    for (states, expected) in [
        (&["snapshot"][..], &[][..]),
        (&["snapshot", "stopped snapshot"], &[]),
        (&["snapshot", "snapshot"], &["Deployment.apps/a/db"]),
        (&["torn snapshot"], &["PersistentVolumeClaim/a/disk0"]),
    ] {
        let mut facts = facts(&[], &[]);
        let claims = Vec::from_iter((0..states.len()).map(|number| format!("disk{number}")));
        claims.iter().zip(states).for_each(|(name, state)| add_claim(&mut facts, name, state));
        add_workload(&mut facts, "Deployment.apps/a/db", &claims, &[]);

        let failures = to_rebuild(&facts);
        assert!(failures.iter().all(|it| it.reason == "SavedSeparately" && it.command.is_none()));
        assert_eq!(Vec::from_iter(failures.iter().filter_map(|it| it.object.as_deref())), expected);
    }
}

#[test]
fn a_shared_pvc_counts_for_each_pod_that_has_another_one() {
    let mut facts = facts(&[], &[]);
    for name in ["uploads", "index", "data-db-0"] {
        add_claim(&mut facts, name, "snapshot");
    }
    add_workload(&mut facts, "Deployment.apps/a/web", &["uploads"], &[]);
    add_workload(&mut facts, "Deployment.apps/a/search", &["uploads", "index"], &[]);
    add_workload(&mut facts, "StatefulSet.apps/a/db", &["uploads"], &["data"]);

    let failures = to_rebuild(&facts);
    let objects = Vec::from_iter(failures.iter().filter_map(|it| it.object.as_deref()));
    assert_eq!(objects, ["Deployment.apps/a/search", "Pod/a/db-0"]);
}
