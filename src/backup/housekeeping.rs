//! Periodic maintenance: verifies Backups, deletes expired backups, and releases the volumes that
//! were retained for them.

use std::time::Duration;

use super::expiry::sweep;
use super::retained_volumes;
use super::retention::verify;
use crate::cluster::{Context, Shutdown};
use crate::snapshots::cleanup;
use crate::store::Store;

/// Delay of the first sweep, so that a restart does not trigger one immediately.
const INITIAL_DELAY: Duration = Duration::from_secs(600);

/// Interval between sweeps. Each sweep reads every catalogue entry.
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
        let _ = tokio::join!(
            tokio::time::timeout(PERIOD / 6, verified),
            tokio::time::sleep(INITIAL_DELAY)
        );
        loop {
            run_once(&ctx, &store).await;
            tokio::time::sleep(PERIOD).await;
            if let Err(error) = verify::all(&ctx, &store).await {
                tracing::warn!("cannot check whether all Backups are still readable: {error}");
            }
        }
    };
    tokio::select! { () = sweeps => {}, () = down.wait() => {} }
}

/// Expires backups, then checks the retained volumes and snapshots. Failures are logged and retried in the next
/// sweep.
pub async fn run_once(ctx: &Context, store: &Store) {
    match store.check_writable() {
        Ok(()) => expire(ctx, store).await,
        Err(error) => {
            tracing::info!("skipping backup expiry and the release of retained volumes: {error}")
        }
    }
    if let Err(error) = cleanup::all(ctx).await {
        tracing::warn!("cannot delete unneeded snapshots; retrying in the next sweep: {error}");
    }
}

async fn expire(ctx: &Context, store: &Store) {
    if let Err(error) = sweep(ctx, store).await {
        tracing::warn!("cannot expire backups; retrying in the next sweep: {error}");
    }
    if let Err(error) = retained_volumes::release_unneeded(ctx, store).await {
        tracing::warn!("cannot release retained volumes; retrying in the next sweep: {error}");
    }
}
