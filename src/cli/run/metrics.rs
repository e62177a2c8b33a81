//! Registers the metrics of all controllers once, because the controllers restart with each
//! leadership term.

use super::ownership::StoreMetrics;
use crate::backup::on_change::OnChangeMetrics;
use crate::breaker::metrics::BreakerMetrics;
use crate::cluster::Metrics;
use crate::data::metrics::DataMetrics;
use crate::deletion::metrics::RequestMetrics;
use crate::drill::metrics::DrillMetrics;
use crate::hooks::HookMetrics;
use crate::journal::record::metrics::JournalMetrics;
use crate::notify::metrics::MessageMetrics;
use crate::recycle_bin::retain::metrics::BinMetrics;
use crate::restore::metrics::RestoreMetrics;
use crate::site::protection::ProtectionMetrics;
use crate::store::usage::Usage;

/// Returns a registry with every metric at its initial value.
pub fn all() -> Metrics {
    let metrics = Metrics::new();
    drop(metrics.of::<StoreMetrics>());
    drop(metrics.of::<Usage>());
    drop(metrics.of::<RequestMetrics>());
    drop(metrics.of::<RestoreMetrics>());
    drop(metrics.of::<ProtectionMetrics>());
    drop(metrics.of::<OnChangeMetrics>());
    drop(metrics.of::<BinMetrics>());
    drop(metrics.of::<JournalMetrics>());
    drop(metrics.of::<BreakerMetrics>());
    drop(metrics.of::<DrillMetrics>());
    drop(metrics.of::<HookMetrics>());
    drop(metrics.of::<DataMetrics>());
    drop(metrics.of::<MessageMetrics>());
    metrics
}
