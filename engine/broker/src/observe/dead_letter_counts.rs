//! Metrics for the dead letter queues of share groups.

use crate::observe::metrics::put_metric;
use std::sync::atomic::{AtomicU64, Ordering};

/// The numbers of dead letters that all shards have written and have failed to write.
#[derive(Default)]
pub(crate) struct DeadLetterCounts {
    written: AtomicU64,
    lost: AtomicU64,
}

impl DeadLetterCounts {
    /// Appends the counters in Prometheus format.
    pub(crate) fn put(&self, out: &mut String) {
        for (name, count) in [
            ("weir_dead_letters_total", &self.written),
            ("weir_dead_letters_lost_total", &self.lost),
        ] {
            let count = count.load(Ordering::Relaxed);
            put_metric(out, name, count);
        }
    }

    /// Counts records that were written to a queue.
    pub(crate) fn wrote(&self, records: i64) {
        self.written.fetch_add(records as u64, Ordering::Relaxed);
    }

    /// Counts the records of a failed write, some of which may have reached the queue.
    pub(crate) fn lost(&self, records: i64) {
        self.lost.fetch_add(records as u64, Ordering::Relaxed);
    }
}
