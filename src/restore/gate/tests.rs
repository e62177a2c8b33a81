//! Tests the rules for volumes. `restore/tests/healthy_fleet.rs` covers the others.

use serde_json::{Value, json};

use super::decide::judge;
use super::facts::{Consent, Proposal, Stuck, StuckPod, Swap, Tenant};
use super::harm::Harm;
use crate::cluster::objects::key::ObjectKey;
use crate::cluster::objects::outline::Outline;
use crate::restore::database_fixtures::at;

fn outline(key: &str, object: &Value) -> Outline {
    Outline::of(&key.parse().unwrap(), object).unwrap()
}

fn claim(set: &str) -> ObjectKey {
    format!("PersistentVolumeClaim/acme/data-{set}-0").parse().unwrap()
}

/// A primary and a replica share a governing Service, and a queue has its own. All PVCs are from the second 100.
fn tenant() -> Tenant {
    Tenant::of([("primary", "db"), ("replica", "db"), ("queue", "queue")].into_iter().flat_map(|(name, service)| {
        let set = json!({"spec": {"serviceName": service, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}});
        let bound = json!({"metadata": {"creationTimestamp": at(100)}, "spec": {"volumeName": name}, "status": {"phase": "Bound"}});
        [outline(&format!("StatefulSet.apps/acme/{name}"), &set), outline(&claim(name).to_string(), &bound)]
    }))
}

fn swapping(all: &[(&str, Swap)]) -> Proposal {
    Proposal {
        swaps: all.iter().map(|(set, swap)| (claim(set), *swap)).collect(),
        ..Proposal::default()
    }
}

#[test]
fn the_volumes_of_members_go_back_together_or_by_name() {
    let from = |second| Swap::Replace(Some(at(second)));
    for (swaps, passes, saved) in [
        (&[("queue", from(90))][..], true, 0),
        (&[("replica", Swap::Return)], true, 0),
        (&[("replica", from(90)), ("primary", from(95))], true, 0),
        (&[("replica", from(90))], false, 1),
        (&[("replica", from(90)), ("primary", Swap::Rescue)], false, 1),
        (&[("replica", from(90)), ("primary", from(900))], false, 0),
    ] {
        assert_eq!(judge(&tenant(), &swapping(swaps)).is_ok(), passes, "{swaps:?}");
        let named = Proposal { consent: Consent::Named, ..swapping(swaps) };
        assert_eq!(judge(&tenant(), &named).unwrap().saves.len(), saved, "{swaps:?}");
    }
}

#[test]
fn a_stuck_pod_blocks_only_its_own_members() {
    let pod = StuckPod {
        name: "primary-0".into(),
        claims: vec![claim("primary")],
        cause: Stuck::Overdue,
    };
    for (set, passes) in [("replica", false), ("queue", true)] {
        let proposal =
            Proposal { stuck_pods: vec![pod.clone()], ..swapping(&[(set, Swap::Rescue)]) };
        assert_eq!(judge(&tenant(), &proposal).is_ok(), passes);
    }
}

#[test]
fn no_restart_lets_a_terminating_pvc_go() {
    let mut tenant = tenant();
    let restart = Proposal {
        restarts: ["StatefulSet.apps/acme/queue".parse().unwrap()].into(),
        ..Proposal::default()
    };
    assert!(judge(&tenant, &restart).is_ok());

    tenant.0.get_mut(&claim("queue")).unwrap().is_deleting = true;
    assert!(matches!(*judge(&tenant, &restart).unwrap_err(), Harm::DropsTerminating { .. }));
}

#[test]
fn an_operator_is_not_scaled_below_its_pvcs() {
    let cluster =
        |count: i64| outline("Cluster.example.com/acme/db", &json!({"spec": {"instances": count}}));
    let owned = ["primary", "replica"]
        .map(|it| Outline { owner: Some(cluster(2).key), ..tenant().0[&claim(it)].clone() });
    let tenant = Tenant::of(owned.into_iter().chain([cluster(2)]));

    for (count, passes) in [(1, false), (3, true)] {
        let proposal = Proposal {
            writes: [(cluster(2).key, Some(cluster(count)))].into(),
            ..Proposal::default()
        };
        assert_eq!(judge(&tenant, &proposal).is_ok(), passes);
    }
}

