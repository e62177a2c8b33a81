//! Now and then: what has expired goes, and then the disks that were kept for it are looked after.

use std::time::Duration;

use super::expiry::sweep;
use super::kept_disks;
use super::retention::verify;
use crate::cluster::{Context, Shutdown};
use crate::store::Store;

/// How long after the start the store is looked through first: a restart is no reason to.
const FIRST: Duration = Duration::from_secs(600);

/// How often it is looked through: every catalogue entry is read each time.
const PERIOD: Duration = Duration::from_secs(6 * 3600);
const RETRY: Duration = Duration::from_secs(30);

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let sweeps = async {
        // Keys change only with a restart, so this check comes first.
        let verified = async {
            while let Err(error) = verify::all(&ctx, &store).await {
                tracing::warn!("cannot check whether all Backups are still readable: {error}");
                tokio::time::sleep(RETRY).await;
            }
        };
        let _ = tokio::join!(tokio::time::timeout(PERIOD / 6, verified), tokio::time::sleep(FIRST));
        loop {
            look(&ctx, &store).await;
            tokio::time::sleep(PERIOD).await;
            if let Err(error) = verify::all(&ctx, &store).await {
                tracing::warn!("cannot check whether all Backups are still readable: {error}");
            }
        }
    };
    tokio::select! { () = sweeps => {}, () = down.wait() => {} }
}

/// One look: through the store for what has expired, and then at the disks that were kept for it.
/// What cannot be done now is logged, and is for the next one.
pub async fn look(ctx: &Context, store: &Store) {
    if let Err(error) = store.check_writable() {
        return tracing::info!("no backup expires and no kept disk is released: {error}");
    }
    if let Err(error) = sweep(ctx, store).await {
        tracing::warn!("no backup expires for now: {error}");
    }
    if let Err(error) = kept_disks::look(ctx, store).await {
        tracing::warn!("no kept disk gets its former policy back for now: {error}");
    }
}
