//! Chooses the producer snapshot from which recovery replays a log.

use config::logging::warning;
use model::Offset;
use partition::Producers;
use storage::Log;
use storage::directory::producer_checkpoint::Entry;
use storage::log::side_files::PRODUCERS_FILE;

/// The CRC with which an encoded snapshot ends.
pub(super) fn crc_of(snapshot: &[u8]) -> u32 {
    snapshot.last_chunk().map_or(0, |crc| u32::from_be_bytes(*crc))
}

/// The state from which recovery replays a log.
pub(super) struct Restored {
    pub(super) producers: Producers,
    /// The offset up to which `producers` is complete.
    pub(super) from: Offset,
    /// The entry of the directory's checkpoint, if the log has its bookmark.
    pub(super) entry: Option<Entry>,
    pub(super) saved: OwnFile,
}

/// How the partition's own snapshot file relates to the restored state.
pub(super) struct OwnFile {
    /// The offset that the file covers.
    pub(super) to: Offset,
    /// The restored state's count of changes if the file has the same state, and otherwise another.
    pub(super) changes: u64,
    /// The file's CRC, or 0 without a valid file.
    pub(super) crc: u32,
    /// The bytes between the file's state and the restored one.
    pub(super) unsaved_bytes: u64,
}

impl Restored {
    /// Loads the partition's own snapshot, and prefers the checkpoint's entry if that continues it.
    pub(super) async fn load(log: &Log, name: &str, mut entry: Option<Entry>) -> Self {
        let (start, end) = (log.log_start(), log.log_end());
        let stored = log.load_side_file(PRODUCERS_FILE).await.unwrap_or_else(|error| {
            warning!("Ignored an unreadable producer snapshot.", partition = name, error = error);
            None
        });
        let own = stored.and_then(|bytes| Some((Producers::decode(&bytes)?, crc_of(&bytes))));
        // A repair may have truncated the log, and a snapshot beyond its end is invalid.
        let ((producers, from), saved_crc) =
            own.filter(|((_, to), _)| *to <= end).unwrap_or(((Producers::default(), start), 0));
        if let Some(known) = &entry
            && !log.has_bookmark(known.bookmark).await
        {
            entry = None;
        }
        let continues = |entry: &&Entry| {
            entry.own_file_crc == saved_crc && entry.bookmark.at.offset > from.max(start)
        };
        let newer = entry
            .as_ref()
            .filter(continues)
            .and_then(|entry| Some((Producers::decode(&entry.snapshot)?, entry.unsaved_bytes)));
        let changes = producers.changes();
        let saved = OwnFile { to: from, changes, crc: saved_crc, unsaved_bytes: 0 };
        let Some(((newer, to), unsaved_bytes)) = newer else {
            return Self { producers, from, entry, saved };
        };
        let is_saved = newer.encode(to) == producers.encode(to);
        let changes = if is_saved { newer.changes() } else { u64::MAX };
        Self {
            producers: newer,
            from: to,
            entry,
            saved: OwnFile { changes, unsaved_bytes, ..saved },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partitions::producer_state::ProducerState;
    use model::{
        BatchBuilder, Compression, LeaderEpoch, LogSettings, PartitionIndex, Producer, ProducerId,
        RecordBatch, TopicId, TopicPartition,
    };
    use runtime::simulated::{Disk, Simulation};
    use runtime::{Io, Runtime, fs};
    use std::path::Path;
    use std::sync::Arc;
    use storage::{LogDir, TailCache};

    fn with_log(test: impl AsyncFnOnce(&Log, &ProducerState) + 'static) {
        let machine = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
        let body = async {
            fs::create_dir_all(Path::new("/d/partitions")).unwrap();
            let home =
                LogDir::new(Path::new("/d"), true, &TailCache::new(8 << 20), None, Arc::default());
            let id = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
            test(
                &Log::create(&home, id, LogSettings::default()).unwrap(),
                &ProducerState::default(),
            )
            .await;
        };
        machine.block_on(body).unwrap();
    }

    /// Appends a record of a new producer with this ID.
    fn append(log: &Log, state: &ProducerState, id: i64, epoch: i32) {
        let (mut builder, base) = (BatchBuilder::default(), log.log_end());
        builder.begin(0);
        builder.set_producer(Producer { id: ProducerId(id), epoch: 0 }, 0, false);
        builder.push(0, None, Some(b"value"), &[]);
        let (batch, _) = RecordBatch::split_first(builder.finish(Compression::None)).unwrap();
        log.append(batch, base, LeaderEpoch(epoch)).unwrap();
        state.on_appended(batch, base, base.plus(1));
    }

    async fn checkpoint(log: &Log, state: &ProducerState) -> Option<Entry> {
        log.flush(true).await.unwrap();
        state.advance_checkpoint(log, true);
        state.checkpointed().durable().cloned()
    }

    /// The offset from which recovery replays, and the IDs of the producers that it then knows.
    async fn recover(log: &Log, entry: &Option<Entry>) -> (i64, Vec<i64>) {
        let from = Restored::load(log, "t-0", entry.clone()).await.from;
        let state = ProducerState::recover(log, "t-0", 100, entry.clone()).await;
        (from.0, state.borrow().iter().map(|it| it.producer.id.0).collect())
    }

    #[test]
    fn checkpoint_entry_is_pending_until_its_records_are_durable() {
        with_log(async |log, state| {
            append(log, state, 1, 1);
            log.flush(false).await.unwrap();
            assert_eq!(state.advance_checkpoint(log, true), 0);
            assert!(state.checkpointed().durable().is_none());
            assert!(
                checkpoint(log, state).await.is_some() && state.checkpointed().lag_bytes() == 0
            );
        });
    }

    #[test]
    fn checkpoint_entry_is_void_after_other_records_have_taken_its_offsets() {
        with_log(async |log, state| {
            (1..=2).for_each(|id| append(log, state, id, 1));
            let entry = checkpoint(log, state).await;
            append(log, state, 3, 1);
            log.flush(true).await.unwrap();
            assert_eq!(recover(log, &entry).await, (2, vec![1, 2, 3]));
            log.truncate(Offset(1)).await.unwrap();
            assert_eq!(recover(log, &entry).await, (0, vec![1]));
            append(log, &ProducerState::default(), 4, 2);
            log.flush(true).await.unwrap();
            assert_eq!(recover(log, &entry).await, (0, vec![1, 4]));
        });
    }

    #[test]
    fn checkpoint_entry_is_void_after_the_partitions_own_snapshot_has_changed() {
        with_log(async |log, state| {
            append(log, state, 1, 1);
            log.flush(true).await.unwrap();
            state.save(log, state.take(Offset(1))).await.unwrap();
            append(log, state, 2, 1);
            let entry = checkpoint(log, state).await;
            assert_eq!(recover(log, &entry).await, (2, vec![1, 2]));
            // A deletion must not take the entry's state for that of the partition's own file.
            let recovered = ProducerState::recover(log, "t-0", 100, entry.clone()).await;
            assert!(recovered.is_stale_at(Offset(2)));
            log.remove_side_file(PRODUCERS_FILE).await.unwrap();
            assert_eq!(recover(log, &entry).await, (0, vec![1, 2]));
        });
    }
}
