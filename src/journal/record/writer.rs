//! Writes the batches of one queue to the store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use parking_lot::Mutex;

use super::metrics::JournalMetrics;
use super::queue::{Batch, Queue};
use crate::cluster::{Context, Error, Result};
use crate::store::{Entry, Store, StoreError, journal};

const FLUSH_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_IN_FLIGHT: usize = 16;

pub struct Writer {
    ctx: Context,
    store: Store,
    /// The loop whose failures name the Sites with waiting objects.
    name: &'static str,
    /// The batches that have left the queue and are not stored yet, by location.
    batches: BTreeMap<String, Arc<Batch>>,
}

impl Writer {
    pub fn new(ctx: Context, store: Store, name: &'static str) -> Self {
        Self { ctx, store, name, batches: BTreeMap::new() }
    }

    pub fn take(&mut self, queue: &Mutex<Queue>) {
        let taken = queue.lock().take();
        self.batches.extend(taken.map(|batch| (batch.location.clone(), Arc::new(batch))));
    }

    pub fn has_work(&self) -> bool {
        !self.batches.is_empty()
    }

    pub async fn flush_and_report(&mut self, queue: &Mutex<Queue>, operation: &str) -> Result<()> {
        let result = match tokio::time::timeout(FLUSH_TIMEOUT, self.flush(queue)).await {
            Ok(result) => result.map_err(|error| Error::other(operation, error)),
            Err(_) => Err(Error::other(operation, "the backup store does not respond")),
        };

        queue.lock().is_stalled &= result.is_err();

        let failures = self.ctx.failures();
        let waiting: BTreeSet<&str> =
            self.batches.values().map(|it| it.site.name.as_str()).collect();
        failures.retain(self.name, |subject, _| waiting.contains(subject));
        for site in waiting {
            failures.record(self.name, site, result.as_ref().err());
        }
        result
    }

    /// Leaves the batches that could not be written, also if it is cancelled.
    async fn flush(&mut self, queue: &Mutex<Queue>) -> Result<(), StoreError> {
        if self.batches.is_empty() {
            return Ok(());
        }
        let store = &self.store;
        store.check_writable()?;
        store.check_available().await?;

        let writes: Vec<_> = self
            .batches
            .values()
            .cloned()
            .map(|batch| async move { (write(store, &batch).await, batch) })
            .collect();
        let mut writes = stream::iter(writes).buffer_unordered(MAX_IN_FLIGHT);
        let mut result = Ok(());
        while let Some((written, batch)) = writes.next().await {
            if written.is_ok() || is_stored(store, &batch).await {
                let metrics = self.ctx.metrics.of::<JournalMetrics>();
                let count = batch.objects.len() as u64;
                match batch.content {
                    journal::JOURNAL => _ = metrics.objects.inc_by(count),
                    journal::CREATIONS => {}
                    _ => _ = metrics.changes.inc_by(count),
                }
                queue.lock().release(&batch);
                self.batches.remove(&batch.location);
            } else {
                result = written;
            }
        }
        result
    }
}

/// An earlier attempt may have lost only its response. A file in an unmounted directory does not count.
async fn is_stored(store: &Store, batch: &Batch) -> bool {
    store.check_available().await.is_ok() && store.size_of(&batch.location).await.is_some()
}

async fn write(store: &Store, batch: &Batch) -> Result<(), StoreError> {
    let mut writer =
        store.write(&batch.location, &journal::header(&batch.site, batch.content, batch.time))?;
    for item in batch.objects.values() {
        if let Some(entry) = item.object.read().and_then(journal::entry_of)
            && let Err(error) = writer.add(&Entry { event: item.details.clone(), ..entry }).await
        {
            writer.abort().await;
            return Err(error);
        }
    }
    writer.finish().await.map(drop)
}
