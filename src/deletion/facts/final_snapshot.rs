//! Decides when a hold takes its final backup. The first backup of a hold precedes the quarantine, so
//! its snapshots and copies lack the last writes. Pure.

use std::collections::BTreeMap;

use super::backup::backup_of;
use super::{Shutdown, SiteFacts, stored_data};
use crate::cluster::objects::disks::users::{ClaimUser, ClaimUsers};
use crate::cluster::objects::disks::volumes::split_claim;
use crate::hold::workload::Disk;
use crate::kinds::{Consistency, Time};

/// How long to wait for a Pod that should be gone, for example on a failed node.
const MAX_OVERDUE_SECONDS: i64 = 600;

/// Returns the PVCs that were in use when the newest Backup took their snapshots or copies.
pub(crate) fn claims_in_use(site: &SiteFacts) -> impl Iterator<Item = &str> {
    let status = backup_of(site).filter(|it| it.is_verified()).and_then(|it| it.status.as_ref());
    let all = status.into_iter().flat_map(|status| &status.snapshots);
    let copies = stored_data::copies(site).iter().filter(|copy| copy.volume.is_some());
    let all = all
        .map(|it| (&it.claim, it.consistency))
        .chain(copies.map(|it| (&it.name, it.consistency)));
    // A PVC that waits for its first Pod is read from its snapshot, so no further backup could have anything newer.
    let is_awaited =
        |name: &str| site.claims.iter().any(|it| it.name == name && it.disk == Disk::Awaited);
    all.filter(move |(claim, state)| *state != Some(Consistency::Stopped) && !is_awaited(claim))
        .map(|(claim, _)| claim.as_str())
}

/// Returns those PVCs whose Pods have stopped since, or are stopping.
pub(crate) fn shutdowns(
    site: &SiteFacts,
    users: &ClaimUsers,
    now: Time,
) -> BTreeMap<String, Shutdown> {
    let is_recent = |time: Time| now.seconds_since(time) < MAX_OVERDUE_SECONDS;
    let created = backup_of(site).and_then(|it| it.status.as_ref()?.completion_time);
    let state = |claim: &str| {
        let namespace = split_claim(claim).0;
        let is_stopping = |pod: &ClaimUser| {
            let mut scaled_down = site.held.iter().filter(|it| it.value["spec"]["replicas"] == 0);
            let is_surplus = scaled_down
                .any(|it| pod.controller.as_ref().is_some_and(|of| it.runs(namespace, of)));
            // A StatefulSet stops one Pod at a time, so a Pod may be waiting for another one.
            let progresses = || {
                users.0.values().flatten().filter_map(|it| it.deleted).chain(created).any(is_recent)
            };
            pod.deleted.map_or_else(|| is_surplus && progresses(), is_recent)
        };
        let state = if users.is_unused(claim) { Shutdown::Stopped } else { Shutdown::Stopping };
        users.active(claim).all(is_stopping).then(|| (claim.to_owned(), state))
    };
    claims_in_use(site).filter_map(state).collect()
}
