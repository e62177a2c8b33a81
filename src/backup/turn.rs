//! Decides what a Backup asks of the queue, and how it waits there. Pure.

use std::cmp::Reverse;
use std::time::Duration;

use serde_json::Value;

use super::data::decide::{data_of, pending};
use super::data::plan::plan;
use super::decide::{has_dumps, set};
use super::decision::{Decision, Next};
use super::facts::Facts;
use super::snapshots;
use super::snapshots::plan::LiveClaim;
use crate::cluster::objects::disks::users::ClaimUsers;
use crate::data::queue::{Blocker, Need, Request};
use crate::data::{Rank, Urgency};
use crate::kinds::check::is_scratch;
use crate::kinds::{
    Backup, BackupPurpose, BackupStatus, ConditionType, Conditions, CopyState, Reason, Site, Time,
};

/// The queue wakes a Backup at its turn, so its timed check only notices a change of its Site. That
/// matters sooner if it has snapshots, or if something waits for it.
pub fn wait(facts: &Facts) -> Next {
    let has_started = facts.backup.status.as_ref().is_some_and(BackupStatus::has_started);
    let is_routine = rank(&facts.backup, facts.site.as_ref()).urgency == Urgency::Routine;
    Next::Wait(Duration::from_secs(if is_routine && !has_started { 600 } else { 120 }))
}

pub fn rank(backup: &Backup, site: Option<&Site>) -> Rank {
    let priority = Reverse(site.map_or(0, |site| site.spec.priority));
    // A recovery waits for the backup of what it replaces, but not for the one after its repair.
    if backup.safety_of().is_some() {
        return Rank { urgency: Urgency::Recovery, priority, ..Rank::default() };
    }

    let is_awaited =
        backup.spec.purpose == BackupPurpose::BeforeDeletion || site.is_some_and(is_scratch);
    let created = backup.metadata.creation_timestamp.as_ref().map(Time::from);
    Rank {
        urgency: if is_awaited { Urgency::Awaited } else { Urgency::Routine },
        priority,
        place: created.map_or(0, |time| time.utc().timestamp()),
        ..Rank::default()
    }
}

/// Returns `None` if the Backup needs neither snapshots nor movers.
fn request(backup: &Backup, site: Option<&Site>, copies: usize) -> Option<Request> {
    let planned = backup.status.iter().flat_map(|status| &status.snapshots);
    let snapshots = planned.filter(|it| snapshots::decide::is_open(it)).count();
    let owner = snapshots::owner(backup);

    (snapshots + copies > 0).then(|| Request {
        name: owner.uid.clone(),
        owner,
        rank: rank(backup, site),
        need: Need::Start { snapshots, copies },
    })
}

/// Returns what a Backup with these PVCs needs before it may start.
pub fn to_start(facts: &Facts, claims: &[LiveClaim], classes: Option<&[Value]>) -> Option<Request> {
    let mut copies = usize::from(has_dumps(facts));
    if data_of(facts).is_some_and(|data| data.volumes) {
        let planned = plan(facts, claims, classes, &ClaimUsers(Default::default()));
        copies += planned.iter().filter(|it| it.state == CopyState::Pending).count();
    }
    request(&facts.backup, facts.site.as_ref(), copies)
}

/// Returns what a started Backup occupies. Once its copies are planned, each has its own position.
pub fn occupied(backup: &Backup, site: Option<&Site>) -> Option<Request> {
    let status = backup.status.as_ref().filter(|it| it.has_started() && !it.has_ended())?;
    let will_copy = status.data.as_ref().is_some_and(|data| data.copies.is_empty());
    request(backup, site, if will_copy { status.snapshots.len().max(1) } else { 0 })
}

fn describe(blocker: Blocker) -> (Reason, &'static str) {
    match blocker {
        Blocker::Movers => (Reason::CopyingData, "waiting for a free mover"),
        Blocker::Snapshots => (
            Reason::SnapshotLimitReached,
            "waiting for other backups, because of the operator's --max-snapshots",
        ),
    }
}

pub fn mark_queued(status: &mut BackupStatus, blocker: Blocker, now: Time) {
    let (reason, message) = describe(blocker);
    set(status, ConditionType::Queued, true, reason, message, now);
}

/// Delays the start of a Backup, so that its snapshots and its objects do not age in the queue.
pub fn queued(facts: &Facts, blocker: Blocker, now: Time) -> Decision {
    let (reason, message) = describe(blocker);
    let mut status = match blocker {
        Blocker::Movers => pending(facts, message, now),
        Blocker::Snapshots => snapshots::decide::pending(facts, reason, message, now),
    };

    // What it copies is decided at its turn, together with the generation.
    status.data = None;
    mark_queued(&mut status, blocker, now);
    // An unchanged wait needs no write.
    let is_same = |it: &BackupStatus| {
        it.conditions.get(ConditionType::Queued) == status.conditions.get(ConditionType::Queued)
    };
    let status = facts.saved_status.clone().filter(is_same).unwrap_or(status);
    Decision { status, site_update: None, events: vec![], next: wait(facts) }
}

/// Lets a Backup that has only waited follow the current settings of its Site.
pub fn forget_plan(facts: &mut Facts) {
    if let Some(status) =
        facts.backup.status.as_mut().filter(|it| !it.has_started() && it.data.is_none())
    {
        status.snapshots.clear();
        status.conditions.unset(ConditionType::SnapshotsReady);
        status.conditions.unset(ConditionType::DataStored);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::names::{ANNOTATION_SAFETY_OF, LABEL_SAFETY};

    #[test]
    fn only_a_backup_that_a_recovery_awaits_has_its_urgency() {
        let urgency = |annotations: Value| {
            let metadata = json!({"labels": {(LABEL_SAFETY): "true"}, "annotations": annotations});
            let backup = json!({"metadata": metadata, "spec": {"siteRef": {"name": "acme"}}});
            rank(&serde_json::from_value(backup).unwrap(), None).urgency
        };

        assert_eq!(urgency(json!({(ANNOTATION_SAFETY_OF): "acme/files"})), Urgency::Recovery);
        assert_eq!(urgency(json!({})), Urgency::Routine);
    }
}
