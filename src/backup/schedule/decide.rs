//! When a Site's scheduled backup is due, in CronJob's words. Pure.

use kube::ResourceExt;

use crate::api::{
    Backup, BackupPurpose, BackupSchedule, BackupSpec, ConditionStatus, ConditionType, Conditions,
    LastBackup, Reason, Site, SiteRef, SiteState, Time, names,
};
use crate::cluster::runtime::schedule::{Schedule, hash};

/// The longest name of a Backup that begins with the Site's.
const LONGEST_SITE: usize = 200;
/// In so many groups begin the Sites of one schedule: each group shares a survey of the cluster.
const GROUPS: i64 = 5;
/// For so long it is left to a Backup to note its slot.
const UNNOTED_SECONDS: i64 = 120;

/// What is to be done about a Site's schedule, and what its status is to say of it.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    /// The slot that is due, and its Backup.
    pub due: Option<(Time, Backup)>,
    /// The condition `BackupScheduled`; none: the Site has no schedule.
    pub condition: Option<(ConditionStatus, Reason, String)>,
    pub next: Option<Time>,
}

pub fn decide(site: &Site, now: Time) -> Decision {
    let Some(spec) = &site.spec.backup else {
        return Decision { due: None, condition: None, next: None };
    };
    let waits = |holds, reason, message: String, next| Decision {
        due: None,
        condition: Some((holds, reason, message)),
        next,
    };
    let table = match timetable(spec, site) {
        Ok(table) => table,
        Err(why) => {
            let message =
                format!("{why}: no backup is made by this schedule until it is corrected");
            return waits(ConditionStatus::False, Reason::InvalidSchedule, message, None);
        }
    };
    if spec.suspend {
        let message = "spec.backup.suspend is true".to_owned();
        return waits(ConditionStatus::False, Reason::Suspended, message, None);
    }
    let status = site.status.as_ref();
    let since = status
        .and_then(|s| s.last_schedule_time)
        .or_else(|| site.metadata.creation_timestamp.as_ref().map(Time::from))
        // One that a wrong clock has written must not stop the schedule until then.
        .map_or(now, |since| since.min(now));
    let Some(slot) = table.latest(now).filter(|slot| *slot > since) else {
        let message = format!("backups are made at {}", spec.words());
        return waits(ConditionStatus::True, Reason::Scheduled, message, table.next(now));
    };
    // Missed ones are made up for once, by the latest.
    if let Some(why) = not_active(site) {
        let message = format!("paused: the Site {why}; the backup of {slot} is made up for then");
        return waits(ConditionStatus::False, Reason::EntityNotActive, message, None);
    }
    Decision {
        due: Some((slot, backup(site, spec, slot, now))),
        condition: Some((
            ConditionStatus::True,
            Reason::Scheduled,
            format!("backups are made at {}", spec.words()),
        )),
        next: table.next(now),
    }
}

/// The same, unless the operator's clock is ahead of the API server's by so many seconds, or behind it: a
/// Backup of a time to come would be kept for as much longer. Its slot is made up for once they agree.
pub fn with_clocks(decision: Decision, skew: Option<i64>) -> Decision {
    let (Some((slot, _)), Some(skew)) = (&decision.due, skew) else { return decision };
    let message = format!(
        "the backup of {slot} waits: the operator's clock and the API server's differ by {} min: set them right",
        skew / 60
    );
    let condition = Some((ConditionStatus::False, Reason::ClocksDisagree, message));
    Decision { due: None, condition, next: None }
}

/// The same, where the Backup of the last slot has not succeeded: since when none has, and why.
pub fn with_last(decision: Decision, site: &Site, last: Option<&Backup>) -> Decision {
    let Some((ConditionStatus::True, Reason::Scheduled, words)) = &decision.condition else {
        return decision;
    };
    let status = site.status.as_ref();
    let slot = status.and_then(|status| status.last_schedule_time);
    if slot.is_none_or(|slot| has_succeeded_since(site, slot)) {
        return decision;
    }
    let said = last.and_then(|last| last.status.as_ref()?.conditions.get(ConditionType::Succeeded));
    let failed = said.filter(|said| said.status == ConditionStatus::False);
    let (Some(last), Some(failed)) = (last, failed) else { return decision };
    let since = match status.and_then(|status| status.last_backup.as_ref()) {
        Some(backup) => format!("since {} ({})", backup.verified_time, backup.name),
        None => "yet".to_owned(),
    };
    let (name, why) = (last.name_any(), &failed.message);
    let message = format!("{words}, and none has succeeded {since}: Backup {name}: {why}");
    let condition = Some((ConditionStatus::False, Reason::BackupFailed, message));
    Decision { condition, ..decision }
}

