//! A controller's in-memory replica of the metadata log.

use crate::error::QuorumError;
use crate::voters::{VoterAt, voters_in};
use controller::state::State;
use metadata::log::records_of;
use model::{DirectoryId, RecordBatch};
use raft::LogEnd;
use std::rc::Rc;

/// The metadata state at an offset, which replaces all earlier records.
pub(crate) struct Snapshot {
    pub(crate) end: LogEnd,
    pub(crate) bytes: Vec<u8>,
    /// The voter set at the snapshot's end offset.
    voters: Option<Vec<VoterAt>>,
}

impl Snapshot {
    /// Creates a snapshot from its encoded batches.
    ///
    /// # Errors
    /// A voters record cannot be decoded.
    pub(crate) fn new(end: LogEnd, bytes: Vec<u8>) -> Result<Self, QuorumError> {
        let (mut rest, mut voters) = (&bytes[..], None);
        while let Ok((batch, behind)) = RecordBatch::split_first(rest) {
            voters = voters_in(batch)?.or(voters);
            rest = behind;
        }
        Ok(Self { end, bytes, voters })
    }
}

struct Batch {
    end: LogEnd,
    /// The byte position after the batch.
    end_position: usize,
}

/// The metadata log in memory: the latest snapshot, and the batches that follow without a gap.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) snapshot: Option<Rc<Snapshot>>,
    bytes: Vec<u8>,
    batches: Vec<Batch>,
    /// Each voter set in the log, with the end offset of the batch that contains it.
    voters: Vec<(i64, Vec<VoterAt>)>,
    /// The length of the prefix that has not changed since `mark_unchanged`. A truncation lowers
    /// it, and a new snapshot resets it to 0.
    unchanged_bytes: usize,
}

impl Log {
    /// Creates an empty log that starts at the end of the snapshot.
    pub(crate) fn from_snapshot(snapshot: Option<Rc<Snapshot>>) -> Self {
        Self { snapshot, ..Self::default() }
    }

    /// The epoch and offset at which the log starts, which is the end of the snapshot.
    pub(crate) fn start(&self) -> LogEnd {
        self.snapshot.as_ref().map_or(LogEnd::default(), |snapshot| snapshot.end)
    }

    /// The last epoch and the log end offset.
    pub(crate) fn end(&self) -> LogEnd {
        self.batches.last().map_or_else(|| self.start(), |batch| batch.end)
    }

    /// The encoded batches after the snapshot.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The length of the prefix that has not changed since `mark_unchanged`.
    pub(crate) fn unchanged_bytes(&self) -> usize {
        self.unchanged_bytes
    }

    /// Marks the current content as handed to the disk, so that later changes can be detected.
    pub(crate) fn mark_unchanged(&mut self) {
        self.unchanged_bytes = self.bytes.len();
    }

    /// The voter set according to the records below `offset`, with the offset from which it
    /// applies. Returns `None` if the log and the snapshot have none.
    pub(crate) fn voters_at(&self, offset: i64) -> Option<(i64, &[VoterAt])> {
        let reported = self.voters.iter().rev().find(|(at, _)| *at <= offset);
        let snapshot = self.snapshot.as_ref();
        let before = || Some((snapshot?.end.offset, snapshot?.voters.as_deref()?));
        reported.map(|(at, voters)| (*at, &voters[..])).or_else(before)
    }

    /// The directory id of the node's most recent voter entry in the log or the snapshot.
    pub(crate) fn last_voter_directory_of(&self, id: i32) -> Option<DirectoryId> {
        let before = self.snapshot.iter().filter_map(|snapshot| snapshot.voters.as_ref());
        let all = before.chain(self.voters.iter().map(|(_, voters)| voters));
        all.flatten().rfind(|voter| voter.id == id).map(|voter| voter.directory_id)
    }

    /// Appends the complete batches in `bytes`, and ignores an incomplete one at the end.
    ///
    /// # Errors
    /// A batch is corrupt or does not continue the log. The batches before it stay appended.
    pub(crate) fn append(&mut self, mut bytes: &[u8]) -> Result<(), QuorumError> {
        while let Ok((batch, rest)) = RecordBatch::split_first(bytes) {
            let (end, base) = (self.end(), batch.base_offset().0);
            let next = LogEnd { epoch: batch.leader_epoch().0, offset: batch.last_offset().0 + 1 };
            if !batch.crc_matches() || next.offset <= base {
                return Err(QuorumError::Corrupt(format!(
                    "the metadata batch at offset {base} is corrupt"
                )));
            }
            if base != end.offset || next.epoch < end.epoch {
                let LogEnd { epoch, offset } = end;
                return Err(QuorumError::Corrupt(format!(
                    "a metadata batch at offset {base} of epoch {} does not follow {offset} of epoch {epoch}",
                    next.epoch
                )));
            }
            if let Some(voters) = voters_in(batch)? {
                self.voters.push((next.offset, voters));
            }
            self.bytes.extend_from_slice(batch.bytes());
            self.batches.push(Batch { end: next, end_position: self.bytes.len() });
            bytes = rest;
        }
        Ok(())
    }

