//! Table tests for Site decisions.

use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::cluster::EntityRef;
use crate::cluster::objects::hold_record::merge;
use crate::kinds::{Site, TargetKind};
use crate::site::facts::{HookCheck, StoreLookup};

pub(in crate::site) fn site(extra: Value) -> Site {
    let mut site = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site",
        "metadata": { "name": "acme", "uid": "u1", "generation": 1, "finalizers": [names::FINALIZER] },
        "spec": { "id": "site-1", "tenant": { "name": "Acme" } }
    });
    merge(&mut site, extra);
    serde_json::from_value(site).unwrap()
}

pub(in crate::site) fn namespace(extra: Value) -> NamespaceFacts {
    let mut live = json!({ "name": "acme", "uid": "n1" });
    merge(&mut live, extra.get("metadata").cloned().unwrap_or(json!({})));
    let live = NamespaceRow::of(&serde_json::from_value(live).unwrap());
    NamespaceFacts { live: Some(live), account: Account::Ready(None), ..absent() }
}

pub(in crate::site) fn absent() -> NamespaceFacts {
    NamespaceFacts {
        name: "acme".into(),
        live: None,
        account: Account::Missing,
        deleted_owner: None,
    }
}

pub(in crate::site) fn ours() -> NamespaceFacts {
    namespace(json!({ "metadata": { "labels": { "reprieve.dev/site": "acme" } } }))
}

pub(in crate::site) fn facts(site: Site, namespace: NamespaceFacts) -> Facts {
    let own = EntityRef {
        kind: TargetKind::Site,
        name: "acme".into(),
        namespace: None,
        uid: "u1".into(),
    };
    Facts {
        site,
        namespaces: vec![namespace],
        holders: vec![own],
        terminating: vec![],
        binned: vec![],
        unprotected: None,
        scheduled: None,
        policy_exists: true,
        max_backup_age: None,
        retirement_seconds: None,
        role_exists: true,
        loss: None,
        history: None,
        store_lookup: StoreLookup::Skipped,
        hooks: HookCheck::NotDue,
        count: Count::Unchanged,
        repaired: vec![],
    }
}

pub(in crate::site) fn at(seconds: i64) -> Time {
    chrono::DateTime::from_timestamp(seconds, 0).unwrap().into()
}

pub(in crate::site) fn ready_reason(decision: &Decision) -> &str {
    &decision.status.conditions.get(ConditionType::Ready).unwrap().reason
}

#[test]
fn adds_the_finalizer_before_the_namespace_and_service_account() {
    let decision =
        decide(&facts(site(json!({ "metadata": { "finalizers": [] } })), absent()), at(0));
    assert_eq!(
        decision.effects,
        [
            Effect::AddFinalizer,
            Effect::CreateNamespace("acme".into()),
            Effect::CreateAccount("acme".into())
        ]
    );
    assert!(decision.status.conditions.is_true(ConditionType::Reconciling));
    assert!(!decision.status.conditions.is_true(ConditionType::Ready));
}

#[test]
fn a_complete_site_is_active_and_ready() {
    let decision = decide(&facts(site(json!({})), ours()), at(0));
    assert_eq!(decision.effects, []);
    assert_eq!(decision.status.state, Some(SiteState::Active));
    assert!(decision.status.conditions.is_true(ConditionType::Ready));
    assert_eq!(
        decision.status.namespaces,
        [NamespaceRef { name: "acme".into(), uid: "n1".into() }]
    );
}

