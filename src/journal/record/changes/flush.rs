//! Writes the previous versions of changed objects to the store.

use std::sync::Arc;
use std::time::Duration;

use super::state::Changes;
use crate::cluster::{Loop, Result};
use crate::journal::record::recorder::Recorder;
use crate::journal::record::writer::Writer;
use crate::store::Store;

const TICK: Duration = Duration::from_millis(500);

pub struct ChangeFlusher {
    recorder: Arc<Recorder>,
    writer: Writer,
}

impl ChangeFlusher {
    pub fn new(recorder: Arc<Recorder>, store: Store) -> Self {
        Self { writer: Writer::new(recorder.ctx.clone(), store, Self::NAME), recorder }
    }
}

impl Loop for ChangeFlusher {
    const NAME: &str = "journal-changes";
    const MAX_BACKOFF: Duration = Duration::from_secs(3);

    async fn reconcile(&mut self) -> Result<Duration> {
        let Changes { backlog, queue, .. } = &self.recorder.changes;
        backlog.lock().begin_flush();
        self.writer.take(queue);
        self.writer.flush_and_report(queue, "write changed objects to the journal").await?;
        backlog.lock().end_flush();
        Ok(TICK)
    }

    async fn woken(&mut self) {
        // A full queue must not shorten the back-off from a store that fails.
        if self.writer.has_work() {
            std::future::pending::<()>().await;
        }
        self.recorder.changes.flush.notified().await;
    }
}
