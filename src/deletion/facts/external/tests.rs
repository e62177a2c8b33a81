//! Tests external resources in the plan, the hold, the gates and the release.

use serde_json::{Value, json};

use super::object::ExternalObject;
use crate::cluster::objects::canonical::canonical_form;
use crate::cluster::objects::external::{Mechanism, mechanisms};
use crate::cluster::objects::hold_record::{apply_patch, merge};
use crate::deletion::decide::decision::{Decision, Effect};
use crate::deletion::facts::Facts;
use crate::deletion::gates::token::permit;
use crate::deletion::tests::fixtures::{
    Gated, app, app_facts, at, facts, hold, reason, state, step, terminate,
};
use crate::kinds::{ConditionType, Conditions, EntityPhase, Override, Reason, RequestState};

const ACK: &str = "rds.services.k8s.aws";
const POLICY: &str = "services.k8s.aws/deletion-policy";

fn object(group: &str, name: &str, extra: Value) -> ExternalObject {
    let mut live = json!({
        "apiVersion": format!("{group}/v1"), "kind": "Db", "spec": { "size": 1 },
        "metadata": { "name": name, "namespace": "a", "uid": name, "resourceVersion": "1" },
    });
    merge(&mut live, extra);
    ExternalObject::new(live, "/dbs".into(), mechanisms(group, "Db", &[])).unwrap()
}

fn database() -> ExternalObject {
    object(ACK, "orders", json!({}))
}

fn unknown() -> ExternalObject {
    ExternalObject {
        mechanisms: vec![Mechanism::Unknown],
        ..object("a.example", "claim", json!({}))
    }
}

fn mark(object: &mut ExternalObject, request: &str) {
    let edit = object.keep(request).expect("a mark");
    apply_patch(&mut object.value, &edit.patch);
}

fn release(object: &mut ExternalObject, request: &str) {
    let (edit, _) = object.release(request).expect("a release");
    apply_patch(&mut object.value, &edit.patch);
}

fn is_retained(object: &ExternalObject) -> bool {
    object.missing_in(&object.value).is_empty()
}

/// Reconciles once, and applies the edits to the external resources of Site `a`.
fn reconcile(facts: &mut Facts) -> Decision {
    let decision = step(facts, at(1000));
    for effect in &decision.effects {
        let Effect::Edit(edit) = effect else { continue };
        for object in
            facts.site_mut("a").external.iter_mut().filter(|o| o.precondition == edit.precondition)
        {
            apply_patch(&mut object.value, &edit.patch);
        }
    }
    decision
}

#[test]
fn a_mark_is_not_archived_and_a_release_reverts_it() {
    for (group, extra) in [
        (ACK, json!({})),
        (ACK, json!({ "metadata": { "annotations": { POLICY: "delete" } } })),
        ("sql.cnrm.cloud.google.com", json!({})),
        ("storage.azure.com", json!({})),
        ("s3.aws.m.upbound.io", json!({ "spec": { "managementPolicies": ["*"] } })),
        ("s3.aws.m.upbound.io", json!({})),
        ("s3.aws.upbound.io", json!({ "spec": { "deletionPolicy": "Delete" } })),
    ] {
        let mut live = object(group, "x", extra);
        let before = canonical_form(live.value.clone());
        assert!(!is_retained(&live), "{group}");
        mark(&mut live, "ru");
        assert!(is_retained(&live) && live.keep("ru").is_none(), "{group}");
        assert_eq!(canonical_form(live.value.clone()), before);
        release(&mut live, "ru");
        assert!(!is_retained(&live) && !live.has_record(), "{group}");
        assert_eq!(canonical_form(live.value), before);
    }
}

#[test]
fn marks_that_must_stay_are_not_reverted() {
    let skip = json!({ "serviceoperator.azure.com/reconcile-policy": "skip" });
    let own = object("storage.azure.com", "x", json!({ "metadata": { "annotations": skip } }));
    assert!(own.keep("ru").is_none() && own.release("ru").is_none());

    let mut shared = database();
    mark(&mut shared, "first");
    mark(&mut shared, "second");
    release(&mut shared, "first");
    assert!(is_retained(&shared));

    shared.value["metadata"]["deletionTimestamp"] = json!(at(0));
    assert!(shared.release("second").is_none());
}

