//! Checks retained volumes, one Site at a time.

use super::facts::{Counts, RetainedVolume};
use super::{act, blockers, decide, observe};
use crate::cluster::runtime::metrics::KeptDisk;
use crate::cluster::{Context, Result};
use crate::store::Store;

/// Checks every retained volume once.
pub async fn release_unneeded(ctx: &Context, store: &Store) -> Result<()> {
    let mut retained = observe::volumes(ctx).await?;
    retained.extend(observe::contents(ctx).await?);
    let counts = check(ctx, store, retained).await?;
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
    retained: Vec<RetainedVolume>,
) -> Result<Counts> {
    let mut counts = Counts::default();
    let ended = observe::ended(ctx, &retained).await?;
    let groups = observe::groups(retained);
    let ledger = observe::ledger(store, &groups).await?;
    for volumes in groups {
        // Read the cluster again for each group, so that the dependencies are current.
        let observed: Result<_> = async {
            let mut facts = observe::in_cluster(ctx, volumes.clone(), &ended).await?;
            if facts.volumes.iter().any(|volume| blockers::own_blocker(volume).is_none()) {
                observe::in_store(ctx, store, &ledger, &mut facts).await?;
            }
            Ok(facts)
        }
        .await;
        for volume in observed.as_ref().map_or(&volumes, |facts| &facts.volumes) {
            let decision = match &observed {
                Ok(facts) => decide::decide(volume, facts, decide::notice_seconds(volume)),
                Err(error) => {
                    tracing::warn!(
                        site = volume.kept_for,
                        disk = volume.precondition.name,
                        "the volume stays retained: {error}"
                    );
                    decide::Decision::Keep(blockers::Blocker::Unknown(format!(
                        "its check fails: {error}"
                    )))
                }
            };
            counts
                .add(act::act(ctx, volume, decision).await.filter(|_| volume.only_bin().is_none()));
        }
    }
    Ok(counts)
}
