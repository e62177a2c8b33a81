//! Defines the Prometheus metrics of the restore controller.

use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;

use crate::cluster::client::concurrency_limit::LimiterMetrics;
use crate::cluster::runtime::metric_set::{ControllerMetrics, metrics};

const RATIOS: [f64; 11] = [0.25, 0.5, 0.7, 0.8, 0.9, 1.0, 1.1, 1.25, 1.5, 2.0, 4.0];
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct State {
    /// `waiting` (for its source) or `running`.
    pub state: &'static str,
}
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct AtStage {
    /// `queued`, `restoring`, `waiting`, `verified` or `failed`.
    pub stage: &'static str,
}
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Checked {
    /// The percentage of objects that were restored when the estimate was made.
    at: u8,
    /// Whether the Restore ended by the estimated `noLaterThanTime`.
    held: &'static str,
}
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
struct At {
    /// The percentage of objects that were restored when the estimate was made.
    at: u8,
}

metrics! {
    pub struct RestoreMetrics {
        /// Unfinished Restores
        pub open: Family<State, Gauge> = "restores",
        /// Sites in unfinished Restores, by stage
        pub sites: Family<AtStage, Gauge> = "restore_sites",
        /// Objects created by restores, including Sites and namespaces
        objects_created: Counter = "restore_objects_created",
        /// Current limit on concurrent restore requests, which adapts to API server latency
        request_limit: Gauge = "restore_request_limit",
        /// Restore requests that the API server rejected with 429 or 503 and that are retried
        requests_refused: Counter = "restore_requests_refused",
        /// Estimates of finished Restores, made at `at` percent of objects restored, by whether the
        /// Restore ended by noLaterThanTime
        estimates: Family<Checked, Counter> = "restore_estimates",
        /// Actual remaining time divided by the estimate, at `at` percent of objects restored
        errors: Family<At, Histogram> = "restore_estimate_error_ratio"
            (Family::new_with_constructor(|| Histogram::new(RATIOS))),
    }
    {}
}

impl ControllerMetrics for RestoreMetrics {
    fn clear(&self) {
        self.open.clear();
        self.sites.clear();
    }
}

impl RestoreMetrics {
    /// Returns the metrics of the request limiter that all restores share.
    pub fn limiter(&self) -> LimiterMetrics {
        LimiterMetrics {
            limit: self.request_limit.clone(),
            refused: self.requests_refused.clone(),
            created: self.objects_created.clone(),
        }
    }

    /// Records an estimate against the actual duration.
    pub fn record_estimate(
        &self,
        at: u8,
        expected: Duration,
        no_later: Duration,
        actual: Duration,
    ) {
        let held = if actual <= no_later { "true" } else { "false" };
        self.estimates.get_or_create(&Checked { at, held }).inc();
        let ratio = actual.as_secs_f64() / expected.as_secs_f64().max(0.001);
        self.errors.get_or_create(&At { at }).observe(ratio);
    }
}
