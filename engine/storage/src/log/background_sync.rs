//! Fsyncs a segment while its log keeps making appends durable through the journal.
//!
//! The journal needs this for every log before it reuses a file. The fsync commits file system
//! metadata and takes many times as long as a journal frame, and no producer should wait for it.

use crate::StorageError;
use crate::directory::open_file::OpenFile;
use crate::log::log::{BackgroundSync, Log};
use crate::log::positions::Reached;
use crate::log::read::Reading;
use model::Offset;
use std::rc::Rc;

impl Log {
    /// Writes what an fsync up to `wanted` needs. The caller holds the flush lock.
    pub(super) async fn write_for_sync(&self, wanted: Offset) -> Result<(), StorageError> {
        let (synced, written, on_disk) = {
            let state = self.state.borrow();
            (state.positions.synced(), state.positions.written(), state.positions.on_disk())
        };
        if self.is_offline() || synced.offset >= wanted.min(on_disk.offset) {
            return Ok(());
        }
        if written.offset < wanted {
            self.write_up_to(on_disk).await?;
        }
        self.sync_metadata().await
    }

    /// Writes the records below `wanted` to their segments and fsyncs them. Unlike `sync_segments`,
    /// it lets other flushes continue during the fsync.
    pub(super) async fn sync_in_background(&self, wanted: Offset) -> Result<(), StorageError> {
        // This keeps truncation and deletion from changing the segments meanwhile.
        let reading = Reading::begin(self).await;
        self.begin_flush().await;
        let begun = self.begin_background_sync(wanted).await;
        let ended = self.end_flush(begun.as_ref().map(drop).map_err(Clone::clone));
        let ended = match begun {
            Ok(Some((file, written))) => self.finish_background_sync(file, written).await,
            _ => ended,
        };
        drop(reading);
        if !self.is_deleted() {
            ended?;
        }
        self.sync_segments_to(wanted).await
    }

    /// Writes the journaled bytes to the active segment. Returns the segment's file and the
    /// position written, for an fsync in the background. Returns `None` if the log needs no fsync,
    /// or needs one during which no other flush may run.
    async fn begin_background_sync(
        &self,
        wanted: Offset,
    ) -> Result<Option<(Rc<OpenFile>, Reached)>, StorageError> {
        let index = {
            let state = self.state.borrow();
            assert!(state.flushing && state.readers > 0, "the caller holds the log");
            let (index, on_disk) = (state.positions.written().segment, state.positions.on_disk());
            let unindexed = on_disk.position - state.segments[index].index_length.unwrap_or(0);
            // An index may only describe what is fsynced, so it is stored between flushes.
            let is_index_due = u64::from(unindexed) > self.home().sync_behind.unindexed_bytes_max();
            let is_active = index + 1 == state.segments.len();
            if state.positions.synced().offset >= wanted.min(on_disk.offset)
                || is_index_due
                || !is_active
            {
                return Ok(None);
            }
            index
        };
        if self.is_offline() || self.background_sync.get() != BackgroundSync::Idle {
            return Ok(None);
        }
        self.write_for_sync(wanted).await?;
        let file = self.file_for_writing(index).await?;
        self.sync_metadata().await?;
        self.background_sync.set(BackgroundSync::Running);
        Ok(Some((file, self.state.borrow().positions.written())))
    }

    async fn finish_background_sync(
        &self,
        file: Rc<OpenFile>,
        written: Reached,
    ) -> Result<(), StorageError> {
        assert_eq!(self.background_sync.get(), BackgroundSync::Running, "it was begun");
        let synced = self.fdatasync(written.segment, &file).await;
        // Close the file now, because a running flush may be waiting for a file descriptor.
        drop(file);
        let next = if synced.is_ok() { BackgroundSync::Idle } else { BackgroundSync::Failed };
        self.background_sync.set(next);
        self.idle.notify();
        self.begin_flush().await;
        assert!(written.offset <= self.log_end(), "nothing was truncated meanwhile");
        if synced.is_ok() && self.state.borrow().positions.synced().offset < written.offset {
            self.on_synced(written);
        }
        self.end_flush(synced)
    }

