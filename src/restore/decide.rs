//! Decides the next step for a Restore, and computes its status and events. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use crate::kinds::{
    ClaimResult, Command, Condition, ConditionStatus, ConditionType, Conditions, EstimateBasis,
    ObjectCounts, Reason, RestoreFailure, RestoreStatus, SiteCounts, StageEstimate, Time,
};
use kube::ResourceExt;

use super::estimate::{Estimate, Eta, Milestone};
use super::job::{MAX_MESSAGE_BYTES, SitePhase, SiteReport};
use super::missing;
use super::source::selection::SourceError;
use super::source::{self, Facts, RestoreScope};
use crate::cluster::EventRecord;
use crate::kinds::format::{counted, displayed};

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Only the status needs to be written.
    Report(Box<Decision>),
    Work(RestoreScope),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    pub status: RestoreStatus,
    pub events: Vec<EventRecord>,
    /// When to reconcile again. `None` if the Restore has ended.
    pub requeue: Option<Duration>,
}

const MAX_VOLUMES: usize = 1000;
/// The limit of `status.verifiedSites`. After a restart, the other Sites are verified again.
const MAX_VERIFIED: usize = 1000;
const MAX_DESCRIBED_VOLUMES: usize = 100;

/// The requeue interval while the source is not available, such as a request that is still
/// deleting.
const SOURCE_RETRY: Duration = Duration::from_secs(10);
/// The requeue interval while sites are unfinished.
const SITE_RETRY: Duration = Duration::from_secs(2);
const MAX_ENTRIES: usize = 100;

pub fn decide(facts: &Facts, now: Time) -> Step {
    let old = facts.restore.status.clone().unwrap_or_default();
    if facts.restore.has_ended() {
        return Step::Report(Box::new(Decision { status: old, events: vec![], requeue: None }));
    }
    let decision = match source::scope(facts) {
        Ok(scope) => return Step::Work(scope),
        Err(SourceError::Refused(reason, message)) => refused(facts, reason, message, now),
        // A Restore that has started must still release its sites, and needs its source for that.
        Err(SourceError::Waiting(_, message))
            if facts.restore.spec.cancel && old.start_time.is_none() =>
        {
            let message = format!("cancelled before the restore started: {message}");
            refused(facts, Reason::CancelledByUser, message, now)
        }
        Err(SourceError::Waiting(reason, message)) => waiting_decision(facts, reason, message, now),
    };
    Step::Report(Box::new(decision))
}

