//! How many records went to dead letter queues, and how many should have, of all shards.

use crate::observe::metrics::put_metric;
use std::sync::atomic::{AtomicU64, Ordering};

/// What dead letter queues got, and what they should have got, of all shards.
#[derive(Default)]
pub(crate) struct DeadLetterCounts {
    written: AtomicU64,
    lost: AtomicU64,
}

impl DeadLetterCounts {
    /// As Prometheus counters.
    pub(crate) fn put(&self, out: &mut String) {
        for (name, count) in [
            ("weir_dead_letters_total", &self.written),
            ("weir_dead_letters_lost_total", &self.lost),
        ] {
            let count = count.load(Ordering::Relaxed);
            put_metric(out, name, count);
        }
    }

    /// So many records were written.
    pub(crate) fn wrote(&self, records: i64) {
        self.written.fetch_add(records as u64, Ordering::Relaxed);
    }

    /// So many were not, at most.
    pub(crate) fn lost(&self, records: i64) {
        self.lost.fetch_add(records as u64, Ordering::Relaxed);
    }
}