    /// Waits until a background fsync of this log has ended, and fails if that fsync failed. Call
    /// it before every other fsync of a segment: the kernel reports a failed write to only one
    /// fsync, so a second one could succeed although the data is lost.
    pub(super) async fn await_background_sync(&self) -> Result<(), StorageError> {
        assert!(self.state.borrow().flushing, "only a flush fsyncs a segment");
        let ended = || Some(self.background_sync.get()).filter(|s| *s != BackgroundSync::Running);
        match self.idle.until(ended).await {
            BackgroundSync::Failed => Err(StorageError::Offline),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Journal, LogDir, Replay, TailCache};
    use model::record_batch::BatchBuilder;
    use model::{
        Compression, LeaderEpoch, LogSettings, Offset, PartitionIndex, RecordBatch, TopicId,
        TopicPartition,
    };
    use runtime::simulated::{Disk, Fault, Simulation, Verb};
    use runtime::{Io, Runtime, both, fs};
    use std::path::Path;
    use std::sync::Arc;

    fn append(log: &Log, bytes: usize) {
        let mut builder = BatchBuilder::default();
        builder.begin(0);
        builder.push(0, None, Some(&vec![7; bytes]), &[]);
        let batch = RecordBatch::validate_produced(builder.finish(Compression::None), 1 << 20);
        log.append(batch.unwrap(), log.log_end(), LeaderEpoch(1)).unwrap();
    }

    /// Runs `test` once a background fsync of one journaled record has begun. Returns whether that
    /// fsync succeeded, and the offset up to which the segments are then fsynced.
    fn during_sync(disk: &Disk, seed: u64, test: impl AsyncFnOnce(&Log)) -> (bool, Offset) {
        let machine = Runtime::new(Io::Simulated(Simulation::new(disk.clone(), seed))).unwrap();
        let body = async {
            let data = Path::new("/d");
            fs::create_dir_all(&data.join("partitions")).unwrap();
            let journal = Journal::new(data, 0, 1 << 20, true, Replay::default().start_of(0));
            let (cache, own) = (TailCache::new(8 << 20), Some(Rc::clone(&journal)));
            let home = LogDir::new(data, true, &cache, own, Arc::default());
            let id = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
            let log = Log::create(&home, id, LogSettings::default()).unwrap();
            journal.begin().await.unwrap();
            append(&log, 100);
            log.flush(true).await.unwrap();
            let meanwhile = async {
                let runs = || log.background_sync.get() == BackgroundSync::Running;
                log.idle.until(|| runs().then_some(())).await;
                test(&log).await;
            };
            let (synced, ()) = both(log.sync_in_background(Offset(1)), meanwhile).await;
            (synced.is_ok(), log.state.borrow().positions.synced().offset)
        };
        machine.block_on(body).unwrap()
    }

    #[test]
    fn append_during_a_background_fsync_is_durable_in_the_journal_but_not_counted_as_fsynced() {
        let mut overtaken = 0;
        for seed in 0..20 {
            let result = during_sync(&Disk::default(), seed, async |log| {
                append(log, 100);
                log.flush(false).await.unwrap();
                assert_eq!(log.flush(true).await.unwrap().durable, Offset(2));
                overtaken += u32::from(log.background_sync.get() == BackgroundSync::Running);
            });
            assert_eq!(result, (true, Offset(1)));
        }
        assert!(overtaken > 0, "every flush waited for the fsync");
    }

    #[test]
    fn durable_flush_fails_if_a_concurrent_background_fsync_fails() {
        for seed in 0..20 {
            let disk = Disk::default();
            let path = ".log".to_owned();
            disk.add_fault(Fault { verb: Verb::Sync, path, after: 0, times: 1, errno: 5 });
            let result = during_sync(&disk, seed, async |log| {
                append(log, 100_000);
                assert!(log.flush(true).await.is_err());
            });
            assert_eq!(result, (false, Offset(0)));
        }
    }
}
