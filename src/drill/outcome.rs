//! Computes the result of a run from its finished Restore. Pure functions.

use std::collections::BTreeMap;

use crate::kinds::{
    ConditionType, Conditions, DrillOutcome, DrillRun, NotProved, Reason, Restore, RestoreFailure,
    VerifiedSite,
};

/// Maximum number of `notProved` entries in a run's status.
const MAX_NOT_PROVED: usize = 100;
/// Maximum number of failures in a run's status.
const MAX_FAILURES: usize = 20;

/// Copies the results of the Restore into the run. A run that timed out or was stopped keeps its
/// reason.
pub fn evaluate(run: &mut DrillRun, restore: &Restore) {
    let status = restore.status.clone().unwrap_or_default();
    let verified = &status.verified_sites;
    run.sites = restore.spec.source.drill.as_ref().map_or(0, |drill| len(&drill.archives));
    run.verified = len(verified);
    run.objects = verified.iter().map(|site| site.objects).sum();
    if let (Some(started), Some(ended), true) =
        (status.start_time, status.completion_time, run.verified > 0)
    {
        let seconds = ended.seconds_since(started).max(0);
        run.recovery_seconds = Some(seconds);
        run.objects_per_second = Some(run.objects / seconds.max(1));
    }
    let sorted = |field: fn(&crate::kinds::SiteDrill) -> i64| -> Vec<i64> {
        let mut all: Vec<i64> =
            verified.iter().filter_map(|s| s.drill.as_ref()).map(field).collect();
        all.sort_unstable();
        all
    };
    run.create_milliseconds = median(&sorted(|site| site.create_milliseconds));
    run.verify_milliseconds = median(&sorted(|site| site.verify_milliseconds));
    let totals = sorted(|site| site.create_milliseconds + site.verify_milliseconds);
    run.slowest_site_milliseconds = totals.last().copied();
    run.not_proved = not_proved(verified);
    run.failures = status.failures.iter().take(MAX_FAILURES).cloned().collect();
    let all = status.conditions.is_true(ConditionType::Succeeded) && run.verified == run.sites;
    if let Some(Reason::DrillTimeout | Reason::DrillStopped) = reason(run) {
        run.outcome = Some(DrillOutcome::Failed);
        return;
    }
    let counts = format!("{} of {} Sites restored and verified", run.verified, run.sites);
    let (outcome, reason, message) = if all {
        let seconds = run.recovery_seconds.unwrap_or_default();
        let files = untested_files(run).map(|it| format!("; it {it}")).unwrap_or_default();
        let message = format!(
            "{counts}: {} objects in {seconds} s{files}; see notProved for what was not tested",
            run.objects
        );
        (DrillOutcome::Succeeded, Reason::Drilled, message)
    } else {
        let summary = status.conditions.get(ConditionType::Succeeded).map(|c| c.message.clone());
        let first = status.failures.first().map(describe_failure).or(summary).unwrap_or_default();
        (DrillOutcome::Failed, Reason::DrillFailed, format!("{counts}; {first}"))
    };
    run.outcome = Some(outcome);
    run.reason = Some(reason.to_string());
    run.message = Some(message);
}

/// Says how many PVCs a run has left without their files.
pub fn untested_files(run: &DrillRun) -> Option<String> {
    let claims = run.not_proved.iter().filter(|it| it.what == "PersistentVolumeClaim");
    let count: i64 = claims.map(|it| it.objects).sum();
    (count > 0)
        .then(|| format!("restored no files of {}", crate::kinds::format::counted(count, "PVC")))
}

pub fn reason(run: &DrillRun) -> Option<Reason> {
    let recorded = run.reason.as_ref()?;
    Reason::ALL.iter().copied().find(|reason| reason.as_str() == recorded)
}

fn len<T>(all: &[T]) -> i64 {
    i64::try_from(all.len()).unwrap_or(i64::MAX)
}

fn median(sorted: &[i64]) -> Option<i64> {
    sorted.get(sorted.len() / 2).copied()
}

fn describe_failure(failure: &RestoreFailure) -> String {
    match &failure.object {
        Some(object) => format!("Site {}, {object}: {}", failure.site, failure.message),
        None => format!("Site {}: {}", failure.site, failure.message),
    }
}

/// Sums the untested objects of all Sites, largest count first.
fn not_proved(sites: &[VerifiedSite]) -> Vec<NotProved> {
    let mut counts: BTreeMap<(&str, &str), i64> = BTreeMap::new();
    for entry in sites.iter().filter_map(|site| site.drill.as_ref()).flat_map(|d| &d.not_proved) {
        *counts.entry((&entry.what, &entry.why)).or_default() += entry.objects;
    }
    let mut all: Vec<NotProved> = counts
        .into_iter()
        .map(|((what, why), objects)| NotProved {
            what: what.to_owned(),
            objects,
            why: why.to_owned(),
        })
        .collect();
    all.sort_by_key(|entry| std::cmp::Reverse(entry.objects));
    all.truncate(MAX_NOT_PROVED);
    all
}
