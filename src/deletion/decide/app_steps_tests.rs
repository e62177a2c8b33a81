//! Tests the steps that purge one App.

use serde_json::json;

use super::*;
use crate::deletion::decide::site_steps;
use crate::deletion::decide::step::Step;
use crate::deletion::facts::Facts;
use crate::deletion::tests::fixtures::{app_facts, claim, owner, terminate};

fn object(name: &str, uid: &str) -> OwnObject {
    OwnObject {
        kind: "Deployment".into(),
        path: "/apis/apps/v1/namespaces/a/deployments".into(),
        precondition: ObjectVersion {
            name: name.into(),
            uid: uid.into(),
            resource_version: "1".into(),
        },
        deleting: false,
        finalizers: vec![],
    }
}

fn app(facts: &mut Facts) -> &mut AppFacts {
    facts.apps.values_mut().next().unwrap()
}

fn step(facts: &Facts) -> Next {
    let live = facts.app("a", "wiki").unwrap();
    site_steps::next(&live.planned(), live, "r", "ru")
}

fn steps(facts: &Facts) -> Vec<Step> {
    match step(facts) {
        Next::Steps(steps) => steps,
        other => panic!("{other:?}"),
    }
}

fn purging() -> Facts {
    let mut facts = app_facts("a", json!({}));
    let app = app(&mut facts);
    let mark = mark("r", "ru", DeletionPhase::Purging);
    app.app.status.get_or_insert_default().deletion = Some(mark);
    app.objects = vec![object("web", "wu-a-web")];
    facts
}

fn terminating() -> Facts {
    let mut facts = purging();
    terminate(&mut app(&mut facts).app.metadata);
    facts
}

#[test]
fn marks_and_deletes_the_app_then_its_objects_then_its_finalizer() {
    let facts = app_facts("a", json!({}));
    assert!(matches!(steps(&facts).as_slice(), [Step::MarkApp(..)]));
    let facts = purging();
    let all = steps(&facts);
    let [first @ Step::DeleteApp(..)] = all.as_slice() else { panic!("{all:?}") };
    // The purge must not be recorded in the store while all of the App's objects exist.
    assert!(!first.is_last_of("au-a-wiki"));
    let live = facts.app("a", "wiki").unwrap();
    assert!(!live.has_started(&live.planned()));
    let mut facts = terminating();
    let live = facts.app("a", "wiki").unwrap();
    assert!(live.has_started(&live.planned()));
    let all = steps(&facts);
    let [Step::DeleteObject(object, user)] = all.as_slice() else { panic!("{all:?}") };
    assert_eq!(object.precondition.uid, "wu-a-web");
    assert_eq!(user, "system:serviceaccount:a:reprieve-app");
    app(&mut facts).objects[0].deleting = true;
    app(&mut facts).objects[0].finalizers = vec!["x/y".into()];
    let command = "kubectl patch deployments.apps web -n a --type=merge";
    assert!(matches!(step(&facts), Next::Finalizer(why) if why.to_string().contains(command)));
    app(&mut facts).objects[0].finalizers = vec!["foregroundDeletion".into()];
    assert!(matches!(step(&facts), Next::Wait(why) if why.contains("foregroundDeletion")));
    app(&mut facts).objects.clear();
    let all = steps(&facts);
    let [last @ Step::FinishApp(_, _, left)] = all.as_slice() else { panic!("{all:?}") };
    assert!(left.is_empty() && last.is_last_of("au-a-wiki"));
    assert!(!last.is_last_of("another"), "an App that is deleted with its Site");
}

#[test]
fn stalls_without_the_finalizer_or_with_unreadable_objects() {
    let mut bare = purging();
    app(&mut bare).app.metadata.finalizers = None;
    assert!(matches!(step(&bare), Next::Stalled(why) if why.contains("finalizer")));
    // A read error means that the objects are unknown, not deleted.
    for mut facts in [purging(), terminating()] {
        app(&mut facts).objects.clear();
        app(&mut facts).read_error = Some("no such kind".into());
        assert!(matches!(step(&facts), Next::Stalled(why) if why == "no such kind"));
        app(&mut facts).bypassed_guard = true;
        let live = facts.app("a", "wiki").unwrap();
        assert!(!live.has_started(&live.planned()), "the App can still be recreated");
    }
}

#[test]
fn protects_pvcs_and_volumes_before_deleting_a_stateful_set() {
    let mut facts = terminating();
    let mut data = claim("a", "data-web-0", "Retain");
    data.owners = vec![owner("wu-a-web"), owner("other")];
    facts.sites.get_mut("a").unwrap().claims = vec![data];
    app(&mut facts).objects[0].kind = "StatefulSet".into();
    let all = steps(&facts);
    let [Step::Disown(_, precondition, left)] = all.as_slice() else { panic!("{all:?}") };
    assert_eq!(
        (precondition.name.as_str(), left.as_slice()),
        ("data-web-0", &[owner("other")][..])
    );
    facts.sites.get_mut("a").unwrap().claims[0].owners = vec![];
    assert!(matches!(steps(&facts).as_slice(), [Step::DeleteObject(..)]));

    let mut facts = purging();
    let mut data = claim("a", "data-web-0", "Delete");
    data.owners = vec![owner("wu-a-web")];
    facts.sites.get_mut("a").unwrap().claims = vec![data];
    assert!(matches!(step(&facts), Next::Stalled(why) if why.contains("a/data-web-0")));
    // An unrelated PVC in the same Site does not block the App.
    facts.sites.get_mut("a").unwrap().claims = vec![claim("a", "other", "Delete")];
    assert!(matches!(steps(&facts).as_slice(), [Step::DeleteApp(..)]));
}

/// An App's objects are identified by UID, so a different object with the same name is not held.
#[test]
fn holds_only_the_apps_own_workloads() {
    let mut facts = app_facts("a", json!({}));
    let site = facts.sites.get_mut("a").unwrap();
    let mut other = site.held[0].clone();
    other.precondition.uid = "unrelated".into();
    site.held.push(other);
    let live = facts.app("a", "wiki").unwrap();
    let held: Vec<&str> = live.workloads().map(|w| w.precondition.uid.as_str()).collect();
    assert_eq!(held, ["wu-a-web"]);
}

#[test]
fn an_app_owns_the_pvcs_of_its_stateful_sets() {
    let mut facts = app_facts("a", json!({}));
    let site = facts.sites.get_mut("a").unwrap();
    site.held[0].claim_templates = vec!["data".into()];
    let names = ["data-web-0", "data-web-12", "data-web-x", "data-web-", "data-webs-0", "data"];
    site.claims = names.iter().map(|n| claim("a", n, "Delete")).collect();
    site.claims.push(claim("other", "data-web-0", "Delete"));
    let live = facts.app("a", "wiki").unwrap();
    let own: Vec<&str> = live.claims().map(|c| c.name.as_str()).collect();
    assert_eq!(own, ["a/data-web-0", "a/data-web-12"]);

    let remains = crate::kinds::PlanEntity::describe_remains(&[live.planned()]).unwrap();
    assert!(
        remains.contains("a/data-web-0, a/data-web-12") && remains.contains("backups of Site a"),
        "{remains}"
    );
}
