//! A replica's log offsets and its high watermark, which local durability and replication both
//! bound.

use model::{ErrorCode, LeaderEpoch, Offset};
use std::collections::VecDeque;

/// The durability that a batch must reach before it is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The batch is written to disk or to the shared-memory tail cache, and survives a process
    /// crash (`acks=0` and `acks=1`).
    Written,
    /// The batch is fsynced and survives a power failure (`acks=all`).
    Durable,
}

/// Signals that the high watermark advanced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Advanced {
    /// The previous high watermark.
    pub from: Offset,
    /// The new high watermark.
    pub to: Offset,
}

/// The reason why a fetch or offset lookup is rejected. Each maps to one Kafka error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchError {
    /// Below the log start or above the log end (`OFFSET_OUT_OF_RANGE`).
    OffsetOutOfRange,
    /// The client's leader epoch is older than the leader's (`FENCED_LEADER_EPOCH`, KIP-320).
    FencedLeaderEpoch,
    /// The client's leader epoch is newer than the leader's (`UNKNOWN_LEADER_EPOCH`, KIP-320).
    UnknownLeaderEpoch,
}

impl FetchError {
    /// The Kafka error code for the response.
    #[must_use]
    pub fn error_code(self) -> ErrorCode {
        match self {
            Self::OffsetOutOfRange => ErrorCode::OffsetOutOfRange,
            Self::FencedLeaderEpoch => ErrorCode::FencedLeaderEpoch,
            Self::UnknownLeaderEpoch => ErrorCode::UnknownLeaderEpoch,
        }
    }
}

/// The leader state of one partition.
///
/// The high watermark passes a batch once that batch and all earlier ones have reached the
/// durability that their producers requested, so a consumer never sees an `acks=all` record that a
/// power failure could lose. In a replicated partition it never passes the followers' offset
/// (`on_replicated`).
///
/// Invariant: `log_start <= high_watermark <= log_end` and `durable <= written <= log_end`.
#[derive(Clone, Debug)]
pub struct Leader {
    epoch: LeaderEpoch,
    log_start: Offset,
    log_end: Offset,
    high_watermark: Offset,
    /// All records below this offset are written or fsynced locally, whichever their producer
    /// required.
    reached: Offset,
    /// The first offset that a follower may lack, or `i64::MAX` without followers.
    replicated_offset: Offset,
    written: Offset,
    durable: Offset,
    /// The end offset and required durability level of each appended range above `reached`.
    /// Adjacent ranges with the same level are merged. Invariant: the ends ascend, and the last one
    /// is `log_end`.
    pending: VecDeque<(Offset, Level)>,
}

impl Leader {
    /// Creates the state for an unreplicated log whose records are all durable and committed.
    #[must_use]
    pub fn new(epoch: LeaderEpoch, log_start: Offset, log_end: Offset) -> Self {
        assert!(log_start <= log_end);
        Self {
            epoch,
            log_start,
            log_end,
            high_watermark: log_end,
            reached: log_end,
            replicated_offset: Offset(i64::MAX),
            written: log_end,
            durable: log_end,
            pending: VecDeque::new(),
        }
    }

    /// Creates the state for a replicated log whose records are all durable. Only those below
    /// `high_watermark` are known to be committed.
    #[must_use]
    pub fn replicated(
        epoch: LeaderEpoch,
        log_start: Offset,
        log_end: Offset,
        high_watermark: Offset,
    ) -> Self {
        let high_watermark = high_watermark.clamp(log_start, log_end);
        Self {
            high_watermark,
            replicated_offset: high_watermark,
            ..Self::new(epoch, log_start, log_end)
        }
    }

    /// Records that the followers have all records below this offset. Returns the advance of the
    /// high watermark, if any.
    pub fn on_replicated(&mut self, replicated_offset: Offset) -> Option<Advanced> {
        self.replicated_offset = replicated_offset;
        self.advance()
    }

    fn advance(&mut self) -> Option<Advanced> {
        let from = self.high_watermark;
        self.high_watermark = from.max(self.reached.min(self.replicated_offset));
        assert!(
            self.high_watermark <= self.log_end,
            "the high watermark does not exceed the log end offset"
        );
        (from < self.high_watermark).then_some(Advanced { from, to: self.high_watermark })
    }

