//! Bounds recovery time by fsyncing, in the background, segment bytes for which no client requested
//! an fsync.

use crate::directory::tenant::Tenant;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// The default limit on the unsynced bytes of one shard's logs in one directory. Writes during an
/// fsync may exceed it.
const BYTES_MAX: u64 = 128 * 1024 * 1024;
/// A log with fewer unsynced bytes than the limit divided by this (1 MiB by default) is not worth
/// an fsync.
const MIN_SYNC_DIVISOR: u64 = 128;

/// Tracks the bytes that one shard's logs wrote to one directory without an fsync.
pub(crate) struct SyncBehind {
    bytes_max: Cell<u64>,
    /// The bytes written without an fsync since the last round of background fsyncs, plus those
    /// that the round left unsynced. The latter count as at most half of `bytes_max`.
    bytes: Cell<u64>,
    /// The logs that wrote without an fsync, each once.
    writers: RefCell<Vec<Weak<dyn Tenant>>>,
    is_running: Cell<bool>,
}

impl SyncBehind {
    pub(crate) fn new() -> Rc<Self> {
        let bytes_max = Cell::new(BYTES_MAX);
        let (bytes, writers, runs) = (Cell::new(0), RefCell::default(), Cell::new(false));
        Rc::new(Self { bytes_max, bytes, writers, is_running: runs })
    }

    pub(crate) fn set_bytes_max(&self, bytes: u64) {
        assert!(bytes >= MIN_SYNC_DIVISOR, "the threshold for one log is at least one byte");
        self.bytes_max.set(bytes);
    }

    /// The most bytes of the active segment that its stored index may omit, because recovery reads
    /// them.
    pub(crate) fn unindexed_bytes_max(&self) -> u64 {
        self.bytes_max.get() / 2
    }

    /// Counts `bytes` that a log wrote without an fsync. If the total exceeds `bytes_max`, starts a
    /// background task that fsyncs the logs with the most unsynced bytes.
    pub(crate) fn on_written(self: &Rc<Self>, log: &impl Tenant, bytes: u32) {
        if !log.marks().wrote_unsynced.replace(true) {
            self.writers.borrow_mut().push(log.weak_tenant());
        }
        self.bytes.set(self.bytes.get() + u64::from(bytes));
        if self.bytes.get() > self.bytes_max.get() && !self.is_running.replace(true) {
            let me = Rc::clone(self);
            runtime::spawn(async move {
                while me.bytes.get() > me.bytes_max.get() {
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
        let (max, mut left) = (self.bytes_max.get(), 0);
        let mut unsynced = Vec::new();
        for weak in self.writers.take() {
            let Some(log) = weak.upgrade() else { continue };
            log.marks().wrote_unsynced.set(false);
            let bytes = u64::from(log.unsynced_bytes());
            left += bytes;
            unsynced.push((bytes, weak));
        }
        self.bytes.set(0);
        unsynced.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        for (bytes, weak) in unsynced {
            let Some(log) = weak.upgrade() else { continue };
            // A failure is reported by the directory's health, or by the log's next flush.
            let is_synced = left > max / 2
                && bytes >= max / MIN_SYNC_DIVISOR
                && Rc::clone(&log).sync_segments(log.journaled().0).await.is_ok();
            if is_synced {
                assert!(bytes <= left, "each log is counted once");
                left -= bytes;
            } else if bytes > 0 && !log.marks().wrote_unsynced.replace(true) {
                self.writers.borrow_mut().push(weak);
            }
        }
        self.bytes.set(self.bytes.get() + left.min(max / 2));
    }
}

#[cfg(test)]
mod tests {
    use crate::{Log, LogDir, TailCache};
    use model::record_batch::BatchBuilder;
    use model::{
        Compression, LeaderEpoch, LogSettings, PartitionIndex, RecordBatch, TopicId, TopicPartition,
    };
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime, fs, timer};
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    #[test]
    fn unsynced_bytes_are_bounded_without_requested_fsyncs() {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let body = async {
            let data = Path::new("/d");
            fs::create_dir_all(&data.join("partitions")).unwrap();
            let home = LogDir::new(data, true, &TailCache::new(8 << 20), None, Arc::default());
            home.set_unsynced_bytes_max(200_000);
            let log_of = |number| {
                let partition = PartitionIndex(number);
                let id = TopicPartition { topic_id: TopicId([1; 16]), partition };
                Log::create(&home, id, LogSettings::default()).unwrap()
            };
            let (large, small) = (log_of(0), log_of(1));
            let append = async |log: &Log, bytes: usize| {
                let mut builder = BatchBuilder::default();
                builder.begin(0);
                builder.push(0, None, Some(&vec![7; bytes]), &[]);
                let bytes = builder.finish(Compression::None).to_vec();
                let batch = RecordBatch::validate_produced(&bytes, 1 << 20).unwrap();
                log.append(batch, log.log_end(), LeaderEpoch(1)).unwrap();
                log.flush(false).await.unwrap();
            };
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
        };
        machine.block_on(body).unwrap();
    }
}
