//! Table tests for lost namespaces.

use serde_json::json;

use super::*;
use crate::kinds::SiteState;
use crate::site::decide::decide;
use crate::site::decide::tests::{
    absent, at, facts, message, namespace, ours, ready_reason, recorded,
};
use crate::site::decision::Effect;
use crate::site::facts::Loss;

fn loss(backup: Option<&str>, store: StoreLookup) -> Option<Loss> {
    Some(Loss { backup: backup.map(str::to_owned), store, failed: None, restoring: false })
}

fn another(annotations: Value) -> NamespaceFacts {
    namespace(json!({ "metadata": { "uid": "n2", "annotations": annotations } }))
}

fn created_by_restore() -> NamespaceFacts {
    let mut created = ours();
    created.live.as_mut().unwrap().uid = "n2".into();
    created
}

fn with_start_empty() -> Site {
    let mut site = recorded();
    site.metadata.annotations =
        Some([(names::ANNOTATION_START_EMPTY.into(), "true".into())].into());
    site
}

const RESTORE: &str = r#""spec":{"source":{"backupRefs":[{"name":"b1"}]}}}' | kubectl create -f -"#;
const ADOPT: &str = "kubectl annotate namespace acme reprieve.dev/adopt=acme";
const START: &str = "kubectl annotate site acme reprieve.dev/start-empty=true";

#[test]
fn never_recreates_a_lost_namespace_automatically() {
    let terminating = namespace(
        json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z", "labels": { "reprieve.dev/site": "acme" } } }),
    );
    let rows = [
        (absent(), "NamespaceLost", "namespace acme"),
        (another(json!({})), "NamespaceLost", ADOPT),
        // The adopt annotation prepares the restore, so the Site keeps waiting for it.
        (another(json!({ "reprieve.dev/adopt": "acme" })), "NamespaceLost", "adoption"),
        (created_by_restore(), "NamespaceLost", "restored"),
        (terminating, "NamespaceTerminating", "namespace acme"),
    ];
    for (lost, reason, expected) in rows {
        let mut facts = facts(recorded(), lost);
        facts.loss = loss(Some("b1"), StoreLookup::Skipped);
        let decision = decide(&facts, at(0));
        assert_eq!(decision.effects, [], "{expected}");
        assert_eq!(decision.status.state, Some(SiteState::Degraded));
        assert_eq!(ready_reason(&decision), reason);
        for expected in [expected, RESTORE, START] {
            assert!(message(&decision).contains(expected), "{expected}: {}", message(&decision));
        }
        assert!(decision.events[0].warning);
        assert_eq!(decision.status.namespaces[0].uid, "n1", "the lost namespace stays recorded");
    }
}

#[test]
fn falls_back_to_the_store_without_a_backup_object() {
    let backups =
        StoreLookup::Backups { name: "acme".into(), backup: "b0".into(), time: at(0), objects: 3 };
    let opted_in = || another(json!({ "reprieve.dev/adopt": "acme" }));
    let unanswered = StoreLookup::Unavailable("no route".into());
    for (store, expected) in
        [(backups, r#"{"source":{"sites":{"ids":["site-1"]}}}"#), (unanswered, "no route")]
    {
        let mut facts = facts(recorded(), opted_in());
        facts.loss = loss(None, store);
        let decision = decide(&facts, at(0));
        assert_eq!((decision.effects.len(), ready_reason(&decision)), (0, "NamespaceLost"));
        assert!(message(&decision).contains(expected), "{}", message(&decision));
    }
    // Before the store lookup, the loss is not accepted.
    assert_eq!(decide(&facts(recorded(), opted_in()), at(0)).effects, []);
}

#[test]
fn adopts_a_replacement_namespace_if_no_backup_exists() {
    let decided = |namespace: NamespaceFacts| {
        let mut facts = facts(recorded(), namespace);
        facts.loss = loss(None, StoreLookup::NoBackups);
        decide(&facts, at(0))
    };
    for (lost, command) in [(absent(), START), (another(json!({})), ADOPT)] {
        let decision = decided(lost);
        assert_eq!(decision.effects, []);
        assert!(!message(&decision).contains("kubectl create"), "{}", message(&decision));
        assert!(message(&decision).ends_with(command), "{}", message(&decision));
    }
    let adopted = decided(another(json!({ "reprieve.dev/adopt": "acme" })));
    assert_eq!(adopted.effects[0], Effect::AdoptNamespace("acme".into()));
    assert_eq!(
        adopted.status.namespaces[0].uid, "n1",
        "the old record stays until the namespace is adopted"
    );
}

#[test]
fn the_start_empty_annotation_accepts_one_loss() {
    let decided = |site: Site, namespace: NamespaceFacts| {
        let mut facts = facts(site, namespace);
        facts.loss = loss(Some("b1"), StoreLookup::Skipped);
        decide(&facts, at(0))
    };
    let created = decided(with_start_empty(), absent());
    assert_eq!(created.effects[0], Effect::CreateNamespace("acme".into()));
    let opted_in = another(json!({ "reprieve.dev/adopt": "acme" }));
    let adopted = decided(with_start_empty(), opted_in);
    assert_eq!(adopted.effects[0], Effect::AdoptNamespace("acme".into()));
    let refused = decided(with_start_empty(), another(json!({})));
    assert_eq!(ready_reason(&refused), "NamespaceNotAdoptable");
    assert!(message(&refused).contains(ADOPT), "{}", message(&refused));

    let done = decided(with_start_empty(), created_by_restore());
    assert_eq!((ready_reason(&done), &*done.status.namespaces[0].uid), ("Ready", "n2"));
    assert!(done.status.started_empty);
    // An annotation that is left in place does not accept the next loss.
    let mut later = with_start_empty();
    later.status = Some(done.status);
    let lost = decided(later.clone(), absent());
    assert_eq!((lost.effects.len(), ready_reason(&lost)), (0, "NamespaceLost"));
    let again = format!("reprieve.dev/start-empty- && sleep 5 && {START}");
    assert!(message(&lost).contains(&again), "{}", message(&lost));
    later.metadata.annotations = None;
    later.status = Some(lost.status);
    assert!(
        !decided(later, absent()).status.started_empty,
        "removing the annotation allows it to be set again"
    );
}

#[test]
fn includes_the_last_restore_failure_in_the_message() {
    let message_for = |namespace: NamespaceFacts, why: &str| {
        let mut facts = facts(recorded(), namespace);
        let object = Some("v1 Namespace acme".to_owned());
        let failed = FailedRestore { name: "back".into(), object, why: why.into() };
        facts.loss = loss(Some("b1"), StoreLookup::Skipped);
        facts.loss.as_mut().unwrap().failed = Some(failed);
        message(&decide(&facts, at(0))).to_owned()
    };
    let user = names::OPERATOR_USER;
    let denied = "ValidatingAdmissionPolicy 'tree' denied request: no";
    let named = format!("{denied}: allow {user}");
    for (why, hints) in [("conflict", 0), (denied, 1), (&*named, 1)] {
        let message = message_for(absent(), why);
        let failure = format!("v1 Namespace acme: {why}");
        for expected in [" back,", &failure, RESTORE] {
            assert!(message.contains(expected), "{expected}: {message}");
        }
        assert_eq!(message.matches(user).count(), hints, "{message}");
    }
    let message = message_for(created_by_restore(), "conflict");
    assert!(message.contains("Restore back"), "{message}");
    // No command both opts a replacement in and fills it, because it may be another tenant's.
    let message = message_for(another(json!({})), "AlreadyExists");
    assert!(message.contains("release site id/") && !message.contains("&& echo"), "{message}");
}
