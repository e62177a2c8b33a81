//! Decides when a Site's scheduled backup is due. Schedules use the CronJob syntax. Pure functions.

use kube::ResourceExt;

use crate::cluster::objects::activity::not_active;
use crate::cluster::objects::scheduled_backup;
use crate::cluster::runtime::schedule::{Schedule, hash};
use crate::kinds::{
    Backup, BackupSchedule, ConditionStatus, ConditionType, Conditions, LastBackup, Reason, Site,
    Time, names,
};

/// Sites with the same schedule start in this many groups. Each group shares one metadata list of
/// the cluster.
const GROUPS: i64 = 5;
/// How long the scheduler waits for a Backup to record its own slot.
const DEFERRED_RECORD_SECONDS: i64 = 120;
/// It waits one more second for this many Sites that are due together. Otherwise it would write to each Site of a large group
/// again, which delays the others further.
const SITES_PER_SECOND: usize = 10;

/// The backup that is due for a Site, and the schedule fields of its status.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// The slot that is due, and its Backup.
    pub due: Option<(Time, Backup)>,
    /// The `BackupScheduled` condition. `None` if the Site has no schedule.
    pub condition: Option<(ConditionStatus, Reason, String)>,
    pub next: Option<Time>,
}

pub fn decide(site: &Site, now: Time) -> Decision {
    let Some(spec) = &site.spec.schedule() else {
        return Decision { due: None, condition: None, next: None };
    };
    let not_due = |value, reason, message: String, next| Decision {
        due: None,
        condition: Some((value, reason, message)),
        next,
    };
    let table = match parse_schedule(spec, site) {
        Ok(table) => table,
        Err(why) => {
            let message = format!("{why}; scheduled backups are stopped until you fix this");
            return not_due(ConditionStatus::False, Reason::InvalidSchedule, message, None);
        }
    };
    if spec.suspend {
        let message =
            "scheduled backups are suspended because spec.backup.suspend is true".to_owned();
        return not_due(ConditionStatus::False, Reason::Suspended, message, None);
    }
    let status = site.status.as_ref();
    let since = status
        .and_then(|s| s.last_schedule_time)
        .or_else(|| site.metadata.creation_timestamp.as_ref().map(Time::from))
        // A future time, written while a clock was wrong, must not block the schedule.
        .map_or(now, |since| since.min(now));
    let Some(slot) = table.latest(now).filter(|slot| *slot > since).or_else(|| first_slot(site))
    else {
        let message = format!("backups run on schedule {}", spec.words());
        return not_due(ConditionStatus::True, Reason::Scheduled, message, table.next(now));
    };
    // After missed slots, only the latest one runs.
    if let Some(why) = not_active(site) {
        let message = format!(
            "backups are paused because the Site {why}; the backup for {slot} runs when the Site \
             is active"
        );
        return not_due(ConditionStatus::False, Reason::EntityNotActive, message, None);
    }
    Decision {
        due: Some((slot, scheduled_backup::new(site, &name(site, slot), now))),
        condition: Some((
            ConditionStatus::True,
            Reason::Scheduled,
            format!("backups run on schedule {}", spec.words()),
        )),
        next: table.next(now),
    }
}

/// Returns an extra slot for an adopted Site, which already has data to lose.
fn first_slot(site: &Site) -> Option<Time> {
    let adopted = site.annotations().get(names::ANNOTATION_FIRST_BACKUP)?;
    let status = site.status.as_ref()?;
    let is_due = status.last_schedule_time.is_none()
        && status.last_backup.is_none()
        && status.namespaces.iter().any(|it| it.uid == *adopted);

    // A backup counts for its slot only if it is verified in a later second.
    let created = Time::from(site.metadata.creation_timestamp.as_ref()?);
    is_due.then(|| created.plus_seconds(-1))
}

