//! Computes the status of a Backup that copies data, and its `DataStored` condition. Pure.

use std::time::Duration;

use crate::backup::claim::Claim;
use crate::backup::decide::{has_dumps, pending_status, reference_to, refused, set};
use crate::backup::decision::{Decision, Next};
use crate::backup::facts::Facts;
use crate::backup::snapshots::plan::MAX_NAMED;
use crate::kinds::format::{counted, listed, size};
use crate::kinds::{
    BackupData, BackupStatus, ConditionStatus, ConditionType, Conditions, CopyState, DataCopy,
    Reason, Time,
};

/// Progress wakes a Backup. This check finds timeouts and problems.
const CHECK_INTERVAL: Duration = Duration::from_secs(25);

pub fn data_of(facts: &Facts) -> Option<&BackupData> {
    facts.backup.status.as_ref()?.data.as_ref()
}

/// Returns what a new Backup copies, if anything. A later change to the Site does not affect this.
pub fn wanted(facts: &Facts) -> Option<BackupData> {
    let temporary_snapshots = facts.stores_data && !facts.takes_snapshots;
    let data =
        BackupData { volumes: facts.stores_data, temporary_snapshots, ..BackupData::default() };
    (data.volumes || has_dumps(facts)).then_some(data)
}

/// Whether every PVC in the archive that needs a copy has one of its data.
pub fn cover(facts: &Facts, claims: &[Claim]) -> bool {
    let Some(data) = data_of(facts).filter(|it| it.volumes) else { return true };
    claims.iter().filter(|claim| facts.wants(&claim.name)).all(|claim| {
        let Some(name) = claim.data_name() else { return true };
        let is_its = |volume: &String| volume == name || claim.replaces.contains(volume);
        let copy = data.copies.iter().find(|it| it.name == claim.name);
        copy.is_some_and(|it| {
            it.state == CopyState::Failed || it.volume.as_ref().is_some_and(is_its)
        })
    })
}

/// Lists the copies in this state, each with its message.
fn described(data: &BackupData, state: CopyState) -> Option<String> {
    let mut all: Vec<&DataCopy> = data.copies.iter().filter(|it| it.state == state).collect();
    all.sort_by_key(|it| it.message.is_none());
    let describe = |it: &DataCopy| match &it.message {
        Some(message) => format!("{} ({message})", it.describe()),
        None => it.describe(),
    };
    (!all.is_empty()).then(|| listed(&all.into_iter().map(describe).collect::<Vec<_>>(), MAX_NAMED))
}

pub fn pending(facts: &Facts, message: &str, now: Time) -> BackupStatus {
    let mut status = pending_status(facts, Reason::CopyingData, message, now);
    let (unknown, generation) = (ConditionStatus::Unknown, status.observed_generation);
    status.conditions.set(
        ConditionType::DataStored,
        unknown,
        Reason::CopyingData,
        message,
        generation,
        now,
    );
    status
}

/// Returns the status of a Backup that is working on this data.
pub fn with_data(facts: &Facts, data: BackupData, now: Time) -> BackupStatus {
    let message = match described(&data, CopyState::Pending) {
        Some(open) => format!("copying {open} to the backup store"),
        None => "no copy is in progress".to_owned(),
    };
    let site = facts.site.as_ref().map(reference_to);
    BackupStatus { data: Some(data), site, ..pending(facts, &message, now) }
}

pub fn waiting(facts: &Facts, now: Time) -> Decision {
    let status = with_data(facts, data_of(facts).cloned().unwrap_or_default(), now);
    Decision { status, site_update: None, events: vec![], next: Next::Wait(CHECK_INTERVAL) }
}

/// Fails the Backup if one of its copies has failed.
pub fn failure(facts: &Facts, now: Time) -> Option<Decision> {
    let data = data_of(facts)?;
    let why = described(data, CopyState::Failed)?;
    // A copy gets its time when it is tried.
    let is_impossible =
        |it: &DataCopy| it.state == CopyState::Failed && it.volume.is_some() && it.time.is_none();
    let reason = if data.copies.iter().any(is_impossible) {
        Reason::DataUnsupported
    } else {
        Reason::DataIncomplete
    };
    Some(failed(facts, reason, &format!("cannot copy {why}"), now))
}

pub fn failed(facts: &Facts, reason: Reason, why: &str, now: Time) -> Decision {
    let mut decision = refused(facts, reason, why.to_owned(), now);
    for type_ in [ConditionType::Verified, ConditionType::DataStored] {
        set(&mut decision.status, type_, false, reason, why, now);
    }
    decision
}

/// Completes the status of a Backup that has ended.
pub fn conclude(status: &mut BackupStatus, now: Time) {
    let is_catalogued = status.conditions.is_true(ConditionType::Verified) || status.is_partial();
    let Some(data) = &mut status.data else { return };
    if !is_catalogued {
        let message = "stopped because the backup failed";
        for copy in data.copies.iter_mut().filter(|it| it.state == CopyState::Pending) {
            (copy.state, copy.message) = (CopyState::Skipped, Some(message.to_owned()));
        }
        if status
            .conditions
            .get(ConditionType::DataStored)
            .is_none_or(|it| it.status == ConditionStatus::Unknown)
        {
            set(status, ConditionType::DataStored, false, Reason::DataIncomplete, message, now);
        }
        return;
    }
    let contents = || data.copies.iter().filter_map(|it| it.content.as_ref());
    let (bytes, uploaded) =
        (contents().map(|it| it.bytes).sum(), contents().map(|it| it.uploaded_bytes).sum());
    let stored = format!(
        "{} stored and checked ({}, {} uploaded)",
        counted(contents().count(), "copy"),
        size(bytes),
        size(uploaded)
    );
    let (skipped, failed) =
        (described(data, CopyState::Skipped), described(data, CopyState::Failed));
    if data.temporary_snapshots {
        status.snapshots.clear();
        status.conditions.unset(ConditionType::SnapshotsReady);
    }
    if let Some(failed) = failed {
        if status
            .conditions
            .get(ConditionType::DataStored)
            .is_none_or(|it| it.status != ConditionStatus::False)
        {
            let message = format!("{stored}; not copied: {failed}");
            set(status, ConditionType::DataStored, false, Reason::DataIncomplete, &message, now);
        }
        return;
    }
    match skipped {
        None => set(status, ConditionType::DataStored, true, Reason::DataStored, &stored, now),
        Some(skipped) => {
            let message = format!("{stored}; not copied: {skipped}");
            set(status, ConditionType::DataStored, false, Reason::DataNotStored, &message, now);
        }
    }
}
