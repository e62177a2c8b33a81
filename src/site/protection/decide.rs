//! Computes the conditions that report whether a Site's data is protected. Pure functions.

use std::time::Duration;

use kube::ResourceExt;

use crate::cluster::EventRecord;
use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::runtime::schedule::Schedule;
use crate::kinds::format::listed;
use crate::kinds::{
    Command, ConditionStatus, ConditionType, Conditions, Reason, RestoredVolume, Site, SiteStatus,
    Time,
};

/// How long a scheduled backup may take before it counts as missed, in seconds.
const GRACE_SECONDS: i64 = 600;
/// The longest wait before the age is checked again.
const MAX_WAIT: Duration = Duration::from_secs(6 * 3600);

/// One rollback takes at most this many PVCs.
const MAX_BINNED: usize = 32;

/// Sets `BackupCurrent`. Returns a warning if the Site has just become overdue, and when to check again.
pub fn backup_current(
    site: &Site,
    max_age: Option<i64>,
    status: &mut SiteStatus,
    now: Time,
) -> (Option<EventRecord>, Option<Duration>) {
    let last = status.last_backup.as_ref().map(|last| last.verified_time);
    let since = last.or_else(|| site.creation_timestamp().as_ref().map(Time::from)).unwrap_or(now);
    let schedule = match &site.spec.schedule() {
        Some(it) => Schedule::new(
            "spec.backup",
            &it.schedule,
            it.time_zone.as_deref(),
            site.uid().as_deref(),
        ),
        None => Err("spec.backup.schedule is none".to_owned()),
    };
    let second_missed = || {
        let schedule = schedule.as_ref().ok()?;
        Some(schedule.next(schedule.next(since)?)?.plus_seconds(GRACE_SECONDS))
    };
    let deadline = max_age.map(|seconds| since.plus_seconds(seconds)).or_else(second_missed);
    let (reason, message) = match (deadline, &schedule) {
        (Some(deadline), _) if deadline < now => {
            let newest = match last {
                Some(time) => format!("the newest verified backup is from {time}"),
                None => "the Site has no verified backup".to_owned(),
            };
            let limit = match max_age {
                Some(seconds) => format!("the DeletionPolicy allows a maximum age of {seconds} s"),
                None => "two scheduled backups were missed".to_owned(),
            };
            (Reason::BackupOverdue, format!("{newest}, and {limit}"))
        }
        (_, Err(why)) => (Reason::NoSchedule, format!("the Site has no backup schedule: {why}")),
        _ if last.is_none() => {
            (Reason::AwaitingFirstBackup, "the Site has no verified backup yet".to_owned())
        }
        _ => (Reason::BackupCurrent, "no backup is overdue".to_owned()),
    };
    let type_ = ConditionType::BackupCurrent;
    let is_new = status.conditions.get(type_).is_none_or(|old| old.reason != reason.as_str());
    let warning = (is_new && reason == Reason::BackupOverdue)
        .then(|| EventRecord::warning(reason, message.clone()));
    let value = if reason == Reason::BackupCurrent {
        ConditionStatus::True
    } else {
        ConditionStatus::False
    };
    status.conditions.set(type_, value, reason, message, site.metadata.generation, now);
    let left = deadline.and_then(|deadline| u64::try_from(deadline.seconds_since(now)).ok());
    (warning, left.map(|seconds| Duration::from_secs(seconds + 1).min(MAX_WAIT)))
}

/// Describes the volumes whose data is missing, if there are any.
pub fn missing_data(site: &Site, status: &SiteStatus) -> Option<String> {
    let describe = |it: &RestoredVolume| format!("{} (was {})", it.claim, it.volume);
    let claims: Vec<String> = status.missing_volumes.iter().map(describe).collect();
    (!claims.is_empty()).then(|| {
        format!(
            "the data of these PVCs was not restored: {}. Supply it (docs/runbooks/data-missing.md), then run {}. To continue without it, add --accept-data-loss",
            listed(&claims, 5),
            Command::Restore { id: &site.spec.id, at: None }
        )
    })
}

/// Sets `VolumesInBin`. Returns a warning if a volume has entered the recycle bin.
pub fn volumes_in_bin(
    site: &Site,
    volumes: &[Volume],
    status: &mut SiteStatus,
    now: Time,
) -> Option<EventRecord> {
    let mut newest: Vec<&Volume> = volumes.iter().collect();
    newest.sort_by_key(|it| std::cmp::Reverse(it.released));
    newest.truncate(MAX_BINNED);
    let mut new = newest.clone();
    new.retain(|it| !status.binned_volumes.contains(&it.name));
    status.binned_volumes = newest.iter().map(|it| it.name.clone()).collect();

    let message = describe_binned(&site.spec.id, &newest);
    let why = message.as_deref().map(|it| (Reason::VolumeInBin, it));
    status.conditions.set_abnormal(ConditionType::VolumesInBin, why, site.metadata.generation, now);
    describe_binned(&site.spec.id, &new).map(|it| EventRecord::warning(Reason::VolumeInBin, it))
}

