//! Tests for the stages of a drill run, and for interruptions between them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::*;
use crate::drill::facts::{Candidate, SampleError, Scratch};
use crate::kinds::{ConditionStatus, DrillOutcome, DrilledArchive, NamespaceRef, Restore};

fn time(text: &str) -> Time {
    serde_json::from_value(json!(text)).unwrap()
}

const NOW: &str = "2026-12-01T04:00:10Z";

fn drill(spec: Value, status: Value) -> RestoreDrill {
    serde_json::from_value(json!({
        "apiVersion": "reprieve.dev/v1alpha1", "kind": "RestoreDrill",
        "metadata": {"name": "monthly", "uid": "d-1", "generation": 1, "creationTimestamp": "2026-11-02T00:00:00Z"},
        "spec": spec, "status": status,
    }))
    .unwrap()
}

fn facts(drill: RestoreDrill) -> Facts {
    Facts {
        drill,
        restore: None,
        scratch: vec![],
        others: vec![],
        candidates: None,
        refused: vec![],
    }
}

fn archive(site: &str) -> DrilledArchive {
    serde_json::from_value(json!({
        "site": site, "siteUid": "s", "siteId": site, "backup": format!("{site}-1"),
        "location": format!("sites/{site}/{site}-1.jsonl.zst"), "digest": "d", "objects": 9,
    }))
    .unwrap()
}

fn candidates(sites: &[&str]) -> Option<Result<Vec<Candidate>, SampleError>> {
    let candidate = |site: &&str| Candidate { archive: archive(site), bytes: 1, drilled: None };
    Some(Ok(sites.iter().map(candidate).collect()))
}

fn scratch(name: &str, terminating: bool) -> Scratch {
    Scratch {
        namespace: NamespaceRef { name: name.into(), uid: format!("u-{name}") },
        terminating: terminating.then(|| (time(NOW), "its objects are being deleted".to_owned())),
    }
}

fn apply(facts: &mut Facts, decision: &Decision) {
    facts.drill.status = Some(decision.status.clone());
    for effect in &decision.effects {
        match effect {
            Effect::SetFinalizer(present) => {
                let finalizers = present.then(|| vec![names::FINALIZER.to_owned()]);
                facts.drill.metadata.finalizers = finalizers;
            }
            Effect::CreateRestore(restore) => facts.restore = Some((**restore).clone()),
            Effect::CancelRestore(_) => facts.restore.as_mut().unwrap().spec.cancel = true,
            Effect::DeleteNamespaces(all) => facts.scratch.retain(|s| !all.contains(&s.namespace)),
            Effect::DeleteRestore(_) => facts.restore = None,
            Effect::RecordEvidence(_) | Effect::RecordResult(_) => {}
        }
    }
}

fn stage(decision: &Decision) -> Option<DrillStage> {
    decision.status.run.as_ref().map(|run| run.stage)
}

fn ready(decision: &Decision) -> String {
    let condition = decision.status.conditions.get(ConditionType::Ready).unwrap();
    format!("{:?} {} {}", condition.status, condition.reason, condition.message)
}

fn every(schedule: &str) -> Value {
    json!({"schedule": schedule, "sample": {"sites": 2}, "timeoutSeconds": 600})
}

/// Completes a Restore with the given verified and failed Sites.
fn ended(restore: &mut Restore, verified: &[&str], failed: &[&str]) {
    let site = |name: &&str| {
        json!({"name": name, "uid": "", "objects": 7, "drill": {
        "createMilliseconds": 300, "verifyMilliseconds": 100,
        "notProved": [{"what": "Ingress.networking.k8s.io", "objects": 2, "why": "traffic"}]}})
    };
    let failure = |name: &&str| json!({"site": name, "object": format!("v1 ConfigMap {name}/c"), "reason": "VerifyFailed", "message": "what was read back differs in data"});
    let succeeded = if failed.is_empty() { "True" } else { "False" };
    restore.status = serde_json::from_value(json!({
        "conditions": [{"type": "Succeeded", "status": succeeded, "reason": "X", "message": "finished", "lastTransitionTime": NOW}],
        "verifiedSites": verified.iter().map(site).collect::<Vec<_>>(),
        "failures": failed.iter().map(failure).collect::<Vec<_>>(),
        "startTime": "2026-12-01T04:00:11Z", "completionTime": "2026-12-01T04:00:18Z",
    }))
    .unwrap();
}

/// Advances a run until its Restore is created.
fn started(spec: Value) -> Facts {
    started_from(drill(spec, json!(null)))
}

