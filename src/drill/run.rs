//! Advances a run through its stages: select the sample, restore it, clean up, and record the
//! result. Pure functions.

use kube::ResourceExt;
use kube::api::ObjectMeta;

use super::decision::{AFTER_WRITE, BLOCKED_INTERVAL, Decision, Effect, POLL_INTERVAL};
use super::facts::{Facts, SampleError, Scratch};
use super::{choose, evidence, outcome};
use crate::cluster::EventRecord;
use crate::kinds::format::counted;
use crate::kinds::{
    ConditionStatus, ConditionType, Conditions, DataSource, DrillOutcome, DrillRun, DrillSource,
    DrillStage, DrillState, DrilledArchive, NamespaceRef, ObjectRef, OnConflict, Reason, Restore,
    RestoreData, RestoreDrillStatus, RestoreSource, RestoreSpec, Time,
};
use crate::store::layout;

const MAX_RUN_HISTORY: usize = 10;
const PARALLELISM: i32 = 4;
/// How long a run waits for terminating scratch namespaces. After that the run finishes with its
/// result, so that other drills can start.
const CLEANUP_TIMEOUT_SECONDS: i64 = 600;

pub(super) fn advance_run(
    facts: &Facts,
    status: RestoreDrillStatus,
    mut run: DrillRun,
    now: Time,
) -> Decision {
    let mut decision = Decision::new(status);
    let message = match run.stage {
        DrillStage::Choosing => choosing(facts, &mut decision, &mut run, now),
        DrillStage::Restoring => restoring(facts, &mut decision, &mut run, now),
        DrillStage::CleaningUp => cleaning_up(facts, &mut decision, &mut run, now),
        DrillStage::Recording | DrillStage::Ended => {
            record(facts, &mut decision, run, now);
            return decision;
        }
    };
    let message = format!("run {}: {message}", run.name);
    decision.status.run = Some(run);
    decision.set_state(facts, now, DrillState::Running, Reason::Progressing, message);
    decision
}

fn stop_reason(facts: &Facts, run: &DrillRun, now: Time) -> Option<(Reason, String)> {
    if facts.drill.metadata.deletion_timestamp.is_some() {
        return Some((Reason::DrillStopped, "the RestoreDrill was deleted".to_owned()));
    }
    let limit = facts.drill.spec.timeout_seconds;
    (now.seconds_since(run.start_time) >= limit).then(|| {
        let message = format!("the run exceeded spec.timeoutSeconds ({limit} s)");
        (Reason::DrillTimeout, message)
    })
}

/// Fails the run, regardless of the result of its Restore.
fn fail(run: &mut DrillRun, reason: Reason, message: String) {
    run.outcome = Some(DrillOutcome::Failed);
    run.reason = Some(reason.to_string());
    run.message = Some(message);
}

fn fail_and_clean_up(
    decision: &mut Decision,
    run: &mut DrillRun,
    reason: Reason,
    message: String,
) -> String {
    let progress = format!("failed: {message}; cleaning up");
    fail(run, reason, message);
    run.stage = DrillStage::CleaningUp;
    decision.requeue = Some(AFTER_WRITE);
    progress
}

/// Returns the run's Restore. Ignores an unrelated Restore with the same name.
fn own_restore(facts: &Facts) -> Option<&Restore> {
    let restore = facts.restore.as_ref()?;
    let uid = facts.drill.uid();
    let drill = restore.spec.source.drill.as_ref()?;
    (Some(&drill.drill_uid) == uid.as_ref()).then_some(restore)
}