    /// Removes all batches that end after `offset`.
    pub(crate) fn truncate(&mut self, offset: i64) {
        while self.batches.last().is_some_and(|batch| batch.end.offset > offset) {
            self.batches.pop();
        }
        let behind = self.batches.last().map_or(0, |batch| batch.end_position);
        self.bytes.truncate(behind);
        let end = self.end().offset;
        self.voters.retain(|(at, _)| *at <= end);
        self.unchanged_bytes = self.unchanged_bytes.min(behind);
    }

    /// Whether a replica whose log ends at `other` needs the snapshot, because it ends or diverges
    /// before the start of this log.
    pub(crate) fn needs_snapshot(&self, other: LogEnd) -> bool {
        let begin = self.start();
        other.offset < begin.offset || other.epoch < begin.epoch
    }

    /// Returns the diverging epoch and its end offset for a log that ends at `other`, or `None` if
    /// that log is a prefix of this one.
    pub(crate) fn diverging_epoch(&self, other: LogEnd) -> Option<LogEnd> {
        let later = self.batches.partition_point(|batch| batch.end.epoch <= other.epoch);
        let common = match later.checked_sub(1) {
            Some(last) => self.batches[last].end,
            None => self.start(),
        };
        let has_all = common.epoch == other.epoch && common.offset >= other.offset;
        (!has_all).then_some(common)
    }

    /// Returns up to `bytes_max` bytes of whole batches from an offset, but at least one batch if
    /// there is any.
    pub(crate) fn read(&self, from: i64, bytes_max: usize) -> &[u8] {
        let first = self.batches.partition_point(|batch| batch.end.offset <= from);
        let start = first.checked_sub(1).map_or(0, |before| self.batches[before].end_position);
        let fits = |batch: &&Batch| batch.end_position - start <= bytes_max;
        let last = self.batches[first..].iter().take_while(fits).last();
        let last = last.or(self.batches.get(first));
        last.map_or(&[], |last| &self.bytes[start..last.end_position])
    }

    /// Replays the snapshot and the batches below `offset`.
    ///
    /// # Errors
    /// A record is unknown or cannot be applied.
    pub(crate) fn state_at(&self, offset: i64) -> Result<State, QuorumError> {
        let mut state = State::default();
        let snapshot = self.snapshot.as_ref().map_or(&[][..], |snapshot| &snapshot.bytes);
        for (mut bytes, until) in [(snapshot, i64::MAX), (&self.bytes, offset)] {
            while let Ok((batch, rest)) = RecordBatch::split_first(bytes) {
                if batch.last_offset().0 >= until {
                    break;
                }
                let mut records = records_of(batch).map_err(QuorumError::Corrupt)?.into_iter();
                records.try_for_each(|record| state.apply(record)).map_err(QuorumError::Corrupt)?;
                bytes = rest;
            }
        }
        Ok(state)
    }

    /// The latest possible end of a snapshot: a batch boundary at or below `committed` that leaves
    /// `bytes_kept` bytes in the log for lagging replicas.
    pub(crate) fn latest_snapshot_end(&self, committed: i64, bytes_kept: usize) -> Option<LogEnd> {
        let behind_max = self.bytes.len().checked_sub(bytes_kept)?;
        let may =
            |batch: &&Batch| batch.end.offset <= committed && batch.end_position <= behind_max;
        self.batches.iter().take_while(may).last().map(|batch| batch.end)
    }

