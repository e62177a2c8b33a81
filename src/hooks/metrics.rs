//! Prometheus metrics for hooks.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

use crate::cluster::runtime::metric_set::{ControllerMetrics, metrics};
use crate::kinds::HookState;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct HookOutcome {
    /// `beforeBackup`, `afterSnapshot`, `afterRestore` or `drill`.
    pub when: &'static str,
    pub outcome: &'static str,
}

metrics! {
    pub struct HookMetrics {
        /// Finished hooks, by phase and outcome
        pub ended: Family<HookOutcome, Counter> = "hooks",
    }
    {}
}

impl ControllerMetrics for HookMetrics {
    fn begin(&self) {
        for when in ["beforeBackup", "afterSnapshot", "afterRestore", "drill"] {
            use HookState::{Failed, Lost, Refused, Succeeded, TimedOut};
            for state in [Succeeded, Failed, TimedOut, Refused, Lost] {
                let outcome = state.reason().as_str();
                drop(self.ended.get_or_create(&HookOutcome { when, outcome }));
            }
        }
    }
}