fn started_from(drill: RestoreDrill) -> Facts {
    let mut facts = facts(drill);
    let first = decide(&facts, time(NOW));
    assert_eq!(
        (stage(&first), first.effects.clone()),
        (Some(DrillStage::Choosing), vec![Effect::SetFinalizer(true)])
    );
    apply(&mut facts, &first);
    facts.candidates = candidates(&["a", "b", "c"]);
    let second = decide(&facts, time(NOW));
    assert_eq!(stage(&second), Some(DrillStage::Restoring));
    apply(&mut facts, &second);
    facts.candidates = None;
    facts
}

/// Advances a run to its end. Its Restore must have finished.
fn run_to_completion(mut facts: Facts) -> Vec<Decision> {
    let mut all = vec![];
    for _ in 0..20 {
        let decision = decide(&facts, time(NOW));
        apply(&mut facts, &decision);
        let done = decision.ended.is_some();
        all.push(decision);
        if done {
            return all;
        }
    }
    panic!("the run never finished: {all:?}");
}

#[test]
fn scheduled_run_restores_cleans_up_and_records_evidence() {
    let mut facts = started(every("0 4 1 * *"));
    let restore = facts.restore.as_mut().unwrap();
    assert_eq!(restore.name_any(), facts.drill.status.as_ref().unwrap().run.as_ref().unwrap().name);
    let source = restore.spec.source.drill.clone().unwrap();
    assert_eq!((source.drill_uid.as_str(), source.archives.len()), ("d-1", 2));
    let sites: Vec<String> = source.archives.iter().map(|a| a.site.clone()).collect();
    let sites: Vec<&str> = sites.iter().map(String::as_str).collect();
    facts.scratch = vec![scratch("one", false), scratch("two", false)];
    let waits = decide(&facts, time(NOW));
    assert_eq!((stage(&waits), waits.effects.len()), (Some(DrillStage::Restoring), 0));
    ended(facts.restore.as_mut().unwrap(), &sites, &[]);

    let all = run_to_completion(facts);
    // Namespaces are recorded before they are deleted, and the evidence is written afterwards.
    let deletes =
        all.iter().position(|d| d.effects.iter().any(|e| matches!(e, Effect::DeleteNamespaces(_))));
    let written = all.iter().position(|d| d.status.scratch_namespaces.len() == 2);
    let records =
        all.iter().position(|d| d.effects.iter().any(|e| matches!(e, Effect::RecordEvidence(_))));
    assert!(written < deletes && deletes < records && written.is_some(), "{all:#?}");
    let last = all.last().unwrap();
    assert_eq!(last.ended, Some(DrillOutcome::Succeeded));
    let run = &last.status.runs[0];
    assert_eq!((run.sites, run.verified, run.objects), (2, 2, 14));
    assert_eq!((run.recovery_seconds, run.objects_per_second), (Some(7), Some(2)));
    assert_eq!((run.create_milliseconds, run.slowest_site_milliseconds), (Some(300), Some(400)));
    assert_eq!(run.not_proved[0].objects, 4);
    assert_eq!(last.status.last_success_time, Some(time(NOW)));
    assert!(last.status.conditions.is_true(ConditionType::Drilled));
    let marks: Vec<_> = last
        .effects
        .iter()
        .filter(|e| matches!(e, Effect::RecordResult(m) if m.verified))
        .collect();
    assert_eq!(marks.len(), 2);
    assert!(
        matches!(last.effects.last(), Some(Effect::DeleteRestore(_))),
        "the Restore holds the results, so it must be deleted last"
    );
    assert!(matches!(last.effects.first(), Some(Effect::RecordEvidence(_))));
}

#[test]
fn status_keeps_the_last_ten_runs() {
    let (mut status, mut runs) = (json!(null), vec![]);
    for n in 1..=11 {
        let mut drill = drill(json!({"sample": {"sites": 2}}), status);
        let ask = (names::ANNOTATION_RUN_NOW.to_owned(), n.to_string());
        drill.metadata.annotations = Some([ask].into());
        // A run's name derives from the time and the UID. The time is fixed here, so vary the UID.
        drill.metadata.uid = Some(format!("d-{n}"));
        let mut facts = started_from(drill);
        runs.insert(0, facts.restore.take().unwrap().name_any());
        let last = run_to_completion(facts).pop().unwrap().status;
        let names: Vec<&String> = last.runs.iter().map(|run| &run.name).collect();
        assert_eq!(names, runs.iter().take(10).collect::<Vec<_>>());
        status = json!(last);
    }
    assert_eq!(runs.iter().collect::<BTreeSet<_>>().len(), 11, "run names must be unique");
}