/// Computes the status and events of a Restore from the state of its sites.
pub fn report(
    facts: &Facts,
    sites: &[SiteReport],
    estimate: Option<&Estimate>,
    now: Time,
) -> Decision {
    let old = facts.restore.status.clone().unwrap_or_default();
    let mut status = RestoreStatus {
        observed_generation: facts.restore.metadata.generation,
        conditions: old.conditions.clone(),
        start_time: old.start_time.or(Some(now)),
        verified_sites: old.verified_sites.clone(),
        drill_hooks: old.drill_hooks.clone(),
        waves: old.waves.clone(),
        notices: source::notices(facts),
        volumes: volumes(&old, sites),
        missing: facts.missing.clone().or(old.missing.clone()).filter(|it| !it.objects.is_empty()),
        ..Default::default()
    };
    let name = facts.restore.name_any();
    status.notices.extend(status.missing.iter().map(|it| missing::notice(it, Some(&name))));
    let mut counts = SiteCounts { total: len(sites), ..Default::default() };
    let mut objects = ObjectCounts::default();
    let mut waits = vec![];
    let is_rollback = facts.restore.leads_rollbacks();
    let pointless = if is_rollback { None } else { as_pointless_revert(sites) };
    for site in pointless.as_deref().unwrap_or(sites) {
        objects.total += site.total;
        objects.done += site.done.min(site.total);
        status.notices.extend(site.notices.iter().cloned());
        match &site.phase {
            SitePhase::Queued => counts.queued += 1,
            SitePhase::Restoring(why) => {
                counts.restoring += 1;
                waits.extend(why.iter().map(|(reason, why)| (*reason, &site.name, why)));
            }
            SitePhase::Verified(verified) => {
                counts.verified += 1;
                // A result with namespaces is recorded on the Site itself, in `status.lastRestore`.
                let recorded_on_site = !verified.namespaces.is_empty();
                let known = status.verified_sites.iter().any(|v| v.name == verified.name);
                if !recorded_on_site && !known {
                    status.verified_sites.push(verified.clone());
                }
            }
            SitePhase::Incomplete(verified, refused) => {
                counts.failed += 1;
                counts.incomplete += 1;
                status.verified_sites.retain(|known| known.name != verified.name);
                if verified.namespaces.is_empty() {
                    status.verified_sites.push(verified.clone());
                }
                // After a restart, only the old status still has the failures.
                let old_failures =
                    old.failures.iter().filter(|failure| failure.site == verified.name);
                match refused.is_empty() {
                    true => status.failures.extend(old_failures.cloned()),
                    false => status.failures.extend(refused.iter().cloned()),
                }
            }
            SitePhase::Failed(failures) => {
                counts.failed += 1;
                if failures.iter().any(|it| it.reason == Reason::TenantDown.as_str()) {
                    status.verified_sites.retain(|known| known.name != site.name);
                }
                status.failures.extend(failures.iter().cloned());
            }
        }
    }
    // After a restart, only the old status still has the notices for finished objects.
    for earlier in old.notices.iter().filter(|notice| notice.object.is_some()) {
        let same = |new: &RestoreFailure| {
            (&new.site, &new.object) == (&earlier.site, &earlier.object)
                && is_missing_volume(&new) == is_missing_volume(&earlier)
        };
        if !status.notices.iter().any(same) {
            status.notices.push(earlier.clone());
        }
    }
    status.verified_sites.truncate(MAX_VERIFIED);
    let notices = status.notices.len();
    let volume_note = match status.notices.iter().filter(is_missing_volume).count() {
        0 => String::new(),
        n => format!(
            "; {} restored without the original volume (see status.notices)",
            counted(n, "PVC")
        ),
    };
    // The cause of a stop comes before the Sites that it has stopped.
    status.failures.sort_by_key(|it| it.reason == Reason::WaveStopped.as_str());
    truncate_entries(&mut status.failures);
    // Sort missing volumes first and the most common notice last, so that it cannot hide the others.
    let is_common = |notice: &RestoreFailure| {
        [Reason::StatusRestoredLate, Reason::NothingToRestore]
            .iter()
            .any(|it| notice.reason == it.as_str())
    };
    status.notices.sort_by_key(|notice| {
        (
            !is_surprising(notice),
            !is_missing_volume(&notice),
            notice.reason != Reason::AccessGranted.as_str(),
            is_common(notice),
        )
    });
    truncate_entries(&mut status.notices);
    let mut notes = vec![];
    if old.start_time.is_none() {
        let note =
            format!("started the restore (sites: {}, objects: {})", counts.total, objects.total);
        notes.push(EventRecord::normal(Reason::Restoring, note));
        notes.extend(source::missing_kinds_event(facts));
    }
    notes.extend(new_failures(&old, &status));
    let lost: Vec<String> =
        status.notices.iter().filter(is_missing_volume).map(describe_failure).collect();
    if !lost.is_empty() && !old.notices.iter().any(|notice| is_missing_volume(&notice)) {
        let first: Vec<String> = lost.into_iter().take(5).collect();
        notes.push(EventRecord::warning(Reason::DiskMissing, first.join("; ")));
    }
    let progress = format!("{} of {} sites verified{volume_note}", counts.verified, counts.total);
    let way_back = match is_rollback && (counts.verified > 0 || !status.volumes.is_empty()) {
        true => {
            format!("; to undo, run `{}`", Command::Undo { restore: &facts.restore.name_any() })
        }
        false => String::new(),
    };
    let cancelled = facts.restore.spec.cancel;
    let ended = counts.queued == 0 && counts.restoring == 0;
    let conditions = &mut status.conditions;
    let generation = facts.restore.metadata.generation;
    if ended {
        let (reason, message) = if counts.failed == 0 && is_rollback {
            (Reason::RolledBack, format!("{progress}{way_back}"))
        } else if counts.failed == 0 {
            let (objects, notices) = (counted(objects.done, "object"), counted(notices, "notice"));
            (Reason::Verified, format!("{progress}, {objects}; {notices}"))
        } else {
            let first = status.failures.first().map(describe_failure).unwrap_or_default();
            let lost = counts.failed - counts.incomplete;
            let lost = if lost > 0 { format!(", {lost} failed") } else { String::new() };
            let incomplete = match counts.incomplete {
                0 => String::new(),
                n => format!(
                    ", {n} in service with missing objects (fix the errors or list the objects in \
                     spec.exclude or --exclude, then create a new Restore)"
                ),
            };
            let message =
                format!("{progress}{lost}{incomplete}: see status.failures; {first}{way_back}");
            let reason = if cancelled { Reason::CancelledByUser } else { Reason::PartiallyFailed };
            (reason, message)
        };
        set_final_conditions(conditions, counts.failed == 0, reason, &message, generation, now);
        status.completion_time = old.completion_time.or(Some(now));
        if old.completion_time.is_none() {
            notes.push(EventRecord { warning: counts.failed > 0, reason, note: message });
        }
    } else {
        // The Sites of later waves only wait for the others.
        let first = waits.into_iter().min_by_key(|(reason, _, _)| *reason == Reason::AwaitingWave);
        let waiting = first.map(|(reason, site, why)| (reason, format!("site {site}: {why}")));
        status.waiting_for = waiting.as_ref().map(|(_, why)| displayed(why, MAX_MESSAGE_BYTES));
        let (reason, message) = match waiting {
            Some((reason, why)) => (reason, format!("{progress}; {why}")),
            None => (Reason::Progressing, progress),
        };
        let unknown = ConditionStatus::Unknown;
        conditions.unset(ConditionType::Stalled);
        for (type_, status) in [
            (ConditionType::Reconciling, ConditionStatus::True),
            (ConditionType::Succeeded, unknown),
            (ConditionType::Verified, unknown),
        ] {
            conditions.set(type_, status, reason, message.clone(), generation, now);
        }
    }
    if !ended {
        // A Site counts its objects again after each wait.
        objects.done =
            objects.done.max(old.objects.as_ref().map_or(0, |it| it.done)).min(objects.total);
        set_estimate(&mut status, &old, estimate, now);
    }
    status.sites = Some(counts);
    status.objects = Some(objects);
    Decision { status, events: notes, requeue: (!ended).then_some(SITE_RETRY) }
}