fn choosing(facts: &Facts, decision: &mut Decision, run: &mut DrillRun, now: Time) -> String {
    if own_restore(facts).is_some() {
        // The Restore was created, but the status write that followed was lost.
        run.stage = DrillStage::Restoring;
        decision.requeue = Some(AFTER_WRITE);
        return "created the Restore".to_owned();
    }
    if facts.restore.is_some() {
        let why = format!("an unrelated Restore named {} already exists", run.name);
        return fail_and_clean_up(decision, run, Reason::Conflict, why);
    }
    if let Some((reason, why)) = stop_reason(facts, run, now) {
        let waited = match &facts.candidates {
            Some(Err(SampleError::Transient(_, waited))) => format!("{why}: {waited}"),
            _ => why,
        };
        return fail_and_clean_up(decision, run, reason, waited);
    }
    let all = match &facts.candidates {
        Some(Ok(all)) => all.clone(),
        Some(Err(SampleError::Permanent(reason, why))) => {
            return fail_and_clean_up(decision, run, *reason, why.clone());
        }
        Some(Err(SampleError::Transient(_, why))) => {
            decision.requeue = Some(BLOCKED_INTERVAL);
            return format!("cannot select the sample yet: {why}");
        }
        None => {
            decision.requeue = Some(AFTER_WRITE);
            return "selecting the sample".to_owned();
        }
    };
    let sample = &facts.drill.spec.sample;
    let archives: Vec<DrilledArchive> = match sample.is_explicit() {
        true => all.into_iter().map(|candidate| candidate.archive).collect(),
        false => choose::sample(all, sample.sites, sample.strategy, run.seed),
    };
    if archives.is_empty() {
        let why = "the backup store has no backup to test".to_owned();
        return fail_and_clean_up(decision, run, Reason::NothingToRestore, why);
    }
    if let Some(first) = facts.refused.first() {
        let text = format!(
            "unusable catalogue entries: {}; the drill skips the newest backups of the affected \
             Sites; first error: {first}",
            facts.refused.len()
        );
        decision.events.push(EventRecord::warning(Reason::CatalogueEntryRefused, text));
    }
    run.sites = i64::try_from(archives.len()).unwrap_or(i64::MAX);
    run.stage = DrillStage::Restoring;
    decision.effects.push(Effect::CreateRestore(Box::new(restore(facts, &run.name, archives))));
    decision.requeue = Some(AFTER_WRITE);
    format!("restoring {} into scratch namespaces", counted(run.sites, "Site"))
}

fn restore(facts: &Facts, name: &str, archives: Vec<DrilledArchive>) -> Restore {
    let drill = DrillSource {
        drill_ref: ObjectRef { name: facts.drill.name_any() },
        drill_uid: facts.drill.uid().unwrap_or_default(),
        archives,
    };
    let spec = &facts.drill.spec;
    let data =
        RestoreData { from: Some(DataSource::Store), load_dumps: true, ..RestoreData::default() };
    Restore {
        metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
        spec: RestoreSpec {
            r#move: false,
            confirm_plan: None,
            source: RestoreSource { drill: Some(drill), ..RestoreSource::default() },
            parallelism: PARALLELISM,
            on_conflict: OnConflict::Fail,
            include: None,
            exclude: None,
            revert: false,
            replace: false,
            dry_run: false,
            report: None,
            include_purged: false,
            accept_data_loss: false,
            run_hooks: None,
            data: (spec.data || spec.keep_seconds.is_some()).then_some(data),
            rollback: None,
            volume: None,
            cancel: false,
        },
        status: None,
    }
}

fn restoring(facts: &Facts, decision: &mut Decision, run: &mut DrillRun, now: Time) -> String {
    let Some(restore) = own_restore(facts) else {
        let why = format!("Restore {} was deleted", run.name);
        return fail_and_clean_up(decision, run, Reason::DrillStopped, why);
    };
    if restore.has_ended() {
        outcome::evaluate(run, restore);
        run.stage = DrillStage::CleaningUp;
        decision.requeue = Some(AFTER_WRITE);
        return format!("{}; cleaning up", run.message.clone().unwrap_or_default());
    }
    decision.requeue = Some(POLL_INTERVAL);
    if let Some((reason, why)) = stop_reason(facts, run, now) {
        // The Restore's message explains the delay.
        let detail =
            restore.status.as_ref().and_then(|s| s.conditions.get(ConditionType::Succeeded));
        let detail = detail.map(|detail| format!(": {}", detail.message)).unwrap_or_default();
        if run.reason.is_none() {
            fail(run, reason, format!("{why}{detail}"));
        }
        if !restore.spec.cancel {
            decision.effects.push(Effect::CancelRestore(Box::new(restore.clone())));
        }
        return format!("{why}; cancelling the Restore");
    }
    if restore.spec.cancel && run.reason.is_none() {
        fail(run, Reason::DrillStopped, format!("Restore {} was cancelled", run.name));
    }
    format!("restoring {} into scratch namespaces", counted(run.sites, "Site"))
}

pub(super) fn describe_scratch(facts: &Facts) -> String {
    let namespaces = counted(facts.scratch.len(), "scratch namespace");
    match facts.scratch.iter().find_map(|s| Some((&s.namespace.name, s.terminating.as_ref()?))) {
        Some((name, (_, why))) => {
            format!("deleting {namespaces}; namespace {name}: {why}")
        }
        None => format!("deleting {namespaces}"),
    }
}

