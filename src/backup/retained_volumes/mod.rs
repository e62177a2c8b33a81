//! Releases the PersistentVolumes and VolumeSnapshotContents that were retained for a deletion.
//!
//! After the last backup that needs a volume expires, the release is announced. It takes effect one
//! week later. Releasing an unused volume whose original policy is `Delete` destroys its data, so a
//! volume stays retained whenever its need is uncertain.

mod act;
mod blockers;
mod decide;
mod facts;
mod observe;

use self::facts::Counts;
use crate::cluster::runtime::metrics::KeptDisk;
use crate::cluster::{Context, Result};
use crate::store::Store;

/// Time between the announcement and the release: 7 days.
const NOTICE_SECONDS: i64 = 7 * 86_400;

/// Checks every retained volume once. An error for one Site delays no other, and is returned at the end.
pub async fn release_unneeded(ctx: &Context, store: &Store) -> Result<()> {
    let mut counts = Counts::default();
    let mut retained = observe::volumes(ctx).await?;
    retained.extend(observe::contents(ctx).await?);
    let ended = observe::ended(ctx, &retained).await?;
    let groups = observe::groups(retained);
    let ledger = observe::ledger(store, &groups).await?;
    let mut result = Ok(());
    for volumes in groups {
        // Read the cluster again for each group, so that the dependencies are current.
        let observed = async {
            let mut facts = observe::in_cluster(ctx, volumes.clone(), &ended).await?;
            if facts.volumes.iter().any(|volume| blockers::own_blocker(volume).is_none()) {
                observe::in_store(ctx, store, &ledger, &mut facts).await?;
            }
            Result::Ok(facts)
        };
        let facts = match observed.await {
            Ok(facts) => facts,
            Err(error) => {
                tracing::warn!(
                    site = volumes[0].kept_for,
                    "the Site's volumes stay retained: {error}"
                );
                volumes.iter().for_each(|it| counts.add(Some(it.is_announced())));
                result = Err(error);
                continue;
            }
        };
        for volume in &facts.volumes {
            let decision = decide::decide(volume, &facts, NOTICE_SECONDS);
            act::act(ctx, volume, decision, &mut counts).await;
        }
    }
    for (state, number) in [("kept", counts.kept), ("announced", counts.announced)] {
        ctx.metrics.kept_disks.get_or_create(&KeptDisk { state }).set(number);
    }
    result
}
