//! Tests which volumes a hold retains and which of them a release reverts.

use serde_json::json;

use super::*;
use crate::deletion::decide::decide;
use crate::deletion::decide::decision::Effect;
use crate::deletion::facts::Facts;
use crate::deletion::tests::fixtures::{
    Gated, app_facts, at, claim, edited, keep, owner, workload,
};
use crate::hold::workload::Disk;
use crate::kinds::{EntityPhase, Reason, RequestState, names};

/// A VolumeSnapshotContent for a snapshot in namespace `a`.
fn content(name: &str, owners: &[&str], claim: Option<&str>) -> HeldObject {
    let spec =
        json!({"deletionPolicy": "Delete", "volumeSnapshotRef": {"uid": format!("s-{name}")}});
    let mut content = workload("VolumeSnapshotContent", "a", name, spec);
    content.owners = owners.iter().map(|uid| (*uid).to_owned()).collect();
    content.claim = claim.map(str::to_owned);
    content
}

fn disks(live: LiveEntity<'_>) -> Vec<&str> {
    live.disks().map(|disk| disk.precondition.name.as_str()).collect()
}

/// An operator runs a StatefulSet for one of the App's custom resources. Both are deleted with the
/// App, and the garbage collector then deletes the StatefulSet's PVCs.
#[test]
fn retains_the_volumes_of_operator_managed_workloads() {
    let mut facts = app_facts("a", json!({}));
    let site = facts.sites.get_mut("a").unwrap();
    let mut run = workload("StatefulSet", "a", "db", json!({ "replicas": 1 }));
    run.kind = HeldKind::KeepsRunning;
    run.owners = vec!["mu-wiki".into()];
    run.claim_templates = vec!["data".into()];
    let mut other = workload("StatefulSet", "a", "other", json!({ "replicas": 1 }));
    other.kind = HeldKind::KeepsRunning;
    let mut owned = claim("a", "pgdata", "Delete");
    owned.owners = vec![owner(&run.precondition.uid)];
    let mut web = claim("a", "web", "Delete");
    web.owners = vec![owner("another-deployment")];
    let mut another = workload("Deployment", "a", "another", json!({}));
    another.precondition.uid = "another-deployment".into();
    site.claims = vec![owned, claim("a", "data-db-0", "Delete"), claim("a", "x", "Delete"), web];
    site.held.extend([run, other, another]);
    let live = facts.app("a", "wiki").unwrap();
    assert_eq!(disks(live), ["pgdata", "data-db-0"]);
    assert_eq!(
        live.still_running().map(HeldObject::path).collect::<Vec<_>>(),
        ["StatefulSet/a/db"]
    );
}

/// Some operators set no owner references and delete the PVCs themselves with the custom resource.
#[test]
fn an_app_with_a_custom_resource_retains_all_volumes_of_no_other_app() {
    let mut facts = app_facts("a", json!({}));
    let site = facts.sites.get_mut("a").unwrap();
    let mut run = workload("StatefulSet", "a", "db", json!({ "replicas": 1 }));
    run.claim_templates = vec!["data".into()];
    site.held.push(run);
    site.claims = ["data-db-0", "plain", "mails"].map(|name| claim("a", name, "Delete")).into();
    let mut other = crate::deletion::tests::fixtures::app("a", "mail");
    let object = |kind: &str, uid: &str| json!({"apiVersion": "acid.zalan.do/v1", "kind": kind, "name": "x", "uid": uid});
    let applied = json!({ "objects": [object("PersistentVolumeClaim", "cu-a-mails")] });
    other.status = serde_json::from_value(applied).unwrap();
    site.apps.push(other);
    assert!(disks(facts.app("a", "wiki").unwrap()).is_empty());
    let status = facts.apps.values_mut().next().unwrap().app.status.as_mut().unwrap();
    status.objects.push(serde_json::from_value(object("postgresql", "pg")).unwrap());
    assert_eq!(disks(facts.app("a", "wiki").unwrap()), ["data-db-0", "plain"]);
}

#[test]
fn an_app_retains_related_snapshots_and_a_site_retains_all() {
    let mut facts = app_facts("a", json!({}));
    let site = facts.sites.get_mut("a").unwrap();
    let mut own = claim("a", "data", "Delete");
    own.owners = vec![owner("mu-wiki")];
    site.claims = vec![own, claim("a", "other", "Delete")];
    let mut named = content("named", &[], None);
    named.value["spec"]["volumeSnapshotRef"]["uid"] = json!("mu-wiki");
    let mut elsewhere = content("elsewhere", &["unknown"], None);
    elsewhere.namespace = Some("b".into());
    site.held.extend([
        named,
        content("of-claim", &[], Some("a/data")),
        content("of-other-claim", &[], Some("a/other")),
        content("of-object", &["mu-wiki"], None),
        content("of-unknown", &["unknown"], Some("a/other")),
        content("of-nobody", &[], None),
        elsewhere,
    ]);
    let app = facts.app("a", "wiki").unwrap();
    assert_eq!(disks(app), ["data", "named", "of-claim", "of-object", "of-unknown"]);
    assert_eq!(disks(LiveEntity::Site(&facts.sites["a"])).len(), 9);
}

