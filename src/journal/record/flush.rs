//! Writes the queued objects to the store, and then hands the positions of the watches over to be saved.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::recorder::Recorder;
use super::writer::Writer;
use crate::cluster::objects::gaps::{Coverage, Gap};
use crate::cluster::{Loop, Result};
use crate::kinds::Time;
use crate::store::{Store, emptied};

/// The subjects of its failures are the Sites whose objects wait.
pub(crate) const NAME: &str = "journal";

const TICK: Duration = Duration::from_millis(500);
/// The API server can resume the watch of a busy kind for about two minutes.
const SAVE_INTERVAL: Duration = Duration::from_secs(20);

pub(super) struct Flusher {
    recorder: Arc<Recorder>,
    writer: Writer,
    /// Positions that wait for the changes before them, and when they were taken.
    waiting: Option<(Instant, Coverage)>,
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
        let coverage = {
            let mut current = recorder.coverage.lock();
            current.changes.unsaved = recorder.changes.backlog.lock().oldest_unsaved();
            current.clone()
        };
        let taken = Instant::now();
        self.writer.take(&recorder.queue);

        let needs_saving =
            self.needs_saving(&coverage, recorder.to_save.borrow().as_ref().unwrap_or(initial));

        self.writer
            .flush_and_report(&recorder.queue, "write deleted objects to the journal")
            .await?;
        recorder.ctx.journal.publish(began, coverage.clone());

        if needs_saving || self.waiting.is_some() {
            self.hand_over(taken, coverage);
            self.save_due = began + SAVE_INTERVAL;
        }
        Ok(TICK)
    }

    async fn woken(&mut self) {
        // A full queue must not shorten the back-off from a store that fails.
        if self.writer.has_work() {
            std::future::pending::<()>().await;
        }
        self.recorder.ctx.journal.flush.notified().await;
    }
}

impl Flusher {
    pub fn new(recorder: Arc<Recorder>, store: Store) -> Self {
        let writer = Writer::new(recorder.ctx.clone(), store, NAME);
        Self { recorder, writer, waiting: None, emptied: None, save_due: Instant::now() }
    }

    fn needs_saving(&self, coverage: &Coverage, saved: &Coverage) -> bool {
        let is_urgent = self.writer.has_work()
            || (&coverage.gaps, &coverage.policies) != (&saved.gaps, &saved.policies)
            || coverage.changes != saved.changes
            || coverage.excluded != saved.excluded
            || saved.kinds.values().any(|it| it.version.is_empty() && !it.is_unused);
        coverage != saved && (is_urgent || Instant::now() >= self.save_due)
    }

    /// Hands over the newest positions that have no unsaved change before them.
    fn hand_over(&mut self, taken: Instant, mut coverage: Coverage) {
        // The deletions need a recent position. Only a restart reads this gap.
        if let Some(stuck) =
            coverage.changes.unsaved.take_if(|it| it.instant.elapsed() > SAVE_INTERVAL)
        {
            let cause = "the operator stopped before it had stored them";
            coverage.changes.gaps.push(Gap::new(stuck.time, self.recorder.ctx.now(), cause));
        }
        let Some(unsaved) = coverage.changes.unsaved else {
            self.waiting = None;
            self.recorder.to_save.send_replace(Some(coverage));
            return;
        };

        if let Some((_, mut earlier)) = self.waiting.take_if(|(at, _)| *at < unsaved.instant) {
            earlier.changes.gaps.clone_from(&coverage.changes.gaps);
            self.recorder.to_save.send_replace(Some(earlier));
        }
        self.waiting.get_or_insert((taken, coverage));
    }
}