#[test]
fn marks_only_the_failed_backup_as_failed() {
    let mut facts = started(every("0 4 1 * *"));
    let source = facts.restore.as_ref().unwrap().spec.source.drill.clone().unwrap();
    let (good, bad) = (source.archives[0].site.clone(), source.archives[1].site.clone());
    ended(facts.restore.as_mut().unwrap(), &[&good], &[&bad]);
    let all = run_to_completion(facts);
    let last = all.last().unwrap();
    assert_eq!(last.ended, Some(DrillOutcome::Failed));
    let condition = last.status.conditions.get(ConditionType::Drilled).unwrap();
    assert_eq!(
        (condition.status, condition.reason.as_str()),
        (ConditionStatus::False, "DrillFailed")
    );
    assert!(
        condition.message.contains("1 of 2") && condition.message.contains("differs in data"),
        "{}",
        condition.message
    );
    let marks: Vec<(String, bool)> = last
        .effects
        .iter()
        .filter_map(|e| match e {
            Effect::RecordResult(mark) => Some((mark.backup.clone(), mark.verified)),
            _ => None,
        })
        .collect();
    assert_eq!(marks, [(format!("{good}-1"), true), (format!("{bad}-1"), false)]);
    assert_eq!(last.status.last_success_time, None);
    assert!(last.events.iter().any(|event| event.warning && event.reason == Reason::DrillFailed));
}

#[test]
fn stops_and_cleans_up_a_run_that_times_out() {
    let mut facts = started(every("0 4 1 * *"));
    facts.scratch = vec![scratch("one", false)];
    let late = time("2026-12-01T04:10:10Z");
    let stops = decide(&facts, late);
    assert!(matches!(stops.effects[..], [Effect::CancelRestore(_)]), "{:?}", stops.effects);
    apply(&mut facts, &stops);
    let again = decide(&facts, late);
    assert_eq!(
        (stage(&again), again.effects.len()),
        (Some(DrillStage::Restoring), 0),
        "the run must wait for the Restore to finish"
    );
    // The run fails after its timeout even if every Site was verified.
    let source = facts.restore.as_ref().unwrap().spec.source.drill.clone().unwrap();
    let sites: Vec<&str> = source.archives.iter().map(|a| a.site.as_str()).collect();
    ended(facts.restore.as_mut().unwrap(), &sites, &[]);
    let last = run_to_completion(facts).pop().unwrap();
    assert_eq!(last.status.runs[0].reason.as_deref(), Some("DrillTimeout"));
    assert_eq!(last.ended, Some(DrillOutcome::Failed));
}

#[test]
fn cleans_up_when_the_restore_or_drill_is_deleted() {
    // The Restore is deleted.
    let mut facts = started(every("0 4 1 * *"));
    facts.restore = None;
    facts.scratch = vec![scratch("one", false)];
    let all = run_to_completion(facts);
    assert!(all.iter().any(|d| d.effects.iter().any(|e| matches!(e, Effect::DeleteNamespaces(_)))));
    assert_eq!(all.last().unwrap().status.runs[0].reason.as_deref(), Some("DrillStopped"));
    // The drill is deleted. Its finalizer stays until the cleanup is done.
    let mut facts = started(every("0 4 1 * *"));
    facts.drill.metadata.deletion_timestamp =
        serde_json::from_value(json!("2026-12-01T04:00:12Z")).unwrap();
    facts.scratch = vec![scratch("one", false)];
    let stops = decide(&facts, time(NOW));
    assert!(matches!(stops.effects[..], [Effect::CancelRestore(_)]));
    apply(&mut facts, &stops);
    ended(facts.restore.as_mut().unwrap(), &[], &[]);
    let last = run_to_completion(facts.clone()).pop().unwrap();
    facts.scratch.clear();
    facts.restore = None;
    facts.drill.status = Some(last.status);
    let release = decide(&facts, time(NOW));
    assert_eq!(
        (release.effects.as_slice(), release.requeue),
        ([Effect::SetFinalizer(false)].as_slice(), None)
    );
}

#[test]
fn keeps_scratch_namespaces_while_the_restore_runs() {
    let mut facts = started(every("0 4 1 * *"));
    facts.scratch = vec![scratch("one", false)];
    facts.drill.status.as_mut().unwrap().run.as_mut().unwrap().stage = DrillStage::CleaningUp;
    facts.drill.status.as_mut().unwrap().scratch_namespaces = vec![scratch("one", false).namespace];
    let decision = decide(&facts, time(NOW));
    assert!(matches!(decision.effects[..], [Effect::CancelRestore(_)]), "{:?}", decision.effects);
    // A terminating namespace is not deleted again.
    ended(facts.restore.as_mut().unwrap(), &[], &[]);
    facts.scratch = vec![scratch("one", true)];
    let decision = decide(&facts, time(NOW));
    assert_eq!(decision.effects, []);
    assert!(ready(&decision).contains("namespace one: its objects are being deleted"));
}

