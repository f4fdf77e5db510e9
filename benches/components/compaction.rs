//! Benchmarks log compaction on one core, which reads and checksums the whole log twice.

use benches::{log_dir, partition, scratch};
use criterion::{Criterion, SamplingMode, Throughput};
use model::record_batch::BatchBuilder;
use model::{Compression, LeaderEpoch, LogSettings, Offset, RecordBatch};
use runtime::{Io, Runtime};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use storage::{CompactionPlan, Log, LogDir, TailCache};

const LOG_BYTES: u64 = 32 << 20;
const KEYS: u64 = 10_000;
const SETTINGS: LogSettings = LogSettings { segment_bytes: 8 << 20, segment_ms: i64::MAX };

/// Creates a log of `LOG_BYTES` in which every key occurs many times.
async fn filled(home: &Rc<LogDir>, value_bytes: usize) -> Rc<Log> {
    let log = Log::create(home, partition(0), SETTINGS).expect("a log");
    let (mut builder, mut n) = (BatchBuilder::default(), 0u64);
    let value = vec![7; value_bytes];
    while log.size_bytes() < LOG_BYTES {
        builder.begin(1_000);
        while builder.len() < 60_000 {
            n = n.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let key = format!("key-{:012}", (n >> 33) % KEYS);
            builder.push(1_000, Some(key.as_bytes()), Some(&value), &[]);
        }
        let (batch, _) =
            RecordBatch::split_first(builder.finish(Compression::None)).expect("built just now");
        log.append(batch, log.log_end(), LeaderEpoch(1)).expect("append");
        if log.is_dirty(false) {
            log.flush(false).await.expect("flush");
        }
    }
    while log.is_dirty(true) {
        log.flush(true).await.expect("flush");
    }
    log
}

async fn compacted(log: &Log) -> (Duration, u64, u64) {
    let plan = CompactionPlan {
        below: log.log_end(),
        now_ms: 1_000,
        min_lag_ms: 0,
        delete_retention_ms: 0,
        grace_ms: 0,
        map_bytes: 32 << 20,
        last_batches: BTreeMap::new(),
        aborted: Default::default(),
        is_cancelled: &|| false,
        pause: &|| Duration::ZERO,
    };
    let began = Instant::now();
    let done = log.compact(&plan, async |_: &[Offset]| Ok(())).await.expect("compaction");
    (began.elapsed(), done.bytes_before, done.bytes_after)
}

pub(crate) fn compaction(c: &mut Criterion) {
    let dir = scratch();
    let runtime = Runtime::new(Io::Host).expect("a runtime");
    let cache = TailCache::new(16 << 20);
    let mut group = c.benchmark_group("compaction");
    group.sampling_mode(SamplingMode::Flat).throughput(Throughput::Bytes(LOG_BYTES));
    let mut number = 0;
    for (name, value_bytes) in [("1 KiB records", 1024), ("100-byte records", 100)] {
        group.bench_function(name, |b| {
            b.iter_custom(|rounds| {
                let mut total = Duration::ZERO;
                for _ in 0..rounds {
                    number += 1;
                    let path = dir.path().join(number.to_string());
                    total += runtime
                        .block_on(async {
                            let home = log_dir(&path, false, &cache).await;
                            let log = filled(&home, value_bytes).await;
                            let (took, before, after) = compacted(&log).await;
                            assert!(before > LOG_BYTES / 2 && after < before, "{before} {after}");
                            took
                        })
                        .expect("only a simulated runtime stops early");
                    let _ = runtime::fs::remove_dir_all(&path);
                }
                total
            });
        });
    }
    group.finish();
}
