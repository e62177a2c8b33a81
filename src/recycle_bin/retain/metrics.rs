//! The size of the recycle bin and its next expiry.

use prometheus_client::metrics::gauge::Gauge;

use crate::cluster::objects::disks::volume::Volume;
use crate::cluster::runtime::metric_set::{ControllerMetrics, metrics};
use crate::snapshots::objects::quantity;

metrics! {
    pub struct BinMetrics {
        /// Volumes that Reprieve keeps after their PVCs were deleted
        volumes: Gauge = "bin_volumes",
        /// The capacity of those volumes
        bytes: Gauge = "bin_bytes",
        /// The earliest time at which one of those volumes expires, or 0 if none has such a time
        next_expiry: Gauge = "bin_next_expiry_timestamp_seconds",
    } {}
}

impl BinMetrics {
    pub(super) fn count<'a>(&self, all: impl Iterator<Item = &'a Volume>) {
        let kept: Vec<_> = all.filter(|it| !it.holders.is_empty() && !it.is_bound).collect();
        self.volumes.set(kept.len() as i64);
        self.bytes
            .set(kept.iter().filter_map(|it| quantity(it.capacity.as_ref()?)).sum::<f64>() as i64);
        self.next_expiry.set(
            kept.iter()
                .filter(|it| it.blocker.is_none())
                .filter_map(|it| it.expiry())
                .min()
                .map_or(0, |it| it.utc().timestamp()),
        );
    }
}

impl ControllerMetrics for BinMetrics {
    fn clear(&self) {
        self.count([].into_iter());
    }
}
