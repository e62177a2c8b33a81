//! Table tests for gate 1, which resolves a request to its entities.

use kube::ResourceExt;
use serde_json::json;

use super::*;
use crate::cluster::objects::disks::snapshots::ClaimSnapshot;
use crate::deletion::facts::api_backends::webhook_backends;
use crate::deletion::facts::finalizers::WithFinalizers;
use crate::deletion::tests::fixtures::*;
use crate::hold::workload::{Claim, Disk};
use crate::kinds::{
    ConditionType, Conditions, DeletionRequestStatus, Protection, RequestState, names,
};

fn refused_for(facts: &Facts) -> Refused {
    scope(facts).expect_err("not refused")
}

fn app_holder(id: &str) -> (String, Vec<EntityRef>) {
    let holder = EntityRef {
        kind: TargetKind::App,
        name: "wiki".to_owned(),
        namespace: Some("acme".to_owned()),
        uid: "au".to_owned(),
    };
    (id.to_owned(), vec![holder])
}

#[test]
fn plans_entities_in_name_order() {
    let facts = facts(&["b", "a"]);
    let scope = scope(&facts).unwrap();
    let names: Vec<&str> = scope.entities.iter().map(|e| e.name.as_str()).collect();
    assert_eq!(names, ["a", "b"]);
    assert_eq!(scope.entities[0].uid, "su-a");
    assert_eq!(scope.entities[0].apps[0].uid, "au-a-wiki");
    assert_eq!(scope.entities[0].namespaces[0].uid, "nu-a");
    assert_eq!(totals(&scope.entities).namespaces, 2);
}

#[test]
fn refuses_an_empty_id_list() {
    let facts = request_for(TargetKind::Site, &[""; 0], json!({}));
    assert_eq!(refused_for(&facts).reason, Reason::UnknownId);
}

/// Each row changes a request for the Sites `a` and `b`, and gives the expected refusal.
#[test]
fn one_bad_id_refuses_the_whole_request() {
    type Change = fn(&mut Facts);
    let table: &[(&str, Change, Reason)] = &[
        ("unknown", |f| drop(f.holders.remove("site-b")), Reason::UnknownId),
        ("deleted during planning", |f| drop(f.sites.remove("b")), Reason::UnknownId),
        (
            "replaced by a Site with the same name",
            |f| f.site_mut("b").site.metadata.uid = Some("later".into()),
            Reason::UnknownId,
        ),
        ("ID of an App", |f| f.holders.extend([app_holder("site-b")]), Reason::EntityTypeMismatch),
        (
            "ID of a Site and an App",
            |f| f.holders.get_mut("site-b").unwrap().extend(app_holder("").1),
            Reason::AmbiguousId,
        ),
        (
            "ID of two Sites",
            |f| {
                let twin = f.holders["site-a"][0].clone();
                f.holders.get_mut("site-b").unwrap().push(twin);
            },
            Reason::AmbiguousId,
        ),
        (
            "in an older request",
            |f| f.others = vec![other("o", at(-1), TargetKind::Site, &["site-b"])],
            Reason::InOtherRequest,
        ),
        (
            "its App in an older request",
            |f| f.others = vec![other("o", at(-1), TargetKind::App, &["app-b-wiki"])],
            Reason::InOtherRequest,
        ),
        (
            "no such policy",
            |f| f.site_mut("b").site.spec.policy_ref.name = "strict".into(),
            Reason::PolicyNotFound,
        ),
        ("held", |f| hold(f.site_mut("b"), "other", "Held"), Reason::EntityNotActive),
        (
            "being restored",
            |f| {
                let site = &mut f.site_mut("b").site;
                site.annotations_mut().insert(names::ANNOTATION_RESTORE.into(), "x".into());
            },
            Reason::EntityNotActive,
        ),
        (
            "being deleted",
            |f| terminate(&mut f.site_mut("b").site.metadata),
            Reason::EntityNotActive,
        ),
        (
            "lists a system namespace",
            |f| {
                let site = f.site_mut("b");
                site.site.spec.namespaces = Some(vec!["b".into(), "kube-system".into()]);
                let mut system = namespace("", "kube-system");
                system.labels_mut().clear();
                site.namespaces.push(system);
            },
            Reason::EntityNotActive,
        ),
        (
            "lists another Site's namespace",
            |f| {
                let site = f.site_mut("b");
                site.site.spec.namespaces = Some(vec!["b".into(), "a".into()]);
                site.namespaces.push(namespace("a", "a"));
            },
            Reason::EntityNotActive,
        ),
        (
            "has an unlisted namespace",
            |f| f.site_mut("b").namespaces.push(namespace("b", "b-old")),
            Reason::EntityNotActive,
        ),
        ("lacks a namespace", |f| f.site_mut("b").namespaces.clear(), Reason::EntityNotActive),
    ];
    for (what, change, expected) in table {
        let mut facts = facts(&["a", "b"]);
        change(&mut facts);
        let refused = refused_for(&facts);
        assert_eq!(refused.reason, *expected, "{what}: {}", refused.message);
        assert_eq!(refused.refusals.len(), 1, "{what}");
        assert_eq!(refused.refusals[0].id, "site-b", "{what}");
        assert_eq!(refused.counts.len(), 1, "{what}");
        assert!(refused.message.contains("1 of 2"), "{what}: {}", refused.message);

        let decision = step(&mut facts, at(0));
        assert_eq!(state(&decision), RequestState::Refused, "{what}");
        assert_eq!(decision.effects, [], "{what}");
        assert_eq!(decision.status.plan.unwrap().entities, [], "{what}");
    }
}

