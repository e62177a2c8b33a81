//! The journal: writes the objects that are deleted inside Sites to the backup store, so that an undo needs no backup.
//!
//! A watch position is saved only once everything before it is in the store or in a gap.

mod kinds;
pub mod metrics;
mod queue;
mod recorder;
mod saved;
mod watch;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};

use self::metrics::JournalMetrics;
use self::queue::Batch;
use self::recorder::Recorder;
use super::breaker::Suspects;
use super::inventory::Inventories;
use super::watch::Fleet;
use crate::cluster::{Context, Shutdown};
use crate::store::{Store, StoreError, bin};

const TICK: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_secs(3);
/// The API server can resume the watch of a busy kind for about two minutes.
const SAVE_INTERVAL: Duration = Duration::from_secs(20);
const MAX_IN_FLIGHT: usize = 16;

pub(super) async fn run(
    ctx: Context,
    store: Store,
    fleet: Fleet,
    inventories: Inventories,
    suspects: Arc<Suspects>,
    down: Shutdown,
) {
    let work = async {
        fleet.wait_for_sync().await;
        let coverage = loop {
            match saved::load(&ctx.client).await {
                Ok(coverage) => break coverage,
                Err(error) => tracing::warn!("cannot start the journal: {error}"),
            }
            tokio::time::sleep(RETRY).await;
        };
        let recorder = Arc::new(Recorder {
            ctx,
            fleet,
            suspects,
            coverage: coverage.into(),
            queue: Default::default(),
        });
        let watch = async {
            let mut watches = kinds::Watches::default();
            loop {
                if let Err(error) = watches.update(&recorder, &inventories).await {
                    tracing::warn!("cannot update the journal's watches: {error}");
                    tokio::time::sleep(RETRY).await;
                }
                recorder
                    .ctx
                    .metrics
                    .of::<JournalMetrics>()
                    .queued
                    .set(recorder.queue.lock().bytes as i64);
                tokio::time::sleep(TICK).await;
            }
        };
        tokio::join!(biased; keep_flushing(&recorder, &store), watch);
    };
    tokio::select! { () = work => {}, () = down.wait() => {} }
}

async fn keep_flushing(recorder: &Recorder, store: &Store) {
    let (ctx, mut batches) = (&recorder.ctx, vec![]);
    let (mut last, mut due) = (recorder.coverage.lock().clone(), Instant::now());
    loop {
        _ = tokio::time::timeout(TICK, ctx.journal.flush.notified()).await;
        // Take the positions first, so that they are never ahead of the objects.
        let (began, coverage) = (Instant::now(), recorder.coverage.lock().clone());
        batches.extend(recorder.queue.lock().take());
        let is_urgent = !batches.is_empty()
            || (&coverage.gaps, &coverage.policies) != (&last.gaps, &last.policies)
            || last.kinds.values().any(|it| it.version.is_empty());
        if let Err(error) = flush(recorder, store, &mut batches).await {
            tracing::warn!("cannot write deleted objects to the journal; retrying: {error}");
            tokio::time::sleep(RETRY).await;
            continue;
        }
        recorder.queue.lock().is_stalled = false;
        ctx.journal.publish(began, coverage.clone());
        if coverage != last && (is_urgent || began >= due) {
            // A busy API server must not delay the next flush. An older position only repeats some objects.
            match tokio::time::timeout(TICK, saved::save(&ctx.client, &coverage)).await {
                Ok(Ok(())) => (last, due) = (coverage, began + SAVE_INTERVAL),
                Ok(Err(error)) => tracing::warn!("cannot save the journal's position: {error}"),
                Err(_) => due = began,
            }
        }
    }
}

/// Leaves the batches that could not be written.
async fn flush(
    recorder: &Recorder,
    store: &Store,
    batches: &mut Vec<Batch>,
) -> Result<(), StoreError> {
    if !batches.is_empty() {
        store.check_writable()?;
        store.check_available().await?;
    }
    let writes = stream::iter(std::mem::take(batches))
        .map(|batch| async { (write(store, &batch).await, batch) });
    let (mut writes, mut result) = (writes.buffer_unordered(MAX_IN_FLIGHT), Ok(()));
    while let Some((written, batch)) = writes.next().await {
        // An earlier attempt may have lost only its response.
        if written.is_ok() || store.size_of(&batch.location).await.is_some() {
            recorder.ctx.metrics.of::<JournalMetrics>().objects.inc_by(batch.objects.len() as u64);
            recorder.queue.lock().release(batch);
        } else {
            batches.push(batch);
            result = written;
        }
    }
    result
}

async fn write(store: &Store, batch: &Batch) -> Result<(), StoreError> {
    let mut writer =
        store.write(&batch.location, &bin::header(&batch.site, bin::JOURNAL, batch.time))?;
    for object in batch.objects.values() {
        if let Some(entry) = object.read().and_then(bin::entry_of)
            && let Err(error) = writer.add(&entry).await
        {
            writer.abort().await;
            return Err(error);
        }
    }
    writer.finish().await.map(drop)
}
