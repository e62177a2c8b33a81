//! The primary that a rollback gives a recreated database, and how it stops one.

use super::*;
use crate::cluster::objects::disks::claim_record::ClaimRecord;
use crate::cluster::objects::key::ObjectKey;
use crate::hold::operated::{Dependent, Operated};
use crate::kinds::RollbackStatus;
use crate::restore::database_fixtures::{at, claim, cluster, deleted, labelled_primary};
use crate::restore::rollback::stop::{self, Handover};
use crate::restore::rollback::units;

/// An undo gives the Cluster `new` the volumes of `old`, whose labels name an earlier primary.
fn recreated() -> (Facts, RollbackStatus) {
    let mut facts = World::new().facts();
    let undo = json!([{"apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "name": "u", "uid": "u"}]);
    facts.restore.metadata.owner_references = serde_json::from_value(undo).unwrap();
    facts.history.versions = deleted(&[cluster("old", &["db-2", "db-1"])]);

    let mut volumes = vec![];
    let mut dependents = vec![];
    for former in [labelled_primary(claim("db-1", "a", "old")), claim("db-2", "b", "old")] {
        let name = former["metadata"]["name"].as_str().unwrap();
        let disk = former["spec"]["volumeName"].as_str().unwrap();
        let mut volume =
            json!({"metadata": {"name": disk}, "spec": {"claimRef": former["metadata"]}});
        let record = ClaimRecord::new(&former, "s").patch(&volume).unwrap();
        apply_patch(&mut volume, &record);
        facts.volumes.insert(disk.to_owned(), volume);

        let live = claim(name, "empty", "new");
        dependents.push(Dependent::of("PersistentVolumeClaim", &live));
        volumes.push(json!({
            "claim": format!("acme/{name}"), "volume": disk, "keptVolume": "empty",
            "manifest": live.to_string(),
        }));
    }

    let live = cluster("new", &["db-1", "db-2"]);
    let key = ObjectKey::of(&live).unwrap();
    facts.operated = vec![Operated { key, collection: String::new(), live, dependents }];
    let plan = json!({
        "stage": "Replacing", "stageTime": at(0), "digest": "", "site": "acme", "siteId": "s",
        "backup": "", "location": "", "volumes": volumes,
    });
    (facts, serde_json::from_value(plan).unwrap())
}

#[test]
fn the_primary_comes_from_the_journal_or_the_rollback_is_refused() {
    type Change = fn(&mut Facts);
    let rows: [(Change, Result<&str, &str>); 5] = [
        (|_| {}, Ok("db-2")),
        (|facts| facts.history.versions.clear(), Err("known to be that of the primary")),
        (
            |facts| facts.history.versions = deleted(&[cluster("old", &["db-3"])]),
            Err("known to be that of the primary"),
        ),
        (
            |facts| {
                facts.history.versions.clear();
                facts.restore.spec.accept_data_loss = true;
            },
            Ok("db-1"),
        ),
        (
            |facts| {
                let other = Dependent::of("PersistentVolumeClaim", &claim("db-3", "c", "new"));
                facts.operated[0].dependents.push(other);
            },
            Err("PVC db-3"),
        ),
    ];
    for (change, expected) in rows {
        let (mut facts, plan) = recreated();
        change(&mut facts);
        match (units::of(&facts, &plan.volumes)[0].primary(), expected) {
            (Ok(primary), Ok(expected)) => assert_eq!(primary.unwrap().instance, expected),
            (Err(why), Err(expected)) => assert!(why.contains(expected), "{why}"),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_database_that_does_not_hibernate_is_paused_and_a_revert_leaves_it_as_it_was() {
    let (mut facts, mut plan) = recreated();
    let volumes = plan.volumes.clone();
    plan.primaries.extend(units::of(&facts, &volumes)[0].primary().unwrap());
    let pod = json!({"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "db-1"}}]}});
    facts.operated[0].dependents.push(Dependent::of("Pod", &pod));

    let mut reconcile = |plan: &mut RollbackStatus, seconds| {
        let mut effects = stop::effects(&facts, plan, at(seconds));
        if let Handover::WrongPrimary(write) = stop::handover(&units::of(&facts, &volumes)[0], plan)
        {
            effects.extend(write);
        }
        let database = &mut facts.operated[0];
        for effect in effects {
            match effect {
                Effect::Edit(edit) => apply_patch(&mut database.live, &edit.patch),
                Effect::Fence(order) => assert!(order.pods.is_empty()),
                Effect::DeletePod { .. } => database.dependents.retain(|it| it.kind != "Pod"),
                Effect::SetStatus { status, .. } => {
                    apply_patch(&mut database.live["status"], &status)
                }
                other => panic!("{other:?}"),
            }
        }
        database.clone()
    };

    let [.., asked] = [1, 2, 3, 4].map(|seconds| reconcile(&mut plan, seconds));
    assert!(asked.is_stopped() && asked.dependents.len() == 3);
    assert_eq!(asked.primary().unwrap(), "db-1");

    let [.., forced] = [30, 31, 32, 33].map(|seconds| reconcile(&mut plan, seconds));
    assert_eq!(forced.primary().unwrap(), "db-2");

    plan.stage = RollbackStage::Reverting;
    let mut reverted = reconcile(&mut plan, 34);
    assert_eq!(reverted.primary().unwrap(), "db-1");
    let (restart, _) = reverted.restart(&facts.holder()).unwrap();
    apply_patch(&mut reverted.live, &restart.patch);
    assert_eq!(reverted.live["metadata"]["annotations"], json!({}));
}
