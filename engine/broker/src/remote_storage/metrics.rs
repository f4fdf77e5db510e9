//! The metrics of tiered storage, which only a broker with a store exports.

use crate::observe::metrics::{put_header, put_metric};
use crate::partitions::hosted_partition::{HostedPartition, Role};
use crate::partitions::remote_log::Stall;
use crate::shard::node::Node;
use runtime::clock;
use std::fmt::Write as _;
use std::sync::atomic::Ordering::Relaxed;

const STALLS: [(Stall, &str); 4] = [
    (Stall::Store, "store"),
    (Stall::Transaction, "transaction"),
    (Stall::Fenced, "fenced"),
    (Stall::Mismatch, "mismatch"),
];

/// The tiered storage metrics of one shard, aggregated over its partitions.
#[derive(Default)]
pub(crate) struct TierFigures {
    lag_bytes: u64,
    lag_ns_max: u64,
    stored_bytes: u64,
    stalled: [usize; STALLS.len()],
}

impl TierFigures {
    pub(crate) fn add(&mut self, hosted: &HostedPartition) {
        if hosted.tier.has_store {
            let status = hosted.tier.status.get();
            status.stall.inspect(|stall| self.stalled[*stall as usize] += 1);
            if hosted.role() == Role::Leader {
                self.lag_bytes += status.lag_bytes;
                self.stored_bytes += status.stored_bytes;
                let lag_ns = status.due_since.map_or(0, |since| clock::now().since(since));
                self.lag_ns_max = self.lag_ns_max.max(lag_ns);
            }
        }
    }
}

/// Writes the metrics in Prometheus's text format.
pub(crate) fn put(node: &Node, shards: &[&TierFigures], out: &mut String) {
    // A follower without a store reports this too, because all its records travel directly.
    let (name, transit) = ("weir_remote_replication_bytes_total", &node.remote.transit);
    let paths = [("bucket", &transit.bucket_bytes), ("direct", &transit.direct_bytes)];
    if node.remote.store.is_some() || transit.direct_bytes.load(Relaxed) > 0 {
        put_header(out, name);
        for (path, bytes) in paths {
            let _ = writeln!(out, "{name}{{path=\"{path}\"}} {}", bytes.load(Relaxed));
        }
    }
    let Some(store) = &node.remote.store else { return };
    let counts = store.counts();
    let mut by_operation = |name: &str, value: fn(&object_store::OperationCounts) -> u64| {
        put_header(out, name);
        for one in &counts {
            let _ = writeln!(out, "{name}{{operation=\"{}\"}} {}", one.operation, value(one));
        }
    };
    by_operation("weir_remote_requests_total", |one| one.requests);
    by_operation("weir_remote_request_errors_total", |one| one.errors);
    by_operation("weir_remote_bytes_total", |one| one.bytes);
    let sum = |of: fn(&TierFigures) -> u64| shards.iter().map(|shard| of(shard)).sum::<u64>();
    let lag_ns = shards.iter().map(|shard| shard.lag_ns_max).max().unwrap_or(0);
    put_metric(out, "weir_remote_upload_lag_bytes", sum(|shard| shard.lag_bytes));
    put_metric(out, "weir_remote_upload_lag_seconds", lag_ns as f64 / 1e9);
    put_header(out, "weir_remote_partitions_stalled");
    for (stall, reason) in STALLS {
        let count: usize = shards.iter().map(|shard| shard.stalled[stall as usize]).sum();
        let _ = writeln!(out, "weir_remote_partitions_stalled{{reason=\"{reason}\"}} {count}");
    }
    let age_s = |since_ms: i64| clock::unix_ms().saturating_sub(since_ms).max(0) as f64 / 1e3;
    let failing = node.remote.snapshots_fail_since_ms.iter().map(|since| since.load(Relaxed));
    put_metric(
        out,
        "weir_remote_snapshot_lag_seconds",
        failing.filter(|ms| *ms != 0).min().map_or(0.0, age_s),
    );
    let cut_ms = Some(node.remote.cut_ms.load(Relaxed)).filter(|ms| *ms != i64::MIN);
    put_metric(out, "weir_remote_cut_age_seconds", cut_ms.map_or(f64::NAN, age_s));
    put_metric(out, "weir_remote_stored_bytes", sum(|shard| shard.stored_bytes));
    put_metric(out, "weir_remote_cache_bytes", node.remote.cache.used());
    put_metric(out, "weir_remote_corrupt_objects_total", node.remote.corrupt_objects.load(Relaxed));
    put_metric(out, "weir_remote_bootstraps_total", node.remote.bootstraps.load(Relaxed));
}
