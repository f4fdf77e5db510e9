//! A controller's in-memory replica of the metadata log.

use crate::error::QuorumError;
use crate::voters::{VoterAt, said_by};
use controller::state::State;
use metadata::log::records_of;
use model::{RecordBatch, TopicId};
use raft::LogEnd;
use std::rc::Rc;

/// The metadata state at an offset, which replaces all earlier records.
pub(crate) struct Snapshot {
    pub(crate) end: LogEnd,
    pub(crate) bytes: Vec<u8>,
    /// Who voted then.
    voters: Option<Vec<VoterAt>>,
}

impl Snapshot {
    /// # Errors
    /// It is damaged.
    pub(crate) fn new(end: LogEnd, bytes: Vec<u8>) -> Result<Self, QuorumError> {
        let (mut rest, mut voters) = (&bytes[..], None);
        while let Ok((batch, behind)) = RecordBatch::split_first(rest) {
            voters = said_by(batch)?.or(voters);
            rest = behind;
        }
        Ok(Self { end, bytes, voters })
    }
}

struct Batch {
    end: LogEnd,
    /// Where its bytes end.
    behind: usize,
}

/// The metadata log in memory: the latest snapshot, and the batches that follow without a gap.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) snapshot: Option<Rc<Snapshot>>,
    bytes: Vec<u8>,
    batches: Vec<Batch>,
    /// Who votes, and behind which batch that was said.
    voters: Vec<(i64, Vec<VoterAt>)>,
    /// So many bytes are as they were when this was set last.
    same: usize,
}

impl Log {
    /// A log whose beginning is gone.
    pub(crate) fn behind(snapshot: Option<Rc<Snapshot>>) -> Self {
        Self { snapshot, ..Self::default() }
    }

    /// Before the first batch.
    pub(crate) fn begin(&self) -> LogEnd {
        self.snapshot.as_ref().map_or(LogEnd::default(), |snapshot| snapshot.end)
    }

    /// Behind the last one.
    pub(crate) fn end(&self) -> LogEnd {
        self.batches.last().map_or_else(|| self.begin(), |batch| batch.end)
    }

    /// What is behind the snapshot.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// How many bytes have not changed since `note_same`.
    pub(crate) fn same(&self) -> usize {
        self.same
    }

    /// What is here now goes to the disk.
    pub(crate) fn note_same(&mut self) {
        self.same = self.bytes.len();
    }

    /// Who votes by all that is said before an offset, and since when; `None`: nothing is said of it.
    pub(crate) fn voters_at(&self, offset: i64) -> Option<(i64, &[VoterAt])> {
        let said = self.voters.iter().rev().find(|(at, _)| *at <= offset);
        let snapshot = self.snapshot.as_ref();
        let before = || Some((snapshot?.end.offset, snapshot?.voters.as_deref()?));
        said.map(|(at, voters)| (*at, &voters[..])).or_else(before)
    }

    /// The disk with which a node votes, or has voted last, as far back as the log goes.
    pub(crate) fn last_vote_of(&self, id: i32) -> Option<TopicId> {
        let before = self.snapshot.iter().filter_map(|snapshot| snapshot.voters.as_ref());
        let all = before.chain(self.voters.iter().map(|(_, voters)| voters));
        all.flatten().rfind(|voter| voter.id == id).map(|voter| voter.directory_id)
    }

