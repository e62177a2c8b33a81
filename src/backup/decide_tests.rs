//! Tests for Backup decisions.

use super::*;
use crate::kinds::{ChangedObjects, ReadVersions};
use crate::store::fixtures::catalogued;
use serde_json::{Value, json};

pub fn now() -> Time {
    serde_json::from_value(json!("2026-11-22T17:00:00Z")).unwrap()
}

pub fn facts(site_ref: Value, site: Option<Value>) -> Facts {
    let backup = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup",
        "metadata": {"name": "b", "uid": "bu"}, "spec": {"siteRef": site_ref},
    });
    Facts {
        backup: serde_json::from_value(backup).unwrap(),
        site_object: json!(site).into(),
        site: site.map(|site| serde_json::from_value(site).unwrap()),
        takes_snapshots: false,
        stores_data: false,
        saves_changes: false,
        keep_backups: Default::default(),
        has_earlier_backup: false,
        owned: vec!["acme".to_owned()],
        held_apps: vec![],
        last: None,
        attempt: "0f".to_owned(),
        api_time: Some(now()),
        saved_status: None,
        keeps_base: false,
    }
}

pub fn site(metadata: Value, status: Value) -> Value {
    let mut all = json!({"name": "acme", "uid": "su"});
    all.as_object_mut().unwrap().extend(metadata.as_object().unwrap().clone());
    json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site", "metadata": all,
        "spec": {"id": "site-1", "tenant": {"name": "Acme"}}, "status": status,
    })
}

fn reported(step: Step) -> Decision {
    match step {
        Step::Report(decision) => decision,
        Step::BackUp(job) => panic!("{job:?}"),
    }
}

#[test]
fn refuses_a_missing_replaced_or_purging_site() {
    let plain = || Some(site(json!({}), json!({})));
    let purging =
        json!({"deletion": {"requestRef": {"name": "r"}, "requestUid": "u", "phase": "Purging"}});
    let rows = [
        (facts(json!({"name": "acme"}), None), Reason::SiteNotFound),
        (facts(json!({"name": "acme", "uid": "other"}), plain()), Reason::SiteNotFound),
        (facts(json!({"name": "acme", "id": "other"}), plain()), Reason::SiteNotFound),
        (facts(json!({"name": "acme"}), Some(site(json!({}), purging))), Reason::EntityNotActive),
    ];
    for (facts, reason) in rows {
        let decision = reported(decide(&facts, now()));
        let succeeded = decision.status.conditions.get(ConditionType::Succeeded).unwrap();
        assert_eq!(succeeded.reason, reason.as_str());
        assert!(decision.status.conditions.is_true(ConditionType::Stalled));
        assert_eq!(decision.next, Next::Done);
    }
}

#[test]
fn waits_while_the_site_is_being_restored() {
    let site = site(json!({"annotations": {"reprieve.dev/restore": "r"}}), json!({}));
    let decision = reported(decide(&facts(json!({"name": "acme"}), Some(site)), now()));
    assert_eq!(decision.next, Next::Wait(POLL_INTERVALS.0));
    assert!(!decision.status.conditions.is_true(ConditionType::Stalled));
}

#[test]
fn pauses_while_the_clocks_disagree() {
    let mut facts = facts(json!({"name": "acme"}), Some(site(json!({}), json!({}))));
    for years in [10, -10] {
        let jumped = now().plus_seconds(years * 365 * 86_400);
        // Either clock may be the wrong one.
        for (own, api_server) in [(jumped, now()), (now(), jumped)] {
            facts.api_time = Some(api_server);
            let decision = reported(decide(&facts, own));
            let condition = decision.status.conditions.get(ConditionType::Succeeded).unwrap();
            assert_eq!(condition.reason, "ClocksDisagree");
            assert_eq!(
                (decision.next, decision.events.len()),
                (Next::Wait(CLOCK_POLL_INTERVAL), 1)
            );
            assert!(!decision.status.conditions.is_true(ConditionType::Stalled));
        }
    }
    facts.api_time = Some(now());
    assert!(matches!(decide(&facts, now().plus_seconds(50)), Step::BackUp(_)));
}