/// Fails the Sites of a revert if none of them differs from its backup, which then has the damage too.
fn as_pointless_revert(sites: &[SiteReport]) -> Option<Vec<SiteReport>> {
    let fail = |site: &SiteReport| {
        let notice =
            site.notices.iter().find(|it| it.reason == Reason::NothingToRestore.as_str())?;
        let phase = SitePhase::Failed(vec![notice.clone()]);
        matches!(site.phase, SitePhase::Verified(_)).then(|| SiteReport {
            phase,
            notices: vec![],
            ..site.clone()
        })
    };
    sites.iter().map(fail).collect()
}

/// Lists the data of the PVCs. After a restart, only the old status has those of the finished sites.
fn volumes(old: &RestoreStatus, sites: &[SiteReport]) -> Vec<ClaimResult> {
    let all = old.volumes.iter().chain(sites.iter().flat_map(|site| &site.volumes));
    let by_claim: BTreeMap<&String, &ClaimResult> = all.map(|it| (&it.claim, it)).collect();
    limited(by_claim.into_values())
}

/// Keeps `status.volumes` within its limits. Lost files come first, and only the first entries keep their
/// messages.
pub fn limited<'a>(volumes: impl IntoIterator<Item = &'a ClaimResult>) -> Vec<ClaimResult> {
    let mut all: Vec<&ClaimResult> = volumes.into_iter().collect();
    all.sort_by_key(|it| it.lost_files == 0);
    let shorten = |(at, it): (usize, &ClaimResult)| match at < MAX_DESCRIBED_VOLUMES {
        true => it.clone(),
        false => ClaimResult { message: String::new(), ..it.clone() },
    };
    all.into_iter().take(MAX_VOLUMES).enumerate().map(shorten).collect()
}

