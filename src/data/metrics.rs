//! Prometheus metrics for volume data.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use crate::cluster::runtime::metric_set::{ControllerMetrics, metrics};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CopyResult {
    result: &'static str,
}

metrics! {
    pub struct DataMetrics {
        /// Movers that count towards the limit
        pub running: Gauge = "movers_running",
        /// The number of movers that may run at a time
        pub limit: Gauge = "movers_limit",
        /// Volumes and dumps that are waiting for a free mover
        pub waiting: Gauge = "movers_waiting",
        /// Age of the oldest Backup that is waiting for its turn at the snapshots or the movers
        pub longest_wait: Gauge = "backup_queue_wait_seconds",
        /// PVCs and dumps in finished backups, by result: stored, failed, or not_stored if the backup
        /// did not copy them
        copies: Family<CopyResult, Counter> = "data_copies",
        /// Bytes of volume data and dumps that backups added to the backup store
        pub uploaded: Counter = "data_uploaded_bytes",
        /// Expired restic repositories deleted from the backup store
        pub expired: Counter = "expired_repositories",
    }
    {}
}

impl DataMetrics {
    pub fn count(&self, stored: usize, failed: usize, not_stored: usize) {
        for (result, number) in [("stored", stored), ("failed", failed), ("not_stored", not_stored)]
        {
            self.copies.get_or_create(&CopyResult { result }).inc_by(number as u64);
        }
    }
}

impl ControllerMetrics for DataMetrics {
    fn begin(&self) {
        self.count(0, 0, 0);
    }

    fn clear(&self) {
        self.running.set(0);
        self.limit.set(0);
        self.waiting.set(0);
        self.longest_wait.set(0);
    }
}
