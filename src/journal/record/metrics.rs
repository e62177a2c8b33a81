//! The work and the losses of the journal.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use crate::cluster::runtime::metric_set::{ControllerMetrics, metrics};

metrics! {
    pub struct JournalMetrics {
        /// Deleted objects that were written to the journal in the backup store
        pub objects: Counter = "journal_objects",
        /// Periods in which the journal may have missed deletions
        pub gaps: Counter = "journal_gaps",
        /// Previous versions of changed objects that were written to the journal in the backup store
        pub changes: Counter = "journal_changes",
        /// Periods in which the journal may have missed changes, but no deletions
        pub change_gaps: Counter = "journal_change_gaps",
        /// The size of the deleted and changed objects that are not in the backup store yet
        pub queued: Gauge = "journal_queue_bytes",
    } {}
}

impl ControllerMetrics for JournalMetrics {
    fn clear(&self) {
        self.queued.set(0);
    }
}