#[test]
fn detects_a_recreated_namespace() {
    let with_uid = |uid: &str| NamespaceRef { name: "acme".into(), uid: uid.into() };
    assert_eq!(replaced_namespace(&[with_uid("a")], &[with_uid("a")]), None);
    assert_eq!(replaced_namespace(&[], &[with_uid("a")]), None);
    assert!(
        replaced_namespace(&[with_uid("a")], &[with_uid("b")]).unwrap().contains("namespace acme")
    );
}

#[test]
fn reuses_an_archive_for_a_week_unless_it_expires_soon() {
    let day = 86_400;
    let entry = |keep: Option<i64>| {
        let site = Identity { name: "acme".into(), uid: "su".into(), id: "site-1".into() };
        let keep_until_time = keep.map(|days| now().plus_seconds(days * day));
        CatalogueEntry { keep_until_time, ..catalogued(site, "b", now(), "sites/site-1/b") }
    };
    let reusable = |keep, by_site, days: i64| {
        may_reuse_archive(&entry(keep), now(), by_site, now().plus_seconds(days * day))
    };
    assert!(reusable(None, None, 6) && !reusable(None, None, 7));
    assert!(
        reusable(Some(4), None, 2) && !reusable(Some(4), None, 3),
        "the archive may expire within a day"
    );
    assert!(reusable(Some(4), Some(9 * day), 6), "the Site's retention is longer");
}

#[test]
fn retries_until_verified_and_never_runs_again() {
    let mut facts = facts(
        json!({"name": "acme", "uid": "su", "id": "site-1"}),
        Some(site(json!({}), json!({}))),
    );
    let Step::BackUp(job) = decide(&facts, now()) else { panic!("expected a backup job") };
    let time = job.header.time.utc().format("%Y%m%dt%H%M%Sz");
    assert_eq!(job.entry.location, format!("sites/site-1/b.bu.{time}-822b33ad-0f.jsonl.zst"));
    let result = BackupResult {
        content: None,
        loss: None,
        held: vec![],
        location: job.entry.location,
        digest: "sha256:00".into(),
        objects: 3,
        bytes: 9,
        same_as: None,
        volumes: vec![],
        stored_volumes: vec![],
        lost_volumes: vec![],
        saved_separately: vec![],
        versions: ReadVersions::default(),
        changed: ChangedObjects::default(),
        signed_by: Some("ed25519:00".into()),
        recipients: 0,
    };

    let failed = Outcome::Failed(Reason::StoreUnavailable, "no".into());
    let decision = report(&facts, &failed, now());
    assert_eq!(decision.next, Next::Retry("no".into()));
    facts.backup.status = Some(decision.status);
    assert!(matches!(decide(&facts, now()), Step::BackUp(_)));

    let decision =
        report(&facts, &Outcome::NotVerified(result.clone().into(), "bad".into()), now());
    assert!(decision.status.conditions.is_true(ConditionType::Succeeded));
    assert!(!decision.status.conditions.is_true(ConditionType::Verified));
    assert_eq!(decision.site_update, None);
    facts.backup.status = Some(decision.status);
    assert!(matches!(decide(&facts, now()), Step::BackUp(_)));

    let decision = report(&facts, &Outcome::Verified(result.into()), now());
    assert!(decision.status.conditions.is_true(ConditionType::Verified));
    assert!(decision.status.conditions.get(ConditionType::Reconciling).is_none());
    assert_eq!(decision.site_update.as_ref().unwrap().last_backup.as_ref().unwrap().objects, 3);
    assert_eq!(decision.status.signed_by.as_deref(), Some("ed25519:00"));
    let site = json!({"name": "acme", "uid": "su", "id": "site-1"});
    assert_eq!(json!(decision.status.site), site);
    facts.backup.status = Some(decision.status);
    let again = reported(decide(&facts, now().plus_seconds(60)));
    assert_eq!((again.next, Some(again.status)), (Next::Done, facts.backup.status));
}