#[test]
fn an_app_is_planned_with_its_site_and_its_objects() {
    let facts = app_facts("a", json!({}));
    let scope = scope(&facts).unwrap();
    let [entity] = scope.entities.as_slice() else { panic!("{:?}", scope.entities) };
    assert_eq!((entity.kind, entity.uid.as_str()), (TargetKind::App, "au-a-wiki"));
    assert_eq!(entity.site.as_ref().unwrap().uid, "su-a");
    assert_eq!(entity.namespaces[0].uid, "nu-a");
    let applied = entity.applied.as_ref().unwrap();
    // An orphaned object is not deleted, so the digest excludes it.
    let lines = "apps/v1 Deployment web wu-a-web\nv1 ConfigMap wiki mu-wiki\n";
    assert_eq!(applied.count, 2);
    assert!(entity.bytes > 0, "the size of its manifests");
    assert_eq!(applied.digest, crate::cluster::objects::digest::digest_of(lines.as_bytes()));
    assert_eq!(scope.policy.name, "default");
}

/// Each row changes a request for the App `wiki` of Site `a`, and gives the expected refusal.
#[test]
fn refuses_apps_that_cannot_be_deleted() {
    type Change = fn(&mut Facts);
    let key = || ("a".to_owned(), "wiki".to_owned());
    let table: &[(&str, Change, Reason)] = &[
        ("deleted during planning", |f| f.apps.clear(), Reason::UnknownId),
        ("its Site is missing", |f| f.sites.clear(), Reason::EntityNotActive),
        (
            "its Site in an older request",
            |f| f.others = vec![other("o", at(-1), TargetKind::Site, &["site-a"])],
            Reason::InOtherRequest,
        ),
        (
            "in an older request",
            |f| f.others = vec![other("o", at(-1), TargetKind::App, &["app-a-wiki"])],
            Reason::InOtherRequest,
        ),
        ("its Site is held", |f| hold(f.site_mut("a"), "other", "Held"), Reason::EntityNotActive),
        ("its policy is missing", |f| f.policies.clear(), Reason::PolicyNotFound),
    ];
    for (what, change, expected) in table {
        let mut facts = app_facts("a", json!({}));
        change(&mut facts);
        assert_eq!(refused_for(&facts).reason, *expected, "{what}");
    }
    for (field, value) in [
        ("/metadata/deletionTimestamp", json!(at(0))),
        ("/metadata/annotations", json!({ (names::ANNOTATION_RECREATE): "u" })),
        (
            "/status/deletion",
            json!({ "requestRef": { "name": "o" }, "requestUid": "o", "phase": "Held" }),
        ),
    ] {
        let mut facts = app_facts("a", json!({}));
        let app = &mut facts.apps.get_mut(&key()).unwrap().app;
        let mut value_of = json!(app);
        let (parent, last) = field.rsplit_once('/').unwrap();
        value_of.pointer_mut(parent).unwrap()[last] = value;
        *app = serde_json::from_value(value_of).unwrap();
        assert_eq!(refused_for(&facts).reason, Reason::EntityNotActive, "{field}");
    }
}