#[test]
fn refuses_foreign_and_system_namespaces() {
    let cases = [
        (namespace(json!({})), "reprieve.dev/adopt=acme"),
        (
            namespace(json!({ "metadata": { "labels": { "reprieve.dev/site": "other" } } })),
            "Site other",
        ),
        (NamespaceFacts { name: "kube-system".into(), ..namespace(json!({})) }, "system namespace"),
        (NamespaceFacts { name: "default".into(), ..namespace(json!({})) }, "system namespace"),
        (
            NamespaceFacts { name: names::OPERATOR_NAMESPACE.into(), ..namespace(json!({})) },
            "system namespace",
        ),
    ];
    for (namespace, expected) in cases {
        let decision = decide(&facts(site(json!({})), namespace), at(0));
        assert_eq!(decision.effects, [], "{expected}");
        assert_eq!(ready_reason(&decision), "NamespaceNotAdoptable");
        let message = message(&decision);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn adopts_a_namespace_that_opts_in() {
    let opted_in =
        namespace(json!({ "metadata": { "annotations": { "reprieve.dev/adopt": "acme" } } }));
    let decision = decide(&facts(site(json!({})), opted_in), at(0));
    let adopt = [Effect::AdoptNamespace("acme".into()), Effect::CreateAccount("acme".into())];
    assert_eq!(decision.effects, adopt);
    let other =
        namespace(json!({ "metadata": { "annotations": { "reprieve.dev/adopt": "other" } } }));
    assert_eq!(
        ready_reason(&decide(&facts(site(json!({})), other), at(0))),
        "NamespaceNotAdoptable"
    );
}

#[test]
fn reports_a_duplicate_id_and_creates_nothing() {
    let mut facts = facts(site(json!({})), absent());
    let app = EntityRef {
        kind: TargetKind::App,
        name: "wiki".into(),
        namespace: Some("beta".into()),
        uid: "u2".into(),
    };
    facts.holders.push(app);
    let decision = decide(&facts, at(0));
    assert_eq!(decision.effects, []);
    assert_eq!(ready_reason(&decision), "DuplicateId");
    let message = message(&decision);
    assert!(message.contains("App beta/wiki"), "{message}");

    // A Site that never owned a namespace gets no finalizer, so the guard allows its deletion.
    facts.site.metadata.finalizers = None;
    assert_eq!(decide(&facts, at(0)).effects, []);
    let had = json!({ "namespaces": [{ "name": "acme", "uid": "n1" }] });
    facts.site.status = serde_json::from_value(had).unwrap();
    assert_eq!(decide(&facts, at(0)).effects, [Effect::AddFinalizer]);
}

#[test]
fn pauses_a_held_purging_restoring_or_terminating_site() {
    let deletion = |phase: &str| json!({ "status": { "deletion": { "requestRef": { "name": "r" }, "requestUid": "ru", "phase": phase } } });
    let restore = |stage: &str| {
        json!({
            "metadata": { "annotations": { "reprieve.dev/restore": "back" } },
            "status": { "restore": { "restoreRef": { "name": "back" }, "stage": stage, "objectsDone": 3, "objectsTotal": 9 } },
        })
    };
    let cases = [
        (deletion("Held"), SiteState::PendingDeletion),
        (deletion("Purging"), SiteState::Purging),
        (restore("Queued"), SiteState::Restoring),
        // The Restore has stopped, and a partly restored Site must not become active.
        (restore("Stopped"), SiteState::AwaitingRestore),
        (
            json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" } }),
            SiteState::PendingDeletion,
        ),
    ];
    for (extra, state) in cases {
        let decision = decide(&facts(site(extra), absent()), at(0));
        assert_eq!(decision.effects, [], "{state:?}");
        assert_eq!(decision.status.state, Some(state));
    }
}

#[test]
fn reports_the_progress_of_a_restore() {
    let mark = json!({ "metadata": { "annotations": { "reprieve.dev/restore": "back" } } });
    // The Restore has just created the Site and writes its status next.
    let fresh = facts(site(mark.clone()), ours());
    let decision = decide(&fresh, at(0));
    assert_eq!(decision.status, fresh.site.status.clone().unwrap_or_default());
    let ready_for = |restore: Value| {
        let mut site = site(mark.clone());
        site.status = serde_json::from_value(json!({ "restore": restore })).unwrap();
        let decision = decide(&facts(site, ours()), at(0));
        (ready_reason(&decision).to_owned(), message(&decision).to_owned())
    };
    let (reason, text) = ready_for(
        json!({ "restoreRef": { "name": "back" }, "stage": "Queued", "objectsDone": 0, "objectsTotal": 9, "place": 17, "places": 400 }),
    );
    assert_eq!(reason, "Restoring");
    assert!(["back", "17", "400"].iter().all(|fact| text.contains(fact)), "{text}");
    let (reason, text) = ready_for(
        json!({ "restoreRef": { "name": "back" }, "stage": "Stopped", "objectsDone": 3, "objectsTotal": 9, "message": "the Restore was cancelled" }),
    );
    assert_eq!(reason, "RestoreStopped");
    assert!(text.contains("3 of 9") && text.contains("the Restore was cancelled"), "{text}");
}

#[test]
fn deciding_twice_is_idempotent() {
    let first = decide(&facts(site(json!({})), ours()), at(0));
    let mut again = facts(site(json!({})), ours());
    again.site.status = Some(first.status.clone());
    let second = decide(&again, at(99));
    assert_eq!(second.status, first.status);
    assert_eq!(second.events, []);
}

pub(in crate::site) fn recorded() -> Site {
    site(json!({ "status": { "namespaces": [{ "name": "acme", "uid": "n1" }] } }))
}

pub(in crate::site) fn message(decision: &Decision) -> &str {
    &decision.status.conditions.get(ConditionType::Ready).unwrap().message
}

#[test]
fn leaves_namespace_records_to_the_restore() {
    let mut restoring = recorded();
    let mark = (names::ANNOTATION_RESTORE.to_owned(), "back".to_owned());
    restoring.metadata.annotations = Some([mark].into());
    let mut recreated = ours();
    recreated.live.as_mut().unwrap().uid = "n2".into();
    let decision = decide(&facts(restoring, recreated), at(0));
    assert_eq!(decision.effects, []);
    assert_eq!(decision.status.namespaces[0].uid, "n1");
}

#[test]
fn repairs_or_reports_a_broken_service_account() {
    let with = |account: Account| facts(recorded(), NamespaceFacts { account, ..ours() });
    let missing = decide(&with(Account::Missing), at(0));
    assert_eq!(missing.effects, [Effect::CreateAccount("acme".into())]);
    let unbound = decide(&with(Account::Unbound), at(0));
    assert_eq!(unbound.effects, [Effect::BindAccount("acme".into())]);
    let wrong = decide(&with(Account::WrongRole("Role view".into())), at(0));
    assert_eq!(ready_reason(&wrong), "AccountChanged");
    assert!(message(&wrong).contains("kubectl delete rolebinding reprieve-app -n acme"));
    let mut repaired = facts(recorded(), ours());
    repaired.repaired = vec!["RoleBinding acme/reprieve-app".into()];
    assert_eq!(decide(&repaired, at(0)).events[0].reason, Reason::AccountRestored);
    let mut no_role = facts(recorded(), ours());
    no_role.role_exists = false;
    assert_eq!(ready_reason(&decide(&no_role, at(0))), "AccountChanged");
}

#[test]
fn does_not_set_up_a_new_site_that_may_have_backups() {
    let backups = || StoreLookup::Backups {
        name: "acme".into(),
        backup: "nightly".into(),
        time: at(0),
        objects: 7,
    };
    let unclear = || StoreLookup::Unreadable("the entry is not signed".into());
    let unanswered = || StoreLookup::Unavailable("no route".into());
    let (awaiting, degraded) = (Some(SiteState::AwaitingRestore), Some(SiteState::Degraded));
    let rows = [
        (backups(), awaiting, "AwaitingRestore", false),
        (unclear(), awaiting, "AwaitingRestore", false),
        (unanswered(), degraded, "StoreUnavailable", true),
    ];
    for (known, state, reason, working) in rows {
        for finalizers in [json!([]), json!([names::FINALIZER])] {
            let has_finalizer = finalizers != json!([]);
            let mut facts =
                facts(site(json!({ "metadata": { "finalizers": finalizers } })), absent());
            facts.store_lookup = known.clone();
            let decision = decide(&facts, at(0));
            let is_done = has_finalizer || known == unanswered();
            let expected: &[Effect] = if is_done { &[] } else { &[Effect::AddFinalizer] };
            assert_eq!(decision.effects, expected, "only the finalizer is added");
            assert_eq!((decision.status.state, ready_reason(&decision)), (state, reason));
            let conditions = &decision.status.conditions;
            assert_eq!(conditions.is_true(ConditionType::Reconciling), working);
            assert!(!conditions.is_true(ConditionType::Stalled));
            assert!(decision.requeue.is_some());
            let text = &conditions.get(ConditionType::Ready).unwrap().message;
            assert!(text.contains("kubectl annotate site acme reprieve.dev/start-empty=true"));
            assert_eq!(text.contains("{\"sites\":{\"ids\":[\"site-1\"]}}"), known == backups());
        }
    }
    // The guard lets anybody delete a leftover of a purge that has no finalizer.
    for (finalizers, expected) in
        [(json!([]), vec![]), (json!([names::FINALIZER]), vec![Effect::RemoveFinalizer])]
    {
        let mut facts = facts(site(json!({ "metadata": { "finalizers": finalizers } })), absent());
        facts.store_lookup = StoreLookup::Ended { request: Some("leave".into()) };
        assert_eq!(decide(&facts, at(0)).effects, expected);
    }
    for known in [StoreLookup::NoBackups, StoreLookup::Skipped] {
        let mut facts = facts(site(json!({})), absent());
        facts.store_lookup = known;
        assert!(decide(&facts, at(0)).effects.contains(&Effect::CreateNamespace("acme".into())));
    }
}

#[test]
fn a_site_with_a_purged_id_is_not_offered_a_restore() {
    let mut facts = facts(site(json!({})), absent());
    facts.store_lookup = StoreLookup::Ended { request: Some("leaving".into()) };

    let decision = decide(&facts, at(0));
    assert_eq!(decision.status.state, Some(SiteState::AwaitingRestore));
    assert!(
        message(&decision).contains("leaving") && !message(&decision).contains("kubectl create")
    );
}

#[test]
fn warns_about_a_deleted_namespace_owner_and_stays_active() {
    let owner =
        json!([{ "apiVersion": "v1", "kind": "ClusterRole", "name": "harbour", "uid": "o" }]);
    let labels = json!({ "reprieve.dev/site": "acme" });
    let mut owned =
        namespace(json!({ "metadata": { "labels": labels, "ownerReferences": owner } }));
    let owner_exists = decide(&facts(recorded(), owned.clone()), at(0));
    assert_eq!(
        (ready_reason(&owner_exists), owner_exists.requeue),
        ("Ready", Some(WAIT_INTERVAL)),
        "the owner is polled"
    );
    owned.deleted_owner = Some("ClusterRole harbour".into());
    let gone = decide(&facts(recorded(), owned.clone()), at(0));
    assert_eq!((gone.status.state, ready_reason(&gone)), (Some(SiteState::Active), "OwnerGone"));
    assert!(gone.status.conditions.is_true(ConditionType::Ready));
    assert!(message(&gone).contains("kubectl patch namespace acme"), "{}", message(&gone));
    assert!(gone.events[0].warning);
    let mut again = recorded();
    again.status = Some(gone.status);
    assert_eq!(
        decide(&facts(again, owned), at(9)).events,
        [],
        "the event must be emitted only once"
    );
}

#[test]
fn reports_whether_hooks_are_valid() {
    use crate::hooks::RejectedHook;
    let hooks = json!({ "beforeBackup": [{ "name": "dump", "template": { "spec": {} } }] });
    let rejected = || {
        let hook = RejectedHook { hook: "beforeBackup/dump".into(), why: "no containers".into() };
        HookCheck::Rejected(vec![hook])
    };
    let with = |status: Value, check: HookCheck| {
        let site = site(json!({ "spec": { "hooks": hooks }, "status": status }));
        decide(&Facts { hooks: check, ..facts(site, ours()) }, at(0))
    };
    let condition = |decision: &Decision| {
        let conditions = &decision.status.conditions;
        conditions.get(ConditionType::HooksValid).map(|c| (c.status, c.message.clone()))
    };
    // The hooks are not validated yet, so the Site is requeued soon.
    let decision = with(json!({}), HookCheck::NotDue);
    assert_eq!((condition(&decision), decision.requeue), (None, Some(Duration::from_secs(2))));
    let decision = with(json!({}), rejected());
    let message = "spec.hooks.beforeBackup/dump: no containers".to_owned();
    assert_eq!(condition(&decision), Some((ConditionStatus::False, message)));
    assert_eq!(decision.requeue, Some(WAIT_INTERVAL));
    // The Site stays active, and the event is emitted only once.
    assert_eq!(decision.status.state, Some(SiteState::Active));
    assert_eq!(decision.events.iter().filter(|n| n.reason == Reason::InvalidHook).count(), 1);
    let again = with(json!(decision.status), rejected());
    assert_eq!(again.events, []);
    let good = with(json!(decision.status), HookCheck::Rejected(vec![]));
    assert_eq!(condition(&good).map(|(status, _)| status), Some(ConditionStatus::True));
    assert!(good.requeue > Some(WAIT_INTERVAL), "only the age of its backups is checked again");
    // The condition is removed together with the hooks.
    let site = site(json!({ "status": good.status }));
    assert_eq!(condition(&decide(&facts(site, ours()), at(0))), None, "the Site has no hooks");
}