/// Until when the slot that is due need not be noted on the Site: its Backup does that in the write in which it
/// says that it is verified. None: there is more to tell, or the next slot is near, which must know of this one.
pub fn note_later(site: &Site, decision: &Decision, now: Time) -> Option<Time> {
    let said = site.status.as_ref()?.conditions.get(ConditionType::BackupScheduled)?;
    let (_, reason, message) = decision.condition.as_ref()?;
    let is_told = *reason == Reason::Scheduled && said.message == *message;
    let is_far = decision.next?.seconds_since(now) > 2 * UNNOTED_SECONDS;
    (is_told && is_far).then(|| now.plus_seconds(UNNOTED_SECONDS))
}

/// The slot of this backup and when the next one begins, unless the Site has noted them.
pub fn unnoted_slot(site: &Site, made: &LastBackup) -> Option<(Time, Option<Time>)> {
    let Decision { due, next, .. } = decide(site, made.verified_time);
    due.filter(|(_, backup)| backup.name_any() == made.name).map(|(slot, _)| (slot, next))
}

pub fn has_succeeded_since(site: &Site, slot: Time) -> bool {
    let last = site.status.as_ref().and_then(|status| status.last_backup.as_ref());
    last.is_some_and(|last| last.verified_time > slot)
}

/// Name of the Backup of a slot: the same, whoever makes it and however often.
pub fn name(site: &Site, slot: Time) -> String {
    let mut of: String = site.name_any();
    of.truncate(LONGEST_SITE);
    let uid = site.uid().unwrap_or_default();
    let time = slot.utc().format("%Y%m%dt%H%M");
    format!("{of}-{time}-{:06x}", hash(&uid) & 0xff_ffff)
}

fn backup(site: &Site, spec: &BackupSchedule, slot: Time, now: Time) -> Backup {
    Backup::new(
        &name(site, slot),
        BackupSpec {
            site_ref: SiteRef {
                name: site.name_any(),
                uid: site.uid(),
                id: Some(site.spec.id.clone()),
            },
            purpose: BackupPurpose::Scheduled,
            keep_until_time: Some(now.plus_seconds(spec.keep_seconds)),
        },
    )
}

/// Why a Site is not backed up by its schedule now, to be read after "the Site".
fn not_active(site: &Site) -> Option<String> {
    let restore = site.annotations().get(names::ANNOTATION_RESTORE);
    if let Some(restore) = restore {
        return Some(format!("is being restored by Restore {restore}"));
    }
    if site.metadata.deletion_timestamp.is_some()
        || site.annotations().contains_key(names::ANNOTATION_RECREATE)
    {
        return Some("is being deleted or created anew".to_owned());
    }
    let status = site.status.as_ref();
    if let Some(deletion) = status.and_then(|s| s.deletion.as_ref()) {
        return Some(format!("is held by DeletionRequest {}", deletion.request_ref.name));
    }
    match status.and_then(|s| s.state) {
        Some(SiteState::Active) => None,
        Some(SiteState::Degraded) if has_its_content(site) => None,
        Some(state) => Some(format!("is {state:?}")),
        None => Some("was not looked at yet".to_owned()),
    }
}

/// Whether a degraded Site still has the namespaces that it owns, so that a backup is of use.
fn has_its_content(site: &Site) -> bool {
    let Some(status) = &site.status else { return false };
    let unsettled = [Reason::NamespaceLost, Reason::NamespaceTerminating, Reason::Progressing];
    let ready = status.conditions.get(ConditionType::Ready);
    !status.namespaces.is_empty()
        && ready.is_some_and(|ready| unsettled.iter().all(|reason| ready.reason != reason.as_str()))
}

/// When slots come, and by how much this Site's backups begin later: a fleet must not begin at once.
fn timetable(spec: &BackupSchedule, site: &Site) -> Result<Schedule, String> {
    let uid = site.uid().unwrap_or_default();
    let table =
        Schedule::new("spec.backup", &spec.schedule, spec.time_zone.as_deref(), Some(&uid))?;
    // Hooks dump databases: not hundreds in one second.
    Ok(if site.hooks().before_backup.is_empty() { table.in_groups(GROUPS) } else { table })
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