/// Deletes the scratch namespaces that the status lists, and adds the others to the status.
pub(super) fn delete_scratch(facts: &Facts, decision: &mut Decision) {
    let is_recorded = facts.drill.status.as_ref().map(|status| &status.scratch_namespaces);
    let is_recorded =
        |namespace: &NamespaceRef| is_recorded.is_some_and(|all| all.contains(namespace));
    let open = facts.scratch.iter().filter(|scratch| scratch.terminating.is_none());
    let to_delete: Vec<NamespaceRef> =
        open.map(|scratch| scratch.namespace.clone()).filter(|n| is_recorded(n)).collect();
    if !to_delete.is_empty() {
        decision.effects.push(Effect::DeleteNamespaces(to_delete));
    }
    decision.status.scratch_namespaces =
        facts.scratch.iter().map(|scratch| scratch.namespace.clone()).collect();
    decision.requeue = Some(POLL_INTERVAL);
}

/// Whether nothing has begun to remove the drill or its scratch namespaces.
pub(super) fn may_keep(facts: &Facts) -> bool {
    facts.drill.metadata.deletion_timestamp.is_none()
        && facts.scratch.iter().all(|it| it.terminating.is_none())
}

fn cleaning_up(facts: &Facts, decision: &mut Decision, run: &mut DrillRun, now: Time) -> String {
    // Wait for the Restore to stop, because it may still be creating namespaces.
    if let Some(restore) = own_restore(facts).filter(|restore| !restore.has_ended()) {
        if !restore.spec.cancel {
            decision.effects.push(Effect::CancelRestore(Box::new(restore.clone())));
        }
        decision.requeue = Some(POLL_INTERVAL);
        return "cancelling the Restore".to_owned();
    }
    if facts.scratch.is_empty() {
        decision.status.scratch_namespaces.clear();
        run.stage = DrillStage::Recording;
        decision.requeue = Some(AFTER_WRITE);
        return "cleanup finished; recording the result".to_owned();
    }
    if let Some(seconds) = facts.drill.spec.keep_seconds.filter(|_| may_keep(facts)) {
        decision.status.scratch_namespaces =
            facts.scratch.iter().map(|it| it.namespace.clone()).collect();
        decision.status.keep_until_time = Some(now.plus_seconds(seconds));
        run.stage = DrillStage::Recording;
        decision.requeue = Some(AFTER_WRITE);
        return "keeping the scratch namespaces; recording the result".to_owned();
    }
    delete_scratch(facts, decision);
    let is_stuck = |scratch: &Scratch| {
        scratch
            .terminating
            .as_ref()
            .is_some_and(|(since, _)| now.seconds_since(*since) >= CLEANUP_TIMEOUT_SECONDS)
    };
    if facts.scratch.iter().all(is_stuck) {
        run.stage = DrillStage::Recording;
    }
    describe_scratch(facts)
}

/// Finishes the run, and records its result in the store, on the Backups and in the drill's status.
fn record(facts: &Facts, decision: &mut Decision, mut run: DrillRun, now: Time) {
    let drill = &facts.drill;
    run.stage = DrillStage::Ended;
    run.completion_time = Some(now);
    let location =
        layout::drill_run(&drill.name_any(), &drill.uid().unwrap_or_default(), &run.name);
    run.evidence = Some(location);
    let outcome = *run.outcome.get_or_insert(DrillOutcome::Failed);
    let evidence = evidence::evidence(facts, &run, now);
    let results = evidence::site_results(&evidence);
    decision.effects.push(Effect::RecordEvidence(Box::new(evidence)));
    decision.effects.extend(results.into_iter().map(Effect::RecordResult));
    if let Some(restore) = own_restore(facts) {
        decision.effects.push(Effect::DeleteRestore(Box::new(restore.clone())));
    }
    let reason = outcome::reason(&run).unwrap_or(Reason::DrillFailed);
    let message = format!("run {}: {}", run.name, run.message.clone().unwrap_or_default());
    let (succeeded, value) = match outcome {
        DrillOutcome::Succeeded => (true, ConditionStatus::True),
        DrillOutcome::Failed => (false, ConditionStatus::False),
    };
    let generation = drill.metadata.generation;
    let status = &mut decision.status;
    status.conditions.set(ConditionType::Drilled, value, reason, message.clone(), generation, now);
    if succeeded {
        status.last_success_time = Some(now);
    }
    status.run = None;
    status.runs.insert(0, run);
    status.runs.truncate(MAX_RUN_HISTORY);
    decision.events.push(EventRecord { warning: !succeeded, reason, note: message });
    decision.requeue = Some(AFTER_WRITE);
    decision.ended = Some(outcome);
}