fn set_estimate(
    status: &mut RestoreStatus,
    old: &RestoreStatus,
    estimate: Option<&Estimate>,
    now: Time,
) {
    let Some(estimate) = estimate else {
        let message = "no estimate yet: too few sites or volumes have finished, and the backup store has \
             no timings of work of this size from earlier restores or drills";
        status.estimate_basis =
            Some(EstimateBasis { message: message.to_owned(), ..Default::default() });
        return;
    };
    let end = estimate.end.as_ref();
    let stages = [
        (Milestone::Queue, estimate.queue),
        (Milestone::Create, estimate.create),
        (Milestone::WaitForReady, end.and_then(|end| end.ready)),
        (Milestone::Verify, end.and_then(|end| end.all)),
    ];
    for (stage, left) in stages {
        let Some(left) = left else { continue };
        let previous = old.stages.iter().find(|previous| previous.stage == stage.as_str());
        let previous = previous.map(|previous| Eta {
            expected: previous.estimated_completion_time,
            no_later: previous.no_later_than_time,
        });
        let Eta { expected, no_later } = estimate.eta(left, previous, now);
        status.stages.push(StageEstimate {
            stage: stage.as_str().to_owned(),
            estimated_completion_time: expected,
            no_later_than_time: no_later,
        });
    }
    let verify = status.stages.iter().find(|previous| previous.stage == Milestone::Verify.as_str());
    status.estimated_completion_time = verify.map(|previous| previous.estimated_completion_time);
    status.no_later_than_time = verify.map(|previous| previous.no_later_than_time);
    let mut basis = estimate.basis();
    let unknown = match end {
        None => Some("workloads take to become ready"),
        Some(end) if end.all.is_none() => Some("afterRestore hooks take"),
        Some(_) => None,
    };
    if let Some(unknown) = unknown {
        basis.message.push_str("; no completion estimate yet: no run has measured how long ");
        basis.message.push_str(unknown);
    }
    status.estimate_basis = Some(basis);
}

/// In a new cluster every PVC has a notice, and those must not hide these.
fn is_surprising(notice: &RestoreFailure) -> bool {
    [Reason::BackupPassedOver, Reason::RevokedAccessRestored, Reason::ScheduledRequestLost]
        .map(Reason::as_str)
        .contains(&notice.reason.as_str())
        || notice.reason == Reason::ReferenceMissing.as_str() && notice.site.is_empty()
}

fn is_missing_volume(notice: &&RestoreFailure) -> bool {
    [Reason::DiskMissing, Reason::FilesLost].map(Reason::as_str).contains(&notice.reason.as_str())
}

/// Truncates a list to the status limit. Missing volumes come first. Each site then gets its first
/// entry before any site gets a second, so that one site cannot hide the others.
fn truncate_entries(all: &mut Vec<RestoreFailure>) {
    if all.len() <= MAX_ENTRIES {
        return;
    }

    let mut per_site: HashMap<String, usize> = HashMap::new();
    let mut ranked: Vec<(usize, RestoreFailure)> = vec![];
    for entry in all.drain(..) {
        let rank = per_site.entry(entry.site.clone()).or_default();
        // Entries without a site concern all sites, and always rank first.
        *rank += usize::from(*rank == 0 || !entry.site.is_empty());
        ranked.push((*rank, entry));
    }
    let is_urgent = |it: &RestoreFailure| {
        it.site.is_empty()
            || [Reason::ChangesNotUndone, Reason::AccessGranted, Reason::DataLeftBehind]
                .iter()
                .any(|of| it.reason == of.as_str())
    };
    ranked.sort_by_key(|(rank, entry)| {
        (!is_surprising(entry) && !is_missing_volume(&entry), *rank, !is_urgent(entry))
    });
    all.extend(ranked.into_iter().take(MAX_ENTRIES).map(|(_, entry)| entry));
}

