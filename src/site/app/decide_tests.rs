//! Table tests for App decisions.

use kube::discovery::ApiResource;
use serde_json::{Value, json};

use super::super::object::CachedObject;
use super::*;
use crate::cluster::EntityRef;
use crate::cluster::objects::discovery::Kind;
use crate::fleet::rows::NamespaceRow;
use crate::kinds::{App, Site, TargetKind};

fn kind(version: &str, kind: &str, namespaced: bool) -> (String, Kind) {
    let (group, v) = version.split_once('/').unwrap_or(("", version));
    let resource = ApiResource {
        group: group.into(),
        version: v.into(),
        api_version: version.into(),
        kind: kind.into(),
        plural: format!("{}s", kind.to_lowercase()),
    };
    (format!("{version}/{kind}"), Kind { resource, namespaced })
}

fn site() -> Site {
    serde_json::from_value(json!({
        "metadata": { "name": "acme", "uid": "s1" },
        "spec": { "id": "site-1", "tenant": { "name": "Acme" } }
    }))
    .unwrap()
}

pub(in crate::site::app) fn facts(manifests: Value) -> Facts {
    let app: App = serde_json::from_value(json!({
        "metadata": { "name": "wiki", "namespace": "acme", "uid": "a1", "finalizers": [names::FINALIZER] },
        "spec": { "id": "app-1", "product": "wiki", "manifests": manifests }
    }))
    .unwrap();
    let own = EntityRef {
        kind: TargetKind::App,
        name: "wiki".into(),
        namespace: Some("acme".into()),
        uid: "a1".into(),
    };
    let kinds = [
        kind("v1", "ConfigMap", true),
        kind("v1", "Namespace", false),
        kind("apps/v1", "Deployment", true),
    ];
    let namespace = json!({ "uid": "n1", "labels": { "reprieve.dev/site": "acme" } });
    let namespace = NamespaceRow::of(&serde_json::from_value(namespace).unwrap());
    Facts {
        app,
        namespace: Some(namespace),
        site: Some(site()),
        awaiting: None,
        bin_owners: Default::default(),
        bin_claims: Default::default(),
        holders: vec![own],
        account: Account::Ready(None),
        custom_account_exists: None,
        kinds: kinds.into(),
        synced_kinds: ["v1/ConfigMap".to_owned()].into(),
        seen: Default::default(),
        contested: Default::default(),
    }
}

pub(in crate::site::app) fn config(name: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name } })
}

fn steps(facts: &Facts) -> Steps {
    match plan(facts) {
        Plan::Apply(steps) => steps,
        other => panic!("expected Plan::Apply: {other:?}"),
    }
}

fn refusal(facts: &Facts) -> (Reason, String) {
    match plan(facts) {
        Plan::Refuse { reason, message } => (reason, message),
        other => panic!("expected Plan::Refuse: {other:?}"),
    }
}

#[test]
fn applies_manifests_with_the_app_label_and_namespace() {
    let steps = steps(&facts(json!([config("a")])));
    assert!(!steps.add_finalizer);
    let (object, todo) = &steps.steps[0];
    assert_eq!(object.object["metadata"]["namespace"], "acme");
    assert_eq!(object.object["metadata"]["labels"][names::LABEL_APP], "wiki");
    assert_eq!(*todo, ObjectAction::Create { existed: false });
}

#[test]
fn reports_invalid_manifests_by_index_and_applies_the_rest() {
    let mut elsewhere = config("b");
    elsewhere["metadata"]["namespace"] = json!("kube-system");
    let cases = [
        (json!({ "kind": "ConfigMap", "metadata": { "name": "b" } }), "apiVersion"),
        (json!({ "apiVersion": "v1", "metadata": { "name": "b" } }), "kind"),
        (json!({ "apiVersion": "v1", "kind": "ConfigMap" }), "metadata.name"),
        (
            json!({ "apiVersion": "v1", "kind": "Cofnigmap", "metadata": { "name": "b" } }),
            "Cofnigmap",
        ),
        (
            json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "b" } }),
            "cluster-scoped",
        ),
        (
            json!({ "apiVersion": "reprieve.dev/v1alpha1", "kind": "App", "metadata": { "name": "b" } }),
            "reprieve.dev",
        ),
        (elsewhere, "kube-system"),
        (config("a"), "duplicate"),
        (
            json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "b", "labels": "x" } }),
            "metadata.labels",
        ),
    ];
    let mut manifests = vec![config("a")];
    manifests.extend(cases.iter().map(|(bad, _)| bad.clone()));
    let steps = steps(&facts(json!(manifests)));
    assert_eq!(steps.steps.len(), 1, "only the valid manifest is applied");
    assert_eq!(steps.failures.len(), cases.len());
    for (index, (failure, (_, expected))) in steps.failures.iter().zip(cases).enumerate() {
        assert_eq!(failure.index, index as i64 + 1);
        assert_eq!(failure.reason, "InvalidManifest");
        assert!(failure.message.contains(expected), "{failure:?}");
    }
}

