//! Kept disks of what was purged: volumes, and the contents of snapshots. Each waits until the last backup
//! that needs it has expired; then it is announced, and done a week later. A disk with the policy `Delete`
//! that nobody has is then gone for good, so that in doubt it stays kept.

mod act;
mod blockers;
mod decide;
mod facts;
mod observe;

use self::facts::Counts;
use crate::cluster::runtime::metrics::KeptDisk;
use crate::cluster::{Context, Result};
use crate::store::Store;

/// How long before it is done it is announced, in seconds: 7 days.
const NOTICE_SECONDS: i64 = 7 * 86_400;

/// Looks at every kept disk once. Where clocks disagree or something cannot be read, nothing more is done.
pub async fn look(ctx: &Context, store: &Store) -> Result<()> {
    let mut counts = Counts::default();
    let mut kept = observe::volumes(ctx).await?;
    kept.extend(observe::contents(ctx).await?);
    let ended = observe::ended(ctx, &kept).await?;
    let groups = observe::groups(kept);
    let ledger = observe::ledger(store, &groups).await?;
    for disks in groups {
        // Read anew for the disks of each site: what is needed now must not come from a memory.
        let mut facts = observe::in_cluster(ctx, disks, &ended).await?;
        if facts.disks.iter().any(|disk| blockers::own_blocker(disk).is_none()) {
            observe::in_store(ctx, store, &ledger, &mut facts).await?;
        }
        for disk in &facts.disks {
            let decision = decide::decide(disk, &facts, NOTICE_SECONDS);
            act::act(ctx, disk, decision, &mut counts).await;
        }
    }
    for (state, number) in [("kept", counts.kept), ("announced", counts.announced)] {
        ctx.metrics.kept_disks.get_or_create(&KeptDisk { state }).set(number);
    }
    Ok(())
}