#[test]
fn rejects_ids_of_the_wrong_kind() {
    let mut facts = request_for(TargetKind::App, &["site-a", "app-1"], json!({}));
    add(&mut facts, site("a"));
    facts.holders.extend([app_holder("app-1")]);
    let refused = refused_for(&facts);
    assert_eq!(refused.reason, Reason::EntityTypeMismatch);
    for fact in ["\"site-a\"", "Site a", "App"] {
        assert!(refused.refusals[0].message.contains(fact), "{refused:?}");
    }
    assert!(refused.message.contains(&refused.refusals[0].message), "{refused:?}");
    let reasons: Vec<&str> = refused.refusals.iter().map(|r| r.reason.as_str()).collect();
    assert_eq!(reasons, ["EntityTypeMismatch", "UnknownId"]);
}

#[test]
fn lists_volumes_and_workloads_and_requires_an_override_for_unprotected_pvcs() {
    let mut facts = facts(&["a"]);
    let site = facts.sites.get_mut("a").unwrap();
    let lost = Claim { disk: Disk::Lost, ..claim("a", "z", "Delete") };
    let unbound = Claim { disk: Disk::Unbound, ..lost.clone() };
    let of = |name: &str, snapshot| Claim { name: name.into(), snapshot, ..lost.clone() };
    let ready = ClaimSnapshot::Ready { name: "s".into(), kept: false };
    let taken = of("a/taken", ready.clone());
    let late = of("a/late", ClaimSnapshot::NotReady("never".into()));
    // The volume is preferred to a snapshot, because it has the latest data.
    site.claims[0].snapshot = ready;
    site.claims.extend([Claim { name: "a/new".into(), ..unbound }, taken, late, lost]);
    let mut going = claim("a", "going", "Retain");
    if let Disk::Volume(volume) = &mut going.disk {
        volume.value["metadata"]["deletionTimestamp"] = json!("2026-11-22T17:00:00Z");
    }
    site.claims.push(going);
    site.held[0].scratch = true;
    site.held.push(workload("DaemonSet", "a", "agent", json!({})));
    let entity = scope(&facts).unwrap().entities.remove(0);
    let disks: Vec<(&str, Protection)> =
        entity.disks.iter().map(|d| (d.claim.as_str(), d.protection)).collect();
    // An unbound PVC has no data to lose.
    assert_eq!(
        disks,
        [
            ("a/going", Protection::None),
            ("a/late", Protection::None),
            ("a/z", Protection::None),
            ("a/data", Protection::RetainedDisk),
            ("a/taken", Protection::Snapshot),
        ]
    );
    let snapshots: Vec<_> = entity.disks.iter().map(|d| d.snapshot.as_deref()).collect();
    assert_eq!(snapshots, [None, None, None, None, Some("s")]);
    assert_eq!((entity.claims, entity.unprotected), (6, 3));
    assert_eq!(entity.runs_on, ["DaemonSet/a/agent"]);
    assert_eq!(entity.scratch, ["Deployment/a/web"]);

    let decision = step(&mut facts.clone(), at(0));
    assert_eq!(state(&decision), RequestState::Refused);
    assert_eq!(reason(&decision.status, ConditionType::WithinBlastRadius), "OverrideRequired");
    let within = decision.status.conditions.iter().find(|c| c.type_ == "WithinBlastRadius");
    let message = &within.unwrap().message;
    assert!(message.contains("a/late") && message.contains("snapshot never"));
    facts.request.spec.r#override = Some(crate::kinds::Override { justification: "known".into() });
    let decision = step(&mut facts, at(0));
    assert_eq!(state(&decision), RequestState::AwaitingApproval);
    assert_eq!(decision.status.approvals_required, Some(3));
}

