//! Per-shard request counters. Only the owning shard writes them, and any thread can read them.

use crate::observe::metrics::{put_header, put_metric};
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use wire::ApiKey;
use wire::api_key::APIS;

/// An exclusive upper bound of the supported API keys.
const KEYS: usize = 128;

/// One shard's counts of requests by API, cross-shard messages, moved connections, lingering
/// fetches and appended bytes.
pub(crate) struct RequestCounts {
    by_key: [AtomicU64; KEYS],
    hops: AtomicU64,
    moved_here: AtomicU64,
    lingered: AtomicU64,
    appended_bytes: AtomicU64,
}

/// Increments without a locked instruction, because there is only one writer.
fn count_one(count: &AtomicU64) {
    count.store(count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
}

impl Default for RequestCounts {
    fn default() -> Self {
        Self {
            by_key: [const { AtomicU64::new(0) }; KEYS],
            hops: 0.into(),
            moved_here: 0.into(),
            lingered: 0.into(),
            appended_bytes: 0.into(),
        }
    }
}

impl RequestCounts {
    /// Counts a request that has started.
    pub(crate) fn on_request(&self, key: ApiKey) {
        count_one(&self.by_key[key as usize]);
    }

    /// Counts a message from another shard.
    pub(crate) fn on_hop(&self) {
        count_one(&self.hops);
    }

    /// Counts bytes that the producer checkpoint lacks: those that this shard has appended to a log,
    /// or has found in one at its recovery.
    pub(crate) fn on_appended(&self, bytes: usize) {
        self.appended_bytes.store(self.appended_bytes() + bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    /// Counts a fetch that lingers.
    pub(crate) fn on_linger(&self) {
        count_one(&self.lingered);
    }

    /// Counts a connection that has moved here from another shard.
    pub(crate) fn on_moved_here(&self) {
        count_one(&self.moved_here);
    }
}

/// Appends the sums over all shards in Prometheus format.
pub(crate) fn put_counts(shards: &[RequestCounts], out: &mut String) {
    put_header(out, "weir_requests_total");
    for api in APIS {
        let of = |shard: &RequestCounts| shard.by_key[api.key as usize].load(Ordering::Relaxed);
        let count: u64 = shards.iter().map(of).sum();
        let _ = writeln!(out, "weir_requests_total{{api=\"{}\"}} {count}", api.name);
    }
    let sum = |of: fn(&RequestCounts) -> &AtomicU64| -> u64 {
        shards.iter().map(|shard| of(shard).load(Ordering::Relaxed)).sum()
    };
    for (name, count) in [
        ("weir_shard_hops_total", sum(|shard| &shard.hops)),
        ("weir_connections_moved_total", sum(|shard| &shard.moved_here)),
        ("weir_fetches_lingered_total", sum(|shard| &shard.lingered)),
    ] {
        put_metric(out, name, count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_api_has_a_count_and_shards_add_up() {
        let shards = [RequestCounts::default(), RequestCounts::default()];
        for api in APIS {
            shards[0].on_request(api.key);
        }
        shards[1].on_request(ApiKey::Fetch);
        let mut out = String::new();
        put_counts(&shards, &mut out);
        assert!(out.contains("weir_requests_total{api=\"Fetch\"} 2\n"), "{out}");
        assert_eq!(out.matches("\"} 1\n").count(), APIS.len() - 1);
    }
}