    /// Takes whole batches that follow; what is cut off at the end is left.
    ///
    /// # Errors
    /// They are damaged, or do not follow: what came before them is taken.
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
            if let Some(voters) = said_by(batch)? {
                self.voters.push((next.offset, voters));
            }
            self.bytes.extend_from_slice(batch.bytes());
            self.batches.push(Batch { end: next, behind: self.bytes.len() });
            bytes = rest;
        }
        Ok(())
    }

    /// Cuts off all batches that end behind an offset.
    pub(crate) fn truncate(&mut self, offset: i64) {
        while self.batches.last().is_some_and(|batch| batch.end.offset > offset) {
            self.batches.pop();
        }
        let behind = self.batches.last().map_or(0, |batch| batch.behind);
        self.bytes.truncate(behind);
        let end = self.end().offset;
        self.voters.retain(|(at, _)| *at <= end);
        self.same = self.same.min(behind);
    }

    /// Whether only the snapshot helps a log that ends so: it lacks some of that, or parts from this one within it.
    pub(crate) fn is_before_begin(&self, other: LogEnd) -> bool {
        let begin = self.begin();
        other.offset < begin.offset || other.epoch < begin.epoch
    }

    /// Where a log that ends so parts from this one; `None`: all of it is here, too.
    pub(crate) fn parts_from(&self, other: LogEnd) -> Option<LogEnd> {
        let later = self.batches.partition_point(|batch| batch.end.epoch <= other.epoch);
        let common = match later.checked_sub(1) {
            Some(last) => self.batches[last].end,
            None => self.begin(),
        };
        let has_all = common.epoch == other.epoch && common.offset >= other.offset;
        (!has_all).then_some(common)
    }

    /// Batches from an offset on: so many bytes, but one at least.
    pub(crate) fn read(&self, from: i64, bytes_max: usize) -> &[u8] {
        let first = self.batches.partition_point(|batch| batch.end.offset <= from);
        let start = first.checked_sub(1).map_or(0, |before| self.batches[before].behind);
        let fits = |batch: &&Batch| batch.behind - start <= bytes_max;
        let last = self.batches[first..].iter().take_while(fits).last();
        let last = last.or(self.batches.get(first));
        last.map_or(&[], |last| &self.bytes[start..last.behind])
    }

    /// All that the log says before an offset.
    ///
    /// # Errors
    /// It is not known, or does not fit.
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

    /// The last place at which a snapshot may end: before `committed`, with so many bytes behind it for those who are not
    /// that far.
    pub(crate) fn place_for_snapshot(&self, committed: i64, bytes_kept: usize) -> Option<LogEnd> {
        let behind_max = self.bytes.len().checked_sub(bytes_kept)?;
        let may = |batch: &&Batch| batch.end.offset <= committed && batch.behind <= behind_max;
        self.batches.iter().take_while(may).last().map(|batch| batch.end)
    }

    /// Puts a snapshot in the place of what it stands for. What follows it stays.
    pub(crate) fn replace_before(&mut self, snapshot: Snapshot) {
        let end = snapshot.end;
        let gone = self.batches.partition_point(|batch| batch.end.offset <= end.offset);
        let follows = gone > 0 && self.batches[gone - 1].end == end;
        let behind = if follows { self.batches[gone - 1].behind } else { self.bytes.len() };
        self.voters.retain(|(at, _)| follows && *at > end.offset);
        self.bytes.drain(..behind);
        self.batches.drain(..if follows { gone } else { self.batches.len() });
        for batch in &mut self.batches {
            batch.behind -= behind;
        }
        self.snapshot = Some(Rc::new(snapshot));
        self.same = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{batches, voters};
    use model::TopicId;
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
    fn logs_part_where_epochs_do() {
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
            assert_eq!(log.parts_from(other), parts, "{other:?}");
        }
        // Not one that is built again: it would have another time.
        let third = batch(1, 0, 2).len() + batch(1, 2, 1).len();
        assert_eq!(log.read(3, 1), &log.bytes()[third..][..batch(3, 3, 2).len()]);
        assert_eq!(log.read(6, 1), b"");
        assert_eq!(log.read(2, 1 << 20).len(), log.bytes().len() - batch(1, 0, 2).len());
    }

    #[test]
    fn what_is_cut_is_written_anew() {
        let mut log = log();
        let all = log.bytes().len();
        assert_eq!(log.same(), 0);
        log.note_same();
        assert_eq!(log.same(), all);
        log.truncate(4);
        assert_eq!(log.end(), end(1, 3));
        log.append(&batch(5, 3, 4)).unwrap();
        assert_eq!(log.same(), batch(1, 0, 2).len() + batch(1, 2, 1).len());
        assert!(log.append(&batch(5, 9, 1)).is_err(), "a gap");
        assert!(log.append(&batch(4, 7, 1)).is_err(), "an epoch that is over");
        let mut damaged = batch(5, 7, 1);
        *damaged.last_mut().unwrap() ^= 1;
        assert!(log.append(&damaged).is_err());
    }

    #[test]
    fn a_snapshot_stands_for_what_is_before_it() {
        let mut log = log();
        assert_eq!(log.place_for_snapshot(5, 0), Some(end(3, 5)));
        assert_eq!(log.place_for_snapshot(5, 1 << 20), None);
        let state = log.state_at(5).unwrap();
        assert_eq!(state.features.len(), 2);
        let bytes = batches::of_records(&state.records(), LogEnd::default());
        log.replace_before(Snapshot::new(end(3, 5), bytes).unwrap());
        assert_eq!((log.begin(), log.end()), (end(3, 5), end(4, 6)));
        assert_eq!(log.state_at(6).unwrap().features.len(), 2);
        assert_eq!((log.parts_from(end(3, 5)), log.same()), (None, 0));
        let is_before = [end(3, 4), end(1, 5), end(2, 9), end(3, 5), end(3, 9)];
        assert_eq!(
            is_before.map(|other| log.is_before_begin(other)),
            [true, true, true, false, false]
        );
        // One from elsewhere replaces all that is no part of its log.
        log.replace_before(Snapshot::new(end(7, 6), Vec::new()).unwrap());
        assert_eq!((log.begin(), log.end()), (end(7, 6), end(7, 6)));
    }

    #[test]
    fn a_log_says_who_votes_at_each_place() {
        let voter = |id| VoterAt { id, directory_id: TopicId([1; 16]), host: "h".into(), port: 7 };
        let (one, two) = (vec![voter(1)], vec![voter(1), voter(2)]);
        let said = |voters: &[VoterAt], offset| {
            batches::of_control(&[voters::record(voters, "C")], end(1, offset))
        };
        let mut log = Log::default();
        assert_eq!(log.voters_at(0), None);
        log.append(&[said(&one, 0), batch(1, 1, 2), said(&two, 3)].concat()).unwrap();
        assert_eq!(log.voters_at(3), Some((1, &one[..])));
        assert_eq!(log.voters_at(4), Some((4, &two[..])));
        log.truncate(3);
        assert_eq!(log.voters_at(9), Some((1, &one[..])), "what is cut off counts no more");
        log.append(&said(&two, 3)).unwrap();
        log.replace_before(Snapshot::new(end(1, 3), said(&one, 0)).unwrap());
        assert_eq!(log.voters_at(3), Some((3, &one[..])));
        assert_eq!(log.voters_at(4), Some((4, &two[..])));
        log.replace_before(Snapshot::new(end(2, 9), said(&one, 0)).unwrap());
        assert_eq!(log.voters_at(9), Some((9, &one[..])));
    }
}