fn len<T>(all: &[T]) -> i64 {
    all.len().try_into().unwrap_or(i64::MAX)
}

/// Returns one event for each new failure reason, with its first example.
fn new_failures(old: &RestoreStatus, new: &RestoreStatus) -> Vec<EventRecord> {
    let mut reported: BTreeSet<&str> = old.failures.iter().map(|f| f.reason.as_str()).collect();
    let mut notes = vec![];
    for failure in &new.failures {
        let reason = Reason::ALL.iter().find(|reason| reason.as_str() == failure.reason);
        if let Some(reason) = reason
            && reported.insert(&failure.reason)
        {
            notes.push(EventRecord::warning(*reason, describe_failure(failure)));
        }
    }
    notes
}

fn describe_failure(failure: &RestoreFailure) -> String {
    let RestoreFailure { site, object, .. } = failure;
    let message = failure.in_words();
    match (site.as_str(), object) {
        ("", None) => message,
        (site, None) => format!("site {site}: {message}"),
        ("", Some(object)) => format!("{object}: {message}"),
        (site, Some(object)) => format!("site {site}, {object}: {message}"),
    }
}

pub fn set_final_conditions(
    conditions: &mut Vec<Condition>,
    succeeded: bool,
    reason: Reason,
    message: &str,
    generation: Option<i64>,
    now: Time,
) {
    let status = if succeeded { ConditionStatus::True } else { ConditionStatus::False };
    conditions.unset(ConditionType::Reconciling);
    conditions.set(ConditionType::Succeeded, status, reason, message, generation, now);
    conditions.set(ConditionType::Verified, status, reason, message, generation, now);
    let why = (!succeeded).then_some((reason, message));
    conditions.set_abnormal(ConditionType::Stalled, why, generation, now);
}

fn refused(facts: &Facts, reason: Reason, message: String, now: Time) -> Decision {
    let mut status = facts.restore.status.clone().unwrap_or_default();
    let generation = facts.restore.metadata.generation;
    status.observed_generation = generation;
    status.completion_time = Some(now);
    status.waiting_for = None;
    forget_estimate(&mut status);
    set_final_conditions(&mut status.conditions, false, reason, &message, generation, now);
    Decision { status, events: vec![EventRecord::warning(reason, message)], requeue: None }
}

/// Clears the estimate, which is invalid while the Restore makes no progress.
fn forget_estimate(status: &mut RestoreStatus) {
    status.stages.clear();
    (status.estimated_completion_time, status.no_later_than_time) = (None, None);
    status.estimate_basis = None;
}

fn waiting_decision(facts: &Facts, reason: Reason, message: String, now: Time) -> Decision {
    let mut status = facts.restore.status.clone().unwrap_or_default();
    let generation = facts.restore.metadata.generation;
    status.observed_generation = generation;
    status.waiting_for = Some(displayed(&message, MAX_MESSAGE_BYTES));
    forget_estimate(&mut status);
    let already = status
        .conditions
        .get(ConditionType::Succeeded)
        .is_some_and(|c| c.reason == reason.as_str());
    for (type_, value) in [
        (ConditionType::Reconciling, ConditionStatus::True),
        (ConditionType::Succeeded, ConditionStatus::False),
    ] {
        status.conditions.set(type_, value, reason, message.clone(), generation, now);
    }
    let notes = if already { vec![] } else { vec![EventRecord::normal(reason, message)] };
    Decision { status, events: notes, requeue: Some(SOURCE_RETRY) }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
