//! Periodic maintenance: deletes expired backups, releases the volumes that were retained for them, and
//! records erasures.

use std::time::{Duration, Instant};

use super::expiry::{self, Swept, sweep, sweep_ordered};
use super::{disks, erasure};
use crate::cluster::{Context, Loop, Result, Shutdown, repeat};
use crate::recycle_bin::release::sweep::release_unneeded;
use crate::snapshots::cleanup;
use crate::store::Store;

/// Delay of the first sweep, so that a restart does not trigger one immediately.
const INITIAL_DELAY: Duration = Duration::from_secs(600);

/// Interval between sweeps. Each sweep reads every catalogue entry.
const PERIOD: Duration = Duration::from_secs(6 * 3600);
const ORDER_PAUSE: Duration = Duration::from_secs(5);

pub async fn run(ctx: Context, store: Store, down: Shutdown) {
    let due = Instant::now() + INITIAL_DELAY;
    repeat(ctx.clone(), Sweeps { ctx, store, due, is_ordered: false }, down).await;
}

struct Sweeps {
    ctx: Context,
    store: Store,
    /// The time of the next sweep of the whole store.
    due: Instant,
    /// Whether an erasure waits.
    is_ordered: bool,
}

impl Loop for Sweeps {
    const NAME: &str = expiry::NAME;
    const TIMEOUT: Duration = PERIOD;
    const MAX_BACKOFF: Duration = Duration::from_secs(3600);

    async fn reconcile(&mut self) -> Result<Duration> {
        let Self { ctx, store, due, is_ordered } = self;
        let started = Instant::now();
        let is_due = started >= *due;

        if std::mem::take(is_ordered) && !is_due {
            run_with(ctx, store, sweep_ordered(ctx, store)).await?;
        } else if is_due || ctx.failures().count(Self::NAME) > 0 {
            *due = started + PERIOD;
            run_with(ctx, store, sweep_all(ctx, store)).await?;
            ctx.failures().retain(Self::NAME, |_, attempt| attempt >= started);
        }
        Ok(due.saturating_duration_since(Instant::now()))
    }

    async fn woken(&mut self) {
        // A request repeats its signal until the backups are gone.
        tokio::time::sleep(ORDER_PAUSE).await;
        self.ctx.erase_ordered.notified().await;
        self.is_ordered = true;
    }
}

/// Expires backups, then checks the retained volumes. Failures are only logged.
pub async fn run_once(ctx: &Context, store: &Store) {
    if let Err(error) = run_with(ctx, store, sweep_all(ctx, store)).await {
        tracing::warn!("{error}");
    }
}

/// The disk ledger comes first, so that the expiry deletes the snapshots that it has taken over.
async fn sweep_all(ctx: &Context, store: &Store) -> Result<Swept> {
    let settled = disks::sweep(ctx, store).await;
    let swept = sweep(ctx, store).await;
    settled.and(swept)
}

/// Runs every step, and returns the first error.
async fn run_with(
    ctx: &Context,
    store: &Store,
    sweep: impl Future<Output = Result<Swept>>,
) -> Result<()> {
    // A content that a Restore has left would keep its snapshot.
    let cleaned = cleanup::all(ctx).await;
    if let Err(error) = store.check_writable() {
        tracing::info!("skipping backup expiry and the release of retained volumes: {error}");
        return cleaned;
    }

    let swept = Box::pin(sweep).await;
    let released = release_unneeded(ctx, store, expiry::NAME).await;
    let recorded = erasure::record_all(ctx, store).await;
    swept.and(released).and(recorded).and(cleaned)
}
