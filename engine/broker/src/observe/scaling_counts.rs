//! The number of active shards, and the cost of changing it. Only shard 0 writes the counts.

use crate::observe::metrics::put_metric;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Default)]
pub(crate) struct ScalingCounts {
    pub(crate) handovers: AtomicU64,
    pub(crate) failures: AtomicU64,
    pub(crate) paused_ns: AtomicU64,
}

impl ScalingCounts {
    pub(crate) fn put(&self, shards: usize, active: usize, out: &mut String) {
        put_metric(out, "weir_shards", shards);
        put_metric(out, "weir_shards_active", active);
        put_metric(out, "weir_partition_handovers_total", self.handovers.load(Relaxed));
        put_metric(out, "weir_partition_handover_failures_total", self.failures.load(Relaxed));
        let paused_s = self.paused_ns.load(Relaxed) as f64 / 1e9;
        put_metric(out, "weir_handover_pause_seconds_total", paused_s);
    }
}