    /// Installs a snapshot in place of the batches that it covers. Later batches stay only if the
    /// snapshot ends at one of this log's batches, with the same epoch.
    pub(crate) fn install_snapshot(&mut self, snapshot: Snapshot) {
        let end = snapshot.end;
        let gone = self.batches.partition_point(|batch| batch.end.offset <= end.offset);
        let follows = gone > 0 && self.batches[gone - 1].end == end;
        let behind = if follows { self.batches[gone - 1].end_position } else { self.bytes.len() };
        self.voters.retain(|(at, _)| follows && *at > end.offset);
        self.bytes.drain(..behind);
        self.batches.drain(..if follows { gone } else { self.batches.len() });
        for batch in &mut self.batches {
            batch.end_position -= behind;
        }
        self.snapshot = Some(Rc::new(snapshot));
        self.unchanged_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{batches, voters};
    use wire::metadata_records::{FeatureLevelRecord, MetadataRecord};

    fn end(epoch: i32, offset: i64) -> LogEnd {
        LogEnd { epoch, offset }
    }

    fn batch(epoch: i32, offset: i64, records: i16) -> Vec<u8> {
        let level = |feature_level| {
            let name = format!("f{feature_level}");
            MetadataRecord::FeatureLevelRecord(FeatureLevelRecord { name, feature_level })
        };
        let records: Vec<_> = (1..=records).map(level).collect();
        batches::of_records(&records, end(epoch, offset))
    }

    fn log() -> Log {
        let mut log = Log::default();
        let all = [batch(1, 0, 2), batch(1, 2, 1), batch(3, 3, 2), batch(4, 5, 1)].concat();
        log.append(&all).unwrap();
        log
    }

    #[test]
    fn divergence_is_found_by_epoch_and_reads_return_whole_batches() {
        let log = log();
        assert_eq!(log.end(), end(4, 6));
        for (other, parts) in [
            (end(0, 0), None),
            (end(1, 3), None),
            (end(1, 2), None),
            (end(3, 5), None),
            (end(1, 4), Some(end(1, 3))),
            (end(2, 4), Some(end(1, 3))),
            (end(5, 6), Some(end(4, 6))),
            (end(4, 7), Some(end(4, 6))),
        ] {
            assert_eq!(log.diverging_epoch(other), parts, "{other:?}");
        }
        // Compare with the log's own bytes, because a rebuilt batch would have a different
        // timestamp.
        let third = batch(1, 0, 2).len() + batch(1, 2, 1).len();
        assert_eq!(log.read(3, 1), &log.bytes()[third..][..batch(3, 3, 2).len()]);
        assert_eq!(log.read(6, 1), b"");
        assert_eq!(log.read(2, 1 << 20).len(), log.bytes().len() - batch(1, 0, 2).len());
    }

    #[test]
    fn truncation_shrinks_the_unchanged_prefix_and_invalid_appends_fail() {
        let mut log = log();
        let all = log.bytes().len();
        assert_eq!(log.unchanged_bytes(), 0);
        log.mark_unchanged();
        assert_eq!(log.unchanged_bytes(), all);
        log.truncate(4);
        assert_eq!(log.end(), end(1, 3));
        log.append(&batch(5, 3, 4)).unwrap();
        assert_eq!(log.unchanged_bytes(), batch(1, 0, 2).len() + batch(1, 2, 1).len());
        assert!(log.append(&batch(5, 9, 1)).is_err(), "a gap");
        assert!(log.append(&batch(4, 7, 1)).is_err(), "an older epoch");
        let mut corrupt = batch(5, 7, 1);
        *corrupt.last_mut().unwrap() ^= 1;
        assert!(log.append(&corrupt).is_err());
    }

    #[test]
    fn snapshot_replaces_the_batches_that_it_covers() {
        let mut log = log();
        assert_eq!(log.latest_snapshot_end(5, 0), Some(end(3, 5)));
        assert_eq!(log.latest_snapshot_end(5, 1 << 20), None);
        let state = log.state_at(5).unwrap();
        assert_eq!(state.features.len(), 2);
        let bytes = batches::of_records(&state.records(), LogEnd::default());
        log.install_snapshot(Snapshot::new(end(3, 5), bytes).unwrap());
        assert_eq!((log.start(), log.end()), (end(3, 5), end(4, 6)));
        assert_eq!(log.state_at(6).unwrap().features.len(), 2);
        assert_eq!((log.diverging_epoch(end(3, 5)), log.unchanged_bytes()), (None, 0));
        let is_before = [end(3, 4), end(1, 5), end(2, 9), end(3, 5), end(3, 9)];
        assert_eq!(
            is_before.map(|other| log.needs_snapshot(other)),
            [true, true, true, false, false]
        );
        // A snapshot from a diverging log replaces all batches.
        log.install_snapshot(Snapshot::new(end(7, 6), Vec::new()).unwrap());
        assert_eq!((log.start(), log.end()), (end(7, 6), end(7, 6)));
    }

    #[test]
    fn voter_set_follows_appends_truncation_and_snapshots() {
        let voter = |id| VoterAt {
            id,
            directory_id: DirectoryId([1; 16]),
            host: "h".into(),
            port: 7,
            ..VoterAt::default()
        };
        let (one, two) = (vec![voter(1)], vec![voter(1), voter(2)]);
        let voters_batch = |voters: &[VoterAt], offset| {
            batches::of_control(&[voters::record(voters, "C")], end(1, offset))
        };
        let mut log = Log::default();
        assert_eq!(log.voters_at(0), None);
        log.append(&[voters_batch(&one, 0), batch(1, 1, 2), voters_batch(&two, 3)].concat())
            .unwrap();
        assert_eq!(log.voters_at(3), Some((1, &one[..])));
        assert_eq!(log.voters_at(4), Some((4, &two[..])));
        log.truncate(3);
        assert_eq!(log.voters_at(9), Some((1, &one[..])), "truncation reverts the set");
        log.append(&voters_batch(&two, 3)).unwrap();
        log.install_snapshot(Snapshot::new(end(1, 3), voters_batch(&one, 0)).unwrap());
        assert_eq!(log.voters_at(3), Some((3, &one[..])));
        assert_eq!(log.voters_at(4), Some((4, &two[..])));
        log.install_snapshot(Snapshot::new(end(2, 9), voters_batch(&one, 0)).unwrap());
        assert_eq!(log.voters_at(9), Some((9, &one[..])));
    }
}
