//! Takes the snapshots of a Pod's PVCs again if one of them was late.

use std::collections::BTreeMap;

use kube::{Api, ResourceExt};
use serde_json::json;

use super::decide::Observed;
use crate::backup::facts::Facts;
use crate::cluster::objects::disks::sets;
use crate::cluster::objects::disks::snapshots::Content;
use crate::cluster::objects::disks::users::ClaimUsers;
use crate::cluster::{Context, EventRecord, ObjectVersion, Result, patch_if_unchanged};
use crate::kinds::{Consistency, Reason, SnapshotState, SnapshotStatus};
use crate::snapshots::{api, cleanup};

/// The annotation on a Backup with the contents that it has given up, as one JSON list for each retake.
const DISCARDED: &str = "reprieve.dev/discarded-snapshots";
/// The longest time between two snapshots of a set, on the driver's clock.
const MAX_SPREAD_NANOSECONDS: i64 = 3_000_000_000;
const MAX_RETAKES: usize = 2;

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

/// Returns whether the Backup must wait for a retake. Call it when no snapshot is pending.
pub async fn begin(
    ctx: &Context,
    facts: &mut Facts,
    all: &[SnapshotStatus],
    observed: &[Observed],
) -> Result<bool> {
    let taken = all.iter().zip(observed).filter(|(it, _)| it.state != SnapshotState::Failed);
    let taken: BTreeMap<&String, Taken<'_>> = taken.map(|it| (&it.0.claim, it)).collect();
    let timeout = facts
        .site
        .as_ref()
        .and_then(|site| site.spec.data.clone())
        .unwrap_or_default()
        .snapshot_timeout();
    let is_overdue =
        all.iter().filter_map(|it| it.start_time).any(|it| ctx.now().seconds_since(it) >= timeout);
    let is_copying =
        facts.backup.status.iter().flat_map(|it| &it.data).any(|it| !it.copies.is_empty());
    let mut rounds = discarded(facts);
    if rounds.len() >= MAX_RETAKES
        || is_overdue
        || is_copying
        || !is_late(&Vec::from_iter(taken.values().copied()))
    {
        return Ok(false);
    }
    let users = ClaimUsers::read(&ctx.client, &facts.owned.iter().cloned().collect()).await?;
    let members = sets::in_use(&users)
        .into_iter()
        .map(|set| Vec::from_iter(set.iter().filter_map(|it| taken.get(it).copied())));
    let late: Vec<Taken<'_>> = members.filter(|set| is_late(set)).flatten().collect();
    // The new VolumeSnapshots have the same names, and must all be created at once.
    if !late.is_empty() && late.iter().all(|(_, it)| it.snapshot.is_none()) {
        rounds.push(late.iter().filter_map(|(it, _)| it.content.clone()).collect());
        let patch =
            json!({ "metadata": { "annotations": { (DISCARDED): json!(rounds).to_string() } } });
        facts.backup = patch_if_unchanged(
            &Api::all(ctx.client.clone()),
            &ObjectVersion::of(&facts.backup),
            patch,
        )
        .await?;
        let note = format!(
            "taking the snapshots of PVC {} and the other PVCs of its Pod again, because one was late",
            late[0].0.claim
        );
        ctx.record_event(&facts.backup, &EventRecord::normal(Reason::WaitingForSnapshots, note))
            .await;
    }
    Ok(!late.is_empty())
}

/// Marks the discarded snapshots for deletion, and returns the status in which they start again.
pub async fn reset(
    ctx: &Context,
    facts: &Facts,
    mut all: Vec<SnapshotStatus>,
) -> Result<Vec<SnapshotStatus>> {
    let discarded = discarded(facts).concat();
    for snapshot in &mut all {
        let Some(name) = snapshot.content.take_if(|it| discarded.contains(it)) else { continue };
        if let Some(content) = api::content(&ctx.client, &name).await? {
            cleanup::mark_expired(ctx, &content, &facts.backup.uid().unwrap_or_default()).await?;
        }
        (snapshot.state, snapshot.start_time, snapshot.handle) =
            (SnapshotState::Pending, None, None);
    }
    Ok(all)
}

pub fn has_discarded(facts: &Facts) -> bool {
    !discarded(facts).is_empty()
}