#[test]
fn starts_on_schedule_on_request_or_on_creation() {
    let decide_with = |spec: Value, status: Value| decide(&facts(drill(spec, status)), time(NOW));
    // A run starts no earlier than its slot, and only once for each slot.
    let early =
        decide(&facts(drill(every("0 4 1 * *"), json!(null))), time("2026-12-01T03:59:59Z"));
    assert_eq!(stage(&early), None);
    assert_eq!(early.status.next_run_time, Some(time("2026-12-01T04:00:00Z")));
    let slot = json!({"lastScheduleTime": "2026-12-01T04:00:00Z"});
    assert_eq!(stage(&decide_with(every("0 4 1 * *"), slot)), None);
    // A suspended drill runs only on request.
    let mut suspended = every("0 4 1 * *");
    suspended["suspend"] = json!(true);
    let decision = decide_with(suspended.clone(), json!(null));
    assert_eq!((stage(&decision), decision.status.state), (None, Some(DrillState::Suspended)));
    let mut asked = drill(suspended, json!(null));
    asked.metadata.annotations =
        Some([(names::ANNOTATION_RUN_NOW.to_owned(), "1".to_owned())].into());
    let decision = decide(&facts(asked.clone()), time(NOW));
    assert_eq!(decision.status.run.as_ref().unwrap().trigger, crate::kinds::DrillTrigger::Asked);
    assert_eq!(decision.status.last_run_now.as_deref(), Some("1"));
    asked.status = Some(RestoreDrillStatus { run: None, ..decision.status });
    assert_eq!(
        stage(&decide(&facts(asked), time(NOW))),
        None,
        "each annotation value triggers one run"
    );
    // A drill without a schedule runs once.
    let once = json!({"sample": {"sites": 1}});
    let decision = decide_with(once.clone(), json!(null));
    let mut run = json!(decision.status.run.unwrap());
    assert_eq!(run["trigger"], "Created");
    run["stage"] = json!("Ended");
    let decision = decide_with(once, json!({"runs": [run]}));
    assert_eq!((stage(&decision), decision.status.state), (None, Some(DrillState::Idle)));
}

#[test]
fn reports_an_invalid_schedule_and_does_not_run() {
    for (spec, expected) in [
        (json!({"schedule": "0 4 1 *"}), "spec.schedule \"0 4 1 *\""),
        (json!({"schedule": "0 4 31 2 *"}), "spec.schedule \"0 4 31 2 *\""),
        (
            json!({"schedule": "@monthly", "timeZone": "Mars/Olympus"}),
            "spec.timeZone \"Mars/Olympus\"",
        ),
        (json!({"timeZone": "Mars/Olympus"}), "spec.timeZone"),
    ] {
        let decision = decide(&facts(drill(spec, json!(null))), time(NOW));
        let message = ready(&decision);
        assert!(
            message.starts_with("False InvalidSchedule") && message.contains(expected),
            "{message}"
        );
        assert_eq!((stage(&decision), decision.status.state), (None, Some(DrillState::Invalid)));
        assert_eq!(decision.events.len(), 1);
    }
}

#[test]
fn waits_for_another_running_drill() {
    let mut facts = facts(drill(every("0 4 1 * *"), json!(null)));
    facts.others = vec!["weekly".to_owned()];
    let decision = decide(&facts, time(NOW));
    assert_eq!((stage(&decision), decision.status.state), (None, Some(DrillState::Waiting)));
    assert!(ready(&decision).contains("OtherDrillRuns") && ready(&decision).contains("weekly"));
    assert_eq!(decision.status.last_schedule_time, None, "the slot must stay due");
    facts.drill.status = Some(decision.status);
    assert_eq!(decide(&facts, time(NOW)).events, [], "the event must be emitted only once");
    facts.others.clear();
    assert_eq!(stage(&decide(&facts, time(NOW))), Some(DrillStage::Choosing));
}

