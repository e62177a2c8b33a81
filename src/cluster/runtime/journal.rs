//! Lets an undo wait until the journal of deletions is in the store.

use std::time::{Duration, Instant};

use tokio::sync::{Notify, watch};

use crate::cluster::objects::gaps::Coverage;

/// A watch that is not current after this time counts as a gap.
const WATCH_TIMEOUT: Duration = Duration::from_secs(15);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct JournalProgress {
    /// When the last successful flush began, and what the store has covered since.
    stored: watch::Sender<Option<(Instant, Coverage)>>,
    /// Starts the next flush early.
    pub flush: Notify,
}

impl JournalProgress {
    pub(crate) fn publish(&self, began: Instant, coverage: Coverage) {
        self.stored.send_replace(Some((began, coverage)));
    }

    /// Waits until every deletion that was seen before this call is in the store or in a gap.
    pub(crate) async fn settled(&self) -> Option<Coverage> {
        let (asked, mut stored) = (Instant::now(), self.stored.subscribe());
        let is_settled = |(began, coverage): &(Instant, Coverage)| {
            *began > asked
                && (coverage.kinds.values().all(|it| it.is_current)
                    || asked.elapsed() > WATCH_TIMEOUT)
        };
        let settled = tokio::time::timeout(
            FLUSH_TIMEOUT,
            stored.wait_for(|it| it.as_ref().is_some_and(is_settled)),
        );
        settled.await.ok()?.ok()?.clone().map(|(_, coverage)| coverage)
    }
}
