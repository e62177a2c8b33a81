//! Table tests for `decide` and `report`.

use super::*;
use crate::kinds::Backup;
use crate::restore::fixtures;
use serde_json::{Value, json};

fn now() -> Time {
    serde_json::from_value(json!("2026-11-22T17:00:00Z")).unwrap()
}

fn facts(status: Option<Value>) -> Facts {
    let restore = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Restore", "metadata": {"name": "r"},
        "spec": {"source": {"deletionRequestRef": {"name": "d"}}},
    });
    let request = status.map(|status| {
        json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "DeletionRequest", "metadata": {"name": "d"},
            "spec": {"target": {"kind": "Site", "ids": ["i"]}, "reason": "x"}, "status": status,
        })
    });
    let request = request.map(|request| serde_json::from_value(request).unwrap());
    let purged =
        request.as_ref().map(crate::restore::source::selection::purged).filter(|it| !it.is_empty());
    let choice = purged.map(|it| Ok(crate::restore::source::selection::purged_sites(&it)));
    Facts {
        missing: None,
        restore: serde_json::from_value(restore).unwrap(),
        request,
        backups: vec![],
        choice,
        policies: vec![],
        obstacle: None,
    }
}

fn request(state: &str, phases: &[&str]) -> Option<Value> {
    let entity = |(i, phase): (usize, &&str)| {
        json!({
            "kind": "Site", "id": format!("id-{i}"), "name": format!("s{i}"), "uid": "u", "tenant": "t", "phase": phase,
            "backup": {"name": "b", "location": "l", "digest": "d", "objects": 1},
        })
    };
    let entities: Vec<Value> = phases.iter().enumerate().map(entity).collect();
    Some(json!({"state": state, "plan": {"entities": entities}}))
}

#[test]
fn notices_survive_a_restart() {
    let lost = json!({"site": "s0", "object": "v1 PersistentVolumeClaim s0/data", "reason": "DiskMissing", "message": "the volume is gone"});
    let other = json!({"site": "s0", "object": "v1 Service s0/web", "reason": "Reassigned", "message": "another port"});
    let mut facts = facts(request("Completed", &["Purged"]));
    let status = json!({ "notices": [lost, other] });
    facts.restore.status = serde_json::from_value(status).unwrap();
    let Step::Work(_) = decide(&facts, now()) else { panic!("expected work") };
    let site_report = SiteReport {
        name: "s0".into(),
        phase: SitePhase::Restoring(None),
        volumes: vec![],
        total: 4,
        done: 4,
        notices: vec![],
    };
    let decision = report(&facts, &[site_report], None, now());
    let reasons: Vec<&str> = decision.status.notices.iter().map(|n| &*n.reason).collect();
    assert_eq!(reasons, ["DiskMissing", "Reassigned"], "{:?}", decision.status.notices);
    let condition = decision.status.conditions.get(ConditionType::Succeeded).unwrap();
    assert!(condition.message.contains("1 PVC"), "{}", condition.message);
}

#[test]
fn restores_only_purged_entities_of_an_ended_request() {
    let rows = [
        (None, Some((Reason::NothingToRestore, true))),
        (request("Completed", &[]), Some((Reason::NothingToRestore, true))),
        (request("Cancelled", &["Released"]), Some((Reason::NothingToRestore, true))),
        (request("Held", &["Held"]), Some((Reason::RequestStillOpen, false))),
        (request("Purging", &["Purged"]), Some((Reason::RequestStillOpen, false))),
        (request("Completed", &["Purged"]), None),
        // Sites that were purged before a cancellation can be restored.
        (request("Cancelled", &["Purged", "Released"]), None),
    ];
    for (status, expected) in rows {
        match (decide(&facts(status.clone()), now()), expected) {
            (Step::Work(scope), None) => assert_eq!(scope.jobs.len(), 1),
            (Step::Report(decision), Some((reason, ended))) => {
                let found = decision.status.conditions.get(ConditionType::Succeeded).unwrap();
                assert_eq!(found.reason, reason.as_str());
                assert_eq!(found.status, ConditionStatus::False);
                assert_eq!(decision.requeue.is_none(), ended);
                assert_eq!(decision.status.completion_time.is_some(), ended);
            }
            (step, expected) => panic!("{status:?}: {step:?}, expected {expected:?}"),
        }
    }
}

