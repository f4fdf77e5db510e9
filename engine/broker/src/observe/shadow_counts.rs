//! How much a shadow has copied, and how far it is behind, of all shards.

use crate::observe::metrics::put_metric;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// What a shadow did, of all shards.
#[derive(Default)]
pub(crate) struct ShadowCounts {
    records: AtomicU64,
    bytes: AtomicU64,
    /// Offsets that the copy lacks.
    lag: AtomicI64,
    /// Partitions of the source that no shard asks for. Below 0 while shards differ about what the source has.
    left_out: AtomicI64,
}

impl ShadowCounts {
    /// As Prometheus has them.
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

    /// The copy lacks so many more, or fewer.
    pub(crate) fn lags_by(&self, change: i64) {
        self.lag.fetch_add(change, Ordering::Relaxed);
    }

    /// So many more partitions are not copied, or fewer. Each lacks one record, at least.
    pub(crate) fn leaves_out(&self, change: i64) {
        self.left_out.fetch_add(change, Ordering::Relaxed);
    }
}
