//! The state of the circuit breaker.

use prometheus_client::metrics::gauge::Gauge;

use crate::cluster::runtime::metric_set::{ControllerMetrics, metrics};

metrics! {
    pub struct BreakerMetrics {
        /// Sites that were hit within the window of the circuit breaker
        pub hit: Gauge = "breaker_sites_hit",
        /// While the circuit breaker is tripped, the time from which to undo, or else 0
        pub since: Gauge = "breaker_undo_since_timestamp_seconds",
        /// 1 if the circuit breaker is set to freeze deletions and its last test has failed, or else 0
        pub freeze_broken: Gauge = "breaker_freeze_broken",
    } {}
}

impl ControllerMetrics for BreakerMetrics {
    fn clear(&self) {
        self.hit.set(0);
        self.since.set(0);
        self.freeze_broken.set(0);
    }
}
