//! Takes snapshots again if they are not from one moment with each other, or with the archive.

use std::collections::BTreeMap;

use kube::{Api, ResourceExt};
use serde_json::json;

use super::decide::Observed;
use super::observe;
use crate::backup::facts::Facts;
use crate::backup::status::save;
use crate::cluster::objects::disks::sets;
use crate::cluster::objects::disks::snapshots::Content;
use crate::cluster::objects::disks::users::ClaimUsers;
use crate::cluster::objects::untyped;
use crate::cluster::{Context, EventRecord, ObjectVersion, Result, patch_if_unchanged};
use crate::kinds::format::duration;
use crate::kinds::{Consistency, Reason, SnapshotState, SnapshotStatus, Time, names};
use crate::snapshots::cleanup;
use crate::snapshots::objects::Owner;

/// The annotation on a Backup with the contents that it has given up, as one JSON list for each retake.
pub const DISCARDED: &str = "reprieve.dev/discarded-snapshots";
/// The longest time between two snapshots of a set, on the driver's clock.
const MAX_SPREAD_NANOSECONDS: i64 = 3_000_000_000;
const MAX_RETAKES: usize = 2;
/// The longest interruption between the archive and a snapshot that cannot be taken again.
const MAX_GAP_SECONDS: i64 = 60;

/// How far a Backup is with its archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Archive {
    Written,
    /// The operator has been working towards it without interruption since this time.
    Due(Time),
}

fn discarded(facts: &Facts) -> Vec<Vec<String>> {
    facts
        .backup
        .annotations()
        .get(DISCARDED)
        .and_then(|it| serde_json::from_str(it).ok())
        .unwrap_or_default()
}

type Taken<'a> = (&'a SnapshotStatus, &'a Observed);

/// Whether a Pod could write between these snapshots for too long.
fn is_late(set: &[Taken<'_>]) -> bool {
    let times = set
        .iter()
        .filter_map(|(_, it)| Some(Content::of(it.content.as_ref()?).time))
        .filter(|it| *it > 0);
    set.iter().any(|(it, _)| it.consistency == Some(Consistency::Snapshot))
        && times
            .clone()
            .max()
            .zip(times.min())
            .is_some_and(|(last, first)| last - first > MAX_SPREAD_NANOSECONDS)
}

/// Returns how many seconds before the end of an interruption a snapshot was taken.
fn gap(facts: &Facts, (status, observed): Taken<'_>, archive: Archive) -> Option<i64> {
    let Archive::Due(resumed) = archive else { return None };
    let requested =
        status.start_time.filter(|it| *it < resumed && status.state != SnapshotState::Failed)?;
    // A hold or a restore keeps the workload stopped, so its files are still the same.
    if status.consistency == Some(Consistency::Stopped) && !facts.may_be_partial() {
        return None;
    }

    let cut = Time::from(chrono::DateTime::from_timestamp_nanos(
        Content::of(observed.content.as_ref()?).time,
    ));
    Some(resumed.seconds_since(cut.max(requested))).filter(|seconds| *seconds > 0)
}

/// Returns whether the Backup must wait for a retake. Call it when no snapshot is pending.
pub async fn begin(
    ctx: &Context,
    facts: &mut Facts,
    all: &[SnapshotStatus],
    observed: &[Observed],
    archive: Archive,
) -> Result<bool> {
    let status = facts.backup.status.clone().unwrap_or_default();
    let is_copying = status.data.iter().any(|it| !it.copies.is_empty());
    let mut rounds = discarded(facts);
    if rounds.len() >= MAX_RETAKES || is_copying || archive == Archive::Written {
        return Ok(false);
    }

    let taken = Vec::from_iter(
        all.iter().zip(observed).filter(|(it, _)| it.state != SnapshotState::Failed),
    );
    // Hooks run only once, so a second snapshot would lack what they have prepared.
    let may_repeat_all = status.after_snapshot_hooks.iter().all(|it| it.job_uid.is_none());
    let (again, why) = match may_repeat_all
        && taken.iter().any(|it| gap(facts, *it, archive).is_some())
    {
        true => (taken, "the objects must be saved later, after an interruption or for a new PVC"),
        false => {
            (late_sets(ctx, facts, taken).await?, "the snapshots of one Pod were too far apart")
        }
    };
    if again.is_empty() {
        return Ok(false);
    }

    save(ctx, facts).await?;
    rounds.push(again.iter().filter_map(|(it, _)| it.content.clone()).collect());
    let patch =
        json!({ "metadata": { "annotations": { (DISCARDED): json!(rounds).to_string() } } });
    facts.backup =
        patch_if_unchanged(&Api::all(ctx.client.clone()), &ObjectVersion::of(&facts.backup), patch)
            .await?;

    let note = format!("taking the snapshot of PVC {} again, because {why}", again[0].0.claim);
    ctx.record_event(&facts.backup, &EventRecord::normal(Reason::WaitingForSnapshots, note)).await;
    Ok(true)
}

fn is_overdue(facts: &Facts, since: Option<Time>, now: Time) -> bool {
    let data = facts.site.as_ref().and_then(|site| site.spec.data.clone()).unwrap_or_default();
    since.is_some_and(|it| now.seconds_since(it) >= data.snapshot_timeout())
}

/// Returns all snapshots of each Pod that has a late one.
async fn late_sets<'a>(
    ctx: &Context,
    facts: &Facts,
    taken: Vec<Taken<'a>>,
) -> Result<Vec<Taken<'a>>> {
    if taken.iter().any(|it| is_overdue(facts, it.0.start_time, ctx.now())) || !is_late(&taken) {
        return Ok(vec![]);
    }

    let users = ClaimUsers::read(&ctx.client, &facts.owned.iter().cloned().collect()).await?;
    let taken: BTreeMap<&String, Taken<'_>> =
        taken.into_iter().map(|it| (&it.0.claim, it)).collect();
    let members = sets::in_use(&users)
        .into_iter()
        .map(|set| Vec::from_iter(set.iter().filter_map(|it| taken.get(it).copied())));
    Ok(members.filter(|set| is_late(set)).flatten().collect())
}

