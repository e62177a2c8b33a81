//! Decides the next step of each snapshot, and computes the `SnapshotsReady` condition. Pure.

use std::time::Duration;

use serde_json::Value;

use super::plan::MAX_NAMED;
use crate::backup::claim::Claim;
use crate::backup::decide::{pending_status, poll, reference_to, refused, set};
use crate::backup::decision::{Decision, Next};
use crate::backup::facts::Facts;
use crate::cluster::objects::disks::snapshots::Content;
use crate::cluster::objects::disks::users::ClaimUsers;
use crate::cluster::objects::disks::warnings::says_not_found;
use crate::kinds::format::{counted, duration, listed};
use crate::kinds::{
    BackupStatus, ConditionStatus, ConditionType, Conditions, Consistency, HookState, Reason,
    SnapshotState, SnapshotStatus, Time, names,
};
use crate::snapshots::objects::error_of;

/// Progress wakes a Backup. A check finds timeouts and missed events, less often the longer it has waited.
const CHECK_SECONDS: (i64, i64) = (10, 300);
/// How long a snapshot is retried while its driver says that the disk does not exist.
const LOST_DISK_SECONDS: i64 = 300;

#[derive(Clone, Debug, Default)]
pub struct Observed {
    pub snapshot: Option<Value>,
    pub content: Option<Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    None,
    /// Create the VolumeSnapshot.
    Create,
    /// Label and retain the content, so that it outlives its VolumeSnapshot.
    Keep,
}

fn snapshots(facts: &Facts) -> &[SnapshotStatus] {
    facts.backup.status.as_ref().map_or(&[], |status| &status.snapshots)
}

/// Whether the Backup takes snapshots. A later change to the Site does not affect this.
pub fn is_planned(facts: &Facts) -> bool {
    facts
        .backup
        .status
        .as_ref()
        .is_some_and(|it| it.conditions.get(ConditionType::SnapshotsReady).is_some())
}

/// Whether the snapshots are taken only to be copied to the store.
pub fn are_temporary(facts: &Facts) -> bool {
    let data = facts.backup.status.as_ref().and_then(|status| status.data.as_ref());
    data.is_some_and(|data| data.temporary_snapshots)
}

/// Sets the start time of new snapshots. `Stopped` holds only if the PVC is still unused when its
/// snapshot is taken.
pub fn started(mut all: Vec<SnapshotStatus>, users: &ClaimUsers, now: Time) -> Vec<SnapshotStatus> {
    for snapshot in all.iter_mut().filter(|snapshot| snapshot.start_time.is_none()) {
        snapshot.start_time = Some(now);
        snapshot.consistency = users.is_unused(&snapshot.claim).then_some(Consistency::Stopped);
    }
    all
}

