//! Periodic maintenance: verifies Backups, deletes expired backups, releases the volumes that were
//! retained for them, and records erasures.

use std::time::Duration;

use super::expiry::{Swept, sweep, sweep_ordered};
use super::retention::verify;
use super::{erasure, retained_volumes};
use crate::cluster::count;
use crate::cluster::{Context, Result, Shutdown};
use crate::kinds::Backup;
use crate::snapshots::cleanup;
use crate::store::Store;

/// Delay of the first sweep, so that a restart does not trigger one immediately.
const INITIAL_DELAY: Duration = Duration::from_secs(600);

/// Interval between sweeps. Each sweep reads every catalogue entry.
const PERIOD: Duration = Duration::from_secs(6 * 3600);
/// The first check of the Backups waits this long for each, so that it does not compete with the controllers' first lists.
const CHECK_DELAY: Duration = Duration::from_millis(2);
const ORDER_PAUSE: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(30);

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let sweeps = async {
        // Keys change only with a restart, so this check comes first.
        let verified = async {
            let backups =
                count::<Backup>(&ctx.client).await.ok().and_then(|it| u32::try_from(it).ok());
            tokio::time::sleep(CHECK_DELAY * backups.unwrap_or_default()).await;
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
    let orders = async {
        loop {
            ctx.erase_ordered.notified().await;
            run_with(&ctx, &store, sweep_ordered(&ctx, &store)).await;
            // A request repeats its signal until the backups are gone.
            tokio::time::sleep(ORDER_PAUSE).await;
        }
    };
    let bin = retained_volumes::due::run(&ctx, &store);
    tokio::select! { () = sweeps => {}, () = bin => {}, () = orders => {}, () = down.wait() => {} }
}

/// Expires backups, then checks the retained volumes. Failures are logged and retried in the next
/// sweep.
pub async fn run_once(ctx: &Context, store: &Store) {
    run_with(ctx, store, sweep(ctx, store)).await;
}

async fn run_with(ctx: &Context, store: &Store, sweep: impl Future<Output = Result<Swept>>) {
    // A content that a Restore has left would keep its snapshot.
    warn("delete unneeded snapshots", cleanup::all(ctx).await);
    if let Err(error) = store.check_writable() {
        return tracing::info!(
            "skipping backup expiry and the release of retained volumes: {error}"
        );
    }
    warn("expire backups", Box::pin(sweep).await);
    warn("release retained volumes", retained_volumes::sweep::release_unneeded(ctx, store).await);
    warn("record erasures", erasure::record_all(ctx, store).await);
}

fn warn<T>(operation: &str, result: Result<T>) {
    if let Err(error) = result {
        tracing::warn!("cannot {operation}; retrying in the next sweep: {error}");
    }
}