/// Fails the snapshots that are too old for the archive, and are not taken again.
pub fn fail_outdated(
    facts: &Facts,
    all: &mut [SnapshotStatus],
    observed: &[Observed],
    archive: Archive,
) {
    for (snapshot, observed) in all.iter_mut().zip(observed) {
        if let Some(seconds) =
            gap(facts, (snapshot, observed), archive).filter(|it| *it > MAX_GAP_SECONDS)
        {
            snapshot.state = SnapshotState::Failed;
            snapshot.message = Some(format!(
                "its files are {} older than the objects, because the backup was interrupted or a PVC was added; take a new backup",
                duration(seconds)
            ));
        }
    }
}

/// Gives up the discarded snapshots, ready or not. Returns the status in which they start again, once
/// the names of all their VolumeSnapshots are free.
pub async fn reset(
    ctx: &Context,
    facts: &Facts,
    owner: &Owner,
) -> Result<Option<Vec<SnapshotStatus>>> {
    let discarded = discarded(facts).concat();
    let mut all = facts.backup.status.clone().unwrap_or_default().snapshots;
    let mut are_gone = true;

    for snapshot in
        all.iter_mut().filter(|it| it.content.as_ref().is_some_and(|it| discarded.contains(it)))
    {
        let live = observe::snapshot(ctx, owner, snapshot).await?;
        if let Some(content) =
            live.content.filter(|it| it["metadata"]["labels"][names::LABEL_EXPIRED].is_null())
        {
            cleanup::mark_expired(ctx, &untyped::in_any_version(&content), &owner.uid).await?;
        }

        let deleted = live.snapshot.as_ref().map(|it| it["metadata"]["deletionTimestamp"].clone());
        let deleted = deleted.and_then(|it| serde_json::from_value(it).ok());
        if snapshot.state == SnapshotState::Failed || is_overdue(facts, deleted, ctx.now()) {
            snapshot.state = SnapshotState::Failed;
            snapshot.message = Some("its VolumeSnapshot is stuck in deletion; check that the snapshot controller is running".to_owned());
            continue;
        }

        are_gone &= live.snapshot.is_none();
        if let Some(old) = live.snapshot.filter(|it| it["metadata"]["deletionTimestamp"].is_null())
        {
            untyped::delete(&ctx.client, &untyped::in_any_version(&old)).await?;
        }
        *snapshot = SnapshotStatus {
            state: SnapshotState::Pending,
            start_time: None,
            handle: None,
            content: None,
            ..snapshot.clone()
        };
    }
    Ok(are_gone.then_some(all))
}

pub fn has_discarded(facts: &Facts) -> bool {
    !discarded(facts).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::decide::tests::facts;

    #[test]
    fn only_an_interruption_before_the_archive_outdates_a_snapshot() {
        let start = Time::from(chrono::Utc::now());
        let due = |seconds| Archive::Due(start.plus_seconds(seconds));
        for (archive, cut_after, expected) in [
            (due(0), 0, SnapshotState::Ready),
            (due(60), 0, SnapshotState::Ready),
            (due(61), 0, SnapshotState::Failed),
            (due(600), 700, SnapshotState::Ready),
            (Archive::Written, 0, SnapshotState::Ready),
        ] {
            let cut = start.plus_seconds(cut_after).utc().timestamp_nanos_opt();
            let observed = Observed {
                snapshot: None,
                content: Some(json!({"status": {"creationTime": cut}})),
            };
            let mut all = [SnapshotStatus {
                state: SnapshotState::Ready,
                start_time: Some(start),
                ..SnapshotStatus::default()
            }];

            fail_outdated(&facts(json!({"name": "acme"}), None), &mut all, &[observed], archive);
            assert_eq!(all[0].state, expected, "{archive:?}");
        }
    }
}
