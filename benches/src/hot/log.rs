//! The hot steps of one log, on io_uring where it is allowed.

use crate::{Step, batch, log_dir, partition, scratch};
use model::{LeaderEpoch, LogSettings, Offset, RecordBatch};
use runtime::fs::TemporaryDir;
use runtime::{Io, Runtime};
use std::hint::black_box;
use std::rc::Rc;
use storage::{Log, TailCache};

const SETTINGS: LogSettings = LogSettings { segment_bytes: 64 << 20, segment_ms: i64::MAX };

/// Where an append goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    Segment,
    SyncedSegment,
    Journal,
}

/// A log in its own directory. The fields are dropped in this order.
struct OpenLog {
    log: Rc<Log>,
    runtime: Runtime,
    _dir: TemporaryDir,
}

impl OpenLog {
    fn create(with_journal: bool) -> Self {
        let (dir, runtime) = (scratch(), Runtime::new(Io::Host).expect("a runtime"));
        let log = runtime.block_on(async {
            let home = log_dir(dir.path(), with_journal, &TailCache::new(16 << 20)).await;
            Log::create(&home, partition(0), SETTINGS).expect("a log")
        });
        Self { log: log.expect("the runtime runs"), runtime, _dir: dir }
    }

    /// Appends and flushes a batch. Old segments are deleted, so that a long run fits on any disk.
    fn append(&self, batch: &[u8], is_durable: bool) -> Offset {
        let (log, (batch, _)) = (&self.log, RecordBatch::split_first(batch).expect("a batch"));
        let appended = self.runtime.block_on(async {
            if log.size_bytes() > 2 * u64::from(SETTINGS.segment_bytes) {
                log.delete_below(log.log_end()).await.expect("the segments are deleted");
            }
            log.append(batch, log.log_end(), LeaderEpoch(1)).expect("the log is online");
            while log.is_dirty(is_durable) {
                log.flush(is_durable).await.expect("the disk has space");
            }
        });
        appended.expect("the runtime runs");
        let end = if is_durable { log.flushed().durable } else { log.flushed().written };
        assert_eq!(end, log.log_end());
        end
    }
}

/// Appends a batch of this number of records of 1 KiB, and waits for its write.
pub(super) fn append(write: Write, records: u32) -> Step {
    let (log, bytes) = (OpenLog::create(write == Write::Journal), batch(records, 1024));
    Box::new(move || {
        let end = log.append(&bytes, write != Write::Segment).0 as u64;
        assert_eq!(end % u64::from(records), 0, "the log has whole batches");
        end
    })
}

pub(super) fn read_cached() -> Step {
    let (open, bytes) = (OpenLog::create(false), batch(63, 1024));
    let (end, mut pieces) = (open.append(&bytes, false), Vec::new());
    Box::new(move || {
        let OpenLog { log, .. } = black_box(&open);
        pieces.clear();
        log.read_cached(Offset(end.0 - 1), 1 << 20, end, &mut pieces);
        assert_eq!(pieces.iter().map(|piece| piece.len()).sum::<usize>(), bytes.len());
        bytes.len() as u64
    })
}
