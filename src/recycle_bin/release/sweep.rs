//! Checks retained volumes, one Site at a time.

use super::decide::Decision;
use super::facts::{Counts, Facts, RetainedVolume};
use super::{act, blockers, decide, observe};
use crate::cluster::objects::disks::identity::Disks;
use crate::cluster::runtime::metrics::KeptDisk;
use crate::cluster::{Context, Result};
use crate::store::{Documents, Purge, Store};

/// Checks every retained volume once.
pub async fn release_unneeded(ctx: &Context, store: &Store, loop_name: &'static str) -> Result<()> {
    let mut retained = observe::volumes(ctx).await?;
    retained.extend(observe::contents(ctx).await?);
    let counts = check(ctx, store, loop_name, retained).await?;
    for (state, number) in [("kept", counts.kept), ("announced", counts.announced)] {
        ctx.metrics.kept_disks.get_or_create(&KeptDisk { state }).set(number);
    }
    Ok(())
}

/// An error for one Site keeps its volumes, and delays no other's. The counts leave out the volumes that only the recycle bin
/// holds, because their routine expiry must raise no alert.
pub(super) async fn check(
    ctx: &Context,
    store: &Store,
    loop_name: &'static str,
    mut retained: Vec<RetainedVolume>,
) -> Result<Counts> {
    let mut counts = Counts::default();
    if retained.is_empty() {
        return Ok(counts);
    }

    observe::find_shared(&mut retained, &Disks::list(&ctx.client).await?);
    let ended = observe::ended(ctx, &retained).await?;
    let groups = observe::groups(retained);
    let ledger = observe::ledger(store, &groups).await?;

    for volumes in groups {
        let observed = observe_group(ctx, store, volumes.clone(), &ended, &ledger).await;
        for volume in observed.as_ref().map_or(&volumes, |facts| &facts.volumes) {
            let decision = match &observed {
                Ok(facts) => decision_for(volume, facts),
                Err(error) => {
                    Decision::Keep(blockers::Blocker::Unknown(format!("its check fails: {error}")))
                }
            };
            let acted = act::act(ctx, volume, decision).await;
            let error = observed.as_ref().err().or(acted.as_ref().err());
            ctx.failures().record(loop_name, &volume.precondition.name, error);
            if volume.only_bin().is_none() {
                counts.add(acted.unwrap_or(volume.state()));
            }
        }
    }
    Ok(counts)
}

fn decision_for(volume: &RetainedVolume, facts: &Facts) -> Decision {
    decide::decide(volume, facts, decide::notice_seconds(volume))
}

/// Reads the cluster again for one group, so that its dependencies are current.
async fn observe_group(
    ctx: &Context,
    store: &Store,
    volumes: Vec<RetainedVolume>,
    ended: &observe::Ended,
    ledger: &Documents<Purge>,
) -> Result<Facts> {
    let mut facts = observe::in_cluster(ctx, volumes, ended).await?;
    if facts.volumes.iter().any(|volume| blockers::own_blocker(volume).is_none()) {
        observe::in_store(ctx, store, ledger, &mut facts).await?;
    }

    // No precondition covers a second volume for the disk, so this is the last read before a release.
    let is_released = |volume| matches!(decision_for(volume, &facts), Decision::Release(..));
    if facts.volumes.iter().any(is_released) {
        observe::find_shared(&mut facts.volumes, &Disks::list(&ctx.client).await?);
    }
    Ok(facts)
}