/// Returns the new status of a snapshot. It is valid once the action has succeeded.
pub fn next(
    facts: &Facts,
    old: &SnapshotStatus,
    observed: &Observed,
    is_unused: bool,
    now: Time,
) -> (SnapshotStatus, Act) {
    let fail = |why: String| {
        (
            SnapshotStatus { state: SnapshotState::Failed, message: Some(why), ..old.clone() },
            Act::None,
        )
    };
    if old.state == SnapshotState::Failed {
        return (old.clone(), Act::None);
    }
    let (mut new, mut act) = (old.clone(), Act::None);
    let is_going = |live: &Value| {
        let metadata = &live["metadata"];
        !metadata["deletionTimestamp"].is_null()
            || !metadata["labels"][names::LABEL_EXPIRED].is_null()
    };
    match (observed.content.as_ref().filter(|live| !is_going(live)), &old.content) {
        (None, Some(name)) => return fail(format!("VolumeSnapshotContent {name} was deleted")),
        (None, None) if observed.snapshot.is_none() => act = Act::Create,
        (None, None) => {}
        (Some(live), _) if live["spec"]["source"]["volumeHandle"] != *old.volume_handle => {
            return fail("the PVC was bound to another volume during the backup".to_owned());
        }
        (Some(live), _) => {
            let content = Content::of(live);
            if !content.kept || live["metadata"]["labels"][names::LABEL_KEPT].is_null() {
                act = Act::Keep;
            }
            new.state = match (&content.handle, content.ready) {
                (None, _) => SnapshotState::Pending,
                (Some(_), false) => SnapshotState::Taken,
                (Some(_), true) => SnapshotState::Ready,
            };
            (new.content, new.handle) = (Some(content.precondition.name), content.handle);
        }
    }
    if old.state == SnapshotState::Pending {
        new.consistency = old.consistency.filter(|_| is_unused);
        if new.state != SnapshotState::Pending && new.consistency.is_none() {
            new.consistency = Some(if is_quiesced(facts) {
                Consistency::Quiesced
            } else {
                Consistency::Snapshot
            });
        }
    }
    // The sidecar clears an error while it retries, so keep the last one.
    let error = [&observed.content, &observed.snapshot].into_iter().flatten().find_map(error_of);
    let is_transient = |error: &String| error.contains("the object has been modified");
    let last = old.message.clone().filter(|_| new.state == old.state);
    new.message =
        error.filter(|it| !is_transient(it)).or(last).filter(|_| new.state != SnapshotState::Ready);
    let data = facts.site.as_ref().and_then(|site| site.spec.data.clone()).unwrap_or_default();
    let is_lost =
        new.state == SnapshotState::Pending && new.message.as_deref().is_some_and(says_not_found);
    let timeout = data.snapshot_timeout().min(if is_lost { LOST_DISK_SECONDS } else { i64::MAX });
    if new.state != SnapshotState::Ready
        && old.start_time.is_some_and(|it| now.seconds_since(it) >= timeout)
    {
        let why = new.message.take().unwrap_or_else(|| match new.state {
            SnapshotState::Taken => {
                "check the storage system, or raise the Site's spec.data.snapshotTimeoutSeconds"
                    .to_owned()
            }
            _ => "check that the snapshot controller and the driver's csi-snapshotter are running"
                .to_owned(),
        });
        new.message = Some(format!("not ready after {}: {why}", duration(timeout)));
        new.state = SnapshotState::Failed;
    }
    (new, act)
}

/// Whether all `beforeBackup` hooks have succeeded, and the hooks that undo them have not started.
fn is_quiesced(facts: &Facts) -> bool {
    let Some((site, status)) = facts.site.as_ref().zip(facts.backup.status.as_ref()) else {
        return false;
    };
    !status.hooks.is_empty()
        && status.hooks.iter().all(|hook| hook.state == HookState::Succeeded)
        && !site.hooks().after_snapshot.is_empty()
        && status.after_snapshot_hooks.is_empty()
}

/// Whether every PVC in the archive that needs a snapshot has one of its volume.
pub fn cover(facts: &Facts, claims: &[Claim]) -> bool {
    let has_snapshot = |(claim, volume): (String, String)| {
        snapshots(facts).iter().any(|it| {
            it.claim == claim && (it.volume == volume || it.state == SnapshotState::Failed)
        })
    };
    wanted(facts, claims).filter_map(Claim::bound_volume).all(has_snapshot)
}

/// Returns the PVCs in the archive that would get a snapshot if they were bound.
pub fn unbound(facts: &Facts, claims: &[Claim]) -> Vec<String> {
    wanted(facts, claims).filter(|it| it.data.is_none()).map(|it| it.name.clone()).collect()
}

fn wanted<'a>(facts: &'a Facts, claims: &'a [Claim]) -> impl Iterator<Item = &'a Claim> {
    let keeps = is_planned(facts) && !are_temporary(facts);
    claims.iter().filter(move |claim| keeps && facts.wants(&claim.name))
}

pub fn is_open(snapshot: &SnapshotStatus) -> bool {
    matches!(snapshot.state, SnapshotState::Pending | SnapshotState::Taken)
}

fn described<'a>(snapshots: impl Iterator<Item = &'a SnapshotStatus>) -> String {
    let describe = |it: &SnapshotStatus| match &it.message {
        Some(message) => format!("PVC {} ({message})", it.claim),
        None => format!("PVC {}", it.claim),
    };
    let mut all: Vec<_> = snapshots.collect();
    all.sort_by_key(|it| it.message.is_none());
    listed(&all.into_iter().map(describe).collect::<Vec<_>>(), MAX_NAMED)
}

pub fn pending(facts: &Facts, reason: Reason, message: &str, now: Time) -> BackupStatus {
    let mut status = pending_status(facts, reason, message, now);
    let (unknown, generation) = (ConditionStatus::Unknown, status.observed_generation);
    status.conditions.set(ConditionType::SnapshotsReady, unknown, reason, message, generation, now);
    status
}