#[test]
fn waits_for_an_unavailable_store_until_the_timeout() {
    let mut facts = facts(drill(every("0 4 1 * *"), json!(null)));
    let first = decide(&facts, time(NOW));
    apply(&mut facts, &first);
    facts.candidates =
        Some(Err(SampleError::Transient(Reason::StoreUnavailable, "connection refused".into())));
    assert_eq!(stage(&decide(&facts, time(NOW))), Some(DrillStage::Choosing));
    let late = decide(&facts, time("2026-12-01T04:10:10Z"));
    let run = late.status.run.unwrap();
    assert_eq!((run.stage, run.reason.as_deref()), (DrillStage::CleaningUp, Some("DrillTimeout")));
    assert!(run.message.unwrap().contains("connection refused"));
    facts.candidates = candidates(&[]);
    let none = decide(&facts, time(NOW)).status.run.unwrap();
    assert_eq!(none.reason.as_deref(), Some("NothingToRestore"));
}

#[test]
fn becomes_overdue_after_a_missed_slot() {
    let at = |success: Option<&str>, now: &str| {
        let status = json!({"lastSuccessTime": success});
        timing::is_overdue(&drill(every("0 4 1 * *"), status), time(now))
    };
    let rows = [
        // The drill was created in November, so its first slot is in December.
        (None, "2026-11-30T00:00:00Z", false),
        (None, "2026-12-01T04:30:00Z", false),
        (None, "2026-12-01T05:00:00Z", true),
        (Some("2026-12-01T04:01:00Z"), "2026-12-20T00:00:00Z", false),
        (Some("2026-12-01T04:01:00Z"), "2027-01-01T04:30:00Z", false),
        (Some("2026-12-01T04:01:00Z"), "2027-01-01T05:00:00Z", true),
    ];
    for (success, now, expected) in rows {
        assert_eq!(at(success, now), expected, "{success:?} {now}");
    }
}

/// An unavailable API blocks the deletion of every namespace.
#[test]
fn stuck_namespace_blocks_neither_the_result_nor_other_drills() {
    let mut facts = started(every("0 4 1 * *"));
    ended(facts.restore.as_mut().unwrap(), &["a", "b"], &[]);
    let evaluated = decide(&facts, time(NOW));
    apply(&mut facts, &evaluated);
    assert_eq!(stage(&evaluated), Some(DrillStage::CleaningUp));
    facts.scratch = vec![scratch("s", true)];
    let later = |seconds| time(NOW).plus_seconds(seconds);
    assert_eq!(stage(&decide(&facts, later(599))), Some(DrillStage::CleaningUp));
    let gives_up = decide(&facts, later(600));
    assert_eq!(stage(&gives_up), Some(DrillStage::Recording));
    apply(&mut facts, &gives_up);
    let recorded = decide(&facts, later(601));
    assert_eq!(recorded.ended, Some(DrillOutcome::Succeeded));
    assert!(recorded.status.run.is_none(), "other drills must be able to start");
    apply(&mut facts, &recorded);
    // The cleanup continues, and the finalizer stays until it is done.
    let after = decide(&facts, later(602));
    assert!(ready(&after).contains("namespace s:"));
    assert!(!after.effects.contains(&Effect::SetFinalizer(false)), "{after:?}");
    facts.scratch.clear();
    assert!(decide(&facts, later(603)).effects.contains(&Effect::SetFinalizer(false)));
}

#[test]
fn emits_an_event_for_an_overdue_drill() {
    let is_reported = |status: Value, now: &str| {
        let decision = decide(&facts(drill(every("0 4 1 * *"), status)), time(now));
        decision.events.iter().any(|event| event.reason == Reason::DrillOverdue)
    };
    let done = |success: &str| json!({"lastScheduleTime": "2026-12-01T04:00:00Z", "lastSuccessTime": success});
    assert!(is_reported(done("2026-11-02T04:00:00Z"), "2026-12-02T04:00:00Z"));
    assert!(!is_reported(done("2026-12-01T04:10:00Z"), "2026-12-02T04:00:00Z"));
}

#[test]
fn keeps_scratch_namespaces_until_their_time_or_the_deletion_of_the_drill() {
    let mut facts = started(json!({"sample": {"sites": 3}, "keepSeconds": 60}));
    facts.scratch = vec![scratch("one", false)];
    ended(facts.restore.as_mut().unwrap(), &["a", "b", "c"], &[]);
    for decision in run_to_completion(facts.clone()) {
        apply(&mut facts, &decision);
    }
    let deletes = |facts: &Facts, seconds| {
        let mut facts = facts.clone();
        for _ in 0..3 {
            let decision = decide(&facts, time(NOW).plus_seconds(seconds));
            apply(&mut facts, &decision);
        }
        facts.scratch.is_empty()
    };
    assert_eq!([deletes(&facts, 59), deletes(&facts, 60)], [false, true]);
    facts.drill.metadata.deletion_timestamp = facts.drill.metadata.creation_timestamp.clone();
    assert!(deletes(&facts, 1));
}