#[test]
fn requires_an_override_for_cluster_webhooks_and_lists_finalizers() {
    let mut facts = facts(&["a"]);
    let configuration = json!({ "metadata": { "name": "check" }, "webhooks": [{
        "clientConfig": { "service": { "namespace": "a", "name": "check" } },
        "rules": [{ "apiGroups": [""], "operations": ["CREATE"], "resources": ["pods"] }],
    }] });
    let meta = json!({ "name": "orders", "namespace": "a", "uid": "o", "finalizers": ["x/y"] });
    let meta = serde_json::from_value(meta).unwrap();
    let site = facts.site_mut("a");
    site.with_finalizers =
        WithFinalizers::of("KafkaTopic", "kafkatopics.x".into(), &meta).into_iter().collect();
    let open = step(&mut facts.clone(), at(0)).status;
    facts.site_mut("a").api_backends =
        webhook_backends("ValidatingWebhookConfiguration", &configuration);
    let describe = |status: &DeletionRequestStatus, type_| {
        let condition = status.conditions.get(type_).unwrap();
        format!("{}: {}", condition.reason, condition.message)
    };

    let refused = step(&mut facts.clone(), at(0));
    assert_eq!(state(&refused), RequestState::Refused);
    let within = describe(&refused.status, ConditionType::WithinBlastRadius);
    for expected in
        ["OverrideRequired: Site a", "CREATE pods (ValidatingWebhookConfiguration/check)"]
    {
        assert!(within.contains(expected), "{within}");
    }
    // A request that predates the webhook is not refused.
    let mut later = facts.clone();
    later.request.status = Some(open);
    assert_eq!(state(&step(&mut later, at(1))), RequestState::AwaitingApproval);

    facts.request.spec.r#override = Some(crate::kinds::Override { justification: "moved".into() });
    let decision = step(&mut facts, at(0));
    assert_eq!(state(&decision), RequestState::AwaitingApproval);
    let plan = decision.status.plan.as_ref().unwrap();
    assert_eq!(plan.entities[0].finalizers, ["KafkaTopic/a/orders: x/y"]);
    assert_eq!(plan.entities[0].serves[0].requests, "CREATE pods");
    let approved = describe(&decision.status, ConditionType::Approved);
    let warnings: Vec<&str> = decision.events[1..3].iter().map(|n| n.note.as_str()).collect();
    for (warning, expected) in warnings.iter().zip(["CREATE pods", "(KafkaTopic/a/orders"]) {
        assert!(warning.contains(expected) && approved.contains(warning), "{warning}: {approved}");
    }
}

/// Users copy the name column of a list by mistake, and spreadsheets reformat long numbers.
#[test]
fn gives_hints_for_unknown_ids() {
    let mut facts = request_for(TargetKind::Site, &["north", "9.91214E+15", "E+1"], json!({}));
    facts.names_for_ids.insert("north".into(), "9912140633506421".into());
    let refusals = refused_for(&facts).refusals;
    let messages: Vec<&str> = refusals.iter().map(|r| r.message.as_str()).collect();
    assert!(messages[0].contains("spreadsheet"), "{messages:?}");
    assert!(messages[1].ends_with("\"E+1\""), "{messages:?}");
    assert!(messages[2].ends_with("\"9912140633506421\""), "{messages:?}");
}

