//! Bounds recovery time by fsyncing, in the background, segment bytes for which no client requested
//! an fsync.

use crate::directory::tenant::Tenant;
use runtime::timer;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The default limit on the unsynced bytes of all logs in one directory. Writes during an fsync may
/// exceed it.
const BYTES_MAX: u64 = 64 * 1024 * 1024;
/// A log with fewer unsynced bytes than the limit divided by this (64 KiB by default) is not worth
/// an fsync.
const MIN_SYNC_DIVISOR: u64 = 1024;
/// After the fsync of a log with less than the limit divided by this (1 MiB by default), the next
/// one waits for `SMALL_SYNC_PAUSE`, so that many small logs do not use up the disk's operations.
const SMALL_SYNC_DIVISOR: u64 = 64;
const SMALL_SYNC_PAUSE: Duration = Duration::from_millis(10);

/// The unsynced bytes that all shards have counted in one directory.
#[derive(Debug, Default)]
pub(crate) struct UnsyncedTotal {
    bytes: AtomicU64,
    shards: AtomicU64,
}

/// Tracks the bytes that one shard's logs wrote to one directory without an fsync.
pub(crate) struct SyncBehind {
    bytes_max: Cell<u64>,
    total: RefCell<Arc<UnsyncedTotal>>,
    /// The bytes written without an fsync since the last round of background fsyncs, plus those
    /// that the round left unsynced. The latter count as at most half of this shard's limit.
    bytes: Cell<u64>,
    /// The logs that wrote without an fsync, each once.
    writers: RefCell<Vec<Weak<dyn Tenant>>>,
    is_running: Cell<bool>,
}

impl SyncBehind {
    pub(crate) fn new() -> Rc<Self> {
        let bytes_max = Cell::new(BYTES_MAX);
        let (bytes, writers, runs) = (Cell::new(0), RefCell::default(), Cell::new(false));
        Rc::new(Self { bytes_max, total: RefCell::default(), bytes, writers, is_running: runs })
    }

    /// Shares the limit with the other shards of the directory. It must precede any write.
    pub(crate) fn join(&self, total: &Arc<UnsyncedTotal>) {
        total.shards.fetch_add(1, Relaxed);
        self.total.replace(Arc::clone(total));
    }

    pub(crate) fn set_bytes_max(&self, bytes: u64) {
        assert!(bytes >= MIN_SYNC_DIVISOR, "the threshold for one log is at least one byte");
        self.bytes_max.set(bytes);
    }

    /// The most bytes of the active segment that its stored index may omit, because the first read
    /// after a crash scans them.
    pub(crate) fn unindexed_bytes_max(&self) -> u64 {
        self.bytes_max.get()
    }

    /// This shard may use what the others leave. An idle shard never lowers its count, so each shard
    /// also has a small part of its own.
    fn own_limit(&self) -> u64 {
        let (total, max) = (self.total.borrow(), self.bytes_max.get());
        let others = total.bytes.load(Relaxed) - self.bytes.get();
        max.saturating_sub(others).max(max / (2 * total.shards.load(Relaxed).max(1)))
    }

    fn set_bytes(&self, bytes: u64) {
        let change = bytes.wrapping_sub(self.bytes.replace(bytes));
        self.total.borrow().bytes.fetch_add(change, Relaxed);
    }

    /// Counts `bytes` that a log wrote without an fsync. Above this shard's limit, it starts a
    /// background task that fsyncs the logs with the most unsynced bytes.
    pub(crate) fn on_written(self: &Rc<Self>, log: &impl Tenant, bytes: u32) {
        if !log.marks().wrote_unsynced.replace(true) {
            self.writers.borrow_mut().push(log.weak_tenant());
        }
        self.set_bytes(self.bytes.get() + u64::from(bytes));
        if self.bytes.get() > self.own_limit() && !self.is_running.replace(true) {
            let me = Rc::clone(self);
            runtime::spawn(async move {
                while me.bytes.get() > me.own_limit() {
                    me.sync_largest().await;
                }
                me.is_running.set(false);
            });
        }
    }

