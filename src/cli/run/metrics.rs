//! The metrics of all rooms. They are made once, because the rooms begin anew with each term of the
//! lease.

use super::ownership::StoreMetrics;
use crate::cluster::Metrics;
use crate::deletion::metrics::RequestMetrics;
use crate::drill::metrics::DrillMetrics;
use crate::hooks::HookMetrics;
use crate::notify::metrics::MessageMetrics;
use crate::restore::metrics::RestoreMetrics;
use crate::site::protection::ProtectionMetrics;

/// Metrics that were never touched, those of every room among them.
pub fn all() -> Metrics {
    let metrics = Metrics::new();
    drop(metrics.of::<StoreMetrics>());
    drop(metrics.of::<RequestMetrics>());
    drop(metrics.of::<RestoreMetrics>());
    drop(metrics.of::<ProtectionMetrics>());
    drop(metrics.of::<DrillMetrics>());
    drop(metrics.of::<HookMetrics>());
    drop(metrics.of::<MessageMetrics>());
    metrics
}