/// `volumes` has the newest first. Of several for one PVC, the first command takes the oldest, because a later one may be empty.
fn describe_binned(id: &str, volumes: &[&Volume]) -> Option<String> {
    let until = volumes.iter().filter_map(|it| it.bin_end()).min()?;
    let (mut claims, mut first, mut later) = (vec![], vec![], String::new());
    for (volume, claim) in
        volumes.iter().rev().filter_map(|it| Some((it.name.clone(), it.claim.clone()?)))
    {
        if claims.contains(&claim) {
            later += &format!(
                "; PVC {claim} was deleted again, and for that volume run `{}`",
                Command::FromBin { id, volumes: vec![volume] }
            );
        } else {
            claims.push(claim);
            first.push(volume);
        }
    }
    Some(format!(
        "PVC {} was deleted, and the recycle bin keeps the data at least until {until}; kubectl reprieve timeline {} \
         shows the command that also restores what was deleted with it; for the PVC alone, run `{}`{later}",
        listed(&claims, 5),
        crate::kinds::format::site_argument(id),
        Command::FromBin { id, volumes: first }
    ))
}

pub fn scheduled(site: &Site, note: Option<&(Reason, String)>, status: &mut SiteStatus, now: Time) {
    let Some((reason, message)) = note else {
        return status.conditions.unset(ConditionType::DeletionScheduled);
    };
    let value =
        if *reason == Reason::Scheduled { ConditionStatus::True } else { ConditionStatus::False };
    status.conditions.set(
        ConditionType::DeletionScheduled,
        value,
        *reason,
        message,
        site.metadata.generation,
        now,
    );
}

/// Sets `Protected` while the Site has less protection than its policy asks for.
pub fn protected(
    site: &Site,
    shortfall: Option<&(Reason, String)>,
    status: &mut SiteStatus,
    now: Time,
) {
    let type_ = ConditionType::Protected;
    let Some((reason, message)) = shortfall else { return status.conditions.unset(type_) };
    let generation = site.metadata.generation;
    status.conditions.set(type_, ConditionStatus::False, *reason, message, generation, now);
}

/// Sets `DataRestored` and `LossDetected` from the status fields that other controllers write.
pub fn losses(site: &Site, status: &mut SiteStatus, now: Time) {
    let generation = site.metadata.generation;
    match missing_data(site, status) {
        Some(message) => {
            let (type_, value) = (ConditionType::DataRestored, ConditionStatus::False);
            status.conditions.set(type_, value, Reason::DiskMissing, message, generation, now);
        }
        None => status.conditions.unset(ConditionType::DataRestored),
    }
    let held = status.held_backups.last().map(|held| (held.reason(), site.describe_held(held)));
    let held = held.as_ref().map(|(reason, message)| (*reason, message.as_str()));
    status.conditions.set_abnormal(ConditionType::LossDetected, held, generation, now);
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const HOUR: i64 = 3600;

    /// Returns the `BackupCurrent` reason `after` seconds from the Site's creation at midnight.
    fn reason(backup: &Value, last: Option<i64>, max_age: Option<i64>, after: i64) -> String {
        let site: Site = serde_json::from_value(json!({
            "apiVersion": "reprieve.dev/v1alpha1", "kind": "Site",
            "metadata": {"name": "acme", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"id": "site-1", "tenant": {"name": "Acme"}, "backup": backup},
        }))
        .unwrap();
        let start = Time::from(&site.creation_timestamp().unwrap());
        let last = last
            .map(|at| json!({"name": "b", "objects": 1, "verifiedTime": start.plus_seconds(at)}));
        let mut status = serde_json::from_value(json!({ "lastBackup": last })).unwrap();
        let (warning, wait) =
            backup_current(&site, max_age, &mut status, start.plus_seconds(after));
        let reason = status.conditions[0].reason.clone();
        assert_eq!(warning.is_some(), reason == "BackupOverdue");
        assert!(reason != "BackupCurrent" || wait.is_some(), "the deadline must be checked later");
        reason
    }

    #[test]
    fn reports_overdue_backups_regardless_of_the_cause() {
        let daily = json!({"schedule": "0 3 * * *"});
        assert_eq!(reason(&daily, Some(4 * HOUR), None, 50 * HOUR), "BackupCurrent");
        assert_eq!(reason(&daily, Some(4 * HOUR), None, 52 * HOUR), "BackupOverdue");
        assert_eq!(reason(&daily, None, None, 1), "AwaitingFirstBackup");
        assert_eq!(reason(&daily, None, None, 28 * HOUR), "BackupOverdue");
        assert_eq!(reason(&daily, Some(0), Some(HOUR), HOUR), "BackupCurrent");
        assert_eq!(reason(&daily, Some(0), Some(HOUR), HOUR + 1), "BackupOverdue");
        let suspended = json!({"schedule": "0 3 * * *", "suspend": true});
        assert_eq!(reason(&suspended, Some(0), None, 52 * HOUR), "BackupOverdue");
        let typo = json!({"schedule": "0 3 * * *", "timeZone": "Europe/Berln"});
        assert_eq!(reason(&typo, Some(0), None, 1), "NoSchedule");
        assert_eq!(reason(&json!({"schedule": "none"}), Some(0), None, 999 * HOUR), "NoSchedule");
        assert_eq!(reason(&Value::Null, Some(0), None, 52 * HOUR), "BackupOverdue");
        assert_eq!(reason(&Value::Null, Some(0), Some(HOUR), 2 * HOUR), "BackupOverdue");
    }
}