fn site_report(name: &str, phase: SitePhase) -> SiteReport {
    SiteReport { name: name.into(), phase, total: 4, done: 4, notices: vec![], volumes: vec![] }
}

fn verified(name: &str) -> SitePhase {
    SitePhase::Verified(fixtures::verified(name, 4))
}

fn failure() -> RestoreFailure {
    crate::restore::job::failure("b", None, Reason::SiteLives, "the Site exists")
}

#[test]
fn succeeds_only_when_every_site_is_verified() {
    let facts = facts(request("Completed", &["Purged", "Purged"]));
    let waits = SitePhase::Restoring(Some((Reason::WaitingForReady, "Deployment web".into())));
    for other in [SitePhase::Queued, waits, SitePhase::Restoring(None)] {
        let sites = [site_report("a", verified("a")), site_report("b", other)];
        let decision = report(&facts, &sites, None, now());
        assert!(!decision.status.conditions.is_true(ConditionType::Succeeded));
        assert!(decision.requeue.is_some() && decision.status.completion_time.is_none());
        assert_eq!(decision.status.verified_sites.len(), 1);
    }
    let sites = [site_report("a", verified("a")), site_report("b", verified("b"))];
    let decision = report(&facts, &sites, None, now());
    assert!(decision.status.conditions.is_true(ConditionType::Succeeded));
    assert!(decision.status.conditions.is_true(ConditionType::Verified));
    assert_eq!(decision.status.objects, Some(ObjectCounts { total: 8, done: 8 }));
    assert!(decision.requeue.is_none());
}

#[test]
fn reports_a_failed_site_while_others_continue() {
    let mut facts = facts(request("Completed", &["Purged", "Purged"]));
    let bad = site_report("b", SitePhase::Failed(vec![failure(); 150]));
    let decision =
        report(&facts, &[site_report("a", SitePhase::Restoring(None)), bad.clone()], None, now());
    assert!(decision.requeue.is_some());
    assert_eq!(decision.status.failures.len(), 100);
    assert_eq!(decision.events.len(), 2, "one event for the start, and one for the failure reason");
    facts.restore.status = Some(decision.status);
    let decision = report(&facts, &[site_report("a", verified("a")), bad], None, now());
    let conditions = &decision.status.conditions;
    assert!(conditions.is_true(ConditionType::Stalled));
    assert_eq!(conditions.get(ConditionType::Succeeded).unwrap().reason, "PartiallyFailed");
    assert_eq!(decision.events.len(), 1, "one event for the end");
}

#[test]
fn a_site_with_many_failures_hides_none_of_the_others() {
    let facts = facts(request("Completed", &["Purged", "Purged"]));
    let volume = RestoreFailure { reason: "DiskMissing".into(), ..failure() };
    let other = RestoreFailure { site: "c".into(), ..failure() };
    let bad = site_report("b", SitePhase::Failed([vec![failure(); 150], vec![volume]].concat()));
    let sites = [bad, site_report("c", SitePhase::Failed(vec![other; 2]))];
    let failures = report(&facts, &sites, None, now()).status.failures;
    let of: Vec<&str> = failures.iter().map(|failure| &*failure.site).collect();
    assert_eq!((of.len(), &of[..5]), (100, &["b", "b", "c", "b", "c"][..]));
    assert_eq!(failures[0].reason, "DiskMissing");
}

