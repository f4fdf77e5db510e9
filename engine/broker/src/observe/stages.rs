//! Latency histograms for the stages of a request, one per stage and shard. Only the owning shard
//! writes them, and any thread can read them.

use crate::observe::metrics::put_header;
use runtime::clock::{Nanos, now};
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};

/// A stage of request processing, in the order in which a record passes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    ShardQueue,
    Append,
    Write,
    Sync,
    Produce,
    FetchWakeUp,
    Send,
}

/// Every stage with its metric label.
const STAGES: [(Stage, &str); 7] = [
    // The time in the mailbox between the connection's shard and the partition's shard.
    (Stage::ShardQueue, "shard_queue"),
    // The appends of a Produce request on one shard, including checksums and the copy into memory.
    (Stage::Append, "append"),
    // A write to a segment, after which the records survive a process crash.
    (Stage::Write, "write"),
    // A write and fsync of the journal or a segment, after which the records survive a power loss.
    (Stage::Sync, "sync"),
    // A whole Produce request, from its last received byte to its encoded response.
    (Stage::Produce, "produce"),
    // The time from records becoming visible to the response of a fetch that waited for them.
    (Stage::FetchWakeUp, "fetch_wake_up"),
    // The time until the socket has accepted a group of responses.
    (Stage::Send, "send"),
];

/// The upper bound of the first bucket.
const FLOOR_NS: u64 = 1 << FLOOR_BITS;
const FLOOR_BITS: u32 = 10;
/// The number of histogram buckets per power of two above `FLOOR_NS`, which bounds a quantile's
/// error to a fifth.
const SUB_BUCKETS: u64 = 4;
const SUB_BUCKET_BITS: u32 = SUB_BUCKETS.trailing_zeros();
/// The number of powers of two above `FLOOR_NS` that the histogram covers. The last bucket holds
/// everything from 2^36 ns, about 69 s.
const POWERS: usize = 26;
const BUCKETS: usize = 1 + POWERS * SUB_BUCKETS as usize + 1;

struct Histogram {
    counts: [AtomicU64; BUCKETS],
    sum_ns: AtomicU64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: [const { AtomicU64::new(0) }; BUCKETS], sum_ns: AtomicU64::new(0) }
    }
}

/// The bucket of a duration.
fn bucket_of(ns: u64) -> usize {
    if ns < FLOOR_NS {
        return 0;
    }
    let power = ns.ilog2();
    let cut = (ns >> (power - SUB_BUCKET_BITS)) - SUB_BUCKETS;
    let bucket = 1 + u64::from(power - FLOOR_BITS) * SUB_BUCKETS + cut;
    (bucket as usize).min(BUCKETS - 1)
}

/// The exclusive upper bound of a bucket, or `None` for the last one.
fn end_of(bucket: usize) -> Option<u64> {
    match bucket {
        0 => Some(FLOOR_NS),
        _ if bucket == BUCKETS - 1 => None,
        _ => {
            let (power, cut) =
                ((bucket as u64 - 1) / SUB_BUCKETS, (bucket as u64 - 1) % SUB_BUCKETS);
            Some((SUB_BUCKETS + cut + 1) << (power as u32 + FLOOR_BITS - SUB_BUCKET_BITS))
        }
    }
}

/// The stage histograms of one shard.
#[derive(Default)]
pub(crate) struct StageTimes {
    histograms: [Histogram; STAGES.len()],
}

impl StageTimes {
    /// Records a stage that started at `began` and ends now.
    pub(crate) fn ended(&self, stage: Stage, began: Nanos) {
        let ns = now().since(began);
        let histogram = &self.histograms[stage as usize];
        // There is only one writer, so no locked instruction is needed.
        let add = |counter: &AtomicU64, more| {
            counter.store(counter.load(Ordering::Relaxed) + more, Ordering::Relaxed);
        };
        add(&histogram.counts[bucket_of(ns)], 1);
        add(&histogram.sum_ns, ns);
    }
}

/// Appends the sums over all shards as a Prometheus histogram.
pub(crate) fn put_histograms(shards: &[StageTimes], out: &mut String) {
    put_header(out, "weir_stage_seconds");
    for (at, (_, name)) in STAGES.iter().enumerate() {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let mut count = 0;
        for bucket in 0..BUCKETS {
            let of = |shard: &StageTimes| read(&shard.histograms[at].counts[bucket]);
            count += shards.iter().map(of).sum::<u64>();
            let end = end_of(bucket).map_or("+Inf".to_owned(), |ns| (ns as f64 / 1e9).to_string());
            let _ =
                writeln!(out, "weir_stage_seconds_bucket{{stage=\"{name}\",le=\"{end}\"}} {count}");
        }
        let sum: u64 = shards.iter().map(|shard| read(&shard.histograms[at].sum_ns)).sum();
        let _ = writeln!(out, "weir_stage_seconds_sum{{stage=\"{name}\"}} {}", sum as f64 / 1e9);
        let _ = writeln!(out, "weir_stage_seconds_count{{stage=\"{name}\"}} {count}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_duration_is_in_the_bucket_whose_bounds_hold_it() {
        let edges = (0..63).flat_map(|power| {
            let at = 1u64 << power;
            [at - 1, at, at + 1, at + at / 4, at + at / 2 - 1, at + at / 2]
        });
        for ns in edges {
            let bucket = bucket_of(ns);
            assert!(end_of(bucket).is_none_or(|end| ns < end), "{ns} in {bucket}");
            let begin = bucket.checked_sub(1).and_then(end_of).unwrap_or(0);
            assert!(begin <= ns, "{ns} in {bucket}");
        }
        let ends: Vec<u64> = (0..BUCKETS - 1).map(|bucket| end_of(bucket).unwrap()).collect();
        assert!(ends.windows(2).all(|pair| pair[0] < pair[1] && pair[1] <= pair[0] * 5 / 4));
        assert_eq!(*ends.last().unwrap(), 1 << 36);
    }

    #[test]
    fn stage_histograms_have_their_labels_and_sum_over_shards() {
        assert!(STAGES.iter().enumerate().all(|(at, (stage, _))| *stage as usize == at));
        let shards = [StageTimes::default(), StageTimes::default()];
        shards[0].ended(Stage::Sync, now());
        shards[1].ended(Stage::Sync, now());
        let mut out = String::new();
        put_histograms(&shards, &mut out);
        assert!(out.contains("weir_stage_seconds_count{stage=\"sync\"} 2\n"), "{out}");
        assert!(out.contains("weir_stage_seconds_bucket{stage=\"sync\",le=\"+Inf\"} 2\n"));
        assert!(out.contains("weir_stage_seconds_count{stage=\"append\"} 0\n"));
    }
}