    /// The current leader epoch.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Raises the epoch to that of the leader from which this replica now fetches. The epoch never
    /// decreases.
    pub fn follow_epoch(&mut self, epoch: LeaderEpoch) {
        self.epoch = self.epoch.max(epoch);
    }

    /// The log start offset.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    /// The log end offset, which the next record receives.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.log_end
    }

    /// The first offset that consumers may not see yet.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The first offset whose write has not completed.
    #[must_use]
    pub fn written(&self) -> Offset {
        self.written
    }

    /// The first offset that has not reached its durability level locally, regardless of the
    /// followers.
    #[must_use]
    pub fn reached(&self) -> Offset {
        assert!(self.reached <= self.written, "every durability level requires a completed write");
        self.reached
    }

    /// Records an append of `records` offsets, which must reach `level` before they are committed.
    pub fn on_appended(&mut self, records: i64, level: Level) {
        assert!(records > 0, "a batch has records");
        let before = self.pending.back().map_or(self.reached, |(end, _)| *end);
        assert_eq!(before, self.log_end, "the pending ranges end at the log end offset");
        self.log_end = self.log_end.plus(records);
        match self.pending.back_mut() {
            Some((end, last)) if *last == level => *end = self.log_end,
            _ => self.pending.push_back((self.log_end, level)),
        }
    }

    /// Records the offsets up to which the log is written and fsynced. Returns the advance of the
    /// high watermark, if any.
    pub fn on_flushed(&mut self, written: Offset, durable: Offset) -> Option<Advanced> {
        assert!(self.written <= written && written <= self.log_end, "writes go forward");
        assert!(self.durable <= durable && durable <= written, "durable follows written");
        (self.written, self.durable) = (written, durable);
        let ends = self.pending.back().is_none_or(|(end, _)| *end == self.log_end);
        assert!(ends, "the pending ranges end at the log end offset");
        while let Some(&(end, level)) = self.pending.front() {
            let reached = match level {
                Level::Written => written,
                Level::Durable => durable,
            };
            self.reached = self.reached.max(reached.min(end));
            if reached < end {
                break;
            }
            self.pending.pop_front();
        }
        assert!(self.reached <= self.log_end);
        self.advance()
    }

    /// Whether the high watermark is waiting for an fsync. This can hold with no producer waiting,
    /// for example after this broker lost and regained leadership.
    #[must_use]
    pub fn needs_sync(&self) -> bool {
        self.pending.iter().any(|(_, level)| *level == Level::Durable)
    }

    /// Discards the appends above `written`, after the disk rejected them.
    pub fn on_unwritten_dropped(&mut self) {
        self.log_end = self.written;
        while self.pending.back().is_some_and(|(end, _)| *end > self.written) {
            let (_, level) = self.pending.pop_back().expect("the loop condition found an entry");
            let before = self.pending.back().map_or(self.reached, |(end, _)| *end);
            if before < self.written {
                self.pending.push_back((self.written, level));
            }
        }
        assert!(self.reached <= self.log_end, "records that reached their level are never dropped");
        assert!(self.high_watermark <= self.reached, "committed records are never dropped");
        assert!(self.log_start <= self.log_end, "dropped records were above the log start offset");
    }

    /// Advances the log start offset after committed records below `offset` were deleted.
    pub fn on_log_start(&mut self, offset: Offset) {
        assert!(offset <= self.high_watermark, "only committed records are deleted");
        self.log_start = self.log_start.max(offset);
        assert!(
            self.log_start <= self.log_end,
            "the log start offset does not exceed the log end offset"
        );
    }

    /// The fsynced offset from the last call to `on_flushed`.
    #[must_use]
    pub fn durable(&self) -> Offset {
        self.durable
    }

    /// Validates the leader epoch of a request, if it has one.
    ///
    /// # Errors
    /// The request's epoch is older or newer than the leader's.
    pub fn check_epoch(&self, current_leader_epoch: Option<LeaderEpoch>) -> Result<(), FetchError> {
        match current_leader_epoch {
            Some(epoch) if epoch < self.epoch => Err(FetchError::FencedLeaderEpoch),
            Some(epoch) if epoch > self.epoch => Err(FetchError::UnknownLeaderEpoch),
            _ => Ok(()),
        }
    }

    /// Validates a consumer's fetch offset and leader epoch.
    ///
    /// # Errors
    /// The epoch does not match, or the offset is outside the log.
    pub fn check_fetch(
        &self,
        offset: Offset,
        epoch: Option<LeaderEpoch>,
    ) -> Result<(), FetchError> {
        self.check_epoch(epoch)?;
        if offset < self.log_start || self.log_end < offset {
            return Err(FetchError::OffsetOutOfRange);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader() -> Leader {
        Leader::new(LeaderEpoch(3), Offset(10), Offset(20))
    }

    #[test]
    fn each_batch_commits_at_its_requested_durability_level() {
        let mut leader = leader();
        leader.on_appended(5, Level::Written);
        leader.on_appended(5, Level::Durable);
        leader.on_appended(5, Level::Written);
        let advanced = leader.on_flushed(Offset(35), Offset(20));
        assert_eq!(advanced, Some(Advanced { from: Offset(20), to: Offset(25) }));
        assert_eq!(leader.on_flushed(Offset(35), Offset(27)).unwrap().to, Offset(27));
        assert_eq!(leader.on_flushed(Offset(35), Offset(30)).unwrap().to, Offset(35));
        assert_eq!(leader.on_flushed(Offset(35), Offset(35)), None);
    }

    #[test]
    fn leader_asks_for_an_fsync_only_while_a_batch_that_requires_one_is_unsynced() {
        let mut leader = leader();
        leader.on_appended(5, Level::Written);
        assert!(!leader.needs_sync());
        leader.on_appended(5, Level::Durable);
        leader.on_flushed(Offset(30), Offset(25));
        assert!(leader.needs_sync(), "whether or not its producer still waits");
        leader.on_flushed(Offset(30), Offset(30));
        assert!(!leader.needs_sync());
    }

    #[test]
    fn high_watermark_waits_for_followers_and_local_durability() {
        let mut leader = Leader::replicated(LeaderEpoch(3), Offset(10), Offset(20), Offset(15));
        leader.on_appended(5, Level::Durable);
        assert_eq!(leader.on_flushed(Offset(25), Offset(25)), None);
        assert_eq!(leader.on_replicated(Offset(22)).unwrap().to, Offset(22));
        assert_eq!(leader.on_replicated(Offset(12)), None);
        assert_eq!(leader.high_watermark(), Offset(22));
        leader.on_appended(5, Level::Durable);
        assert_eq!(
            leader.on_replicated(Offset(30)).unwrap().to,
            Offset(25),
            "records that are not durable locally are not committed"
        );
        assert_eq!(leader.on_flushed(Offset(30), Offset(30)).unwrap().to, Offset(30));
    }

    #[test]
    fn dropping_unwritten_appends_keeps_written_records() {
        let mut leader = leader();
        leader.on_appended(5, Level::Durable);
        leader.on_appended(5, Level::Written);
        leader.on_flushed(Offset(22), Offset(20));
        leader.on_unwritten_dropped();
        assert_eq!(leader.log_end(), Offset(22));
        leader.on_appended(1, Level::Written);
        assert_eq!(leader.on_flushed(Offset(23), Offset(20)), None);
        assert_eq!(leader.on_flushed(Offset(23), Offset(22)).unwrap().to, Offset(23));
    }

    #[test]
    fn fetch_with_a_wrong_leader_epoch_or_an_offset_outside_the_log_is_rejected() {
        let leader = leader();
        assert_eq!(leader.check_fetch(Offset(10), None), Ok(()));
        assert_eq!(leader.check_fetch(Offset(20), Some(LeaderEpoch(3))), Ok(()));
        assert_eq!(
            leader.check_fetch(Offset(9), Some(LeaderEpoch(3))),
            Err(FetchError::OffsetOutOfRange)
        );
        assert_eq!(
            leader.check_fetch(Offset(21), Some(LeaderEpoch(3))),
            Err(FetchError::OffsetOutOfRange)
        );
        assert_eq!(
            leader.check_fetch(Offset(10), Some(LeaderEpoch(2))),
            Err(FetchError::FencedLeaderEpoch)
        );
        assert_eq!(
            leader.check_fetch(Offset(10), Some(LeaderEpoch(4))),
            Err(FetchError::UnknownLeaderEpoch)
        );
    }
}
