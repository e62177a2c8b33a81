//! Writes the queued objects to the store, and then hands the positions of the watches over to be saved.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};

use super::metrics::JournalMetrics;
use super::queue::Batch;
use super::recorder::Recorder;
use crate::cluster::objects::gaps::Coverage;
use crate::cluster::{Error, Loop, Result};
use crate::kinds::Time;
use crate::store::{Store, StoreError, bin, emptied};

/// The subjects of its failures are the Sites whose objects wait.
pub(crate) const NAME: &str = "journal";

const TICK: Duration = Duration::from_millis(500);
/// The API server can resume the watch of a busy kind for about two minutes.
const SAVE_INTERVAL: Duration = Duration::from_secs(20);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_IN_FLIGHT: usize = 16;

pub(super) struct Flusher {
    recorder: Arc<Recorder>,
    store: Store,
    /// The batches that have left the queue and are not stored yet, by location.
    batches: BTreeMap<String, Arc<Batch>>,
    save_due: Instant,
    /// The last loss of the store that is recorded as a gap.
    emptied: Option<Time>,
}

impl Loop for Flusher {
    const NAME: &str = NAME;
    const MAX_BACKOFF: Duration = Duration::from_secs(3);

    async fn reconcile(&mut self) -> Result<Duration> {
        let recorder = self.recorder.clone();
        let initial = recorder.load().await?;

        let emptied = *recorder.ctx.store_emptied.borrow();
        if let Some(time) = emptied.filter(|_| emptied != self.emptied) {
            recorder.add_gap(emptied::gap(time));
            self.emptied = emptied;
        }

        // Take the positions first, so that they are never ahead of the objects.
        let began = Instant::now();
        let coverage = recorder.coverage.lock().clone();
        let taken = recorder.queue.lock().take();
        self.batches.extend(taken.map(|batch| (batch.location.clone(), Arc::new(batch))));

        let needs_saving =
            self.needs_saving(&coverage, recorder.to_save.borrow().as_ref().unwrap_or(initial));

        self.flush_and_report().await?;
        recorder.queue.lock().is_stalled = false;
        recorder.ctx.journal.publish(began, coverage.clone());

        if needs_saving {
            recorder.to_save.send_replace(Some(coverage));
            self.save_due = began + SAVE_INTERVAL;
        }
        Ok(TICK)
    }

    async fn woken(&mut self) {
        // A full queue must not shorten the back-off from a store that fails.
        if !self.batches.is_empty() {
            std::future::pending::<()>().await;
        }
        self.recorder.ctx.journal.flush.notified().await;
    }
}

impl Flusher {
    pub fn new(recorder: Arc<Recorder>, store: Store) -> Self {
        Self { recorder, store, batches: BTreeMap::new(), emptied: None, save_due: Instant::now() }
    }

    fn needs_saving(&self, coverage: &Coverage, saved: &Coverage) -> bool {
        let is_urgent = !self.batches.is_empty()
            || (&coverage.gaps, &coverage.policies) != (&saved.gaps, &saved.policies)
            || saved.kinds.values().any(|it| it.version.is_empty() && !it.is_unused);
        coverage != saved && (is_urgent || Instant::now() >= self.save_due)
    }

    async fn flush_and_report(&mut self) -> Result<()> {
        let operation = "write deleted objects to the journal";
        let result = match tokio::time::timeout(FLUSH_TIMEOUT, self.flush()).await {
            Ok(result) => result.map_err(|error| Error::other(operation, error)),
            Err(_) => Err(Error::other(operation, "the backup store does not respond")),
        };

        let failures = self.recorder.ctx.failures();
        let waiting: BTreeSet<&str> =
            self.batches.values().map(|it| it.site.name.as_str()).collect();
        failures.retain(NAME, |subject, _| waiting.contains(subject));
        for site in waiting {
            failures.record(NAME, site, result.as_ref().err());
        }
        result
    }

    /// Leaves the batches that could not be written, also if it is cancelled.
    async fn flush(&mut self) -> Result<(), StoreError> {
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
            // An earlier attempt may have lost only its response.
            if written.is_ok() || store.size_of(&batch.location).await.is_some() {
                let metrics = self.recorder.ctx.metrics.of::<JournalMetrics>();
                metrics.objects.inc_by(batch.objects.len() as u64);
                self.recorder.queue.lock().release(&batch);
                self.batches.remove(&batch.location);
            } else {
                result = written;
            }
        }
        result
    }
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