#[test]
fn a_waiting_restore_clears_its_estimate() {
    let mut facts = facts(request("Purging", &["Purged", "Purged"]));
    let with_estimate = json!({
        "startTime": "2026-11-22T17:00:00Z", "estimatedCompletionTime": "2026-11-22T17:05:00Z",
        "noLaterThanTime": "2026-11-22T17:06:00Z", "estimateBasis": {"sitesOfThisRun": 1, "sitesOfEarlierRuns": 0, "message": ""},
        "stages": [{"stage": "Queue", "estimatedCompletionTime": "2026-11-22T17:01:00Z", "noLaterThanTime": "2026-11-22T17:02:00Z"}],
    });
    facts.restore.status = Some(serde_json::from_value(with_estimate).unwrap());
    let Step::Report(decision) = decide(&facts, now()) else {
        panic!("expected a waiting Restore")
    };
    let status = decision.status;
    assert!(decision.requeue.is_some() && status.start_time.is_some());
    assert_eq!((status.estimated_completion_time, status.no_later_than_time), (None, None));
    assert!(status.stages.is_empty() && status.estimate_basis.is_none());
}

fn backup(name: &str, verified: &str, site: Value) -> (String, Option<Backup>) {
    let backup = json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "Backup", "metadata": {"name": name},
        "spec": {"siteRef": {"name": site["name"]}},
        "status": {"site": site, "location": "l", "digest": "d", "objects": 3, "conditions": [
            {"type": "Verified", "status": verified, "reason": "X", "message": "", "lastTransitionTime": "2026-11-22T17:00:00Z"},
            {"type": "Succeeded", "status": verified, "reason": "X", "message": "the store is full", "lastTransitionTime": "2026-11-22T17:00:00Z"},
        ]},
    });
    (name.to_owned(), Some(serde_json::from_value(backup).unwrap()))
}

fn facts_with_backups(backups: Vec<(String, Option<Backup>)>) -> Facts {
    let mut facts = facts(None);
    let refs: Vec<Value> = backups.iter().map(|(name, _)| json!({ "name": name })).collect();
    facts.restore.spec.source = serde_json::from_value(json!({ "backupRefs": refs })).unwrap();
    facts.backups = backups;
    facts
}

fn site(name: &str) -> Value {
    json!({"name": name, "uid": format!("{name}-uid"), "id": format!("{name}-id")})
}

#[test]
fn an_unusable_backup_does_not_stop_the_others() {
    let facts = facts_with_backups(vec![
        backup("good", "True", site("a")),
        backup("unread", "False", site("b")),
        ("absent".to_owned(), None),
        backup("nameless", "True", json!({"name": "c"})),
    ]);
    let Step::Work(RestoreScope { jobs, failed }) = decide(&facts, now()) else {
        panic!("expected work")
    };
    assert_eq!(jobs.len(), 1);
    assert_eq!((jobs[0].name.as_str(), jobs[0].site.id.as_str()), ("a", "a-id"));
    assert_eq!((jobs[0].site.uid.as_str(), jobs[0].backup.objects), ("a-uid", 3));
    let result: Vec<_> = failed
        .iter()
        .map(|site_report| match &site_report.phase {
            SitePhase::Failed(failures) => (failures[0].site.as_str(), failures[0].reason.as_str()),
            other => panic!("{other:?}"),
        })
        .collect();
    let expected = [("b", "BackupNotVerified"), ("", "BackupNotFound"), ("c", "BackupNotVerified")];
    assert_eq!(result, expected);
    let mut all = vec![site_report("a", verified("a"))];
    all.extend(failed);
    let decision = report(&facts, &all, None, now());
    assert!(decision.requeue.is_none());
    let result = decision.status.conditions.get(ConditionType::Succeeded).unwrap();
    for fact in ["1 of 4", "3 failed", "site b", "Backup unread", "the store is full"] {
        assert!(result.message.contains(fact), "{fact}: {}", result.message);
    }
}

#[test]
fn rejects_two_backups_of_one_site() {
    let same_id = json!({"name": "z", "uid": "z", "id": "a-id"});
    for other in [site("a"), same_id] {
        let facts = facts_with_backups(vec![
            backup("backup-1", "True", site("a")),
            backup("backup-2", "True", other),
        ]);
        let Step::Report(decision) = decide(&facts, now()) else { panic!("work") };
        let condition = decision.status.conditions.get(ConditionType::Succeeded).unwrap();
        assert_eq!(condition.reason, "SeveralBackups");
        assert!(
            condition.message.contains("backup-1") && condition.message.contains("backup-2"),
            "{}",
            condition.message
        );
        assert!(decision.status.completion_time.is_some());
    }
}