#[test]
fn reports_a_kind_mismatch_before_other_reasons() {
    let mut facts = facts(&["a", "b", "z"]);
    facts.holders.remove("site-a");
    facts.holders.get_mut("site-b").unwrap().extend(app_holder("").1);
    facts.holders.extend([app_holder("site-z")]);
    let refused = refused_for(&facts);
    assert_eq!(refused.reason, Reason::EntityTypeMismatch);
    assert_eq!(refused.refusals[0].id, "site-z");
    assert!(refused.message.contains("App acme/wiki"), "{}", refused.message);
}

#[test]
fn the_older_request_wins_then_the_smaller_uid() {
    let mine = ["site-a"];
    let table = [
        (other("older", at(-1), TargetKind::Site, &mine), true),
        (other("younger", at(1), TargetKind::Site, &mine), false),
        // These were created in the same second. The request's own UID is `ru`.
        (OpenRequest { uid: "ra".into(), ..other("o", at(0), TargetKind::Site, &mine) }, true),
        (OpenRequest { uid: "rz".into(), ..other("o", at(0), TargetKind::Site, &mine) }, false),
        (other("older", at(-1), TargetKind::Site, &["site-b"]), false),
        (other("older", at(-1), TargetKind::App, &["site-a"]), false),
        (other("older", at(-1), TargetKind::App, &["app-b-wiki"]), false),
        (other("younger", at(1), TargetKind::App, &["app-a-wiki"]), false),
    ];
    for (other, refused) in table {
        let mut facts = facts(&["a"]);
        facts.others = vec![OpenRequest { has_plan: false, ..other.clone() }];
        assert_eq!(scope(&facts).is_err(), refused, "{other:?}");
    }
}

#[test]
fn refuses_entities_under_different_policies() {
    let mut facts = facts(&["a", "b"]);
    let strict = PolicyFacts { name: "strict".into(), uid: None, spec: production() };
    facts.policies.insert("strict".into(), strict);
    facts.sites.get_mut("b").unwrap().site.spec.policy_ref.name = "strict".into();
    let refused = refused_for(&facts);
    assert_eq!(refused.reason, Reason::SeveralPolicies);
    assert!(refused.message.contains("default, strict"), "{}", refused.message);
    assert!(refused.message.contains("split"), "{}", refused.message);
}

/// Reproduces the April 2022 outage, in which a request had hundreds of IDs of the wrong kind.
#[test]
fn counts_all_refused_ids_and_lists_twenty() {
    let ids: Vec<String> = (0..400).map(|i| format!("id-{i:03}")).collect();
    let mut facts = request_for(TargetKind::Site, &ids, json!({}));
    for id in &ids[..390] {
        facts.holders.extend([app_holder(id)]);
    }
    let refused = refused_for(&facts);
    assert_eq!(refused.refusals.len(), 20);
    assert!(refused.refusals.iter().all(|r| r.reason == "EntityTypeMismatch"));
    assert_eq!(refused.refusals[0].id, "id-000");
    let mut counts: Vec<(&str, i64)> =
        refused.counts.iter().map(|c| (c.reason.as_str(), c.count)).collect();
    counts.sort_unstable();
    assert_eq!(counts, [("EntityTypeMismatch", 390), ("UnknownId", 10)]);
    assert!(refused.message.contains("400 of 400"), "{}", refused.message);
}

#[test]
fn matches_ids_exactly() {
    for id in [
        "",
        " ",
        "site-a ",
        " site-a",
        "SITE-A",
        "site-\u{430}",
        "*",
        "site-*",
        "%",
        "site-a,site-b",
    ] {
        let mut facts = facts(&["a"]);
        facts.request.spec.target.ids = vec![id.to_owned()];
        assert_eq!(refused_for(&facts).reason, Reason::UnknownId, "{id:?}");
    }
}