#[test]
fn data_that_cannot_be_retained_requires_an_override() {
    let mut contested = database();
    for _ in 0..4 {
        assert_eq!(contested.obstacle(), None);
        mark(&mut contested, "ru");
        contested.value["metadata"]["annotations"][POLICY] = json!("delete");
    }
    let refused = ExternalObject { refused: Some("denied".into()), ..database() };
    let replaced = ExternalObject { records_lost: 4, ..database() };
    for object in [contested, refused, replaced, unknown()] {
        let mut gated = Gated::new(&["a"]);
        gated.live("a").external = vec![object];
        assert_eq!(gated.gate(ConditionType::WithinBlastRadius).reason, Reason::OverrideRequired);
        assert_eq!(permit(&gated.input(), &gated.plan.entities[0]), None);
        gated.facts.request.spec.r#override = Some(Override { justification: "moved".into() });
        gated.approved_by(&["ann", "bob", "cid"]);
        assert!(permit(&gated.input(), &gated.plan.entities[0]).is_some());
    }
}

#[test]
fn the_plan_lists_external_resources_up_to_its_limit() {
    let mut facts = facts(&["a", "b"]);
    facts.site_mut("a").external =
        (0..600).map(|n| object(ACK, &format!("db-{n}"), json!({}))).collect();
    facts.site_mut("b").external = vec![database()];
    // An override is accepted, because only the hold shows whether the marks stay.
    facts.request.spec.r#override = Some(Override { justification: "moved".into() });
    assert_eq!(state(&step(&mut facts.clone(), at(0))), RequestState::AwaitingApproval);

    let last = object("zzz.example", "last", json!({}));
    facts
        .site_mut("a")
        .external
        .push(ExternalObject { mechanisms: vec![Mechanism::Unknown], ..last });
    let entities = step(&mut facts.clone(), at(0)).status.plan.unwrap().entities;
    let sizes: Vec<_> = entities.iter().map(|e| (e.external.len(), e.external_count)).collect();
    assert_eq!(sizes, [(499, 601), (1, 1)]);
    let first = &entities[0].external[0];
    assert_eq!((&*first.object, first.retainable), ("Db.zzz.example/a/last", false));

    facts.request.spec.r#override = None;
    assert_eq!(
        reason(&step(&mut facts, at(0)).status, ConditionType::Succeeded),
        "OverrideRequired"
    );
}

#[test]
fn a_late_object_closes_the_gate_until_it_is_marked() {
    let mut gated = Gated::new(&["a"]);
    gated.live("a").external = vec![database()];
    assert_eq!(permit(&gated.input(), &gated.plan.entities[0]), None);
    let mut facts = gated.into_facts();
    assert_eq!(
        reason(&reconcile(&mut facts).status, ConditionType::BackedUp),
        "ExternalNotRetained"
    );
    assert!(reconcile(&mut facts).status.conditions.is_true(ConditionType::BackedUp));

    let mut unread = facts.clone();
    unread.site_mut("a").external_read_error = Some("timeout".into());
    assert_eq!(reason(&reconcile(&mut unread).status, ConditionType::BackedUp), "ComparisonFailed");

    // The data of an object that is pruned during the hold still exists.
    let mut pruned = facts.clone();
    pruned.site_mut("a").external.clear();
    assert_eq!(reconcile(&mut pruned).status.plan.unwrap().entities[0].external.len(), 1);

    facts.request.spec.cancel = true;
    reconcile(&mut facts);
    reconcile(&mut facts);
    assert!(!is_retained(&facts.sites["a"].external[0]));
}

#[test]
fn an_object_that_appears_after_the_first_delete_is_protected() {
    for (late, stalls) in [(database(), false), (unknown(), true)] {
        let mut gated = Gated::new(&["a"]);
        gated.plan.entities[0].phase = EntityPhase::Purging;
        hold(gated.live("a"), "ru", "Purging");
        terminate(&mut gated.live("a").apps[0].metadata);
        gated.live("a").external = vec![late];
        let mut facts = Facts { only_purging_entity: true, ..gated.into_facts() };
        let decision = reconcile(&mut facts);
        assert!(!decision.effects.iter().any(Effect::deletes));
        assert_eq!(decision.status.conditions.is_true(ConditionType::Stalled), stalls);
        assert_eq!(decision.status.plan.unwrap().entities[0].external_count, 1);
        assert_eq!(reconcile(&mut facts).effects.iter().any(Effect::deletes), !stalls);
    }
}