#[test]
fn only_the_first_backup_of_a_hold_runs_hooks() {
    let deletion = |phase: &str, end: Option<&str>| json!({"deletion": {"requestRef": {"name": "r"}, "requestUid": "u", "phase": phase, "retentionEndTime": end}});
    let runs_hooks = |purpose: &str, follows: bool, status: Value| {
        let mut facts = facts(json!({"name": "acme"}), Some(site(json!({}), status)));
        facts.backup.spec.purpose = serde_json::from_value(json!(purpose)).unwrap();
        facts.has_earlier_backup = follows;
        why_hooks_are_skipped(&facts).is_none()
    };
    let held = || deletion("Held", None);
    let window = || deletion("Held", Some("2026-11-23T17:00:00Z"));
    for (purpose, follows, status, runs) in [
        ("Manual", false, json!({}), true),
        ("Scheduled", false, json!({}), true),
        ("Manual", false, held(), false),
        ("Scheduled", false, window(), false),
        ("BeforeDeletion", false, held(), true),
        ("BeforeDeletion", true, held(), false),
        ("BeforeDeletion", false, window(), false),
        // A request for Apps holds the Apps' workloads, but not the Site.
        ("BeforeDeletion", false, json!({}), true),
        ("BeforeDeletion", true, json!({}), false),
    ] {
        assert_eq!(
            runs_hooks(purpose, follows, status.clone()),
            runs,
            "{purpose} {follows} {status}"
        );
    }
    // A hook may depend on a held App.
    let app = deletion("Held", Some("2026-11-23T17:00:00Z"))["deletion"].clone();
    for (request, runs) in [(None, false), (Some("v"), false), (Some("u"), true)] {
        let mut facts = facts(json!({"name": "acme"}), Some(site(json!({}), json!({}))));
        facts.held_apps = vec![serde_json::from_value(app.clone()).unwrap()];
        if let Some(uid) = request {
            facts.backup.spec.purpose = BackupPurpose::BeforeDeletion;
            facts.backup.labels_mut().insert(names::LABEL_REQUEST_UID.to_owned(), uid.to_owned());
        }
        assert_eq!(why_hooks_are_skipped(&facts).is_none(), runs, "for the request {request:?}");
    }
}

#[test]
fn reports_running_and_failed_hooks() {
    let mut facts = facts(json!({"name": "acme"}), Some(site(json!({}), json!({}))));
    let decision = waiting_for_hook(&facts, "waiting for hook dump", now());
    let succeeded = decision.status.conditions.get(ConditionType::Succeeded).unwrap();
    // A DeletionRequest would treat `False` as a failed backup.
    assert_eq!((succeeded.status, &*succeeded.reason), (ConditionStatus::Unknown, "HookRunning"));
    assert_eq!(decision.next, Next::Wait(POLL_INTERVALS.0));
    let hook = json!([{"name": "dump", "state": "Running", "startTime": now()}]);
    let status = json!({"conditions": [], "hooks": hook});
    facts.backup.status = serde_json::from_value(status).unwrap();
    let later = |seconds| waiting_for_hook(&facts, "", now().plus_seconds(seconds)).next;
    assert_eq!(later(20), Next::Wait(Duration::from_secs(2)));
    assert_eq!(later(3600), Next::Wait(POLL_INTERVALS.1));

    let decision = hook_failed(&facts, Reason::HookFailed, "hook dump (Failed)", now());
    assert!(decision.status.has_ended());
    assert_eq!(decision.status.hooks.len(), 1);
    let message = &decision.status.conditions.get(ConditionType::Succeeded).unwrap().message;
    assert!(message.contains("hook dump (Failed)") && message.contains("spec.hooks"), "{message}");
    assert!(!message.contains("DeletionRequest"), "{message}");
}

#[test]
fn backs_up_only_namespaces_that_the_site_owns() {
    let step = |wanted: &[&str], reason: &str| {
        let ready = json!({"type": "Ready", "status": "False", "reason": reason, "lastTransitionTime": now()});
        let mut site = site(json!({}), json!({"conditions": [ready]}));
        site["spec"]["namespaces"] = json!(wanted);
        let mut facts = facts(json!({"name": "acme"}), Some(site));
        facts.owned.retain(|name| wanted.contains(&name.as_str()));
        decide(&facts, now())
    };
    let Step::BackUp(job) = step(&["globex", "acme"], "NamespaceNotAdoptable") else {
        panic!("expected a backup job")
    };
    assert_eq!(job.namespaces, ["acme"]);
    assert_eq!(
        reported(step(&["acme", "new"], "Progressing")).next,
        Next::Wait(NAMESPACE_POLL_INTERVAL)
    );
    assert!(reported(step(&["globex"], "NamespaceNotAdoptable")).status.has_ended());
}
