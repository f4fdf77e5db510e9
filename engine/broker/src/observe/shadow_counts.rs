//! Metrics for the progress and the lag of a shadow.

use crate::observe::metrics::put_metric;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// A shadow's counters, summed over all shards.
#[derive(Default)]
pub(crate) struct ShadowCounts {
    records: AtomicU64,
    bytes: AtomicU64,
    /// The number of offsets by which the shadow lags its source.
    lag: AtomicI64,
    /// The number of source partitions that no shard fetches. It can be negative while the shards'
    /// views of the source differ.
    left_out: AtomicI64,
}

impl ShadowCounts {
    /// Appends the metrics in Prometheus format.
    pub(crate) fn put(&self, out: &mut String) {
        let lag = self.lag.load(Ordering::Relaxed) + self.left_out.load(Ordering::Relaxed).abs();
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed) as i64;
        for (name, value) in [
            ("weir_shadow_records_total", count(&self.records)),
            ("weir_shadow_bytes_total", count(&self.bytes)),
            ("weir_shadow_lag_records", lag),
        ] {
            put_metric(out, name, value);
        }
    }

    pub(crate) fn copied(&self, records: i64, bytes: usize) {
        self.records.fetch_add(records as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Adjusts the lag by `change` offsets.
    pub(crate) fn lags_by(&self, change: i64) {
        self.lag.fetch_add(change, Ordering::Relaxed);
    }

    /// Adjusts the number of partitions that are not fetched. Each adds one record to the reported
    /// lag.
    pub(crate) fn leaves_out(&self, change: i64) {
        self.left_out.fetch_add(change, Ordering::Relaxed);
    }
}