#[test]
fn an_app_protects_what_may_be_deleted_with_it() {
    let mut facts = app_facts("a", json!({}));
    let mut other = json!(app("a", "mail"));
    let applied = json!({ "apiVersion": "a.example/v1", "kind": "X", "name": "x", "uid": "mail" });
    other["status"] = json!({ "objects": [applied] });
    let owned = |name: &str, owner: &str| {
        object(ACK, name, json!({ "metadata": { "ownerReferences": [{ "uid": owner }] } }))
    };
    let site = facts.site_mut("a");
    site.apps.push(serde_json::from_value(other).unwrap());
    site.external = vec![
        object(ACK, "mu-wiki", json!({})),
        owned("child", "mu-wiki"),
        owned("grandchild", "composite"),
        owned("of-mail", "mail"),
        object(ACK, "unrelated", json!({})),
        object(ACK, "elsewhere", json!({ "metadata": { "namespace": "b" } })),
    ];
    let live = facts.app("a", "wiki").unwrap();
    let names = |all: Vec<&ExternalObject>| -> Vec<String> {
        all.into_iter().map(|object| object.precondition.name.clone()).collect()
    };
    assert_eq!(names(live.external()), ["mu-wiki", "child", "grandchild"]);
    assert_eq!(names(live.external_to_release(true)), ["mu-wiki", "child"]);
}

fn pausable(name: &str, extra: Value) -> ExternalObject {
    let mut live = json!({ "kind": "Cluster" });
    merge(&mut live, extra);
    object("postgresql.cnpg.io", name, live)
}

#[test]
fn a_pause_and_a_retention_mark_on_one_object_are_both_reverted() {
    let retain =
        Mechanism::Setting { path: vec!["spec".into(), "keep".into()], values: vec![json!(true)] };
    let mut both = ExternalObject { mechanisms: vec![retain], ..pausable("db", json!({})) };
    let before = canonical_form(both.value.clone());
    mark(&mut both, "r");
    let pause = both.pause("r").expect("a pause");
    apply_patch(&mut both.value, &pause.patch);
    assert!(is_retained(&both) && both.is_paused_by("r") && both.pause("r").is_none());
    assert_eq!(canonical_form(both.value.clone()), before, "a backup has neither mark");
    release(&mut both, "r");
    assert!(!both.has_record());
    assert_eq!(canonical_form(both.value), before);
}

#[test]
fn a_contested_pause_is_given_up() {
    let mut contested = pausable("db", json!({}));
    let pause_and_revert = |_: &u32| {
        let Some(edit) = contested.pause("r") else { return false };
        apply_patch(&mut contested.value, &edit.patch);
        contested.value["metadata"]["annotations"]["cnpg.io/hibernation"] = json!("off");
        true
    };
    assert_eq!((0..10).take_while(pause_and_revert).count(), 4);
}

#[test]
fn an_object_is_not_paused_if_that_would_delete_claims_or_fight_its_owner() {
    let mut facts = facts(&["a"]);
    let child = pausable("child", json!({ "metadata": { "ownerReferences": [{ "uid": "db" }] } }));
    let policy = json!({ "persistentVolumeClaimRetentionPolicy": { "whenScaled": "Delete" } });
    let mut set = crate::hold::fixtures::workload("StatefulSet", "a", "cache", policy);
    set.owners = vec!["cache".into()];
    let site = facts.site_mut("a");
    site.external = vec![pausable("db", json!({})), pausable("cache", json!({})), child];
    site.held.push(set);
    let live = crate::deletion::facts::entity::LiveEntity::Site(site);
    assert_eq!(live.pausable().iter().map(|it| &*it.key.name).collect::<Vec<_>>(), ["db"]);
    assert!(live.external().is_empty(), "they own no external data");
}