    /// Fsyncs the logs with the most unsynced bytes, until half of the limit is left. Logs with few
    /// are skipped, because recovery reads those bytes faster than a disk does thousands of fsyncs.
    async fn sync_largest(&self) {
        assert!(self.is_running.get(), "only the background task runs a pass");
        let (max, mut left) = (self.own_limit(), 0);
        let mut unsynced = Vec::new();
        for weak in self.writers.take() {
            let Some(log) = weak.upgrade() else { continue };
            log.marks().wrote_unsynced.set(false);
            let bytes = u64::from(log.unsynced_bytes());
            left += bytes;
            unsynced.push((bytes, weak));
        }
        // The bytes stay counted during the round, so that no other shard takes their place.
        let counted = self.bytes.get();
        unsynced.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        for (bytes, weak) in unsynced {
            let Some(log) = weak.upgrade() else { continue };
            // A failure is reported by the directory's health, or by the log's next flush.
            let is_synced = left > max / 2
                // A busy log must not wait for a long round of small ones.
                && self.bytes.get() - counted <= max
                && bytes >= self.bytes_max.get() / MIN_SYNC_DIVISOR
                && Rc::clone(&log).sync_segments(log.journaled().0).await.is_ok();
            if is_synced {
                assert!(bytes <= left, "each log is counted once");
                left -= bytes;
                if bytes < self.bytes_max.get() / SMALL_SYNC_DIVISOR {
                    drop(log);
                    timer::sleep(SMALL_SYNC_PAUSE).await;
                }
            } else if bytes > 0 && !log.marks().wrote_unsynced.replace(true) {
                self.writers.borrow_mut().push(weak);
            }
        }
        self.set_bytes(self.bytes.get() - counted + left.min(max / 2));
    }
}

#[cfg(test)]
mod tests {
    use crate::write_policy::SharedPolicy;
    use crate::{Log, LogDir, TailCache};
    use model::record_batch::BatchBuilder;
    use model::{
        Compression, LeaderEpoch, LogSettings, PartitionIndex, RecordBatch, TopicId, TopicPartition,
    };
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime, fs, timer};
    use std::path::Path;
    use std::rc::Rc;
    use std::sync::Arc;
    use std::time::Duration;

    /// A shard's view of the directory, with a limit of 200,000 unsynced bytes.
    fn home(policy: &Arc<SharedPolicy>, shard: usize) -> Rc<LogDir> {
        let data = Path::new("/d");
        fs::create_dir_all(&data.join("partitions")).unwrap();
        let home = LogDir::new(data, true, &TailCache::new(8 << 20), None, Arc::default());
        home.share_policy(policy, shard);
        home.set_unsynced_bytes_max(200_000);
        home
    }

    fn log_of(home: &Rc<LogDir>, number: i32) -> Rc<Log> {
        let id = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(number) };
        Log::create(home, id, LogSettings::default()).unwrap()
    }

    async fn append(log: &Log, bytes: usize) {
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        builder.push(0, None, Some(&vec![7; bytes]), &[]);
        let bytes = builder.finish(Compression::None).to_vec();
        let batch = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
        log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
        log.flush(false).await.unwrap();
    }

    fn simulate(body: impl Future<Output = ()> + 'static) {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        machine.block_on(body).unwrap();
    }

    #[test]
    fn unsynced_bytes_are_bounded_without_requested_fsyncs() {
        simulate(async {
            let home = home(&Arc::default(), 0);
            let (large, small) = (log_of(&home, 0), log_of(&home, 1));
            append(&small, 1_000).await;
            for _ in 0..9 {
                append(&large, 20_000).await;
            }
            timer::sleep(Duration::from_millis(50)).await;
            assert_eq!(large.flushed().durable.0, 0, "no fsync is due below the limit");
            for written in 10..100 {
                append(&large, 20_000).await;
                timer::sleep(Duration::from_millis(50)).await;
                let unsynced = written - large.flushed().durable.0;
                assert!(unsynced <= 10, "{unsynced} batches of 20,000 bytes are not synced");
            }
            assert!(small.flushed().durable.0 == 0, "a log with few unsynced bytes is not fsynced");
        });
    }

    #[test]
    fn unsynced_bytes_of_a_directory_grow_neither_with_its_shards_nor_with_its_logs() {
        simulate(async {
            let policy = Arc::default();
            let homes = [0, 1, 2, 3].map(|shard| home(&policy, shard));
            let logs = Vec::from_iter((0..400).map(|at| log_of(&homes[at as usize / 100], at)));
            for log in &logs {
                append(log, 1_400).await;
            }
            timer::sleep(Duration::from_secs(5)).await;
            let unsynced = logs.iter().filter(|log| log.flushed().durable.0 == 0).count();
            assert!(unsynced * 1_400 <= 300_000, "{unsynced} logs are not synced");
        });
    }
}
