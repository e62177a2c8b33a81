//! Runs controllers in the test's own process.

use reprieve::backup;
use reprieve::cluster::{Context, Shutdown};
use reprieve::store::Store;

/// Runs the Backup controller with the loops that start, verify and trim Backups.
pub async fn run_backups(ctx: Context, store: Store, down: Shutdown) {
    tokio::join!(
        backup::run(
            ctx.clone(),
            store.clone(),
            reprieve::data::Queue::new(None),
            None,
            down.clone()
        ),
        backup::schedule::run(ctx.clone(), down.clone()),
        backup::retention::periodic::run(ctx.clone(), store.clone(), down.clone()),
        backup::expiry::trim::run(ctx, store, down),
    );
}