/// Reconciles a request until it ends and applies its edits. Returns the messages of its
/// `ChangedWhileHeld` events.
fn released(facts: &mut Facts) -> Vec<String> {
    let mut events = vec![];
    for _ in 0..9 {
        let decision = decide(facts, at(1000));
        let changed = decision.events.into_iter().filter(|e| e.reason == Reason::ChangedWhileHeld);
        events.extend(changed.map(|event| event.note));
        let site = facts.sites.get_mut("a").unwrap();
        for effect in &decision.effects {
            let Effect::Edit(edit) = effect else { continue };
            let volumes = site.claims.iter_mut().filter_map(|claim| match &mut claim.disk {
                Disk::Volume(volume) => Some(&mut **volume),
                _ => None,
            });
            for held in
                volumes.chain(&mut site.held).filter(|held| held.precondition == edit.precondition)
            {
                edited(held, edit);
            }
        }
        for effect in &decision.effects {
            if let Effect::Release(_) = effect {
                site.site.status = None;
                facts.apps.values_mut().for_each(|app| {
                    app.app.status.as_mut().unwrap().deletion = None;
                });
            }
        }
        let ended = decision.status.state.unwrap().is_final();
        facts.request.status = Some(decision.status);
        if ended {
            return events;
        }
    }
    panic!("the request never ended: {:?}", facts.request.status);
}

fn policies(facts: &Facts) -> Vec<(&str, &str)> {
    let volumes = facts.sites["a"].claims.iter().filter_map(|claim| claim.volume());
    volumes.map(|v| (v.precondition.name.as_str(), v.reclaim_policy().unwrap())).collect()
}

/// The PVC stays terminating while a Pod uses it, and its volume would be deleted afterwards.
#[test]
fn a_volume_with_a_terminating_pvc_stays_retained() {
    let mut gated = Gated::new(&["a"]);
    gated.state = RequestState::Held;
    gated.plan.entities[0].phase = EntityPhase::Held;
    let site = gated.live("a");
    site.claims = vec![claim("a", "data", "Delete"), claim("a", "going", "Delete")];
    keep(site, "ru");
    if let Disk::Volume(volume) = &mut site.claims[1].disk {
        volume.claim_terminating = true;
    }
    let mut facts = gated.into_facts();
    facts.request.spec.cancel = true;
    let events = released(&mut facts);
    assert_eq!(policies(&facts), [("data", "Delete"), ("going", "Retain")]);
    assert_eq!(events.len(), 1, "{events:?}");
    assert!(events[0].contains("PersistentVolume going"), "{events:?}");
    let label = |n: usize| {
        let volume = facts.sites["a"].claims[n].volume().unwrap();
        volume.value["metadata"]["labels"][names::LABEL_KEPT].clone()
    };
    assert_eq!((label(0), label(1)), (json!(null), json!("a")));
}

/// One App of a request is purged and the other is released. A PVC whose owner no longer exists may
/// have belonged to the purged App, so the garbage collector may delete it next.
#[test]
fn a_volume_that_may_belong_to_a_purged_app_stays_retained() {
    for (purged, expected) in [(true, "Retain"), (false, "Delete")] {
        let mut gated = Gated::new(&["a"]);
        gated.facts = app_facts("a", json!({ "spec": { "cancel": true } }));
        let site = gated.facts.sites.get_mut("a").unwrap();
        let (mut own, mut unknown) = (claim("a", "own", "Delete"), claim("a", "unknown", "Delete"));
        own.owners = vec![owner("mu-wiki")];
        unknown.owners = vec![owner("gone")];
        site.claims = vec![own, unknown];
        keep(site, "ru");
        let mut entity = gated.facts.app("a", "wiki").unwrap().planned();
        entity.phase = EntityPhase::Held;
        let mut other = entity.clone();
        (other.name, other.uid, other.phase) = ("gone".into(), "gone".into(), EntityPhase::Purged);
        gated.plan.entities = if purged { vec![other, entity] } else { vec![entity] };
        gated.state = RequestState::Purging;
        let mut facts = gated.into_facts();
        released(&mut facts);
        assert_eq!(policies(&facts), [("own", "Delete"), ("unknown", expected)]);
    }
}