/// Postpones a due backup while the clocks of the operator and the API server differ by `skew`
/// seconds. A backup dated in the future would be kept too long. The slot runs when the clocks
/// agree.
pub fn with_clocks(decision: Decision, skew: Option<i64>) -> Decision {
    let (Some((slot, _)), Some(skew)) = (&decision.due, skew) else { return decision };
    let message = format!(
        "the backup for {slot} is postponed because the clocks of the operator and the API server \
         differ by {} min; synchronize the clocks",
        skew / 60
    );
    let condition = Some((ConditionStatus::False, Reason::ClocksDisagree, message));
    Decision { due: None, condition, next: None }
}

/// Reports `BackupFailed` if the Backup of the last slot failed, with the cause and the time of the
/// last success.
pub fn with_last(decision: Decision, site: &Site, last: Option<&Backup>) -> Decision {
    let Some((ConditionStatus::True, Reason::Scheduled, schedule)) = &decision.condition else {
        return decision;
    };
    let status = site.status.as_ref();
    let slot = status.and_then(|status| status.last_schedule_time);
    if slot.is_none_or(|slot| has_succeeded_since(site, slot)) {
        return decision;
    }
    let succeeded =
        last.and_then(|last| last.status.as_ref()?.conditions.get(ConditionType::Succeeded));
    let failed = succeeded.filter(|succeeded| succeeded.status == ConditionStatus::False);
    let (Some(last), Some(failed)) = (last, failed) else { return decision };
    let since = match status.and_then(|status| status.last_backup.as_ref()) {
        Some(backup) => format!("since {} ({})", backup.verified_time, backup.name),
        None => "yet".to_owned(),
    };
    let (name, why) = (last.name_any(), &failed.message);
    let message = format!("{schedule}, but none has succeeded {since}; Backup {name}: {why}");
    let condition = Some((ConditionStatus::False, Reason::BackupFailed, message));
    Decision { condition, ..decision }
}

/// Returns until when the scheduler may skip recording the due slot in the Site's status. The
/// Backup records it together with `lastBackup`, which saves a write. Returns `None` if the
/// condition has changed or the next slot is near.
pub fn defer_recording(
    site: &Site,
    decision: &Decision,
    together: usize,
    now: Time,
) -> Option<Time> {
    let conditions = &site.status.as_ref()?.conditions;
    let (_, reason, _) = decision.condition.as_ref()?;
    let is_unchanged = *reason == Reason::Scheduled
        && conditions.reports(ConditionType::BackupScheduled, *reason, site.metadata.generation);
    let longest = decision.next?.seconds_since(now) / 2;
    let seconds = DEFERRED_RECORD_SECONDS + (together / SITES_PER_SECOND) as i64;
    (is_unchanged && longest > DEFERRED_RECORD_SECONDS)
        .then(|| now.plus_seconds(seconds.min(longest)))
}

/// Returns this backup's slot and the next start time, unless the Site has already recorded them.
pub fn unrecorded_slot(site: &Site, verified: &LastBackup) -> Option<(Time, Option<Time>)> {
    let Decision { due, next, .. } = decide(site, verified.verified_time);
    due.filter(|(_, backup)| backup.name_any() == verified.name).map(|(slot, _)| (slot, next))
}

pub fn has_succeeded_since(site: &Site, slot: Time) -> bool {
    let last = site.status.as_ref().and_then(|status| status.last_backup.as_ref());
    last.is_some_and(|last| last.verified_time > slot)
}

/// Returns the name of a slot's Backup. The name is deterministic, so a retry creates no duplicate.
pub fn name(site: &Site, slot: Time) -> String {
    let uid = site.uid().unwrap_or_default();
    let time = slot.utc().format("%Y%m%dt%H%M");
    scheduled_backup::name(site, &format!("{time}-{:06x}", hash(&uid) & 0xff_ffff))
}

/// Parses the schedule and adds the Site's jitter, so that a fleet does not start all at once.
fn parse_schedule(spec: &BackupSchedule, site: &Site) -> Result<Schedule, String> {
    let uid = site.uid().unwrap_or_default();
    let table =
        Schedule::new("spec.backup", &spec.schedule, spec.time_zone.as_deref(), Some(&uid))?;
    // Hooks typically dump databases, so spread Sites with hooks individually instead of in groups.
    Ok(if site.hooks().run_in_backups() { table } else { table.in_groups(GROUPS) })
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