#[test]
fn refuses_an_app_without_a_valid_site_id_namespace_or_service_account() {
    let mut outside = facts(json!([config("a")]));
    outside.site = None;
    let (reason, message) = refusal(&outside);
    assert_eq!(reason, Reason::NoSite);
    assert!(message.contains("spec.namespaces [acme]"), "{message}");

    let mut twice = facts(json!([config("a")]));
    for (name, uid) in [("beta", "s2"), ("gamma", "s3")] {
        twice.holders.push(EntityRef {
            kind: TargetKind::Site,
            name: name.into(),
            namespace: None,
            uid: uid.into(),
        });
    }
    let (reason, message) = refusal(&twice);
    assert_eq!(reason, Reason::DuplicateId);
    assert!(message.contains("Site beta, Site gamma"), "{message}");

    let mut lost = facts(json!([config("a")]));
    let status = json!({ "namespaces": [{ "name": "acme", "uid": "n0" }] });
    lost.site.as_mut().unwrap().status = serde_json::from_value(status).unwrap();
    assert_eq!(refusal(&lost).0, Reason::NamespaceLost);

    let mut terminating = facts(json!([config("a")]));
    terminating.namespace.as_mut().unwrap().terminating = true;
    assert_eq!(refusal(&terminating).0, Reason::NamespaceTerminating);

    let mut account = facts(json!([config("a")]));
    account.custom_account_exists = Some(false);
    assert_eq!(refusal(&account).0, Reason::AccountMissing);
}

#[test]
fn pauses_an_app_of_a_held_site() {
    let mut held = facts(json!([config("a")]));
    held.site.as_mut().unwrap().status = serde_json::from_value(json!({
        "deletion": { "requestRef": { "name": "r" }, "requestUid": "ru", "phase": "Held" }
    }))
    .unwrap();
    let plan = plan(&held);
    assert!(matches!(plan, Plan::Pause { state: AppState::PendingDeletion, .. }), "{plan:?}");
    assert!(!plan.writes());
}

/// An App that has applied its only object, with the cached state of that object.
fn applied() -> Facts {
    let mut facts = facts(json!([config("a")]));
    let digest = steps(&facts).steps[0].0.digest.clone();
    let record = AppliedObject {
        api_version: "v1".into(),
        kind: "ConfigMap".into(),
        name: "a".into(),
        uid: "u1".into(),
        manifest: Some(digest),
        fields: Some("f1".into()),
        ..Default::default()
    };
    let status = crate::kinds::AppStatus { objects: vec![record], ..Default::default() };
    facts.app.status = Some(status);
    let seen = CachedObject {
        app: "wiki".into(),
        uid: "u1".into(),
        version: 1,
        fields: "f1".into(),
        waiting_for: None,
        deleting: false,
    };
    facts.seen.insert(key(), seen);
    facts
}

fn key() -> (String, String) {
    ("v1/ConfigMap".to_owned(), "a".to_owned())
}

#[test]
fn writes_nothing_for_unchanged_objects() {
    let facts = applied();
    assert!(matches!(&steps(&facts).steps[0].1, ObjectAction::Keep(_)));
    assert!(!plan(&facts).writes());
}

#[test]
fn reapplies_changed_deleted_and_replaced_objects() {
    let todo = |change: &dyn Fn(&mut Facts)| {
        let mut facts = applied();
        change(&mut facts);
        steps(&facts).steps.remove(0).1
    };
    let seen =
        |f: &mut Facts, change: &dyn Fn(&mut CachedObject)| change(f.seen.get_mut(&key()).unwrap());
    let changed = todo(&|f| seen(f, &|s| s.fields = "f2".into()));
    assert!(matches!(changed, ObjectAction::Apply { drifted: true, .. }), "{changed:?}");
    let gone = todo(&|f| f.seen.clear());
    assert_eq!(gone, ObjectAction::Create { existed: true });
    let replaced = todo(&|f| seen(f, &|s| s.uid = "u2".into()));
    assert!(matches!(replaced, ObjectAction::Apply { drifted: false, .. }), "{replaced:?}");
    let terminating = todo(&|f| seen(f, &|s| s.deleting = true));
    assert!(matches!(terminating, ObjectAction::Wait(_)), "{terminating:?}");
    let spec = todo(&|f| f.app.spec.manifests[0]["data"] = json!({ "a": "b" }));
    assert!(matches!(spec, ObjectAction::Apply { drifted: false, .. }), "{spec:?}");
    let contested = todo(&|f| {
        seen(f, &|s| s.fields = "f2".into());
        let until = chrono::DateTime::from_timestamp(99, 0).unwrap().into();
        f.contested.insert(key(), (until, "data by x".into()));
    });
    assert!(matches!(contested, ObjectAction::BackOff { .. }), "{contested:?}");
    // A missing object means nothing until the watch has synced.
    let unknown = todo(&|f| {
        f.synced_kinds.clear();
        f.seen.clear();
    });
    assert!(matches!(unknown, ObjectAction::Keep(_)), "{unknown:?}");
    // An unrecorded object with the App's label needs an ownership check.
    let labelled = todo(&|f| f.app.status = None);
    assert!(matches!(labelled, ObjectAction::Apply { record: None, .. }), "{labelled:?}");
}

#[test]
fn lists_a_removed_object_as_an_orphan_while_it_exists() {
    let mut facts = applied();
    facts.app.spec.manifests = vec![config("b")];
    let orphans = steps(&facts).orphans;
    assert_eq!(orphans.len(), 1);
    assert!(orphans[0].orphaned);
    // An invalid manifest does not orphan its object.
    let mut bad = applied();
    bad.app.spec.manifests[0]["metadata"]["namespace"] = json!("elsewhere");
    assert_eq!(steps(&bad).orphans, []);
    // The object was deleted, or its label was removed.
    facts.seen.clear();
    assert_eq!(steps(&facts).orphans, []);
    facts.synced_kinds.clear();
    assert_eq!(steps(&facts).orphans.len(), 1, "the watch has not synced");
}