/// Returns the status of a Backup that is waiting for these snapshots.
pub fn with_snapshots(facts: &Facts, snapshots: Vec<SnapshotStatus>, now: Time) -> BackupStatus {
    let message = match described(snapshots.iter().filter(|it| is_open(it))) {
        open if open.is_empty() => "no snapshot is pending; writing the archive".to_owned(),
        open => format!("waiting for the snapshot of {open}"),
    };
    let status = pending(facts, Reason::WaitingForSnapshots, &message, now);
    // A failed Backup looks for its snapshots in this Site's catalogue, even if the Site is gone.
    BackupStatus { snapshots, site: facts.site.as_ref().map(reference_to), ..status }
}

pub fn waiting(facts: &Facts, now: Time) -> Decision {
    // A hook may have locked a database, so do not rely on the snapshot controller's events then.
    let has_hooks = facts.backup.status.as_ref().is_some_and(|status| !status.hooks.is_empty());
    let is_pending = snapshots(facts).iter().any(|it| it.state == SnapshotState::Pending);
    let started = snapshots(facts).iter().filter_map(|it| it.start_time).max();
    let pause =
        started.map_or(0, |it| now.seconds_since(it) / 4).clamp(CHECK_SECONDS.0, CHECK_SECONDS.1);
    let next = match has_hooks && is_pending {
        true => poll(started, now),
        false => Next::Wait(Duration::from_secs(pause.unsigned_abs())),
    };
    let status = with_snapshots(facts, snapshots(facts).to_vec(), now);
    Decision { status, site_update: None, events: vec![], next }
}

/// Returns a decision if a snapshot is not taken yet, or if the Backup cannot continue without one.
pub fn until_taken(facts: &Facts, now: Time) -> Option<Decision> {
    let is_pending = snapshots(facts).iter().any(|it| it.state == SnapshotState::Pending);
    failure(facts, now)
        .filter(|_| !facts.may_be_partial())
        .or_else(|| is_pending.then(|| waiting(facts, now)))
}

/// Fails the Backup if one of its snapshots has failed or is impossible.
pub fn failure(facts: &Facts, now: Time) -> Option<Decision> {
    let all = || snapshots(facts).iter().filter(|it| it.state == SnapshotState::Failed);
    let (reason, why) = match all().next()?.class_name.is_empty() {
        true => (
            Reason::SnapshotUnsupported,
            format!(
                "cannot take a snapshot of {}; to back up without a PVC's data, list it in the Site's \
                 spec.data.exclude",
                described(all())
            ),
        ),
        false => {
            (Reason::SnapshotFailed, format!("failed to take a snapshot of {}", described(all())))
        }
    };
    let mut decision = refused(facts, reason, why.clone(), now);
    for type_ in [ConditionType::Verified, ConditionType::SnapshotsReady] {
        set(&mut decision.status, type_, false, reason, &why, now);
    }
    Some(decision)
}

/// Completes the condition of a Backup that is in the catalogue.
pub fn ready(status: &mut BackupStatus, unbound: &[String], now: Time) {
    if status
        .conditions
        .get(ConditionType::SnapshotsReady)
        .is_none_or(|it| it.status == ConditionStatus::False)
    {
        return;
    }
    let mut message = format!("{} ready", counted(status.snapshots.len(), "snapshot"));
    if !unbound.is_empty() {
        message += &format!(
            "; no snapshot of PVC {}, because an unbound PVC has no data; start a Pod that uses it, or \
             see its events",
            listed(unbound, MAX_NAMED)
        );
    }
    set(status, ConditionType::SnapshotsReady, true, Reason::SnapshotsReady, &message, now);
}

/// Marks the snapshots of a failed Backup as discarded.
pub fn conclude(status: &mut BackupStatus, now: Time) {
    if status.conditions.is_true(ConditionType::Verified) || status.is_partial() {
        return;
    }
    let message = "discarded because the backup failed";
    for snapshot in status.snapshots.iter_mut().filter(|it| it.state != SnapshotState::Failed) {
        (snapshot.state, snapshot.message) = (SnapshotState::Failed, Some(message.to_owned()));
    }
    if status
        .conditions
        .get(ConditionType::SnapshotsReady)
        .is_some_and(|it| it.status == ConditionStatus::Unknown)
    {
        set(status, ConditionType::SnapshotsReady, false, Reason::SnapshotFailed, message, now);
    }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