#[test]
fn the_sets_of_one_release_and_image_are_members_without_a_common_service() {
    for (image, passes) in [("", false), ("rabbitmq", true)] {
        let mut tenant = tenant();
        for it in tenant.0.values_mut() {
            it.labels.insert("app.kubernetes.io/instance".to_owned(), "shop".to_owned());
            if it.key.name == "queue" {
                image.clone_into(&mut it.image);
            }
        }
        assert_eq!(judge(&tenant, &swapping(&[("queue", Swap::Replace(None))])).is_ok(), passes);
    }
}

#[test]
fn the_service_of_an_argo_rollout_is_missed() {
    let metadata = json!({"labels": {"app": "web"}, "ownerReferences": [{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-1", "controller": true}]});
    let pod = outline("Pod/acme/web-1-a", &json!({"metadata": metadata}));
    let service = outline("Service/acme/web", &json!({"spec": {"selector": {"app": "web"}}}));

    let removal = Proposal { removals: [service.key.clone()].into(), ..Proposal::default() };
    assert!(judge(&Tenant::of([pod, service]), &removal).unwrap().takes_away.is_some());
}

#[test]
fn a_missing_member_returns_beside_a_running_one_only_with_consent() {
    let [primary, replica]: [ObjectKey; 2] =
        ["primary", "replica"].map(|it| format!("StatefulSet.apps/acme/{it}").parse().unwrap());
    let mut tenant = tenant();
    tenant.0.remove(&claim("primary"));
    let writes = [(primary.clone(), tenant.0.remove(&primary))].into();
    let proposal = Proposal { writes, missing: [claim("primary")].into(), ..Proposal::default() };
    assert!(judge(&tenant, &proposal).unwrap().saves.is_empty());

    tenant.0.get_mut(&replica).unwrap().has_ready_pod = true;
    assert!(matches!(*judge(&tenant, &proposal).unwrap_err(), Harm::OutdatedMember { .. }));
    let accepted = Proposal { accepts_outdated: true, ..proposal.clone() };
    assert_eq!(judge(&tenant, &accepted).unwrap().saves, [claim("replica")].into());

    let without_workload = Proposal { writes: [].into(), ..proposal.clone() };
    assert!(matches!(*judge(&tenant, &without_workload).unwrap_err(), Harm::OutdatedMember { .. }));
    let operated = Proposal { operated: proposal.missing.clone(), ..without_workload.clone() };
    assert!(judge(&tenant, &operated).is_ok());
    let uploads = ["PersistentVolumeClaim/acme/uploads".parse().unwrap()].into();
    assert!(judge(&tenant, &Proposal { missing: uploads, ..Proposal::default() }).is_ok());

    let mut scaled_down = tenant.clone();
    let stopped = Outline { replicas: 0, ..proposal.writes[&primary].clone().unwrap() };
    scaled_down.0.insert(primary, stopped);
    assert!(judge(&scaled_down, &without_workload).is_err());
    let together = Proposal { returning: [claim("replica")].into(), ..proposal };
    assert!(judge(&tenant, &together).unwrap().saves.is_empty());
}

#[test]
fn a_removed_service_is_missed_unless_an_older_entrance_remains() {
    let release = |(name, kind, second): (&str, &str, i64)| {
        let labels = json!({"app": name});
        let workload = json!({"spec": {"template": {"metadata": {"labels": labels}}}});
        let service =
            json!({"metadata": {"creationTimestamp": at(second)}, "spec": {"selector": labels}});
        [
            outline(&format!("{kind}.apps/acme/{name}"), &workload),
            outline(&format!("Service/acme/{name}"), &service),
        ]
    };
    let all =
        [("db", "StatefulSet", 0), ("shop", "Deployment", 100), ("preview", "Deployment", 200)];
    let tenant = Tenant::of(all.into_iter().flat_map(release));

    for (removed, is_missed) in [(all[1], true), (all[2], false)] {
        let removals = release(removed).map(|it| it.key).into();
        let proposal =
            Proposal { removals, services_added: Some(at(removed.2)), ..Proposal::default() };
        assert_eq!(judge(&tenant, &proposal).unwrap().entrances.len(), usize::from(is_missed));
    }
}
